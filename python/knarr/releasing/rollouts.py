"""Reads a workload with its pods, and reports the progress of its rollout."""

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from knarr.client import resources
from knarr.client.errors import Expired, Forbidden, InputError, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.rollouts import REVISION, RolloutFailed, rollout_status
from knarr.client.wire import finish
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import (
    Object,
    annotations_of,
    at,
    condition,
    controller_uid,
    has_ended,
    is_active,
    is_outdated,
    is_ready,
    labels_of,
    name_of,
    namespace_of,
    uid_of,
)
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.releasing.writes import has_rollouts
from knarr.undo.stuck_pods import REVISION_HASH
from knarr.values import selector_text

_TEMPLATE_HASH: Final = "pod-template-hash"
_STEADY_SECONDS: Final = 600.0
_REPLAY_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class Rollout:
    """A workload and its pods.

    new_pods: the pods of the present template. Until the controller has seen that template, all pods count as old.
    """

    workload: Object
    new_pods: list[Object]
    old_pods: list[Object]

    @property
    def waits_for_user(self) -> bool:
        """Whether the workload's pods get a new template only after a further command."""
        spec = self.workload["spec"]
        has_old_pods = _is_observed(self.workload) and any(map(is_active, self.old_pods))
        return bool(spec.get("paused") or spec.get("suspend") or (_is_on_delete(self.workload) and has_old_pods))

    @property
    def is_done(self) -> bool:
        workload = self.workload
        if workload["kind"] == "Pod":
            return is_ready(workload) or at(workload, "status", "phase") == "Succeeded"
        if self.waits_for_user:
            return True
        if workload["kind"] == "Job":
            return bool(condition(workload, "Complete", "True"))
        if not _is_observed(workload):
            return False
        if not has_rollouts(workload):
            return bool((at(workload, "status", "availableReplicas") or 0) >= workload["spec"]["replicas"])
        if _is_on_delete(workload):
            wanted = workload["spec"].get("replicas", at(workload, "status", "desiredNumberScheduled") or 0)
            return bool(sum(map(is_ready, self.new_pods)) >= wanted)
        with suppress(RolloutFailed, InputError):
            return rollout_status(workload)[1]
        return False

    @property
    def is_steady(self) -> bool:
        """Whether the workload works, and has not crashed lately. Only then can a crash be blamed on the release."""
        ends = (at(each, "lastState", "terminated") for pod in self.new_pods for each in container_statuses(pod))
        latest = max((seconds_or_zero(each.get("finishedAt")) for each in ends if each), default=0.0)
        return self.is_done and time.time() - latest > _STEADY_SECONDS

    @property
    def is_under_way(self) -> bool:
        """Whether pods of an earlier template are still to be replaced."""
        return not self.is_done and (not _is_observed(self.workload) or any(map(is_active, self.old_pods)))

    @property
    def is_served_by_old_pods(self) -> bool:
        return any(is_ready(each) and is_active(each) for each in self.old_pods)

    @property
    def stopping_pods(self) -> list[Object]:
        """The pods that are stopping.

        New pods count too, because after an undo a stopping pod may have the current template.
        """
        return [each for each in (*self.old_pods, *self.new_pods) if not is_active(each) and not has_ended(each)]


def resource_of(ref: ObjectRef) -> Resource:
    return resources.PODS if ref.kind == "Pod" else workload_resources([ref.kind])[0]


def read_rollout(http: HttpClient, ref: ObjectRef) -> Rollout | None:
    """Read a workload's rollout; None if the workload does not exist. Raises ApiError."""
    try:
        workload = finish(http.get(resource_of(ref), ref.name, ref.namespace))
    except NotFound:
        return None
    if ref.kind == "Pod":
        return Rollout(workload, [workload], [])
    owners = {uid_of(workload)}
    version = ("", "")  # the label of the new pods, and its value
    if ref.kind == "Deployment":
        sets = _dependents(http, resources.REPLICA_SETS, workload, owners)
        owners = set(map(uid_of, sets))
        revision = annotations_of(workload).get(REVISION)
        current = next((each for each in sets if annotations_of(each).get(REVISION) == revision), None)
        version = _TEMPLATE_HASH, labels_of(current).get(_TEMPLATE_HASH, "")
    elif ref.kind == "StatefulSet":
        version = REVISION_HASH, at(workload, "status", "updateRevision") or ""
    elif ref.kind == "DaemonSet":
        revisions = _dependents(http, resources.CONTROLLER_REVISIONS, workload, owners)
        current = max(revisions, key=lambda each: each["revision"], default=None)
        version = REVISION_HASH, labels_of(current).get(REVISION_HASH, "")
    pods = _dependents(http, resources.PODS, workload, owners)
    if not has_rollouts(workload):
        return Rollout(workload, pods, [])
    new = {uid_of(each) for each in pods if _is_observed(workload) and labels_of(each).get(version[0]) == version[1]}
    return Rollout(workload, [each for each in pods if uid_of(each) in new], [x for x in pods if uid_of(x) not in new])


def read_deleted_job(http: HttpClient, job: Object) -> Rollout | None:
    """A deleted Job's last state; None if the server no longer has that state.

    job: the Job as it was seen earlier. Raises ApiError.
    """

    async def read() -> Rollout | None:
        events = http.watch(
            resources.JOBS,
            namespace_of(job),
            resource_version=job["metadata"]["resourceVersion"],
            field_selector=f"metadata.name={name_of(job)}",
            timeout_seconds=_REPLAY_SECONDS,
        )
        async for event in events:
            if event.type == "DELETED":
                return Rollout(job | event.object, [], [])
        return None

    try:
        return finish(read())
    except Expired, Forbidden:
        return None


def _is_on_delete(workload: Object) -> bool:
    return bool(at(workload, "spec", "updateStrategy", "type") == "OnDelete")


def _is_observed(workload: Object) -> bool:
    return bool(at(workload, "status", "observedGeneration")) and not is_outdated(workload)


def _dependents(http: HttpClient, resource: Resource, workload: Object, owners: set[str]) -> list[Object]:
    selector = workload["spec"]["selector"]
    text = selector_text({"matchLabels": selector} if workload["kind"] == "ReplicationController" else selector)
    items = finish(http.list(resource, namespace_of(workload), label_selector=text))["items"]
    return [each for each in items if controller_uid(each) in owners]


def container_statuses(pod: Object) -> list[Object]:
    status = pod.get("status") or {}
    return [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
