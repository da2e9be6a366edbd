"""Goal: a query for a stub domain goes to that domain's servers. Method: three DNS servers on loopback."""

import socket

from knarr import _core

from tests.support.clusters import free_port

HOST = "127.0.0.1"


def serve(zone: str, address: str) -> tuple[_core.Dns, tuple[str, int]]:
    server, port = _core.Dns(zone), free_port(HOST)
    server.put_cluster("d", "a", [address], [])
    server.listen(HOST, port)
    return server, (HOST, port)


def test_a_stub_domain_has_its_own_servers() -> None:
    cluster, endpoint = serve("cluster.local", "10.96.0.5")
    _default, default = serve("example", "192.0.2.1")
    _stub, stub = serve("corp.example", "192.0.2.2")
    cluster.set_upstreams([default], {"corp.example": [stub]})
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(120)
        for zone, expected in (("cluster.local", "10.96.0.5"), ("example", "192.0.2.1"), ("corp.example", "192.0.2.2")):
            name = b"".join(bytes([len(label)]) + label.encode() for label in f"a.d.svc.{zone}.".split("."))
            client.sendto(bytes.fromhex("000701000001000000000000") + name + b"\0\1\0\1", endpoint)
            assert client.recv(512).endswith(socket.inet_aton(expected))
