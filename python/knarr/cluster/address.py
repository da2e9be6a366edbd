"""Detects this host's address."""

from __future__ import annotations

import errno
import socket


def source_address(host: str) -> str:
    """The local address of connections to a host. Raises OSError if there is no route."""
    family, _, _, _, remote = socket.getaddrinfo(host, 9, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as probe:  # connecting a datagram socket sends nothing
        probe.connect(remote)
        return str(probe.getsockname()[0])


def default_node_ip() -> str:
    """The address from which this host sends, or loopback if it has no route out (in a separate network namespace)."""
    for remote in ("192.0.2.1", "2001:db8::1"):
        try:
            return source_address(remote)
        except OSError:
            continue
    return "127.0.0.1"


def is_local(address: str) -> bool:
    """Whether this host has the address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError as cause:
        return cause.errno != errno.EADDRNOTAVAIL
    return True
