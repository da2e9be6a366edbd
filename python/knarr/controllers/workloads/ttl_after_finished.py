"""Deletes finished Jobs after their `ttlSecondsAfterFinished`. Source: kubernetes
`pkg/controller/ttlafterfinished/ttlafterfinished_controller.go`."""

from datetime import datetime, timedelta
from typing import Annotated

from knarr.client.resources import JOBS
from knarr.controllers._plans import delete_object
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.text.timestamps import time_or_none


class FinishedJob(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    ttl_seconds: Annotated[int | None, "spec.ttlSecondsAfterFinished"]
    complete: Annotated[str | None, "status.conditions[type=Complete].status"]
    completed: Annotated[str | None, "status.conditions[type=Complete].lastTransitionTime"]
    failed: Annotated[str | None, "status.conditions[type=Failed].status"]
    failed_at: Annotated[str | None, "status.conditions[type=Failed].lastTransitionTime"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Delete the finished Job with the key `namespace/name` once its TTL has expired."""
    plan = Plan()
    job = views[FinishedJob].get(*split(key))
    if job is None or job.deleted is not None or job.ttl_seconds is None:
        return plan
    ends = [time for status, time in ((job.complete, job.completed), (job.failed, job.failed_at)) if status == "True"]
    end = time_or_none(ends[0]) if ends else None
    if end is None:
        return plan
    left = (end + timedelta(seconds=job.ttl_seconds) - now).total_seconds()
    if left > 0:
        plan.requeue_after = left
    else:
        # Check the revision, because the TTL may have been changed meanwhile.
        plan.writes.append(delete_object(JOBS, job, revision=job.revision, propagation="Foreground"))
    return plan


CONTROLLER = Controller(
    name="ttl-after-finished",
    account="ttl-after-finished-controller",
    watches=(Watch(JOBS, FinishedJob, (Itself(),)),),
    writes=(Writes(JOBS, ("delete",)),),
    reconcile=reconcile,
)
