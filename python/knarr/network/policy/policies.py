"""NetworkPolicies as nftables elements: what may be forwarded to and from the pods of one node.

The maps `ingress` and `egress` lead from the address of each selected pod to that pod's chain. The chain has one rule
for each combination of allowed peers and ports, and drops everything else. Pods with the same policies share a chain.
Selected peers are a set of addresses, which is shared by all rules with the same selectors:

    ingress      10.244.0.7 : jump allow_3fb2...
    allow_3fb2   ip saddr @pods_91c0... meta l4proto tcp th dport { 80, 8000-8080 } return
                 drop
    pods_91c0    10.244.0.9, 10.244.3.2

So a new pod changes elements only. Traffic between a pod and its own node is always allowed, as in Kubernetes: it is
not forwarded. A Service's address is translated before these rules run, so they see only pods and their ports.

The map `reach` is a second check of egress, which only a tenant's reach policy fills; see `conventions/tenants.py`.

Each address family has a table with the same chains and sets, and with its own addresses and ipBlocks.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from hashlib import sha256
from ipaddress import IPv4Address, IPv6Address
from itertools import product
from typing import NamedTuple

from knarr.conventions.tenants import REACH_POLICY, REACH_SELECTOR
from knarr.kits.objects import Object, has_ended
from knarr.network.family import FAMILIES, IPV4, IPV6, Family, family_of
from knarr.network.policy.label_selector import LabelSelector
from knarr.network.values import (
    Warn,
    ignore_warning,
    parse_address,
    parse_each,
    parse_ipv4_range,
    parse_network,
    parse_port,
    parse_protocol,
)

PodKey = tuple[str, ...]
"""(namespace, name) for a local pod, (namespace, name, watch) for a peer, or ("", address) for a running sandbox."""
INGRESS, EGRESS, REACH = "ingress", "egress", "reach"
ALL_ADDRESSES = ("0.0.0.0-255.255.255.255", "::-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")
RANGES_PER_RULE, RULES_PER_LIST = 15, 10
"""The cost of an inline list, in rules.

Each list is an anonymous set, and creating many takes the kernel quadratic time.
"""
LISTED_PORTS_MIN, LISTED_PORTS_MAX = 5, 500
"""Below the minimum, each port gets a rule. Above the maximum, lists are split: filling one takes quadratic time."""
KEYS_PER_SET = 10
RULES_MAX = 5_000
"""The rule limit per policy direction. Peers and ports multiply, so a small policy could occupy a node for hours."""


class Pod(NamedTuple):
    """A pod with an address of its own."""

    namespace: str
    labels: Mapping[str, str]
    addresses: tuple[str, ...]  # IPv4 first
    here: bool  # the pod runs on this node
    ports: Mapping[tuple[str, str], list[int]]  # the port numbers by name and protocol


class PeerSelector(NamedTuple):
    """Selects peer pods by labels. If `namespaces` is None, only pods in `namespace` match."""

    namespace: str
    namespaces: LabelSelector | None
    pods: LabelSelector

    @property
    def set_name(self) -> str:
        return f"pods_{short_hash(self)}"

    @property
    def weight(self) -> int:
        """How much of its namespace's limit on sets this selector uses. A large selector counts as several sets."""
        return 1 + (self.pods.key_count + (self.namespaces.key_count if self.namespaces else 0)) // KEYS_PER_SET


class IpBlocks(NamedTuple):
    """A rule's ipBlocks of one family. They share one set, because creating n sets takes the kernel O(n^2) time."""

    ranges: str


class Port(NamedTuple):
    """Ports of one protocol: a range, a name, or all of them."""

    protocol: str
    first: int = 0
    last: int = 0
    name: str = ""

    @property
    def set_name(self) -> str:
        return f"port_{short_hash(self)}"

    @property
    def weight(self) -> int:
        return 1


class AllowRule(NamedTuple):
    """Who may connect to which ports."""

    peers: tuple[PeerSelector | IpBlocks, ...] | None  # None allows everybody
    ports: tuple[Port, ...] | None  # None allows all ports and protocols

    def only(self, family: Family) -> AllowRule:
        """The rule without the other family's ipBlocks."""
        if self.peers is None:
            return self
        kept = (peer for peer in self.peers if isinstance(peer, PeerSelector) or family_of(peer.ranges) is family)
        return AllowRule(tuple(kept), self.ports)


class DirectionRules(NamedTuple):
    """The rules of one direction of a policy. size: the number of nftables rules in one family's table."""

    allowed: tuple[AllowRule, ...] = ()
    size: int = 0

    @property
    def sets(self) -> Iterator[PeerSelector | Port]:
        for rule in self.allowed:
            yield from (peer for peer in rule.peers or () if isinstance(peer, PeerSelector))
            yield from (port for port in rule.ports or () if port.name)


class Policy(NamedTuple):
    """A parsed NetworkPolicy. `rules` has an entry for each direction in its policyTypes."""

    pods: LabelSelector
    rules: dict[str, DirectionRules]
    created: str


def short_hash(value: object) -> str:
    return sha256(repr(value).encode()).hexdigest()[:16]


def parse_policy(item: Object, warn: Warn = ignore_warning) -> Policy:
    """Parse a NetworkPolicy. If its rules cannot be used, it still isolates its pods."""
    spec = item.get("spec") or {}
    namespace = item["metadata"]["namespace"]
    types = spec.get("policyTypes") or ["Ingress"]

    rules = {}
    for direction, peers in ((INGRESS, "from"), (EGRESS, "to")):
        if direction.capitalize() in types:
            try:
                rules[direction] = parse_rules(spec.get(direction) or [], peers, namespace)
            except (ValueError, LookupError, TypeError) as error:
                warn(f"this policy allows no {direction}: {error}")
                rules[direction] = DirectionRules()
    selector = spec.get("podSelector") or {}
    if item["metadata"]["name"] == REACH_POLICY and selector == REACH_SELECTOR:
        # It counts as the oldest, so that the namespace's other policies cannot use up its room.
        return Policy(LabelSelector.of({}), {REACH: rules.get(EGRESS, DirectionRules())}, created="")
    return Policy(LabelSelector.of(selector), rules, item["metadata"].get("creationTimestamp") or "")


def parse_rules(given: list[Object], peers: str, namespace: str) -> DirectionRules:
    """Parse one direction's rules. Raises ValueError for an invalid rule, or as soon as RULES_MAX is exceeded."""
    allowed = []
    size = 0
    too_many = ValueError(f"it needs more than {RULES_MAX} rules")
    for rule in merge_by_ports(given, peers):
        if sum("ipBlock" not in peer for peer in rule.get(peers, ())) > RULES_MAX:
            raise too_many
        allowed.append(parse_rule(rule, peers, namespace))
        if (size := size + rule_count(allowed[-1])) > RULES_MAX:
            raise too_many
    return DirectionRules(tuple(allowed), size)


def merge_by_ports(rules: list[Object] | None, peers: str) -> list[Object]:
    """Merge rules with the same ports, so that a generated list with a rule for each address becomes one set."""
    groups: dict[str, list[Object]] = defaultdict(list)
    for rule in rules or ():
        groups[json.dumps(rule.get("ports") or None, sort_keys=True)].append(rule)
    return [
        {"ports": same[0].get("ports"), peers: [peer for rule in same for peer in rule[peers]]}
        if all(rule.get(peers) for rule in same)
        else {"ports": same[0].get("ports")}
        for same in groups.values()
    ]


def parse_rule(rule: Object, peers: str, namespace: str) -> AllowRule:
    given = rule.get(peers)
    ports = rule.get("ports")
    allowed: list[PeerSelector | IpBlocks] = []
    ranges: dict[Family, list[tuple[int, int]]] = {family: [] for family in FAMILIES}
    for peer in given or ():
        if "ipBlock" in peer:
            family, parts = address_ranges(peer["ipBlock"])
            ranges[family] += parts
        else:
            allowed.append(parse_peer(namespace, peer.get("namespaceSelector"), peer.get("podSelector")))
    for family, parts in ranges.items():
        if parts:
            allowed.append(IpBlocks(format_set_elements(parts, IPv4Address if family is IPV4 else IPv6Address)))
    return AllowRule(tuple(allowed) if given else None, tuple(map(parse_policy_port, ports)) if ports else None)


def address_ranges(block: Object) -> tuple[Family, list[tuple[int, int]]]:
    """An ipBlock's family, and its (first, last) address ranges after `except` is subtracted. Raises ValueError."""
    is_ipv6 = ":" in block["cidr"] and parse_network(block["cidr"]).version == IPV6.version
    parse_range = parse_ipv6_range if is_ipv6 else parse_ipv4_range
    first, last = parse_range(block["cidr"])
    parts = []
    for start, end in sorted(map(parse_range, block.get("except") or ())):
        parts.append((first, min(last, start - 1)))
        first = max(first, end + 1)
    return IPV6 if is_ipv6 else IPV4, [(start, end) for start, end in (*parts, (first, last)) if start <= end]


def parse_ipv6_range(text: str) -> tuple[int, int]:
    """The first and the last address, as numbers. Raises ValueError."""
    network = parse_network(text)
    if network.version != IPV6.version:
        raise ValueError(f"{text!r} is not an IPv6 range")
    return int(network.network_address), int(network.broadcast_address)


def parse_peer(namespace: str, namespaces: Object | None, pods: Object | None) -> PeerSelector:
    if namespaces is None:
        return PeerSelector(namespace, None, LabelSelector.of(pods or {}))
    return PeerSelector("", LabelSelector.of(namespaces), LabelSelector.of(pods or {}))


def parse_policy_port(port: Object) -> Port:
    protocol = parse_protocol(port.get("protocol"))
    number = port.get("port")
    if number is None:
        return Port(protocol)
    if isinstance(number, str):
        if not number:
            raise ValueError("a port has an empty name")
        return Port(protocol, name=number)
    first = parse_port(number)
    last = parse_port(port.get("endPort") or number)
    if last < first:
        raise ValueError(f"{first}-{last} is not a range of ports")
    return Port(protocol, first, last)


def parse_pod(item: Object, node: str, warn: Warn = ignore_warning) -> Pod | None:
    """Parse a Pod; None if it has no IPv4 address of its own (yet, or any more)."""
    spec = item.get("spec") or {}
    status = item.get("status") or {}
    parsed = parse_each(parse_address, [each.get("ip", "") for each in status.get("podIPs") or ()], warn)
    addresses = list(map(str, parsed))
    ipv4 = IPV4.select(addresses)[:1]
    if not ipv4 or not is_in_pod_network(item):
        return None
    return parse_pod_at(item, (*ipv4, *IPV6.select(addresses)[:1]), spec.get("nodeName") == node, warn)


def is_in_pod_network(item: Object) -> bool:
    """Whether a Pod has addresses of its own, or will get them."""
    return not has_ended(item) and not (item.get("spec") or {}).get("hostNetwork")


def parse_pod_at(item: Object, addresses: tuple[str, ...], here: bool, warn: Warn = ignore_warning) -> Pod:
    """Parse a Pod that has these addresses, whatever its status says."""
    meta = item["metadata"]
    spec = item.get("spec") or {}
    containers = [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]
    ports = parse_each(
        lambda port: (port["name"], parse_protocol(port.get("protocol")), parse_port(port.get("containerPort"))),
        [port for container in containers for port in container.get("ports") or () if port.get("name")],
        warn,
    )
    numbers: dict[tuple[str, str], list[int]] = {}
    for name, protocol, number in ports:
        numbers.setdefault((name, protocol), []).append(number)
    return Pod(meta["namespace"], meta.get("labels") or {}, addresses, here, numbers)


@dataclass(frozen=True, slots=True)
class PolicyChain:
    """The nftables chain that all pods with the same rules share. otherwise: the verdict if no rule matches."""

    direction: str
    rules_: tuple[AllowRule, ...]
    otherwise: str = "drop"
    family: Family = IPV4

    @property
    def name(self) -> str:
        """The name, which is the same in both families."""
        return f"allow_{short_hash((self.direction, self.rules_, self.otherwise))}"

    def rules(self) -> list[str]:
        side = f"{self.family.ip} {'saddr' if self.direction == INGRESS else 'daddr'}"
        lines = [
            " ".join((*peer, *port, "return"))
            for rule in (each.only(self.family) for each in self.rules_)
            for peer, port in product(peer_matches(rule, side), port_matches(rule, self.family))
        ]
        return [*dict.fromkeys(lines), self.otherwise]


Match = tuple[str, ...]
"""Part of a rule; empty if everything matches."""


def rule_count(rule: AllowRule) -> int:
    """Count the nftables rules for a policy rule, in the family that needs more."""
    if any(isinstance(peer, IpBlocks) and family_of(peer.ranges) is IPV6 for peer in rule.peers or ()):
        return max(_rule_count_in_family(rule.only(family)) for family in FAMILIES)
    return _rule_count_in_family(rule)


def _rule_count_in_family(rule: AllowRule) -> int:
    """How many nftables rules a policy rule counts as.

    Each nftables rule has its own copy of the lists that it matches against, so those lists count as extra rules.
    """
    peers = peer_matches(rule, "")
    ports = port_matches(rule)
    return len(peers) * len(ports) + _list_weight(peers) * len(ports) + _list_weight(ports) * len(peers)


def _list_weight(matches: list[Match]) -> int:
    commas = (text.count(",") for match in matches for text in match)
    return sum(RULES_PER_LIST + count // RANGES_PER_RULE for count in commas if count)


def peer_matches(rule: AllowRule, side: str) -> list[Match]:
    def match(peer: PeerSelector | IpBlocks) -> Match:
        if isinstance(peer, PeerSelector):
            return (f"{side} @{peer.set_name}",)
        return () if peer.ranges in ALL_ADDRESSES else (f"{side} {{ {peer.ranges} }}",)

    return [()] if rule.peers is None else [match(peer) for peer in rule.peers]


def named_port_key(family: Family) -> str:
    return f"{family.ip} daddr . meta l4proto . th dport"


def port_matches(rule: AllowRule, family: Family = IPV4) -> list[Match]:
    if rule.ports is None:
        return [()]
    ranges: dict[str, list[tuple[int, int]]] = defaultdict(list)
    result: list[Match] = []
    for port in rule.ports:
        if port.name:
            result.append((f"{named_port_key(family)} @{port.set_name}",))
        elif port.first:
            ranges[port.protocol].append((port.first, port.last))
        else:
            result.append((f"meta l4proto {port.protocol}",))
    has_list = any(isinstance(peer, IpBlocks) and "," in peer.ranges for peer in rule.peers or ())
    for protocol, given in ranges.items():
        parts = merge_ranges(given)
        size = LISTED_PORTS_MAX if has_list or len(parts) >= LISTED_PORTS_MIN else 1
        for at in range(0, len(parts), size):
            result.append(
                (f"meta l4proto {protocol} th dport {{ {format_set_elements(parts[at : at + size], int)} }}",)
            )
    return result


def format_set_elements(ranges: Iterable[tuple[int, int]], kind: type[int | IPv4Address | IPv6Address]) -> str:
    """Ranges of ports or addresses in nftables' syntax."""
    return ", ".join(
        f"{kind(low)}" if low == high else f"{kind(low)}-{kind(high)}" for low, high in merge_ranges(ranges)
    )


def merge_ranges(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merge overlapping ranges, which nftables rejects."""
    result: list[tuple[int, int]] = []
    for first, last in sorted(ranges):
        if result and first <= result[-1][1]:
            result[-1] = (result[-1][0], max(last, result[-1][1]))
        else:
            result.append((first, last))
    return result
