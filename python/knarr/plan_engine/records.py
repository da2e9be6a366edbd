"""The few facts about each object that the stand-ins and the report need."""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from knarr.client.protocol import Object, Resource
from knarr.controllers.storage._rows import PROVISIONED_BY, PROVISIONER, SELECTED_NODE
from knarr.conventions.pod_claims import claim_names
from knarr.kits.objects import (
    annotations_of,
    condition_status,
    find_condition,
    find_controller,
    is_condition_true,
    is_ready,
    is_terminating,
)
from knarr.plan_engine.programs import Program, program_of
from knarr.planning.cleaning import ADDRESSES
from knarr.planning.substitutes import ASSUMED

LOCAL_PATH: Final = "knarr.dev/local-path"
_CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"
_ROUTING_METADATA: Final = ("namespace", "name", "uid", "creationTimestamp", "labels")
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"

Key = tuple[str, str]  # namespace, name


class Ref(NamedTuple):
    kind: str
    namespace: str
    name: str


class Pod(NamedTuple):
    uid: str
    owner: Ref | None = None
    node: str = ""
    phase: str = "Running"
    is_ready: bool = True  # False for a terminating pod.
    is_terminating: bool = False
    disruption: str = ""  # The reason of the pod's condition DisruptionTarget.
    labels: tuple[tuple[str, str], ...] = ()
    program: Program = Program()
    images: tuple[str, ...] = ()
    claims: tuple[str, ...] = ()

    @property
    def has_ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    @property
    def is_live(self) -> bool:
        return not self.has_ended and not self.is_terminating


class Workload(NamedTuple):
    wanted: int  # How many pods the workload asks for.
    owner: Ref | None = None
    has_failed: bool = False


class Node(NamedTuple):
    state: str = "True"  # The status of the node's condition Ready.
    is_cordoned: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    addresses: tuple[str, ...] = ()

    @property
    def is_master(self) -> bool:
        return any(key == _CONTROL_PLANE for key, _ in self.labels)


class Claim(NamedTuple):
    uid: str
    volume: str = ""
    is_terminating: bool = False
    is_ephemeral: bool = False
    phase: str = "Bound"
    storage_class: str = ""
    provisioner: str = ""
    selected_node: str = ""


class Volume(NamedTuple):
    claim: Key | None = None
    policy: str = "Delete"
    phase: str = "Bound"
    is_terminating: bool = False
    provisioner: str = ""
    has_bin: bool = False
    is_assumed: bool = False
    affinity: Object | None = None
    exclusive_driver: str = ""  # The CSI driver, if only one node can use the volume at a time.


@dataclass(slots=True)
class State:
    """The records of a cluster. Cluster-scoped objects have the namespace ""."""

    pods: dict[Key, Pod] = field(default_factory=dict)
    workloads: dict[Ref, Workload] = field(default_factory=dict)
    nodes: dict[Key, Node] = field(default_factory=dict)
    claims: dict[Key, Claim] = field(default_factory=dict)
    volumes: dict[Key, Volume] = field(default_factory=dict)
    routing: dict[Ref, Object] = field(default_factory=dict)  # What the table of entrances reads, besides pods.
    allocations: dict[Key, str] = field(default_factory=dict)  # The uid of each ResourceClaim that has devices.

    def copy(self) -> State:
        return State(
            dict(self.pods),
            dict(self.workloads),
            dict(self.nodes),
            dict(self.claims),
            dict(self.volumes),
            dict(self.routing),
            dict(self.allocations),
        )

    def node_state(self, name: str) -> str:
        """The status of a node's condition Ready. A missing node counts as lost."""
        node = self.nodes.get(("", name))
        return node.state if node else "Unknown"


def owner_of(item: Object) -> Ref | None:
    metadata = item["metadata"]
    owner = find_controller(metadata.get("ownerReferences"))
    return Ref(owner["kind"], metadata.get("namespace", ""), owner["name"]) if owner else None


def _pairs(labels: dict[str, str] | None) -> tuple[tuple[str, str], ...]:
    return tuple(sorted((labels or {}).items()))


def _annotation(item: Object, key: str) -> str:
    return str((item["metadata"].get("annotations") or {}).get(key, ""))


def pod_record(pod: Object) -> Pod:
    spec, status = pod["spec"], pod.get("status") or {}
    containers = [*spec["containers"], *(each for each in spec.get("initContainers", ()) if "restartPolicy" in each)]
    disruption = find_condition(status.get("conditions"), "DisruptionTarget") or {}
    return Pod(
        uid=pod["metadata"]["uid"],
        owner=owner_of(pod),
        node=spec.get("nodeName", ""),
        phase=status.get("phase", "Pending"),
        is_ready=is_ready(pod) and not is_terminating(pod),
        is_terminating=is_terminating(pod),
        disruption=disruption.get("reason", "") if disruption.get("status") == "True" else "",
        labels=_pairs(pod["metadata"].get("labels")),
        program=program_of(spec),
        images=tuple(each.get("image", "") for each in containers),
        claims=tuple(claim_names(pod)),
    )


def workload_record(item: Object) -> Workload:
    spec = item["spec"]
    wanted = (item.get("status") or {}).get("desiredNumberScheduled", spec.get("replicas", spec.get("parallelism", 0)))
    has_failed = is_condition_true(item, "Failed") or is_condition_true(item, "FailureTarget")
    return Workload(0 if is_terminating(item) else wanted, owner_of(item), has_failed)


def node_record(node: Object) -> Node:
    return Node(
        state=condition_status((node.get("status") or {}).get("conditions"), "Ready") or "Unknown",
        is_cordoned=bool((node.get("spec") or {}).get("unschedulable")),
        labels=_pairs(node["metadata"].get("labels")),
        addresses=tuple(_annotation(node, ADDRESSES).split()),
    )


def claim_record(claim: Object) -> Claim:
    owner = owner_of(claim)
    return Claim(
        uid=claim["metadata"]["uid"],
        volume=claim["spec"].get("volumeName", ""),
        is_terminating=is_terminating(claim),
        # Check the name too, because a StatefulSet that scales down also makes a pod the owner of a claim.
        is_ephemeral=owner is not None and owner.kind == "Pod" and claim["metadata"]["name"].startswith(owner.name),
        phase=(claim.get("status") or {}).get("phase", "Pending"),
        storage_class=claim["spec"].get("storageClassName") or "",
        provisioner=_annotation(claim, PROVISIONER),
        selected_node=_annotation(claim, SELECTED_NODE),
    )


def volume_record(volume: Object) -> Volume:
    spec = volume["spec"]
    claim = spec.get("claimRef")
    driver = (spec.get("csi") or {}).get("driver", "")
    provisioner = _annotation(volume, PROVISIONED_BY) or driver
    is_shared = any(each.endswith("Many") for each in spec.get("accessModes", ()))
    return Volume(
        claim=(claim.get("namespace", ""), claim.get("name", "")) if claim else None,
        policy=spec.get("persistentVolumeReclaimPolicy", "Retain"),
        phase=(volume.get("status") or {}).get("phase", "Pending"),
        is_terminating=is_terminating(volume),
        provisioner=provisioner,
        has_bin=provisioner == LOCAL_PATH and _annotation(volume, "knarr.dev/bin") != "false",
        is_assumed=bool(_annotation(volume, ASSUMED)),
        affinity=(spec.get("nodeAffinity") or {}).get("required"),
        exclusive_driver="" if is_shared else driver,
    )


def allocation_record(claim: Object) -> str | None:
    return str(claim["metadata"]["uid"]) if (claim.get("status") or {}).get("allocation") else None


def routing_record(resource: Resource, item: Object) -> Object | None:
    """Only the parts of an object that entrances depend on. A Secret counts only if it has a certificate."""
    metadata = {name: item["metadata"][name] for name in _ROUTING_METADATA if name in item["metadata"]}
    record = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
    if resource.kind == "Secret":
        return record if "tls.crt" in (item.get("data") or ()) else None
    if resource.kind == "Namespace":
        return record
    metadata["annotations"] = {name: value for name, value in annotations_of(item).items() if name != _LAST_APPLIED}
    return item | record
