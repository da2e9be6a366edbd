"""The drill's cluster: its hosts, the commands that run on them, and the record of what it must still hold."""

import itertools
import os
import pty
import secrets
import shlex
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.chaos.drill.host import Host
from tests.chaos.drill.invariants import (
    Group,
    Groups,
    Violation,
    Writes,
    check_backup_kept,
    check_health,
    check_in_bin,
    check_one_group,
    check_volume,
)
from tests.chaos.drill.options import HOSTS, Options
from tests.chaos.drill.volumes import FIRST_PORT, Volume, files_in, stateful_set
from tests.support.clusters import COMMAND_SECONDS, Done
from tests.support.polling import DEADLINE_SECONDS

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
PRIMARIES = b'knarr_standby_nodes{role="primary"}'
INTERRUPTED = -1  # the exit code of a command that the owner did not wait for
START_SECONDS = 30.0  # `up` may wait for another host, whose turn comes next
CLUSTER_COMMANDS = ("get", "describe", "why", "delete", "uncordon")  # these take a kubeconfig, not a data directory


def in_parallel[T](work: Callable[[Host], T], hosts: Iterable[Host]) -> list[T]:
    with ThreadPoolExecutor(len(HOSTS)) as pool:
        return list(pool.map(work, hosts))


def settle(check: Callable[[], object], seconds: float = DEADLINE_SECONDS) -> None:
    """Wait until `check` raises no Violation."""
    end = time.monotonic() + seconds
    while True:
        try:
            check()
            return
        except Violation:
            if time.monotonic() > end:
                raise
        time.sleep(0.3)


class World:
    """places: a network namespace and an address for each of HOSTS."""

    def __init__(self, options: Options, folder: Path, places: Sequence[tuple[str, str]]) -> None:
        self.options, self.folder = options, folder
        *self.hosts, self.spare = (
            Host(name, name.startswith("m"), *place, folder / name) for name, place in zip(HOSTS, places, strict=True)
        )
        self.masters = [host for host in self.hosts if host.master]
        self.nodes = [host for host in self.hosts if not host.master]
        self.volumes: list[Volume] = []
        self.replaced: dict[Host, list[dict[str, str]]] = {}  # the files of each volume that must be in a host's bin
        self.foreign: set[str] = set()  # the files of other volumes that had the name of a claim
        self.copies: set[str] = set()  # the ids of the clusters that were restored on the spare host
        self.volume_backup_dir = folder / "volume-backups"
        self.writes, self.groups = Writes(), Groups()
        self.replicated: set[str] = set()  # the writes that all masters were seen to have
        self.backups: dict[str, set[str]] = {}  # the writes in each file, oldest file first
        self.failed: dict[Host, Done] = {}  # the failed commands whose hints the owner has yet to read
        self.known_addresses: dict[Host, str] = {}  # as of when the cluster was last healthy
        self.transcript: list[str] = []
        self.began = time.monotonic()
        self._mount_failures: set[tuple[str, str]] = set()
        self._numbers = itertools.count()
        self._addresses = itertools.cycle(range(20, 250))

    def flags(self, master: bool) -> tuple[str, ...]:
        """A host's settings. Without a threshold for the disk, no step waits for DiskPressure to end."""
        common = ("--runtime", self.options.runtime, "--eviction-hard", "memory.available<1Mi,nodefs.available<0%")
        backups = (
            f"--volume-backup-dir={self.volume_backup_dir}",
            "--volume-backup-schedule-cron=none",
            "--volume-backup-retention=1",  # so that a single backup could push out the wrong one
        )
        return (*common, *backups) if master else common

    def volumes_on(self, host: Host) -> list[Volume]:
        return [volume for volume in self.volumes if volume.host is host]

    def new_file(self) -> tuple[str, str]:
        """A name that no volume has yet, and a content."""
        return f"file-{next(self._numbers)}", secrets.token_hex(16)

    def note(self, text: str) -> None:
        """Add to the transcript. The file shows what a drill is doing while it runs."""
        line = f"{time.monotonic() - self.began:6.1f} {text}"
        self.transcript.append(line)
        with (self.folder / "transcript.txt").open("a") as file:
            print(line, file=file)

    def run(self, host: Host, *words: str, seconds: float = COMMAND_SECONDS, answer: str = "") -> Done:
        """Run a command of knarr. answer: what is typed on its terminal; without one it has no terminal."""
        place = ("--data-dir", str(host.data_dir))
        if words[0] in CLUSTER_COMMANDS:
            place = ("--kubeconfig", str(host.data_dir / "admin.conf"))
        command = [*host.prefix, host.name, self.options.knarr, *words, *place]
        environment = os.environ | {"LD_PRELOAD": str(self.options.clock), "DRILL_CLOCK": str(host.clock_file)}
        began = time.monotonic()
        done = (
            _run_on_terminal(command, environment, seconds, answer) if answer else _run(command, environment, seconds)
        )
        said = done.err if words[0] in ("status", "token") or "--help" in words else done.out + done.err
        lines = "".join(f"\n{'':9}{line}" for line in said.splitlines()[-12:])
        shown = ["join", *(["--master"] if "--master" in words else []), *words[1:3]] if words[0] == "join" else words
        self.note(f"{host.name}$ knarr {shlex.join(shown)}  [{done.code}, {time.monotonic() - began:.1f} s]{lines}")
        if "--help" in words:
            return done
        if done.code == 0 and words[0] == "recover":
            self.writes.excuse("recover", said, self.replicated)
        if done.code == 0 and words[:2] == ("snapshot", "restore") and host is not self.spare:
            self.writes.excuse("snapshot restore", said, self.backups[words[2]])
        return done

    def must(self, host: Host, *words: str) -> Done:
        """Run a command that has no reason to fail."""
        done = self.run(host, *words)
        if done.code != 0:
            raise Violation("health", f"`knarr {' '.join(words[:2])}` failed on {host.name}: {done.err.strip()}")
        return done

    def attempt(self, host: Host, *words: str) -> None:
        """Run a command, and leave its hint for the owner if it fails."""
        done = self.run(host, *words, seconds=START_SECONDS if words[0] == "up" else COMMAND_SECONDS)
        if done.code not in (0, INTERRUPTED):
            self.failed[host] = done

    def boot(self, *hosts: Host) -> None:
        """Start knarr on these hosts, as their units would."""
        in_parallel(lambda host: self.attempt(host, "up", "--detach"), hosts)

    def serving(self) -> dict[Host, Group | None]:
        """The masters that are ready, with the group that each one names."""
        asked = [master for master in self.masters if not master.lost]
        responses = in_parallel(lambda master: master.request("GET", "/readyz", seconds=2), asked)
        return {master: each.group for master, each in zip(asked, responses, strict=True) if each.code == 200}

    def join_command(self, host: Host, master: bool) -> list[str] | None:
        """The words of `knarr join`, from another master that works; None if there is none."""
        for other in self.serving():
            if other is not host:
                done = self.run(other, "token", "create", "--print-join-command", *(["--master"] if master else []))
                if done.code == 0:
                    return [*done.out.split()[1:], *self.flags(master)]
        return None

    def free_address(self) -> str:
        network = self.spare.address.rpartition(".")[0]
        candidates = (f"{network}.{number}" for number in self._addresses)
        return next(each for each in candidates if all(each != host.address for host in self.hosts))

    def save_backup(self, master: Host) -> str:
        """Save a snapshot outside the hosts, and return its path."""
        path, held = str(self.folder / f"backup-{next(self._numbers)}.tar"), set(self.writes.required)
        self.must(master, "snapshot", "save", path)
        self.backups[path] = held
        return path

    def write(self, master: Host, padding_bytes: int = 0) -> bool:
        """Create a ConfigMap through this master. Returns whether that was acknowledged."""
        name, value = f"write-{next(self._numbers)}-by-{master.name}", secrets.token_hex(8)
        body = {"metadata": {"name": name}, "data": {"value": value, "padding": "x" * padding_bytes}}
        acknowledged = master.request("POST", CONFIG_MAPS, body, seconds=3).code == 201
        if acknowledged:
            self.writes.required[name] = value
        return acknowledged

    def write_anywhere(self) -> bool:
        """Try a write on each master that says it is ready, as clients would. Returns whether any worked."""
        return any(in_parallel(self.write, self.serving()))

    def require_write(self, why: str) -> None:
        def check() -> None:
            if not self.write_anywhere():
                raise Violation("health", f"no master accepts a write {why}")

        settle(check, DEADLINE_SECONDS / 2)

    def write_volume(self, volume: Volume) -> None:
        def check() -> None:
            if not volume.write(*self.new_file()):
                raise Violation("health", f"the pod on {volume.host.name} does not write to {volume.claim}")

        settle(check)

    def read(self, master: Host, path: str) -> Any:
        response = master.request("GET", path)
        if response.code != 200:
            raise Violation("health", f"{master.name} responds to {path} with {response.code}")
        return response.body

    def found(self) -> None:
        """Create the cluster, with a volume on each host and a first backup."""
        first = self.masters[0]
        self.must(first, "init", *self.flags(master=True))
        commands = {master: self.join_command(self.spare, master) or [] for master in (True, False)}
        for pair in zip(self.masters[1:], self.nodes, strict=True):
            in_parallel(lambda host: self.must(host, *commands[host.master]), pair)
        real = self.options.runtime == "cri"
        if real:
            self.must(first, "image", "load", str(self.options.images))
        for number, host in enumerate(self.hosts):
            self.volumes.append(Volume(f"app-{number + 1}", FIRST_PORT + number, host, real))
            self.apply(self.volumes[-1], host)
        for volume in self.volumes:
            self.locate(volume)
        self.check_all()
        self.save_backup(first)

    def apply(self, volume: Volume, preferred: Host) -> None:
        """Create a volume's namespace and workload, unless they exist."""
        bodies = {
            "/api/v1/namespaces": {"metadata": {"name": volume.namespace}},
            volume.stateful_sets_url: stateful_set(preferred.name, volume.port),
        }
        for path, body in bodies.items():
            created = self.masters[0].request("POST", path, body, COMMAND_SECONDS)
            assert created.code in (201, 409), created

    def locate(self, volume: Volume, master: Host | None = None) -> None:
        """Wait until the claim is bound, and take its host and directory from the API."""
        asked = master or self.masters[0]

        def check() -> None:
            claim = self.read(asked, volume.claim_url)
            if claim["status"].get("phase") != "Bound":
                raise Violation("health", f"{volume.claim} is not bound")
            spec = self.read(asked, f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")["spec"]
            volume.path = Path(spec["local"]["path"])
            volume.host = next(each for each in (*self.hosts, self.spare) if volume.path.is_relative_to(each.disk))
            if not volume.real and not volume.written:  # A hollow node does not create the directory.
                LocalVolumes(volume.host.data_dir).open(volume.path, Record.of(spec), was_created=False)

        settle(check)

    def check_disks(self) -> None:
        """The invariants that hold at every moment."""
        for volume in self.volumes:
            if volume.written:  # Before that, its pod may not have started.
                check_volume(f"{volume.claim} on {volume.host.name}", volume.written, volume.on_disk())
            if volume.backup:
                stored = [each.name for each in self.volume_backup_dir.glob(f"{volume.claim}/snapshots/*")]
                check_backup_kept(volume.claim, volume.backup, stored)
        for host, replaced in self.replaced.items():
            entries = [files_in(each) or {} for each in host.data_dir.glob("volumes/.bin/*_replaced_*")]
            for files in replaced:
                check_in_bin(host.name, files, entries)
        for host in self.hosts:
            self.groups.check(host.name, host.recorded_group())

    def await_one_group(self) -> None:
        """Old masters must stop without the owner's help. Until then, clients write to them."""

        def check() -> None:
            self.write_anywhere()
            self.check_disks()
            check_one_group({master.name: group for master, group in self.serving().items()})

        settle(check, DEADLINE_SECONDS / 2)

    def await_moves(self) -> None:
        """Wait until each host that is not lost has its watches at a master that is not, and has renewed its Lease."""
        names = {host.name for host in self.hosts if not host.lost}
        masters = [master for master in self.masters if not master.lost]
        first_seen: dict[str, str] = {}

        def check() -> None:
            leases = self.read(masters[0], LEASES)["items"]
            renewals = {lease["metadata"]["name"]: lease["spec"]["renewTime"] for lease in leases}
            if silent := sorted(
                name for name in names if first_seen.setdefault(name, renewals[name]) == renewals[name]
            ):
                raise Violation("health", f"{', '.join(silent)} renew no Lease")
            lines = [line for master in masters for line in self.read(master, "/metrics").splitlines()]
            moved = sum(int(line.split()[-1]) for line in lines if line.startswith(PRIMARIES))
            if moved < len(names):
                raise Violation("health", f"only {moved} of {len(names)} hosts use a master that works")

        settle(check)

    def await_not_serving(self, master: Host) -> None:
        def check() -> None:
            if master in self.serving():
                raise Violation("groups", f"{master.name} serves without a majority")

        settle(check)

    def await_failed_mount(self, volume: Volume) -> None:
        """The pod must wait for its missing directory. Hollow nodes mount nothing, so they report nothing."""
        query = f"{volume.namespace_url}/events?fieldSelector=reason=FailedMount"
        host, path = volume.host, volume.path

        def check() -> None:
            events = self.read(self.masters[0], query)["items"]
            if not path.exists() and self._mount_failures.issuperset(map(_occurrence, events)):
                raise Violation("volumes", f"the pod on {host.name} does not report that its volume is missing")
            self._mount_failures.update(map(_occurrence, events))

        if volume.real:
            settle(check)
        if path.exists():
            raise Violation("volumes", f"the missing volume of {host.name} was made again, empty")

    def check_all(self) -> None:
        """All invariants, once the owner is content. Ends with new writes to the store and to each volume."""
        self.check_disks()
        self.await_one_group()
        settle(self._check_members)
        self.require_write("after the cure")
        for master in self.masters:
            self.writes.check(master.name, self._stored(master))
        self.replicated = set(self.writes.required)
        self.known_addresses = {host: host.address for host in self.hosts}
        settle(self._check_pods)
        for volume in self.volumes:
            self.write_volume(volume)
            check_volume(f"{volume.claim}, as its pod sees it,", volume.written, volume.in_pod() or volume.on_disk())

    def _stored(self, master: Host) -> dict[str, str]:
        items: list[Any] = []
        settle(lambda: items.extend(self.read(master, CONFIG_MAPS)["items"]))
        return {each["metadata"]["name"]: each.get("data", {}).get("value", "") for each in items}

    def _check_members(self) -> None:
        listed = {master.name: self.read(master, "/knarr/v1/members")["members"] for master in self.masters}
        voters = {name: [each["name"] for each in members if each["voter"]] for name, members in listed.items()}
        check_health(voters, {host.name: host.recorded_group() for host in self.hosts})

    def _check_pods(self) -> None:
        for volume in self.volumes:
            pod = self.read(self.masters[0], volume.pod_url)
            if (pod["spec"].get("nodeName"), pod["status"].get("phase")) != (volume.host.name, "Running"):
                raise Violation("health", f"the pod of {volume.claim} is not running on {volume.host.name}")


def _occurrence(event: dict[str, Any]) -> tuple[str, str]:
    return event["metadata"]["uid"], event["metadata"]["resourceVersion"]


def _run(command: list[str], environment: dict[str, str], seconds: float) -> Done:
    """The output goes to files, because a process that the command leaves behind would keep a pipe open."""
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        code = _exit_code(command, environment, seconds, subprocess.DEVNULL, out.fileno(), err.fileno())
        out.seek(0)
        err.seek(0)
        return Done(code, out.read(), err.read())


def _run_on_terminal(command: list[str], environment: dict[str, str], seconds: float, answer: str) -> Done:
    """For a command with little output: it must fit into the terminal's buffer."""
    user, terminal = pty.openpty()
    try:
        os.write(user, f"{answer}\n".encode())
        code = _exit_code(command, environment, seconds, terminal, terminal, terminal)
        return Done(code, "", os.read(user, 65536).decode(errors="replace"))
    finally:
        os.close(user)
        os.close(terminal)


def _exit_code(command: list[str], environment: dict[str, str], seconds: float, stdin: int, out: int, err: int) -> int:
    try:
        return subprocess.run(command, stdin=stdin, stdout=out, stderr=err, env=environment, timeout=seconds).returncode
    except subprocess.TimeoutExpired:
        return INTERRUPTED
