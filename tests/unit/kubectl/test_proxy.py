"""Goal: the proxy passes on exactly the requests that its filter has seen. Method: a server that records what arrives,
and clients that try to get past."""

import asyncio
import socket
from contextlib import suppress

import pytest
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.client.tunnel import Tunnel
from knarr.kubectl.errors import CommandError
from knarr.kubectl.proxy.server import ProxyServer, RequestFilter, compile_patterns

FILTER = RequestFilter(
    compile_patterns("^.*"),
    compile_patterns("^localhost$"),
    compile_patterns("^/api/.*/exec,^/secret"),
    compile_patterns("^PUT$"),
)
ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


async def ask(request: bytes, headers: tuple[tuple[str, str], ...] = ()) -> tuple[bytes, bytes]:
    """What the client gets, and what has reached the API server."""
    arrived = b""

    async def api(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal arrived
        arrived += await reader.readuntil(b"\r\n\r\n")
        writer.write(ANSWER)
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                while data := await reader.read(1000):
                    arrived += data
        writer.close()

    server = await asyncio.start_server(api, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    upstream = Tunnel(Connection((url,), token="t", headers=headers))
    proxy = ProxyServer(upstream, FILTER, api_prefix="/", server_path="", files=None, static_prefix="/static/")
    listener = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
    writer.write(request)
    answer = await reader.read()
    listener.close()
    server.close()
    writer.close()
    return answer, arrived


def test_a_request_gets_the_users_credentials() -> None:
    answer, arrived = asyncio.run(ask(b"GET /api/v1?a=b HTTP/1.1\r\nHost: localhost:8001\r\nX: y\r\n\r\n"))
    assert answer.endswith(b"\r\n\r\nok") and b"Connection: close" in answer
    assert arrived.startswith(b"GET /api/v1?a=b HTTP/1.1\r\n")
    assert b"Authorization: Bearer t\r\n" in arrived and b"X: y\r\n" in arrived and b"localhost" not in arrived


def test_a_request_gets_every_impersonated_group() -> None:
    headers = (("Impersonate-User", "u"), ("Impersonate-Group", "a"), ("Impersonate-Group", "b"))
    _, arrived = asyncio.run(ask(b"GET /api HTTP/1.1\r\nHost: localhost\r\n\r\n", headers))
    assert b"Impersonate-User: u\r\nImpersonate-Group: a\r\nImpersonate-Group: b\r\n" in arrived


@pytest.mark.parametrize(
    ("request_line", "host", "code"),
    [
        ("GET /secret", "localhost", 403),
        ("GET /%73ecret", "localhost", 403),
        ("GET /x/../secret", "localhost", 301),
        ("GET //secret", "localhost", 301),
        ("PUT /api", "localhost", 403),
        ("GET /api", "evil.example", 403),
        ("GET /api", "localhost.evil.example:80", 403),
        ("GET http://localhost/secret", "localhost", 400),
        ("GET secret", "localhost", 400),
    ],
)
def test_the_filter_cannot_be_avoided(request_line: str, host: str, code: int) -> None:
    answer, arrived = asyncio.run(ask(f"{request_line} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()))
    assert answer.split(b" ")[1] == str(code).encode()
    assert arrived == b""


@pytest.mark.parametrize(
    ("headers", "body"),
    [("Content-Length: 3", b"abc"), ("Transfer-Encoding: chunked", b"3\r\nabc\r\n0\r\n\r\n"), ("X: y", b"")],
)
def test_nothing_follows_a_request(headers: str, body: bytes) -> None:
    head = f"POST /api HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n".encode()
    _, arrived = asyncio.run(ask(head + body + b"GET /secret HTTP/1.1\r\nHost: localhost\r\n\r\n"))
    assert arrived.partition(b"\r\n\r\n")[2] == body


def test_patterns_are_checked() -> None:
    with pytest.raises(CommandError, match="no regular expression"):
        compile_patterns("a,(")


def test_a_server_behind_a_proxy_is_rejected_without_showing_the_password() -> None:
    with pytest.raises(ConfigError, match=r"^the server is behind the proxy gate:3128, and"):
        Tunnel(Connection(("https://api",), proxy="http://user:secret@gate:3128"))


def test_keepalive_sets_the_time_between_tcp_probes():
    async def options(port):
        _, writer, _ = await Tunnel(Connection((f"http://127.0.0.1:{port}",)), keepalive_seconds=7).open()
        get = writer.get_extra_info("socket").getsockopt
        found = get(socket.SOL_SOCKET, socket.SO_KEEPALIVE), get(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
        writer.close()
        await writer.wait_closed()
        return found

    with socket.create_server(("127.0.0.1", 0)) as server:
        assert asyncio.run(options(server.getsockname()[1])) == (1, 7)
