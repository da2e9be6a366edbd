"""Removes the Job finalizer from pods that no Job will count: their Job is deleted or finished, or no longer owns
them.

Without this, the pods of a deleted Job would never disappear. Source: kubernetes
`pkg/controller/job/job_controller.go`, handleSingleOrphanPod.
"""

from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.resources import JOBS, PODS
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.controllers.workloads._job.count import remove_tracking_finalizer
from knarr.controllers.workloads._job.pods import CONTROLLER as CONTROLLER_NAME
from knarr.controllers.workloads._job.pods import TRACKING
from knarr.kits.objects import find_controller

_JOB_NAME: Final = "metadata.ownerReferences[kind=Job].name"
# One plan releases up to this many pods, or up to a twentieth of the Job's pods if that is more.
_BATCH_SIZE: Final = 500
_ROUNDS: Final = 20
_REQUEUE_SECONDS: Final = 0.1


class JobOutcome(ObjectRow):
    """The fields of a Job that tell when its pods have to be checked."""

    complete: Annotated[str | None, "status.conditions[type=Complete].status"]
    failed: Annotated[str | None, "status.conditions[type=Failed].status"]
    manager: Annotated[str | None, "spec.managedBy"]


class TrackedPod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    job_name: Annotated[str | None, _JOB_NAME]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Remove the finalizer from orphaned pods. The key is the `namespace/name` of a changed pod, or of a Job that has
    finished or disappeared. Job keys are needed because the pods of such a Job may never change again."""
    plan = Plan()
    namespace, name = split(key)
    pods = [pod for pod in views[TrackedPod].with_field(_JOB_NAME, name) if pod.namespace == namespace]
    if (named := views[TrackedPod].get(namespace, name)) is not None and named.job_name != name:
        pods.append(named)
    orphans = [pod for pod in pods if TRACKING in (pod.finalizers or ()) and _is_orphaned(views, pod)]
    batch = orphans[: max(_BATCH_SIZE, len(pods) // _ROUNDS)]
    # The view of Jobs may lag behind the view of pods. So for a live pod, ask the server whether its Job is gone.
    owners = (find_controller(pod.owners) for pod in batch if pod.deleted is None)
    unseen = {(each["name"], each["uid"]) for each in owners if each and views[JobOutcome].of_uid(each["uid"]) is None}
    plan.writes += [Write("absent", JOBS, namespace, job, uid=uid, missing_ok=True) for job, uid in sorted(unseen)]
    plan.writes += [remove_tracking_finalizer(pod, 1) for pod in batch]
    if len(batch) < len(orphans):
        plan.requeue_after = _REQUEUE_SECONDS
    return plan


def _is_orphaned(views: Views, pod: TrackedPod) -> bool:
    owner = find_controller(pod.owners)
    if owner is None:
        return True
    if (owner["apiVersion"], owner["kind"]) != (JOBS.api_version, JOBS.kind):
        return False
    job = views[JobOutcome].get(pod.namespace, owner["name"])
    if job is None or job.uid != owner["uid"]:
        return True
    return "True" in (job.complete, job.failed) and job.manager in (None, CONTROLLER_NAME)


CONTROLLER = Controller(
    name="job-orphans",
    account="job-orphans-controller",
    watches=(
        Watch(JOBS, JobOutcome, (Itself(),)),
        Watch(PODS, TrackedPod, (Itself(containing=("metadata.finalizers", TRACKING)),), indexes=(_JOB_NAME,)),
    ),
    writes=(Writes(JOBS, ("get",)), Writes(PODS, ("patch",))),
    reconcile=reconcile,
)
