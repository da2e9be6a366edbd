"""Points claims and PersistentVolumes at a restored or moved directory. Every step can be repeated."""

import json
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any, Final

from knarr.client.errors import AlreadyExists, Conflict, Forbidden, NotFound
from knarr.client.protocol import Client, Object, Preconditions
from knarr.client.resources import NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.cluster.refusal import Refusal
from knarr.controllers.storage.local_path import BIN, FINALIZER, NAME
from knarr.conventions.volume_reports import LIST_ANNOTATION, listed_volumes
from knarr.kits.objects import annotations_of, name_of
from knarr.volumes.conventions.backups import PROVISIONED_BY
from knarr.volumes.conventions.directories import LEFT_BEHIND_ANNOTATION, left_behind
from knarr.volumes.disk import claim_metadata
from knarr.volumes.disk.local_volumes import Record
from knarr.volumes.master import objects
from knarr.volumes.master.sources import Source

DEFAULT_CLASS: Final = "local-path"
VOLUMES_DIRECTORY: Final = "knarr.dev/volumes"  # an annotation of a Node
GIBIBYTE: Final = 1 << 30


async def require_restorable(client: Client, claim: Object) -> None:
    """Raises Refusal unless this existing claim can get a restored directory."""
    metadata = claim["metadata"]
    shown = f"claim {metadata['namespace']}/{metadata['name']}"
    if "deletionTimestamp" in metadata:
        hint = "wait until its pods have ended and it is gone; or restore beside it, with --as NEW-NAME"
        raise Refusal(f"{shown} is being deleted", hint)
    if await objects.find_volume(client, claim) is None:
        storage_class = await _find_class(client, claim["spec"].get("storageClassName"))
        if claim["spec"].get("volumeMode") == "Block" or (storage_class or {}).get("provisioner", NAME) != NAME:
            raise Refusal(f"{shown} is not for a volume of the class local-path", "restore with --as NEW-NAME")


async def ensure_claim(client: Client, claim: str, source: Source, volume_name: str) -> Object:
    """Make sure that the claim exists and has a `spec.volumeName`, and return the claim.

    A missing or unbound claim gets `volume_name`, which also keeps the provisioner from giving it an empty volume.
    Raises Refusal, ApiError.
    """
    namespace, name = objects.split_claim(claim)
    # A copy under another name gets none of the original's metadata, because it is not part of the same release.
    metadata = claim_metadata.decode(source.details.get("metadata", "")) if source.claim == claim else {}
    while True:
        existing = await objects.find_claim(client, claim)
        with suppress(AlreadyExists, Conflict):
            if existing is None:
                if await objects.find(client, NAMESPACES, namespace) is None:
                    await client.create(NAMESPACES, _object("Namespace", {"name": namespace}))
                body = _object("PersistentVolumeClaim", {"name": name, **metadata}, _claim_spec(source, volume_name))
                return await _create_claim(client, body, namespace)
            await require_restorable(client, existing)
            if existing["spec"].get("volumeName"):
                return existing
            unchanged = {"resourceVersion": existing["metadata"]["resourceVersion"]}
            patch = {"metadata": unchanged, "spec": {"volumeName": volume_name}}
            return await client.patch(PERSISTENT_VOLUME_CLAIMS, name, patch, namespace)


async def _create_claim(client: Client, body: Object, namespace: str) -> Object:
    try:
        return await client.create(PERSISTENT_VOLUME_CLAIMS, body, namespace)
    except Forbidden as error:
        hint = f"change that quota or policy of the namespace {namespace}, or use another one with --as NAMESPACE/NAME"
        raise Refusal(f"the claim cannot be created: {error.message}", hint) from None


def _claim_spec(source: Source, volume_name: str) -> Object:
    details = source.details
    return {
        "accessModes": (details["access_modes"] or "ReadWriteOnce").split(","),
        "resources": {"requests": {"storage": details["size"] or f"{source.used // GIBIBYTE + 1}Gi"}},
        "storageClassName": details["storage_class"] or DEFAULT_CLASS,
        "volumeName": volume_name,
    }


async def new_volume(client: Client, claim: Object, policy: str) -> Object:
    """Build the missing PersistentVolume that a claim refers to. The result has no node affinity."""
    spec, metadata = claim["spec"], claim["metadata"]
    storage_class = await _find_class(client, spec.get("storageClassName")) or {}
    annotations = dict([PROVISIONED_BY])
    if (storage_class.get("parameters") or {}).get("bin") == "false":
        annotations[BIN] = "false"
    reference = {key: metadata[key] for key in ("namespace", "name", "uid")}
    volume_spec = {
        "accessModes": spec["accessModes"],
        "capacity": {"storage": spec["resources"]["requests"]["storage"]},
        "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **reference},
        "mountOptions": storage_class.get("mountOptions"),
        "persistentVolumeReclaimPolicy": policy or storage_class.get("reclaimPolicy") or "Delete",
        "storageClassName": spec.get("storageClassName", ""),
        "volumeMode": "Filesystem",
    }
    return _object("PersistentVolume", {"name": spec["volumeName"], "annotations": annotations}, volume_spec)


def placed_on(volume: Object, node: Object) -> Object:
    """A copy of a PersistentVolume with its path and node affinity set for `node`, ready to be created."""
    name, metadata = name_of(volume), volume["metadata"]
    on_node = {"key": objects.HOSTNAME, "operator": "In", "values": [objects.host_name(node)]}
    spec = volume["spec"] | {
        "local": {"path": f"{annotations_of(node)[VOLUMES_DIRECTORY]}/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    new_metadata = {
        "name": name,
        "labels": metadata.get("labels"),
        "annotations": annotations_of(volume) | {objects.CREATED: "true"},
        "finalizers": [FINALIZER] if spec["persistentVolumeReclaimPolicy"] == "Delete" else [],
    }
    return _object("PersistentVolume", new_metadata, spec)


def note_left_behind(placed: Object, old: Object, backup_time: float) -> None:
    """Record on `placed`, a result of `placed_on`, that the `old` volume's directory stays on its former host."""
    hosts = left_behind(old) | {objects.host_of(old): backup_time}
    placed["metadata"]["annotations"][LEFT_BEHIND_ANNOTATION] = json.dumps(hosts)


async def unlist_left_behind(client: Client, volume: Object) -> None:
    """Remove a published volume from the volume list of each Node that still has an old directory of the volume.

    Those nodes' agents then mark the directory as unconfirmed, and report its last write. Raises ApiError.
    """
    for host in left_behind(volume).keys() - {objects.host_of(volume)}:
        while (node := await objects.node_with_host_name(client, host)) is not None:
            listed = listed_volumes(annotations_of(node))
            if name_of(volume) not in listed:
                break
            annotations = {LIST_ANNOTATION: ",".join(sorted(listed - {name_of(volume)})) or None}
            metadata = {"annotations": annotations, "resourceVersion": node["metadata"]["resourceVersion"]}
            with suppress(Conflict, NotFound):
                await client.patch(NODES, name_of(node), {"metadata": metadata})
                break


def record_of(volume: Object, claim: str, task: str, origin: str, series: str = "") -> dict[str, str]:
    """The `Record` of volumes/disk/local_volumes.py for a volume."""
    return asdict(replace(Record.of(volume["spec"]), claim=claim, installed_by=task, origin=origin, series=series))


async def publish(client: Client, wanted: Object) -> None:
    """Create a PersistentVolume. A node affinity cannot be changed, so a volume of that name on another node is deleted
    first, in a way that keeps its directory. The claim is Lost for that moment. Raises ApiError.
    """
    name = name_of(wanted)
    while True:
        existing = await objects.find(client, PERSISTENT_VOLUMES, name)
        with suppress(AlreadyExists, Conflict, NotFound):
            if existing is None:
                await client.create(PERSISTENT_VOLUMES, wanted)
            elif objects.host_of(existing) == objects.host_of(wanted):
                return
            else:
                await delete_keeping_directory(client, existing)


async def delete_keeping_directory(client: Client, volume: Object) -> None:
    """Delete a PersistentVolume, but keep its directory. Raises ApiError, also if the volume has changed."""
    name, uid = name_of(volume), volume["metadata"]["uid"]
    retain = {"metadata": {"uid": uid}, "spec": {"persistentVolumeReclaimPolicy": "Retain"}}
    await client.patch(PERSISTENT_VOLUMES, name, retain)
    await client.delete(PERSISTENT_VOLUMES, name, preconditions=Preconditions(uid))
    with suppress(NotFound):
        await client.patch(PERSISTENT_VOLUMES, name, {"metadata": {"uid": uid, "finalizers": None}})


async def remove_unclaimed_volume(client: Client, name: str, node: Object) -> None:
    """Delete the PersistentVolume of an unclaimed directory, after a restore or a discard has taken the directory."""
    existing = await objects.find(client, PERSISTENT_VOLUMES, name)
    if existing is not None and not objects.claim_of(existing) and objects.host_of(existing) == objects.host_name(node):
        with suppress(NotFound, Conflict):
            await delete_keeping_directory(client, existing)


async def _find_class(client: Client, name: str | None) -> Object | None:
    return await objects.find(client, STORAGE_CLASSES, name) if name else None


def _object(kind: str, metadata: Object, spec: dict[str, Any] | None = None) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec or {}}


async def require_volume_node(client: Client, name: str) -> Object:
    """A ready node that can have local volumes. Raises Refusal."""
    node = await objects.require_ready_node(client, name)
    if VOLUMES_DIRECTORY not in annotations_of(node):
        raise Refusal(f"node {name} has no directory for local volumes", "choose a node that runs knarr's agent")
    return node
