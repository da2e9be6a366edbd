"""Goal: routes that only ever get differences equal those of a fresh start, and all are read only when something else
has changed them. Method: a real kernel, in an empty network namespace; iproute2 shows what it has."""

import subprocess
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, ip_network
from unittest.mock import Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from knarr.kits.system import netns
from knarr.network.pod_routes import routing, rtnetlink
from knarr.network.pod_routes.routes import Peer
from knarr.network.pod_routes.routing import Router, make_tunnel
from knarr.network.service_proxy.service_routes import add_routes, has_own_route

PODS = "10.244.0.0/16"
SHOW = "ip route; ip -4 neigh show nud permanent | sort; bridge fdb | grep dst | sort"


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def peer(name: str, address: str, cidr: str) -> Peer:
    return Peer(name, IPv4Address(address), (IPv4Network(cidr),))


OWN = {"own": peer("own", "192.0.2.1", "10.244.0.0/24")}
NEAR, FAR = peer("near", "192.0.2.2", "10.244.2.0/24"), peer("far", "198.51.100.3", "10.244.3.0/24")


@pytest.fixture(autouse=True)
def namespace(core_threads: None) -> Iterator[None]:
    with netns.inside_new_namespace():
        shell("ip link add eth0 up type bridge; ip address add 192.0.2.1/24 dev eth0")
        yield


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> Mock:
    monkeypatch.setattr(rtnetlink, "read", counted := Mock(wraps=rtnetlink.read))
    return counted


ADDRESSES = st.sampled_from(["192.0.2.2", "192.0.2.3", "198.51.100.2", "198.51.100.3", "192.0.2.255"])
RANGES = st.sampled_from(["10.244.0.0/24", "10.244.2.0/24", "10.244.2.0/23", "10.244.4.0/24", "10.9.0.0/24"])
CHANGES = st.dictionaries(st.sampled_from("abcd"), st.none() | st.tuples(ADDRESSES, RANGES), min_size=1)


@settings(max_examples=12, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(CHANGES, min_size=4, max_size=8))
def test_any_changes_lead_to_the_routes_of_a_fresh_start(rounds: list[dict[str, tuple[str, str] | None]]) -> None:
    router, final = Router("own", always_tunnel=False), {**OWN, "far": FAR}
    for changed in (final, final):
        router.apply(changed, PODS)
    for changes in rounds:
        changed = {name: given and peer(name, *given) for name, given in changes.items()}
        skipped = router.apply(changed, PODS)
        final = final | changed
    updated = shell(SHOW)
    shell("ip route flush proto 107; ip neigh flush dev knarr-vxlan nud permanent")
    assert Router("own", always_tunnel=False).apply(final, PODS) == skipped
    assert shell(SHOW) == updated


@pytest.mark.parametrize(
    "damage",
    [
        "ip route flush proto 107",
        "ip route replace 10.244.2.0/24 via 192.0.2.9",
        "ip route add 10.244.9.0/24 via 192.0.2.9 proto 107",
        "ip link set eth0 down; ip link set eth0 up",
        "ip address flush dev eth0; ip address add 192.0.2.1/24 dev eth0",
        "ip link delete knarr-vxlan",
        "ip link set knarr-vxlan down",
        "ip link set knarr-vxlan address 02:00:00:00:00:01",
        "ip neigh flush dev knarr-vxlan nud permanent",
        "bridge fdb del 0a:6b:c6:33:64:03 dev knarr-vxlan",
        "bridge fdb replace 0a:6b:c6:33:64:03 dev knarr-vxlan dst 198.51.100.9",
    ],
)
def test_what_another_program_changes_is_restored(damage: str) -> None:
    router, show = Router("own", always_tunnel=False), f"{SHOW}; ip -brief link show knarr-vxlan"
    for changed in ({**OWN, "near": NEAR, "far": FAR}, {}):
        router.apply(changed, PODS)
    before = shell(show)
    assert "10.244.2.0/24 via 192.0.2.2 dev eth0" in before and "10.244.3.0/24 via 10.244.3.0 dev knarr-vxlan" in before
    assert "10.244.3.0 dev knarr-vxlan lladdr 0a:6b:c6:33:64:03" in before and "dst 198.51.100.3 self perm" in before
    shell(damage)
    router.apply({}, PODS)
    assert shell(show) == before


def test_a_tunnel_within_one_subnet_lasts_as_long_as_its_nodes() -> None:
    router = Router("own", always_tunnel=True)
    router.apply({**OWN, "near": NEAR}, PODS)
    assert "10.244.2.0/24 via 10.244.2.0 dev knarr-vxlan" in shell("ip route")
    router.apply({"near": None}, PODS)
    assert "knarr" not in shell("ip route; ip link")


def test_own_and_unrelated_changes_cause_no_read(reads: Mock) -> None:
    router = Router("own", always_tunnel=False)
    for changed in ({**OWN, "far": FAR}, {}):
        router.apply(changed, PODS)
    reads.reset_mock()
    shell("ip link add pod up type veth; ip route add 203.0.113.0/24 via 192.0.2.9; ip link delete pod")
    for changed in ({"near": NEAR, "more": peer("more", "198.51.100.4", "10.244.4.0/24")}, {"more": None}, {}):
        router.apply(changed, PODS)
    assert not reads.called and shell("ip route show proto 107").count("\n") == 2


def test_a_change_among_lost_announcements_is_repaired(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routing, "QUEUE_BYTES", 4096)
    router = Router("own", always_tunnel=False)
    router.apply({**OWN, "near": NEAR}, PODS)
    router.apply({f"n{n}": peer(f"n{n}", f"192.0.2.{n}", f"10.244.{n}.0/24") for n in range(10, 210)}, PODS)
    shell("ip route delete 10.244.2.0/24")
    router.apply({}, PODS)
    assert shell("ip route show proto 107").count("\n") == 201


def test_a_rejected_route_is_reported_and_keeps_no_other_from_being_added() -> None:
    shell("ip route add unreachable 192.0.2.2/32 scope link")
    router = Router("own", always_tunnel=False)
    with pytest.raises(OSError, match=r"10\.244\.2\.0/24: could not set it to 192\.0\.2\.2"):
        router.apply({**OWN, "near": NEAR, "other": peer("other", "192.0.2.4", "10.244.4.0/24")}, PODS)
    assert "10.244.4.0/24" in shell("ip route delete 192.0.2.2/32; ip route")
    router.apply({}, PODS)
    assert "10.244.2.0/24" in shell("ip route")


def test_a_node_in_an_added_range_gets_its_route() -> None:
    router = Router("own", always_tunnel=False)
    assert router.apply({**OWN, "new": peer("new", "192.0.2.5", "10.9.0.0/24")}, PODS).keys() == {"new"}
    assert router.apply({}, f"10.9.0.0/16,{PODS}") == {}
    assert "10.9.0.0/24 via 192.0.2.5" in shell("ip route")


ALL_PODS = f"{PODS},fd00::/48"


@pytest.fixture
def vpn_router():
    """The router of a node whose address is on a VPN, while its default routes are not."""
    shell("""
        ip link set lo up
        ip link set eth0 arp off
        ip link add public up type bridge
        ip route add default dev public
        ip -6 route add default dev public
    """)
    router = Router("own", always_tunnel=False)
    for changed in ({**OWN, "near": NEAR, "far": FAR}, {}):
        router.apply(changed, ALL_PODS)
    return router


def route_to(address):
    return shell(f"ip route get {address} 2>&1 || true")


def test_packets_for_an_unknown_or_deleted_node_do_not_leave_the_vpn(vpn_router):
    assert "dev knarr-vxlan" in route_to("10.244.3.7")
    vpn_router.apply({"near": None, "far": None}, ALL_PODS)
    for address in ("10.244.3.7", "10.244.9.7", "fd00:0:0:9::7"):
        assert "No route to host" in route_to(address)
    assert "dev public" in route_to("203.0.113.1")


@pytest.mark.parametrize("outage", ["ip link set eth0 down", "ip link delete eth0"])
def test_packets_for_nodes_and_services_do_not_leave_a_vpn_that_is_down(vpn_router, outage):
    shell("ip route add 100.64.0.9 dev eth0 table 52; ip rule add lookup 52; ip link add knarr-dns up type bridge")
    mesh = {"mesh": peer("mesh", "100.64.0.9", "10.244.9.0/24")}  # It has a route of its own, as with Tailscale.
    vpn_router.apply(mesh, ALL_PODS)
    services = [ip_network("10.96.0.0/16"), ip_network("fd01::/112")]
    assert not any(map(has_own_route, services))
    add_routes(services[:1], "src", "192.0.2.1", with_fallback=True)
    add_routes(services[1:], with_fallback=True)
    assert all(map(has_own_route, services))
    assert all("dev eth0" in route_to(each) for each in ("192.0.2.2", "100.64.0.9"))

    shell(outage)
    with suppress(OSError):  # A restarted router can only report that its link is gone.
        Router("own", always_tunnel=False).apply(OWN | mesh, ALL_PODS)
    addresses = ("192.0.2.2", "100.64.0.9", "10.244.9.7", "10.96.0.77", "fd01::77", "203.0.113.1")
    assert [each for each in addresses if "dev public" in route_to(each)] == ["203.0.113.1"]
    routing.remove()
    assert shell("ip route show table all proto 107") == ""


def test_replies_do_not_leave_the_vpn_while_a_new_tunnel_has_no_routes(vpn_router, monkeypatch):
    seen = []

    def make_tunnel_and_record_route(node):
        make_tunnel(node)
        seen.append(route_to("10.244.2.1"))

    monkeypatch.setattr(routing, "make_tunnel", make_tunnel_and_record_route)
    routing.remove()
    vpn_router.apply({}, ALL_PODS)
    assert seen == ["RTNETLINK answers: No route to host\n"]


def test_the_unreachable_route_causes_no_read_until_it_is_deleted(vpn_router, reads):
    vpn_router.apply({}, ALL_PODS)
    assert not reads.called
    shell(f"ip route delete unreachable {PODS}")
    vpn_router.apply({}, ALL_PODS)
    assert "No route to host" in route_to("10.244.9.7")


@pytest.mark.parametrize("reason", ["removed", "no VPN", "another pod network"])
def test_the_unreachable_routes_go_when_they_are_not_needed(vpn_router, reason):
    show = "ip route show table all type unreachable proto 107"
    assert shell(show).count("\n") == 3
    if reason == "no VPN":
        shell("ip link set eth0 arp on")
    vpn_router.apply({}, ALL_PODS, keep_foreign=reason == "another pod network")
    if reason == "removed":
        routing.remove()
    assert shell(show) == ""
