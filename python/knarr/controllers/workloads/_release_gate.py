"""What the controllers of all workloads do for the gate of a release. conventions/release_gate.py has the protocol."""

from collections.abc import Iterable, Mapping
from typing import Final, Protocol

from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.plan import Event, Write
from knarr.conventions.release_gate import DRAIN, GATE

GATE_FIELD: Final = f"metadata.annotations['{GATE}']"
_LAST_GROUP: Final = 1000  # These writes come last, so that their failure delays no other write.


class GatedPod(Protocol):
    @property
    def namespace(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def uid(self) -> str: ...
    @property
    def ready(self) -> str | None: ...
    @property
    def gate(self) -> str | None: ...


def with_gate(pod: Object, gate: str | None) -> Object:
    if gate:
        pod["metadata"]["annotations"] = {**pod["metadata"].get("annotations", {}), GATE: gate}
    return pod


def has_other_gate(ready: str | None, own: str | None, wanted: str | None) -> bool:
    """Whether an unready pod still has an old gate, which the workload has since corrected or withdrawn."""
    return ready != "True" and own not in (None, wanted)


def update_gates(pods: Iterable[GatedPod], gate: str | None) -> list[Write]:
    """The writes that update the gates of held pods.

    pods: the pods of the gate's template. A held pod of another template must stay held until it is deleted.
    """
    held = (pod for pod in pods if has_other_gate(pod.ready, pod.gate, gate))
    return [_annotate(pod, {GATE: gate}, _LAST_GROUP) for pod in held]


def request_drain(owner: Object, pods: Iterable[GatedPod], group: int) -> list[Write]:
    """The writes that mark ready pods for draining.

    The pods' deletions must be in a later group. owner: the object that gets the Events.
    """
    failed = Event(owner, "FailedDelete", "Error marking a pod for draining: {error}", "Warning")
    return [_annotate(pod, {DRAIN: "true"}, group, failed) for pod in pods if pod.ready == "True"]


def end_gate(resource: Resource, row: ObjectRow, annotations: Mapping[str, str] | None) -> list[Write]:
    """Remove the gate of a complete rollout. The write goes through the status, so the generation stays the same."""
    if GATE not in (annotations or {}):
        return []
    body = {"metadata": {"annotations": {GATE: None}}}
    return [patch_status(resource, row, body, revision=row.revision, group=_LAST_GROUP, missing_ok=True)]


def _annotate(pod: GatedPod, annotations: Object, group: int, failed: Event | None = None) -> Write:
    body = {"metadata": {"annotations": annotations}}
    return Write(
        "patch", PODS, pod.namespace, pod.name, body, uid=pod.uid, group=group, missing_ok=True, on_failure=failed
    )
