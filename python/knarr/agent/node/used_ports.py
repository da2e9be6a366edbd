"""The ports in use on this node, for an annotation of the Node. Services of type LoadBalancer must not take them.

Ephemeral ports are left out, because they change with every client. Source: proc_net_tcp,
udp(7).
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from pathlib import Path

ANNOTATION = "knarr.dev/listening"
EPHEMERAL = 32768
_READ_BYTES = 256
"""The kernel searches its table of connections until it has filled the buffer."""
_TABLES = {"TCP": ("tcp", "tcp6"), "UDP": ("udp", "udp6")}
_LISTENING = {"TCP": "0A", "UDP": "07"}
"""TCP_LISTEN; a datagram socket that is bound and not connected."""


def ports(protocol: str, table: str) -> set[int]:
    """Ports with a listener that is not on loopback. table: the text of /proc/net/tcp or a similar file."""
    found = set()
    for line in table.splitlines()[1:]:
        fields = line.split()
        address, _, port = fields[1].rpartition(":")
        # Words are in the machine's byte order: 127.0.0.1 is 0100007F on the usual ones.
        loopback = address.endswith("7F") if len(address) == 8 else address == "0" * 24 + "01000000"
        if fields[3] == _LISTENING[protocol] and not loopback and int(port, 16) < EPHEMERAL:
            found.add(int(port, 16))
    return found


def _read(protocol: str, table: str) -> str:
    """TCP's listeners come first. After them, a master has a line for each node's connections."""
    with Path("/proc/net", table).open("rb", buffering=_READ_BYTES) as file:
        header = file.readline()
        lines = takewhile(lambda line: line.split()[3] == b"0A", file) if protocol == "TCP" else file
        return b"".join((header, *lines)).decode()


def listening(host_ports: Iterable[tuple[str, str, int]]) -> str:
    """`TCP/22,TCP/6443`: ports of programs in this network namespace, and host ports of pods."""
    found = {(protocol, port) for _, protocol, port in host_ports}
    for protocol, tables in _TABLES.items():
        for table in tables:
            try:
                found |= {(protocol, port) for port in ports(protocol, _read(protocol, table))}
            except FileNotFoundError:  # a kernel without IPv6
                continue
    return ",".join(f"{protocol}/{port}" for protocol, port in sorted(found))
