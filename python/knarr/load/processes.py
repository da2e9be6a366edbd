"""The control plane's processes on this machine, and their CPU time and memory.

The search starts with the process that listens at the server's address. The other processes are recognized by name.
They must be in the server's network namespace, and either be connected to the server or share its knarr supervisor.
Several clusters may run on one machine, so a process that cannot be attributed is left alone. Source: proc(5).
"""

import itertools
import os
import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from knarr.kits.system.presence import exists, glob

_PROC: Final = Path("/proc")
_TICKS: Final = os.sysconf("SC_CLK_TCK")
_PAGE: Final = os.sysconf("SC_PAGE_SIZE")
_KUBERNETES: Final = ("kube-apiserver", "etcd", "kube-controller-manager", "kube-scheduler")
_KNARR: Final = ("server", "controllers", "agent")
KNOWN_ROLES: Final = (*_KNARR, *_KUBERNETES)
_TCP_LISTEN: Final = "0A"
_MIB: Final = 1 << 20
_SAMPLE_SECONDS_MIN: Final = 0.2  # the kernel counts CPU time in ticks, so a shorter sample is mostly noise
_CONNECT_SECONDS: Final = 2.0
_FIRST_FILES: Final = 100

Endpoint = tuple[IPv4Address | IPv6Address, int]


class RoleProcess(NamedTuple):
    role: str  # `server`, `kube-apiserver` etc.; the name of the program for an unknown one
    pid: int


class _Socket(NamedTuple):
    """A row of /proc/PID/net/tcp."""

    local: Endpoint
    remote: Endpoint
    link: str  # the target of the socket's symlink in /proc/PID/fd


def _command_line(pid: int) -> list[str]:
    return [os.fsdecode(each) for each in (_PROC / str(pid) / "cmdline").read_bytes().split(b"\0")[:-1]]


def role_of(pid: int) -> str:
    """The role of a control plane process, else "". Raises OSError."""
    words = _command_line(pid)
    if not words:
        return ""
    if Path(words[0]).name in _KUBERNETES:
        return Path(words[0]).name
    for before, word in itertools.pairwise(words):
        if Path(before).name == "knarr" and word in _KNARR:
            return word
    return ""


def _parent_pid(pid: int) -> int:
    return int((_PROC / str(pid) / "stat").read_text().rpartition(")")[2].split()[1])


def _network_namespace(pid: int) -> str:
    return os.readlink(_PROC / str(pid) / "ns/net")


def _parse_endpoint(text: str) -> Endpoint:
    host, _, port = text.partition(":")
    packed = b"".join(bytes.fromhex(host[at : at + 8])[::-1] for at in range(0, len(host), 8))
    address = ip_address(packed)
    return getattr(address, "ipv4_mapped", None) or address, int(port, 16)


def _socket_rows(pid: int, only_listening: bool) -> Iterator[list[str]]:
    """The rows of /proc/PID/net/tcp and tcp6.

    only_listening: stop after the listening sockets. The kernel lists them first, and is slow to print tens of
    thousands of others.
    """
    for name in ("tcp", "tcp6"):
        if exists(path := _PROC / str(pid) / "net" / name):
            with path.open() as table:
                rows = (line.split() for line in itertools.islice(table, 1, None))
                yield from itertools.takewhile(lambda row: row[3] == _TCP_LISTEN or not only_listening, rows)


def _tcp_sockets(pid: int, port: int | None = None, only_listening: bool = False) -> list[_Socket]:
    """The TCP sockets of a process's network namespace. port: only those with this local port. Raises OSError."""
    return [
        _Socket(_parse_endpoint(row[1]), _parse_endpoint(row[2]), f"socket:[{row[9]}]")
        for row in _socket_rows(pid, only_listening)
        if port is None or row[1].endswith(f":{port:04X}")
    ]


def _open_files(pid: int) -> Iterator[str]:
    """The targets of a process's file descriptors; none if it has ended, or belongs to another user."""
    with suppress(OSError), os.scandir(_PROC / str(pid) / "fd") as descriptors:
        for descriptor in descriptors:
            with suppress(OSError):
                yield os.readlink(descriptor)


def _pids_by_netns() -> dict[str, list[int]]:
    """The processes that we may inspect, by network namespace."""
    members: dict[str, list[int]] = {}
    for pid in (int(each.name) for each in glob(_PROC, "[0-9]*")):
        with suppress(OSError):
            members.setdefault(_network_namespace(pid), []).append(pid)
    return members


def _pids_in_target_netns(address: str, port: int) -> list[int]:
    """Find which network namespace receives our connections to an address, and return that namespace's processes.

    The same address may exist in several namespaces, and on another machine. So this opens a connection, and looks for
    the namespace that holds the server's end of the connection.
    """
    namespaces = _pids_by_netns()
    if ip_address(address).is_loopback or ip_address(address).is_unspecified:
        return namespaces[_network_namespace(os.getpid())]
    with suppress(OSError), socket.create_connection((address, port), _CONNECT_SECONDS) as probe:
        host, own_port = probe.getsockname()[:2]
        ends = (ip_address(address), port), (ip_address(host), own_port)
        for members in namespaces.values():
            with suppress(OSError):
                if any((each.local, each.remote) == ends for each in _tcp_sockets(members[0], port)):
                    return members
    return []


def listener_pid(address: str, port: int) -> int | None:
    """The pid of the process that accepts our connections to an address; None if it is not on this machine, or we may
    not inspect it."""
    members = _pids_in_target_netns(address, port)
    for member in members:
        try:
            listening = _tcp_sockets(member, port, only_listening=True)
        except OSError:  # the process has ended
            continue
        exact = {each.link for each in listening if each.local[0] == ip_address(address)}
        links = exact or {each.link for each in listening if each.local[0].is_unspecified}
        return _find_holder(links, members) if links else None
    return None


def _find_holder(links: set[str], pids: list[int]) -> int | None:
    """The process that has one of these files open.

    A first pass checks only the lowest descriptors: a server may have thousands, but opens its listeners early.
    """
    for count in (_FIRST_FILES, None):
        for pid in pids:
            if not links.isdisjoint(itertools.islice(_open_files(pid), count)):
                return pid
    return None


def resolve_url(url: str) -> tuple[str, int]:
    """Resolve a URL to an IP address and port. Raises OSError if the host has no address."""
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return str(socket.getaddrinfo(parts.hostname, port, type=socket.SOCK_STREAM)[0][4][0]), port


def find_control_plane(addresses: Iterable[tuple[str, int]]) -> list[RoleProcess]:
    """The processes that serve these addresses, and the other processes of their cluster."""
    found: dict[int, str] = {}
    for address, port in addresses:
        pid = listener_pid(address, port)
        if pid is None or pid in found:
            continue
        with suppress(OSError):
            found[pid] = role_of(pid) or (_PROC / str(pid) / "comm").read_text().strip()
            if found[pid] in KNOWN_ROLES:
                found |= _sibling_processes(pid, _KNARR if found[pid] in _KNARR else _KUBERNETES)
    return sorted(RoleProcess(role, pid) for pid, role in found.items())


def _supervisor_of(pid: int) -> int | None:
    with suppress(OSError):
        parent = _parent_pid(pid)
        if any(Path(word).name == "knarr" for word in _command_line(parent)[:3]):
            return parent
    return None


def _peer_sockets(server: int) -> set[str]:
    """The other ends of a server's connections. Raises OSError."""
    sockets, files = _tcp_sockets(server), set(_open_files(server))
    ends = {(each.remote, each.local) for each in sockets if each.link in files}
    return {each.link for each in sockets if (each.local, each.remote) in ends}


def _sibling_processes(server: int, roles: Iterable[str]) -> dict[int, str]:
    """The processes with these roles that belong to a server. Raises OSError."""
    candidates = {}
    for pid in _pids_by_netns().get(_network_namespace(server), ()):
        with suppress(OSError):
            if (role := role_of(pid)) in roles:
                candidates[pid] = role
    supervisors = {pid: _supervisor_of(pid) for pid in candidates}
    # If a process's supervisor also runs a server, the process belongs to that server. Only the remaining processes
    # have to be attributed by their connections.
    masters = {supervisors[pid] for pid, role in candidates.items() if role == "server"} - {None}
    siblings = {pid for pid in candidates if supervisors[pid] in masters & {supervisors.get(server)}}
    if others := [pid for pid in candidates if supervisors[pid] not in masters]:
        peers = _peer_sockets(server)
        siblings.update(pid for pid in others if not peers.isdisjoint(_open_files(pid)))
    return {pid: candidates[pid] for pid in siblings}


class ProcessMeter:
    """CPU time and memory of processes during a run."""

    def __init__(self, began: float) -> None:
        """`began` is the monotonic time at which the run started."""
        self._began = began
        self._last: dict[int, tuple[float, float]] = {}
        self._rows: dict[RoleProcess, dict[str, Any]] = {}

    def sample(self, processes: Iterable[RoleProcess]) -> bool:
        """Record the current values. Returns whether all processes are alive."""
        now, all_alive = time.monotonic(), True
        for each in processes:
            try:
                fields = (_PROC / str(each.pid) / "stat").read_text().rpartition(")")[2].split()
            except OSError:
                all_alive = False
                continue
            self.add(each, now, (int(fields[11]) + int(fields[12])) / _TICKS, int(fields[21]) * _PAGE)
        return all_alive

    def add(self, process: RoleProcess, now: float, cpu: float, memory: int) -> None:
        """Record a process's total CPU seconds and its resident bytes."""
        row = self._rows.setdefault(process, {"cpu_seconds": 0.0, "memory_mib": 0.0, "seconds": []})
        before, used = self._last.get(process.pid, (now, cpu))
        self._last[process.pid] = (now, cpu)
        size = round(memory / _MIB, 1)
        row["memory_mib"] = max(row["memory_mib"], size)
        if now > before:
            row["metered_seconds"] = round(row.get("metered_seconds", 0.0) + now - before, 2)
            row["cpu_seconds"] = round(row["cpu_seconds"] + cpu - used, 2)
        if now > before and (now - before >= _SAMPLE_SECONDS_MIN or not row["seconds"]):
            row["seconds"].append([round(now - self._began, 1), round((cpu - used) / (now - before), 3), size])

    def rows(self) -> list[dict[str, Any]]:
        """One row per process: its maximum memory, its CPU seconds, and [second, cores, MiB] over time."""
        names = [found.role for found in self._rows]
        return [
            {"process": found.role if names.count(found.role) == 1 else f"{found.role} ({found.pid})"} | row
            for found, row in self._rows.items()
        ]
