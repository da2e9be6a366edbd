"""Goal: one namespace cannot fill the kernel's table of tracked connections. Method: a node, pods and remote hosts
as network namespaces. The agent is told that the table is small. Each UDP datagram to a new port is a connection."""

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
from knarr.network.connection_shares import HOST, Account, ConnectionShares, ConnectionUsage
from knarr.network.family import family_of
from knarr.network.linux import conntrack, kernel, netlink
from knarr.network.nft import Nft

from tests.support.hosts import ip
from tests.support.polling import eventually

SIZE, PORT, CLUSTER_PORT = 800, 999, 998
NODE, NOISY, QUIET, UNKNOWN, REMOTE = "10.244.0.1", "10.244.0.2", "10.244.0.3", "10.244.0.4", "10.244.1.2"
BYSTANDER = "10.244.1.3"
SYSCTLS = {
    "net.netfilter.nf_conntrack_udp_timeout": "600",
    "net.ipv6.conf.all.forwarding": "1",
    "net.ipv6.conf.default.accept_dad": "0",
    kernel.IPV6_BRIDGE_FILTER: "1",
}
REAL_SIZE, NAMESPACES = 131072, {NOISY: "noisy", QUIET: "quiet"}


def ipv6_of(address: str) -> str:
    return "fd00:{}::{}".format(*address.split(".")[2:]).replace(":0::", "::")


class Node:
    def __init__(self, nft: Nft, sockets: dict[str, socket.socket], streams: dict[str, socket.socket]) -> None:
        self.nft, self.sockets, self.streams = nft, sockets, streams
        self.events: list[Event] = []
        self.pods = [pod("noisy", NOISY), pod("quiet", QUIET)]
        self.shares = ConnectionShares(nft, "pods", lambda: self.pods, self.events.append, [CLUSTER_PORT])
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
        conntrack.delete_flows(lambda flow: bool(flows.append(flow)), family_of(client))
        return sum(flow.sent_to[1] in ports for flow in flows)

    def admits_tcp(self, client: str, port: int) -> bool:
        """Whether the node tracks a connection to its own port. Each client can ask once."""
        with socket.create_server((NODE, port)):
            self.check_open_flow(client, NODE)
            self.streams[client].connect_ex((NODE, port))
            self.check_open_flow(client, NODE)
            return bool(timeouts(port))

    def check_open_flow(self, client: str, server: str) -> None:
        self.sockets[client].sendto(b"open", (server, PORT))
        assert self.sockets[server].recv(10) == b"open"

    def fill(self, client: str, server: str) -> None:
        """Take more than a share, before the node has its rules."""
        self.check_open_flow(client, server)
        assert self.connect(client, server, SIZE * 9 // 10) == SIZE * 9 // 10
        self.step()


def timeouts(port: int) -> list[int]:
    """The remaining seconds of each tracked connection to the port."""
    found, timeout_attribute = [], 7
    with netlink.connect() as link:
        for entry in netlink.netfilter_request(link, conntrack.GET, netlink.DUMP):
            value = entry
            for attribute in (conntrack.ORIGINAL, conntrack.PROTO, conntrack.DESTINATION_PORT):
                value = dict(netlink.parse_attributes(value)).get(attribute, b"")
            if int.from_bytes(value) == port:
                found.append(int.from_bytes(dict(netlink.parse_attributes(entry))[timeout_attribute]))
    return found


def pod(namespace: str, address: str) -> LocalPod:
    item = {"metadata": {"namespace": namespace, "name": "p", "uid": address}, "spec": {}}
    return LocalPod(item, "", (address, ipv6_of(address)))


@pytest.fixture
def node(core_threads: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    real_usage, sockets, streams = kernel.connection_usage, {}, {}
    monkeypatch.setattr(kernel, "connection_usage", lambda: (real_usage()[0], SIZE))
    monkeypatch.setattr(connection_shares, "LEASE_SECONDS", 600)
    with netns.inside_new_namespace(), open(netns.OWN) as own, ExitStack() as stack:

        def listen(address: str) -> None:
            for own in (address, ipv6_of(address)):
                sockets[own] = stack.enter_context(socket.socket(family_of(own).socket_family, socket.SOCK_DGRAM))
                sockets[own].bind((own, PORT))
                sockets[own].settimeout(60)
            streams[address] = stack.enter_context(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))

        for name, value in (kernel.SYSCTLS | SYSCTLS).items():
            kernel.sysctl_path(name).write_text(value)
        for bridge, gateway, hosts in (
            ("pods", NODE, (NOISY, QUIET, UNKNOWN)),
            ("uplink", "10.244.1.1", (REMOTE, BYSTANDER)),
        ):
            ip("link", "add", bridge, "up", "type", "bridge")
            ip("address", "add", f"{gateway}/24", "dev", bridge)
            ip("address", "add", f"{ipv6_of(gateway)}/64", "dev", bridge, "nodad")
            for address in hosts:
                with netns.inside_new_namespace():
                    outer = f"/proc/{get_native_id()}/fd/{own.fileno()}"
                    ip("link", "add", "eth0", "up", "type", "veth", "peer", "name", address, "netns", outer)
                    ip("address", "add", f"{address}/24", "dev", "eth0")
                    ip("route", "add", "default", "via", gateway)
                    ip("address", "add", f"{ipv6_of(address)}/64", "dev", "eth0", "nodad")
                    ip("route", "add", "default", "via", ipv6_of(gateway))
                    listen(address)
                ip("link", "set", address, "master", bridge, "up")
        ip("link", "set", "lo", "up")
        listen(NODE)
        stack.callback((nft := Nft()).close)
        nft.run("table inet tracking { chain enable { ct state new; }; }")
        yield Node(nft, sockets, streams)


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


def test_a_namespace_has_one_share_for_both_families(node: Node) -> None:
    node.check_open_flow(NOISY, REMOTE)
    node.fill(ipv6_of(NOISY), ipv6_of(QUIET))
    assert node.connect(ipv6_of(NOISY), ipv6_of(QUIET), 10) == node.connect(NOISY, REMOTE, 10) == 0
    assert node.connect(ipv6_of(QUIET), ipv6_of(REMOTE)) == 1


def test_a_remote_ipv6_flood_is_stopped_and_then_its_subnet(node: Node) -> None:
    remote, bystander, server = map(ipv6_of, (REMOTE, BYSTANDER, QUIET))
    node.check_open_flow(bystander, server)
    node.check_open_flow(remote, server)
    assert node.connect(remote, server, SIZE * 83 // 100) == SIZE * 83 // 100
    node.step()
    assert (node.connect(remote, server), node.connect(bystander, server)) == (0, 1)
    node.nft.remove("inet knarr-connections")
    node.connect(bystander, server, SIZE // 20)
    node.step()
    assert (node.connect(bystander, server), node.connect(bystander, ipv6_of(NOISY))) == (0, 1)
    saved = node.nft.run("list ruleset")
    node.nft.run(f"flush ruleset\n{saved}")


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


def test_a_remote_flood_stops_neither_its_target_nor_other_clients(node: Node) -> None:
    node.fill(REMOTE, QUIET)
    assert node.connect(REMOTE, QUIET) == 0
    assert node.connect(QUIET, NODE, 30) == node.connect(BYSTANDER, QUIET, 30) == node.connect(REMOTE, NOISY, 30) == 30


def test_a_remote_flood_through_the_node_is_stopped(node: Node) -> None:
    node.fill(REMOTE, UNKNOWN)
    assert (node.connect(REMOTE, UNKNOWN), node.connect(BYSTANDER, UNKNOWN)) == (0, 1)


def test_a_remote_flood_to_the_node_stops_only_the_tcp_of_its_client(node: Node) -> None:
    node.fill(REMOTE, NODE)
    assert not node.admits_tcp(REMOTE, 22)
    assert node.admits_tcp(BYSTANDER, 22)
    assert node.connect(REMOTE, NODE, 10) == 10  # as tunnels do


def test_the_node_always_reaches_itself(node: Node) -> None:
    node.fill(NODE, NODE)
    assert node.admits_tcp(NODE, 22)


def test_the_cluster_ports_stay_open_and_forget_closed_connections_early(node: Node) -> None:
    node.fill(REMOTE, NODE)
    with socket.create_server((NODE, CLUSTER_PORT)) as server, node.streams[REMOTE] as client:
        client.settimeout(60)
        client.connect((NODE, CLUSTER_PORT))
        with server.accept()[0]:
            assert min(timeouts(CLUSTER_PORT)) > 3600
        assert client.recv(1) == b""
    assert eventually(lambda: max(timeouts(CLUSTER_PORT), default=0) <= 2)


def test_a_busy_node_forgets_its_dns_queries_early_and_throttles_no_pod_for_them(node: Node) -> None:
    node.fill(NODE, REMOTE)
    node.sockets[NODE].sendto(b"", (REMOTE, 53))
    assert max(timeouts(53), default=0) <= 5
    assert node.connect(QUIET, REMOTE, 50) == 50


def test_shares_work_on_a_kernel_without_timeout_policies(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_shares, "SHORT_TIMEOUTS", '\nchain refused { ct timeout set "missing"; }\n')
    node.fill(NOISY, REMOTE)
    assert node.connect(NOISY, REMOTE) == 0


def usage_of(pairs: list[tuple[str, str]], is_evictable: bool = False) -> ConnectionUsage:
    """Each pair of client and server stands for 1/1024 of the table."""
    sample = [conntrack.Connection(*pair, is_evictable) for pair in pairs]
    return ConnectionUsage(sample, len(sample) * REAL_SIZE // 1024, REAL_SIZE, NAMESPACES)


@pytest.mark.parametrize(("is_evictable", "inbound", "outbound"), [(True, 32768, 32768), (False, 0, 4096)])
def test_many_clients_cannot_starve_their_servers_outbound(is_evictable: bool, inbound: int, outbound: int) -> None:
    usage = usage_of([(f"client{i}", QUIET) for i in range(900)], is_evictable)
    assert usage.allowed_rate(Account("inbound", "quiet")) == inbound
    assert usage.allowed_rate(Account("outbound", "quiet")) == outbound


def test_one_load_balancer_may_use_four_fifths_of_the_table() -> None:
    usage = usage_of([(REMOTE, QUIET)] * 820)
    assert usage.allowed_rate(Account("inbound", "quiet")) > usage.allowed_rate(Account("remote", REMOTE, QUIET)) > 0


def test_a_local_and_a_remote_flood_together_leave_room() -> None:
    usage = usage_of([(NOISY, NOISY)] * 896 + [(REMOTE, NODE)] * 56)
    assert usage.allowed_rate(Account("outbound", "noisy")) == usage.allowed_rate(Account("remote", REMOTE, NODE)) == 0
    assert usage.allowed_rate(Account("outbound", "quiet")) == 2048


@pytest.mark.parametrize("account", [Account("outbound", "quiet"), Account("inbound", "quiet"), HOST])
def test_below_its_minimum_an_account_keeps_its_rate_on_a_full_node(account: Account) -> None:
    assert usage_of([(NOISY, NODE)] * 994 + [(QUIET, NODE), (REMOTE, QUIET)] * 15).allowed_rate(account) == 512
