"""Attaches CSI volumes to their pods' nodes. It creates VolumeAttachments, and the driver's attacher acts on them.

    pod on a node --> VolumeAttachment --attacher: attached--> in the Node's volumesAttached --> the node mounts it
    no pod, not in volumesInUse --> out of volumesAttached --> VolumeAttachment deleted --attacher: detached--> gone

A node adds a volume to `volumesInUse` before it looks at `volumesAttached`. The removal from `volumesAttached` fails
if the Node has changed, so a volume is never detached while it is being mounted.

Source: kubernetes `pkg/controller/volume/attachdetach/reconciler`.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    VOLUME_ATTACHMENTS,
)
from knarr.controllers._plans import delete_object, reference_to, requeue, with_kind
from knarr.controllers.runtime.cached import pods_with_claims
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself, NamedByField
from knarr.controllers.storage._rows import Volume
from knarr.conventions.csi_names import UNIQUE_PREFIX, attachment_name, digest, unique_volume_name

VOLUME_KEY: Final = "knarr.dev/volume"
"""Key of a VolumeAttachment's annotation (the volume's unique name) and label (a digest of that name)."""
UNMOUNT_SECONDS_MAX: Final = 360.0
"""How long a node that is not ready may keep a volume that no pod needs there."""
_RETRY_SECONDS: Final = 1.0
_CSI_DRIVER: Final = "spec.csi.driver"
_OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"


class Pod(ObjectRow):
    node: Annotated[str | None, "spec.nodeName"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]
    phase: Annotated[str | None, "status.phase"]


class Claim(ObjectRow):
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    phase: Annotated[str | None, "status.phase"]


class Node(ObjectRow):
    in_use: Annotated[list[str] | None, "status.volumesInUse"]
    attached: Annotated[list[dict[str, str]] | None, "status.volumesAttached"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]


class Attachment(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    unique_name: Annotated[str | None, "metadata.annotations['knarr.dev/volume']"]
    node: Annotated[str | None, "spec.nodeName"]
    volume: Annotated[str | None, "spec.source.persistentVolumeName"]
    attached: Annotated[bool | None, "status.attached"]
    error: Annotated[str | None, "status.attachError.message"]


class Driver(ObjectRow):
    attach_required: Annotated[bool | None, "spec.attachRequired"]


@dataclass
class DesiredAttachment:
    """A volume that pods need on one node."""

    volume: Volume
    node: str
    pods: list[Pod] = field(default_factory=list)

    @property
    def unique_name(self) -> str:
        return unique_volume_name(self.volume.get("csi")["driver"], self.volume.get("csi")["volumeHandle"])

    def events(self, reason: str, text: str, kind: Any = "Warning") -> list[Event]:
        return [Event(reference_to(PODS, pod), reason, text, kind) for pod in self.pods]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Attach and detach volumes. The key is a node's `/name`, or the `namespace/name` of a claim that binds late."""
    plan = Plan()
    namespace, name = split(key)
    if namespace:
        claim = views[Claim].get(namespace, name)
        if claim is not None and _attachable_volume(views, plan, claim) is not None:
            pods = [pod for pod in pods_with_claims(views, Pod, namespace) if claim in _pod_claims(views, pod)]
            _create_attachments(views, plan, key, _desired_attachments(views, plan, pods))
        return plan
    pods = views[Pod].with_field("spec.nodeName", name) if len(views[Claim]) else []
    all_desired = _desired_attachments(views, plan, pods)
    _create_attachments(views, plan, key, all_desired)
    _update_node(views, plan, name, {desired.unique_name: desired for desired in all_desired}, now)
    return plan


def _may_have_volumes(views: Views, key: str) -> bool:
    """Whether a node may need a reconcile. If no CSI volume exists, that is so only if earlier volumes left state."""
    if views.memory or len(views[Attachment]) or views[Volume].field_values(_CSI_DRIVER):
        return True
    node = views[Node].get("", split(key)[1])
    return node is not None and bool(node.attached)


def _pod_claims(views: Views, pod: Pod) -> Iterator[Claim]:
    for volume in pod.volumes or ():
        if "persistentVolumeClaim" in volume:
            if claim := views[Claim].get(pod.namespace, volume["persistentVolumeClaim"]["claimName"]):
                yield claim
        elif "ephemeral" in volume:
            claim = views[Claim].get(pod.namespace, f"{pod.name}-{volume['name']}")
            if claim and any(owner.get("controller") and owner["uid"] == pod.uid for owner in claim.owners or ()):
                yield claim


def _attachable_volume(views: Views, plan: Plan, claim: Claim) -> Volume | None:
    """The claim's volume, if it has to be attached."""
    if claim.phase != "Bound":
        return None
    volume = views[Volume].get("", (claim.spec or {}).get("volumeName") or "")
    if volume is None or (volume.get("claimRef") or {}).get("uid") != claim.uid:
        requeue(plan, _RETRY_SECONDS)  # the view of volumes is behind
        return None
    if not volume.get("csi"):
        return None
    driver = views[Driver].get("", volume.get("csi")["driver"])
    return None if driver is not None and driver.attach_required is False else volume


def _desired_attachments(views: Views, plan: Plan, pods: Iterable[Pod]) -> list[DesiredAttachment]:
    found: dict[tuple[str, str], DesiredAttachment] = {}
    for pod in pods:
        if not pod.node or pod.phase in ("Succeeded", "Failed"):
            continue
        for claim in _pod_claims(views, pod):
            volume = _attachable_volume(views, plan, claim)
            if volume is not None and views[Node].get("", pod.node) is not None:
                desired = DesiredAttachment(volume, pod.node)
                found.setdefault((desired.unique_name, pod.node), desired).pods.append(pod)
    return list(found.values())


def _create_attachments(views: Views, plan: Plan, key: str, all_desired: list[DesiredAttachment]) -> None:
    blocked = set()
    taken = set()
    for desired in all_desired:
        if views[Attachment].get("", _attachment_name_for(desired.volume, desired.node)) is not None:
            continue
        exclusive = not {"ReadWriteMany", "ReadOnlyMany"} & set(desired.volume.get("accessModes") or ())
        if exclusive and (desired.unique_name in taken or _is_attached_elsewhere(views, desired)):
            blocked.add(mark := (desired.unique_name, desired.node, *(pod.uid for pod in desired.pods)))
            if mark not in views.memory.get(f"blocked {key}", ()):
                why = (
                    "Volume is already exclusively attached to one node, "
                    "waiting on detach before it can be attached to another node"
                )
                plan.events += desired.events(
                    "FailedAttachVolume", f'Waiting for detach for volume "{desired.volume.name}" {why}'
                )
            requeue(plan, _RETRY_SECONDS)
        else:
            taken.add(desired.unique_name)
            plan.writes.append(Write("create", VOLUME_ATTACHMENTS, body=_new_attachment(desired), exists_ok=True))
    _set_or_clear_memory(views, f"blocked {key}", blocked)


def _is_attached_elsewhere(views: Views, desired: DesiredAttachment) -> bool:
    """Whether the volume is attached to another node. The view may lack a new attachment, so the server is asked too.
    There is only one worker, so no attachment is created between this request and the write."""
    known = (
        *views[Attachment].with_field("spec.source.persistentVolumeName", desired.volume.name),
        *views[Attachment].with_field(f"metadata.annotations['{VOLUME_KEY}']", desired.unique_name),
    )
    if any(attachment.node != desired.node for attachment in known):
        return True
    (found,) = views.ask(
        Question(f"{VOLUME_ATTACHMENTS.path('')}?labelSelector={VOLUME_KEY}%3D{_volume_label(desired)}")
    )
    if isinstance(found, ApiError):
        raise found
    return any(attachment["spec"]["nodeName"] != desired.node for attachment in found["items"])


def _attachment_name_for(volume: Volume, node: str) -> str:
    return attachment_name(volume.get("csi")["driver"], volume.get("csi")["volumeHandle"], node)


def _volume_label(desired: DesiredAttachment) -> str:
    return digest(desired.unique_name)[:40]


def _new_attachment(desired: DesiredAttachment) -> Object:
    metadata = {
        "name": _attachment_name_for(desired.volume, desired.node),
        "labels": {VOLUME_KEY: _volume_label(desired)},
        "annotations": {VOLUME_KEY: desired.unique_name},
    }
    source = {"persistentVolumeName": desired.volume.name}
    spec = {"attacher": desired.volume.get("csi")["driver"], "nodeName": desired.node, "source": source}
    return with_kind(VOLUME_ATTACHMENTS, metadata=metadata, spec=spec)


def _managed_attachments(views: Views, node: str) -> Iterator[tuple[str, Attachment]]:
    """The attachments created by this controller or kube-controller-manager, with their volumes' unique names."""
    for attachment in views[Attachment].with_field("spec.nodeName", node):
        volume = views[Volume].get("", attachment.volume or "")
        if attachment.unique_name:
            yield attachment.unique_name, attachment
        elif volume is not None and volume.get("csi") and attachment.name == _attachment_name_for(volume, node):
            yield DesiredAttachment(volume, node).unique_name, attachment


def _update_node(views: Views, plan: Plan, name: str, all_desired: dict[str, DesiredAttachment], now: datetime) -> None:
    """Detach what is not needed, and list the rest in `volumesAttached`."""
    node = views[Node].get("", name)
    before = (node.attached if node is not None else None) or []
    listed = {entry["name"] for entry in before}
    attached = {each for each in listed if not each.startswith(UNIQUE_PREFIX)}
    detach: list[Attachment] = []
    unneeded_since: dict[str, datetime] = {}
    for volume, attachment in _managed_attachments(views, name):
        if attachment.deleted:
            continue
        if (desired := all_desired.get(volume)) is not None:
            plan.events += _progress_events(desired, attachment, volume in listed)
        else:
            since = unneeded_since[attachment.uid] = views.memory.get(f"unneeded {name}", {}).get(attachment.uid, now)
            if _may_detach(plan, node, volume, (now - since).total_seconds()):
                detach.append(attachment)
                continue
        if attachment.attached:
            attached.add(volume)
    _set_or_clear_memory(views, f"unneeded {name}", unneeded_since)
    if node is not None and (detach or attached != listed):
        entries = [entry for entry in before if entry["name"] in attached]
        entries += [{"name": each, "devicePath": ""} for each in sorted(attached - listed)]
        status = {"status": {"volumesAttached": entries or None}}
        plan.writes.append(Write("patch", NODES, "", name, status, "status", uid=node.uid, revision=node.revision))
    plan.writes += [delete_object(VOLUME_ATTACHMENTS, a, group=1) for a in detach]


def _progress_events(desired: DesiredAttachment, attachment: Attachment, listed: bool) -> list[Event]:
    volume = f'volume "{desired.volume.name}"'
    if attachment.attached and not listed:
        return desired.events("SuccessfulAttachVolume", f"AttachVolume.Attach succeeded for {volume} ", "Normal")
    if attachment.error and not attachment.attached:
        return desired.events("FailedAttachVolume", f"AttachVolume.Attach failed for {volume} : {attachment.error}")
    return []


def _may_detach(plan: Plan, node: Node | None, volume: str, unneeded_seconds: float) -> bool:
    """Whether the volume may be detached now.

    A deleted node cannot report an unmount, so its volume is detached after UNMOUNT_SECONDS_MAX.
    """
    if node is not None:
        if volume not in (node.in_use or ()) or any(taint["key"] == _OUT_OF_SERVICE for taint in node.taints or ()):
            return True
        if node.ready == "True":
            return False
    if unneeded_seconds < UNMOUNT_SECONDS_MAX:
        requeue(plan, UNMOUNT_SECONDS_MAX - unneeded_seconds)
        return False
    return True


def _set_or_clear_memory(views: Views, key: str, value: object) -> None:
    if value:
        views.memory[key] = value
    else:
        views.memory.pop(key, None)


CONTROLLER = Controller(
    name="attach-detach",
    account="attachdetach-controller",
    watches=(
        Watch(NODES, Node, (Itself(only_if=_may_have_volumes),)),
        Watch(
            PODS,
            Pod,
            (NamedByField("spec.nodeName", fields=("spec.nodeName", "status.phase"), only_if=_may_have_volumes),),
            ("spec.nodeName",),
        ),
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (Itself(fields=("status.phase",)),)),
        Watch(PERSISTENT_VOLUMES, Volume, indexes=(_CSI_DRIVER,)),
        Watch(CSI_DRIVERS, Driver, (Every(Node, only_if=_may_have_volumes),)),
        Watch(
            VOLUME_ATTACHMENTS,
            Attachment,
            (NamedByField("spec.nodeName"),),
            ("spec.nodeName", "spec.source.persistentVolumeName", f"metadata.annotations['{VOLUME_KEY}']"),
        ),
    ),
    writes=(
        Writes(VOLUME_ATTACHMENTS, ("create", "delete", "list")),
        Writes(NODES, ("patch",), "status", ("status.volumesAttached",)),
    ),
    reconcile=reconcile,
    workers=1,
)
