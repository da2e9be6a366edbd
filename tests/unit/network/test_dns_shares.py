"""Goal: the pods of one namespace cannot stop the name resolution of another. Method: servers and clients on loopback;
the upstream server of one domain never responds."""

import socket
from contextlib import ExitStack, suppress
from unittest.mock import Mock

import pytest
from knarr import _core
from knarr.network.node import LocalPod, NetworkConfig, NodeNetwork
from knarr.settings.declarations import Settings

from tests.support.clusters import free_port

HOST, QUIET = "127.0.0.1", "127.0.0.2"
NOISY = [f"127.0.1.{number}" for number in range(1, 41)]
FOUND = socket.inet_aton("192.0.2.1")


def query(zone: str) -> bytes:
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"a.d.svc.{zone}.".split("."))
    return bytes.fromhex("000701000001000000000000") + name + b"\0\1\0\1"


@pytest.fixture
def connect():
    servers, ports = {zone: _core.Dns(zone) for zone in ("local", "example")}, {}
    for zone, server in servers.items():
        ports[zone] = free_port(HOST)
        server.put_cluster("d", "a", [socket.inet_ntoa(FOUND)], [])
        server.listen(HOST, ports[zone])
    with ExitStack() as sockets:

        def from_address(address: str, kind: socket.SocketKind) -> socket.socket:
            client = sockets.enter_context(socket.socket(type=kind))
            client.settimeout(120)
            client.bind((address, 0))
            client.connect((HOST, ports["local"]))
            return client

        silent = sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        silent.bind((HOST, 0))
        servers["local"].set_upstreams([(HOST, ports["example"])], {"silent": [silent.getsockname()]})
        servers["local"].set_clients(dict.fromkeys(NOISY, "noisy") | {QUIET: "shop"})
        yield from_address


def test_unanswered_queries_of_one_namespace_leave_room_for_another(connect):
    for address in NOISY:
        client = connect(address, socket.SOCK_DGRAM)
        for zone in ["silent"] * 40 + ["local"]:
            client.send(query(zone))
        assert client.recv(512).endswith(FOUND)
    client = connect(QUIET, socket.SOCK_DGRAM)
    client.send(query("example"))
    assert client.recv(512).endswith(FOUND)


def test_idle_connections_of_one_namespace_leave_room_for_another(connect):
    def is_served(address: str) -> bool:
        client, message = connect(address, socket.SOCK_STREAM), query("local")
        with suppress(ConnectionError):
            client.sendall(len(message).to_bytes(2) + message)
            return client.recv(512).endswith(FOUND)
        return False

    assert not all(is_served(address) for address in NOISY * 15)
    assert is_served(QUIET)


async def test_the_server_learns_the_namespaces_of_pods_before_a_container_starts(tmp_path, monkeypatch):
    monkeypatch.setattr(_core, "Dns", Mock())
    config = NetworkConfig(
        settings=Settings(cluster_domain="local"),
        node_name="a",
        bridge="knarr0",
        own_network=True,
        resolv_conf=tmp_path,
        cni_dir=tmp_path,
        cni_bin_dirs=(),
        dns_address="10.96.0.10",
    )
    pods = [
        LocalPod({"metadata": {"namespace": "shop", "uid": uid}, "spec": {"hostNetwork": uid == "host"}}, uid, (ip,))
        for uid, ip in (("web", "10.244.0.2"), ("host", "192.0.2.1"))
    ]
    await NodeNetwork(config, Mock(), record=Mock(), pod_cidrs=tuple, pods=lambda: pods).secure_pod("host")
    _core.Dns.return_value.set_clients.assert_called_once_with({"10.244.0.2": "shop"})
