"""Goal: only a starting pod sees the starting pods under its service's name. Method: a DNS server on loopback."""

import socket

import pytest
from knarr import _core

from tests.support.clusters import free_port

HOST = "127.0.0.1"
HEALTHY, STARTING, PEER = "127.0.0.2", "127.0.0.3", "127.0.0.4"


@pytest.mark.parametrize(
    ("asker", "expected"), [(HOST, [HEALTHY]), (HEALTHY, [HEALTHY]), (STARTING, [HEALTHY, STARTING, PEER])]
)
def test_a_starting_pod_finds_itself_and_its_peers(asker, expected):
    server, port = _core.Dns("local"), free_port(HOST)
    server.put_healthy_first("d", "a", [(HEALTHY, "", ())], [(STARTING, "", ()), (PEER, "", ())])
    server.listen(HOST, port)
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(120)
        client.bind((asker, 0))
        client.sendto(bytes.fromhex("000701000001000000000000") + b"\1a\1d\3svc\5local\0\0\1\0\1", (HOST, port))
        response = client.recv(512)
    assert [each for each in (HEALTHY, STARTING, PEER) if socket.inet_aton(each) in response] == expected
