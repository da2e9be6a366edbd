"""Selects the nodes that should run a DaemonSet's pod.

The scheduler binds the pods. Each pod requires one node by name, and tolerates the taints of nodes with problems.
Source: kubernetes `pkg/controller/daemon/{daemon_controller.go,util/daemonset_util.go}`.
"""

from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import DAEMON_SETS
from knarr.controllers._pods import pod_from_template, seconds_until_available
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
)
from knarr.controllers.workloads._revisions import RevisionOwner
from knarr.pods import Placement, daemon_pod_spec

REVISION: Final = "controller-revision-hash"
GENERATION: Final = "deprecated.daemonset.template.generation"
POD_GENERATION: Final = "pod-template-generation"
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"


class DaemonSet(RevisionOwner):
    created: Annotated[str | None, "metadata.creationTimestamp"]

    @property
    def template(self) -> dict[str, Any]:
        return self.spec_field("template") or {}

    @property
    def rolling(self) -> dict[str, Any] | None:
        """The rollingUpdate parameters, or None for the OnDelete strategy."""
        strategy = self.spec_field("updateStrategy") or {}
        return None if strategy.get("type") == "OnDelete" else strategy.get("rollingUpdate") or {}


class Node(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]


class Pod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    node: Annotated[str | None, "spec.nodeName"]
    # Until a pod is bound, its node is named in its required node affinity.
    terms: Annotated[list[dict[str, Any]] | None, f"spec.affinity.nodeAffinity.{_REQUIRED}.nodeSelectorTerms"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]
    gate: Annotated[str | None, GATE_FIELD]

    @property
    def target(self) -> str:
        """The node that the pod is bound to or requires, or "" if it names none."""
        if self.node:
            return self.node
        for term in self.terms or ():
            for field in term.get("matchFields") or ():
                if (field["key"], field["operator"]) == ("metadata.name", "In"):
                    return str(field["values"][0])
        return ""

    @property
    def ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    def seconds_until_available(self, daemon_set: DaemonSet, now: datetime) -> float | None:
        """Seconds until the pod counts as available, or None if it is not ready."""
        return seconds_until_available(self.ready, self.ready_since, daemon_set.min_ready, now)


class NodeFilter:
    """Selects the nodes of a DaemonSet."""

    def __init__(self, daemon_set: DaemonSet) -> None:
        self._placement = Placement(daemon_pod_spec(daemon_set.template))

    def should_run(self, node: Node) -> tuple[bool, bool]:
        """Whether the node should get a new pod, and whether an existing pod may stay."""
        placement = self._placement
        if not placement.names(node.name) or not placement.selects(node.name, node.labels):
            return False, False
        if placement.tolerates(node.taints, "NoSchedule", "NoExecute"):
            return True, True
        return False, placement.tolerates(node.taints, "NoExecute")


def new_pod(daemon_set: DaemonSet, digest: str, node: str) -> Object:
    """The pod for a node. digest: the template's hash, which identifies the pods made from that template."""
    pod = pod_from_template(daemon_set.template, controller_reference(DAEMON_SETS, daemon_set.name, daemon_set.uid))
    labels = {**(pod["metadata"].get("labels") or {}), REVISION: digest}
    if generation := (daemon_set.annotations or {}).get(GENERATION):
        labels[POD_GENERATION] = generation
    pod["metadata"]["labels"] = labels
    pod["spec"] = daemon_pod_spec(daemon_set.template, node)
    return pod
