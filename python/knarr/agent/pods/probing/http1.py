"""One GET request in HTTP/1.1. Unlike general-purpose parsers, this accepts the same responses as Go's client.

Source: Go 1.26, net/http (ReadResponse, readTransfer) and net/textproto.
"""

import json
import re
from collections.abc import Sequence
from functools import partial

from .connection import Connection, Response, ResponseError

CHUNK_LINE_BYTES_MAX = 4096
_STATUS_LINE = re.compile(rb"HTTP/(\d\.\d) +(\d{3})(?: .*)?", re.DOTALL)
_FIELD_NAME = re.compile(rb"[\w!#$%&'*+.^`|~ -]+")  # A space is tolerated, and counts as part of the name.
_CONTROL_CHARACTER = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_CHUNK_LINE = re.compile(rb"([0-9a-fA-F]{1,16})(?:;[^\r]*|[ \t]*)\r\n")

Fields = dict[bytes, list[bytes]]
"""The values of headers by their names in lower case."""


async def get(connection: Connection, host: str, target: str, headers: Sequence[tuple[str, str]]) -> Response:
    """Send the request, and read the response up to its body. Raises ResponseError, OSError."""
    lines = [f"GET {target} HTTP/1.1", f"Host: {host}", *(f"{name}: {value}" for name, value in headers)]
    if not any(name == "Connection" and (value == "close" or "upgrade" in value.lower()) for name, value in headers):
        lines.append("Connection: close")
    connection.write("\r\n".join([*lines, "", ""]).encode())
    if not await connection.has_more():
        raise ResponseError("EOF")
    while True:
        response = await _read_head(connection)
        if response.status == 101 or not 100 <= response.status < 200:
            return response


async def _read_head(connection: Connection) -> Response:
    line = await _read_text_line(connection)
    if not (found := _STATUS_LINE.fullmatch(line)):
        raise _error("malformed HTTP response", line)
    version, status = found[1], int(found[2])
    fields = await _read_fields(connection)
    is_chunked = (version >= b"1.1" or version == b"0.0") and _is_chunked(fields)
    length = _content_length(fields)
    location = fields.get(b"location", [b""])[0]
    if status in (204, 304) or 100 <= status < 200:
        return Response(status, location, 0, partial(_read_plain_body, connection, 0))
    if is_chunked:
        return Response(status, location, None, partial(_read_chunks, connection))
    return Response(status, location, length, partial(_read_plain_body, connection, length))


async def _read_text_line(connection: Connection) -> bytes:
    return (await connection.read_line())[:-1].removesuffix(b"\r")


async def _read_fields(connection: Connection) -> Fields:
    fields: Fields = {}
    values: list[bytes] = []
    while line := await _read_text_line(connection):
        if _CONTROL_CHARACTER.search(line):
            raise _error("malformed MIME header line:", line)
        if line[0] in b" \t":
            if not values:
                raise _error("malformed MIME header initial line:", line)
            values[-1] = (values[-1] + b" " + line.strip()).lstrip()
            continue
        name, colon, value = line.partition(b":")
        if not colon or not _FIELD_NAME.fullmatch(name):
            raise _error("malformed MIME header line:", line)
        values = fields.setdefault(name.lower(), [])
        values.append(value.strip())
    return fields


def _is_chunked(fields: Fields) -> bool:
    if (encodings := fields.get(b"transfer-encoding")) is None:
        return False
    if [each.lower() for each in encodings] != [b"chunked"]:
        raise _error("unsupported transfer encoding:", b", ".join(encodings))
    for name in b",".join(fields.get(b"trailer", ())).split(b","):
        if name.strip().lower() in (b"transfer-encoding", b"trailer", b"content-length"):
            raise _error("bad trailer key", name.strip())
    return True


def _content_length(fields: Fields) -> int | None:
    lengths = {each.strip() for each in fields.get(b"content-length", ())}
    if not lengths:
        return None
    if len(lengths) > 1:
        raise _error("message cannot contain multiple Content-Length headers; got", b", ".join(sorted(lengths)))
    [length] = lengths
    if not length.isdigit() or len(length) > 100 or int(length) >= 1 << 63:
        raise _error("bad Content-Length", length)
    return int(length)


async def _read_plain_body(connection: Connection, length: int | None, size_max: int) -> bytes:
    if length is None:
        return await connection.read_up_to(size_max)
    return await connection.read_exactly(min(length, size_max))


async def _read_chunks(connection: Connection, size_max: int) -> bytes:
    body = bytearray()
    while True:
        line = await connection.read_line()
        if len(line) > CHUNK_LINE_BYTES_MAX or not (found := _CHUNK_LINE.fullmatch(line)):
            raise _error("invalid chunk length", line)
        if not (size := int(found[1], 16)):
            await _read_trailer(connection)
            return bytes(body)
        body += await connection.read_exactly(min(size, size_max - len(body)))
        if len(body) == size_max:
            return bytes(body)
        if await connection.read_exactly(2) != b"\r\n":
            raise ResponseError("malformed chunked encoding")


async def _read_trailer(connection: Connection) -> None:
    if not await connection.has_more(2):
        raise ResponseError("http: unexpected EOF reading trailer")
    await _read_fields(connection)


def _error(problem: str, data: bytes) -> ResponseError:
    return ResponseError(f"{problem} {json.dumps(data[:80].decode(errors='replace'))}")
