"""Tries certificates on a master's Raft port. proto/members.proto defines the frames."""

import socket
import ssl
import struct
from pathlib import Path

HELLO, REFUSAL = 1, 2
PROTOCOL = "knarr-raft"  # offered by a caller that has a certificate of the Raft CA
TIMEOUT_SECONDS = 60


def connect(address: str, certificate: Path, protocol: str | None) -> ssl.SSLSocket:
    """A connection with this client certificate. Its key is in the file next to it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    if protocol:
        context.set_alpn_protocols([protocol])
    host, _, port = address.rpartition(":")
    return context.wrap_socket(socket.create_connection((host, int(port)), TIMEOUT_SECONDS))


def hello(cluster: int = 0, caller: int = 0, callee: int = 0) -> bytes:
    """The first frame of a connection. Member ids must be below 128."""
    body = b"\x09" + struct.pack("<Q", cluster) + bytes([0x10, caller, 0x18, callee])
    return struct.pack("<IB", len(body) + 1, HELLO) + body


def next_frame(connection: ssl.SSLSocket) -> int | None:
    """The kind of the next frame, or None if the peer closes the connection."""
    try:
        with connection.makefile("rb") as reader:
            head = reader.read(5)
    except ssl.SSLError, ConnectionError:
        return None
    return head[4] if len(head) == 5 else None


def accepts(address: str, certificate: Path) -> bool:
    """Whether the port accepts a certificate, with or without the protocol. Only an authenticated caller is told that
    it has called the wrong cluster."""
    for protocol in (None, PROTOCOL):
        with connect(address, certificate, protocol) as connection:
            try:
                connection.sendall(hello())
            except ssl.SSLError, ConnectionError:
                continue
            if next_frame(connection) == REFUSAL:
                return True
    return False
