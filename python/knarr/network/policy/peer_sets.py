"""The sets of peer pods for this node's policies. A policy names a set by selectors, or by the name of a port.

A "user" of a set is a namespace whose policies name that set. Several users can share a set. All of the set's members
count against the limit of each user.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from knarr.network.elements import Elements
from knarr.network.family import Family
from knarr.network.policy.policies import PeerSelector, Pod, PodKey, Port

MEMBERS_MAX, MEMBERS_PER_POD = 20_000, 4
"""The member limit of one namespace's sets: a base, plus an allowance for each known pod."""
GROWTH_TOLERATED = 1.25
"""Sets may exceed the limit by this factor, so that policies are not checked again for each new pod."""


@dataclass(slots=True, eq=False)
class _PeerSet:
    source: PeerSelector | Port
    name: str
    members: set[PodKey] = field(default_factory=set)
    users: set[str] = field(default_factory=set)


class PeerSets:
    """Tracks the members of each set. The caller clears `changed` and `overgrown`."""

    def __init__(self) -> None:
        self.namespaces: dict[str, Mapping[str, str]] = {}
        self.changed: set[PodKey] = set()  # the pods whose elements may have changed
        self.overgrown: set[str] = set()  # the users whose sets exceed the member limit
        self._pods: dict[PodKey, Pod] = {}
        self._pods_in: dict[str, set[PodKey]] = {}
        self._sets: dict[PeerSelector | Port, _PeerSet] = {}
        self._sets_for: dict[str, set[_PeerSet]] = {}
        """The sets, by the namespace of their members. The key "" holds those that span namespaces."""
        self._sets_of: dict[PodKey, set[_PeerSet]] = {}
        self._used: dict[str, set[PeerSelector | Port]] = {}
        self._member_counts: Counter[str] = Counter()

    @property
    def members_max(self) -> int:
        return MEMBERS_MAX + MEMBERS_PER_POD * len(self._pods)

    def put_pod(self, key: PodKey, pod: Pod | None) -> None:
        if before := self._pods.pop(key, None):
            discard_from_group(self._pods_in, before.namespace, key)
        old = self._sets_of.pop(key, set())
        new = set[_PeerSet]()
        if pod:
            self._pods[key] = pod
            self._pods_in.setdefault(pod.namespace, set()).add(key)
            candidates = (*self._sets_for.get("", ()), *self._sets_for.get(pod.namespace, ()))
            if new := {each for each in candidates if self._selects_pod(each.source, pod)}:
                self._sets_of[key] = new
        for each in old - new:
            each.members.remove(key)
            self._member_counts.subtract(each.users)
        limit = self.members_max * GROWTH_TOLERATED
        for each in new - old:
            each.members.add(key)
            self._member_counts.update(each.users)
            self.overgrown.update(user for user in each.users if self._member_counts[user] > limit)
        if old or new:
            self.changed.add(key)

    def put_namespace(self, name: str, labels: Mapping[str, str] | None) -> tuple[set[str], set[PodKey]]:
        """Set a namespace's labels. Returns the users whose selection changed, and the pods to pass to `put_pod`."""
        sources = [each.source for each in self._sets_for.get("", ()) if isinstance(each.source, PeerSelector)]
        before = [(source, self._selects_namespace(source, name)) for source in sources]
        self.namespaces.pop(name, None)
        if labels is not None:
            self.namespaces[name] = labels
        changed = (self._sets[source].users for source, old in before if self._selects_namespace(source, name) != old)
        affected = set[str]().union(*changed)
        return affected, self._pods_in.get(name, set()) if affected else set()

    def _selects_namespace(self, source: PeerSelector, namespace: str) -> bool:
        if source.namespaces is None:
            return source.namespace == namespace
        return namespace in self.namespaces and source.namespaces.matches(self.namespaces[namespace])

    def _selects_pod(self, source: PeerSelector | Port, pod: Pod) -> bool:
        if isinstance(source, Port):
            return (source.name, source.protocol) in pod.ports
        return source.pods.matches(pod.labels) and self._selects_namespace(source, pod.namespace)

    def use(self, user: str, source: PeerSelector | Port) -> int:
        """Register the namespace `user` as a user of a set, creating the set if needed. Returns the set's size."""
        peer_set = self._sets.get(source) or self._create_set(source)
        if user not in peer_set.users:
            peer_set.users.add(user)
            self._used.setdefault(user, set()).add(source)
            self._member_counts[user] += len(peer_set.members)
        return len(peer_set.members)

    def _create_set(self, source: PeerSelector | Port) -> _PeerSet:
        result = self._sets[source] = _PeerSet(source, source.set_name)
        self._sets_for.setdefault(_namespace_of(source), set()).add(result)
        result.members = {key for key in self._candidates(source) if self._selects_pod(source, self._pods[key])}
        for key in result.members:
            self._sets_of.setdefault(key, set()).add(result)
        self.changed |= result.members
        return result

    def _candidates(self, source: PeerSelector | Port) -> Iterator[PodKey]:
        for namespace in [own] if (own := _namespace_of(source)) else self._pods_in:
            if isinstance(source, Port) or self._selects_namespace(source, namespace):
                yield from self._pods_in.get(namespace, ())

    def keep_only(self, user: str, sources: set[PeerSelector | Port]) -> None:
        for source in self._used.get(user, set()) - sources:
            discard_from_group(self._used, user, source)
            peer_set = self._sets[source]
            peer_set.users.remove(user)
            self._member_counts[user] -= len(peer_set.members)
            if not peer_set.users:
                del self._sets[source]
                discard_from_group(self._sets_for, _namespace_of(source), peer_set)
                for key in peer_set.members:
                    discard_from_group(self._sets_of, key, peer_set)
                self.changed |= peer_set.members
        if not sources:
            del self._member_counts[user]

    def elements(self, key: PodKey, family: Family) -> Elements:
        result = Elements()
        if (pod := self._pods.get(key)) and (addresses := dict.fromkeys(family.select(pod.addresses), "")):
            for each in self._sets_of.get(key, ()):
                if isinstance(port := each.source, Port):
                    numbers = pod.ports[port.name, port.protocol]
                    keys = (f"{address} . {port.protocol} . {number}" for address in addresses for number in numbers)
                    result.maps[each.name] = dict.fromkeys(keys, "")
                else:
                    result.maps[each.name] = addresses
        return result


def _namespace_of(source: PeerSelector | Port) -> str:
    return source.namespace if isinstance(source, PeerSelector) else ""


def discard_from_group[Group, Item](index: dict[Group, set[Item]], group: Group, item: Item) -> None:
    """Remove an item from its group, and the group once it is empty."""
    index[group].discard(item)
    if not index[group]:
        del index[group]
