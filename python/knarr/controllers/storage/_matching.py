"""Which volume a claim gets. Source: component-helpers `storage/volume/pv_helpers.go`, FindMatchingVolume."""

from collections.abc import Iterable, Iterator, Set
from fractions import Fraction
from functools import cached_property
from typing import Final

from knarr.controllers.runtime.declare import Identity, Views
from knarr.controllers.storage._rows import (
    SELECTED_NODE,
    Claim,
    Namespace,
    Node,
    StorageClass,
    Volume,
    volumes_with_claim_ref,
)
from knarr.kits.text.quantity import resource_amount
lazy from knarr.pods import Placement

NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"


class VolumeMatcher:
    """Matches claims to volumes during one reconcile. It sorts the free volumes only once."""

    def __init__(self, views: Views) -> None:
        self._views = views

    def best(self, claim: Claim, taken: Set[str]) -> Volume | None:
        """Choose a volume for a claim that names none. A reserved volume wins, then the free volume with the fewest
        access modes, then the smallest. taken: the names of volumes to skip."""
        reserved = [
            volume
            for volume in volumes_with_claim_ref(self._views, claim.namespace, claim.name)
            if volume.name not in taken and _is_reserved(volume, claim)
        ]
        if reserved:
            # Prefer a volume whose binding has already begun.
            return min(
                reserved, key=lambda volume: (volume.phase != "Bound", not volume.claim_uid, _volume_sort_key(volume))
            )
        return next(self.acceptable(claim, (volume for volume in self._free if volume.name not in taken)), None)

    def needs_reservation(self, claim: Claim) -> bool:
        """Whether the claim is a tenant's. It gets no free volume, because that may hold somebody else's data."""
        namespace = self._views[Namespace].get("", claim.namespace)
        return namespace is not None and namespace.isolated == "true"

    def acceptable(self, claim: Claim, volumes: Iterable[Volume]) -> Iterator[Volume]:
        """Yield the free volumes that the binder may choose for a claim.

        If the class waits for a pod, the scheduler chooses. But a scheduler of an earlier release chooses only a node,
        even if the class has no provisioner. The binder then chooses among that node's volumes.
        """
        if self.needs_reservation(claim):
            return
        found, node = self._views[StorageClass].get("", claim.storage_class), None
        if found is not None and found.waits_for_consumer:
            node = self._views[Node].get("", claim.annotation(SELECTED_NODE))
            if node is None or found.provisioner != NO_PROVISIONER:
                return
        selector = claim.get("selector")
        selected: set[str] | None = None
        for volume in volumes:
            if volume.storage_class != claim.storage_class:
                continue
            if selector and selected is None:
                selected = {each.name for each in self._views[Identity].selected(selector, "")}
            if selected is not None and volume.name not in selected:
                continue
            if not mismatch_reason(volume, claim) and (node is None or _is_accessible_from(volume, node)):
                yield volume

    @cached_property
    def _free(self) -> list[Volume]:
        available = self._views[Volume].with_field("status.phase", "Available")
        return sorted((volume for volume in available if volume.is_free), key=_volume_sort_key)


def mismatch_reason(volume: Volume, claim: Claim) -> str:
    """Why a claim cannot have a free volume, apart from nodes and labels; "" if it can."""
    if volume.deleted is not None:
        return f'the volume is marked for deletion "{volume.name}"'
    if _is_too_small(volume, claim):
        return "requested PV is too small"
    if volume.storage_class != claim.storage_class:
        return "storageClassName does not match"
    return _incompatibility_reason(volume, claim)


def volume_modes_differ(volume: Volume, claim: Claim) -> bool:
    return bool((volume.get("volumeMode") or "Filesystem") != (claim.get("volumeMode") or "Filesystem"))


def _is_reserved(volume: Volume, claim: Claim) -> bool:
    """Whether the volume is pre-bound to the claim. Its class and labels are then ignored."""
    is_usable = volume.deleted is None or volume.phase == "Bound"
    return (
        volume.is_for(claim)
        and is_usable
        and not _is_too_small(volume, claim)
        and not _incompatibility_reason(volume, claim)
    )


def _incompatibility_reason(volume: Volume, claim: Claim) -> str:
    if (volume.get("volumeAttributesClassName") or "") != (claim.get("volumeAttributesClassName") or ""):
        return "volumeAttributesClassName does not match"
    if volume_modes_differ(volume, claim):
        return "incompatible volumeMode"
    if not set(claim.get("accessModes") or ()) <= set(volume.get("accessModes") or ()):
        return "incompatible accessMode"
    return ""


def _is_too_small(volume: Volume, claim: Claim) -> bool:
    return resource_amount(volume.get("capacity"), "storage") < resource_amount(claim.requests, "storage")


def _volume_sort_key(volume: Volume) -> tuple[int, Fraction, str]:
    return len(set(volume.get("accessModes") or ())), resource_amount(volume.get("capacity"), "storage"), volume.name


def _is_accessible_from(volume: Volume, node: Node) -> bool:
    return Placement(volume.affinity).selects(node.name, node.labels)
