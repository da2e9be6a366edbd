"""One GET request in HTTP/2. A kubelet's HTTPS probes offer HTTP/2, and some servers speak no other protocol.

The initial window of 64 KiB is more than a probe reads, so there is no flow control. Source: RFC 9113.
See docs/maintainers/decisions/0040-libraries-for-formats.md.
"""

import struct
from collections.abc import Sequence
from typing import cast

lazy import hpack

from .connection import RESPONSE_BYTES_MAX, Connection, Response, ResponseError

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, CONTINUATION = 0, 1, 3, 4, 6, 7, 9
END_STREAM, ACK, END_HEADERS, PADDED, PRIORITY = 0x1, 0x1, 0x4, 0x8, 0x20
ENABLE_PUSH = 2
STREAM = 1
FRAME_BYTES_MAX = 16 << 10
_CONNECTION_HEADERS = ("Connection", "Keep-Alive", "Proxy-Connection", "Upgrade")


async def get(connection: Connection, host: str, target: str, headers: Sequence[tuple[str, str]]) -> Response:
    """Send the request, and read the response up to its body. Raises ResponseError, OSError."""
    fields = [(":method", "GET"), (":scheme", "https"), (":authority", host), (":path", target)]
    fields += [(name.lower(), value) for name, value in headers if name not in _CONNECTION_HEADERS]
    block = hpack.Encoder().encode(fields, huffman=False)
    frames = [PREFACE, _frame(SETTINGS, 0, 0, struct.pack(">HI", ENABLE_PUSH, 0))]
    for start in range(0, len(block), FRAME_BYTES_MAX):
        end = start + FRAME_BYTES_MAX
        kind, flags = (CONTINUATION, 0) if start else (HEADERS, END_STREAM)
        frames.append(_frame(kind, flags | (END_HEADERS if end >= len(block) else 0), STREAM, block[start:end]))
    connection.write(b"".join(frames))
    stream, decoder = _Stream(connection), hpack.Decoder(RESPONSE_BYTES_MAX)
    while True:
        try:
            found = dict(cast("list[tuple[bytes, bytes]]", decoder.decode(await stream.read_header_block(), raw=True)))
        except hpack.HPACKError:
            raise ResponseError("http2: the headers are invalid") from None
        if len(status := found.get(b":status", b"")) != 3 or not status.isdigit():
            raise ResponseError("http2: the response has no valid status")
        if not status.startswith(b"1"):
            return Response(int(status), found.get(b"location", b""), None, stream.read_body)


class _Stream:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._has_ended = False

    async def read_header_block(self) -> bytes:
        block = b""
        while True:
            kind, flags, payload = await self._read_frame()
            if kind == DATA:
                raise ResponseError("http2: the response has data before its headers")
            block += payload
            if flags & END_HEADERS:
                return block

    async def read_body(self, size_max: int) -> bytes:
        body = b""
        while not self._has_ended and len(body) < size_max:
            kind, _, payload = await self._read_frame()
            if kind == DATA:
                body += payload
        return body[:size_max]

    async def _read_frame(self) -> tuple[int, int, bytes]:
        """Return the type, flags and content of the response's next frame. Also handles connection-level frames."""
        while True:
            length, kind, flags, stream = struct.unpack(">3sBBI", await self._connection.read_exactly(9))
            payload = await self._connection.read_exactly(int.from_bytes(length))
            if kind in (SETTINGS, PING) and not flags & ACK:
                self._connection.write(_frame(kind, ACK, 0, payload if kind == PING else b""))
            elif kind == RST_STREAM or (kind == GOAWAY and int.from_bytes(payload[:4]) < STREAM):
                code = int.from_bytes(payload[:4] if kind == RST_STREAM else payload[4:8])
                raise ResponseError(f"http2: the server ended the request with error code {code}")
            elif stream == STREAM and kind in (DATA, HEADERS, CONTINUATION):
                self._has_ended |= bool(flags & END_STREAM)
                if flags & PADDED and payload:
                    payload = payload[1 : len(payload) - payload[0]]
                return kind, flags, payload[5:] if kind == HEADERS and flags & PRIORITY else payload


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload
