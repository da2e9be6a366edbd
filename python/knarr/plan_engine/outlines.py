"""A copy's workloads, claims, volumes and nodes at one moment, for checks that need more than records.py keeps."""

import json
from collections.abc import Iterator
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, WORKLOAD_KINDS
from knarr.diagnosis.data_table import has_workload_as_owner, runs_pods
from knarr.kits.objects import at, is_ready, name_of, namespace_of
from knarr.plan_engine.inventory import Inventory
from knarr.plan_engine.records import Key, Ref
from knarr.pods import Placement, daemon_pod_spec

_RESOURCES: Final = {each.kind: each for each in (*workload_resources(WORKLOAD_KINDS), resources.PODS)}
# These kinds are not listed in full, because most of their objects belong to another workload.
_NUMEROUS_KINDS: Final = ("ReplicaSet", "Pod")
_METADATA: Final = ("namespace", "name", "uid", "deletionTimestamp")


class Outlines:
    """The objects of one moment. They are kept as JSON, which takes a fifth of the memory and is quick to compare."""

    def __init__(self, inventory: Inventory) -> None:
        self.workloads: dict[Ref, str] = {}  # The workloads that users edit, and that run pods.
        self._claims: dict[Key, str] = {}
        self._volumes: dict[str, str] = {}
        for item in _list_workloads(inventory):
            if runs_pods(item) and not has_workload_as_owner(item):
                self.workloads[Ref(item["kind"], namespace_of(item), name_of(item))] = _outline(item, item["kind"])
        for item in inventory.objects(resources.PERSISTENT_VOLUME_CLAIMS):
            self._claims[namespace_of(item), name_of(item)] = _outline(item, "PersistentVolumeClaim")
        for item in inventory.objects(resources.PERSISTENT_VOLUMES):
            self._volumes[name_of(item)] = _outline(item, "PersistentVolume", "annotations")
        self.nodes = {name_of(each): _outline_of_node(each) for each in inventory.objects(resources.NODES)}

    def workload(self, ref: Ref) -> Object:
        item: Object = json.loads(self.workloads[ref])
        return item

    def volume(self, name: str) -> Object | None:
        return json.loads(self._volumes[name]) if name in self._volumes else None

    def storage(self, namespaces: set[str]) -> Iterator[Object]:
        """The claims of these namespaces, and their volumes."""
        for (namespace, _), text in self._claims.items():
            if namespace in namespaces:
                claim = json.loads(text)
                yield claim
                if volume := self.volume(claim["spec"].get("volumeName", "")):
                    yield volume

    def candidate_nodes(self, workload: Object) -> Iterator[Object]:
        """The nodes that a new pod may be scheduled to, if they have room."""
        spec = pod_spec_of(workload)
        own = Placement(daemon_pod_spec({"spec": spec}) if workload["kind"] == "DaemonSet" else spec)
        placements = [own, *self._placements_of_volumes(workload)]
        effects = ("NoExecute",) if spec.get("nodeName") else ("NoSchedule", "NoExecute")
        for name, node in self.nodes.items():
            labels = node["metadata"].get("labels")
            is_open = node["is_ready"] and own.names(name) and own.tolerates(node["taints"], *effects)
            if is_open and all(each.selects(name, labels) for each in placements):
                yield node

    def _placements_of_volumes(self, workload: Object) -> Iterator[Placement]:
        """The placements that a workload's volumes require.

        For a StatefulSet's claim templates, only the claims of the first pod count.
        """
        volumes = pod_spec_of(workload).get("volumes") or ()
        names = [name for each in volumes if (name := at(each, "persistentVolumeClaim", "claimName"))]
        first = at(workload, "spec", "ordinals", "start") or 0
        templates = workload["spec"].get("volumeClaimTemplates") or ()
        for name in (*names, *(f"{name_of(each)}-{name_of(workload)}-{first}" for each in templates)):
            claim = json.loads(self._claims.get((namespace_of(workload), name), "{}"))
            if terms := at(self.volume(at(claim, "spec", "volumeName") or ""), "spec", "nodeAffinity", "required"):
                yield Placement(
                    {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}
                )


def pod_spec_of(workload: Object) -> Object:
    spec: Object = at(workload, *POD_SPEC_PATHS[workload["kind"]])
    return spec


def _list_workloads(inventory: Inventory) -> Iterator[Object]:
    state = inventory.state
    owners = {ref: each.owner for ref, each in state.workloads.items() if ref.kind in _NUMEROUS_KINDS}
    owners |= {Ref("Pod", *key): pod.owner for key, pod in state.pods.items() if pod.owner not in state.workloads}
    for ref, owner in owners.items():
        if owner is None or owner.kind not in (*WORKLOAD_KINDS, "Node"):  # "Node" is the owner kind of static pods.
            resource = _RESOURCES[ref.kind]
            if item := inventory.get(resource, (ref.namespace, ref.name)):
                yield item
    for kind, resource in _RESOURCES.items():
        for item in inventory.objects(resource) if kind not in _NUMEROUS_KINDS else ():
            yield item | {"apiVersion": resource.api_version, "kind": kind}


def _outline(item: Object, kind: str, *more: str) -> str:
    metadata = {key: item["metadata"][key] for key in (*_METADATA, *more) if key in item["metadata"]}
    type_meta = {"apiVersion": item.get("apiVersion", "v1"), "kind": kind}
    return json.dumps(type_meta | {"metadata": metadata, "spec": item["spec"]}, separators=(",", ":"))


def _outline_of_node(node: Object) -> Object:
    spec = node.get("spec") or {}
    taints = [{key: each[key] for key in each.keys() - {"timeAdded"}} for each in spec.get("taints") or ()]
    if spec.get("unschedulable"):
        taints.append({"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"})
    runtime = {"containerRuntimeVersion": at(node, "status", "nodeInfo", "containerRuntimeVersion")}
    return {
        "metadata": {key: node["metadata"].get(key) for key in ("name", "labels", "annotations")},
        "status": {"nodeInfo": runtime},
        "taints": taints,
        "is_ready": is_ready(node),
    }
