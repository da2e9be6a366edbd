"""Goal: one namespace cannot fill the kernel's table of tracked connections. Method: a node, two pods and a remote host
as network namespaces. The agent is told that the table is small. Each UDP datagram to a new port is a connection."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count, islice
from threading import get_native_id

import pytest
from knarr.client.events import Event
from knarr.kits.system import netns
from knarr.network import connection_shares
from knarr.network.attachments import LocalPod
from knarr.network.connection_shares import ConnectionShares, allowed_rate, estimate_usage
from knarr.network.linux import conntrack, kernel
from knarr.network.nft import Nft

from tests.support.hosts import ip
from tests.support.polling import eventually

SIZE, PORT = 800, 999
NODE, NOISY, QUIET, UNKNOWN, REMOTE = "10.244.0.1", "10.244.0.2", "10.244.0.3", "10.244.0.4", "10.244.1.2"


class Node:
    def __init__(self, nft: Nft, sockets: dict[str, socket.socket]) -> None:
        self.nft, self.sockets = nft, sockets
        self.events: list[Event] = []
        self.pods = [pod("noisy", NOISY), pod("quiet", QUIET)]
        self.shares = ConnectionShares(nft, "pods", lambda: self.pods, self.events.append)
        self._ports = count(PORT + 1)

    def step(self) -> None:
        asyncio.run(self.shares.step())

    def connect(self, client: str, server: str, times: int = 1) -> int:
        """Returns how many of the connections the node has accepted."""
        ports = set(islice(self._ports, times))
        for port in ports:
            self.sockets[client].sendto(b"", (server, port))
        self.check_open_flow(client, server)  # it also waits for the datagrams before it
        flows: list[conntrack.Flow] = []
        conntrack.delete_flows(lambda flow: bool(flows.append(flow)))
        return sum(flow.sent_to[1] in ports for flow in flows)

    def check_open_flow(self, client: str, server: str) -> None:
        self.sockets[client].sendto(b"open", (server, PORT))
        assert self.sockets[server].recv(10) == b"open"

    def fill(self, client: str, server: str) -> None:
        """Take more than a share, before the node has its rules."""
        self.check_open_flow(client, server)
        assert self.connect(client, server, SIZE * 9 // 10) == SIZE * 9 // 10
        self.step()


def pod(namespace: str, address: str) -> LocalPod:
    return LocalPod({"metadata": {"namespace": namespace, "name": "p", "uid": address}, "spec": {}}, "", (address,))


@pytest.fixture
def node(core_threads: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    real_usage, sockets = kernel.connection_usage, {}
    monkeypatch.setattr(kernel, "connection_usage", lambda: (real_usage()[0], SIZE))
    monkeypatch.setattr(connection_shares, "LEASE_SECONDS", 600)
    with netns.empty(), open(netns.OWN) as own, ExitStack() as stack:

        def listen(address: str) -> None:
            sockets[address] = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            sockets[address].bind((address, PORT))
            sockets[address].settimeout(60)

        for name, value in (kernel.SYSCTLS | {"net.netfilter.nf_conntrack_udp_timeout": "600"}).items():
            kernel.sysctl_path(name).write_text(value)
        for bridge, gateway, hosts in (("pods", NODE, (NOISY, QUIET, UNKNOWN)), ("uplink", "10.244.1.1", (REMOTE,))):
            ip("link", "add", bridge, "up", "type", "bridge")
            ip("address", "add", f"{gateway}/24", "dev", bridge)
            for address in hosts:
                with netns.empty():
                    outer = f"/proc/{get_native_id()}/fd/{own.fileno()}"
                    ip("link", "add", "eth0", "up", "type", "veth", "peer", "name", address, "netns", outer)
                    ip("address", "add", f"{address}/24", "dev", "eth0")
                    ip("route", "add", "default", "via", gateway)
                    listen(address)
                ip("link", "set", address, "master", bridge, "up")
        listen(NODE)
        stack.callback((nft := Nft()).close)
        nft.run("table ip tracking { chain enable { ct state new; }; }")
        yield Node(nft, sockets)


@pytest.mark.parametrize(("client", "server"), [(NOISY, QUIET), (NOISY, NODE), (REMOTE, NOISY), (UNKNOWN, REMOTE)])
def test_beyond_a_share_only_its_new_connections_are_dropped(node: Node, client: str, server: str) -> None:
    node.fill(client, server)
    node.step()
    assert node.connect(client, server, 10) == 0
    assert node.connect(QUIET, REMOTE) == node.connect(REMOTE, NODE) == node.connect(NODE, NOISY) == 1
    assert [each.regarding["namespace"] for each in node.events] == ([] if client == UNKNOWN else ["noisy"])
    conntrack.delete_flows(lambda _: True)
    node.step()
    assert node.connect(client, server, 10) == 10


def test_a_flood_cannot_fill_the_table_between_two_checks(node: Node) -> None:
    node.check_open_flow(NOISY, REMOTE)
    node.step()
    assert SIZE // 8 <= node.connect(NOISY, REMOTE, SIZE) < SIZE
    assert node.connect(QUIET, REMOTE, 50) == 50


def test_the_entries_of_a_deleted_pod_still_count(node: Node) -> None:
    node.check_open_flow(UNKNOWN, REMOTE)
    node.fill(NOISY, REMOTE)
    node.pods = [pod("noisy", UNKNOWN)]
    node.step()
    assert node.connect(UNKNOWN, REMOTE) == 0


def test_a_namespace_connects_again_when_the_agent_is_dead(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.fill(NOISY, REMOTE)
    assert node.connect(NOISY, REMOTE) == 0
    monkeypatch.setattr(connection_shares, "LEASE_SECONDS", 1)
    node.step()
    assert eventually(lambda: node.connect(NOISY, REMOTE))


def test_a_quiet_node_reads_no_entries_and_writes_no_rules(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conntrack, "sample", pytest.fail)
    node.step()
    monkeypatch.setattr(node.nft, "run", pytest.fail)
    assert node.connect(NOISY, REMOTE, 50) == 50
    node.step()


def test_half_open_connections_count_only_for_a_local_client() -> None:
    sample = [conntrack.Connection(REMOTE, QUIET, True), conntrack.Connection(NOISY, QUIET, True)]
    assert estimate_usage(sample, 100, {NOISY: "noisy", QUIET: "quiet"}) == {"noisy": 50}


def test_a_small_namespace_may_connect_on_a_full_node() -> None:
    assert allowed_rate(100, 131072, 131072) == 512
