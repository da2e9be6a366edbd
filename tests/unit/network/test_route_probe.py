"""Goal: only lasting routes that lead packets astray are a fault, and its hint is safe. Method: rounds against given
results of lookups. tests/cluster/network/test_route_lookups.py asks a real kernel."""

import errno
import socket
from ipaddress import IPv4Interface
from types import SimpleNamespace

import pytest
from knarr.conventions.node_faults import report_finding
from knarr.conventions.node_reports import Report
from knarr.network import route_probe
from knarr.network.pod_routes.rtnetlink import MAIN_TABLE, Route
from knarr.network.route_probe import OUTSIDE_ADDRESS, ROUNDS, RouteWatch

POD = SimpleNamespace(address="10.244.0.2", gateway=IPv4Interface("10.244.0.1/24"), bridge="knarr0", link="veth1")
LINKS = ["", "eth0", "knarr0", "veth1", "tailscale0"]


def route(destination, link, table=MAIN_TABLE):
    return Route(destination, LINKS.index(link), table)


HEALTHY = {POD.address: route("10.244.0.0/24", "knarr0"), OUTSIDE_ADDRESS: route("0.0.0.0/0", "eth0")}


class Scene:
    def __init__(self, monkeypatch):
        self.routes = dict(HEALTHY)
        self.pods = [POD]
        self._reported = {}
        self._watch = RouteWatch(lambda: self.pods, self._reported.__setitem__)
        monkeypatch.setattr(route_probe, "look_up", self._look_up)
        monkeypatch.setattr(socket, "if_indextoname", LINKS.__getitem__)

    def _look_up(self, address):
        if isinstance(found := self.routes[address], int):
            raise OSError(found, "")
        return found

    async def findings(self, rounds=ROUNDS):
        for _ in range(rounds):
            await self._watch.step()
        reports = [Report(fault.code, each) for fault, instances in self._reported.items() for each in instances]
        return [report_finding("n", each) for each in reports]


@pytest.fixture
def scene(monkeypatch):
    return Scene(monkeypatch)


async def test_a_vpn_that_takes_the_pod_range_is_named_until_it_lets_go(scene):
    scene.routes[POD.address] = route("10.0.0.0/8", "tailscale0", 52)
    assert await scene.findings(ROUNDS - 1) == []
    (finding,) = await scene.findings(1)
    assert finding.reason == "PodsMisrouted" and "`10.0.0.0/8 dev tailscale0 table 52`" in finding.evidence[0]
    assert finding.hint.endswith("ip rule add to 10.244.0.0/24 lookup main priority 100")
    scene.routes = HEALTHY
    assert await scene.findings(1) == []


@pytest.mark.parametrize("result", [route("10.244.0.0/25", "eth0"), errno.EINVAL, errno.EHOSTUNREACH])
async def test_no_rule_is_advised_where_it_may_not_help(scene, result):
    scene.routes[POD.address] = result
    (finding,) = await scene.findings()
    assert finding.reason == "PodsMisrouted" and "ip rule add" not in finding.hint


@pytest.mark.parametrize("link", ["veth1", "knarr0"])
async def test_a_default_route_to_the_pods_is_named(scene, link):
    scene.routes[OUTSIDE_ADDRESS] = route("0.0.0.0/0", link)
    (finding,) = await scene.findings()
    assert finding.reason == "DefaultRouteToPods" and finding.hint.endswith(f"ip route del default dev {link}")


@pytest.mark.parametrize(
    "outside",
    [errno.ENETUNREACH, route("0.0.0.0/0", "tailscale0", 52), route("0.0.0.0/0", ""), route("0.0.0.0/0", "knarr0", 7)],
    ids=["none", "a VPN", "several links", "a gateway in a pod"],
)
async def test_other_default_routes_are_no_fault(scene, outside):
    scene.routes[OUTSIDE_ADDRESS] = outside
    assert await scene.findings() == []


async def test_a_default_route_that_is_gone_is_named_until_one_is_back(scene):
    assert await scene.findings(1) == []
    scene.routes[OUTSIDE_ADDRESS] = errno.ENETUNREACH
    assert await scene.findings(ROUNDS - 1) == []
    (finding,) = await scene.findings(1)
    assert finding.reason == "DefaultRouteLost" and "eth0" in finding.evidence[0]
    scene.routes[OUTSIDE_ADDRESS] = route("0.0.0.0/1", "tailscale0", 52)
    assert await scene.findings(1) == []


async def test_without_pods_on_the_bridge_nothing_is_looked_up(scene):
    vars(scene).update(pods=[], routes={})
    assert await scene.findings() == []


async def test_a_lookup_that_fails_is_no_result(scene):
    scene.routes[POD.address] = errno.EMFILE
    with pytest.raises(OSError, match=str(errno.EMFILE)):
        await scene.findings()


@pytest.mark.parametrize("code", ["PodsMisrouted", "DefaultRouteToPods"])
def test_a_node_cannot_put_a_command_into_the_hint(code):
    fields = dict.fromkeys(("range", "route", "link", "table"), "x; reboot")
    assert "reboot" not in report_finding("n", Report(code, fields)).hint
