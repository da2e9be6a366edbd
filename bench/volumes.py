"""Backups and a move of one large volume, beside plain restic: their times, the agents' memory, and how long the pod
stands still. The volume is on a node, and the backups go to a directory of the master."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path

from bench.harness import main as harness
from bench.harness.isolation import isolated
from bench.harness.results import KNARR, RESTIC, Figure, Unavailable
from tests.support import clusters, local_volumes
from tests.support.host_clusters import two_hosts
from tests.support.host_programs import add_host_programs
from tests.support.hosts import HostCluster
from tests.support.polling import eventually
from tests.support.processes import peak_bytes
from tests.support.sides import local_images

FILES, BYTES = 100_000, 5_000_000_000
CHANGING_ONE_IN = 50
FILES_PER_DIRECTORY = 1000
NAMESPACE, CLAIM, POD = "bench", "bench/data-writer-0", "writer-0"
POD_PYTHON = "/usr/bin/python3"
SETTLE_SECONDS = 2.0  # A backup treats a file of the last second as changed.
RESET_PEAK = "5"  # Source: proc_pid_clear_refs(5).


def measure(directory: Path, files: int = FILES, size: int = BYTES) -> list[Figure]:
    if missing := [program for program in ("restic", "rsync", POD_PYTHON) if not shutil.which(program)]:
        raise Unavailable(f"the benchmark of volumes needs {' and '.join(missing)}")
    (directory / "size.json").write_text(json.dumps([files, size]))
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    files, size = json.loads((directory / "size.json").read_text())
    with two_hosts(directory, local_images()) as (master, node):
        master.restart(f"--volume-backup-dir={directory / 'backups'}", "--volume-backup-schedule-cron=none")
        writer = Writer(master, directory / "shared", size)
        volume = local_volumes.directory_of(master, CLAIM)
        changing_bytes = create_files(volume, files, size // files)
        plain = partial(run_restic, directory / "plain", volume)
        back_up = partial(run_volume_command, master, "backup", CLAIM)
        agents = [host.pid("agent") for host in (node, master)]

        backup_memory = Growth(agents[:1])
        first = {RESTIC: plain("init") + plain("backup", volume.name), KNARR: back_up(expected="(unchanged: ")}
        repeated = {RESTIC: plain("backup", volume.name), KNARR: back_up(expected="(unchanged: ")}
        with writer.writing():
            back_up(expected="(frozen: ")
            frozen = {KNARR: writer.longest_pause()}
        backup_growth = backup_memory.megabytes()
        frozen[RESTIC] = plain("backup", volume.name)
        for repository in ("plain", "backups"):  # Make room for the move.
            shutil.rmtree(directory / repository)

        move_memory = Growth(agents)
        with writer.writing():
            run_volume_command(master, "move", CLAIM, "--to", master.node, expected="is now on node")
            assert local_volumes.running_pod(master, NAMESPACE, POD)["spec"]["nodeName"] == master.node
            stop = writer.longest_pause()
        changed = f"{changing_bytes / 1e6:,g} MB changed"
        return [
            Figure(f"first backup of {files:,} files, {size / 1e6:,g} MB", "s", first),
            Figure("next backup, nothing changed", "s", repeated),
            Figure(f"pod frozen for a backup, {changed}", "s", frozen),
            Figure(f"pod stopped for a move, {changed}", "s", {KNARR: stop}),
            Figure("growth of the agent, backups", "MB", {KNARR: backup_growth}),
            Figure("growth of an agent, move", "MB", {KNARR: move_memory.megabytes()}),
        ]


class Writer:
    """Starts the pod on the node, and controls it through the files of volume_writer.py."""

    def __init__(self, master: HostCluster, shared: Path, size: int) -> None:
        self._shared, self._since = shared, 0.0
        shared.mkdir()
        (shared / "rounds").touch()
        shutil.copy(Path(__file__).with_name("volume_writer.py"), shared)
        manifest = json.loads(local_volumes.stateful_set("writer", f"exec {POD_PYTHON} /shared/volume_writer.py"))
        manifest["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = str(2 * size)
        add_host_programs(manifest["spec"]["template"]["spec"], shared)
        master.ok("cordon", master.node)
        local_volumes.start(master, NAMESPACE, json.dumps(manifest))
        master.ok("uncordon", master.node)

    @contextmanager
    def writing(self) -> Iterator[None]:
        (self._shared / "write").touch()
        self._wait_for_round()
        self._since = time.monotonic()
        yield
        (self._shared / "write").unlink()
        time.sleep(SETTLE_SECONDS)

    def longest_pause(self) -> float:
        """The longest time between two of the pod's ticks since it began to write. All processes share the clock."""
        self._wait_for_round()
        ticks = map(float, (self._shared / "ticks").read_text().split("\n")[:-1])
        return max(later - earlier for earlier, later in pairwise(ticks) if later > self._since)

    def _wait_for_round(self) -> None:
        rounds = self._shared / "rounds"
        before = rounds.stat().st_size
        eventually(lambda: rounds.stat().st_size > before)


class Growth:
    """How far the resident memory of any of these processes rises above its present value."""

    def __init__(self, pids: list[int]) -> None:
        for pid in pids:
            Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK)
        self._before = {pid: peak_bytes(pid) for pid in pids}

    def megabytes(self) -> float:
        return max(peak_bytes(pid) - before for pid, before in self._before.items()) / 1e6


def create_files(volume: Path, count: int, size: int) -> int:
    """Files of random bytes. Returns the size of those that the pod will rewrite."""
    changing = count // CHANGING_ONE_IN
    for number in range(count):
        parent = volume / ("changing" if number < changing else str(number // FILES_PER_DIRECTORY))
        parent.mkdir(exist_ok=True)
        (parent / str(number)).write_bytes(os.urandom(size))
    time.sleep(SETTLE_SECONDS)
    return changing * size


def timed(*command: str | Path, directory: Path | None = None, **variables: str) -> tuple[float, str]:
    """The seconds and the output of a command. What was written before it is flushed first."""
    os.sync()
    began = time.monotonic()
    output = subprocess.check_output(command, cwd=directory, env=os.environ | variables, text=True)
    return time.monotonic() - began, output


def run_restic(home: Path, volume: Path, *arguments: str) -> float:
    places = ("--repo", home / "repository", "--cache-dir", home / "cache")
    return timed("restic", "--quiet", *places, *arguments, directory=volume.parent, RESTIC_PASSWORD="bench")[0]


def run_volume_command(master: HostCluster, *arguments: str, expected: str) -> float:
    seconds, output = timed(*master.prefix, clusters.KNARR, "volume", *arguments, "--data-dir", master.data_dir)
    print(output, end="", file=sys.stderr)
    assert expected in output, f"the output lacks {expected!r}"
    return seconds


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.volumes", description=__doc__)
    parser.add_argument("--files", type=int, default=FILES, help=f"one in {CHANGING_ONE_IN} of them changes")
    parser.add_argument("--bytes", type=int, default=BYTES, help="the size of all files together")
    options = parser.parse_args()
    if not CHANGING_ONE_IN <= options.files <= options.bytes:
        parser.error(f"it needs at least {CHANGING_ONE_IN} files, and one byte for each")
    command = f"{parser.prog} --files {options.files} --bytes {options.bytes}"
    return harness.run("volumes", command, partial(measure, files=options.files, size=options.bytes), False)


if __name__ == "__main__":
    from bench import volumes  # `isolated` imports its function's module by name.

    sys.exit(volumes.main())
