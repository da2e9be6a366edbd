"""Looks up in a copy the objects that pods need to start. `knarr why` does the same in a real cluster."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from knarr.conventions.pod_needs import Need, unmet_need
from knarr.diagnosis.restarts import NEEDED_RESOURCES
from knarr.kits.objects import is_terminating
from knarr.plan_engine.inventory import Inventory
from knarr.planning.kinds import Coverage

#: The cluster puts these ConfigMaps into each namespace.
_PUBLISHED: Final = ("kube-root-ca.crt", "openshift-service-ca.crt")


class _NeededObject(NamedTuple):
    keys: frozenset[str]
    is_terminating: bool = False
    pull_secrets: tuple[str, ...] = ()


class Needs:
    """Finds what pods need. It reads each object once, so use it only while the copy does not change."""

    def __init__(self, inventory: Inventory, coverage: Coverage) -> None:
        self._inventory = inventory
        self._coverage = coverage
        self._found: dict[tuple[str, str, str], _NeededObject | None] = {}

    def unmet(self, namespace: str, needs: Iterable[Need]) -> Iterator[tuple[Need, str]]:
        """Each need that is not met, with the reason in the words of `why`. Unread objects are assumed to exist."""
        for need in needs:
            if need.name in _PUBLISHED or not self._coverage.has(NEEDED_RESOURCES[need.kind], namespace):
                continue
            found = self._find(namespace, need.kind, need.name)
            if unmet := unmet_need(need, found.keys if found else None):
                yield need, f"{need.kind} {need.name} {f'has no key {need.key}' if unmet.key else 'does not exist'}"
            elif found and found.is_terminating and need.kind == "PersistentVolumeClaim":
                yield need, f"{need.kind} {need.name} is being deleted"

    def pull_secrets_of(self, namespace: str, account: str) -> list[Need]:
        """The image pull Secrets that admission adds to a ServiceAccount's pods if a pod names none of its own."""
        found = self._find(namespace, "ServiceAccount", account)
        return [Need("Secret", name, is_for_pulls=True) for name in (found.pull_secrets if found else ()) if name]

    def _find(self, namespace: str, kind: str, name: str) -> _NeededObject | None:
        resource = NEEDED_RESOURCES[kind]
        key = namespace if resource.namespaced else "", name
        if (kind, *key) not in self._found:
            item = self._inventory.get(resource, key)
            self._found[kind, *key] = None
            if item:
                keys = frozenset((*(item.get("data") or ()), *(item.get("binaryData") or ())))
                pull_secrets = tuple(each.get("name", "") for each in item.get("imagePullSecrets") or ())
                self._found[kind, *key] = _NeededObject(keys, is_terminating(item), pull_secrets)
        return self._found[kind, *key]
