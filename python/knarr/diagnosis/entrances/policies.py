"""Who may connect to a port of a pod. A connection needs the consent of the policies at both of its ends.

network/policy/ enforces the same rules, and a test compares the two. Traffic between a pod and its own node is always
allowed. That traffic says nothing about an entrance, so this module ignores it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final, Literal, NamedTuple

from knarr.diagnosis.budget import TooMuchWork
from knarr.diagnosis.entrances.objects import Objects, client_of
from knarr.diagnosis.entrances.rows import OUTSIDE, Client, Code, Obstacle, Replicas, Target, obstacle, port_text
from knarr.diagnosis.labels import selector_size
from knarr.kits.objects import Object, at, labels_of, name_of, namespace_of
from knarr.pods import selects

Direction = Literal["ingress", "egress"]
#: Who uses an entrance: any client in the cluster, a client outside it, an unknown controller, or the given pods.
Source = Literal["cluster", "outside", "unknown"] | tuple[Replicas, ...]
_Index = dict[tuple[Replicas, Direction], list[Object]]

DNS_SERVICE: Final = ("kube-system", "kube-dns")
_DNS_PORT: Final = 53
_PEERS: Final = {"ingress": "from", "egress": "to"}
_NAMESPACE_LABEL: Final = "kubernetes.io/metadata.name"


class Rule(NamedTuple):
    """A rule of a NetworkPolicy. Without peers it allows everybody, and without ports all ports."""

    policy: Object
    peers: Sequence[Object]
    ports: Sequence[Object]

    def covers(self, target: Target) -> bool:
        return not self.ports or any(_is_port_of(each, target) for each in self.ports)


class Ruling(NamedTuple):
    end: Obstacle | None = None
    doubt: Obstacle | None = None


class Policies:
    """Judges connections by the NetworkPolicies. The methods raise TooMuchWork."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._selecting: dict[str, _Index | None] = {}
        self._rules_and_sizes: dict[tuple[Replicas, Direction], tuple[list[Rule], int]] = {}
        self._namespaces: dict[str, list[str]] = {}  # by the text of a selector
        self._rulings: dict[tuple[Target, Source, tuple[int, ...]], Ruling] = {}

    def selecting(self, replicas: Replicas, direction: Direction) -> Sequence[Object]:
        """The policies that isolate these pods."""
        namespace = replicas.sample.namespace
        if namespace not in self._selecting:
            self._selecting[namespace] = None  # A search that was too costly is not repeated.
            self._selecting[namespace] = self._index(namespace)
        if (index := self._selecting[namespace]) is None:
            raise TooMuchWork
        return index.get((replicas, direction), ())

    def _index(self, namespace: str) -> _Index:
        found = defaultdict(list)
        for policy in self._objects.of_kind("NetworkPolicy", namespace):
            types = at(policy, "spec", "policyTypes") or ["Ingress"]
            for each in self._objects.selected(namespace, at(policy, "spec", "podSelector") or {}):
                for kind in () if each.sample.uses_host_network else types:
                    found[each, kind.lower()].append(policy)
        return found

    def _rules(self, replicas: Replicas, direction: Direction) -> list[Rule]:
        """The rules that apply to these pods.

        The size of the rules is charged to the work budget, because the caller reads each rule.
        """
        if (replicas, direction) not in self._rules_and_sizes:
            rules = [
                Rule(policy, each.get(_PEERS[direction]) or (), each.get("ports") or ())
                for policy in self.selecting(replicas, direction)
                for each in at(policy, "spec", direction) or ()
            ]
            size = sum(1 + len(each.peers) + len(each.ports) for each in rules)
            self._rules_and_sizes[replicas, direction] = rules, size
        rules, size = self._rules_and_sizes[replicas, direction]
        self._objects.budget.spend(replicas.sample.namespace, size)
        return rules

    # ---- one connection ----

    def allows(self, client: Replicas, target: Target) -> bool:
        return self._lets_in(client, target) and self._lets_out(client, target)

    def _lets_in(self, client: Replicas, target: Target) -> bool:
        return self._policies_allow(target.replicas, "ingress", client, target)

    def _lets_out(self, client: Replicas, target: Target) -> bool:
        return self._policies_allow(client, "egress", target.replicas, target)

    def _policies_allow(self, own: Replicas, direction: Direction, other: Replicas, target: Target) -> bool:
        if not self.selecting(own, direction):
            return True
        rules = (each for each in self._rules(own, direction) if each.covers(target))
        return any(not rule.peers or any(self._is_peer(rule, peer, other) for peer in rule.peers) for rule in rules)

    def _is_peer(self, rule: Rule, peer: Object, replicas: Replicas) -> bool:
        pod = replicas.sample
        if block := peer.get("ipBlock"):
            return any(_is_in_block(each.address, block) for each in replicas.pods if each.address)
        if pod.uses_host_network or not selects(peer.get("podSelector") or {}, pod.labels):
            return False
        if (selector := peer.get("namespaceSelector")) is None:
            return pod.namespace == namespace_of(rule.policy)
        return self._may_select(selector, pod.namespace)

    def _may_select(self, selector: Object, namespace: str) -> bool:
        """Whether a selector may match a namespace. An unknown label is assumed to match."""
        item = self._objects.get("Namespace", "", namespace)
        if item is None and "Namespace" in self._objects.unread:
            keys = {
                *(selector.get("matchLabels") or ()),
                *(each["key"] for each in selector.get("matchExpressions") or ()),
            }
            if keys - {_NAMESPACE_LABEL}:
                return True
        return selects(selector, labels_of(item) | {_NAMESPACE_LABEL: namespace})

    def _resolves_names(self, client: Replicas) -> bool:
        """Whether a client can reach DNS.

        Always true if the DNS Service has no pods, because each node then serves DNS to its own pods. An egress rule
        with an ipBlock counts too, because it may allow a DNS cache.
        """
        if not self._dns_targets or any(self._lets_out(client, each) for each in self._dns_targets):
            return True
        rules = (each for each in self._rules(client, "egress") if each.covers(self._dns_targets[0]))
        return any(peer.get("ipBlock") for rule in rules for peer in rule.peers)

    @cached_property
    def _dns_targets(self) -> list[Target]:
        selector = at(self._objects.get("Service", *DNS_SERVICE), "spec", "selector")
        servers = self._objects.selected(DNS_SERVICE[0], {"matchLabels": selector}) if selector else ()
        return [Target(each, "UDP", _DNS_PORT) for each in servers]

    # ---- whether anybody gets through ----

    def ruling(self, target: Target, source: Source, service_ports: tuple[int, ...] = ()) -> Ruling:
        """Whether the policies let a source reach a target.

        service_ports: the Service's own port numbers. A policy may allow these by mistake, instead of the pod's port.
        """
        key = (target, source, service_ports)
        if key not in self._rulings:
            found = self._judge(target, source, service_ports)
            if kind := self._objects.foreign_policy:
                found = Ruling(doubt=obstacle("policy", "NotJudged", kind=kind))
            elif "NetworkPolicy" in self._objects.unread:
                found = Ruling(doubt=obstacle("policy", "NotRead", kind="NetworkPolicy"))
            self._rulings[key] = found
        return self._rulings[key]

    def _judge(self, target: Target, source: Source, service_ports: tuple[int, ...]) -> Ruling:
        if not self.selecting(target.replicas, "ingress"):
            return self._judge_pods(target, source) if isinstance(source, tuple) else Ruling()
        every_rule = self._rules(target.replicas, "ingress")
        rules = [each for each in every_rule if each.covers(target)]
        if not every_rule:
            return Ruling(self._obstacle("Isolated", target))
        if not rules:
            for number in service_ports:
                if wrong := [each.policy for each in every_rule if each.covers(target._replace(port=number))]:
                    return Ruling(self._obstacle("PortNotAllowed", target, wrong, servicePort=number))
            return Ruling(self._obstacle("PortNotAllowed", target))
        if isinstance(source, tuple):
            return self._judge_pods(target, source)
        if any(not each.peers for each in rules):
            return Ruling()
        unknown = Ruling(doubt=self._obstacle("UnknownClient", target))
        if source == "unknown":
            return unknown
        if _admits_addresses(rules):
            return Ruling()
        if source == "outside":
            return Ruling(self._obstacle("ClientNotAllowed", target))
        found = self._judge_pods(target, self._peers(rules), needs_dns=True)
        has_strangers = any(peer.get("namespaceSelector") is not None for each in rules for peer in each.peers)
        return unknown if found.end and has_strangers and self._objects.namespaces is not None else found

    def _judge_pods(self, target: Target, clients: Iterable[Replicas], *, needs_dns: bool = False) -> Ruling:
        found = Ruling(self._obstacle("ClientNotAllowed", target))
        for client in clients:
            if not self._lets_in(client, target):
                if client.sample.uses_host_network:  # Such a client reaches the pods of its own node.
                    found = Ruling(doubt=self._obstacle("UnknownClient", target))
                continue
            code: Code = "EgressNotAllowed"
            if self._lets_out(client, target):
                if not needs_dns or self._resolves_names(client):
                    return Ruling()
                code = "DnsNotAllowed"
            if found.end and (found.end.code == "ClientNotAllowed" or code == "DnsNotAllowed"):
                found = Ruling(self._obstacle(code, target, self.selecting(client, "egress"), client=client_of(client)))
        return found

    def _obstacle(self, code: Code, target: Target, policies: Sequence[Object] = (), **fields: object) -> Obstacle:
        policies = policies or self.selecting(target.replicas, "ingress")
        return obstacle(
            "policy",
            code,
            namespace=namespace_of(policies[0]) if policies else "",
            policies=",".join(sorted(set(map(name_of, policies)))),
            port=port_text(target.port, target.protocol),
            **fields,
        )

    def _peers(self, rules: Iterable[Rule]) -> Iterator[Replicas]:
        """The pods that the selectors of these rules match.

        The search counts towards the work limit of the policy's namespace.
        """
        for rule in rules:
            for peer in (each for each in rule.peers if not each.get("ipBlock")):
                selector = peer.get("namespaceSelector")
                own = namespace_of(rule.policy)
                for namespace in [own] if selector is None else self._matching_namespaces(selector, own):
                    found = self._objects.selected(namespace, peer.get("podSelector") or {}, payer=own)
                    yield from (each for each in found if not each.sample.uses_host_network)

    def _matching_namespaces(self, selector: Object, payer: str) -> list[str]:
        if name := at(selector, "matchLabels", _NAMESPACE_LABEL):
            return [name] if self._may_select(selector, name) else []
        if (key := repr(selector)) not in self._namespaces:
            known = self._objects.namespaces_with_pods
            self._objects.budget.spend(payer, len(known) * selector_size(selector))
            self._namespaces[key] = [each for each in known if self._may_select(selector, each)]
        return self._namespaces[key]

    # ---- who gets through ----

    def clients(self, target: Target) -> frozenset[Client]:
        """The workloads that can reach both DNS and the target. Includes OUTSIDE if an ipBlock admits some address."""
        rules = [each for each in self._rules(target.replicas, "ingress") if each.covers(target)]
        if not self.selecting(target.replicas, "ingress") or any(not each.peers for each in rules):
            stopped = {
                client_of(each) for each in self._egress_restricted_replicas if not self._gets_through(each, target)
            }
            return self._all_clients - stopped if stopped else self._all_clients
        has_addresses = _admits_addresses(rules)
        candidates = self._all_replicas if has_addresses else self._peers(rules)
        found = frozenset(client_of(each) for each in candidates if self._gets_through(each, target))
        return found | {OUTSIDE} if has_addresses else found

    def refusal(self, client: Client, targets: Iterable[Target]) -> Obstacle | None:
        """Why a workload does not get through to one of these ports. None if it gets through, or has no pods."""
        pods = self._by_client.get(client)
        rulings = (self._judge_pods(each, pods, needs_dns=True) for each in targets) if pods else ()
        return next((each.end for each in rulings if each.end), None)

    @cached_property
    def _by_client(self) -> dict[Client, list[Replicas]]:
        found = defaultdict(list)
        for each in self._all_replicas:
            found[client_of(each)].append(each)
        return found

    def _gets_through(self, client: Replicas, target: Target) -> bool:
        return self.allows(client, target) and self._resolves_names(client)

    @cached_property
    def _all_replicas(self) -> list[Replicas]:
        return [each for namespace in self._objects.namespaces_with_pods for each in self._objects.replicas(namespace)]

    @cached_property
    def _egress_restricted_replicas(self) -> list[Replicas]:
        return [each for each in self._all_replicas if self.selecting(each, "egress")]

    @cached_property
    def _all_clients(self) -> frozenset[Client]:
        return frozenset((OUTSIDE, *map(client_of, self._all_replicas)))

    # ---- signs of a mistake ----

    def names_clients(self, target: Target) -> bool:
        """Whether a rule for the port selects pods by their labels."""
        rules = (each for each in self._rules(target.replicas, "ingress") if each.covers(target))
        return any(peer.get("podSelector") for rule in rules for peer in rule.peers)

    def misled_client(self, target: Target, service_port: int) -> Obstacle | None:
        """Find a client whose egress rule selects the target's pods, but allows the Service's port by mistake."""
        if self._objects.foreign_policy:
            return None
        naming = self._egress_rules_by_target.get(target.replicas, ())
        self._objects.budget.spend(target.replicas.sample.namespace, len(naming))
        for client, rule in naming:
            if rule.covers(target._replace(port=service_port)) and not self._lets_out(client, target):
                fields = {"client": client_of(client), "servicePort": service_port}
                return self._obstacle("EgressNotAllowed", target, [rule.policy], **fields)
        return None

    @cached_property
    def _egress_rules_by_target(self) -> dict[Replicas, list[tuple[Replicas, Rule]]]:
        """For each group of pods, the egress rules that select the group by labels, as (client, rule)."""
        found = defaultdict(list)
        for namespace in self._objects.namespaces_with_pods:
            with suppress(TooMuchWork):  # Costly policies in one namespace must not affect other namespaces' rows.
                for client in self._objects.replicas(namespace):
                    for rule in (each for each in self._rules(client, "egress") if each.ports):
                        named = rule._replace(peers=[each for each in rule.peers if each.get("podSelector")])
                        for server in self._peers([named]):
                            found[server].append((client, rule))
        return found


def _admits_addresses(rules: Iterable[Rule]) -> bool:
    return any(peer.get("ipBlock") for rule in rules for peer in rule.peers)


def _is_port_of(port: Object, target: Target) -> bool:
    if (port.get("protocol") or "TCP") != target.protocol:
        return False
    first = port.get("port")
    if isinstance(first, str):
        return (first, target.port, target.protocol) in target.replicas.sample.ports
    return first is None or bool(first <= target.port <= (port.get("endPort") or first))


def _is_in_block(address: str, block: Object) -> bool:
    parsed = ip_address(address)
    return parsed in _network(block["cidr"]) and not any(parsed in _network(each) for each in block.get("except") or ())


@lru_cache(maxsize=1024)
def _network(text: str) -> IPv4Network | IPv6Network:
    return ip_network(text, strict=False)
