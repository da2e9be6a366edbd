"""Goal: a node's network starts the tasks that its settings call for, repairs what others break, and steps back for
replacements. Method: all tasks run together against a fake API and kernel, in virtual time."""

import asyncio
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from knarr.client.resources import ENDPOINT_SLICES, NAMESPACES, SERVICE_CIDRS, SERVICES
from knarr.kits.tasks import TaskHealth, supervise
from knarr.network import node as node_module
from knarr.network.dns import LISTEN_PORTS, SPARE_ADDRESS
from knarr.network.linux.addresses import add_virtual
from knarr.network.linux.listeners import Socket
from knarr.network.node import NetworkConfig, NetworkError, NodeNetwork
from knarr.network.reconcile import CHECK_SECONDS
from knarr.network.remove import remove_network
from knarr.network.virtual.pool import VirtualConfig
from knarr.settings.declarations import Settings

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import endpoints, namespace, node, pod, policy, service
from tests.unit.network.fakes.host import Flow

DNS = "10.96.0.10"
DNS_PORTS = [{"port": 53, "protocol": "UDP"}]
KUBE_PROXY = "table ip kube-proxy"


@asynccontextmanager
async def started(host, api, **settings):
    """The node `here`, beside the node `near`. No task may fail."""
    (host.directory / "resolv.conf").write_text(f"nameserver {DNS}\nnameserver 192.0.2.53\n")
    (host.directory / "portmap").touch(0o755)
    own = node("here", "192.0.2.1", "10.244.0.0/24")
    api.add(own, node("near", "192.0.2.2", "10.244.1.0/24"))
    defaults = {"own_network": True, "dns_address": DNS, "api_address": "10.96.0.1", "settings": Settings()}
    config = NetworkConfig(
        node_name="here",
        bridge="knarr0",
        resolv_conf=host.directory / "resolv.conf",
        cni_dir=host.directory,
        cni_bin_dirs=(str(host.directory),),
        **defaults | settings,
    )
    state = SimpleNamespace(reports={}, health=TaskHealth(), host_ports={}, cidrs=["10.244.0.0/24"])
    state.network = NodeNetwork(
        config,
        api,
        record=api.events.append,
        pod_cidrs=lambda: state.cidrs,
        pods=lambda: host.pods,
        own_node=lambda: own[1],
        host_ports=lambda: state.host_ports,
        report=state.reports.__setitem__,
    )
    async with settled(supervise("network", state.network.run, health=state.health)):
        yield state
        assert not state.health.failures


def problems(state):
    return {part: message for part, message in state.reports.items() if message}


def install_network(host, plugin):
    (host.directory / "net.d").mkdir()
    (host.directory / "net.d" / "05-other.conf").write_text(json.dumps({"name": "other", "type": plugin}))


ALWAYS = {"kernel-settings", "node-addresses", "pod-ranges", "firewall", "service-proxy", "network-policies"}
ALWAYS |= {"connection-shares", "replacements", "nftables-cache"}
NAMES = {"cluster-dns", "dns-upstreams", "service-routes"}
BRIDGE = {"masquerading", "link-local", "pod-bridge", "host-ports"}
ROUTES = {"pod-routes", "pod-reachability", "forwarding-probe", "route-probe"}


@pytest.mark.parametrize(
    ("settings", "tasks", "tables"),
    [
        ({}, NAMES | BRIDGE | ROUTES, {"ip knarr", "ip knarr-dns", "inet knarr0"}),
        ({"dns_address": ""}, BRIDGE | ROUTES, {"ip knarr", "inet knarr0"}),
        ({"own_network": False}, NAMES, {"ip knarr", "ip knarr-dns"}),
        ({"settings": Settings(disable=("pod-network", "dns"))}, NAMES | BRIDGE, {"ip knarr"}),
        ({"settings": Settings(disable=("service-proxy",))}, NAMES | BRIDGE | ROUTES, {"ip knarr-dns", "inet knarr0"}),
    ],
)
@on_jumping_clock
async def test_the_settings_decide_what_runs(host, api, monkeypatch, settings, tasks, tables):
    names = []
    monkeypatch.setattr(node_module, "supervise", lambda name, *a, **k: names.append(name) or supervise(name, *a, **k))
    host.filter_rules = ["-P INPUT DROP"]
    api.add(namespace("kube-system"), namespace("shop"))
    async with started(host, api, **settings) as state:
        assert set(names) == ALWAYS | tasks
        assert host.nft.tables.keys() == tables | {"inet knarr-connections"}
        assert host.gateways() == ({"10.244.1.0/24": ("192.0.2.2", "eth0")} if tasks >= ROUTES else {})
        assert any("echo-request" in rule for rule in host.filter_rules) == (tasks >= ROUTES)
        assert host.sysctl("net/ipv4/ip_forward") == 1
        await asyncio.sleep(CHECK_SECONDS)
        assert ("dns" in state.reports) == (tasks >= NAMES)
        assert tasks < NAMES or not hasattr(host, "dns") or bool(host.dns.namespaces) == ("ip knarr-dns" in tables)


@on_jumping_clock
async def test_an_idle_node_runs_no_program_and_removal_leaves_nothing(host, api):
    host.iptables_version = "iptables v1.8.9 (nf_tables)"
    host.filter_rules = ["-P FORWARD DROP", "-N DOCKER-USER"]
    host.start_pod(pod("web", "10.244.0.7")[1])
    api.add(policy("all", {}))
    async with started(host, api, settings=Settings(pod_routing="vxlan")) as state:
        assert host.gateways()["10.244.1.0/24"] == ("10.244.1.0", "knarr-vxlan")
        assert list(host.nft.elements("ip knarr-tunnel", "nodes")) == ["192.0.2.1", "192.0.2.2"]
        await asyncio.sleep(2 * CHECK_SECONDS)
        before = len(host.commands), len(host.nft.scripts)
        add_virtual(host.links["eth0"].index, "192.0.2.100", 60)
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert (len(host.commands), len(host.nft.scripts)) == before and not problems(state)
        assert not host.nft.contexts
    for _ in range(2):
        remove_network()
        assert list(host.nft.tables) == ["inet knarr0"] and not host.nft.contexts
        assert list(host.links) == ["lo", "eth0", "knarr0", "veth-web"] and host.addresses("eth0") == {"192.0.2.1"}
        assert host.filter_rules == ["-P FORWARD DROP", "-N DOCKER-USER"]


@pytest.mark.parametrize(
    ("late", "waiting"), [("namespaces", "inet knarr0"), ("nodes", "ip knarr"), ("services", "ip knarr-dns")]
)
@on_jumping_clock
async def test_a_task_waits_for_the_list_without_which_it_would_do_harm(host, api, late, waiting):
    api.stalled.add(late)
    async with started(host, api) as state:
        assert waiting not in host.nft.tables and "dns" not in state.reports
        api.stalled.clear()
        await settle()
        assert waiting in host.nft.tables


@on_jumping_clock
async def test_an_added_pod_range_reaches_every_part_at_once(host, api):
    host.iptables_version = "iptables v1.8.9 (nf_tables)"
    host.filter_rules = ["-P FORWARD DROP"]
    api.add(node("new", "192.0.2.3", "10.245.0.0/24"), policy("all", {}))
    async with started(host, api) as state:
        api.add(
            namespace(
                "kube-system", annotations={"knarr.dev/pod-ranges": "10.245.0.0/16,10.0.0.0/7,10.1.0.0/255.255.0.0"}
            )
        )
        api.add(namespace("tenant", annotations={"knarr.dev/pod-ranges": "10.250.0.0/16"}))
        await settle()
        assert state.network.cluster_cidr == "10.244.0.0/15" and "10.245.0.0/24" in host.routes
        for table in ("ip knarr", "ip knarr-policies", "inet knarr0"):
            assert "10.244.0.0/15" in host.nft.tables[table].text
        assert any("10.244.0.0/15" in rule for rule in host.filter_rules)
    warning = dict(api.messages)["kube-system"]
    assert "larger than a /8" in warning and "is not written as 10.1.0.0/16" in warning


HEALTHY, STARTING = {"serving": True}, {"serving": False}
DRAINING, DEAD = HEALTHY | {"terminating": True}, STARTING | {"terminating": True}


@pytest.mark.parametrize(
    ("states", "answered", "others"),
    [
        ([DRAINING, HEALTHY, STARTING, DEAD], [1], [2]),
        ([DRAINING, STARTING], [0], [1]),
        ([DEAD, STARTING, STARTING], [1, 2], []),
        ([DEAD], [0], []),
    ],
)
@on_jumping_clock
async def test_a_compose_name_leads_to_the_healthiest_pods(host, api, states, answered, others):
    name = service("api", "None", publishNotReadyAddresses=True)
    name[1]["metadata"]["annotations"] = {"knarr.dev/healthy-first": "true"}
    pods = ({"addresses": [f"10.244.0.{n}"], "conditions": each} for n, each in enumerate(states))
    api.add(name, endpoints("api", *pods))
    async with started(host, api):
        numbers = [[int(address[-1]) for address, _, _ in group] for group in host.dns.records["api"]]
    assert numbers == [answered, others]


@on_jumping_clock
async def test_dns_gets_the_services_the_namespaces_and_its_clients(host, api):
    unready = {"addresses": ["10.244.0.8"], "conditions": {"ready": False}}
    api.add(namespace("shop"), service("web", "10.96.0.5"), endpoints("web", "10.244.0.7", unready))
    api.add(service("db", "None", publishNotReadyAddresses=True), endpoints("db", unready))
    api.add(service("mail", "", type="ExternalName", externalName="example.org"))
    host.start_pod(pod("shop/web", "10.244.0.7")[1])
    host.used_ports.add(LISTEN_PORTS[0])
    host.flows = [Flow(("10.244.0.7", 1), (DNS, 53), (DNS, 53))]
    async with started(host, api):
        ports = (("", "tcp", 8080),)
        assert host.dns.records == {
            "web": (("10.96.0.5",), [("", "tcp", 80)], [("10.244.0.7", "", ports)]),
            "db": ([("10.244.0.8", "", ports)],),
            "mail": ("example.org",),
        }
        assert (host.dns.namespaces, host.dns.clients) == ({"shop"}, {"10.244.0.7": "shop"})
        assert (host.dns.listening, host.dns.upstreams) == ([(DNS, LISTEN_PORTS[1])], [("192.0.2.53", 53)])
        assert f"{{ {DNS}, 10.244.0.0 }}" in host.nft.tables["ip knarr-dns"].text and not host.flows
        api.remove(SERVICES, "mail", "default")
        api.remove(NAMESPACES, "shop")
        await settle()
        assert host.dns.records.keys() == {"web", "db"} and not host.dns.namespaces


@on_jumping_clock
async def test_the_dns_link_is_restored_with_its_claim(host, api):
    host.add_link("knarr-dns", alias="node /data", flags=set())
    host.used_ports.update(LISTEN_PORTS[:-1])
    async with started(host, api):
        assert host.dns.listening == [(DNS, LISTEN_PORTS[-1])]
        for damage in ("link delete knarr-dns", "link set knarr-dns down", f"address delete {DNS}/32 dev knarr-dns"):
            host.ip(damage)
            await asyncio.sleep(CHECK_SECONDS)
            link = host.links["knarr-dns"]
            assert (link.alias, link.flags, host.addresses("knarr-dns")) == ("node /data", {"UP"}, {DNS})


@on_jumping_clock
async def test_dns_leaves_its_address_to_the_pods_of_kube_dns_while_they_are_ready(host, api):
    api.add(service("kube-system/kube-dns", DNS, DNS_PORTS))
    builtin = {"endpointslice.kubernetes.io/managed-by": "dns.knarr.dev"}
    api.add(endpoints("kube-system/kube-dns", "10.244.0.0", ports=DNS_PORTS, labels=builtin))
    async with started(host, api) as state:
        assert not host.nft.elements("ip knarr", "addresses")
        others = [
            Flow(("10.244.0.7", 1), ("10.96.0.9", 53), (DNS, LISTEN_PORTS[0])),
            Flow(("10.244.0.7", 2), (DNS, 53), ("10.244.0.9", 53)),
        ]
        host.flows = [*others, Flow(("10.244.0.7", 3), (DNS, 53), (DNS, LISTEN_PORTS[0]))]
        api.add(endpoints("kube-system/kube-dns", "10.244.0.9", ports=DNS_PORTS))
        await settle()
        assert "ip knarr-dns" not in host.nft.tables and not host.addresses("knarr-dns") and host.flows == others
        assert list(host.nft.elements("ip knarr", "endpoints").values()) == ["10.244.0.9 . 53"]
        await asyncio.sleep(2 * CHECK_SECONDS)
        host.nft.execute("table ip knarr-dns")  # A firewall has restored its saved rules.
        await asyncio.sleep(CHECK_SECONDS)
        assert "ip knarr-dns" not in host.nft.tables
        assert problems(state) == {"dns": "the endpoints of the Service kube-system/kube-dns answer the queries"}
        api.remove(ENDPOINT_SLICES, "kube-dns", "kube-system")
        await settle()
        assert "ip knarr-dns" in host.nft.tables and host.addresses("knarr-dns") == {DNS}


@on_jumping_clock
async def test_beside_kube_proxy_dns_listens_on_the_spare_address(host, api):
    async with started(host, api) as state:
        host.nft.execute(KUBE_PROXY)
        await asyncio.sleep(CHECK_SECONDS)
        assert problems(state) == {"service-proxy": "kube-proxy has rules in the nftables table kube-proxy"}
        assert host.addresses("knarr-dns") == {DNS, SPARE_ADDRESS}
        assert f"10.244.0.0, {DNS} }} meta l4proto {{ tcp, udp }} th dport 53 dnat to {SPARE_ADDRESS}:" in (
            host.nft.tables["ip knarr-dns"].text
        )
        host.nft.execute(f"delete {KUBE_PROXY}")
        await asyncio.sleep(CHECK_SECONDS)
        assert host.addresses("knarr-dns") == {DNS} and not problems(state)


@on_jumping_clock
async def test_parts_that_are_off_and_have_no_replacement_are_reported(host, api):
    api.add(policy("all", {}))
    async with started(host, api, settings=Settings(disable=("service-proxy", "network-policy"))) as state:
        await asyncio.sleep(CHECK_SECONDS)
        assert problems(state).keys() == {"service-proxy", "network-policy"}
        assert "ip knarr-policies" not in host.nft.tables and SPARE_ADDRESS in host.addresses()


@on_jumping_clock
async def test_policies_are_enforced_beside_calico_while_pods_are_on_the_bridge(host, api):
    install_network(host, "calico")
    host.add_link("cali1")
    host.start_pod(pod("web", "10.244.0.7")[1])
    api.add(policy("all", {}))
    async with started(host, api, settings=Settings(disable=("pod-network",))) as state:
        assert {"ip knarr-policies", "inet knarr0"} <= host.nft.tables.keys()
        assert problems(state) == {"network-policy": "Calico enforces NetworkPolicies"}
        host.pods.clear()
        host.ip("link delete knarr0")
        await asyncio.sleep(CHECK_SECONDS)
        assert not {"ip knarr-policies", "inet knarr0"} & host.nft.tables.keys()


@on_jumping_clock
async def test_a_starting_pod_gets_its_policies_its_limits_and_its_host_ports_at_once(host, api):
    host.add_link("cali1")  # left over, so it enforces nothing
    host.set_connection_usage(0, 1 << 20)
    host.tcp_listeners.append(("192.0.2.1", 22))
    api.add(policy("all", {}))
    async with started(host, api) as state:
        host.start_pod(item := pod("web", "10.244.0.7")[1], bridge="")
        await state.network.secure_pod("uid-web", new=True)
        assert list(host.nft.elements("ip knarr-policies", "ingress")) == list(host.dns.clients) == ["10.244.0.7"]
        state.host_ports = {Socket("", "tcp", 22): item}
        state.network.check_host_ports()
        await settle()
        assert list(host.nft.elements("inet knarr-connections", "pods")) == ["10.244.0.7"]
        assert list(host.nft.elements("ip knarr", "host_owned")) == ["192.0.2.1 . tcp . 22"]
        await asyncio.sleep(CHECK_SECONDS)
        assert "bypasses the host" in state.health.failures.pop("unenforced-policies").reason


@on_jumping_clock
async def test_a_range_that_arrives_during_a_repair_is_masqueraded_at_once(host, api, monkeypatch):
    configure = node_module.MasqueradeTable.configure
    repaired = asyncio.Event()

    def configure_late(table, cidrs):
        state.cidrs = ["10.244.0.0/24", "fd00::/64"]
        configure(table, cidrs)
        repaired.set()

    async with started(host, api) as state:
        monkeypatch.setattr(node_module.MasqueradeTable, "configure", configure_late)
        await repaired.wait()
        await asyncio.sleep(CHECK_SECONDS / 10)
        assert "ip6 saddr fd00::/64" in host.nft.tables["inet knarr0"].text


@on_jumping_clock
async def test_the_bridge_the_host_ports_and_masquerading_are_restored(host, api):
    host.start_pod(pod("web", "10.244.0.7")[1], ports=[8080])
    host.start_pod(pod("former", "10.244.9.7")[1])
    async with started(host, api) as state:
        host.ip("link delete knarr0")
        host.nft.execute("delete table inet knarr0")
        outside = ("198.51.100.1", 123)
        kept = [
            Flow(("10.244.0.7", 1), outside, outside),
            Flow(("192.0.2.1", 2), outside, outside, status=0),
            Flow(("10.244.0.7", 3), ("10.244.1.7", 1), ("10.244.1.7", 1), status=0),
        ]
        host.flows = [*kept, Flow(("10.244.0.7", 4), outside, outside, status=0)]
        await asyncio.sleep(CHECK_SECONDS)
        assert host.addresses("knarr0") == {"10.244.0.1"} and "portmap ADD web" in host.changes
        assert (
            "ip saddr 10.244.0.0/24 ip daddr != { 10.244.0.0/16, 224.0.0.0/4 }" in host.nft.tables["inet knarr0"].text
        )
        assert host.flows == kept
        state.cidrs = ["10.244.5.0/24", "fd00::/64"]
        await asyncio.sleep(CHECK_SECONDS)
        assert (
            "ip6 saddr fd00::/64 ip6 daddr != { fd00::/64, ff00::/8, fe80::/10 }" in host.nft.tables["inet knarr0"].text
        )
        assert f"{{ {DNS}, 10.244.5.0 }}" in host.nft.tables["ip knarr-dns"].text


@on_jumping_clock
async def test_only_a_host_without_a_default_route_gets_routes_to_the_services(host, api):
    api.add((SERVICE_CIDRS, {"metadata": {"name": "main"}, "spec": {"cidrs": ["10.96.0.0/16", "fd00::/112"]}}))
    host.set_route("0.0.0.0/0", ("192.0.2.254", 2, 3))
    async with started(host, api):
        assert not api.watched("servicecidrs")
        host.set_route("0.0.0.0/0", None)
        await asyncio.sleep(2 * CHECK_SECONDS)
        added = [each for each in host.changes if each.startswith("route replace")]
        assert added == ["route replace 10.96.0.0/16 dev knarr-dns src 192.0.2.1 metric 65535"]
        api.remove(SERVICE_CIDRS, "main")
        await settle()
        host.set_route("10.96.0.0/16", None)
        await asyncio.sleep(CHECK_SECONDS)
        assert "10.96.0.0/16" not in host.routes


@pytest.mark.parametrize("pool", [(), ("192.0.2.101",)])
@on_jumping_clock
async def test_virtual_addresses_are_guarded_and_those_of_another_pool_removed(host, api, monkeypatch, pool):
    members = []
    monkeypatch.setattr("knarr.network.virtual.node_task.PoolMember.run", lambda _: asyncio.sleep(0, members.append(1)))
    for last in (100, 101, 102):
        add_virtual(host.links["eth0"].index, f"192.0.2.{last}", 60)
    virtual = VirtualConfig("192.0.2.100", 6443, pool, host.directory, host.directory, list)
    async with started(host, api, virtual_addresses=virtual):
        assert host.addresses("eth0") == {"192.0.2.1", "192.0.2.100", *pool} and len(members) == len(pool)
        assert host.nft.elements("ip knarr", "virtual").keys() == {"192.0.2.100", *pool}
        assert list(host.nft.elements("ip knarr", "host_owned")) == ["192.0.2.100 . tcp . 6443"]


@on_jumping_clock
async def test_a_pod_with_an_ipv6_address_waits_for_the_rules_of_that_family(host, api):
    item = pod("web", "10.244.0.7")[1]
    item["status"]["podIPs"].append({"ip": "fd00::7"})
    for link in ("all", "default"):
        host.set_sysctl(f"net/ipv6/conf/{link}/disable_ipv6", 0)
    host.set_sysctl("net/bridge/bridge-nf-call-ip6tables", 0)
    async with started(host, api) as state:
        host.start_pod(item)
        with pytest.raises(NetworkError, match="the node's rules for IPv6 are not loaded yet"):
            await state.network.secure_pod(item["metadata"]["uid"])
        host.set_sysctl("net/ipv6/conf/all/disable_ipv6", 1)
        await state.network.secure_pod(item["metadata"]["uid"])


@on_jumping_clock
async def test_on_a_vpn_a_pod_waits_for_the_routes_that_reject(host, api):
    host.links["eth0"].flags.add("NOARP")
    host.start_pod(pod("web", "10.244.0.7")[1])
    api.stalled.add("nodes")
    async with started(host, api, dns_address="") as state:
        with pytest.raises(NetworkError, match="routes for the VPN"):
            await state.network.secure_pod(host.pods[0].pod["metadata"]["uid"])
