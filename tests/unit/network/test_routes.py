"""Goal: each node has routes to all others' pods, and only differences are applied.

Method: a table of nodes with the expected entries, and a check that the changes lead from any state to the wanted
one.
"""

from ipaddress import IPv4Address, IPv4Network, IPv6Network
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.network.merging import diff_maps, merge_maps
from knarr.network.pod_routes.node_link import ANNOTATION, NodeLink, parse_link
from knarr.network.pod_routes.routes import TUNNEL, LocalNode, Peer, is_direct, order_changes, parse_peer, route_entries

HERE = LocalNode(IPv4Address("192.168.1.10"), (IPv4Network("10.244.0.0/24"),), IPv4Network("192.168.1.0/24"), 1500)


def peer(name: str, address: str, *ranges: str) -> Peer:
    return Peer(name, IPv4Address(address), tuple(map(IPv4Network, ranges)))


def wanted(here: LocalNode, peers: list[Peer]) -> dict[str, dict[str, str]]:
    return merge_maps(route_entries(here, each) for each in sorted(peers))


def test_neighbours_are_routed_to_and_others_tunnelled_to() -> None:
    own = peer("here", "192.168.1.10", "10.244.0.0/24")
    made = wanted(HERE, [own, peer("b", "192.168.1.11", "10.244.1.0/24"), peer("c", "192.168.2.12", "10.244.2.0/24")])
    assert made == dict(
        routes={"10.244.1.0/24": "192.168.1.11", "10.244.2.0/24": f"10.244.2.0 {TUNNEL}"},
        neighbours={"10.244.2.0": "0a:6b:c0:a8:02:0c"},
        forwards={"0a:6b:c0:a8:02:0c": "192.168.2.12"},
    )


ends = st.tuples(
    st.sampled_from(["10.8.0.1", "10.8.0.2", "10.8.1.3"]), st.sampled_from([16, 24, 32]), st.booleans(), st.booleans()
)


@given(ends, ends)
def test_both_ends_choose_the_same_route(one: tuple[str, int, bool, bool], other: tuple[str, int, bool, bool]) -> None:
    def views(address: str, prefix: int, always_tunnel: bool, is_on_vpn: bool) -> tuple[LocalNode, Peer]:
        own, subnet = IPv4Address(address), IPv4Network((address, prefix), strict=False)
        published = NodeLink(subnet, 1500, always_tunnel or is_on_vpn).annotation()
        link = parse_link({"metadata": {"annotations": {ANNOTATION: published}}})
        return LocalNode(own, (), subnet, 1500, always_tunnel, (), is_on_vpn), Peer("n", own, (), link)

    (here, seen_here), (there, seen_there) = views(*one), views(*other)
    assert is_direct(here, seen_there) == is_direct(there, seen_here)
    assert not (is_direct(here, seen_there) and (here.is_on_vpn or there.is_on_vpn))


def test_an_earlier_release_on_a_vpn_keeps_the_route_that_it_expects() -> None:
    assert is_direct(HERE._replace(is_on_vpn=True), peer("old", "192.168.1.11"))


@pytest.mark.parametrize("text", ["", "x", "[]", "{}", '{"subnet": "x", "mtu": 1}', '{"mtu": Infinity}'])
def test_an_invalid_link_counts_as_none(text: str) -> None:
    assert parse_link({"metadata": {"annotations": {ANNOTATION: text}}}) is None


def test_an_ipv4_mapped_address_is_no_next_hop():
    link = NodeLink(IPv4Network("192.0.2.0/24"), 1500, routes_ipv6=True)
    text = link._replace(ipv6="::ffff:192.0.2.9/64").annotation()
    assert parse_link({"metadata": {"annotations": {ANNOTATION: text}}}) == link


def test_a_range_that_two_claim_has_one_route_and_ours_has_none() -> None:
    claims = [peer("c", "192.168.1.12", "10.244.1.0/24"), peer("b", "192.168.1.11", "10.244.1.0/24", "10.244.0.0/25")]
    assert wanted(HERE, claims)["routes"] == {"10.244.1.0/24": "192.168.1.11"}


def test_nodes_are_read() -> None:
    def node(addresses: list[str], **spec: Any) -> dict[str, Any]:
        listed = [{"type": "Hostname", "address": "n"}, *({"type": "InternalIP", "address": a} for a in addresses)]
        return {"metadata": {"name": "n"}, "spec": spec, "status": {"addresses": listed}}

    read = peer("n", "192.168.1.11", "10.244.1.0/24")
    assert parse_peer(node(["fd00::1", "192.168.1.11"], podCIDR="10.244.1.0/24")) == read
    both = parse_peer(node(["192.168.1.11"], podCIDRs=["10.244.1.0/24", "fd01::/64"]))
    assert both == read._replace(ipv6_ranges=(IPv6Network("fd01::/64"),))
    assert parse_peer(node(["192.168.1.11"])) is None, "a node without pods of its own"
    assert parse_peer(node(["127.0.0.1"], podCIDR="10.244.1.0/24")) is None, "one that nobody else can reach"
    assert parse_peer({"metadata": {"name": "n"}}) is None


peers = st.dictionaries(st.integers(1, 6), st.sampled_from(["192.168.1.", "192.168.2.", "192.168.3."]), max_size=6).map(
    lambda found: [peer(f"n{n}", f"{net}{n}", f"10.244.{n}.0/24") for n, net in found.items()]
)


@given(peers, peers)
def test_changes_lead_from_one_state_to_the_other(before: list[Peer], after: list[Peer]) -> None:
    old, new = wanted(HERE, before), wanted(HERE, after)
    state = {name: dict(old.get(name, {})) for name in ("routes", "neighbours", "forwards")}
    for name, key, _, value in order_changes(diff_maps(old, new)):
        if value is None:
            del state[name][key]
        else:
            state[name][key] = value
        gateways = {via.split()[0] for via in state["routes"].values() if via.endswith(TUNNEL)}
        assert gateways <= state["neighbours"].keys(), "a gateway is known as long as it is used"
    assert {name: entries for name, entries in state.items() if entries} == new
    assert not order_changes(diff_maps(new, new))
