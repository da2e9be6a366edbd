"""Services and their endpoints as values: the fields that determine where packets and names lead.

Source: Kubernetes' Service and EndpointSlice API, kube-proxy (`pkg/proxy/servicechangetracker.go`,
`topology.go`).
"""

import sys
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from knarr.conventions.service_names import is_healthy_first, underscore_name
from knarr.kits.objects import Object
from knarr.network.balancer_status import matches_record, recorded_ports
from knarr.network.family import FAMILIES, IPV4, IPV6, Family, family_of
from knarr.network.values import (
    Warn,
    canonical_address,
    ignore_warning,
    parse_each,
    parse_network,
    parse_port,
    parse_protocol,
)
from knarr.network.virtual.pool import parse_assignment

Key = tuple[str, str]
SERVICE_NAME = "kubernetes.io/service-name"
HEADLESS_LABEL = "service.kubernetes.io/headless"
MANAGED_BY_LABEL, DNS_MANAGER = "endpointslice.kubernetes.io/managed-by", "dns.knarr.dev"
PROXY_NAME_LABEL = "service.kubernetes.io/service-proxy-name"
SOURCE_RANGES_ANNOTATION = "service.beta.kubernetes.io/load-balancer-source-ranges"
AFFINITY_SECONDS = 10800
EXTERNAL_IPS_MAX = 1000
SOURCE_RANGES_MAX = 10_000
NO_ADDRESSES: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class ServicePort:
    name: str
    protocol: str  # tcp, udp or sctp
    port: int
    node_port: int = 0  # 0 for none


@dataclass(frozen=True, slots=True)
class Service:
    """The relevant fields of a Service. A headless one has no addresses."""

    namespace: str
    name: str
    cluster_addresses: tuple[str, ...] = ()
    external_addresses: tuple[str, ...] = ()
    ports: tuple[ServicePort, ...] = ()
    headless: bool = False
    external_name: str = ""
    affinity_seconds: int = 0
    internal_local: bool = False
    external_local: bool = False
    publish_not_ready: bool = False
    proxied: bool = True
    balanced: bool = False  # the nodes are the Service's load balancer
    sources: tuple[str, ...] = ()  # loadBalancerSourceRanges
    guarded: tuple[str, ...] = ()  # the addresses to which the source ranges apply
    health_port: int = 0  # healthCheckNodePort, or 0
    balancers: frozenset[str] = NO_ADDRESSES  # the external addresses from the Service's status
    granted: frozenset[tuple[str, int]] | None = None  # the ports in the Service's status; None allows all
    created: str = ""
    virtual: tuple[str, ...] = ()  # the Service's addresses from the pool, at most one of each family
    candidates: tuple[tuple[str, ...], ...] = ()  # for each virtual address, the nodes that may hold it
    kept: tuple[tuple[str, str, int], ...] = ()  # see kept_sockets
    underscore_name: str = ""
    is_healthy_first: bool = False

    @property
    def key(self) -> Key:
        return self.namespace, self.name

    @property
    def has_rules(self) -> bool:
        return self.proxied and not self.headless and not self.external_name

    @property
    def families(self) -> tuple[Family, ...]:
        """The families of the Service's cluster IPs.

        As in kube-proxy, the Service's node ports and external addresses work only in these families.
        """
        return tuple(map(family_of, self.cluster_addresses)) or (IPV4,)

    def addresses_for(self, port: ServicePort) -> list[str]:
        """Return the external addresses on which the Service claims this port."""
        withheld = () if self.granted is None or (port.protocol, port.port) in self.granted else self.balancers
        return [each for each in self.external_addresses if each in self.virtual or each not in withheld]

    def with_external(self, addresses: Iterable[str]) -> Service:
        """A copy with only the given external addresses."""
        kept = dict.fromkeys(addresses)
        return replace(self, external_addresses=tuple(kept), guarded=tuple(a for a in self.guarded if a in kept))


class Endpoint(NamedTuple):
    """One endpoint address of a Service.

    This is a NamedTuple because creating and comparing tuples is several times faster than with a dataclass.
    """

    address: str
    hostname: str = ""
    ready: bool = True
    serving: bool = True
    terminating: bool = False
    local: bool = False  # the endpoint is on this node
    zones: tuple[str, ...] = ()  # the zones in the endpoint's topology hints
    for_this_node: bool | None = None  # whether the endpoint's hints name this node; None if they name no node
    node: str = ""


@dataclass(frozen=True, slots=True)
class Slice:
    """One EndpointSlice."""

    namespace: str
    name: str
    service: str  # "" if the slice names no Service
    family: int
    ports: tuple[tuple[str, str, int], ...] = ()  # name, protocol and number
    endpoints: tuple[Endpoint, ...] = ()
    headless: bool = False  # the slice has the headless label, so only DNS uses it
    builtin_dns: bool = False  # the slice's endpoints are the DNS servers of knarr's nodes
    numbers: dict[tuple[str, str], int] = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "numbers", {(name, protocol): n for name, protocol, n in reversed(self.ports)})


@dataclass(slots=True)
class Backends:
    """The combined contents of all slices of one Service."""

    slices: dict[str, Slice] = field(default_factory=dict)

    def by_port(self) -> dict[tuple[str, str], Backends]:
        """The slices that have endpoints, by the name and protocol of each port."""
        by_port: dict[tuple[str, str], Backends] = {}
        for name, each in self.slices.items():
            for port in each.numbers if each.endpoints else ():
                by_port.setdefault(port, Backends()).slices[name] = each
        return by_port

    def has_node(self, names: frozenset[str]) -> bool:
        return any(endpoint.node in names for each in self.slices.values() for endpoint in each.endpoints)

    def avoiding(self, nodes: frozenset[str]) -> Backends:
        """A copy with the endpoints on these nodes marked not ready. Returns `self` if no endpoint would stay ready."""
        slices = {}
        for name, each in self.slices.items():
            endpoints = (one._replace(ready=False) if one.node in nodes else one for one in each.endpoints)
            slices[name] = replace(each, endpoints=tuple(endpoints))
        return Backends(slices) if any(one.ready for each in slices.values() for one in each.endpoints) else self

    def endpoints(self, port: ServicePort, family: int) -> list[tuple[Endpoint, int]]:
        """(endpoint, port number) for a Service's port, each address once, in a stable order."""
        by_target: dict[tuple[str, int], Endpoint] = {}
        for each in self.slices.values():
            if each.family != family or each.headless:
                continue
            number = each.numbers.get((port.name, port.protocol))
            if not number:
                continue
            for endpoint in each.endpoints:
                if not endpoint.terminating or (endpoint.address, number) not in by_target:
                    by_target[endpoint.address, number] = endpoint
        return [(endpoint, number) for (_, number), endpoint in sorted(by_target.items())]


def parse_service(item: Object, warn: Warn = ignore_warning) -> Service:
    meta = item["metadata"]
    spec = item.get("spec", {})
    kind = spec.get("type", "ClusterIP")
    cluster = spec.get("clusterIPs") or ([spec["clusterIP"]] if spec.get("clusterIP") else [])
    headless = kind != "ExternalName" and cluster[:1] == ["None"]
    is_balancer = kind == "LoadBalancer"
    balanced = is_balancer and not spec.get("loadBalancerClass")
    ingress = ((item.get("status", {}).get("loadBalancer") or {}).get("ingress") or []) if is_balancer else []
    virtual = virtual_addresses(item) if balanced else {}
    on_nodes = [each for each in ingress if each.get("ip") not in virtual]
    balanced &= not virtual or bool(on_nodes)
    # Skip addresses with ipMode Proxy, whose traffic must pass through the load balancer.
    direct = [each["ip"] for each in ingress if each.get("ip") and each.get("ipMode") != "Proxy"]
    balancers = parse_addresses(direct, warn)
    external_ips = truncate_with_warning(EXTERNAL_IPS_MAX, spec.get("externalIPs") or [], "externalIPs", warn)
    external = [*parse_addresses(external_ips, warn), *balancers]
    sources = truncate_with_warning(SOURCE_RANGES_MAX, source_ranges(item), "source ranges", warn)
    local = spec.get("externalTrafficPolicy") == "Local" and (kind in ("NodePort", "LoadBalancer") or bool(external))
    affinity = 0
    if spec.get("sessionAffinity") == "ClientIP":
        config = (spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}
        affinity = config.get("timeoutSeconds") or AFFINITY_SECONDS
    labels = meta.get("labels") or {}
    return Service(
        namespace=meta["namespace"],
        name=meta["name"],
        cluster_addresses=() if headless or kind == "ExternalName" else parse_addresses(cluster, warn),
        external_addresses=() if headless or kind == "ExternalName" else tuple(dict.fromkeys(external)),
        ports=parse_each(parse_service_port, spec.get("ports"), warn),
        headless=headless,
        external_name=spec.get("externalName", "") if kind == "ExternalName" else "",
        affinity_seconds=affinity,
        internal_local=spec.get("internalTrafficPolicy") == "Local",
        external_local=local,
        publish_not_ready=bool(spec.get("publishNotReadyAddresses")),
        proxied=PROXY_NAME_LABEL not in labels,
        balanced=balanced,
        sources=tuple(map(str, parse_each(parse_network, sources, warn))),
        # Test the unparsed ranges, so that all clients are blocked if ranges are given but none is valid.
        guarded=balancers if sources else (),
        health_port=(spec.get("healthCheckNodePort") or 0) if local and is_balancer else 0,
        balancers=frozenset(balancers) or NO_ADDRESSES,
        granted=granted_ports(on_nodes) if balanced else None,
        virtual=tuple(virtual),
        candidates=tuple(virtual.values()),
        kept=kept_sockets(item, bool(virtual)) if is_balancer else (),
        created=meta.get("creationTimestamp") or "",
        underscore_name=underscore_name(item),
        is_healthy_first=is_healthy_first(item),
    )


def virtual_addresses(item: Object) -> dict[str, tuple[str, ...]]:
    """The Service's addresses from the pool, each with the nodes that may hold it."""
    assigned = (parse_assignment(item, family) for family in FAMILIES)
    return {address: candidates for address, candidates in assigned if address}


def granted_ports(ingress: list[Object]) -> frozenset[tuple[str, int]] | None:
    """The ports in the load balancer's status, or None if the status names no port.

    The controller has checked only these ports. The spec may have gained other ports since that check.
    """
    ports = [port for each in ingress for port in each.get("ports") or ()]
    return frozenset(((port.get("protocol") or "TCP").lower(), port.get("port")) for port in ports) or None


def kept_sockets(item: Object, has_virtual: bool) -> tuple[tuple[str, str, int], ...]:
    """The address, protocol and number of each port that a load balancer reserves on the nodes.

    The ports are reserved even on nodes that the Service's status does not list. The address "" stands for all nodes.
    """
    status = item.get("status", {})
    ingress = (status.get("loadBalancer") or {}).get("ingress")
    conditions = status.get("conditions")
    if ingress and not matches_record(ingress, conditions):
        return ()
    # With IPv6, a requested loadBalancerIP selects a whole node, and not just that one address.
    has_ipv6 = bool(IPV6.select(item["spec"].get("clusterIPs") or ()))
    address = "" if has_virtual or has_ipv6 else item["spec"].get("loadBalancerIP") or ""
    return tuple((address, protocol.lower(), number) for protocol, number in sorted(recorded_ports(conditions)))


def truncate_with_warning(count: int, values: list[str], what: str, warn: Warn) -> list[str]:
    if len(values) > count:
        warn(f"only the first {count} {what} are used")
    return values[:count]


def parse_addresses(texts: list[str] | None, warn: Warn) -> tuple[str, ...]:
    return parse_each(canonical_address, texts, warn)


def source_ranges(item: Object) -> list[str]:
    """Return the CIDRs that may use a load balancer; empty allows all. The field overrides the older annotation."""
    annotation = (item["metadata"].get("annotations") or {}).get(SOURCE_RANGES_ANNOTATION, "").strip()
    return item.get("spec", {}).get("loadBalancerSourceRanges") or (annotation.split(",") if annotation else [])


def parse_service_port(port: Object) -> ServicePort:
    """Parse a port of a Service or an EndpointSlice. Raises ValueError."""
    protocol = parse_protocol(port.get("protocol"))
    number = parse_port(port.get("port"))
    node_port = parse_port(port["nodePort"]) if port.get("nodePort") else 0
    return ServicePort(port.get("name") or "", protocol, number, node_port)


def parse_slice(item: Object, node: str, warn: Warn = ignore_warning) -> Slice:
    """Parse an EndpointSlice for the given node. An endpoint without conditions is ready and serving."""
    meta = item["metadata"]
    service = (meta.get("labels") or {}).get(SERVICE_NAME, "")
    family = {"IPv4": 4, "IPv6": 6}.get(item.get("addressType", "IPv4"), 0)
    if not family:
        warn(f"endpoints of the address type {item['addressType']} are ignored; use a Service of type ExternalName")
        return Slice(meta["namespace"], meta["name"], service, family)

    numbered = [port for port in item.get("ports") or [] if port.get("port")]
    ports = [(port.name, port.protocol, port.port) for port in parse_each(parse_service_port, numbered, warn)]
    listed = [each for each in item.get("endpoints") or () if each.get("addresses")]
    endpoints = parse_each(partial(_parse_endpoint, family, node), listed, warn)
    labels = meta.get("labels") or {}
    headless = HEADLESS_LABEL in labels
    builtin_dns = labels.get(MANAGED_BY_LABEL) == DNS_MANAGER
    return Slice(
        namespace=meta["namespace"],
        name=meta["name"],
        service=service,
        family=family,
        ports=tuple(ports),
        endpoints=endpoints,
        headless=headless,
        builtin_dns=builtin_dns,
    )


def _parse_endpoint(version: int, node: str, item: Object) -> Endpoint:
    """Parse an endpoint of a slice of this IP version. Raises ValueError."""
    text = item["addresses"][0]  # The API does not define the meaning of further addresses.
    address = canonical_address(text)
    if family_of(address).version != version:
        raise ValueError(f"{text!r} is not an IPv{version} address")
    conditions = item.get("conditions") or {}
    zones: tuple[str, ...] = ()
    nodes = []
    if hints := item.get("hints"):
        zones = tuple(hint.get("name") for hint in hints.get("forZones") or ())
        nodes = [hint.get("name") for hint in hints.get("forNodes") or ()]
    return Endpoint(
        address=address,
        hostname=item.get("hostname") or "",
        ready=conditions.get("ready") is not False,
        serving=conditions.get("serving") is not False,
        terminating=bool(conditions.get("terminating")),
        local=item.get("nodeName") == node,
        zones=zones,
        for_this_node=node in nodes if nodes else None,
        node=sys.intern(item.get("nodeName") or ""),
    )


def usable_endpoints(candidates: list[tuple[Endpoint, int]], local: bool, zone: str = "") -> list[tuple[Endpoint, int]]:
    """The endpoints that get packets: the ready endpoints, or if none is ready, the terminating ones that still serve.

    local: use only the endpoints on this node. If False, topology hints may narrow the choice.
    zone: this node's zone.

    Source: KEP-1669, KEP-1672, KEP-3015.
    """
    here = [each for each in candidates if each[0].local] if local else candidates
    ready = [each for each in here if each[0].ready]
    if not ready:
        return [each for each in here if each[0].serving and each[0].terminating]
    return ready if local else _apply_hints(ready, zone)


def _apply_hints(ready: list[tuple[Endpoint, int]], zone: str) -> list[tuple[Endpoint, int]]:
    """Prefer endpoints hinted for this node, then for its zone. A kind of hint counts only if all endpoints have it."""
    for_node = [each for each in ready if each[0].for_this_node]
    if for_node and all(endpoint.for_this_node is not None for endpoint, _ in ready):
        return for_node
    for_zone = [each for each in ready if zone in each[0].zones]
    return for_zone if for_zone and all(endpoint.zones for endpoint, _ in ready) else ready
