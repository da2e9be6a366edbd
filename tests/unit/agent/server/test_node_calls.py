"""Goal: the agent learns when a client of its port has left, and one address cannot occupy it. Method: the core's
server on loopback, whose calls the test answers."""

import queue
import socket
import ssl
from contextlib import ExitStack

import pytest
from knarr import _core
from knarr.cluster.pki import host_certificates
from knarr.kits.crypto.certificates import CertificateSpec

from tests.support.polling import DEADLINE_SECONDS, eventually

UPGRADE = b"Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\n"


@pytest.fixture
def node(tmp_path):
    """A function that sends a request and returns its socket, and one that returns the next call."""
    host_certificates.ensure_certificate(
        tmp_path, CertificateSpec("node", "node", names=("127.0.0.1",)), *host_certificates.ensure_authority(tmp_path)
    )
    calls, tls = queue.Queue(), ssl.create_default_context(cafile=tmp_path / "ca.crt")
    files = (tmp_path / name for name in ("node.crt", "node.key", "ca.crt"))
    server = _core.NodeServer("127.0.0.1", 0, *files, calls.put)
    port = server.start()

    def send(path, headers=b"", source="127.0.0.1"):
        tcp = socket.create_connection(("127.0.0.1", port), DEADLINE_SECONDS, (source, 0))
        client = stack.enter_context(tls.wrap_socket(tcp, server_hostname="127.0.0.1"))
        client.sendall(b"GET %b HTTP/1.1\r\nHost: n\r\nAuthorization: Bearer x\r\n%b\r\n" % (path, headers))
        return client

    with ExitStack() as stack:
        stack.callback(server.stop)
        yield send, lambda: calls.get(timeout=DEADLINE_SECONDS)


def test_an_address_has_four_unanswered_calls_until_a_client_leaves(node):
    send, next_call = node
    held = [(send(b"/held"), next_call()) for _ in range(4)]
    send(b"/waits")
    send(b"/other", source="127.0.0.2")
    assert next_call().request.path == "/other"
    held[0][0].close()
    assert next_call().request.path == "/waits"
    assert [call.closed for _, call in held] == [True, False, False, False]


def test_the_call_of_a_session_is_open_until_the_session_ends(node):
    send, next_call = node
    client, call = send(b"/exec", UPGRADE), next_call()
    with socket.create_server(("127.0.0.1", 0)) as runtime:
        call.proxy(f"http://127.0.0.1:{runtime.getsockname()[1]}/")
        with runtime.accept()[0] as backend, client:
            backend.recv(4096)
            backend.sendall(b"HTTP/1.1 101 Switching Protocols\r\n%b\r\n" % UPGRADE)
            assert client.recv(12) == b"HTTP/1.1 101" and not call.closed
    eventually(lambda: call.closed)
