"""The sockets of a pod, read through the /proc/PID/net of one of its processes. All functions block."""

import re
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import Final, NamedTuple

from knarr.kits.system.netns import inside_namespace
from knarr.kits.system.presence import exists, glob

from .tcp_connections import is_serving, stalled_ports

_SOCKETS_MAX: Final = 512  # the most sockets per table. A pod with more is not reported.
_TCP_IN_USE: Final = re.compile(r"^TCP6?: inuse (\d+)", re.MULTILINE)
_LISTENING_STATES: Final = {"TCP": "0A", "UDP": "07"}

Listener = tuple[str, str, int]
StalledPort = tuple[int, int, int]


class Traffic(NamedTuple):
    accepted_count: int  # how many TCP connections the pod has accepted so far
    is_serving: bool  # whether any open connection is in use


def read_traffic(directory: Path, seconds: float) -> Traffic:
    """Read a pod's traffic.

    seconds: how long a connection counts as used after its last data. Raises OSError, ValueError.
    """
    names, values = (line.split() for line in (directory / "snmp").read_text().splitlines() if line.startswith("Tcp:"))
    with (directory.parent / "ns/net").open("rb") as namespace, inside_namespace(namespace.fileno()):
        return Traffic(int(values[names.index("PassiveOpens")]), is_serving(seconds))


def read_listeners(directory: Path) -> list[Listener]:
    """The listening sockets in a /proc/PID/net. Raises OSError, and ValueError if there are too many."""
    tables = [directory / name for name in ("tcp6", "udp6") if exists(directory / name)]
    return sorted({each for table in (*tables, directory / "tcp", directory / "udp") for each in _read_table(table)})


def read_stalled_ports(directory: Path, listeners: Sequence[Listener]) -> list[StalledPort]:
    """The ports whose server has stalled.

    The kernel needs milliseconds to list connections, so a pod without connections is skipped.
    """
    servers = sum(protocol == "TCP" for protocol, _, _ in listeners)
    with suppress(OSError):  # The sandbox has ended, or the kernel lacks tcp_diag.
        counters = "".join(each.read_text() for each in glob(directory, "sockstat*")) if servers else ""
        if sum(map(int, _TCP_IN_USE.findall(counters))) > servers:
            with (directory.parent / "ns/net").open("rb") as namespace, inside_namespace(namespace.fileno()):
                return stalled_ports()
    return []


def _read_table(path: Path) -> Iterator[Listener]:
    protocol = path.name[:3].upper()
    with path.open() as lines:
        lines.readline()
        for count, line in enumerate(lines):
            if count == _SOCKETS_MAX:
                raise ValueError(f"{path} has too many sockets")
            _, local, _, state = line.split()[:4]
            if state == _LISTENING_STATES[protocol]:
                address, _, port = local.partition(":")
                yield protocol, _parse_address(address), int(port, 16)
            elif protocol == "TCP":  # The kernel lists all listening sockets before the connections.
                return


def _parse_address(text: str) -> str:
    """Decode an address that is printed as 32-bit words in the host's byte order."""
    address = ip_address(b"".join(struct.pack("=I", int(text[i : i + 8], 16)) for i in range(0, len(text), 8)))
    return str((address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address)
