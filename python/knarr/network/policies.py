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
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NamedTuple

from knarr.network.elements import Desired, Elements
from knarr.network.scopes import Scope, reduced, scopes_in, selector_text
from knarr.network.values import Warn, ignore, parse_address, parse_each, parse_network, parse_port, parse_protocol
from knarr.pods import selects

Object = dict[str, Any]
Key = tuple[str, str]
PodKey = tuple[str, ...]
"""Namespace and name, and the watch if it is not that of this node's pods. ("", address) for a running sandbox."""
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
    """All policies and namespaces, this node's pods, and their possible peers. node: whose pods are guarded.

    A pod that several watches deliver is kept once for each, because they do not move in step. scopes: the watches that
    the last `settle` needs. isolated: the addresses that it found to have an ingress policy.
    """

    node: str
    policies: dict[Key, Policy] = field(default_factory=dict)
    pods: dict[PodKey, Pod] = field(default_factory=dict)
    namespaces: dict[str, Mapping[str, str]] = field(default_factory=dict)
    scopes: set[Scope] = field(default_factory=set)
    isolated: set[str] = field(default_factory=set)
    _here: dict[str, set[PodKey]] = field(default_factory=dict)
    """This node's pods by namespace."""
    _running: set[str] = field(default_factory=set)
    """The addresses of this node's sandboxes."""
    _members: dict[Selected, set[PodKey]] = field(default_factory=dict)
    """The pods of every selection of peers in use; kept up to date by each change."""
    _sets: dict[str, set[PodKey]] = field(default_factory=dict)
    """The same by the name of their set, as of the last `settle`."""
    _named: dict[tuple[str, str], str] = field(default_factory=dict)
    """The set of each named port in use, by name and protocol."""
    _dirty: set[PodKey] = field(default_factory=set)
    _gates_dirty: bool = True
    _desired: Desired = field(default_factory=Desired)

    def put_policy(self, item: Object, warn: Warn = ignore) -> None:
        namespace = item["metadata"]["namespace"]
        self.policies[namespace, item["metadata"]["name"]] = policy_of(item, warn)
        self._gates_dirty |= namespace in self._here

    def remove_policy(self, key: Key) -> None:
        self.policies.pop(key, None)
        self._gates_dirty |= key[0] in self._here

    def set_running(self, pods: Iterable[Pod]) -> None:
        """Take the pods that have a sandbox on this node. The API may not show their addresses yet, or may still show
        them for earlier pods."""
        running = {pod.address: pod for pod in pods}
        for address in self._running | running.keys():
            self._set_pod(("", address), running.get(address))
        if changed := self._running ^ running.keys():
            self._dirty.update(key for key, pod in self.pods.items() if pod.address in changed)
        self._running = set(running)

    def _current(self, key: PodKey) -> Pod | None:
        """A pod, unless it is the API's claim to the address of a running sandbox."""
        pod = self.pods.get(key)
        return None if pod is None or (key[0] and pod.address in self._running) else pod

    def put_pod(self, item: Object, warn: Warn = ignore) -> bool:
        """Take a pod of this node. Returns whether anything has changed."""
        return self._set_pod((item["metadata"]["namespace"], item["metadata"]["name"]), pod_of(item, self.node, warn))

    def put_peer(self, watch: str, item: Object) -> bool:
        """The same for a pod from the watch of a scope. Its own node reports what is wrong with it."""
        key, pod = (item["metadata"]["namespace"], item["metadata"]["name"], watch), pod_of(item, self.node)
        return self._set_pod(key, pod and pod._replace(here=False))

    def remove_pod(self, key: PodKey) -> bool:
        return self._set_pod(key, None)

    def _set_pod(self, key: PodKey, pod: Pod | None) -> bool:
        before = self.pods.get(key)
        if before == pod:
            return False
        self._dirty.add(key)
        if before is not None and before.here:
            self._here[before.namespace].remove(key)
            if not self._here[before.namespace]:
                del self._here[before.namespace]
            self._gates_dirty = True
        if pod is None:
            del self.pods[key]
        else:
            self.pods[key] = pod
            if pod.here:
                self._here.setdefault(pod.namespace, set()).add(key)
                self._gates_dirty = True
        for one, members in self._members.items():
            (members.add if pod is not None and self._selects(one, pod) else members.discard)(key)
        return True

    def put_namespace(self, item: Object) -> None:
        name, labels = item["metadata"]["name"], item["metadata"].get("labels") or {}
        if self.namespaces.get(name) != labels:
            self.namespaces[name] = labels
            self._forget_by_namespace()

    def remove_namespace(self, name: str) -> None:
        if self.namespaces.pop(name, None) is not None:
            self._forget_by_namespace()

    def _forget_by_namespace(self) -> None:
        self._gates_dirty = True
        self._members = {one: members for one, members in self._members.items() if not one.namespaces}

    def _selects(self, one: Selected, pod: Pod) -> bool:
        if one.namespaces:
            labels = self.namespaces.get(pod.namespace)
            if labels is None or not selects(selector(one.namespaces), labels):
                return False
        elif one.namespace != pod.namespace:
            return False
        return selects(selector(one.pods), pod.labels)

    def settle(self) -> Desired:
        """Process the changes; returns the elements for this node's pods."""
        if self._gates_dirty:
            self._settle_gates()
            self._gates_dirty = False
        for key in self._dirty:
            self._desired.put(key, self._memberships(key))
        self._dirty = set()
        return self._desired

    def _gates(self) -> list[tuple[str, Gate]]:
        """The chains of this node's pods, with their addresses."""
        rules: dict[tuple[str, str], list[Allowed]] = defaultdict(list)
        for key in sorted(key for key in self.policies if key[0] in self._here):
            policy, here = self.policies[key], filter(None, map(self._current, self._here[key[0]]))
            for address in {pod.address for pod in here if self._selects(policy.pods, pod)}:
                for direction, allowed in ((INGRESS, policy.ingress), (EGRESS, policy.egress)):
                    if allowed is not None:
                        rules[address, direction] += allowed
        return [(address, Gate(way, tuple(dict.fromkeys(allowed)))) for (address, way), allowed in rules.items()]

    def _settle_gates(self) -> None:
        made, gates = Elements(), self._gates()
        for address, gate in gates:
            made.chains.add(gate)
            made.add(gate.direction, address, f"jump {gate.name}")
            made.add("itself", f"{address} . {address}")
        needed = {(gate.direction, rule) for _, gate in gates for rule in gate.rules_}
        self._use_peers({peer for _, rule in needed for peer in rule.peers or () if isinstance(peer, Selected)})
        named = {(p.name, p.protocol): p.set_name for _, rule in needed for p in rule.ports or () if p.name}
        if named != self._named:
            self._named = named
            self._dirty.update(key for key, pod in self.pods.items() if pod.ports)
        made.maps |= {name: {} for name in (*self._sets, *named.values())}
        self._desired.put((), made)
        self.isolated = set(made.maps.get(INGRESS, ()))
        self.scopes = reduced(scope for direction, rule in needed for scope in self._scopes(direction, rule))

    def _use_peers(self, peers: set[Selected]) -> None:
        self._members = {one: members for one, members in self._members.items() if one in peers}
        for one in peers - self._members.keys():
            self._members[one] = {key for key, pod in self.pods.items() if self._selects(one, pod)}
        before, self._sets = self._sets, {one.name: members for one, members in self._members.items()}
        for name in before.keys() | self._sets.keys():
            if before.get(name) is not self._sets.get(name):
                self._dirty |= before.get(name, set()) ^ self._sets.get(name, set())

    def _scopes(self, direction: str, rule: Allowed) -> Iterator[Scope]:
        peers = [peer for peer in rule.peers or () if isinstance(peer, Selected)]
        has_names = direction == EGRESS and any(port.name for port in rule.ports or ())
        if has_names and (rule.peers is None or len(peers) < len(rule.peers)):
            yield Scope()  # any pod may be the destination, and each has its own number for the name
        for peer in peers:
            if peer.namespaces:
                yield from scopes_in(selector(peer.namespaces), selector(peer.pods), self.namespaces)
            else:
                yield Scope(peer.namespace, selector_text(selector(peer.pods)))

    def _memberships(self, key: PodKey) -> Elements:
        """A pod's elements in the sets of peers and of named ports."""
        made = Elements()
        if pod := self._current(key):
            made.maps = {name: {pod.address: ""} for name, members in self._sets.items() if key in members}
            for name, protocol, number in pod.ports:
                if (name, protocol) in self._named:
                    made.add(self._named[name, protocol], f"{pod.address} . {protocol} . {number}")
        return made
