"""NetworkPolicies as nftables elements: what may be forwarded to and from the pods of one node.

A pod that a policy selects finds its chain by its address, in the map `ingress` or `egress`. The chain has one rule
for each combination of allowed peers and ports, and drops everything else. Pods with the same policies share a chain.
Selected peers are a set of addresses, which is shared by all rules with the same selectors:

    ingress      10.244.0.7 : jump allow_3fb2...
    allow_3fb2   ip saddr @pods_91c0... meta l4proto tcp th dport { 80, 8000-8080 } return
                 drop
    pods_91c0    10.244.0.9, 10.244.3.2

So a new pod changes elements only. Traffic between a pod and its own node is always allowed, as in Kubernetes: it is
not forwarded. Services are resolved before, so a policy is about pods and their ports. IPv6 networks match nothing.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NamedTuple

from knarr.network.elements import Elements
from knarr.network.values import Warn, ignore, parse_address, parse_each, parse_network, parse_port, parse_protocol
from knarr.pods import selects

Object = dict[str, Any]
Key = tuple[str, str]
INGRESS, EGRESS = "ingress", "egress"
NAMED = "ip daddr . meta l4proto . th dport"
ALL_ADDRESSES = "0.0.0.0-255.255.255.255"
RANGES_PER_RULE = 50
RULES_MAX = 5_000
"""Per direction of a policy. Peers and ports multiply, so a small policy could keep a node busy for hours."""


class Pod(NamedTuple):
    """A pod with an address of its own. here: it runs on this node. ports: (name, protocol, number)."""

    namespace: str
    labels: Mapping[str, str]
    address: str
    here: bool
    ports: tuple[tuple[str, str, int], ...]


class Selected(NamedTuple):
    """Pods by selectors, as canonical JSON. namespaces: "" for only the pods of `namespace`."""

    namespace: str
    namespaces: str
    pods: str

    @property
    def name(self) -> str:
        return f"pods_{short(self)}"


class Block(NamedTuple):
    """All ipBlocks of a rule, as the elements of one set. The kernel needs quadratic time to create many sets."""

    ranges: str


class Port(NamedTuple):
    """Ports of one protocol: a range, a name, or all of them."""

    protocol: str
    first: int = 0
    last: int = 0
    name: str = ""

    @property
    def set_name(self) -> str:
        return f"port_{short(self)}"


class Allowed(NamedTuple):
    """Who may connect to which ports. None: everybody, or all ports and protocols."""

    peers: tuple[Selected | Block, ...] | None
    ports: tuple[Port, ...] | None


class Policy(NamedTuple):
    """ingress, egress: None if the policy is not about this direction."""

    pods: Selected
    ingress: tuple[Allowed, ...] | None
    egress: tuple[Allowed, ...] | None


def short(value: object) -> str:
    return sha256(repr(value).encode()).hexdigest()[:16]


def policy_of(item: Object, warn: Warn = ignore) -> Policy:
    """Parse a NetworkPolicy. If its rules cannot be used, it still isolates its pods."""
    spec, namespace = item.get("spec") or {}, item["metadata"]["namespace"]
    types = spec.get("policyTypes") or ["Ingress"]

    def rules(direction: str, peers: str) -> tuple[Allowed, ...] | None:
        if direction.capitalize() not in types:
            return None
        try:
            allowed = tuple(allowed_of(rule, peers, namespace) for rule in by_ports(spec.get(direction), peers))
        except (ValueError, LookupError, TypeError) as error:
            warn(f"this policy allows no {direction}: {error}")
            return ()
        count = sum(map(rule_count, allowed))
        if count > RULES_MAX:
            warn(f"this policy allows no {direction}: it needs {count} rules, and the limit is {RULES_MAX}")
            return ()
        return allowed

    return Policy(selected(namespace, None, spec.get("podSelector")), rules(INGRESS, "from"), rules(EGRESS, "to"))


def by_ports(rules: list[Object] | None, peers: str) -> list[Object]:
    """Rules with the same ports as one, so that a generated list with a rule for each address becomes one set."""
    groups: dict[str, list[Object]] = defaultdict(list)
    for rule in rules or ():
        groups[json.dumps(rule.get("ports") or None, sort_keys=True)].append(rule)
    return [
        {"ports": same[0].get("ports"), peers: [peer for rule in same for peer in rule[peers]]}
        if all(rule.get(peers) for rule in same)
        else {"ports": same[0].get("ports")}
        for same in groups.values()
    ]


def allowed_of(rule: Object, peers: str, namespace: str) -> Allowed:
    given, ports = rule.get(peers), rule.get("ports")
    found: list[Selected | Block] = []
    ranges: list[tuple[int, int]] = []
    for peer in given or ():
        if "ipBlock" in peer:
            ranges += address_ranges(peer["ipBlock"])
        else:
            found.append(selected(namespace, peer.get("namespaceSelector"), peer.get("podSelector")))
    if ranges:
        found.append(Block(set_elements(ranges, IPv4Address)))
    return Allowed(tuple(found) if given else None, tuple(map(port_of, ports)) if ports else None)


def address_ranges(block: Object) -> list[tuple[int, int]]:
    """The first and last address of each part of an ipBlock that its exceptions leave. Raises ValueError."""
    network = parse_network(block["cidr"])
    if not isinstance(network, IPv4Network):
        return []
    first, last, parts = int(network[0]), int(network[-1]), []
    for excepted in sorted(IPv4Network(parse_network(text)) for text in block.get("except") or ()):
        parts.append((first, min(last, int(excepted[0]) - 1)))
        first = max(first, int(excepted[-1]) + 1)
    return [(start, end) for start, end in (*parts, (first, last)) if start <= end]


def selected(namespace: str, namespaces: Object | None, pods: Object | None) -> Selected:
    text = json.dumps(pods or {}, sort_keys=True)
    return Selected(namespace, "", text) if namespaces is None else Selected("", json.dumps(namespaces), text)


def port_of(port: Object) -> Port:
    protocol, number = parse_protocol(port.get("protocol")), port.get("port")
    if number is None:
        return Port(protocol)
    if isinstance(number, str):
        if not number:
            raise ValueError("a port has an empty name")
        return Port(protocol, name=number)
    first, last = parse_port(number), parse_port(port.get("endPort") or number)
    if last < first:
        raise ValueError(f"{first}-{last} is not a range of ports")
    return Port(protocol, first, last)


def pod_of(item: Object, node: str, warn: Warn = ignore) -> Pod | None:
    """Parse a Pod; None if it has no address of its own (yet, or any more)."""
    spec, status = item.get("spec") or {}, item.get("status") or {}
    addresses = parse_each(parse_address, [each.get("ip", "") for each in status.get("podIPs") or ()], warn)
    address = next((str(each) for each in addresses if each.version == 4), "")
    if not address or spec.get("hostNetwork") or status.get("phase") in ("Succeeded", "Failed"):
        return None
    return pod_at(item, address, spec.get("nodeName") == node, warn)


def pod_at(item: Object, address: str, here: bool, warn: Warn = ignore) -> Pod:
    """Parse a Pod that has this address, whatever its status says."""
    meta, spec = item["metadata"], item.get("spec") or {}
    containers = [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]
    ports = parse_each(
        lambda port: (port["name"], parse_protocol(port.get("protocol")), parse_port(port.get("containerPort"))),
        [port for container in containers for port in container.get("ports") or () if port.get("name")],
        warn,
    )
    return Pod(meta["namespace"], meta.get("labels") or {}, address, here, ports)


@lru_cache(maxsize=4096)
def selector(text: str) -> Object:
    found: Object = json.loads(text)
    return found


@dataclass(frozen=True, slots=True)
class Gate:
    """The chain of pods with the same rules."""

    direction: str
    rules_: tuple[Allowed, ...]

    @property
    def name(self) -> str:
        return f"allow_{short((self.direction, self.rules_))}"

    def rules(self) -> list[str]:
        lines = [
            " ".join((*peer, *port, "return"))
            for rule in self.rules_
            for peer in peer_matches(rule, "saddr" if self.direction == INGRESS else "daddr")
            for port in port_matches(rule)
        ]
        return [*dict.fromkeys(lines), "drop"]


Match = tuple[str, ...]
"""Part of a rule; empty if everything matches."""


def rule_count(rule: Allowed) -> int:
    """How many rules of nftables it takes. Each has its own copy of its sets, so large ones count as further rules."""
    peers, ports = peer_matches(rule, ""), port_matches(rule)
    addresses, numbers = (sum(text.count(",") for match in each for text in match) for each in (peers, ports))
    return len(peers) * len(ports) + (addresses * len(ports) + numbers * len(peers)) // RANGES_PER_RULE


def peer_matches(rule: Allowed, side: str) -> list[Match]:
    if rule.peers is None:
        return [()]
    made: list[Match] = []
    for peer in rule.peers:
        if isinstance(peer, Selected):
            made.append((f"ip {side} @{peer.name}",))
        else:
            made.append(() if peer.ranges == ALL_ADDRESSES else (f"ip {side} {{ {peer.ranges} }}",))
    return made


def port_matches(rule: Allowed) -> list[Match]:
    if rule.ports is None:
        return [()]
    ranges: dict[str, list[tuple[int, int]]] = defaultdict(list)
    made: list[Match] = []
    for port in rule.ports:
        if port.name:
            made.append((f"{NAMED} @{port.set_name}",))
        elif port.first:
            ranges[port.protocol].append((port.first, port.last))
        else:
            made.append((f"meta l4proto {port.protocol}",))
    for protocol, given in ranges.items():
        made.append((f"meta l4proto {protocol} th dport {{ {set_elements(given, int)} }}",))
    return made


def set_elements(ranges: Iterable[tuple[int, int]], kind: type[int | IPv4Address]) -> str:
    """Ranges of ports or addresses in nftables' syntax."""
    return ", ".join(f"{kind(low)}" if low == high else f"{kind(low)}-{kind(high)}" for low, high in joined(ranges))


def joined(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """The same numbers in ranges that do not overlap, which nftables requires."""
    made: list[tuple[int, int]] = []
    for first, last in sorted(ranges):
        if made and first <= made[-1][1]:
            made[-1] = (made[-1][0], max(last, made[-1][1]))
        else:
            made.append((first, last))
    return made


@dataclass(slots=True)
class State:
    """All policies, and the pods and namespaces that they may be about. node: whose pods are guarded."""

    node: str
    policies: dict[Key, Policy] = field(default_factory=dict)
    pods: dict[Key, Pod] = field(default_factory=dict)
    namespaces: dict[str, Mapping[str, str]] = field(default_factory=dict)
    _members: dict[Selected, set[Key]] = field(default_factory=dict)
    """The pods of every selection in use; kept up to date by each change."""
    _running: set[str] = field(default_factory=set)
    """The addresses of this node's sandboxes. Their pods have the key ("", address)."""
    _settled: Elements | None = None

    def put_policy(self, item: Object, warn: Warn = ignore) -> None:
        self.policies[item["metadata"]["namespace"], item["metadata"]["name"]] = policy_of(item, warn)
        self._settled = None

    def remove_policy(self, key: Key) -> None:
        self.policies.pop(key, None)
        self._settled = None

    def set_running(self, pods: Iterable[Pod]) -> None:
        """Take the pods that have a sandbox on this node. The API may not show their addresses yet, or may still show
        them for earlier pods."""
        running = {pod.address: pod for pod in pods}
        for address in self._running | running.keys():
            self._set_pod(("", address), running.get(address))
        self._running = set(running)

    def _current(self, keys: Iterable[Key]) -> list[Pod]:
        """These pods, without the API's claims to the addresses of running sandboxes."""
        return [self.pods[key] for key in keys if not key[0] or self.pods[key].address not in self._running]

    def put_pod(self, item: Object, warn: Warn = ignore) -> bool:
        """Returns whether anything has changed."""
        return self._set_pod((item["metadata"]["namespace"], item["metadata"]["name"]), pod_of(item, self.node, warn))

    def _set_pod(self, key: Key, pod: Pod | None) -> bool:
        if self.pods.get(key) == pod:
            return False
        if pod is None:
            return self.remove_pod(key)
        self.pods[key] = pod
        self._settled = None
        for one, members in self._members.items():
            (members.add if self._selects(one, pod) else members.discard)(key)
        return True

    def remove_pod(self, key: Key) -> bool:
        self._settled = None
        for members in self._members.values():
            members.discard(key)
        return self.pods.pop(key, None) is not None

    def put_namespace(self, item: Object) -> None:
        name, labels = item["metadata"]["name"], item["metadata"].get("labels") or {}
        if self.namespaces.get(name) != labels:
            self.namespaces[name] = labels
            self._forget_by_namespace()

    def remove_namespace(self, name: str) -> None:
        if self.namespaces.pop(name, None) is not None:
            self._forget_by_namespace()

    def _forget_by_namespace(self) -> None:
        self._settled = None
        self._members = {one: members for one, members in self._members.items() if not one.namespaces}

    def _selects(self, one: Selected, pod: Pod) -> bool:
        if one.namespaces:
            labels = self.namespaces.get(pod.namespace)
            if labels is None or not selects(selector(one.namespaces), labels):
                return False
        elif one.namespace != pod.namespace:
            return False
        return selects(selector(one.pods), pod.labels)

    def members(self, one: Selected) -> set[Key]:
        found = self._members.get(one)
        if found is None:
            found = {key for key, pod in self.pods.items() if self._selects(one, pod)}
            self._members[one] = found
        return found

    def settle(self) -> Elements:
        """The elements for this node's pods: the same object until something changes."""
        if self._settled is None:
            self._settled = self._elements()
        return self._settled

    def _elements(self) -> Elements:
        rules: dict[str, dict[str, list[Allowed]]] = {INGRESS: defaultdict(list), EGRESS: defaultdict(list)}
        used: set[Selected] = set()
        for _, policy in sorted(self.policies.items()):
            used.add(policy.pods)
            here = [pod.address for pod in self._current(self.members(policy.pods)) if pod.here]
            for direction, allowed in ((INGRESS, policy.ingress), (EGRESS, policy.egress)):
                if allowed is not None:
                    for address in here:
                        rules[direction][address] += allowed
        made = Elements()
        needed: set[Allowed] = set()
        for direction, by_address in rules.items():
            for address, allowed_here in by_address.items():
                gate = Gate(direction, tuple(dict.fromkeys(allowed_here)))
                needed.update(gate.rules_)
                made.chains.add(gate)
                made.add(direction, address, f"jump {gate.name}")
                made.add("itself", f"{address} . {address}")
        for peer in {peer for rule in needed for peer in rule.peers or () if isinstance(peer, Selected)}:
            used.add(peer)
            made.maps[peer.name] = dict.fromkeys((pod.address for pod in self._current(self.members(peer))), "")
        named = {(port.name, port.protocol): port.set_name for rule in needed for port in rule.ports or () if port.name}
        made.maps |= {set_name: {} for set_name in named.values()}
        for pod in self._current(self.pods if named else ()):
            for name, protocol, number in pod.ports:
                if (name, protocol) in named:
                    made.add(named[name, protocol], f"{pod.address} . {protocol} . {number}")
        self._members = {one: members for one, members in self._members.items() if one in used}
        return made
