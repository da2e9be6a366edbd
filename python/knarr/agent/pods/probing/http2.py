"""One GET request in HTTP/2. A kubelet's HTTPS probes offer HTTP/2, and some servers speak no other protocol.

Only the status and the location are decoded, and the server is told to use no dynamic table. The initial window of
64 KiB is more than a probe reads, so there is no flow control. Source: RFC 9113 and RFC 7541.
"""

import struct
from collections.abc import Iterator, Sequence
from functools import cache
from io import BytesIO

from knarr.kits.varint import encode_varint

from .connection import Connection, Response, ResponseError

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, CONTINUATION = 0, 1, 3, 4, 6, 7, 9
END_STREAM, ACK, END_HEADERS, PADDED, PRIORITY = 0x1, 0x1, 0x4, 0x8, 0x20
HEADER_TABLE_SIZE, ENABLE_PUSH = 1, 2
STREAM = 1
FRAME_BYTES_MAX = 16 << 10
_CONNECTION_HEADERS = ("Connection", "Keep-Alive", "Proxy-Connection", "Upgrade")
_STATIC_STATUSES = dict(enumerate((b"200", b"204", b"206", b"304", b"400", b"404", b"500"), start=8))
_STATIC_NAMES = {**dict.fromkeys(_STATIC_STATUSES, b":status"), 46: b"location"}
#: HPACK's Huffman code is canonical, so the codes can be derived from their lengths. Longer codes are omitted, because
#: their symbols are not printable ASCII.
_SYMBOLS_BY_CODE_LENGTH = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\0$@[]~",
    14: b"^}",
    15: b"<`{",
    19: b"\\",
}


async def get(connection: Connection, host: str, target: str, headers: Sequence[tuple[str, str]]) -> Response:
    """Send the request, and read the response up to its body. Raises ResponseError, OSError."""
    fields = [(":method", "GET"), (":scheme", "https"), (":authority", host), (":path", target)]
    fields += [(name.lower(), value) for name, value in headers if name not in _CONNECTION_HEADERS]
    block = b"".join(b"\0" + _encode_text(name) + _encode_text(value) for name, value in fields)
    frames = [PREFACE, _frame(SETTINGS, 0, 0, struct.pack(">HIHI", HEADER_TABLE_SIZE, 0, ENABLE_PUSH, 0))]
    for start in range(0, len(block), FRAME_BYTES_MAX):
        end = start + FRAME_BYTES_MAX
        kind, flags = (CONTINUATION, 0) if start else (HEADERS, END_STREAM)
        frames.append(_frame(kind, flags | (END_HEADERS if end >= len(block) else 0), STREAM, block[start:end]))
    connection.write(b"".join(frames))
    stream = _Stream(connection)
    while True:
        found = dict(_decode_fields(await stream.read_header_block()))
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


def _encode_text(text: str) -> bytes:
    data = text.encode()
    if len(data) < 0x7F:
        return bytes([len(data)]) + data
    return b"\x7f" + encode_varint(len(data) - 0x7F) + data


def _decode_fields(block: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the status and the location in a header block."""
    source = BytesIO(block)
    while source.tell() < len(block):
        first = _read_byte(source)
        if first & 0x80:  # an entry of the table
            if status := _STATIC_STATUSES.get(_read_integer(source, first, 0x7F)):
                yield b":status", status
        elif first & 0xE0 == 0x20:  # a new size of the dynamic table
            _read_integer(source, first, 0x1F)
        else:
            index = _read_integer(source, first, 0x3F if first & 0x40 else 0x0F)
            name = _STATIC_NAMES.get(index, b"") if index else _decode_text(*_read_text(source))
            value = _read_text(source)
            if name in (b":status", b"location"):
                yield name, _decode_text(*value)


def _read_byte(source: BytesIO) -> int:
    if not (data := source.read(1)):
        raise ResponseError("http2: the headers are truncated")
    return data[0]


def _read_integer(source: BytesIO, first: int, mask: int) -> int:
    if (value := first & mask) < mask:
        return value
    for shift in range(0, 35, 7):
        byte = _read_byte(source)
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value
    raise ResponseError("http2: a number in the headers is too large")


def _read_text(source: BytesIO) -> tuple[bytes, bool]:
    """Return a string's bytes, and whether they are compressed."""
    first = _read_byte(source)
    return source.read(_read_integer(source, first, 0x7F)), bool(first & 0x80)


def _decode_text(data: bytes, is_compressed: bool) -> bytes:
    if not is_compressed:
        return data
    symbols, text, code = _symbols_by_code(), bytearray(), ""
    for byte in data:
        for bit in f"{byte:08b}":
            code += bit
            if code in symbols:
                text.append(symbols[code])
                code = ""
        if len(code) > max(_SYMBOLS_BY_CODE_LENGTH):
            raise ResponseError("http2: a header is not ASCII")
    return bytes(text)


@cache
def _symbols_by_code() -> dict[str, int]:
    symbols: dict[str, int] = {}
    code = previous_length = 0
    for length, group in _SYMBOLS_BY_CODE_LENGTH.items():
        code <<= length - previous_length
        previous_length = length
        for symbol in group:
            symbols[f"{code:0{length}b}"] = symbol
            code += 1
    return symbols
