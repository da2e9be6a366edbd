"""Computes the nftables elements from this node's policies and pods, their possible peers, and all namespaces.

Each namespace is computed separately, and has a quota of rules, sets and members. The oldest policies are admitted
first. A policy that exceeds the quota isolates its pods and allows nothing.
"""

from collections import Counter
from collections.abc import Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from knarr.kits.objects import Object
from knarr.network.elements import Chain, DesiredState, Elements
from knarr.network.family import IPV4, Family, family_of
from knarr.network.pacing import ELEMENT_CPU_SECONDS, RULE_CPU_SECONDS, Pacer
from knarr.network.policy.peer_sets import PeerSets, discard_from_group
from knarr.network.policy.policies import (
    EGRESS,
    INGRESS,
    REACH,
    AllowRule,
    PeerSelector,
    Pod,
    PodKey,
    Policy,
    PolicyChain,
    Port,
    parse_pod,
    parse_policy,
)
from knarr.network.policy.scopes import NAMESPACE_SCOPES_MAX, Scope, reduce_scopes, scopes_in
from knarr.network.services import Key
from knarr.network.values import Warn, ignore_warning

NAMESPACE_RULES_MAX = 10_000
"""A namespace's rule limit. Each combination of policies has a chain, and a policy counts once per chain. Policies
that apply to all isolated pods of the namespace share one chain, which the other chains jump to."""
NODE_RULES_MAX, NAMESPACE_RULES_MIN = 100_000, 1_000
"""The node's rule limit, and the number of rules that a namespace gets even on a full node."""
NAMESPACE_SETS_MAX = 1_000
WATCH_CPU_SECONDS = 0.02
"""What a namespace is charged for the list that begins a new watch."""

PodGroups = dict[tuple[str, tuple[str, ...]], list[str]]
"""The addresses of pods, by direction and the names of the policies that apply to them. The first group of a
direction has the policies common to all its pods. The other groups list only their additional policies."""


@dataclass(slots=True)
class _NamespaceState:
    """A namespace's applied policies on this node. problems: the error message for each rejected policy."""

    sets: set[PeerSelector | Port] = field(default_factory=set)
    rules: int = 0
    members: int = 0
    waits_for_room: bool = False
    chains: set[Chain] = field(default_factory=set)
    scopes: set[Scope] = field(default_factory=set)
    isolated: set[str] = field(default_factory=set)
    egress_isolated: set[str] = field(default_factory=set)
    problems: dict[str, str] = field(default_factory=dict)


class PolicyState:
    """The policy state of a node. A pod is stored once per watch, because the watches advance independently."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.policies: dict[str, dict[str, Policy]] = {}  # by namespace and name
        self.pods: dict[PodKey, Pod] = {}
        self.dirty: set[str] = set()  # the namespaces whose chains are out of date
        self.scopes: set[Scope] = set()  # the watches that the chains need
        self.desired = {IPV4: DesiredState()}  # IPv6 is added once a local pod has an IPv6 address
        self.pacer = Pacer()
        self._local_pods: dict[str, set[PodKey]] = {}
        self._sandboxes: set[str] = set()  # the first address of each sandbox
        self._running: set[str] = set()  # all addresses of those sandboxes
        self._local_families: set[Family] = set()
        self._last_peers: dict[PodKey, Pod] = {}
        self._lost_watches: set[str] = set()
        self._urgent: set[str] = set()
        self._dirty_pods: set[PodKey] = set()
        self._new_labels: dict[str, Mapping[str, str] | None] = {}
        self._sets = PeerSets()
        self._applied: dict[str, _NamespaceState] = {}

    @property
    def isolated(self) -> set[str]:
        """The IPv4 addresses that have an ingress policy."""
        return {address for each in self._applied.values() for address in each.isolated}

    def has_egress_policy(self, namespace: str, address: str) -> bool:
        return namespace in self._applied and address in self._applied[namespace].egress_isolated

    @property
    def problems(self) -> dict[Key, str]:
        return {(space, name): why for space, each in self._applied.items() for name, why in each.problems.items()}

    def put_policy(self, item: Object, warn: Warn = ignore_warning) -> None:
        namespace = item["metadata"]["namespace"]
        name = item["metadata"]["name"]
        policy = parse_policy(item, warn)
        policies = self.policies.setdefault(namespace, {})
        if policies.get(name) != policy and namespace in self._local_pods:
            self.dirty.add(namespace)
        policies[name] = policy

    def remove_policy(self, key: Key) -> None:
        namespace, name = key
        if self.policies.get(namespace, {}).pop(name, None):
            if not self.policies[namespace]:
                del self.policies[namespace]
            if namespace in self._local_pods:
                self.dirty.add(namespace)

    def put_namespace(self, item: Object) -> None:
        self._new_labels[item["metadata"]["name"]] = item["metadata"].get("labels") or {}

    def remove_namespace(self, name: str) -> None:
        self._new_labels[name] = None

    def set_running(self, pods: Iterable[Pod]) -> None:
        """Set the pods that have a sandbox on this node.

        These pods override what the API says. The API may not show their addresses yet, or may still assign those
        addresses to earlier pods.
        """
        sandboxes = {pod.addresses[0]: pod for pod in pods}
        for address in self._sandboxes | sandboxes.keys():
            self._set_pod(("", address), sandboxes.get(address))
        running = {address for pod in sandboxes.values() for address in pod.addresses}
        if changed := self._running ^ running:
            for key, pod in self.pods.items():
                if not changed.isdisjoint(pod.addresses):
                    self._mark_dirty(key, pod, is_urgent=True)
        self._sandboxes = set(sandboxes)
        self._running = running

    def set_lost_watches(self, watches: set[str]) -> None:
        """Stop allowing these watches' pods as peers, since the data may be stale. "" is the local pod watch."""
        if changed := watches ^ self._lost_watches:
            self._dirty_pods.update(key for key in self.pods if _watch_of(key) in changed)
        self._lost_watches = watches

    def put_pod(self, item: Object, warn: Warn = ignore_warning) -> bool:
        """Add or update a pod of this node. Returns whether anything has changed."""
        meta = item["metadata"]
        return self._set_pod((meta["namespace"], meta["name"]), parse_pod(item, self.node, warn))

    def put_peer(self, watch: str, item: Object) -> bool:
        """Like `put_pod`, for a pod from a peer watch. Only the pod's own node reports warnings about the pod."""
        name, pod = (item["metadata"]["namespace"], item["metadata"]["name"]), parse_pod(item, self.node)
        if pod is None:
            return self.remove_pod((*name, watch))
        if self._last_peers.get(name) != (pod := pod._replace(here=False)):  # all watches share one copy of the pod
            self._last_peers[name] = pod
        return self._set_pod((*name, watch), self._last_peers[name])

    def remove_pod(self, key: PodKey) -> bool:
        self._last_peers.pop(key[:2], None)
        return self._set_pod(key, None)

    def _set_pod(self, key: PodKey, pod: Pod | None) -> bool:
        before = self.pods.get(key)
        if before == pod:
            return False
        # A change of address bypasses pacing, so that a reused address never keeps the chain of its previous pod.
        moved = not (before and pod and (before.namespace, before.addresses) == (pod.namespace, pod.addresses))
        if before:
            del self.pods[key]
            self._mark_dirty(key, before, moved)
            if before.here:
                discard_from_group(self._local_pods, before.namespace, key)
        if pod:
            self.pods[key] = pod
            self._mark_dirty(key, pod, moved)
            if pod.here:
                self._local_pods.setdefault(pod.namespace, set()).add(key)
                self._local_families.update(map(family_of, pod.addresses))
        return True

    def _mark_dirty(self, key: PodKey, pod: Pod, is_urgent: bool) -> None:
        self._dirty_pods.add(key)
        if pod.here:
            self.dirty.add(pod.namespace)
            if is_urgent:
                self._urgent.add(pod.namespace)

    def _effective_pod(self, key: PodKey) -> Pod | None:
        """The pod with this key. A running sandbox overrides what the API says about any of its addresses."""
        pod = self.pods.get(key)
        return None if pod is None or (key[0] and not self._running.isdisjoint(pod.addresses)) else pod

    def sync_all(self, family: Family = IPV4) -> DesiredState:
        """Process all changes at once; returns one family's elements for this node's pods."""
        for _ in self.sync_round(urgent={*self._local_pods, *self._applied}):
            pass
        return self.desired[family]

    def sync_round(self, urgent: Iterable[str] = ()) -> Iterator[None]:
        """Like `sync_all`, but in short steps. Objects may change between the steps.

        A namespace that has used up its time budget stays dirty, unless it is urgent.
        """
        self._add_families()
        yield from self.sync_peers()
        self._urgent.update(self.dirty.intersection(urgent))
        due = [each for each in self.dirty if each in self._urgent or not self.pacer.delay(each)]
        yield from self._sync_namespaces(due)
        yield from self._sync_members()

    def _add_families(self) -> None:
        """Start to compute a new family's elements.

        This happens only at the start of a round, so that the elements are complete when the round ends.
        """
        for family in self._local_families - self.desired.keys():
            self.desired[family] = DesiredState()
            self._sets.changed.update(self.pods)
            self.dirty.update(self._local_pods)
            self._urgent.update(self._local_pods)

    def sync_peers(self) -> Iterator[None]:
        """Update the members of the sets. This is never delayed, because other namespaces' policies depend on it."""
        for name in list(self._new_labels):
            users, pods = self._sets.put_namespace(name, self._new_labels.pop(name))
            self.dirty |= users
            self._dirty_pods |= pods
            yield
        for key in list(self._dirty_pods):
            self._dirty_pods.remove(key)
            self._sets.put_pod(key, None if _watch_of(key) in self._lost_watches else self._effective_pod(key))
            yield from self._sync_namespaces(list(self._sets.overgrown))
            yield
        yield from self._sync_members()

    def _sync_members(self) -> Iterator[None]:
        while self._sets.changed:
            key = self._sets.changed.pop()
            for family, desired in self.desired.items():
                desired.put(key, self._sets.elements(key, family))
            yield

    def _sync_namespaces(self, namespaces: list[str]) -> Iterator[None]:
        for namespace in namespaces:
            for marked in (self.dirty, self._urgent, self._sets.overgrown):
                marked.discard(namespace)
            try:
                yield from self.pacer.charging_steps(namespace, self._sync_namespace(namespace))
            except BaseException:
                self.dirty.add(namespace)
                raise
        if namespaces:
            self.scopes = reduce_scopes(scope for each in self._applied.values() for scope in each.scopes)

    def _sync_namespace(self, namespace: str) -> Iterator[None]:
        policies = dict(sorted(self.policies.get(namespace, {}).items(), key=lambda each: (each[1].created, each[0])))
        pods = list(filter(None, map(self._effective_pod, sorted(self._local_pods.get(namespace, ())))))
        groups = yield from _group_pods(pods, policies)
        applied = yield from self._admit_policies(namespace, policies, groups)
        before = self._applied.get(namespace, _NamespaceState())
        elements = {family: Elements({each.set_name: {} for each in applied.sets}) for family in self.desired}
        needed: set[tuple[str, AllowRule]] = set()
        common: dict[str, str] = {}
        for (direction, names), addresses in groups.items():
            admitted = [policies[name].rules[direction] for name in names if name not in applied.problems]
            rules = tuple(dict.fromkeys(rule for each in admitted for rule in each.allowed))
            chain = PolicyChain(direction, rules, common.get(direction, "drop"))
            name = chain.name
            common.setdefault(direction, f"goto {name}" if rules else "drop")
            if chain not in before.chains:
                self.pacer.charge(namespace, RULE_CPU_SECONDS * len(elements) * sum(each.size for each in admitted))
            needed.update((direction, rule) for rule in chain.rules_)
            for family, part in elements.items():
                own = family.select(addresses)
                part.chains.add(replace(chain, family=family))
                part.maps.setdefault(direction, {}).update(dict.fromkeys(own, f"jump {name}"))
                part.maps.setdefault("itself", {}).update({f"{address} . {address}": "" for address in own})
            yield
        applied.scopes = yield from self._required_scopes(needed, applied.sets)
        applied.chains = elements[IPV4].chains
        applied.isolated = set(elements[IPV4].maps.get(INGRESS, ()))
        applied.egress_isolated = set(elements[IPV4].maps.get(EGRESS, ()))
        self.pacer.charge(namespace, WATCH_CPU_SECONDS * len(applied.scopes - before.scopes))
        if applied.sets != before.sets:
            self.pacer.charge(namespace, ELEMENT_CPU_SECONDS * len(elements) * applied.members)
        self._sets.keep_only(namespace, applied.sets)
        for family, part in elements.items():
            self.desired[family].put((namespace,), part)
        self._applied.pop(namespace, None)
        if applied.rules < before.rules:
            self.dirty.update(other for other, each in self._applied.items() if each.waits_for_room)
        if groups:
            self._applied[namespace] = applied

    def _admit_policies(
        self, namespace: str, policies: dict[str, Policy], groups: PodGroups
    ) -> Generator[None, None, _NamespaceState]:
        """Find out which policies fit into the namespace's share, and fill their sets."""
        uses = Counter((name, direction) for direction, names in groups for name in names)
        applied = _NamespaceState()
        weight = 0
        members = 0
        held = self._applied.get(namespace, applied).rules
        room = max(NODE_RULES_MAX - sum(each.rules for each in self._applied.values()), 0) + held
        for name, policy in policies.items():
            used = [(each, count) for direction, each in policy.rules.items() if (count := uses[name, direction])]
            more_rules = sum(each.size * count for each, count in used)
            new = {source for each, _ in used for source in each.sets} - applied.sets
            more_weight = sum(each.weight for each in new)
            excess = ""
            if applied.rules + more_rules > NAMESPACE_RULES_MAX:
                excess = f"need more than {NAMESPACE_RULES_MAX} rules"
            elif applied.rules + more_rules > max(room, NAMESPACE_RULES_MIN):
                excess = f"and the others need more than {NODE_RULES_MAX} rules"
                applied.waits_for_room = True
            elif weight + more_weight > NAMESPACE_SETS_MAX:
                excess = f"have more than {NAMESPACE_SETS_MAX} selectors and named ports"
            for source in () if excess else new:
                if members <= self._sets.members_max:
                    members += self._sets.use(namespace, source)
                    yield
                if members > self._sets.members_max:
                    excess = "select the same pods too often"
            if excess:
                applied.problems[name] = f"this policy allows nothing on {self.node}: those of its namespace {excess}"
            else:
                weight += more_weight
                applied.rules += more_rules
                applied.members = members
                applied.sets |= new
            yield
        return applied

    def _required_scopes(
        self, rules: set[tuple[str, AllowRule]], sets: set[PeerSelector | Port]
    ) -> Generator[None, None, set[Scope]]:
        for direction, rule in rules:
            has_names = direction != INGRESS and any(port.name for port in rule.ports or ())
            if has_names and (rule.peers is None or not all(isinstance(peer, PeerSelector) for peer in rule.peers)):
                # Watch all pods: any pod may be the destination, and the named port's number depends on that pod.
                return {Scope()}
        scopes: list[Scope] = []
        for peer in (each for each in sets if isinstance(each, PeerSelector)):
            if peer.namespaces is None or not peer.namespaces.key_count:
                scopes.append(Scope(peer.namespace, peer.pods.text))
            else:
                selected = [name for name, labels in self._sets.namespaces.items() if peer.namespaces.matches(labels)]
                scopes += scopes_in(selected, peer.pods.text)
                yield
        return reduce_scopes(scopes, NAMESPACE_SCOPES_MAX)


def _group_pods(pods: list[Pod], policies: dict[str, Policy]) -> Generator[None, None, PodGroups]:
    groups: PodGroups = {}
    for direction in (INGRESS, EGRESS, REACH):
        selectors = {name: policy.pods for name, policy in policies.items() if direction in policy.rules}
        selected: dict[tuple[str, ...], list[str]] = {}
        for pod in pods if selectors else ():
            if names := tuple(name for name, selector in selectors.items() if selector.matches(pod.labels)):
                selected.setdefault(names, []).extend(pod.addresses)
            yield
        if selected:
            common = set(selectors).intersection(*selected)
            first = tuple(name for name in selectors if name in common)
            groups[direction, first] = selected.pop(first, [])
            for names, addresses in selected.items():
                groups[direction, tuple(name for name in names if name not in common)] = addresses
    return groups


def _watch_of(key: PodKey) -> str:
    return "".join(key[2:])
