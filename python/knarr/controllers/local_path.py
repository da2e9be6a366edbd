"""Provisions the volumes of class `local-path`: a folder on the node that the scheduler chose for the first pod of a
claim.

    claim with this provisioner and a chosen node --> PersistentVolume of type local, for this claim and on this node
    claim grows --> the volume's size grows too       volume released, policy Delete --> folder removed, then the volume

The node creates the folder when a pod first uses it, and removes it on request. This works like any other
provisioner of Kubernetes, through the same annotations.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from knarr.client.protocol import Object
from knarr.controllers._storage.rows import (
    PROVISIONED_BY,
    PROVISIONER,
    SELECTED_NODE,
    Claim,
    Class,
    Node,
    Volume,
    claim_is_gone,
)
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import CLAIMS, NODES, STORAGE_CLASSES, VOLUMES, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.quantity import amount

NAME: Final = "knarr.dev/local-path"
_RELEASED: Final = "released.knarr.dev/"  # and a volume's name: an annotation of its Node
_HOST: Final = "kubernetes.io/hostname"


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a claim, or /name of a volume."""
    plan = Plan()
    namespace, name = split(key)
    if not namespace:
        volume = views[Volume].get("", name)
        if volume is not None and volume.says(PROVISIONED_BY) == NAME:
            _remove(views, plan, volume)
        return plan
    claim = views[Claim].get(namespace, name)
    if claim is None or claim.deleted is not None or claim.says(PROVISIONER) != NAME:
        return plan
    if claim.phase == "Bound":
        _grow(views, plan, claim)
    elif not claim.get("volumeName") and views[Volume].get("", f"pvc-{claim.uid}") is None:
        _make(views, plan, claim)
    return plan


def _make(views: Views, plan: Plan, claim: Claim) -> None:
    found, chosen = views[Class].get("", claim.storage_class), claim.says(SELECTED_NODE)
    if found is None or not chosen:
        return
    node = views[Node].get("", chosen)
    regarding = reference(CLAIMS, claim.namespace, claim.name, claim.uid)
    wrong = ""
    if node is None or not node.folder:
        wrong = f"node {chosen} does not report its volume directory"
    elif set(claim.get("accessModes") or ()) - {"ReadWriteOnce", "ReadWriteOncePod"}:
        wrong = "a volume on one node can only be ReadWriteOnce or ReadWriteOncePod"
    elif claim.get("volumeMode") == "Block":
        wrong = "block volumes are not supported"
    elif claim.get("dataSource") or claim.get("dataSourceRef"):
        wrong = "dataSource is not supported"
    elif claim.get("volumeAttributesClassName"):
        wrong = "volumeAttributesClassName is not supported"
    elif any((claim.get("selector") or {}).values()):
        wrong = "a selector only chooses among existing volumes"
    if wrong or node is None:
        text = f'failed to provision volume with StorageClass "{found.name}": {wrong}'
        plan.events.append(Event(regarding, "ProvisioningFailed", text, "Warning"))
        return
    if found.parameters:
        text = f'the parameters {", ".join(sorted(found.parameters))} of StorageClass "{found.name}" have no effect'
        plan.events.append(Event(regarding, "ParametersIgnored", text, "Warning"))
    name = f"pvc-{claim.uid}"
    here = {"key": _HOST, "operator": "In", "values": [(node.labels or {}).get(_HOST, node.name)]}
    body: Object = {
        "apiVersion": "v1",
        "kind": VOLUMES.kind,
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: NAME}},
        "spec": {
            "accessModes": claim.get("accessModes"),
            "capacity": {"storage": claim.requests["storage"]},
            "claimRef": regarding,
            "local": {"path": f"{node.folder}/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            "persistentVolumeReclaimPolicy": found.reclaim or "Delete",
            "storageClassName": found.name,
            "volumeMode": "Filesystem",
        },
    }
    if found.mount_options:
        body["spec"]["mountOptions"] = found.mount_options
    done = Event(regarding, "ProvisioningSucceeded", f"Successfully provisioned volume {name}")
    plan.writes.append(Write("create", VOLUMES, body=body, exists_ok=True, on_success=done))


def _grow(views: Views, plan: Plan, claim: Claim) -> None:
    """A folder has no size, so the requested one is only recorded."""
    volume = views[Volume].get("", claim.get("volumeName") or "")
    if volume is not None and amount(volume.get("capacity"), "storage") < amount(claim.requests, "storage"):
        grown = {"spec": {"capacity": {"storage": claim.requests["storage"]}}}
        plan.writes.append(Write("patch", VOLUMES, "", volume.name, grown, uid=volume.uid))


def _remove(views: Views, plan: Plan, volume: Volume) -> None:
    """Remove the folder first, because a deleted volume triggers nothing. If the node is gone, so is the folder; a
    hollow node without a server has no real one."""
    if volume.phase != "Released" or volume.get("persistentVolumeReclaimPolicy") != "Delete" or volume.deleted:
        return
    if not (volume.get("claimRef") or {}).get("uid"):
        return  # an administrator has freed it for another claim, and the phase will follow
    regarding = reference(VOLUMES, "", volume.name, volume.uid)
    host = _host(volume)
    if not host:
        text = f"the volume's path or node affinity is not one that {NAME} creates"
        plan.events.append(Event(regarding, "VolumeFailedDelete", text, "Warning"))
        return
    # The empty patch fails if the volume has changed since, for example to the policy Retain.
    unchanged = Write("patch", VOLUMES, "", volume.name, {}, uid=volume.uid, revision=volume.revision)
    plan.writes += [claim_is_gone(volume), unchanged]
    node = next((node for node in views[Node].all() if (node.labels or {}).get(_HOST, node.name) == host), None)
    if node is not None and node.port:
        text = f"the folder on node {node.name} cannot be removed: {{error}}"
        failed = Event(regarding, "VolumeFailedDelete", text, "Warning")
        route = f"proxy/volumes/{volume.name}/remove"
        unmark = _mark_released(node, volume, None, group=3)
        plan.writes += [
            _mark_released(node, volume, "true", group=1),
            Write("create", NODES, "", node.name, {}, route, group=2, on_failure=failed),
            unmark,
        ]
        plan.failed = lambda _: [unmark]
    plan.writes.append(Write("delete", VOLUMES, "", volume.name, uid=volume.uid, group=4, missing_ok=True))


def _host(volume: Volume) -> str:
    """The host name of its node; "" if the volume does not have the form that `_make` gives it."""
    if not (volume.get("local") or {}).get("path", "").endswith(f"/{volume.name}"):
        return ""
    match volume.get("nodeAffinity"):
        case {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"operator": "In", "values": [str(host)]}]}]}}:
            return host
    return ""


def _mark_released(node: Node, volume: Volume, value: str | None, group: int) -> Write:
    """A node may not read a volume that none of its pods uses. It removes only those that its Node object names."""
    body = {"metadata": {"annotations": {_RELEASED + volume.name: value}}}
    return Write("patch", NODES, "", node.name, body, group=group)


CONTROLLER = Controller(
    name="local-path",
    account="local-path-provisioner",
    watches=(
        Watch(CLAIMS, Claim, (Itself(),)),
        Watch(VOLUMES, Volume, (Itself(),)),
        Watch(STORAGE_CLASSES, Class),
        Watch(NODES, Node),
    ),
    writes=(
        Writes(VOLUMES, ("create", "delete", "patch"), fields=("spec.capacity",)),
        Writes(NODES, ("create",), "proxy"),
        Writes(NODES, ("patch",)),
        Writes(CLAIMS, ("get",)),
    ),
    reconcile=reconcile,
)
