"""Goal: an HTTP probe judges a response as a kubelet does. Method: servers on loopback that send fixed bytes."""

import asyncio
import socket
import ssl
import time
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.pods.probing import http2
from knarr.agent.pods.probing.connection import RESPONSE_BYTES_MAX, Connection
from knarr.agent.pods.probing.http_probe import http_get
from knarr.agent.pods.probing.probe_requests import ProbeResult
from knarr.agent.pods.probing.probes import ContainerProbes, Target

from tests.support.registry import server_certificate
from tests.unit.agent.pods.probe_responses import END, FOUND, HANG, OK, TARGETS, VERDICTS, redirect, status


@asynccontextmanager
async def serve(response, host="127.0.0.1", tls=None):
    """Yields the port, and the list of requests."""
    requests, handlers = [], []

    async def respond(reader, writer):
        handlers.append(asyncio.current_task())
        with suppress(OSError, asyncio.IncompleteReadError):
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            target = requests[-1].split()[1]
            other = OK + END if target in FOUND else status(b"HTTP/1.1 404 Not Found")
            data = response.replace(b"ADDRESS", address.encode()) if target == b"/first" else other
            writer.write(data.removesuffix(HANG))
            if data.endswith(HANG):
                await reader.read()
        writer.close()

    async with await asyncio.start_server(respond, host, 0, ssl=tls) as server:
        port = server.sockets[0].getsockname()[1]
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        yield port, requests
    await asyncio.gather(*handlers)


def verdict_of(result: ProbeResult) -> str:
    if result.ok:
        return "warning" if result.warning else "success"
    return "error" if result.is_incomplete else "failure"


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    return server_certificate(tmp_path_factory.mktemp("tls"))[1]


def tls_context(certificate, protocol):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    context.set_alpn_protocols([protocol])
    return context


@pytest.mark.parametrize("expected", VERDICTS)
async def test_the_verdicts_are_those_of_go(expected):
    async def judge(response):
        times_out = response.endswith(HANG) and expected in ("failure", "error")
        async with serve(response) as (port, _):
            return verdict_of(await http_get({"path": "/first"}, "127.0.0.1", port, 0.1 if times_out else 60, "agent"))

    found = {name: await judge(response) for name, response in VERDICTS[expected].items()}
    assert found == dict.fromkeys(found, expected)


async def test_the_path_is_requested_as_by_go():
    async with serve(b"") as (port, requests):
        for path in TARGETS:
            await http_get({"path": path}, "127.0.0.1", port, 60, "agent")
    assert [request.split()[1].decode() for request in requests] == list(TARGETS.values())


@pytest.mark.parametrize(("location", "keeps_host"), [(b"/ok", True), (b"http://ADDRESS/ok", False)])
async def test_only_a_relative_redirect_keeps_the_host_header(location, keeps_host):
    action = {"path": "/first", "httpHeaders": [{"name": "host", "value": "shop"}, {"name": "x-key", "value": "1"}]}
    async with serve(redirect(location)) as (port, requests):
        assert (await http_get(action, "127.0.0.1", port, 60, "agent")).ok
    assert [b"\nHost: shop\r" in request for request in requests] == [True, keeps_host]
    assert all(request.count(b"Host") == 1 and b"\nX-Key: 1\r" in request for request in requests)


async def test_https_is_not_verified_and_works_with_ipv6(certificate):
    async with serve(redirect(b"https://ADDRESS/ok"), "::1", tls_context(certificate, "http/1.1")) as (port, requests):
        assert await http_get({"path": "/first", "scheme": "HTTPS"}, "::1", port, 60, "agent") == ProbeResult(True)
    assert b"\nHost: [::1]:%d\r" % port in requests[1]


async def test_https_succeeds_if_the_server_closes_first(certificate, monkeypatch):
    read = Connection.read_up_to

    async def read_after_close(connection, size):
        await connection.has_more(RESPONSE_BYTES_MAX)
        return await read(connection, size)

    monkeypatch.setattr(Connection, "read_up_to", read_after_close)
    async with serve(OK + END, tls=tls_context(certificate, "http/1.1")) as (port, _):
        assert (await http_get({"path": "/first", "scheme": "HTTPS"}, "127.0.0.1", port, 60, "agent")).ok


def headers_frame(block: str, flags: int = http2.END_HEADERS | http2.END_STREAM) -> bytes:
    return http2._frame(http2.HEADERS, flags, 1, bytes.fromhex(block))


#: The Huffman codes are those of RFC 7541, C.6.1: 302, and https://www.example.com.
HTTP2_RESPONSES = [
    ("success", headers_frame("20 88")),
    ("success", headers_frame("08 03 313033", http2.END_HEADERS) + headers_frame("89")),
    ("success", headers_frame("01 0000000000 88 00", http2.PADDED | http2.PRIORITY | http2.END_HEADERS | 1)),
    ("success", headers_frame("88", http2.END_HEADERS) + http2._frame(http2.DATA, http2.END_STREAM, 1, b"ok")),
    ("warning", headers_frame("48 82 6402 6e 91 9d29ad171863c78f0b97c8e9ae82ae43d3")),
    ("failure", headers_frame("8e")),
    ("failure", headers_frame("48")),
    ("failure", http2._frame(http2.RST_STREAM, 0, 1, bytes(4))),
    ("error", headers_frame("88", http2.END_HEADERS) + http2._frame(http2.RST_STREAM, 0, 1, bytes(4))),
]


@pytest.mark.parametrize(("expected", "frames"), HTTP2_RESPONSES, ids=range(len(HTTP2_RESPONSES)))
async def test_a_server_may_speak_only_http2(expected, frames, certificate):
    closed = asyncio.Event()

    async def respond(reader, writer):
        with suppress(OSError):
            if await reader.readexactly(len(http2.PREFACE)) == http2.PREFACE:
                writer.write(http2._frame(http2.SETTINGS, 0, 0, b"") + frames)
            await reader.read()
        writer.close()
        closed.set()

    async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls_context(certificate, "h2")) as server:
        result = await http_get({"scheme": "HTTPS"}, "127.0.0.1", server.sockets[0].getsockname()[1], 60, "agent")
        await closed.wait()
    assert verdict_of(result) == expected, result


async def test_a_stalled_agent_does_not_blame_a_server_that_has_responded():
    def respond_and_stall(listener):
        with listener.accept()[0] as connection:
            connection.sendall(OK + END)
            time.sleep(0.3)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        loop = asyncio.get_running_loop()
        loop.add_reader(listener, respond_and_stall, listener)
        result = await http_get({}, "127.0.0.1", listener.getsockname()[1], 0.2, "agent")
        loop.remove_reader(listener)
    assert result.ok, result


@pytest.mark.parametrize(("kind", "expected"), [("readiness", False), ("liveness", None), ("startup", None)])
async def test_an_incomplete_body_ends_readiness_but_restarts_nothing(kind, expected):
    runtime, events = AsyncMock(**{"probe_tcp.return_value": None}), Mock()
    probes = ContainerProbes(runtime, Target("id", "127.0.0.1", {"name": "c"}), 0.0, time.time, Mock(), events)
    async with serve(VERDICTS["error"]["body is cut"]) as (port, _):
        spec = {"httpGet": {"path": "/first", "port": port}, "timeoutSeconds": 60}
        assert await probes._probe_with_retries(kind, spec) is expected
    assert events.call_args.args[1].endswith(": unexpected EOF")
