"""Masters in network namespaces of their own, on the bridge of bench/harness/isolation.py, and their cores."""

import json
import os
import signal
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.harness.isolation import BRIDGE, NET
from bench.harness.results import Unavailable
from bench.masters import Host
from tests.support import processes

LINK = "eth0"
DROP_ALL = """table inet lost {
    chain incoming { type filter hook input priority 0; policy drop; }
    chain outgoing { type filter hook output priority 0; policy drop; }
}
"""


@dataclass(frozen=True)
class Master(Host):
    holder: int = 0  # the process that keeps the network namespace

    @property
    def address(self) -> str:
        return f"{NET}.{10 + self.number}"

    @property
    def port(self) -> int:
        return 6443

    @property
    def wrapper(self) -> tuple[str, ...]:
        """Commands inherit the holder's cores, as they do its network."""
        cores = ",".join(map(str, os.sched_getaffinity(self.holder)))
        return "nsenter", f"--net=/proc/{self.holder}/ns/net", "taskset", "--cpu-list", cores

    def pid(self, role: str) -> int:
        return int(json.loads((self.data_dir / "run" / "state.json").read_bytes())["roles"][role]["pid"])

    def cpu_seconds(self, *roles: str) -> float:
        return sum(processes.cpu_precise(self.pid(role)) for role in roles)

    def pids(self) -> list[int]:
        """All processes of this host. Only this benchmark has started processes in its namespace."""
        own, found = os.readlink(f"/proc/{self.holder}/ns/net"), []
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # It has ended.
                if os.readlink(folder / "ns" / "net") == own:
                    found.append(int(folder.name))
        return found

    def lose(self) -> None:
        """Lose the host in silence, as in a power cut: nothing runs there, and no packet is answered."""
        pids = self.pids()
        subprocess.run([*self.wrapper, "nft", "-f", "-"], input=DROP_ALL, text=True, check=True)
        send(pids, signal.SIGSTOP)


def send(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def two_cores() -> tuple[int, int]:
    """The masters' core and the harness's. Raises Unavailable."""
    cores = sorted(os.sched_getaffinity(0))
    if len(cores) < 2:
        raise Unavailable("this benchmark needs two cores")
    return cores[0], cores[-1]


def pin(pids: Iterable[int], core: int) -> None:
    """Move all threads of these processes to one core."""
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), {core})


@contextmanager
def three_hosts(folder: Path, command: str) -> Iterator[Sequence[Master]]:
    """Hosts on which nothing runs yet. At the end, their processes are killed."""
    with ExitStack() as stack:
        yield [stack.enter_context(_host(number, folder, command)) for number in (1, 2, 3)]


@contextmanager
def _host(number: int, folder: Path, command: str) -> Iterator[Master]:
    # The holder answers once it is in the new namespace, and ends with this process. It must survive Ctrl-C, because
    # the host's processes are found by its namespace.
    keeping, pipe = ["unshare", "--net", "sh", "-c", "echo; exec cat"], subprocess.PIPE
    with subprocess.Popen(keeping, stdin=pipe, stdout=pipe, start_new_session=True) as holder:
        assert holder.stdout is not None
        if not holder.stdout.readline():
            raise Unavailable("cannot create a network namespace")
        host = Master(f"master-{number}", number, folder, command, holder.pid)
        try:
            outside = f"link add {host.name} up master {BRIDGE} type veth peer name {LINK} netns {holder.pid}"
            subprocess.run(["ip", *outside.split()], check=True)
            inside = f"link set lo up\nlink set {LINK} up\naddress add {host.address}/24 dev {LINK}\n"
            subprocess.run([*host.wrapper, "ip", "-batch", "-"], input=inside, text=True, check=True)
            yield host
        except Exception:
            host.print_logs()
            raise
        finally:
            send(host.pids(), signal.SIGSTOP)  # so that the supervisor replaces no process
            send(host.pids(), signal.SIGKILL)
