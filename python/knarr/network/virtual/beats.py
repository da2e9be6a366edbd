"""Beats: the heartbeats between the candidates on a link.

They are unicast Ethernet frames, which need no port and pass IP firewalls.

Source: packet(7).
"""

import socket
from contextlib import suppress

from knarr.network.virtual.link import PACKETS_PER_READ, Link

ETHERTYPE = 0x88B5  # IEEE 802's first EtherType for local use
PREFIX = b"knarr beat "
FRAME_BYTES_MAX = 64


class BeatSocket:
    """A non-blocking socket on one link. Raises OSError."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind((link.name, ETHERTYPE))

    def close(self) -> None:
        self._socket.close()

    def send(self, hardware: str, beacon: str) -> None:
        with suppress(OSError):  # A full queue or a link that went down is like a lost frame.
            self._socket.sendto(PREFIX + beacon.encode(), (self.link.name, ETHERTYPE, 0, 0, bytes.fromhex(hardware)))

    def receive(self) -> set[str]:
        """The sender ids ("beacons") of the beats that have arrived since the last call."""
        beacons = set()
        with suppress(OSError):  # No frame is waiting, or the link went down.
            for _ in range(PACKETS_PER_READ):
                frame = self._socket.recv(FRAME_BYTES_MAX).rstrip(b"\0")  # Ethernet pads short frames.
                if frame.startswith(PREFIX):
                    beacons.add(frame.removeprefix(PREFIX).decode(errors="replace"))
        return beacons
