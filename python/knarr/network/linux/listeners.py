"""The addresses of this host, and the ports that its programs listen on, in the current thread's network namespace.

Source: proc_net_tcp, sock_diag(7).
"""

import socket
import struct
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from knarr.network.family import IPV4, Family
from knarr.network.linux import netlink
from knarr.network.linux.addresses import list_addresses

TABLES = Path("/proc/thread-self/net")
READ_BYTES = 256
"""Reads are small, because the kernel scans its connection table until it has filled the buffer."""
LISTENING = {"tcp": "0A", "udp": "07"}
"""The socket state of listeners: TCP_LISTEN for TCP, and bound but unconnected for UDP."""
SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
DIAG_REQUEST = struct.Struct("=BBxxI48x")  # family, protocol, states
DIAG_RESPONSE = struct.Struct("!4xH2x16s")  # port, address


class Socket(NamedTuple):
    """A bound address and port. The address "" means all of the host's addresses. The protocol is in lower case."""

    address: str
    protocol: str
    port: int

    @property
    def key(self) -> str:
        """The socket as a key of an nftables map."""
        return f"{self.address} . {self.protocol} . {self.port}".removeprefix(" . ")

    @property
    def is_loopback(self) -> bool:
        return self.address.startswith("127.") or self.address == "::1"


def listeners() -> set[Socket]:
    """Return the listening TCP and UDP sockets. Raises OSError."""
    sockets: set[Socket] = set()
    for protocol in LISTENING:
        for family, table in ((socket.AF_INET, protocol), (socket.AF_INET6, f"{protocol}6")):
            if protocol == "tcp" and (listed := _query_tcp_listeners(family)) is not None:
                sockets |= listed
                continue
            with suppress(FileNotFoundError):  # a kernel without IPv6
                sockets |= parse_listeners(protocol, _read_socket_table(protocol, table))
    return sockets


def _query_tcp_listeners(family: int) -> set[Socket] | None:
    """Ask tcp_diag for the listeners.

    Unlike /proc, tcp_diag does not scan the kernel's connection table. That scan takes milliseconds even if the table
    is empty. Returns None if the kernel lacks tcp_diag.
    """
    request = DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, 1 << int(LISTENING["tcp"], 16))
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
            messages = list(netlink.exchange(kernel, SOCK_DIAG_BY_FAMILY, netlink.DUMP, request, check_dump=True))
    except OSError:
        return None
    bound = (DIAG_RESPONSE.unpack_from(body) for _, body in messages)
    size = 4 if family == socket.AF_INET else 16
    return {Socket(_format_address(address[:size]), "tcp", port) for port, address in bound}


def parse_listeners(protocol: str, table: str) -> set[Socket]:
    """Return the listening sockets in the text of /proc/net/tcp or a similar file."""
    rows = (line.split() for line in table.splitlines()[1:])
    bound = (fields[1].split(":") for fields in rows if fields[3] == LISTENING[protocol])
    return {Socket(_parse_hex_address(words), protocol, int(port, 16)) for words, port in bound}


def _parse_hex_address(words: str) -> str:
    """Parse an address from hexadecimal 32-bit words in native byte order."""
    return _format_address(b"".join(struct.pack("=I", int(words[at : at + 8], 16)) for at in range(0, len(words), 8)))


def _format_address(packed: bytes) -> str:
    """Format a packed address as text. The wildcard address becomes ""."""
    address = ip_address(packed)
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    return "" if address.is_unspecified else str(address)


def _read_socket_table(protocol: str, table: str) -> str:
    """Read a /proc/net table. For TCP, stop after the listeners, which come first: a master has many connections."""
    with (TABLES / table).open("rb", buffering=READ_BYTES) as file:
        header = file.readline()
        lines = takewhile(lambda line: line.split()[3] == b"0A", file) if protocol == "tcp" else file
        return b"".join((header, *lines)).decode()


def local_addresses(families: Iterable[Family] = (IPV4,)) -> set[str]:
    """The host's own addresses, without the virtual ones. Raises OSError."""
    return {each.address for family in families for each in list_addresses(family) if not each.is_virtual}
