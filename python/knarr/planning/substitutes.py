"""Makes up substitutes for objects that could not be read, such as Nodes and PersistentVolumes.

Without a substitute, the copy's controllers would treat the object as deleted, and act on the objects that refer to it.
"""

from collections.abc import Iterator
from typing import Final

from knarr.client import resources
from knarr.client.discovery import ServedResource
from knarr.client.protocol import Object, Resource
from knarr.planning.kinds import Coverage

#: The annotation of a substitute.
ASSUMED: Final = "knarr.dev/assumed"
_ANY_NODE: Final = "any-node"


class Substitutes:
    """Collects the references in the listed objects, and builds substitutes for the referenced objects."""

    def __init__(self, coverage: Coverage) -> None:
        self._coverage = coverage
        self._node_labels: dict[str, dict[str, str]] = {}
        self._volumes: list[Object] = []

    def note(self, resource: Resource, item: Object) -> None:
        if resource == resources.PODS and (node := item["spec"].get("nodeName")):
            self._node_labels.setdefault(node, {}).update(_required_labels(item["spec"]))
        elif resource == resources.PERSISTENT_VOLUME_CLAIMS and item["spec"].get("volumeName"):
            self._volumes.append(_volume_of(item))

    def objects(self) -> Iterator[tuple[Resource, list[Object]]]:
        if not self._coverage.has(resources.NODES):
            yield resources.NODES, [_node(*each) for each in (self._node_labels or {_ANY_NODE: {}}).items()]
        if not self._coverage.has(resources.PERSISTENT_VOLUMES):
            yield resources.PERSISTENT_VOLUMES, self._volumes
        if not self._coverage.has(resources.STORAGE_CLASSES):
            yield resources.STORAGE_CLASSES, [storage_class("assumed-default", is_default=True)]


def _metadata(name: str) -> Object:
    return {"name": name, "uid": f"assumed-{name}", "annotations": {ASSUMED: "true"}}


def _required_labels(pod_spec: Object) -> dict[str, str]:
    """Labels that the node of this pod has, or could have."""
    labels = dict(pod_spec.get("nodeSelector") or {})
    affinity = (pod_spec.get("affinity") or {}).get("nodeAffinity") or {}
    terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms") or [{}]
    for each in terms[0].get("matchExpressions") or ():
        if each["operator"] in ("In", "Exists"):
            labels.setdefault(each["key"], (each.get("values") or [""])[0])
    return labels


def _node(name: str, labels: dict[str, str]) -> Object:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    return {"metadata": _metadata(name) | {"labels": labels}, "spec": {}, "status": status}


def _volume_of(claim: Object) -> Object:
    spec, metadata = claim["spec"], claim["metadata"]
    owner = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    return {
        "metadata": _metadata(spec["volumeName"]),
        "spec": {
            "accessModes": spec["accessModes"],
            "capacity": (claim.get("status") or {}).get("capacity") or spec["resources"]["requests"],
            "claimRef": owner | {key: metadata[key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": "/assumed", "type": ""},
            "persistentVolumeReclaimPolicy": "Retain",
            "storageClassName": spec.get("storageClassName") or "",
            "volumeMode": spec.get("volumeMode") or "Filesystem",
        },
        "status": {"phase": "Bound"},
    }


def storage_class(name: str, *, is_default: bool = False) -> Object:
    metadata = _metadata(name)
    metadata["annotations"]["storageclass.kubernetes.io/is-default-class"] = str(is_default).lower()
    settings = {"reclaimPolicy": "Delete", "volumeBindingMode": "Immediate", "allowVolumeExpansion": True}
    return {"metadata": metadata, "provisioner": ASSUMED} | settings


def namespace(name: str) -> Object:
    return {"metadata": _metadata(name), "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}}


def definition_of(served: ServedResource) -> Object:
    """Build a CRD for an owner's custom kind. Only API discovery is used, because every user may read discovery."""
    resource = served.resource
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version: Object = {"name": resource.version, "served": True, "storage": True, "schema": schema}
    if "scale" in served.subresources:
        paths = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
        version["subresources"] = {"scale": paths}
    names = {
        "plural": resource.plural,
        "singular": resource.kind.lower(),
        "kind": resource.kind,
        "listKind": f"{resource.kind}List",
    }
    scope = "Namespaced" if resource.namespaced else "Cluster"
    conditions = [{"type": each, "status": "True"} for each in ("NamesAccepted", "Established")]
    return {
        "metadata": _metadata(resource.group_resource) | {"generation": 1},
        "spec": {"group": resource.group, "names": names, "scope": scope, "versions": [version]},
        "status": {"acceptedNames": names, "conditions": conditions, "storedVersions": [resource.version]},
    }


def outline_of(owner: Object) -> Object:
    """The parts of a custom object that the garbage collector and disruption budgets read."""
    kept = ("namespace", "name", "uid", "ownerReferences", "creationTimestamp")
    outline: Object = {"metadata": {key: owner["metadata"][key] for key in kept if key in owner["metadata"]}}
    if isinstance(spec := owner.get("spec"), dict) and isinstance(spec.get("replicas"), int):
        outline["spec"] = {"replicas": spec["replicas"]}
    return outline
