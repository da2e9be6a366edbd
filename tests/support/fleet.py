"""Many hosts with real containers, on two subnets with a router between them.

`run_worker` starts a function in namespaces of its own, and that builds a `Fleet`. When the function returns, the
kernel ends all its processes and removes their mounts and networks. Waits limit the time without progress, so the
same limit suits five hosts and two hundred.
"""

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from knarr.kits.deadline import Deadline
from knarr.kits.system.paths import short_id

from tests.support import kernel_limits
from tests.support.clusters import KNARR, ROOT
from tests.support.hosts import HostCluster, hosts
from tests.support.isolation import ISOLATED, mount_private_directories, remove_cgroups
from tests.support.processes import cpu_seconds_with_ended_children

NODES_MAX = 250  # The default pod network has 256 ranges.
STALL_SECONDS = 600.0  # longer than the commands' own limits, so that their errors come first
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.2, 20.0
POLL_SECONDS_PER_COMMAND = 0.01
NAMED_MAX = 5
# Real masters have processors of their own, and so has a test. Here they would get no larger share than each node.
NICENESS_GAP = 15
CLOCK_SHIFT_SECONDS_MAX = 60  # a multiple of the periods of a host's checks
CLONE_NEWTIME = 0x80  # Some builds of Python lack it.
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
CALL = "import pathlib, pkgutil, sys; pkgutil.resolve_name(sys.argv[1])(pathlib.Path(sys.argv[2]), *sys.argv[3:])"


def run_worker(work: str, folder: Path, host_count: int, *arguments: str) -> int:
    """Call the function MODULE:NAME with the folder and the arguments, and return its exit code. A signal kills it, and
    makes the code negative. The hosts' data stays in the folder."""
    command = [*ISOLATED, sys.executable, "-u", "-c", CALL, work, str(folder), *arguments]
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    with ExitStack() as stack:
        worker = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.PIPE, start_new_session=True)
        for number in STOP_SIGNALS:
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: worker.kill()))
        stack.enter_context(kernel_limits.raised(kernel_limits.limits_for(host_count)))
        worker.communicate()  # The end of its input tells it that the limits are raised.
        remove_cgroups({f"knarr-{short_id(str(each), each.name)}" for each in folder.iterdir()})
    return worker.returncode


def all_pids() -> list[int]:
    """Of the processes in the worker's namespace."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def cpu_seconds() -> float:
    """Of all processes in the worker's namespace, running or ended. It leaves out the kernel's threads."""
    total = 0.0
    for pid in all_pids():
        with suppress(OSError):  # It has just ended, and counts for its parent from now on.
            total += cpu_seconds_with_ended_children([pid])
    return total


def wait_for(what: str, missing: Callable[[], Collection[object]]) -> None:
    """Wait until nothing is missing. Fails if their number has not reached a new low for STALL_SECONDS."""
    deadline, fewest = Deadline(STALL_SECONDS), sys.maxsize
    while True:
        began = time.monotonic()
        if not (rest := missing()):
            return
        fewest = min(fewest, len(rest))
        deadline.progress(fewest)
        assert not deadline.expired(), f"waited for {what}; {len(rest)} are missing: {some_of(rest)}"
        pause = max(POLL_SECONDS_MIN, 2 * (time.monotonic() - began), deadline.elapsed_seconds / 30)
        time.sleep(min(pause, POLL_SECONDS_MAX))


def prefer_session(pid: int) -> None:
    """If this file exists, a nice value counts only within a session: sched(7)."""
    with suppress(FileNotFoundError, ProcessLookupError):
        Path(f"/proc/{pid}/autogroup").write_text(str(-NICENESS_GAP))


def shift_clock(host: str) -> None:
    """Give the programs that this process starts the monotonic clock of this host: time_namespaces(7).

    A host runs its periodic checks at multiples of their period on that clock. With one clock, all hosts would run them
    at the same moment, and any other work would wait for seconds.
    """
    seconds, nanoseconds = divmod(random.Random(host).randrange(CLOCK_SHIFT_SECONDS_MAX * 10**9), 10**9)
    with suppress(OSError):  # The kernel may lack these namespaces.
        os.unshare(CLONE_NEWTIME)
        Path("/proc/self/timens_offsets").write_text(f"monotonic {seconds} {nanoseconds}")


def some_of(items: Collection[object]) -> str:
    return ", ".join(sorted(map(str, items))[:NAMED_MAX]) + (" ..." if len(items) > NAMED_MAX else "")


class Fleet:
    """The masters and every second node are on one subnet, and the other nodes on another. Nothing runs yet.

    program: the `knarr` of all hosts.
    """

    def __init__(self, folder: Path, masters: int, nodes: int, program: str | Path = KNARR) -> None:
        assert os.getppid() == 1, "a fleet needs the namespaces of `run_worker`"
        sys.stdin.read()
        mount_private_directories()
        prefer_session(os.getpid())
        self.folder = folder
        self._program = program
        self._networks = ExitStack()  # It is never closed: they end with the worker's namespaces.
        near = self._networks.enter_context(hosts(masters + nodes // 2))
        far = self._networks.enter_context(hosts(nodes - nodes // 2))
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")  # The worker's own namespace is the router.
        self.masters = [self._host(f"master-{number}", *near.pop(0)) for number in range(1, masters + 1)]
        self.nodes = [
            self._host(f"node-{number}", *(far if number % 2 else near).pop(0)) for number in range(1, nodes + 1)
        ]

    def _host(self, name: str, namespace: str, address: str) -> HostCluster:
        return HostCluster(self.folder / name, address, 6443, "cri", node=name, namespace=namespace, hostname=name)

    @property
    def hosts(self) -> list[HostCluster]:
        return [*self.masters, *self.nodes]

    def start_masters(self) -> None:
        first, *others = self.masters
        self.start_master(first, "up", "--detach")
        for each in others:
            self.start_master(each, *self.join_command("--master"))

    def start_master(self, master: HostCluster, *arguments: str) -> None:
        self.knarr(master, *arguments)
        for pid in all_pids():  # Its roles and its containerd name the data directory in their arguments.
            with suppress(OSError):
                if bytes(master.data_dir) in Path(f"/proc/{pid}/cmdline").read_bytes():
                    prefer_session(pid)

    def join_command(self, *flags: str) -> list[str]:
        """The arguments of `knarr`, with a new token."""
        return self.knarr(self.masters[0], "token", "create", "--print-join-command", *flags).split()[1:]

    def knarr(self, host: HostCluster, *arguments: str | Path) -> str:
        """Run one of knarr's own commands, which must succeed. Returns its standard output."""
        return self.knarr_on_all([host], *arguments)[host.node]

    def knarr_on_all(self, chosen: Sequence[HostCluster], *arguments: str | Path) -> dict[str, str]:
        """Run a command on these hosts at once. Returns the standard output by host."""
        running = {host.node: self._start(host, arguments) for host in chosen}
        self._await_ends(running)
        if failed := [name for name, process in running.items() if process.returncode]:
            errors = self._output(failed[0], "err").read_text()
            raise AssertionError(f"`knarr {arguments[0]}` failed on {len(failed)}: {some_of(failed)}\n{errors}")
        return {name: self._output(name, "out").read_text() for name in running}

    def _start(self, host: HostCluster, arguments: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        priority = () if host in self.masters else ("nice", "-n", str(NICENESS_GAP))
        command = [*priority, *host.prefix, self._program, *arguments, "--data-dir", host.data_dir]
        with self._output(host.node, "out").open("w") as out, self._output(host.node, "err").open("w") as err:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                start_new_session=True,
                preexec_fn=partial(shift_clock, host.node),
            )
        if host in self.masters:
            prefer_session(process.pid)
        return process

    def _await_ends(self, running: Mapping[str, subprocess.Popen[bytes]]) -> None:
        """A command that prints counts as progress, because it gives up by itself if it makes none."""
        deadline = Deadline(STALL_SECONDS)
        while rest := [name for name, process in running.items() if process.poll() is None]:
            deadline.progress({name: self._output(name, "err").stat().st_size for name in rest})
            assert not deadline.expired(), f"a command hangs on {some_of(rest)}"
            time.sleep(max(POLL_SECONDS_MIN, len(rest) * POLL_SECONDS_PER_COMMAND))

    def _output(self, host: str, stream: str) -> Path:
        return self.folder / f"{host}.{stream}"
