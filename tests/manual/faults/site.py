"""A small cluster on a network of its own, with the mocks around it, and a record of its verdicts."""

import json
import os
import signal
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from knarr.agent.daemons.containerd import import_images
from knarr.kits.crypto.certificates import key_hash

from tests.manual.faults.mocks import Receiver, Upstream, serving
from tests.support.clusters import ROOT, logs, run
from tests.support.hosts import HostCluster, hosts

HOSTS_MAX = 3
SAMPLE_SECONDS = 10
RESTING_SAMPLE_SECONDS = 50  # Twenty clusters at the full rate would keep a core busy.
# Starting or removing all clusters at once would starve those that already run.
_HOST_COMMANDS = threading.Semaphore(os.cpu_count() or 1)
Fault = dict[str, Any]


class Sample(NamedTuple):
    """One run of `knarr status --all`. began, ended: monotonic. faults: only those that fail the verdict."""

    began: float
    ended: float
    code: int
    faults: list[Fault]
    unchecked: list[Any]


def check(*command: str | Path) -> None:
    done = run(*command)
    assert done.code == 0, f"{command}: {done.err}"


@dataclass
class Host(HostCluster):
    """clock: a directory from `Site.own_clock`, if the host's clock can be shifted."""

    clock: Path | None = None

    @property
    def prefix(self) -> tuple[str, ...]:
        if self.clock is None:
            return super().prefix
        return (*super().prefix, "env", f"LD_PRELOAD={self.clock / 'clock.so'}", f"DRILL_CLOCK={self.clock / 'shift'}")

    def succeeds(self, *arguments: str | Path) -> str:
        """The output of a command of knarr, which must succeed."""
        done = self.knarr(*arguments)
        assert done.code == 0, f"knarr {arguments}: {done.out}{done.err}{logs(self)}"
        return done.out

    def start(self) -> None:
        self.succeeds("up", "--detach")

    def crash(self) -> None:
        """Kill knarr's processes, which can then tell nobody that they stop."""
        state = json.loads((self.data_dir / "run" / "state.json").read_bytes())
        for process in (state["supervisor"], *state["roles"].values()):
            os.kill(process["pid"], signal.SIGKILL)

    def shift_clock(self, seconds: int) -> None:
        assert self.clock
        with (self.clock / "shift").open("r+b") as file:
            file.write(struct.pack("q", seconds))

    def apply(self, *objects: dict[str, Any], namespace: str = "default") -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.ok("apply", "--validate=false", "-n", namespace, "-f", "-", stdin=manifest)


class Site:
    """It has no hosts at first. stack: removes all of it.

    is_resting: no change of the verdict is awaited, so it is taken less often.
    """

    def __init__(self, folder: Path, images: Path, stack: ExitStack) -> None:
        folder.mkdir()
        self.folder = folder
        self.hosts: list[Host] = []
        self.samples: list[Sample] = []
        self.is_resting = False
        self._images = images
        self._stack = stack
        self._places = stack.enter_context(hosts(HOSTS_MAX))
        self.gateway = f"{self._places[0][1].rpartition('.')[0]}.1"
        self.receiver = stack.enter_context(serving(Receiver(self.gateway)))
        self.upstream = stack.enter_context(serving(Upstream(self.gateway)))
        (folder / "resolv.conf").write_text(f"nameserver {self.gateway}\n")

    def add_host(
        self,
        *flags: str,
        master: bool = True,
        runtime: str = "cri",
        disk: Path | None = None,
        clock: Path | None = None,
    ) -> Host:
        """Found the cluster, or join it. disk: where the data directory goes."""
        namespace, address = self._places[len(self.hosts)]
        name = f"node-{len(self.hosts) + 1}"
        flags = (*flags, f"--resolv-conf={self.folder / 'resolv.conf'}")
        if master:
            flags = (*flags, f"--notify-url={self.receiver.url}")
        data_dir = (disk or self.folder) / name
        host = Host(data_dir, address, 6443, runtime, flags, name, namespace=namespace, hostname=name, clock=clock)
        self._stack.callback(self._remove, host)
        with _HOST_COMMANDS:
            command = self._join_command(master) if self.hosts else ("up", "--detach")
            host.succeeds(*command, f"--node-name={name}", f"--node-ip={address}", f"--runtime={runtime}", *flags)
            if runtime == "cri":
                import_images(f"unix://{host.socket}", self._images)
        self.hosts.append(host)
        return host

    def _join_command(self, master: bool) -> tuple[str, ...]:
        first = self.hosts[0]
        role = ("--master",) if master else ()
        token = first.succeeds("token", "create", *role).strip()
        ca_hash = key_hash((first.data_dir / "pki" / "ca.crt").read_bytes())
        server = f"https://{first.address}:{first.port}"
        return ("join", *role, f"--server={server}", f"--token={token}", f"--ca-hash={ca_hash}")

    def _remove(self, host: Host) -> None:
        if host.data_dir.exists():
            (self.folder / f"{host.node}.log").write_text(logs(host, 1000))
            with _HOST_COMMANDS:
                host.succeeds("down", "--purge", "--yes")

    def add_disk(self, options: str) -> Path:
        """An empty file system with these options of tmpfs."""
        (disk := self.folder / "disk").mkdir()
        check("mount", "-t", "tmpfs", "-o", options, "tmpfs", disk)
        self._stack.callback(run, "umount", "--lazy", disk)
        return disk

    def add_block_disk(self) -> tuple[Path, Path]:
        """An empty ext4 on a loop device. Returns its mount point, and the tmpfs with its sparse image."""
        backing = self.add_disk("size=64m")
        (target := self.folder / "ext4").mkdir()
        check("mkfs.ext4", "-q", backing / "image", "48M")
        check("mount", "-o", "loop", backing / "image", target)
        self._stack.callback(run, "umount", "--lazy", target)
        return target, backing

    def add_mount(self, source: Path) -> Path:
        """A second place of this directory. Unmounting it loses no files."""
        (target := self.folder / "mount").mkdir()
        check("mount", "--bind", source, target)
        self._stack.callback(run, "umount", "--lazy", target)
        return target

    def own_clock(self) -> Path:
        """Builds the library that shifts the clock of a host's processes."""
        check(
            "cc",
            "-std=gnu2x",
            "-shared",
            "-fPIC",
            "-o",
            self.folder / "clock.so",
            ROOT / "tests/chaos/drill/clock.c",
            "-ldl",
        )
        (self.folder / "shift").write_bytes(bytes(8))
        return self.folder

    def observe(self, master: Host) -> None:
        """From now on, ask this master for the whole verdict again and again."""
        self._stack.enter_context(self._sampling(master))

    @contextmanager
    def _sampling(self, master: Host) -> Iterator[None]:
        stopping = threading.Event()

        def sample_until_stopped() -> None:
            self.samples.append(_take_sample(master))
            while not stopping.wait(1):
                pause = RESTING_SAMPLE_SECONDS if self.is_resting else SAMPLE_SECONDS
                if time.monotonic() >= self.samples[-1].ended + pause:
                    self.samples.append(_take_sample(master))

        thread = threading.Thread(target=sample_until_stopped)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()


def _take_sample(master: Host) -> Sample:
    began = time.monotonic()
    done = master.knarr("status", "--all", "-o", "json")
    report = json.loads(done.out) if done.out else {"faults": [], "unchecked": [done.err]}
    faults = [each for each in report["faults"] if each["severity"] in ("error", "unknown")]
    return Sample(began, time.monotonic(), done.code, faults, report["unchecked"])
