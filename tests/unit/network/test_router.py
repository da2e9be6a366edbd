"""Goal: the kernel has the routes and the tunnel that the Nodes call for, whatever other programs do to them. Method:
the router and its loop run against a fake kernel, which speaks rtnetlink."""

import asyncio
import errno
import socket
from ipaddress import IPv4Network

import pytest
from knarr.client.resources import NODES
from knarr.network.linux.addresses import add_virtual
from knarr.network.merging import Change
from knarr.network.nft import Nft
from knarr.network.pod_routes import routing, rtnetlink
from knarr.network.pod_routes.node_link import NodeLink, read_link
from knarr.network.pod_routes.node_watch import PodRoutes
from knarr.network.pod_routes.probes import Answers, Target, probe
from knarr.network.pod_routes.reachability import PERIOD_SECONDS, ROUNDS, Fault, ProbeTargets, Reachability, describe
from knarr.network.pod_routes.routes import ROUTES, TUNNEL, parse_peer
from knarr.network.pod_routes.routing import RESYNC_SECONDS, Router

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import node
from tests.unit.network.fakes.sockets import message, neighbour_message, route_message

CLUSTER = "10.244.0.0/16"
NEAR_ROUTE = {"10.244.1.0/24": ("192.0.2.2", "eth0")}
FAR_ROUTE = {"10.244.2.0/24": ("10.244.2.0", TUNNEL)}
FAR_HARDWARE = "0a:6b:c6:33:64:03"


def peer(name, address, number, **link):
    annotations = {"knarrPodLink": NodeLink(IPv4Network((address, 24), False), **link).annotation()} if link else {}
    return {name: parse_peer(node(name, address, f"10.244.{number}.0/24", **annotations)[1])}


HERE, NEAR, FAR = peer("here", "192.0.2.1", 0), peer("near", "192.0.2.2", 1), peer("far", "198.51.100.3", 2)


def settled_router(changed, **options):
    router = Router("here", always_tunnel=False)
    for nodes in (changed, {}, {}):  # The router's own new links make it compare once more.
        router.apply(nodes, CLUSTER, **options)
    return router


def check_tunnel(host):
    link = host.links[TUNNEL]
    assert (link.mac, link.mtu, link.flags, link.local) == ("0a:6b:c0:00:02:01", 1450, {"UP"}, "192.0.2.1")
    assert host.addresses(TUNNEL) == {"10.244.0.0"}
    assert host.neighbours == {
        "10.244.2.0": (socket.AF_INET, link.index, "10.244.2.0", FAR_HARDWARE),
        FAR_HARDWARE: (socket.AF_BRIDGE, link.index, "198.51.100.3", FAR_HARDWARE),
    }


def test_the_tunnel_exists_only_while_a_node_is_behind_a_router(host):
    router = settled_router(HERE | NEAR)
    assert host.gateways() == NEAR_ROUTE and TUNNEL not in host.links
    router.apply(FAR, CLUSTER)
    assert host.gateways() == NEAR_ROUTE | FAR_ROUTE
    check_tunnel(host)
    router.apply({}, CLUSTER)
    router.apply({"far": None, "unknown": None}, CLUSTER)
    assert host.gateways() == NEAR_ROUTE and TUNNEL not in host.links
    router.apply({"near": None}, CLUSTER)
    assert not host.routes


def test_changes_of_nodes_and_unrelated_announcements_need_no_comparison(host):
    router = settled_router(HERE | FAR)
    dumps, commands = host.route_dumps, len(host.commands)
    router.apply(NEAR | peer("farther", "203.0.113.4", 3), CLUSTER)
    assert len(host.routes) == 3 and len(host.neighbours) == 4
    veth = host.add_link("veth")
    add_virtual(host.links["eth0"].index, "192.0.2.100", 3)
    host.set_route("172.16.0.0/12", ("192.0.2.254", veth.index, 3))
    host.announce(0x40, message(25, route_message("10.244.1.0/24", "192.0.2.9", 2, 107, table=200)))
    host.announce(0x4, message(29, neighbour_message(socket.AF_INET, veth.index, "10.244.2.0", FAR_HARDWARE)))
    host.announce(0x4, message(28, rtnetlink.NEIGHBOUR.pack(socket.AF_INET6, host.links[TUNNEL].index, 0, 0, 0)))
    router.apply({"farther": None}, CLUSTER)
    router.apply({}, CLUSTER)
    check_tunnel(host)
    assert host.gateways() == NEAR_ROUTE | FAR_ROUTE | {"172.16.0.0/12": ("192.0.2.254", "veth")}
    assert (host.route_dumps, len(host.commands)) == (dumps, commands)


def change_tunnel(**fields):
    def change(host):
        vars(host.links[TUNNEL]).update(fields)
        host.announce_link(host.links[TUNNEL])

    return change


def make_temporary(host):
    entry = host.neighbours.pop("10.244.2.0")
    host.announce(0x4, message(28, neighbour_message(*entry, state=0x2)))


DAMAGE = {
    "route deleted": lambda host: host.set_route("10.244.1.0/24", None),
    "route replaced": lambda host: host.set_route("10.244.1.0/24", ("192.0.2.9", 2, 107)),
    "route taken over": lambda host: host.set_route("10.244.1.0/24", ("192.0.2.2", 2, 3)),
    "route added": lambda host: host.set_route("10.244.9.0/24", ("192.0.2.9", 2, 107)),
    "neighbour deleted": lambda host: host.set_neighbour("10.244.2.0", None),
    "neighbour temporary": make_temporary,
    "forward deleted": lambda host: host.set_neighbour(FAR_HARDWARE, None),
    "link was down": lambda host: (host.routes.clear(), host.ip("link set eth0 up")),
    "address came back": lambda host: (host.routes.clear(), host.ip("address add 192.0.2.1/24 dev eth0")),
    "announcements lost": lambda host: (host.routes.clear(), host.lose_announcements()),
    "tunnel deleted": lambda host: host.ip(f"link delete {TUNNEL}"),
    "tunnel down": change_tunnel(flags=set()),
    "tunnel mtu": change_tunnel(mtu=1400),
    "tunnel hardware": change_tunnel(mac="02:00:00:00:00:09"),
    "tunnel source": change_tunnel(local="192.0.2.9"),
    "tunnel address": lambda host: host.ip(f"address delete 10.244.0.0/32 dev {TUNNEL}"),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_damage_is_repaired_in_the_next_round(host, damage):
    router = settled_router(HERE | NEAR | FAR)
    tunnel = host.links[TUNNEL].index
    DAMAGE[damage](host)
    router.apply({}, CLUSTER)
    assert host.gateways() == NEAR_ROUTE | FAR_ROUTE
    assert {protocol for *_, protocol in host.routes.values()} == {107}
    check_tunnel(host)
    assert (host.links[TUNNEL].index != tunnel) == (damage.startswith("tunnel") and damage != "tunnel mtu")


@on_jumping_clock
async def test_a_silently_removed_route_returns_with_the_periodic_comparison(host):
    router = settled_router(HERE | NEAR)
    host.routes.clear()
    await asyncio.sleep(RESYNC_SECONDS)
    router.apply({}, CLUSTER)
    assert host.gateways() == NEAR_ROUTE


def test_a_lone_node_removes_old_routes_and_then_needs_no_link(host):
    host.set_route("10.244.1.0/24", ("192.0.2.2", 2, 107))
    router = Router("here", always_tunnel=False)
    assert router.apply({}, CLUSTER) == {} and host.routes, "its own Node is not known yet"
    router.apply(HERE, CLUSTER)
    assert not host.routes
    host.ip("address delete 192.0.2.1/24 dev eth0")
    assert router.apply({}, CLUSTER) == {}
    with pytest.raises(OSError, match=r"no link in this network namespace has the node's address, 192\.0\.2\.1"):
        router.apply(NEAR, CLUSTER)
    assert router.probe_targets() == ProbeTargets()


def test_a_new_address_of_this_node_changes_the_routes_to_all(host):
    host.add_address(host.add_link("eth1"), "198.51.100.1", 24)
    router = settled_router(HERE | NEAR | FAR)
    router.apply(peer("here", "198.51.100.1", 0), CLUSTER)
    assert host.gateways() == {"10.244.1.0/24": ("10.244.1.0", TUNNEL), "10.244.2.0/24": ("198.51.100.3", "eth0")}


def test_direct_routes_are_written_although_the_tunnel_fails(host):
    host.failing = "vxlan id"
    with pytest.raises(OSError, match=r"^ip: Operation not supported$"):
        Router("here", always_tunnel=False).apply(HERE | NEAR | FAR, CLUSTER)
    assert host.gateways() == NEAR_ROUTE


def test_the_routes_of_another_pod_network_stay_while_it_is_in_use(host):
    host.set_route("10.244.1.0/24", ("192.0.2.9", 2, 3))
    host.set_route("10.244.3.0/24", ("192.0.2.9", 2, 3))
    router = settled_router(HERE | NEAR | FAR, keep_foreign=True)
    router.apply(peer("late", "192.0.2.4", 3, mtu=1500), CLUSTER, keep_foreign=True)
    assert [host.routes[f"10.244.{n}.0/24"][0] for n in (1, 2, 3)] == ["192.0.2.9", "10.244.2.0", "192.0.2.9"]
    assert router.probe_targets() == ProbeTargets() and not host.local_routes
    host.set_route("10.244.2.0/24", ("192.0.2.9", 2, 107))
    host.set_neighbour("10.244.2.0", (socket.AF_INET, host.links[TUNNEL].index, "10.244.2.0", "02:00:00:00:00:09"))
    router.apply({}, CLUSTER, keep_foreign=True)
    check_tunnel(host)
    assert host.routes["10.244.2.0/24"][0] == "10.244.2.0"
    router.apply({"late": None}, CLUSTER)
    assert host.gateways() == NEAR_ROUTE | FAR_ROUTE | {"10.244.3.0/24": ("192.0.2.9", "eth0")}


def test_the_gateway_is_held_while_there_are_peers_to_probe(host):
    assert Router("here", always_tunnel=False).probe_targets() == ProbeTargets()
    silent = peer("silent", "192.0.2.5", 4, mtu=1500, answers_probes=False)
    overlapping = peer("overlapping", "192.0.2.6", 0, mtu=1500)
    router = settled_router(peer("here", "192.0.2.1", 0, mtu=1500) | NEAR | silent | overlapping)
    assert (router.probe_targets(), host.local_routes) == (ProbeTargets("10.244.0.1", []), [])
    router.apply(peer("near", "192.0.2.2", 1, mtu=1400) | peer("far", "198.51.100.3", 2, mtu=9000), CLUSTER)
    far, near = (
        Target("far", "198.51.100.3", "10.244.2.1", 1450, True),
        Target("near", "192.0.2.2", "10.244.1.1", 1400, False),
    )
    assert router.probe_targets() == ProbeTargets("10.244.0.1", [far, near])
    router.apply({}, CLUSTER)
    assert host.local_routes == ["10.244.0.1"]
    router.apply(NEAR | FAR, CLUSTER)
    assert (router.probe_targets().targets, host.local_routes) == ([], [])


def test_removal_leaves_only_the_routes_of_others(host):
    host.set_route("0.0.0.0/0", ("192.0.2.254", 2, 3))
    settled_router(HERE | FAR | peer("near", "192.0.2.2", 1, mtu=1500))
    for _ in range(2):
        routing.remove()
        assert (list(host.routes), list(host.links), host.local_routes) == (["0.0.0.0/0"], ["lo", "eth0"], [])


@pytest.mark.parametrize(
    ("code", "after", "count", "problem"),
    [
        (errno.ESRCH, None, 1, ""),
        (errno.EEXIST, "192.0.2.2", 1, ""),
        (errno.EPERM, None, 1, "routes: 10.244.0.0/24: could not delete it: Operation not permitted"),
        (
            errno.ESRCH,
            "192.0.2.2",
            70,
            "routes: 10.244.0.0/24: could not set it to 192.0.2.2: No such process, and 69 more",
        ),
    ],
)
def test_only_errors_that_leave_a_wrong_route_count(host, code, after, count, problem):
    host.netlink_error = code
    try:
        rtnetlink.write([Change(ROUTES, f"10.244.{n}.0/24", None, after) for n in range(count)], 0)
        assert not problem
    except OSError as error:
        assert str(error) == problem


@pytest.mark.parametrize(
    ("flags", "always", "tunnels"), [("UP", False, False), ("UP", True, True), ("NOARP", False, True)]
)
def test_a_link_without_next_hops_needs_the_tunnel(host, flags, always, tunnels):
    link = host.add_link("wg0", mtu=1420, flags={flags})
    host.add_address(link, "172.16.0.1", 12)
    host.add_address(link, "100.64.0.1", 10)
    assert read_link("100.64.0.1", always) == NodeLink(IPv4Network("100.64.0.0/10"), 1420, tunnels)


def test_a_node_of_a_load_test_is_no_peer():
    assert peer("load-0123abcd-7", "240.0.0.7", 1) == {"load-0123abcd-7": None}


@pytest.mark.parametrize("address", ["0.0.0.0", "224.0.0.1", "240.0.0.1", "192.0.2.255"])
def test_a_node_whose_address_is_no_hosts_gets_no_route(host, address):
    router = settled_router(HERE)
    assert router.apply(peer("odd", address, 1), CLUSTER) == {"odd": f"{address} is not the address of a host"}
    assert not host.routes
    assert router.apply({"odd": None}, CLUSTER) == {}


@on_jumping_clock
async def test_the_loop_follows_nodes_and_ranges_and_loses_no_change_to_an_error(host, api):
    seen = []
    host.set_route("10.244.1.0/24", ("192.0.2.2", 2, 107))
    api.add(node("here", "192.0.2.1", "10.244.0.0/24"), node("near", "192.0.2.2", "10.245.0.0/24"))

    def on_node(name, item):
        seen.append((name, bool(item)))

    routes = PodRoutes(api, api.events.append, "here", CLUSTER, False, on_node, tables=Nft(), bridge="knarr0")
    async with settled(asyncio.gather(routes.nodes.informer.run(), routes.run())):
        why = "there is no route to this node's pods: 10.245.0.0/24 is not a part of the cluster's pod range"
        assert api.messages == [("near", f"{why} {CLUSTER}")] and "namespace" not in api.events[0].regarding
        routes.set_cluster_cidr("10.244.0.0/15")
        await settle()
        assert list(host.routes) == ["10.245.0.0/24"]
        host.netlink_error = errno.EPERM
        api.remove(NODES, "near")
        await settle()
        host.netlink_error = 0
        await asyncio.sleep(1)
        assert not host.routes
    assert seen == [("here", True), ("near", True), ("near", False)]


TARGET = Target("near", "192.0.2.2", "10.244.1.1", 1500, False)
REFUSED, LOST, UNREACHABLE = errno.ECONNREFUSED, errno.ETIMEDOUT, errno.ENETUNREACH


@pytest.mark.parametrize(
    ("ping_bytes", "gateway", "address", "expected"),
    [
        (1500, REFUSED, 0, Answers(large=True)),
        (1400, REFUSED, 0, Answers(False, small=True, tcp=True, host=True, agent=True)),
        (0, 0, REFUSED, Answers(False, tcp=True, host=True)),
        (0, LOST, 0, Answers(False, host=True, agent=True)),
        (0, UNREACHABLE, LOST, Answers(False)),
    ],
)
@on_jumping_clock
async def test_probes_tell_what_passes(host, ping_bytes, gateway, address, expected):
    host.ping_bytes[TARGET.gateway] = ping_bytes
    host.connections = {TARGET.gateway: gateway, TARGET.address: address}
    began = asyncio.get_running_loop().time()
    assert await probe("10.244.0.1", [TARGET]) == {TARGET: expected}
    assert round(asyncio.get_running_loop().time() - began) == (5 if expected.large else 10)
    assert not host.sockets


@on_jumping_clock
async def test_a_lasting_loss_is_reported_until_packets_pass_and_a_failed_round_changes_nothing(host, api):
    async def plan():
        return ProbeTargets("10.244.0.1", [TARGET])

    reports = []
    api.add(node("near", "192.0.2.2", "10.244.1.0/24"))
    host.connections[TARGET.address] = 0
    async with settled(Reachability(api, plan, reports.append).run()):
        await asyncio.sleep((ROUNDS + 1) * PERIOD_SECONDS)
        host.unbindable.add("10.244.0.1")
        host.ping_bytes[TARGET.gateway] = 1500
        await asyncio.sleep(2 * PERIOD_SECONDS)
        ((report,),) = reports
        assert (report["symptom"], report["peers"]) == ("path", "near") and not host.sockets
        host.unbindable.clear()
        await asyncio.sleep(2 * PERIOD_SECONDS)
        assert reports[1:] == [[]]


def test_the_report_names_the_peers_that_share_the_first_fault():
    faults = {TARGET._replace(name=name): Fault.PATH for name in "ab"} | {TARGET._replace(name="c"): Fault.SIZE}
    assert [(each["symptom"], each["peers"]) for each in describe(faults)] == [("path", "a, b")]


def test_any_of_the_clusters_ranges_will_do_but_not_this_nodes_address(host):
    router = Router("here", always_tunnel=False)
    assert router.apply(HERE | NEAR | peer("twin", "192.0.2.1", 3), f"{CLUSTER},10.250.0.0/16") == {}
    assert host.gateways() == NEAR_ROUTE


def test_on_a_vpn_each_pod_range_is_unreachable_until_another_pod_network_takes_over(host):
    host.links["eth0"].flags.add("NOARP")
    router = settled_router(HERE | FAR)
    assert host.unreachable == {CLUSTER, "192.0.2.0/24"}
    router.apply({}, f"{CLUSTER},10.9.0.0/16")
    assert host.unreachable == {CLUSTER, "192.0.2.0/24", "10.9.0.0/16"}
    router.apply({}, CLUSTER, keep_foreign=True)
    assert host.unreachable == set()
