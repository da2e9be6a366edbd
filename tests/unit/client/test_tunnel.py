"""Goal: a tunnel connects with the kubeconfig's identity, and reads and writes HTTP heads exactly. Method: a recorded
connection, TLS context and plugin."""

import asyncio
import json
import socket
import ssl
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from knarr.client import tunnel
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.client.tunnel import Tunnel, read_head, server_time
from knarr.kits.crypto.tls import client_context

PLUGIN = {"command": "login", "arguments": ["-a"], "environment": [("A", "b")], "info": "{}", "install_hint": ""}


def reader_of(data):
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    reader.feed_eof()
    return reader


class Context:
    check_hostname = True
    verify_mode = ssl.CERT_REQUIRED
    certificate = None

    def __init__(self, ca_data):
        self.ca = ca_data

    def load_cert_chain(self, name):
        self.certificate = Path(name).read_text()


@pytest.fixture
def network(monkeypatch):
    state = SimpleNamespace(response=b"", writer=Mock(), status={}, runs=[])

    async def open_connection(host, port, *, ssl, server_hostname):
        state.target = (host, port, server_hostname)
        state.tls = ssl
        return reader_of(state.response), state.writer

    def run(command, *, env, stdin, **_):
        state.runs.append((command, env["A"], env["KUBERNETES_EXEC_INFO"], stdin))
        return SimpleNamespace(stdout=json.dumps({"status": state.status} if state.status else {}))

    monkeypatch.setattr(asyncio, "open_connection", open_connection)
    monkeypatch.setattr(subprocess, "run", run)
    monkeypatch.setattr(tunnel, "client_context", Context)
    return state


async def test_a_head_is_passed_on_without_the_headers_of_its_connection():
    head = await read_head(reader_of(b"GET /a b HTTP/1.1\r\nHost: x\r\nAccept:  a:b \r\nX-Own: 1\r\n\r\nbody"))
    assert (head.first, head.get("accept"), head.get("absent")) == (("GET", "/a", "b HTTP/1.1"), "a:b", "")
    assert head.with_headers([("x-own", "2")]) == b"GET /a b HTTP/1.1\r\nx-own: 2\r\nAccept: a:b\r\n\r\n"
    assert (await read_head(reader_of(b"HTTP/1.1 200\r\n\r\n"))).first == ("HTTP/1.1", "200", "")


@pytest.mark.parametrize("text", ["hello", *(f"a b c\r\nA: b\r\n{line}" for line in ("word", ": b", "A : b"))])
async def test_other_text_is_not_a_head(text):
    with pytest.raises(ValueError, match="not HTTP"):
        await read_head(reader_of(f"{text}\r\n\r\n".encode()))


def test_a_proxy_is_refused_without_its_password():
    with pytest.raises(ConfigError, match="behind the proxy proxy:1, and"):
        Tunnel(Connection(("https://a",), proxy="http://user:secret@proxy:1"))


@pytest.mark.parametrize(
    ("url", "name", "target"),
    [
        ("https://a", "", ("a", 443, "a")),
        ("https://a:6443", "other", ("a", 6443, "other")),
        ("http://a", "other", ("a", 80, None)),
    ],
)
async def test_the_url_decides_port_and_encryption(network, url, name, target):
    await Tunnel(Connection((url,), server_name=name)).open()
    assert (network.target, network.tls is None) == (target, target[2] is None)
    assert network.writer.mock_calls == []


@pytest.mark.parametrize(("seconds", "interval"), [(1.5, 2), (1e6, 32767)])
async def test_keep_alive_gets_an_interval_that_the_kernel_accepts(network, seconds, interval):
    await Tunnel(Connection(("http://a",)), keepalive_seconds=seconds).open()
    enabled, idle, repeated = network.writer.get_extra_info("socket").setsockopt.call_args_list
    assert enabled == call(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    assert (idle.args[2], repeated) == (interval, call(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval))


async def test_the_user_is_identified_by_a_token_a_password_or_a_certificate(network, tmp_path):
    (tmp_path / "token").write_text("filed\n")
    for fields, header in (
        ({"token": "t", "basic": "a:b"}, "Bearer t"),
        ({"token": "t", "token_file": str(tmp_path / "token")}, "Bearer filed"),
        ({"basic": "a:b"}, "Basic YTpi"),
    ):
        _, _, headers = await Tunnel(Connection(("https://a",), b"ca", headers=(("X", "y"),), **fields)).open()
        assert headers == [("X", "y"), ("Authorization", header)]
        assert (network.tls.ca, network.tls.certificate, network.tls.verify_mode) == ("ca", None, ssl.CERT_REQUIRED)
    _, _, headers = await Tunnel(Connection(("https://a",), certificate=b"crt", key=b"key")).open()
    assert (headers, network.tls.certificate) == ([], "crt\nkey")


async def test_an_unverified_connection_spends_no_time_on_the_hosts_authorities(network, monkeypatch):
    monkeypatch.setattr(tunnel, "client_context", client_context)
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", load := Mock())
    await Tunnel(Connection(("https://a",), insecure=True)).open()
    assert (network.tls.check_hostname, network.tls.verify_mode) == (False, ssl.CERT_NONE)
    load.assert_not_called()


async def test_an_unverified_connection_still_presents_the_users_certificate(network, monkeypatch):
    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", Context.load_cert_chain)
    _, _, headers = await Tunnel(Connection(("https://a",), certificate=b"crt", key=b"key", insecure=True)).open()
    assert (headers, network.tls.certificate, network.tls.verify_mode) == ([], "crt\nkey", ssl.CERT_NONE)


@pytest.mark.parametrize(("expires", "runs"), [(None, 1), ("2999-01-01T00:00:00Z", 1), ("2001-01-01T00:00:00Z", 2)])
async def test_a_plugin_runs_again_only_when_its_token_has_expired(network, expires, runs):
    network.status = {"token": "t", "expirationTimestamp": expires, "clientKeyData": "key"}
    subject = Tunnel(Connection(("https://a",), exec=PLUGIN))
    for _ in range(2):
        assert (await subject.open())[2] == [("Authorization", "Bearer t")]
    assert (network.runs, network.tls.certificate) == ([(["login", "-a"], "b", "{}", subprocess.DEVNULL)] * runs, None)


async def test_a_plugin_may_return_a_certificate_or_fail_with_its_hint(network):
    connection = Connection(("https://a",), exec=PLUGIN | {"install_hint": " install it "})
    with pytest.raises(ConfigError, match=r"the credential plugin login failed: .*\ninstall it$"):
        await Tunnel(connection).open()
    network.status = {"clientCertificateData": "crt", "clientKeyData": "key"}
    await Tunnel(connection).open()
    assert network.tls.certificate == "crt\nkey"


@pytest.mark.parametrize(
    ("header", "expected"), [("Date: Thu, 01 Jan 2026 00:00:00 GMT", datetime(2026, 1, 1, tzinfo=UTC)), ("A: b", None)]
)
async def test_the_servers_time_is_the_date_of_a_response(network, header, expected):
    network.response = f"HTTP/1.1 200 OK\r\n{header}\r\n\r\n".encode()
    assert await server_time(Connection(("http://a:1/base/",), token="t"), 1e6) == expected
    request = b"GET /base/livez HTTP/1.1\r\nHost: a:1\r\nAuthorization: Bearer t\r\n\r\n"
    assert network.writer.mock_calls == [call.write(request), call.transport.abort()]
