"""Goal: no object keeps proxy, DNS, routes or policies from serving the others. Method: generated objects, including
values that only the API's lenient fields accept, are given to each task beside a good one. A real kernel takes the
result, in an empty network namespace."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from knarr.client.errors import ApiError
from knarr.client.events import Event
from knarr.kits.objects import Object
from knarr.kits.system import netns
from knarr.network.attachments import LocalPod, LocalPods
from knarr.network.dns import ClusterDns
from knarr.network.elements import BalancingChain, DesiredState, Elements
from knarr.network.family import IPV4
from knarr.network.nft import Nft, ServiceTable
from knarr.network.pod_routes.node_watch import PodRoutes
from knarr.network.policy import enforcer as enforcement
from knarr.network.policy import peer_watches
from knarr.network.policy.enforcer import Enforcer, NetworkError
from knarr.network.service_proxy.health import HealthPorts
from knarr.network.service_proxy.proxy import Proxy
from knarr.network.services import SERVICE_NAME
from knarr.network.watches import Watch

from tests.support.hosts import ip

PODS = "10.244.0.0/16"
BOTH_PODS = f"{PODS},fd00:244::/56"
SYNTAX = "1.1.1.1 }\nflush ruleset\n#"
MANY_ADDRESSES = [f"10.{n // 250}.{n % 250}.1" for n in range(1000)]
MANY_ENDPOINTS = [{"addresses": [address]} for address in MANY_ADDRESSES]
MANY_PORTS = [{"name": f"p{n}", "port": n} for n in range(1, 2000)]
generated = settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))


def fields(optional: dict[str, Any] | None = None, **required: Any) -> st.SearchStrategy[Object]:
    return st.fixed_dictionaries(required, optional=optional)


def some(strategy: st.SearchStrategy[Any]) -> st.SearchStrategy[list[Any]]:
    return st.lists(strategy, min_size=1, max_size=3)


ODD = ["010.244.9.008", "::ffff:10.244.9.0", "10.96.0.5", "0.0.0.0", "0.1.2.3", "255.255.255.255", "192.0.2.255"]
ODD += ["::", "::1", "::1.2.3.4", "FD00:0::", "fd00:96::6", "fe80::1", "fe80::1%eth0", "ff02::1", "a:b:c:d:e:f::"]
addresses = st.sampled_from([*ODD, "224.0.0.1", "", "db.invalid", SYNTAX]) | st.ip_addresses().map(str)
ranges = st.builds("{}/{}".format, addresses, st.sampled_from(["0", "1", "08", "24", "32", "120"]))
numbers = st.sampled_from([80, 65535, 70000, 0, -1])
protocols = st.sampled_from(["TCP", "UDP", "SCTP", SYNTAX])
names = st.sampled_from(["", "http", SYNTAX])
ports = some(fields({"protocol": protocols, "name": names, "nodePort": numbers}, port=numbers))
local = st.just("Local")
service_specs = fields(
    {
        "externalIPs": some(addresses),
        "loadBalancerSourceRanges": some(ranges),
        "externalName": names,
        "externalTrafficPolicy": local,
        "internalTrafficPolicy": local,
        "sessionAffinity": st.just("ClientIP"),
    },
    type=st.sampled_from(["ClusterIP", "LoadBalancer", "ExternalName"]),
    clusterIPs=st.sampled_from([["None"], ["010.96.0.6"], ["fd00:96::6"], ["fd00:96::6", "10.96.0.6"]]),
    ports=ports,
)
slices = fields(
    addressType=st.sampled_from(["IPv4", "IPv6", "FQDN"]),
    endpoints=some(fields({"hostname": names, "nodeName": st.just("here")}, addresses=some(addresses))),
)
policy_rules = fields(
    {
        "from": some(fields(ipBlock=fields({"except": some(ranges)}, cidr=ranges)) | fields(podSelector=fields())),
        "ports": some(fields({"protocol": protocols, "port": numbers | names, "endPort": numbers})),
    }
)


@pytest.fixture(autouse=True)
def nft(core_threads: None, caplog: pytest.LogCaptureFixture) -> Iterator[Nft]:
    with netns.inside_new_namespace():
        ip("link", "add", "eth0", "up", "type", "bridge")
        ip("address", "add", "192.0.2.1/24", "dev", "eth0")
        made = Nft()
        yield made
        made.close()
    assert [record.exc_text for record in caplog.get_records("call") if record.exc_info] == []


def item(name: str, namespace: str = "d", **content: Any) -> Object:
    meta = {"namespace": namespace, "name": name, "uid": name, "resourceVersion": "1", "labels": {SERVICE_NAME: name}}
    return {"metadata": meta, **content}


def deliver(watch: Watch, *items: Object) -> None:
    watch.sink.page(json.dumps({"items": items}).encode())
    watch.informer.synced.set()


class PodServer:
    """Lists the pod that a selector names, while it is `up`. Its watches stay silent."""

    def __init__(self, *pods: Object) -> None:
        self.pods, self.lists, self.up = pods, list[tuple[str, str]](), asyncio.Event()
        self.up.set()

    async def request(self, _method: str, path: str, params: dict[str, str], **_options: object) -> bytes:
        self.lists.append((path, params.get("labelSelector", "")))
        await self.up.wait()
        pods = [pod for pod in self.pods if params.get("labelSelector") == f"{SERVICE_NAME}={pod['metadata']['name']}"]
        return json.dumps({"metadata": {"resourceVersion": "1"}, "items": pods}).encode()

    async def stream(self, *_arguments: object, **_options: object) -> AsyncIterator[bytes]:
        yield await asyncio.Future()


def proxy_beside_a_good_service(nft: Nft, service: Object, endpoints: Object) -> list[Event]:
    events: list[Event] = []
    dns = ClusterDns("cluster.local", Path(), "10.96.0.10", nft)
    proxy = Proxy(Mock(), events.append, "here", nft, BOTH_PODS, dns)
    deliver(proxy.services, item("bad", **service))
    deliver(proxy.slices, item("bad", **endpoints))
    proxy.state.sync_all(dns)
    deliver(proxy.services, item("good", spec={"clusterIP": "10.96.0.5", "ports": [{"port": 80}]}))
    deliver(proxy.slices, item("good", ports=[{"port": 8080}], endpoints=[{"addresses": ["10.244.0.2"]}]))
    asyncio.run(proxy.step(HealthPorts()))
    assert "10.96.0.5 . tcp . 80 : goto of_1" in nft.run("list map ip knarr services")
    assert "10.244.0.2 . 8080" in nft.run("list map ip knarr endpoints")
    assert "10.96.0.5 " not in nft.run("list map ip knarr guarded")
    return events


@generated
@given(service_specs, some(fields(ip=addresses)), slices, numbers)
def test_any_service_leaves_the_others_working(
    nft: Nft, spec: Object, ingress: list[Object], endpoints: Object, target: int
) -> None:
    service = {"spec": spec, "status": {"loadBalancer": {"ingress": ingress}}}
    targets = [port | {"port": target} for port in spec["ports"]]
    events = proxy_beside_a_good_service(nft, service, endpoints | {"ports": targets})
    assert {event.regarding["name"] for event in events} <= {"bad"}


@pytest.mark.parametrize(
    ("spec", "endpoints", "kind", "message"),
    [
        ({"externalIPs": ["10.96.0.05"]}, {}, "Service", "10.96.0.5 is another Service's cluster IP"),
        ({"externalIPs": MANY_ADDRESSES}, {"endpoints": MANY_ENDPOINTS}, "Service", "its external addresses"),
        ({"ports": MANY_PORTS}, {"endpoints": MANY_ENDPOINTS, "ports": MANY_PORTS}, "Service", "endpoints are ignored"),
        ({"clusterIP": "None"}, {"endpoints": MANY_ENDPOINTS, "ports": MANY_PORTS}, "Service", "endpoints are ignored"),
        ({}, {"ports": [{"port": 70000}]}, "EndpointSlice", "70000 is not a port number"),
        ({"clusterIP": "None"}, {"addressType": "FQDN"}, "EndpointSlice", "address type FQDN are ignored"),
    ],
)
def test_an_unusable_value_gets_an_event(
    nft: Nft, spec: Object, endpoints: Object, kind: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.network.service_proxy.service_state.ENTRIES_MAX", 1000)
    (event,) = proxy_beside_a_good_service(
        nft,
        {"spec": {"clusterIP": "10.96.0.6", "ports": [{"port": 80}], **spec}},
        {"ports": [{"port": 80}], "endpoints": [{"addresses": ["10.244.0.3"]}], **endpoints},
    )
    assert (event.type, event.regarding["kind"], event.regarding["name"]) == ("Warning", kind, "bad")
    assert message in event.message


@generated
@given(addresses, ranges | st.just("10.244.9.0/24"))
def test_any_node_leaves_the_routes_to_the_others(address: str, cidr: str) -> None:
    routes = PodRoutes(Mock(), Mock(), "here", PODS, always_tunnel=False, tables=Nft(), bridge="knarr0")
    nodes = [("here", "192.0.2.1", "10.244.1.0/24"), ("bad", address, cidr), ("good", "192.0.2.2", "10.244.2.0/24")]
    for name, internal, pods in nodes:
        status = {"addresses": [{"type": "InternalIP", "address": internal}]}
        deliver(routes.nodes, item(name, "", spec={"podCIDR": pods}, status=status))
    ip("route", "flush", "proto", "107")
    asyncio.run(routes.step())
    listed = ip("route", "show", "proto", "107")
    assert "10.244.2.0/24 via 192.0.2.2" in listed
    assert all(line.startswith("10.244.") for line in listed.splitlines())


@generated
@given(policy_rules, addresses, fields(name=names, protocol=protocols, containerPort=numbers))
def test_any_policy_isolates_its_pods(nft: Nft, rule: Object, address: str, port: Object) -> None:
    enforcer = Enforcer(PodServer(), Mock(), "here", nft, PODS, LocalPods(list, Path()))
    deliver(enforcer.namespaces)
    for name, own in (("bad", address), ("good", "10.244.0.2")):
        spec = {"nodeName": "here", "containers": [{"ports": [port]}]}
        deliver(enforcer.pods, item(name, spec=spec, status={"podIPs": [{"ip": own}, {"ip": f"fd00::{len(name)}"}]}))
    deliver(enforcer.policies, item("bad", spec={"ingress": [rule]}), item("good", spec={"policyTypes": ["Egress"]}))
    asyncio.run(enforcer.step())
    for direction in ("ingress", "egress"):
        assert "10.244.0.2 : jump allow_" in nft.run(f"list map ip knarr-policies {direction}")
        assert "fd00::4 : jump allow_" in nft.run(f"list map ip6 knarr-policies {direction}")


async def test_peers_are_watched_while_a_policy_of_a_local_pod_names_them(
    nft: Nft, monkeypatch: pytest.MonkeyPatch
) -> None:
    def allowing(name: str) -> Object:
        return item(name, spec={"ingress": [{"from": [{"podSelector": {"matchLabels": {SERVICE_NAME: name}}}]}]})

    def table() -> str:
        return nft.run("list table ip knarr-policies")

    server = PodServer(*(item(f"p{n}", status={"podIPs": [{"ip": f"10.244.{n}.2"}]}) for n in (7, 8)))
    local = [LocalPod(item("own", spec={}), "sandbox", ("10.244.0.2",))]
    enforcer = Enforcer(server, Mock(), "here", nft, PODS, LocalPods(lambda: local, Path()))
    deliver(enforcer.namespaces)
    deliver(enforcer.pods)
    deliver(enforcer.policies, allowing("p7"))
    await enforcer.step()
    assert server.lists == [("/api/v1/namespaces/d/pods", f"{SERVICE_NAME}=p7")]
    assert "10.244.7.2" in table() and "10.244.8.2" not in table(), "the first rules have their peers"

    monkeypatch.setattr(peer_watches, "LIST_SECONDS_MAX", 0.0)
    server.up.clear()
    deliver(enforcer.policies, allowing("p8"))
    await enforcer.step()
    assert table().count("set pods_") == 2 and "10.244.8.2" not in table(), "unknown peers are not allowed"
    server.up.set()
    while enforcer.peers.unsynced_scopes():  # noqa: ASYNC110 - only the informer's task has to run
        await asyncio.sleep(0)
    await enforcer.step()
    assert "10.244.8.2" in table()

    monkeypatch.setattr(peer_watches, "UNUSED_SECONDS_MAX", 0.0)
    local.clear()
    await enforcer.step()
    assert not enforcer.peers.scopes and "10.244.7.2" not in table()


@pytest.mark.parametrize(("code", "stays"), [(429, False), (403, False), (503, True), (0, True)])
async def test_peers_are_not_allowed_while_the_server_rejects_their_watch(
    nft: Nft, monkeypatch: pytest.MonkeyPatch, code: int, stays: bool
) -> None:
    async def is_allowed_after(error: ApiError | None) -> bool:
        running.watch.informer.error = error
        running.watch.informer.failures += 1
        await enforcer.step()
        return "10.244.7.2" in nft.run("list table ip knarr-policies")

    monkeypatch.setattr("knarr.network.watches.REJECTED_SECONDS_MAX", 0.0)
    server = PodServer(item("peer", status={"podIPs": [{"ip": "10.244.7.2"}]}))
    local = [LocalPod(item("own", spec={}), "sandbox", ("10.244.0.2",))]
    enforcer = Enforcer(server, Mock(), "here", nft, PODS, LocalPods(lambda: local, Path()))
    deliver(enforcer.namespaces)
    deliver(enforcer.pods)
    rule = {"from": [{"podSelector": {"matchLabels": {SERVICE_NAME: "peer"}}}]}
    deliver(enforcer.policies, item("db", spec={"ingress": [rule]}))
    await enforcer.step()
    (running,) = enforcer.peers._running.values()
    assert await is_allowed_after(Mock(code=code)), "one rejection after an outage changes nothing"
    assert await is_allowed_after(Mock(code=code)) == stays
    assert await is_allowed_after(Mock(code=0)) == stays, "an outage does not bring lost peers back"
    assert await is_allowed_after(None)
    enforcer.peers.pause()


def test_a_pod_does_not_start_while_the_policies_are_unknown(nft: Nft, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(enforcement, "SECURE_SECONDS_MAX", 0.01)
    pods = LocalPods(lambda: [LocalPod(item("new", spec={}), "sandbox", ("10.244.0.2",))], Path())
    with pytest.raises(NetworkError, match="the API server has not listed the networkpolicies"):
        asyncio.run(Enforcer(Mock(), Mock(), "here", nft, PODS, pods).secure_pod("new"))


async def test_a_new_pod_waits_for_a_policy_that_the_watch_has_not_received(
    nft: Nft, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(enforcement, "SECURE_SECONDS_MAX", 0.05)
    pods, client = LocalPods(lambda: [LocalPod(item("new", spec={}), "sandbox", ("10.244.0.2",))], Path()), AsyncMock()
    enforcer = Enforcer(client, Mock(), "here", nft, PODS, pods)
    deliver(enforcer.policies)
    client.list.return_value = {"items": []}
    await enforcer.secure_pod("new", new=True)
    client.list.return_value = {"items": [item("closed")]}
    with pytest.raises(NetworkError, match="has not received the policy closed"):
        await enforcer.secure_pod("new", new=True)
    await enforcer.secure_pod("new")  # a restart does not depend on the API server


def test_policies_apply_to_another_runtimes_network_unless_it_enforces_them(nft: Nft) -> None:
    pods = LocalPods(lambda: [LocalPod(item("new", spec={}), "sandbox", ("10.88.0.2",))], Path())
    enforcer = Enforcer(Mock(), Mock(), "here", nft, PODS, pods, own_network=lambda: False)
    deliver(enforcer.namespaces)
    deliver(enforcer.pods)
    deliver(enforcer.policies, item("closed"))
    asyncio.run(enforcer.step())
    assert "10.88.0.2 : jump allow_" in nft.run("list map ip knarr-policies ingress")
    ip("link", "add", "cilium_host", "type", "bridge")
    asyncio.run(enforcer.step())
    assert "knarr" not in nft.run("list ruleset")


def test_a_saved_table_of_deleted_policies_is_removed_again(nft: Nft) -> None:
    enforcer = Enforcer(Mock(), Mock(), "here", nft, PODS, LocalPods(list, Path()))
    asyncio.run(enforcer.step())
    nft.run("add table ip knarr-policies; add table bridge knarr-policies")
    asyncio.run(enforcer.step())
    assert "knarr" not in nft.run("list ruleset")


@pytest.mark.parametrize("protocol", ["TCP", "UDP"])
async def test_the_proxy_leaves_a_port_to_a_program_that_starts_later(nft: Nft, protocol: str) -> None:
    proxy = Proxy(Mock(), Mock(), "here", nft, PODS)
    spec = {"externalIPs": ["192.0.2.1"], "ports": [{"port": 61820, "protocol": protocol}]}
    deliver(proxy.services, item("web", spec=spec))
    await proxy.step(HealthPorts())
    assert "61820" in nft.run("list set ip knarr refused")
    with socket.socket(type=socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM) as program:
        program.bind(("", 61820))
        if protocol == "TCP":
            program.listen()
        proxy.rescan()
        await proxy.step(HealthPorts())
    assert "61820" not in nft.run("list set ip knarr refused")


async def test_unused_chains_go_without_ending_the_affinity_of_other_namespaces(
    nft: Nft, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.network.nft.SPARE_NAMES_MAX", -1)
    proxy = Proxy(Mock(), Mock(), "here", nft, PODS)
    for n, namespace in enumerate(("stays", "0-goes")):
        spec = {"clusterIP": f"10.96.0.{n}", "ports": [{"port": 80}], "sessionAffinity": "ClientIP"}
        deliver(proxy.services, item("web", namespace, spec=spec))
        deliver(proxy.slices, item("web", namespace, ports=[{"port": 80}], endpoints=MANY_ENDPOINTS[:1]))
    await proxy.step(HealthPorts())
    before = nft.run("list table ip knarr")
    assert "map affinity_0-goes" in before and before.count("size 65535") == 2
    monkeypatch.setattr(proxy.tables[IPV4], "base", lambda: pytest.fail("the table was replaced"))
    proxy.state.remove_service(("0-goes", "web"))
    await proxy.step(HealthPorts())
    assert "0-goes" not in nft.run("list table ip knarr")


async def test_a_small_table_keeps_few_unused_chains(nft: Nft) -> None:
    """libnftables reads all chains for each transaction, so unused ones make every change dearer."""
    table, desired = ServiceTable(nft, PODS), DesiredState()
    for count in range(1, 120):
        desired.put((), Elements(chains={BalancingChain(count)}))
        await table.follow(desired)
    assert nft.run("list table ip knarr").count("chain of_") < 60
