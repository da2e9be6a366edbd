"""Limits the memory of the parsed objects that a node caches. Each namespace gets a share of each watch."""

import marshal
from collections.abc import Callable
from typing import Any

from knarr.kits.objects import Object
from knarr.kits.shares import FairBudget
from knarr.network.services import Key, source_ranges

NAMESPACE_BYTES_MAX = 32 << 20
"""A namespace's share of one watch, enough for about 150,000 endpoints."""
NAMESPACE_BYTES_MIN = 1 << 20
SHARES = 4
SELECTOR_BYTES_MAX = 1024


class CopyLimit:
    """The memory limit of one watch."""

    def __init__(
        self,
        fields: Callable[[Object], list[Any]],  # returns the parts of an object that the node keeps
        fallback: Callable[[Object], Object | None] = lambda _: None,  # shrinks an oversized object; None drops it
    ) -> None:
        self._fields = fields
        self.fallback = fallback
        self._bytes = FairBudget(SHARES * NAMESPACE_BYTES_MAX, NAMESPACE_BYTES_MAX, NAMESPACE_BYTES_MIN)

    def admit(self, key: Key, item: Object | None) -> bool:
        """Charge an object's new size in place of its old size. Returns False if the object exceeds the limit,
        or if the master has omitted its contents from the feed for the same reason."""
        size = 0 if item is None else len(marshal.dumps(self._fields(item)))
        fits = not (item and item.get("omitted")) and self._bytes.request(*key, size)
        if not fits:
            self._bytes.set(*key, 0)
        return fits


def service_fields(service: Object) -> list[Any]:
    return [service.get("spec"), service.get("status"), source_ranges(service)]


def slice_fields(item: Object) -> list[Any]:
    return [item.get("ports"), item.get("endpoints")]


def policy_fields(policy: Object) -> list[Any]:
    return [policy.get("spec")]


def peer_fields(pod: Object) -> list[Any]:
    spec = pod.get("spec") or {}
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    return [pod["metadata"].get("labels"), *(each.get("ports") for each in containers)]


def deny_all(policy: Object) -> Object:
    """Strip a policy's rules, so that it allows nothing. An oversized selector is replaced by one for all pods."""
    spec = policy["spec"]
    selector = spec.get("podSelector") if len(marshal.dumps(spec.get("podSelector"))) <= SELECTOR_BYTES_MAX else {}
    return policy | {"spec": {"podSelector": selector, "policyTypes": spec.get("policyTypes")}}
