"""A compact record of who owns what, and of what the running pods use. It is built while the cluster is copied."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object, Resource
from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS, WORKLOAD_KINDS
from knarr.kits.objects import controller_of, is_active, is_ready, labels_of, name_of, namespace_of, owners_of, uid_of
from knarr.kits.text.wording import format_count
from knarr.planning.cleaning import UNKNOWN_OWNER
from knarr.planning.unknowns.pod_specs import Use, configuration_uses, has_data, path_uses

#: The kinds of dependents that a message mentions when their owner changes, each with the noun to use.
_NOUNS: Final = {
    "Pod": "pod",
    **{kind: "workload" for kind in WORKLOAD_KINDS if kind != "ReplicaSet"},
    "PersistentVolumeClaim": "claim",
    "PersistentVolume": "volume",
    "Service": "Service",
}


class Ref(NamedTuple):
    kind: str
    namespace: str
    name: str


@dataclass(slots=True)
class Pods:
    """The active pods of one controller, or one pod without a controller. The first pod represents all."""

    owner: Ref
    owner_uid: str
    labels: dict[str, str]
    account: str  # "" if the pod has no token.
    live_uses: tuple[Use, ...]
    path_uses: tuple[Use, ...]
    has_data: bool
    count: int = 0
    ready: int = 0


def is_custom(api_version: str) -> bool:
    return api_version != UNKNOWN_OWNER and api_version.rpartition("/")[0] not in BUILT_IN_GROUPS


def custom_owner(item: Object | None) -> str:
    """The title of the custom object that owns this one, or ""."""
    owners = (each for each in owners_of(item) if is_custom(each.get("apiVersion", "")))
    return next((f"{each['kind']} {each['name']}" for each in owners), "")


class Census:
    def __init__(self) -> None:
        self.budget_owners: dict[Ref, str] = {}  # Only owners of custom kinds.
        self.claims: defaultdict[str, set[str]] = defaultdict(set)  # By namespace.
        self._pods: defaultdict[str, dict[str, Pods]] = defaultdict(dict)  # By namespace, and the owner's uid.
        self._owned: defaultdict[str, Counter[str]] = defaultdict(Counter)  # By owner uid: the count for each noun.
        self._dependents: defaultdict[str, list[str]] = defaultdict(list)  # The dependents other than pods.
        self._controllers: dict[str, Ref] = {}  # The controllers of ReplicaSets and Jobs, by their uid.

    def note(self, resource: Resource, items: Iterable[Object]) -> None:
        noun = _NOUNS.get(resource.kind) if resource.group in BUILT_IN_GROUPS else None
        is_pod = resource == resources.PODS
        for item in items:
            if is_pod and not is_active(item):
                continue
            for owner in owners_of(item):
                if noun:
                    self._owned[owner["uid"]][noun] += 1
                if not is_pod:
                    self._dependents[owner["uid"]].append(uid_of(item))
            if is_pod:
                self._note_pod(item)
            elif resource.kind in INTERMEDIATE_KINDS and (owner := controller_of(item)):
                self._controllers[uid_of(item)] = Ref(owner["kind"], namespace_of(item), owner["name"])
            elif resource == resources.PERSISTENT_VOLUME_CLAIMS:
                self.claims[namespace_of(item)].add(name_of(item))
            elif resource == resources.POD_DISRUPTION_BUDGETS and (title := custom_owner(item)):
                self.budget_owners[Ref(resource.kind, namespace_of(item), name_of(item))] = title

    def _note_pod(self, pod: Object) -> None:
        namespace = namespace_of(pod)
        owner = controller_of(pod) or {"kind": "Pod", "name": name_of(pod), "uid": uid_of(pod)}
        group = self._pods[namespace].get(owner["uid"])
        if group is None:
            spec = pod["spec"]
            has_token = any("serviceAccountToken" in source for source in _projected_sources(spec))
            group = self._pods[namespace][owner["uid"]] = Pods(
                owner=Ref(owner["kind"], namespace, owner["name"]),
                owner_uid=owner["uid"],
                labels=labels_of(pod),
                account=spec.get("serviceAccountName", "default") if has_token else "",
                live_uses=tuple(each for each in configuration_uses(spec) if each.is_live),
                path_uses=tuple(path_uses(spec)),
                has_data=has_data(spec),
            )
        group.count += 1
        group.ready += is_ready(pod)

    def pods(self, namespace: str = "") -> Iterator[Pods]:
        """The pods of one namespace, or of all."""
        for each in [namespace] if namespace else self._pods:
            yield from self._pods.get(each, {}).values()

    def workload_of(self, pods: Pods) -> Ref:
        return self._controllers.get(pods.owner_uid, pods.owner)

    def owned_by(self, uid: str) -> str:
        """What an object owns, directly or not, such as `2 pods and 2 claims`. "" if it owns no pods or data."""
        total: Counter[str] = Counter()
        seen = {uid}
        pending = [uid]
        while pending:
            owner = pending.pop()
            total.update(self._owned.get(owner, ()))
            dependents = set(self._dependents.get(owner, ())) - seen
            seen |= dependents
            pending += dependents
        if total["pod"]:
            del total["workload"]
        parts = [format_count(total[noun], noun) for noun in dict.fromkeys(_NOUNS.values()) if total[noun]]
        return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))


def _projected_sources(spec: Object) -> Iterator[Object]:
    for volume in spec.get("volumes") or ():
        yield from (volume.get("projected") or {}).get("sources") or ()
