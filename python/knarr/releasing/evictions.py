"""Finds out whether a release has failed because a node ran short of something, and evicted a pod."""

from collections.abc import Collection

from knarr.client.http import HttpClient
from knarr.client.resources import NODES
from knarr.kits.objects import Object, at, condition, uid_of
from knarr.releasing.rollouts import Rollout
from knarr.releasing.survey import list_all


def evicted_pod(rollout: Rollout | None, ignored: Collection[str]) -> Object | None:
    """A new pod that its node has evicted under pressure. A pod that has exceeded its own limit does not count.

    ignored: the uids of the pods that had ended before the release.
    """
    pods = (each for each in rollout.new_pods if uid_of(each) not in ignored) if rollout else ()
    return next((each for each in pods if _disruption(each).get("reason") == "TerminationByKubelet"), None)


def describe(pod: Object) -> str:
    """The words that follow the name of the pod's workload."""
    return f"was evicted by the node {pod['spec']['nodeName']}: {_disruption(pod).get('message', '').strip()}"


def has_usable_node(http: HttpClient) -> bool:
    """Whether some node is known to take new pods. Raises ApiError."""
    return any(not any(map(_bars_pods, at(node, "spec", "taints") or ())) for node in list_all(http, NODES) or ())


def _disruption(pod: Object) -> Object:
    return condition(pod, "DisruptionTarget", "True")


def _bars_pods(taint: Object) -> bool:
    return bool(taint["key"].startswith("node.kubernetes.io/") and taint["effect"] == "NoSchedule")
