"""Goal: two nodes' routes fit each other, also over WireGuard, and the probes tell what is wrong with the path.

Method: two network namespaces, each with a router and a socket in place of the agent. There are no pods.
"""

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest
from knarr.kits.system import netns
from knarr.network import firewall
from knarr.network.pod_routes import probes, routing
from knarr.network.pod_routes.node_link import read_link
from knarr.network.pod_routes.reachability import Fault, ProbeTargets, judge
from knarr.network.pod_routes.routes import Peer

from tests.support.hosts import hosts
from tests.support.polling import eventually
from tests.support.wireguard import WireGuard

PODS = "10.244.0.0/16"
Hosts = list[tuple[str, str]]


@pytest.fixture
def pair(core_threads: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    monkeypatch.setattr(probes, "WAIT_SECONDS", 0.1)
    with hosts(2) as made:
        yield made


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    with open(f"/run/netns/{namespace}") as file, netns.inside_namespace(file.fileno()):
        yield


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


@contextmanager
def routed_pair(pair: Hosts, always_tunnel: bool = False) -> Iterator[ProbeTargets]:
    """Write the routes of both, and return the first one's probes. always_tunnel: applies only to the second."""
    peers, plans = {}, []
    with ExitStack() as stack:
        for number, (name, address) in enumerate(pair):
            with inside(name):
                stack.enter_context(socket.create_server((address, probes.PORT)))
                link = read_link(address, always_tunnel and number == 1)
            peers[name] = Peer(name, IPv4Address(address), (IPv4Network(f"10.244.{number}.0/24"),), link)
        for number, name in enumerate(peers):
            with inside(name):
                router = routing.Router(name, always_tunnel and number == 1)
                router.apply(peers, PODS)
            plans.append(router.probe_targets())
        yield plans[0]


def answers(namespace: str, plan: ProbeTargets) -> probes.Answers:
    with inside(namespace):
        (found,) = asyncio.run(probes.probe(*plan)).values()
    return found


@pytest.mark.parametrize(
    ("always_tunnel", "damage", "fault"),
    [
        (True, "iptables -A INPUT -p udp --dport 4789 -j DROP", Fault.PATH),
        (False, f"iptables -t raw -A PREROUTING -d {PODS} -j DROP", Fault.PATH),
        (False, "ip link set eth0 mtu 1400", Fault.SIZE),
        (False, "ip link set eth0 down", Fault.SILENT),
        (True, "sysctl net.ipv4.icmp_echo_ignore_all=1", None),
    ],
)
def test_the_probes_name_each_fault(pair: Hosts, always_tunnel: bool, damage: str, fault: Fault | None) -> None:
    (near, _), (far, _) = pair
    with routed_pair(pair, always_tunnel) as plan:
        assert plan.targets[0].is_tunneled == always_tunnel
        eventually(lambda: answers(near, plan).large)
        with inside(far):
            shell(damage)
        eventually(lambda: not (found := answers(near, plan)).large and judge(found) is fault)


def test_probes_pass_a_firewall_that_denies_by_default(pair: Hosts) -> None:
    with routed_pair(pair) as plan:
        for name, _ in pair:
            with inside(name):
                shell("iptables -P INPUT DROP; iptables -P OUTPUT DROP")
                firewall.apply(firewall.accepted_matches(PODS, "knarr0", "", ""), PODS)
        eventually(lambda: answers(pair[0][0], plan).large)
        with inside(pair[1][0]):
            shell("iptables -I INPUT -p icmp -j DROP")
        eventually(lambda: answers(pair[0][0], plan).tcp)


@pytest.mark.parametrize("far_address", ["10.8.0.2", "10.8.0.130"])
def test_nodes_on_wireguard_tunnel_with_its_mtu(pair: Hosts, tmp_path: Path, far_address: str) -> None:
    """The second address is on an Ethernet link, whose subnet also contains the near node."""
    (near, _), (far, endpoint) = pair
    one, other = WireGuard(tmp_path, near, "10.8.0.1/24"), WireGuard(tmp_path, far, "10.8.0.2/24")
    one.add_peer(other, ["10.8.0.0/24"], endpoint)
    other.add_peer(one)
    with ExitStack() as stack:
        for link in (other, one):
            stack.callback(link.down)
            link.up()
        with inside(far):
            shell("ip address add 10.8.0.130/16 dev eth0")
        plan = stack.enter_context(routed_pair([(near, one.address), (far, far_address)]))
        assert (plan.targets[0].is_tunneled, plan.targets[0].packet_bytes) == (True, 1370)
        eventually(lambda: answers(near, plan).large)


def test_only_peers_that_answer_are_probed_and_nothing_stays(pair: Hosts) -> None:
    name, address = pair[0]
    show = "ip route show table local proto 107"
    with inside(name):
        link, router = read_link(address, always_tunnel=False), routing.Router("own", always_tunnel=False)
        assert link is not None
        links = {"own": link, "hollow-or-old": None, "replaced": link._replace(answers_probes=False), "new": link}
        peers = {
            node: Peer(node, IPv4Address(address) + n, (IPv4Network(f"10.244.{n}.0/24"),), links[node])
            for n, node in enumerate(links)
        }
        router.apply(peers, PODS)
        assert [each.name for each in router.probe_targets().targets] == ["new"]
        router.apply({}, PODS, keep_foreign=True)
        assert (router.probe_targets(), shell(show)) == (ProbeTargets(), "")
        router.apply({}, PODS)
        assert shell(show).startswith("local 10.244.0.1 ")
        routing.remove()
        assert shell(show) == ""
