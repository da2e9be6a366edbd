"""Goal: nodes route their IPv6 pod ranges whatever addresses the hosts have, and a host keeps its own default route.

Method: network namespaces with a real kernel, a router in place of each agent, and no pods. The probes go between the
pods' gateways.
"""

import asyncio
import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Interface, IPv6Network
from unittest.mock import Mock

import pytest
from knarr.kits.system import netns
from knarr.network import bridge, firewall
from knarr.network.attachments import Attachment
from knarr.network.linux import ipv6
from knarr.network.pod_routes import probes, routing, rtnetlink
from knarr.network.pod_routes.node_link import read_link
from knarr.network.pod_routes.routes import Peer
from knarr.network.pod_routes.routing import Router

from tests.cluster.network.test_pod_paths import Hosts, inside, shell
from tests.support.hosts import hosts, ipv6_of
from tests.support.polling import eventually

IPV4_PODS, IPV6_PODS = "10.244.0.0/16", "fd00::/48"
PODS = f"{IPV4_PODS},{IPV6_PODS}"
OURS = "ip -6 route show table all proto 107; ip -6 neigh show nud permanent; ip -6 -brief address show to fd00::/48"


@pytest.fixture
def pair(core_threads: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    monkeypatch.setattr(probes, "WAIT_SECONDS", 0.1)
    with hosts(2, ipv6=True) as made:
        yield made


@pytest.fixture
def namespace(core_threads: None) -> Iterator[None]:
    with netns.inside_new_namespace():
        shell("sysctl -w net.ipv6.conf.all.forwarding=0 net.ipv6.conf.default.accept_ra=1")
        shell("sysctl -w net.ipv6.conf.default.accept_dad=0")
        shell("ip link add eth0 up type veth peer name wire; ip link set wire up")
        shell("ip address add 192.0.2.1/24 dev eth0")
        yield


def peer(name: str, address: str, number: int) -> Peer:
    ipv6_range = IPv6Network(f"fd00:0:0:{number}::/64")
    return Peer(name, IPv4Address(address), (IPv4Network(f"10.244.{number}.0/24"),), None, (ipv6_range,))


def start_routers(pair: Hosts, always_tunnel: bool) -> Router:
    """Write the routes of both, and return the first one's router."""
    peers = {}
    for number, (name, address) in enumerate(pair):
        with inside(name):
            link = read_link(address, always_tunnel)
            assert link is not None
            link = link._replace(routes_ipv6=True, ipv6=ipv6.address_beside(address))
        peers[name] = peer(name, address, number)._replace(link=link)
    routers = [Router(name, always_tunnel) for name in peers]
    for name, router in zip(peers, routers, strict=True):
        with inside(name):
            assert router.apply(peers, PODS) == {}
    return routers[0]


@pytest.mark.parametrize(
    ("always_tunnel", "setups", "is_tunneled", "packet_bytes"),
    [
        (False, ("true", "true"), False, 1500),
        (False, ("true", "ip -6 address flush dev eth0"), True, 1450),
        (True, ("ip link set eth0 mtu 1280",) * 2, True, 1280),
    ],
)
def test_the_largest_packets_pass(
    pair: Hosts, always_tunnel: bool, setups: tuple[str, str], is_tunneled: bool, packet_bytes: int
) -> None:
    for (name, _), setup in zip(pair, setups, strict=True):
        with inside(name):
            shell(setup)
    plan = start_routers(pair, always_tunnel).probe_targets()
    assert [(each.is_tunneled, each.packet_bytes) for each in plan.targets[1:]] == [(is_tunneled, packet_bytes)]
    with inside(pair[0][0]):
        eventually(lambda: all(each.large for each in asyncio.run(probes.probe(*plan)).values()))
        routing.remove()
        assert shell(OURS).strip() == ""


def test_probes_pass_a_firewall_that_denies_by_default(pair: Hosts) -> None:
    plan = start_routers(pair, always_tunnel=True).probe_targets()
    for name, _ in pair:
        with inside(name):
            shell("ip6tables -P INPUT DROP; ip6tables -P OUTPUT DROP; ip6tables -N DOCKER-USER")
            firewall.apply(firewall.accepted_matches(IPV6_PODS, "knarr0", "10.96.0.10", "10.96.0.1"), IPV6_PODS)
    with inside(pair[0][0]):
        eventually(lambda: asyncio.run(probes.probe(*plan))[plan.targets[1]].large)
        shell("ip6tables -I OUTPUT -p ipv6-icmp -j DROP")
        eventually(lambda: asyncio.run(probes.probe(*plan))[plan.targets[1]].tcp)
        assert f"-A DOCKER-USER -s {IPV6_PODS}" in shell("ip6tables -S")
        firewall.remove()
        assert "knarr" not in shell("ip6tables -S")


def test_a_host_finds_its_address(pair: Hosts) -> None:
    name, address = pair[0]
    with inside(name):
        shell("ip link add vpn up type bridge; ip address add 10.8.0.1/24 dev vpn")
        assert ipv6.detect_address(address) == ipv6.detect_address("10.8.0.1") == ipv6_of(address)
        shell("ip -6 address flush dev eth0 scope global; ip -6 route replace default via fe80::1 dev eth0")
        shell("ip link add knarr0 up type bridge; ip address add fd00::1/64 dev knarr0 nodad")
        assert (ipv6.detect_address(address), ipv6.why_unsupported(address)) == ("", "")
        shell("ip link set eth0 mtu 1200")
        assert ipv6.why_unsupported(address) == "the MTU of eth0 is 1200, and IPv6 needs 1280"
        shell("sysctl -w net.ipv6.conf.all.disable_ipv6=1")
        assert "net.ipv6.conf.all.disable_ipv6" in ipv6.why_unsupported(address)


@pytest.mark.usefixtures("namespace")
def test_ipv6_joins_the_running_tunnel_and_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    router = Router("own", always_tunnel=False)
    router.apply({"own": peer("own", "192.0.2.1", 0), "far": peer("far", "198.51.100.3", 3)}, IPV4_PODS)
    tunnel = rtnetlink.link_index("knarr-vxlan")
    assert shell(OURS).strip() == ""
    router.apply({}, PODS)
    before = shell(OURS)
    assert "fd00:0:0:3::/64 via fe80::c633:6403 dev knarr-vxlan" in before and "fd00::1/128" in before
    assert rtnetlink.link_index("knarr-vxlan") == tunnel
    for damage in (
        "ip -6 route flush proto 107",
        "ip -6 neigh flush dev knarr-vxlan nud permanent",
        "ip -6 address flush dev knarr-vxlan scope global",
        "sysctl -w net.ipv6.conf.knarr-vxlan.disable_ipv6=1",
    ):
        router.apply({}, PODS)
        shell(damage)
        router.apply({}, PODS)
        assert shell(OURS) == before, damage

    monkeypatch.setattr(rtnetlink, "read", reads := Mock(wraps=rtnetlink.read))

    def is_settled() -> bool:
        reads.reset_mock()
        shell("ip address replace 2001:db8::1/64 dev eth0 nodad")
        router.apply({}, PODS)
        return not reads.called

    eventually(is_settled)


@pytest.mark.usefixtures("namespace")
def test_a_deleted_bridge_returns_as_its_pods_know_it() -> None:
    mac = "02:00:00:00:00:07"
    ipv4, ipv6_gateway = IPv4Interface("10.244.0.1/24"), IPv6Interface("fd00::1/64")
    pod = Attachment("", "wire", "", "", "10.244.0.2", ipv4, "knarr0", mac, [], {}, "fd00::2", ipv6_gateway)
    bridge.prepare_ipv6("knarr0")
    for damage in ("true", "ip link set knarr0 down", "ip route delete fd00::/64", "ip link delete knarr0"):
        shell(damage)
        bridge.repair("knarr0", [pod])
        shown = shell("ip address show knarr0; ip -6 route show dev knarr0")
        assert all(each in shown for each in (mac, "10.244.0.1/24", "fd00::1/64", "fd00::/64")), damage


def advertise_router(link: str, receiver: str) -> bool:
    """Send an advertisement, and return whether the other end of the link has a default route."""
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as router:
        router.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        router.sendto(struct.pack("!BxxxxxH8x", 134, 1800), ("ff02::1", 0, 0, socket.if_nametoindex(link)))
    return has_default_route(receiver)


def has_default_route(link: str) -> bool:
    return "proto ra" in shell(f"ip -6 route show default dev {link}")


def listen_to_router(link: str, wire: str) -> None:
    shell(f"sysctl -w net.ipv6.conf.{wire}.accept_ra=0; ip address add fe80::1/64 dev {wire} nodad")
    eventually(lambda: "fe80" in shell(f"ip -6 address show dev {link} -tentative"))
    eventually(lambda: advertise_router(wire, link))


@pytest.mark.usefixtures("namespace")
def test_forwarding_keeps_the_routes_that_routers_advertise() -> None:
    listen_to_router("eth0", "wire")
    bridge.prepare_ipv6("knarr0")
    assert has_default_route("eth0")
    settings = ("all.forwarding", "wire.accept_ra", "knarr0.accept_ra", "knarr0.accept_dad")
    assert [shell(f"sysctl -n net.ipv6.conf.{each}").strip() for each in settings] == ["1", "0", "0", "0"]
    shell("ip link add later up type veth peer name wire2; ip link set wire2 up")
    listen_to_router("later", "wire2")
