"""Goal: a probe reads any valid HTTP/2 response, and names what is invalid. Method: frames fed into its connection."""

import struct
from unittest.mock import Mock

import pytest
from knarr.agent.pods.probing import http2
from knarr.agent.pods.probing.connection import Connection, ResponseError
from knarr.agent.pods.probing.http2 import CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PADDED

OK = b"\x88"


def frame(kind, flags, payload, stream=1):
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


async def exchange(*frames, headers=()):
    """Returns the status, the location and the body, and what the probe has sent."""
    transport = Mock(is_closing=lambda: False)
    connection = Connection()
    connection.connection_made(transport)
    connection.data_received(b"".join(frames))
    connection.connection_lost(None)
    response = await http2.get(connection, "h", "/", headers)
    sent = [call.args[0] for call in transport.write.call_args_list]
    return (response.status, response.location, await response.read_body(5)), sent


async def test_a_response_may_be_padded_split_and_mixed_with_other_frames():
    block = b"\x3f\xe1\x1f" + b"\x82" + b"\x48\x03302" + b"\x00\x01x\x01y" + b"\x0f\x1f\x7f\x83\x01" + b"/" * 258
    response, sent = await exchange(
        frame(http2.SETTINGS, 0, b"\0" * 6, 0),
        frame(http2.SETTINGS, http2.ACK, b"", 0),
        frame(http2.PING, 0, b"12345678", 0),
        frame(http2.GOAWAY, 0, struct.pack(">II", 1, 0), 0),
        frame(DATA, 0, b"of another stream", 3),
        frame(8, 0, b"\0\0\0\1"),
        frame(HEADERS, END_HEADERS, b"\x08\x03103"),
        frame(HEADERS, PADDED | http2.PRIORITY, b"\x02" + b"\0" * 5 + block[:6] + b"\0\0"),
        frame(CONTINUATION, END_HEADERS, block[6:]),
        frame(DATA, PADDED, b"\x01ab\0"),
        frame(DATA, PADDED, b""),
        frame(HEADERS, END_HEADERS | END_STREAM, OK),
    )
    assert response == (302, b"/" * 258, b"ab")
    assert sent[1:] == [frame(http2.SETTINGS, http2.ACK, b"", 0), frame(http2.PING, http2.ACK, b"12345678", 0)]


async def test_a_long_request_is_split_and_a_long_body_is_cut():
    frames = frame(HEADERS, END_HEADERS, OK), frame(DATA, 0, b"1234567")
    response, [request] = await exchange(*frames, headers=[("Connection", "close"), ("X-Long", "v" * 20_000)])
    first = request.removeprefix(http2.PREFACE)[15:]
    second = first[9 + http2.FRAME_BYTES_MAX :]
    assert (tuple(first[3:5]), tuple(second[3:5])) == ((HEADERS, END_STREAM), (CONTINUATION, END_HEADERS))
    assert b"x-long\x7f\xa1\x9b\x01v" in request and b"close" not in request and response == (200, b"", b"12345")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (frame(DATA, 0, b"x"), "data before its headers"),
        (frame(HEADERS, END_HEADERS, b"\x08\x0220"), "no valid status"),
        (frame(HEADERS, END_HEADERS, b"\x08\x03abc"), "no valid status"),
        (frame(HEADERS, END_HEADERS, b"\x08"), "invalid"),
        (frame(HEADERS, END_HEADERS, b"\xff" * 9), "invalid"),
        (frame(HEADERS, END_HEADERS, b"\x08\x84\xff\xff\xff\xff"), "invalid"),
        (frame(http2.RST_STREAM, 0, struct.pack(">I", 7)), "error code 7"),
        (frame(http2.GOAWAY, 0, struct.pack(">II", 0, 11), 0), "error code 11"),
    ],
)
async def test_an_invalid_response_is_named(data, message):
    with pytest.raises(ResponseError, match=message):
        await exchange(data)
