"""Removes the Job finalizer from pods that no Job will count: their Job is deleted or finished, or no longer owns
them.

Without this, the pods of a deleted Job would never disappear. Source: kubernetes
`pkg/controller/job/job_controller.go`, handleSingleOrphanPod.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, NamedTuple

from knarr.controllers._job.count import release
from knarr.controllers._job.pods import JOBS, TRACKING, Job
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import PODS, split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Itself


class Tracked(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a Pod."""
    plan = Plan()
    pod = views[Tracked].get(*split(key))
    if pod is None or TRACKING not in (pod.finalizers or ()):
        return plan
    owner = next((each for each in pod.owners or () if each.get("controller")), None)
    if owner is not None:
        if (owner["apiVersion"], owner["kind"]) != (JOBS.api_version, JOBS.kind):
            return plan
        job = views[Job].of_uid(owner["uid"])
        if job is not None and not (job.finished and job.ours):
            return plan
    plan.writes.append(release(pod.namespace, pod.name, pod.uid, 0))
    return plan


CONTROLLER = Controller(
    name="job-orphans",
    account="job-orphans-controller",
    watches=(
        Watch(JOBS, Job),
        Watch(PODS, Tracked, (Itself(containing=("metadata.finalizers", TRACKING)),)),
    ),
    writes=(Writes(PODS, ("patch",)),),
    reconcile=reconcile,
)
