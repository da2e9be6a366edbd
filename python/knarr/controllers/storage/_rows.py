"""What the storage controllers share: the rows of claims, volumes and classes, their annotations, and some writes."""

from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.controllers._plans import patch_object
from knarr.controllers.runtime.declare import ObjectRow, Views
from knarr.controllers.runtime.plan import Write
from knarr.conventions.tenants import ISOLATED, LOCAL_VOLUMES

BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"
OLD_PROVISIONER: Final = "volume.beta.kubernetes.io/storage-provisioner"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_CLASS: Final = "volume.beta.kubernetes.io/storage-class"
_IS_DEFAULT: Final = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")


class StorageRow(ObjectRow):
    """The fields that claims and volumes have in common."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    phase: Annotated[str | None, "status.phase"]

    def has(self, annotation: str) -> bool:
        return annotation in (self.annotations or {})

    def annotation(self, annotation: str) -> str:
        return (self.annotations or {}).get(annotation, "")

    def get(self, field: str) -> Any:
        return (self.spec or {}).get(field)

    @property
    def storage_class(self) -> str:
        return self.annotation(_CLASS) if self.has(_CLASS) else self.get("storageClassName") or ""


class Claim(StorageRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    capacity: Annotated[dict[str, str] | None, "status.capacity"]
    volume_name: Annotated[str | None, "spec.volumeName"]
    access_modes: Annotated[list[str] | None, "status.accessModes"]
    attributes_class: Annotated[str | None, "status.currentVolumeAttributesClassName"]

    @property
    def requests(self) -> dict[str, str]:
        return (self.get("resources") or {}).get("requests") or {}

    @property
    def specifies_class(self) -> bool:
        """Whether the claim specifies a class. An empty name counts too: it requests a volume without a class."""
        return self.has(_CLASS) or self.get("storageClassName") is not None


class Volume(StorageRow):
    claimed_by: Annotated[str | None, "spec.claimRef.name"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    claimed_by_uid: Annotated[str | None, "spec.claimRef.uid"]

    @property
    def is_free(self) -> bool:
        """Whether the volume has no claimRef. An empty claimRef counts as set."""
        return self.get("claimRef") is None

    @property
    def claim_key(self) -> tuple[str, str]:
        ref = self.get("claimRef") or {}
        return ref.get("namespace") or "", ref.get("name") or ""

    @property
    def claim_uid(self) -> str:
        """The claim's uid, or "" if the volume is free or only reserved by name."""
        return (self.get("claimRef") or {}).get("uid") or ""

    @property
    def affinity(self) -> Object:
        """The node affinity of this volume; empty if all nodes can access it."""
        required = (self.get("nodeAffinity") or {}).get("required")
        if not required:
            return {}
        return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}

    def is_for(self, claim: Claim) -> bool:
        """Whether the volume's claimRef points to this claim. A pre-bound claimRef has no uid."""
        return self.claim_key == (claim.namespace, claim.name) and self.claim_uid in ("", claim.uid)


class StorageClass(ObjectRow):
    provisioner: Annotated[str | None, "provisioner"]
    reclaim: Annotated[str | None, "reclaimPolicy"]
    binding: Annotated[str | None, "volumeBindingMode"]
    grows: Annotated[bool | None, "allowVolumeExpansion"]
    mount_options: Annotated[list[str] | None, "mountOptions"]
    parameters: Annotated[dict[str, str] | None, "parameters"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]

    @property
    def is_default(self) -> bool:
        return any((self.annotations or {}).get(each) == "true" for each in _IS_DEFAULT)

    @property
    def waits_for_consumer(self) -> bool:
        """Whether this class delays binding until a pod that uses the claim is scheduled."""
        return self.binding == "WaitForFirstConsumer"


class Namespace(ObjectRow):
    isolated: Annotated[str | None, f"metadata.labels['{ISOLATED}']"]
    local_volumes: Annotated[str | None, f"metadata.labels['{LOCAL_VOLUMES}']"]


class Node(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    folder: Annotated[str | None, "metadata.annotations['knarr.dev/volumes']"]
    created_volumes: Annotated[str | None, "metadata.annotations['knarr.dev/created-volumes']"]
    runtime: Annotated[str | None, "status.nodeInfo.containerRuntimeVersion"]
    port: Annotated[int | None, "status.daemonEndpoints.kubeletEndpoint.Port"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]

    def annotation(self, annotation: str) -> str:
        return (self.annotations or {}).get(annotation, "")

    @property
    def is_hollow(self) -> bool:
        return (self.runtime or "").startswith("hollow:")


def require_claim_gone(volume: Volume) -> Write:
    """Build a check that fails the plan if the volume's claim still exists, because the view may be stale."""
    return Write("absent", PERSISTENT_VOLUME_CLAIMS, *volume.claim_key, uid=volume.claim_uid, missing_ok=True)


def require_claim_unchanged(claim: Claim) -> Write:
    """Build an empty patch that fails the plan if the claim has changed or is gone."""
    return patch_claim(claim, {})


def patch_claim(claim: Claim, body: Object, group: int = 0) -> Write:
    """A patch of the claim that fails if the claim has changed since it was read."""
    return patch_object(PERSISTENT_VOLUME_CLAIMS, claim, body, revision=claim.revision, group=group)


def patch_volume(volume: Volume, body: Object, group: int = 0) -> Write:
    """A patch of the volume that fails if the volume has changed since it was read."""
    return patch_object(PERSISTENT_VOLUMES, volume, body, revision=volume.revision, group=group)


def clear_selected_node(claim: Claim) -> Write:
    """Tells the scheduler to choose a node for the claim again."""
    return patch_claim(claim, {"metadata": {"annotations": {SELECTED_NODE: None}}})


def volumes_with_claim_ref(views: Views, namespace: str, name: str) -> list[Volume]:
    """The volumes whose claimRef has this name, with any uid."""
    found = views[Volume].with_field("spec.claimRef.name", name)
    return [volume for volume in found if volume.claim_key == (namespace, name)]


def pending_claims(views: Views, namespace_key: str) -> list[str]:
    """The keys of the pending claims in the Namespace with this key."""
    claims = views[Claim].in_namespace(namespace_key.removeprefix("/"))
    return [f"{each.namespace}/{each.name}" for each in claims if each.phase == "Pending"]
