"""Stands in for all volume provisioners: it creates the volumes that claims ask for, and deletes released ones."""

from contextlib import suppress
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.controllers.storage._rows import PROVISIONED_BY
from knarr.errors import NotFound
from knarr.plan_engine.inventory import Inventory, load_objects
from knarr.plan_engine.records import LOCAL_PATH, Claim, Key
from knarr.planning import substitutes
from knarr.planning.kinds import Coverage

_HOST: Final = "kubernetes.io/hostname"
_ZONE: Final = "topology.kubernetes.io/zone"


def serve_volumes(inventory: Inventory, coverage: Coverage) -> bool:
    """Create and delete volumes. Returns whether anything has changed."""
    has_acted = False
    for key, claim in inventory.state.claims.items():
        if not claim.volume and not claim.is_terminating and ("", f"pvc-{claim.uid}") not in inventory.state.volumes:
            has_acted |= _provision(inventory, coverage, key, claim)
    for key, volume in inventory.state.volumes.items():
        is_released = volume.phase in ("Released", "Failed") and not volume.is_terminating
        if is_released and volume.policy == "Delete" and volume.provisioner:
            with suppress(NotFound):
                inventory.request("delete", resources.PERSISTENT_VOLUMES, key)
            has_acted = True
    return has_acted


def _provision(inventory: Inventory, coverage: Coverage, key: Key, claim: Claim) -> bool:
    if not claim.storage_class:
        return False
    storage_class = inventory.get(resources.STORAGE_CLASSES, ("", claim.storage_class))
    if storage_class is None and not coverage.has(resources.STORAGE_CLASSES):
        load_objects(inventory.server, resources.STORAGE_CLASSES, [substitutes.storage_class(claim.storage_class)])
        return True
    item = inventory.get(resources.PERSISTENT_VOLUME_CLAIMS, key)
    if storage_class is None or item is None or not claim.provisioner or not _can_provision(claim, item["spec"]):
        return False
    node = inventory.state.nodes.get(("", claim.selected_node))
    labels = dict(node.labels) if node and coverage.has(resources.NODES) else {}
    inventory.request("create", resources.PERSISTENT_VOLUMES, ("", ""), _new_volume(item, storage_class, labels))
    return True


def _can_provision(claim: Claim, spec: Object) -> bool:
    is_shared = any(each.endswith("Many") for each in spec["accessModes"])
    if claim.provisioner == LOCAL_PATH and (is_shared or spec.get("volumeMode") == "Block"):
        return False
    return claim.provisioner != "kubernetes.io/no-provisioner"


def _new_volume(claim: Object, storage_class: Object, node_labels: dict[str, str]) -> Object:
    """A new volume for a claim.

    A `local-path` volume is on the chosen node, and any other volume in that node's zone.
    """
    metadata, provisioner = claim["metadata"], storage_class["provisioner"]
    name = f"pvc-{metadata['uid']}"
    is_local = provisioner.endswith("/local-path")
    owner = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    spec = {
        "accessModes": claim["spec"]["accessModes"],
        "capacity": {"storage": claim["spec"]["resources"]["requests"]["storage"]},
        "claimRef": owner | {key: metadata[key] for key in ("namespace", "name", "uid")},
        "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy", "Delete"),
        "storageClassName": storage_class["metadata"]["name"],
        "volumeMode": claim["spec"].get("volumeMode", "Filesystem"),
    }
    if "/" in provisioner:  # This is not a CSI driver, because a driver's name has no slash.
        spec["hostPath"] = {"path": f"/{name}"}
    else:
        spec["csi"] = {"driver": provisioner, "volumeHandle": name}
    if (key := _HOST if is_local else _ZONE) in node_labels:
        term = {"matchExpressions": [{"key": key, "operator": "In", "values": [node_labels[key]]}]}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: provisioner}},
        "spec": spec,
    }
