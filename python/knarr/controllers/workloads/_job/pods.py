"""The rows that the Job controller reads, and the pods that it creates."""

from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import JOBS
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.workloads import _annotations
from knarr.kits.text.timestamps import time_or_none

#: The finalizer that a pod keeps until it has been counted.
TRACKING: Final = "batch.kubernetes.io/job-tracking"
INDEX: Final = "batch.kubernetes.io/job-completion-index"
FAILURES: Final = "batch.kubernetes.io/job-index-failure-count"
IGNORED: Final = "batch.kubernetes.io/job-index-ignored-failure-count"
CONTROLLER: Final = "kubernetes.io/job-controller"
_INDEX_VARIABLE: Final = "JOB_COMPLETION_INDEX"
_COUNT_MAX: Final = 2**31 - 1
_PREFIX_MAX: Final = 58  # maximum length of a generated name without its random part


class Job(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    selector: Annotated[dict[str, Any] | None, "spec.selector"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    status: Annotated[dict[str, Any] | None, "status"]

    def is_true(self, condition: str) -> bool:
        conditions = (self.status or {}).get("conditions") or ()
        return any(each["type"] == condition and each["status"] == "True" for each in conditions)

    @property
    def finished(self) -> bool:
        return self.is_true("Complete") or self.is_true("Failed")

    @property
    def is_managed(self) -> bool:
        """Whether `spec.managedBy` leaves the Job to this controller."""
        return bool((self.spec or {}).get("managedBy", CONTROLLER) == CONTROLLER)


class Pod(ObjectRow):
    """The few fields that each reconcile reads from all of a Job's pods."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    completion: Annotated[str | None, f"metadata.annotations['{INDEX}']"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    restarts: Annotated[int | None, "status.containerStatuses[max].restartCount"]
    init_restarts: Annotated[int | None, "status.initContainerStatuses[max].restartCount"]
    # The two fields above hold only the highest restart count. The next two trigger a reconcile when a container with
    # a lower count fails.
    crashed_at: Annotated[str | None, "status.containerStatuses[max].lastState.terminated.finishedAt"]
    init_crashed_at: Annotated[str | None, "status.initContainerStatuses[max].lastState.terminated.finishedAt"]

    @property
    def tracked(self) -> bool:
        return TRACKING in (self.finalizers or ())

    @property
    def ended(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    @property
    def active(self) -> bool:
        return self.deleted is None and not self.ended

    @property
    def terminating(self) -> bool:
        return self.deleted is not None and not self.ended

    @property
    def number(self) -> int:
        """The pod's completion index; -1 if it has none."""
        return _annotations.parse_number(self.completion, -1)


class PodDetail(ObjectRow):
    """The pod fields that are read only when a pod is replaced or deleted."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    grace: Annotated[int | None, "metadata.deletionGracePeriodSeconds"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    failures: Annotated[str | None, f"metadata.annotations['{FAILURES}']"]
    ignored: Annotated[str | None, f"metadata.annotations['{IGNORED}']"]
    node: Annotated[str | None, "spec.nodeName"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]
    ended_at: Annotated[str | None, "status.containerStatuses[max].state.terminated.finishedAt"]
    init_ended_at: Annotated[str | None, "status.initContainerStatuses[max].state.terminated.finishedAt"]
    restarts: Annotated[int | None, "status.containerStatuses[max].restartCount"]
    init_restarts: Annotated[int | None, "status.initContainerStatuses[max].restartCount"]


class PodFailure(ObjectRow):
    """How a failed pod ended, for the policies that need it. For other pods, the view stores only `disrupted`."""

    conditions: Annotated[list[dict[str, Any]] | None, "status[phase=Failed].conditions"]
    containers: Annotated[list[dict[str, Any]] | None, "status[phase=Failed].containerStatuses"]
    init_containers: Annotated[list[dict[str, Any]] | None, "status[phase=Failed].initContainerStatuses"]
    disrupted: Annotated[str | None, "status.conditions[type=DisruptionTarget].status"]


def index_failure_counts(pod: PodDetail) -> tuple[int, int]:
    """How many earlier pods with this pod's index have failed, as (counted failures, failures ignored by a policy)."""
    counted, ignored = _annotations.parse_number(pod.failures), _annotations.parse_number(pod.ignored)
    return counted if counted <= _COUNT_MAX else 0, ignored if ignored <= _COUNT_MAX else 0


def deletion_order(pod: PodDetail) -> tuple[Any, ...]:
    """A sort key: the pods with the least progress come first. Source: `controller_utils.go`, ActivePods.Less."""
    phases = {"Pending": 0, "Unknown": 1, "Running": 2}

    def newest_first(time: str | None) -> float:
        parsed = time_or_none(time)
        return -parsed.timestamp() if parsed else float("-inf")

    ready = pod.ready == "True"
    since = newest_first(pod.ready_since) if ready else 0.0
    phase = phases.get(pod.phase or "Pending", 0)
    restarts = -(pod.restarts or 0), -(pod.init_restarts or 0)
    return bool(pod.node), phase, ready, since, restarts, newest_first(pod.created), pod.name


class PodBuilder:
    """Builds the bodies of a Job's pods. The common parts are built only once."""

    def __init__(self, job: Job) -> None:
        spec = job.spec or {}
        template = spec.get("template") or {}
        self._job = job
        self._spec = template.get("spec") or {}
        self._indexed = spec.get("completionMode") == "Indexed"
        meta = template.get("metadata") or {}
        self._labels = meta.get("labels") or {}
        self._annotations = meta.get("annotations") or {}
        finalizers = meta.get("finalizers") or []
        self._metadata: Object = {
            "finalizers": finalizers if TRACKING in finalizers else [*finalizers, TRACKING],
            "ownerReferences": [controller_reference(JOBS, job.name, job.uid)],
        }
        if self._indexed:
            self._spec = self._spec | {
                field: [_with_index_env(container) for container in self._spec[field]]
                for field in ("initContainers", "containers")
                if self._spec.get(field)
            }
        self._unindexed_body = self._body({}, {}, f"{job.name}-", self._spec)

    def _body(self, labels: dict[str, str], annotations: dict[str, str], prefix: str, spec: Object) -> Object:
        metadata = self._metadata | {"generateName": prefix, "labels": self._labels | labels}
        if self._annotations or annotations:
            metadata["annotations"] = self._annotations | annotations
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    def pod(self, index: int | None, failed: tuple[int, int] | None) -> Object:
        """The body of a new pod. index: None if the Job has no indexes. failed: the failure counts of the index, if
        failures are limited per index."""
        if index is None:
            return self._unindexed_body
        annotations = {INDEX: str(index)}
        if failed is not None:
            annotations[FAILURES] = str(failed[0])
            if failed[1]:
                annotations[IGNORED] = str(failed[1])
        end = f"-{index}-"
        prefix = self._job.name[: _PREFIX_MAX - len(end)] + end
        spec = self._spec | {"hostname": f"{self._job.name}-{index}"}
        return self._body({INDEX: str(index)}, annotations, prefix, spec)


def _with_index_env(container: Object) -> Object:
    variables = container.get("env") or []
    if any(variable["name"] == _INDEX_VARIABLE for variable in variables):
        return container
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{INDEX}']"}}
    return container | {"env": [*variables, {"name": _INDEX_VARIABLE, "valueFrom": source}]}
