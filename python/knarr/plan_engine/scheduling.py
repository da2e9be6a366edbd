"""Runs the scheduler in rounds. Each round is a new scheduler, which tries every waiting pod once and then stops.

A scheduler that ran all the time would race with the controllers, and nobody could tell when it is done.
"""

import json
import re
from contextlib import suppress
from typing import Final

from knarr import _core
from knarr.client import resources
from knarr.client.protocol import Object
from knarr.conventions.resource_claims import pod_claims
from knarr.errors import Conflict, NotFound
from knarr.kits.deadline import Deadline
from knarr.kits.objects import condition_status
from knarr.kits.polling import Polls
from knarr.plan_engine.inventory import Inventory
from knarr.plan_engine.records import Key
from knarr.planning.errors import PlanError

_POLL_SECONDS: Final = 0.003
_ROUND_SECONDS_MAX: Final = 300.0
_VERDICT_SECONDS_MAX: Final = 5.0
_ATTEMPTS: Final = re.compile(r"^scheduler_scheduling_algorithm_duration_seconds_count\S* (\d+)", re.MULTILINE)
_ACTIVE: Final = re.compile(r'^scheduler_pending_pods\{queue="active"\} (\d+)', re.MULTILINE)


def scheduler_configuration(names: list[str]) -> bytes:
    """The default scheduler, under each of these names."""
    profiles = [{"schedulerName": each} for each in names]
    header = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    return json.dumps(header | {"profiles": profiles}).encode()


def waiting_pods(inventory: Inventory) -> dict[Key, Object]:
    """The pods that need a node, and have no scheduling gate."""
    keys = sorted(key for key, pod in inventory.state.pods.items() if not pod.node and pod.is_live)
    pods = {key: inventory.get(resources.PODS, key) for key in keys}
    return {key: pod for key, pod in pods.items() if pod and not pod["spec"].get("schedulingGates")}


def bind_anywhere(inventory: Inventory) -> bool:
    """Stands in for the scheduler if the nodes are unknown. Returns whether it has bound a pod."""
    waiting = waiting_pods(inventory)
    for key, pod in waiting.items():
        binding = {"metadata": {"name": key[1]}, "target": {"name": _own_node(pod) or min(inventory.state.nodes)[1]}}
        with suppress(NotFound, Conflict):
            inventory.request(
                "create", resources.PODS, key, {"apiVersion": "v1", "kind": "Binding"} | binding, "binding"
            )
    return bool(waiting)


def _own_node(pod: Object) -> str:
    """The node for which a DaemonSet has made this pod, or ""."""
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    match affinity.get("requiredDuringSchedulingIgnoredDuringExecution"):
        case {"nodeSelectorTerms": [{"matchFields": [{"operator": "In", "values": [str(node)]}]}, *_]}:
            return node
    return ""


def run_round(inventory: Inventory, names: list[str]) -> None:
    """Run the scheduler until each waiting pod has a node, waits for a volume, or is marked as unschedulable."""
    waiting = [key for key, pod in waiting_pods(inventory).items() if pod["spec"].get("schedulerName") in names]
    if not waiting:
        return
    # Remove the old PodScheduled conditions. A new condition then proves that the scheduler's last write has arrived.
    for key in waiting:
        if _has_verdict(inventory.get(resources.PODS, key)):
            patch = {"status": {"conditions": [{"type": "PodScheduled", "$patch": "delete"}]}}
            inventory.request("patch", resources.PODS, key, patch, "status")
    deadline = Deadline(_ROUND_SECONDS_MAX)
    scheduler = _core.Scheduler(inventory.server.gateway, scheduler_configuration(names))
    try:
        if not any(_is_done(scheduler.metrics()) for _ in Polls(deadline, _POLL_SECONDS)):
            raise PlanError("the scheduler of the copy does not finish")
    finally:
        scheduler.stop()
    _await_verdicts(inventory, waiting)


def _await_verdicts(inventory: Inventory, waiting: list[Key]) -> None:
    """Wait for the PodScheduled conditions, which the scheduler writes in the background.

    A timeout is not an error, because the pods of a gang that waits for volumes never get the condition.
    """
    deadline = Deadline(_VERDICT_SECONDS_MAX)
    for _ in Polls(deadline, _POLL_SECONDS):
        if not (waiting := [key for key in waiting if not _is_decided(inventory.get(resources.PODS, key))]):
            return
        deadline.progress(len(waiting))


def _is_done(metrics: str) -> bool:
    attempts, active = _ATTEMPTS.search(metrics), _ACTIVE.search(metrics)
    return bool(attempts and active and int(attempts[1]) and not int(active[1]))


def _has_verdict(pod: Object | None) -> bool:
    return pod is not None and condition_status(pod["status"].get("conditions"), "PodScheduled") is not None


def _is_decided(pod: Object | None) -> bool:
    """Whether the scheduler is done with a pod.

    A pod that waits for a ResourceClaim from a template counts as done, because the scheduler gives it no verdict.
    """
    if pod is None or any(each.name is None for each in pod_claims(pod)):
        return True
    return _has_verdict(pod) or bool(pod["status"].get("nominatedNodeName"))
