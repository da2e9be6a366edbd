"""Provisions the volumes of class `local-path`: a folder on the node that the scheduler chose for the first pod of a
claim.

    claim with this provisioner and a chosen node --> PersistentVolume of type local, for this claim and on this node
    claim grows --> the volume's size grows too       volume released, policy Delete --> folder removed, then the volume

    the chosen node is gone --> the choice is withdrawn, and the scheduler makes another
    the Node lists the volume --> marked as created, so its folder is never created again
    a restore made the cluster forget a folder with the claim's name --> the claim waits; see _forgotten_volumes.py

The node creates the folder when a pod first uses the volume. On request, it moves the folder to the node's recycle bin.
This controller uses the same annotations and finalizer as any other Kubernetes provisioner. The finalizer keeps a
deleted volume until its folder is removed.
Source: sig-storage-lib-external-provisioner, `controller/controller.go`.
"""

from dataclasses import replace
from datetime import datetime
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import (
    NAMESPACES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    STORAGE_CLASSES,
)
from knarr.controllers._plans import patch_object, reference_to
from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.host_settings import host_settings
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Every, Itself, NamedByField, Related
from knarr.controllers.storage import _forgotten_volumes
from knarr.controllers.storage._protection import add_finalizer, remove_finalizer
from knarr.controllers.storage._rows import (
    OLD_PROVISIONER,
    PROVISIONED_BY,
    PROVISIONER,
    SELECTED_NODE,
    Claim,
    Namespace,
    Node,
    StorageClass,
    Volume,
    clear_selected_node,
    patch_volume,
    pending_claims,
    require_claim_gone,
    require_claim_unchanged,
)
from knarr.conventions.volume_reports import unconfirmed_volumes
from knarr.kits.text.quantity import resource_amount
from knarr.kits.text.wording import command, format_names

NAME: Final = "knarr.dev/local-path"
FINALIZER: Final = "external-provisioner.volume.kubernetes.io/finalizer"
_RELEASED: Final = "released.knarr.dev/"  # the prefix of a Node annotation, followed by a volume's name
CREATED: Final = "knarr.dev/directory-created"
BIN: Final = "knarr.dev/bin"  # "false" on a volume whose folder is deleted at once
_HOST: Final = "kubernetes.io/hostname"
_CLAIM_UID: Final = "spec.claimRef.uid"
_PENDING: Final = ("status.phase", "Pending")
_RECHECK_SECONDS: Final = 60.0
_HELD_RECHECK_SECONDS: Final = 5.0


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Provision, expand, mark or remove local volumes.

    The key is `namespace/name` of a claim or a pod, `/name` of a volume or a node, or `/uid` of a volume's claim.
    """
    plan = Plan()
    namespace, name = split(key)
    if not namespace:
        if (node := views[Node].get("", name)) is not None:
            _mark_node_volumes_created(views, plan, node)
            for each in unconfirmed_volumes(node.name, node.annotations):
                _confirm(plan, node, views[Volume].get("", each.name))
            plan.writes += _forgotten_volumes.request_report(views, node, now)
        if (volume := views[Volume].get("", name)) is not None:
            _sync_volume(views, plan, volume)
            if not plan.writes and (own_node := _node_of(views, volume)) is not None:
                _confirm(plan, own_node, volume)
        elif not name.startswith("pvc-"):
            for volume in views[Volume].with_field(_CLAIM_UID, name):
                _cancel_removal(views, plan, volume)
        elif (claim := views[Claim].of_uid(name.removeprefix("pvc-"))) is not None and _needs_volume(views, claim):
            # The volume was deleted before the claim was bound to it, so provision it again. The plan first checks that
            # the claim is unchanged, because the view of claims may be behind.
            _provision(views, plan, claim, now)
            if plan.writes:
                plan.writes = [require_claim_unchanged(claim), *(replace(write, group=1) for write in plan.writes)]
        return plan
    if (claim := views[Claim].get(namespace, name)) is not None:
        if _needs_volume(views, claim):
            _provision(views, plan, claim, now)
        elif (volume := views[Volume].get("", claim.volume_name or "")) is not None:
            _expand_volume(plan, claim, volume)
    return plan


def _sync_volume(views: Views, plan: Plan, volume: Volume) -> None:
    """Plan only the volume's next step.

    Each write is conditional on the volume's revision, so a second step would conflict. The write wakes the key again.
    """
    if volume.annotation(PROVISIONED_BY) != NAME:
        return
    _remove_released_volume(views, plan, volume)
    if not plan.writes:
        _sync_finalizer(plan, volume)
    if not plan.writes and (claim := views[Claim].of_uid(volume.claim_uid)) is not None:
        _expand_volume(plan, claim, volume)
    if not plan.writes and not volume.annotation(CREATED) and (node := _node_of(views, volume)) is not None:
        _mark_node_volumes_created(views, plan, node, only=volume.name)


def _sync_finalizer(plan: Plan, volume: Volume) -> None:
    """Add or remove the finalizer. A volume needs the finalizer only if its folder will have to be removed.

    If a volume is deleted while it has no claim, it is never released, so its folder stays.
    """
    will_remove = volume.get("persistentVolumeReclaimPolicy") == "Delete" and bool(_volume_host_name(volume))
    if not will_remove or (volume.deleted is not None and volume.phase not in ("Bound", "Released")):
        if FINALIZER in (volume.finalizers or ()):
            plan.writes.append(remove_finalizer(PERSISTENT_VOLUMES, volume, FINALIZER))
    elif volume.phase == "Bound":
        plan.writes += add_finalizer(PERSISTENT_VOLUMES, volume, FINALIZER)


def _mark_node_volumes_created(views: Views, plan: Plan, node: Node, only: str = "") -> None:
    """Mark each volume in the Node's list as created. A Node is trusted only about its own volumes."""
    names = set((node.created_volumes or "").split(","))
    for name in sorted(names & {only} if only else names):
        volume = views[Volume].get("", name)
        if volume is not None and _volume_host_name(volume) == _host_name(node):
            _mark_created(plan, volume)


def _confirm(plan: Plan, node: Node, volume: Volume | None) -> None:
    """Remove this volume's "unconfirmed" mark from the Node.

    A volume that was moved to this node stays unconfirmed while its PersistentVolume names another node.
    """
    if volume is not None and _volume_host_name(volume) in ("", _host_name(node)):
        plan.writes += _forgotten_volumes.confirm(node, volume)


def _mark_created(plan: Plan, volume: Volume) -> None:
    if volume.annotation(PROVISIONED_BY) == NAME and not volume.annotation(CREATED):
        body = {"metadata": {"annotations": {CREATED: "true"}}}
        plan.writes.append(patch_object(PERSISTENT_VOLUMES, volume, body, missing_ok=True))


def _needs_volume(views: Views, claim: Claim) -> bool:
    provisioner = claim.annotation(PROVISIONER if claim.has(PROVISIONER) else OLD_PROVISIONER)
    is_waiting = provisioner == NAME and claim.deleted is None and not claim.volume_name
    return is_waiting and views[Volume].get("", f"pvc-{claim.uid}") is None


def _provision(views: Views, plan: Plan, claim: Claim, now: datetime) -> None:
    found, chosen = views[StorageClass].get("", claim.storage_class), claim.annotation(SELECTED_NODE)
    if found is None or found.provisioner != NAME or (found.waits_for_consumer and not chosen):
        return
    node = views[Node].get("", chosen)
    regarding = reference_to(PERSISTENT_VOLUME_CLAIMS, claim)
    parameters = found.parameters or {}
    problem = ""
    if "local-path" in host_settings(views).disable:
        problem = "local-path is off in this cluster: see the setting `disable`"
    elif (namespace := views[Namespace].get("", claim.namespace)) and namespace.local_volumes == "false":
        problem = "a tenant gets local volumes only with --local-volumes"
    elif not chosen:
        problem = "no node was chosen: the class needs the volumeBindingMode WaitForFirstConsumer"
    elif node is None:
        problem = f'node "{chosen}" not found'
        plan.writes.append(clear_selected_node(claim))
    elif not node.folder:
        problem = f"node {chosen} does not report its volume directory"
    elif set(claim.get("accessModes") or ()) - {"ReadWriteOnce", "ReadWriteOncePod"}:
        problem = "a volume on one node can only be ReadWriteOnce or ReadWriteOncePod"
    elif claim.get("volumeMode") == "Block":
        problem = "block volumes are not supported"
    elif claim.get("dataSource") or claim.get("dataSourceRef"):
        problem = "dataSource is not supported"
    elif claim.get("volumeAttributesClassName"):
        problem = "volumeAttributesClassName is not supported"
    elif any((claim.get("selector") or {}).values()):
        problem = "a selector only chooses among existing volumes"
    elif parameters.get("bin", "true") not in ("true", "false"):
        problem = 'the parameter bin must be "true" or "false"'
    if problem or node is None:
        text = f'failed to provision volume with StorageClass "{found.name}": {problem}'
        plan.events.append(Event(regarding, "ProvisioningFailed", text, "Warning"))
        return
    if (waiting := _reason_to_wait(views, claim, node, now)) is not None:
        plan.events.append(waiting)
        plan.requeue_after = _HELD_RECHECK_SECONDS
        return
    if ignored := sorted(parameters.keys() - {"bin"}):
        text = f'the parameters {", ".join(ignored)} of StorageClass "{found.name}" have no effect'
        plan.events.append(Event(regarding, "ParametersIgnored", text, "Warning"))
    name = f"pvc-{claim.uid}"
    on_node = {"key": _HOST, "operator": "In", "values": [_host_name(node)]}
    body: Object = {
        "apiVersion": "v1",
        "kind": PERSISTENT_VOLUMES.kind,
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: NAME}},
        "spec": {
            "accessModes": claim.get("accessModes"),
            "capacity": {"storage": claim.requests["storage"]},
            "claimRef": regarding,
            "local": {"path": f"{node.folder}/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
            "persistentVolumeReclaimPolicy": found.reclaim or "Delete",
            "storageClassName": found.name,
            "volumeMode": "Filesystem",
        },
    }
    if body["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
        body["metadata"]["finalizers"] = [FINALIZER]
    if parameters.get("bin") == "false":
        body["metadata"]["annotations"][BIN] = "false"
    if found.mount_options:
        body["spec"]["mountOptions"] = found.mount_options
    done = Event(regarding, "ProvisioningSucceeded", f"Successfully provisioned volume {name}")
    plan.writes.append(Write("create", PERSISTENT_VOLUMES, body=body, exists_ok=True, on_success=done))


def _reason_to_wait(views: Views, claim: Claim, node: Node, now: datetime) -> Event | None:
    regarding = reference_to(PERSISTENT_VOLUME_CLAIMS, claim)
    if (earlier := _forgotten_volumes.find_forgotten(views, claim, node.name)) is not None:
        return Event(regarding, "EarlierVolumeFound", f"{earlier.problem}; {earlier.cure}", "Warning")
    if awaited := _forgotten_volumes.awaited_reports(views, now):
        text = f"the cluster was just restored or recovered, and {awaited}. The claim waits for them"
        return Event(regarding, "WaitingForNodes", text)
    if overdue := _forgotten_volumes.overdue_nodes(views, now):
        text = (
            f"node {format_names(overdue)} has not reported since the cluster was restored or recovered, and may have"
            " earlier data of this claim; start or repair that host. Only if it is lost for good,"
            f" run `{command('knarr host remove {}', overdue[0])}`, and the claim starts empty"
        )
        return Event(regarding, "WaitingForNodes", text, "Warning")
    return None


def _expand_volume(plan: Plan, claim: Claim, volume: Volume) -> None:
    """Raise the volume's capacity to the request. A folder has no size limit, so only the number changes."""
    is_bound = claim.phase == "Bound" and claim.volume_name == volume.name and volume.is_for(claim)
    is_too_small = resource_amount(volume.get("capacity"), "storage") < resource_amount(claim.requests, "storage")
    if is_bound and is_too_small and volume.annotation(PROVISIONED_BY) == NAME:
        plan.writes.append(patch_volume(volume, {"spec": {"capacity": {"storage": claim.requests["storage"]}}}))


def _remove_released_volume(views: Views, plan: Plan, volume: Volume) -> None:
    """Remove a released volume's folder, then the volume. The volume goes last, because nothing triggers a retry once
    it is deleted. The folder is skipped if the node is gone, or is a hollow node without a server."""
    if volume.phase != "Released" or volume.get("persistentVolumeReclaimPolicy") != "Delete":
        return
    if not volume.claim_uid:
        return  # an administrator has freed the volume for another claim, and the phase will follow
    has_finalizer = FINALIZER in (volume.finalizers or ())
    if volume.deleted is not None and not has_finalizer:
        return  # The volume's folder is removed already, or the volume was deleted in a way that keeps the folder.
    regarding = reference(PERSISTENT_VOLUMES, "", volume.name, volume.uid)
    if not _volume_host_name(volume):
        text = f"the volume's path or node affinity is not one that {NAME} creates"
        plan.events.append(Event(regarding, "VolumeFailedDelete", text, "Warning"))
        return
    claim = views[Claim].of_uid(volume.claim_uid)
    if claim is None or claim.volume_name in (None, "", volume.name):
        plan.writes.append(require_claim_gone(volume))
    elif volume.name != f"pvc-{claim.uid}" or volume.annotation(CREATED):
        # This volume was pointed at a claim that is bound to another volume. Keep its data while the claim exists.
        plan.requeue_after = _RECHECK_SECONDS
        return
    # The empty patch fails if the volume has changed since, for example to the policy Retain.
    plan.writes.append(patch_volume(volume, {}))
    node = _node_of(views, volume)
    if node is not None and node.port:
        text = f"the folder on node {node.name} cannot be removed: {{error}}"
        failed = Event(regarding, "VolumeFailedDelete", text, "Warning")
        route = f"proxy/volumes/{volume.name}/remove"
        unmark = _release_annotation_patch(node, volume, None, group=3)
        plan.writes += [
            _release_annotation_patch(node, volume, "purge" if volume.annotation(BIN) == "false" else "true", group=1),
            Write("create", NODES, "", node.name, {}, route, group=2, on_failure=failed),
            unmark,
        ]
        plan.failed = lambda _: [unmark]
    if volume.deleted is None:
        delete = Write("delete", PERSISTENT_VOLUMES, "", volume.name, uid=volume.uid, revision=volume.revision)
        plan.writes.append(replace(delete, group=4, missing_ok=True))
    if has_finalizer:
        body = {"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}}
        finish = patch_object(PERSISTENT_VOLUMES, volume, body, patch_type="strategic")
        plan.writes.append(replace(finish, group=5, missing_ok=True))


def _cancel_removal(views: Views, plan: Plan, volume: Volume) -> None:
    """Cancel a removal if the volume's reclaim policy has changed while the removal waits for a slow node.

    The reconcile key for this is the claim's uid, because the volume's own key is busy with the removal.
    """
    is_retained = volume.phase == "Released" and volume.get("persistentVolumeReclaimPolicy") != "Delete"
    if is_retained and volume.annotation(PROVISIONED_BY) == NAME and (node := _node_of(views, volume)) is not None:
        plan.writes.append(replace(_release_annotation_patch(node, volume, None, group=0), missing_ok=True))


def _host_name(node: Node) -> str:
    return (node.labels or {}).get(_HOST, node.name)


def _node_of(views: Views, volume: Volume) -> Node | None:
    host = _volume_host_name(volume)
    named = views[Node].get("", host)
    if named is not None and _host_name(named) == host:
        return named
    return views[Node].get("", from_all_rows(views, Node, _host_and_name, _names_by_host).get(host, ""))


def _host_and_name(node: Node) -> tuple[str, str]:
    return _host_name(node), node.name


def _names_by_host(nodes: list[tuple[str, str]]) -> dict[str, str]:
    return dict(reversed(nodes))


def _volume_host_name(volume: Volume) -> str:
    """The host name of a volume's node; "" if the volume does not have the form that `_provision` gives it."""
    if not (volume.get("local") or {}).get("path", "").endswith(f"/{volume.name}"):
        return ""
    match volume.get("nodeAffinity"):
        case {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"operator": "In", "values": [str(host)]}]}]}}:
            return host
    return ""


def _release_annotation_patch(node: Node, volume: Volume, value: str | None, group: int) -> Write:
    """Set or clear the Node annotation that permits a volume's removal.

    The node cannot check the PersistentVolume instead, because a node may read only the volumes that its pods use.
    """
    body = {"metadata": {"annotations": {_RELEASED + volume.name: value}}}
    return Write("patch", NODES, "", node.name, body, group=group)


CONTROLLER = Controller(
    name="local-path",
    account="local-path-provisioner",
    watches=(
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (Itself(),)),
        Watch(
            PERSISTENT_VOLUMES, Volume, (Itself(), NamedByField(_CLAIM_UID, fields=("spec",))), indexes=(_CLAIM_UID,)
        ),
        Watch(STORAGE_CLASSES, StorageClass, (Every(Claim, with_field=_PENDING),)),
        Watch(
            NODES,
            Node,
            (
                Itself(
                    fields=("metadata.annotations['knarr.dev/created-volumes']",),
                    containing=("metadata.annotations['knarr.dev/volumes']", '"'),
                ),
                Every(Claim, with_field=_PENDING, fields=("metadata.annotations['knarr.dev/volumes']",)),
            ),
        ),
        Watch(NAMESPACES, Namespace, (Related(Itself(), pending_claims),)),
    ),
    writes=(
        Writes(PERSISTENT_VOLUMES, ("create", "delete", "patch"), fields=("spec.capacity",)),
        Writes(NODES, ("create",), "proxy"),
        Writes(NODES, ("patch",)),
        Writes(PERSISTENT_VOLUME_CLAIMS, ("get", "patch")),
    ),
    reconcile=reconcile,
)
