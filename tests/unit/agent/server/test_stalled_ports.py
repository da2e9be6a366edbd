"""Goal: a node tells a server that hangs from one that is idle or busy. Method: real sockets on loopback."""

import socket
import time
from contextlib import ExitStack

import pytest
from knarr.agent.host.tcp_connections import stalled_ports

SECONDS = 0.05


def waiting_connections(clients, serve):
    with ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        for _ in range(clients):
            client = stack.enter_context(socket.create_connection(server.getsockname()))
            client.sendall(b"request")
            if serve:
                serve(stack.enter_context(server.accept()[0]))
            client.shutdown(socket.SHUT_WR)
        port = server.getsockname()[1]
        assert port not in [each[0] for each in stalled_ports(3600)]
        time.sleep(4 * SECONDS)
        return sum(count for each, count, _ in stalled_ports(SECONDS) if each == port)


@pytest.mark.parametrize(
    ("clients", "serve", "expected"),
    [
        pytest.param(0, None, 0, id="idle"),
        pytest.param(1, None, 1, id="accepts nothing"),
        pytest.param(3, lambda _: None, 3, id="reads nothing"),
        pytest.param(1, lambda _: None, 0, id="has forgotten one connection"),
        pytest.param(3, lambda each: each.recv(100), 0, id="holds requests, as for long polls"),
        pytest.param(3, lambda each: each.sendall(b"news"), 0, id="only sends"),
    ],
)
def test_only_connections_that_a_server_never_takes_up_count(clients, serve, expected):
    assert waiting_connections(clients, serve) == expected
