"""The rows for claims, volumes and classes, and their annotations."""

from __future__ import annotations

from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.objects import CLAIMS
from knarr.controllers.runtime.plan import Write
from knarr.kits.quantity import amount

BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_CLASS: Final = "volume.beta.kubernetes.io/storage-class"


class Claim(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    created: Annotated[str | None, "metadata.creationTimestamp"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    phase: Annotated[str | None, "status.phase"]
    capacity: Annotated[dict[str, str] | None, "status.capacity"]

    def says(self, annotation: str) -> str:
        return (self.annotations or {}).get(annotation, "")

    def get(self, field: str) -> Any:
        return (self.spec or {}).get(field)

    @property
    def requests(self) -> dict[str, str]:
        return (self.get("resources") or {}).get("requests") or {}

    @property
    def storage_class(self) -> str:
        return self.says(_CLASS) or self.get("storageClassName") or ""


class Volume(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    phase: Annotated[str | None, "status.phase"]
    claimed_by: Annotated[str | None, "spec.claimRef.name"]

    def says(self, annotation: str) -> str:
        return (self.annotations or {}).get(annotation, "")

    def get(self, field: str) -> Any:
        return (self.spec or {}).get(field)

    @property
    def storage_class(self) -> str:
        return self.says(_CLASS) or self.get("storageClassName") or ""

    @property
    def affinity(self) -> Object:
        """The nodes that can access it, as terms of a node affinity; empty: all nodes."""
        required = (self.get("nodeAffinity") or {}).get("required")
        if not required:
            return {}
        return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}

    def is_for(self, claim: Claim) -> bool:
        """Whether it names this claim. If it was named before the claim existed, there is no uid."""
        ref = self.get("claimRef") or {}
        named = (ref.get("namespace"), ref.get("name")) == (claim.namespace, claim.name)
        return named and ref.get("uid") in (None, "", claim.uid)


class Class(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    provisioner: Annotated[str | None, "provisioner"]
    reclaim: Annotated[str | None, "reclaimPolicy"]
    binding: Annotated[str | None, "volumeBindingMode"]
    grows: Annotated[bool | None, "allowVolumeExpansion"]
    mount_options: Annotated[list[str] | None, "mountOptions"]
    parameters: Annotated[dict[str, str] | None, "parameters"]

    @property
    def waits(self) -> bool:
        """A claim gets its volume only after a pod that uses it has a node."""
        return self.binding == "WaitForFirstConsumer"


class Node(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    folder: Annotated[str | None, "metadata.annotations['knarr.dev/volumes']"]
    created_volumes: Annotated[str | None, "metadata.annotations['knarr.dev/created-volumes']"]
    runtime: Annotated[str | None, "status.nodeInfo.containerRuntimeVersion"]
    port: Annotated[int | None, "status.daemonEndpoints.kubeletEndpoint.Port"]


def claim_is_gone(volume: Volume) -> Write:
    """Stops a plan if the server still has the volume's claim. The view of claims may be behind that of volumes."""
    ref = volume.get("claimRef")
    return Write("absent", CLAIMS, ref.get("namespace") or "", ref.get("name") or "", uid=ref["uid"], missing_ok=True)


def fits(volume: Volume, claim: Claim) -> bool:
    """Whether a volume matches a claim, ignoring nodes and labels."""
    return (
        set(claim.get("accessModes") or ()) <= set(volume.get("accessModes") or ())
        and volume.storage_class == claim.storage_class
        and (volume.get("volumeMode") or "Filesystem") == (claim.get("volumeMode") or "Filesystem")
        and (volume.get("volumeAttributesClassName") or "") == (claim.get("volumeAttributesClassName") or "")
        and amount(volume.get("capacity"), "storage") >= amount(claim.requests, "storage")
    )


def best(views: Views, claim: Claim) -> Volume | None:
    """The smallest free volume that matches. A volume that names the claim has priority.

    Source: component-helpers `storage/volume/pv_helpers.go`, FindMatchingVolume.
    """
    named = [volume for volume in views[Volume].all() if volume.deleted is None and volume.is_for(claim)]
    if named:
        return min(named, key=lambda volume: volume.name)
    found = views[Class].get("", claim.storage_class)
    node = views[Node].get("", claim.says(SELECTED_NODE)) if claim.says(SELECTED_NODE) else None
    if found is not None and found.waits and node is None:
        return None
    selector = claim.get("selector")
    candidates = views[Volume].selected(selector, "") if selector else views[Volume].all()
    free = [
        volume
        for volume in candidates
        if volume.phase == "Available"
        and volume.deleted is None
        and not volume.get("claimRef")
        and fits(volume, claim)
        and (node is None or reaches(volume, node))
    ]
    return min(free, key=lambda volume: (amount(volume.get("capacity"), "storage"), volume.name), default=None)


def reaches(volume: Volume, node: Node) -> bool:
    """Whether a volume can be used on a node."""
    from knarr.pods import Placement

    return Placement(volume.affinity).selects(node.name, node.labels)
