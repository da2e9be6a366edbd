"""The lists in Services, EndpointSlices and NetworkPolicies, and the number of their changes.

The work goes from the bytes of a list to the kernel's tables and the DNS server's index, so it needs root.
"""

import asyncio
import json
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from knarr.kits.objects import Object
from knarr.network.dns import ClusterDns
from knarr.network.nft import Nft, ServiceTable
from knarr.network.policy import policy_state
from knarr.network.policy.policies import RULES_MAX
from knarr.network.policy.policy_state import NAMESPACE_SETS_MAX
from knarr.network.policy.table import PolicyTable
from knarr.network.service_proxy import service_state
from knarr.network.service_proxy.service_limits import ENTRIES_MAX
from knarr.network.services import EXTERNAL_IPS_MAX, SERVICE_NAME, SOURCE_RANGES_MAX
from knarr.network.values import ignore_warning

from bench.limits.node import NodeShape

NODE, PODS = "here", "10.244.0.0/16"
Rounds = Iterable[list[Object]]
"""The objects that arrive before each update of the kernel."""


def shape(items_max: int, rounds: Callable[[int], Rounds]) -> NodeShape:
    def prepare(items: int, directory: Path) -> Callable[[], object]:
        texts, nft = [list(map(json.dumps, objects)) for objects in rounds(items)], Nft()
        nft.run("list tables")  # loads the library
        return lambda: asyncio.run(apply(texts, nft, directory))

    return NodeShape(items_max, prepare)


async def apply(rounds: list[list[str]], nft: Nft, directory: Path) -> None:
    services, service_table = service_state.ServiceState(NODE), ServiceTable(nft, PODS)
    policies, policy_table = policy_state.PolicyState(NODE), PolicyTable(nft, PODS)
    dns = ClusterDns("cluster.local", directory, "10.96.0.10", nft)
    handlers = {
        "Service": services.put_service,
        "EndpointSlice": services.put_slice,
        "NetworkPolicy": policies.put_policy,
        "Pod": policies.put_pod,
    }
    for texts in rounds:
        for each in map(json.loads, texts):
            handlers[each["kind"]](each, ignore_warning)
        if services.services:
            await service_table.follow(services.sync_all(dns))
        else:
            await policy_table.follow(policies.sync_all())


def addresses(first: str, count: int) -> list[str]:
    """Every other one, so that they do not merge into ranges."""
    return [str(IPv4Address(first) + 2 * n) for n in range(count)]


def ranges(count: int) -> list[str]:
    return [f"{each}/32" for each in addresses("198.18.0.0", count)]


def ports(count: int, **more: Any) -> list[Object]:
    return [{"name": f"p{n}", "port": n + 1, **more} for n in range(count)]


def item(kind: str, name: object, labels: Object | None = None, **content: Any) -> Object:
    return {"kind": kind, "metadata": {"namespace": "d", "name": str(name), "labels": labels}, **content}


def service(number: int = 0, balancers: int = 0, **spec: Any) -> Object:
    kind = "LoadBalancer" if balancers else "ClusterIP"
    spec = {"type": kind, "clusterIP": str(IPv4Address("10.96.1.0") + number), "ports": ports(1), **spec}
    ingress = [{"ip": each} for each in addresses("198.19.0.0", balancers)]
    return item("Service", number, spec=spec, status={"loadBalancer": {"ingress": ingress}})


def slices(
    count: int = 1, listed: list[Object] | None = None, owner: int = 0, size: int = 1000, **endpoint: Any
) -> list[Object]:
    """So many endpoints, in slices of this size."""
    endpoints = [{"addresses": [each], **endpoint} for each in addresses("10.244.0.0", count)]
    labels, listed = {SERVICE_NAME: str(owner)}, listed or ports(1)
    return [
        item("EndpointSlice", f"{owner}-{at}", labels, ports=listed, endpoints=endpoints[at : at + size])
        for at in range(0, count, size)
    ]


def of_service(items_max: int, spec: Callable[[int], Object]) -> NodeShape:
    return shape(items_max, lambda n: [[service(**spec(n)), *slices(1, spec(n).get("ports"))]])


def of_slices(items_max: int, objects: Callable[[int], list[Object]]) -> NodeShape:
    return shape(items_max, lambda n: [[service(), *objects(n)]])


def many_services(count: int, spec: Callable[[int], Object]) -> Rounds:
    return [[each for n in range(count) for each in (service(n, **spec(n)), *slices(owner=n))]]


def affinity(seconds: int) -> Object:
    return {"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": seconds + 1}}}


def replaced_elements(count: int) -> Rounds:
    """The second version changes every element."""
    for protocol in ("TCP", "UDP"):
        listed = ports(count // 500, protocol=protocol)
        yield [service(ports=listed), *slices(475, listed)]


def pods(count: int, node: str = NODE, labels: Object | None = None, named_ports: int = 1) -> list[Object]:
    spec = {"nodeName": node, "containers": [{"ports": ports(named_ports, containerPort=80)}]}
    return [
        item("Pod", each, labels or {"n": str(n)}, spec=spec, status={"podIPs": [{"ip": each}]})
        for n, each in enumerate(addresses("10.244.0.0" if node == NODE else "10.244.0.1", count))
    ]


def policy(rules: list[Object], name: object = "p", selector: Object | None = None) -> Object:
    """With the same rules in both directions."""
    egress = [{"to": rule.get("from"), "ports": rule.get("ports")} for rule in rules]
    spec = {"podSelector": selector, "policyTypes": ["Ingress", "Egress"], "ingress": rules, "egress": egress}
    return item("NetworkPolicy", name, spec=spec)


def of_rules(items_max: int, rules: Callable[[int], list[Object]]) -> NodeShape:
    return shape(items_max, lambda n: [[*pods(10), policy(rules(n))]])


def of_selector(items_max: int, selector: Callable[[int], Object]) -> NodeShape:
    return shape(items_max, lambda n: [[*pods(100), policy([], selector=selector(n))]])


def absent(numbers: Iterable[int]) -> Object:
    return {"matchExpressions": [{"key": f"x{n}", "operator": "DoesNotExist"} for n in numbers]}


def from_all(selectors: int) -> list[Object]:
    return [{"from": [{"podSelector": absent([n])} for n in range(selectors)]}]


def blocks(count: int) -> list[Object]:
    return [{"ipBlock": {"cidr": each}} for each in ranges(count)]


def labels(count: int) -> Object:
    return {f"k{n}": "v" for n in range(count)}


def hints(count: int) -> Object:
    return {kind: [{"name": f"n{n}"} for n in range(count)] for kind in ("forZones", "forNodes")}


SHAPES = {
    "Service ports": of_service(9000, lambda n: {"ports": ports(n)}),
    "Service ports beyond the limit": of_service(25_000, lambda n: {"ports": ports(n)}),
    "Service node ports": of_service(
        2768, lambda n: {"ports": [p | {"nodePort": 29999 + p["port"]} for p in ports(n)]}
    ),
    "Service externalIPs, with 1,000 ports": of_service(
        EXTERNAL_IPS_MAX, lambda n: {"externalIPs": addresses("198.18.0.0", n), "ports": ports(1000)}
    ),
    "Service load balancer addresses": of_service(9000, lambda n: {"balancers": n}),
    "Service source ranges and ports": of_service(
        SOURCE_RANGES_MAX, lambda n: {"balancers": 1, "loadBalancerSourceRanges": ranges(n), "ports": ports(n // 10)}
    ),
    "Service entries that all change": shape(ENTRIES_MAX, replaced_elements),
    "Services with one external IP": shape(3000, lambda n: many_services(n, lambda _: {"externalIPs": ["192.0.2.1"]})),
    "Services with different affinities": shape(1500, lambda n: many_services(n, affinity)),
    "Service changes": shape(1000, lambda n: ([service(**affinity(each)), *slices()] for each in range(n))),
    "EndpointSlice endpoints": of_slices(ENTRIES_MAX // 2, slices),
    "EndpointSlice ports": of_slices(20_000, lambda n: slices(1000, ports(n))),
    "EndpointSlice addresses": of_slices(100, lambda n: slices(500, addresses=addresses("10.244.0.0", n))),
    "EndpointSlice hints": of_slices(8, lambda n: slices(1000, hints=hints(n))),
    "EndpointSlices and Service ports": shape(5000, lambda n: [[service(ports=ports(n)), *slices(n, size=1)]]),
    "EndpointSlice changes": shape(1000, lambda n: ([service(), *slices(10 + each % 2)] for each in range(n))),
    "NetworkPolicy rules": of_rules(
        RULES_MAX, lambda n: [{"ports": [port | {"endPort": 60_000}]} for port in ports(n)]
    ),
    "NetworkPolicy rules with lists": of_rules(
        RULES_MAX // 21, lambda n: [{"from": blocks(2), "ports": [port, {"port": 60_000}]} for port in ports(n)]
    ),
    "NetworkPolicy selectors": of_rules(NAMESPACE_SETS_MAX, from_all),
    "NetworkPolicy ipBlocks": of_rules(20_000, lambda n: [{"from": blocks(n)}]),
    "NetworkPolicy ipBlocks times named ports": of_rules(
        RULES_MAX, lambda n: [{"from": blocks(n), "ports": [{"port": port["name"]} for port in ports(14)]}]
    ),
    "NetworkPolicy exceptions": of_rules(
        40_000, lambda n: [{"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ranges(n)}}]}]
    ),
    "NetworkPolicy ports": of_rules(30_000, lambda n: [{"ports": [{"port": 2 * each + 1} for each in range(n)]}]),
    "NetworkPolicy named ports": of_rules(
        NAMESPACE_SETS_MAX, lambda n: [{"ports": [{"port": port["name"]} for port in ports(n)]}]
    ),
    "NetworkPolicy matchLabels": of_selector(100_000, lambda n: {"matchLabels": labels(n)}),
    "NetworkPolicy matchExpressions": of_selector(30_000, lambda n: absent(range(n))),
    "NetworkPolicy values": of_selector(
        150_000, lambda n: {"matchExpressions": [{"key": "n", "operator": "NotIn", "values": list(labels(n))}]}
    ),
    "NetworkPolicy peers": shape(10_000, lambda n: [[*pods(1), policy(from_all(2))], pods(n, "there")]),
    "NetworkPolicy selectors and peers": shape(1000, lambda n: [[*pods(1), policy(from_all(n))], pods(n, "there")]),
    "NetworkPolicy peer's labels and ports": shape(
        20_000, lambda n: [[*pods(1, labels=labels(n), named_ports=n), policy(from_all(n // 100))]]
    ),
    "NetworkPolicies": shape(3000, lambda n: [[*pods(10), *(policy([{"ports": [p]}], p["name"]) for p in ports(n))]]),
    "NetworkPolicy changes": shape(1000, lambda n: ([*pods(1), policy([{"ports": [port]}])] for port in ports(n))),
}
