"""Resets the condition DisruptionTarget of a pod that was not deleted after all.

An eviction or a preemption sets the condition first and deletes the pod afterwards. If the deletion fails, a Job's
failure policy would mistake a later failure of the pod for a disruption. Source: kubernetes
`pkg/controller/disruption/disruption.go`, syncStalePodDisruption.
"""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import PODS
from knarr.controllers._disruption_target import DisruptablePod, disruption_target
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.text.timestamps import time_or_none

_STALE_SECONDS: Final = 120.0  # seconds after which the deletion is no longer expected
_STATUS: Final = "status.conditions[type=DisruptionTarget].status"
_KUBELET_REASON: Final = "TerminationByKubelet"  # With this reason, the node stops the pod but does not delete it.


class Pod(DisruptablePod):
    phase: Annotated[str | None, "status.phase"]
    reason: Annotated[str | None, "status.conditions[type=DisruptionTarget].reason"]
    since: Annotated[str | None, "status.conditions[type=DisruptionTarget].lastTransitionTime"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Reset a stale DisruptionTarget condition of the Pod with the key `namespace/name`."""
    pod = views[Pod].get(*split(key))
    if pod is None or pod.disrupted != "True" or pod.reason == _KUBELET_REASON:
        return Plan()
    if pod.deleted is not None or pod.phase in ("Succeeded", "Failed"):
        return Plan()
    since = time_or_none(pod.since)
    if since is not None and (left := _STALE_SECONDS - (now - since).total_seconds()) > 0:
        return Plan(requeue_after=left)
    body = {"status": {"conditions": [disruption_target(pod, "False", None, None, now)]}}
    # Check the revision, because a pod that was deleted meanwhile must keep the condition.
    return Plan([patch_status(PODS, pod, body, patch_type="strategic", revision=pod.revision, missing_ok=True)])


CONTROLLER = Controller(
    name="stale-disruption",
    account="stale-disruption-controller",
    watches=(Watch(PODS, Pod, (Itself(containing=(_STATUS, "True")),)),),
    writes=(Writes(PODS, ("patch",), "status"),),
    reconcile=reconcile,
)
