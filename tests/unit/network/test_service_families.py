"""Goal: a Service has rules in the families of its cluster IPs, and no port can be taken by way of IPv6. Method:
objects and a host as values, and the proxy's loop against a fake kernel."""

import asyncio
from types import SimpleNamespace

import pytest
from knarr.network.family import FAMILIES, IPV4, IPV6
from knarr.network.host_ports import has_rules
from knarr.network.linux.listeners import Socket
from knarr.network.nft import Nft
from knarr.network.reconcile import CHECK_SECONDS
from knarr.network.service_proxy.host_scanner import HostScanner, reserved_ports
from knarr.network.service_proxy.port_owners import HostScan
from knarr.network.service_proxy.proxy import Proxy
from knarr.network.service_proxy.service_limits import trim_to_limit
from knarr.network.service_proxy.service_state import ServiceState
from knarr.network.services import Backends, parse_service, parse_slice

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import endpoints, pod, service

PODS, BOTH_PODS = "10.244.0.0/16", "10.244.0.0/16,fd00:244::/56"
WEB, WEB6, KEY = "10.96.0.5", "fd00:96::5", ("default", "web")
HERE, THERE, LINK_LOCAL = "fd00::1", "fd00::2", "fe80::1"
NODE_PORT = [{"port": 80, "nodePort": 30080}]


def web(*addresses, **spec):
    return service("web", addresses[0], clusterIPs=list(addresses), **spec)


def ipv6_endpoints(*addresses):
    resource, item = endpoints("web", *addresses)
    return resource, item | {"addressType": "IPv6", "metadata": item["metadata"] | {"name": "web-ipv6"}}


def node_with(*services, cluster_cidr=BOTH_PODS, host_ports=()):
    state = ServiceState("here", reserved=reserved_ports([6443]))
    state.set_pod_ranges(cluster_cidr)
    state.set_node("here", ["192.0.2.1", HERE])
    state.set_node("there", ["192.0.2.2", THERE])
    addresses = frozenset({"192.0.2.1", HERE, LINK_LOCAL})
    state.set_host(HostScan(addresses, frozenset({Socket("", "tcp", 22)}), frozenset(host_ports)))
    for _, item in (endpoints("web", "10.244.0.7"), ipv6_endpoints("fd00:244::7")):
        state.put_slice(item, pytest.fail)
    for _, item in services:
        state.put_service(item, pytest.fail)
    state.sync_all(None)
    return state


def keys(state, family, *names):
    maps = state.sync_all(None, family).whole().maps
    return {key for name in names for key in maps.get(name, ())}


@pytest.mark.parametrize("addresses", [(WEB,), (WEB6,), (WEB, WEB6), (WEB6, WEB)])
def test_a_service_has_rules_only_in_the_families_of_its_cluster_ips(addresses):
    external = ["198.51.100.1", "2001:db8::1"]
    state = node_with(web(*addresses, ports=NODE_PORT, externalIPs=external))
    for family in FAMILIES:
        expected = {f"{each} . tcp . 80" for each in family.select([*addresses, *external])} | {"tcp . 30080"}
        assert keys(state, family, "services", "node_ports") == (expected if family.select(addresses) else set())
    assert not state.problems


def test_a_service_learns_that_its_ipv6_address_does_not_work_until_the_pods_have_ipv6():
    state = node_with(web(WEB, WEB6), cluster_cidr=PODS)
    assert state.problems == {KEY: "its IPv6 address is ignored: the pods of here have no IPv6"}
    assert keys(state, IPV4, "services") and not keys(state, IPV6, "services")
    state.set_pod_ranges(BOTH_PODS)
    assert keys(state, IPV6, "services") == {f"{WEB6} . tcp . 80"} and not state.problems


@pytest.mark.parametrize(
    ("address", "port", "problem"),
    [
        ("FD00:0::01", 6443, "the cluster uses it"),
        (HERE, 22, "a program of the host uses it"),
        (HERE, 8480, "a pod uses it"),
        (HERE, 30080, "another Service uses it"),
        (WEB6, 81, "another Service's cluster IP"),
        ("fd00:244::9", 81, "in the range of the pods"),
        (THERE, 22, ""),
    ],
)
def test_an_external_ipv6_address_takes_no_port_of_another(address, port, problem):
    thief = service("thief", "fd00:96::6", [{"port": port}], externalIPs=[address])
    state = node_with(web(WEB, WEB6, ports=NODE_PORT), thief, host_ports=[Socket("", "tcp", 8480)])
    assert keys(state, IPV6, "services", "refused") == {f"{WEB6} . tcp . 80"}
    assert problem in state.problems.get(("default", "thief"), "")


@pytest.mark.parametrize(
    ("host_ip", "protected"),
    [("", {HERE, LINK_LOCAL}), ("::", {HERE, LINK_LOCAL}), ("FD00:0::01", {HERE}), ("192.0.2.1", set())],
)
async def test_a_host_port_takes_no_port_of_the_host_however_its_address_is_written(host, host_ip, protected):
    scanner = HostScanner(host_ports=lambda: {Socket(host_ip, "tcp", 22): pod("p", "10.244.0.7")[1]})
    scan = await scanner.scan(False, FAMILIES)
    state = node_with(host_ports=scan.host_ports)
    assert keys(state, IPV6, "host_owned") == {f"{address} . tcp . 22" for address in protected}
    assert not IPV6.select(keys(state, IPV4, "host_owned"))


@pytest.mark.parametrize(("host_ip", "count"), [("::", 0), ("fd00::1", 0), ("0.0.0.0", 1), ("", 1)])
async def test_without_ipv6_a_host_port_on_an_ipv6_address_takes_no_port(host, host_ip, count):
    scanner = HostScanner(host_ports=lambda: {Socket(host_ip, "tcp", 30080): pod("p", "10.244.0.7")[1]})
    assert len((await scanner.scan(True, (IPV4,))).host_ports) == count


def test_a_health_check_counts_the_endpoints_of_each_family():
    checked = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 32000}
    state = node_with(web(WEB, WEB6, **checked))
    state.put_slice(ipv6_endpoints({"addresses": ["fd00:244::7"], "nodeName": "here"})[1], pytest.fail)
    state.sync_all(None)
    assert state.checked == {KEY: (32000, {IPV4: 0, IPV6: 1})}


def test_a_service_beyond_its_limit_keeps_endpoints_and_an_external_address_of_each_family():
    external = [*(f"198.51.100.{n}" for n in range(50)), "2001:db8::1"]
    parsed = parse_service(web(WEB, WEB6, externalIPs=external)[1])
    ipv4 = endpoints("web", *(f"10.244.0.{n}" for n in range(100)))
    ipv6 = ipv6_endpoints(*(f"fd00:244::{n}" for n in range(100)))
    backends = Backends({item["metadata"]["name"]: parse_slice(item, "here") for _, item in (ipv4, ipv6)})
    fitted = trim_to_limit(parsed, backends, 100)
    assert fitted.entries <= 100 and "2001:db8::1" in fitted.service.external_addresses
    assert all(len(fitted.backends.slices[name].endpoints) >= 10 for name in backends.slices)


@pytest.mark.parametrize(
    ("addresses", "mappings", "families"),
    [
        (["10.244.0.7/24"], [{"hostIP": ""}], [IPV4]),
        (["10.244.0.7/24"], [{"hostIP": HERE}], []),
        (["10.244.0.7/24", "fd00:244::7/64"], [{}], [IPV4, IPV6]),
        (["10.244.0.7/24", "fd00:244::7/64"], [{"HostIP": "0.0.0.0"}], [IPV4]),
        (["10.244.0.7/24", "fd00:244::7/64"], [{"hostIP": "::"}, {"hostIP": "192.0.2.1"}], [IPV4, IPV6]),
    ],
)
def test_host_ports_are_repaired_in_the_families_in_which_portmap_writes_rules(addresses, mappings, families):
    attachment = SimpleNamespace(result={"ips": [{"address": each} for each in addresses]}, port_mappings=mappings)
    assert [family for family in FAMILIES if has_rules(attachment, family)] == families


@on_jumping_clock
async def test_the_second_table_comes_and_goes_with_the_range_and_leaves_the_first_alone(host, api):
    api.add(web(WEB, WEB6), endpoints("web", "10.244.0.7"), ipv6_endpoints("fd00:244::7"))
    proxy = Proxy(api, api.events.append, "here", Nft(), PODS)
    async with settled(proxy.run()):
        assert list(host.nft.tables) == ["ip knarr"] and not proxy.has_rules(IPV6)
        proxy.set_cluster_cidr(BOTH_PODS)
        await settle()
        assert proxy.has_rules(IPV6)
        host.nft.execute("flush set ip6 knarr endpoints")
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert list(host.nft.elements("ip6 knarr", "endpoints").values()) == ["fd00:244::7 . 8080"]
        proxy.set_cluster_cidr(PODS)
        await settle()
        assert list(host.nft.tables) == ["ip knarr"] and not proxy.has_rules(IPV6)
    assert (host.nft.loads("ip knarr"), host.nft.loads("ip6 knarr")) == (1, 2)


@on_jumping_clock
async def test_ipv4_follows_its_changes_while_the_kernel_refuses_ipv6(host, api):
    host.nft.refuse = lambda script: "Not supported" if "ip6 knarr" in script else ""
    api.add(web(WEB, WEB6))
    proxy = Proxy(api, api.events.append, "here", Nft(), BOTH_PODS)
    async with settled(proxy.run()):
        api.add(endpoints("web", "10.244.0.7"))
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert host.nft.elements("ip knarr", "endpoints") and not proxy.has_rules(IPV6)
