"""This host as a member of the cluster: lists the masters, and removes this host or recovers it as the only master.

Functions that access the store's directory directly (`recover`) need the server to be stopped.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from knarr.cluster import lifecycle
from knarr.cluster.config import Config
from knarr.cluster.health import Answer, call
from knarr.cluster.masters import remember
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import wait_until
from knarr.kits.deadline import Deadline

MEMBERS, LEAVE = "/knarr/v1/members", "/knarr/v1/leave"
DRAIN_SECONDS_MAX = 180.0  # without a pod ending, in addition to the longest grace period
UNEVICTED = ("DaemonSet", "Node")  # owners whose pods stay on their node
Say = Callable[[str], None]


def group(config: Config) -> dict[str, Any]:
    """The cluster's id, members, state and metrics, from this host's server. Raises Refusal."""
    if not config.master:
        raise Refusal("this host is a node, not a master", "run it on a master")
    return answered(call(config, "GET", MEMBERS), "cannot list the members")


def remove(config: Config, name: str) -> None:
    """Remove a master permanently. Raises Refusal."""
    answer = call(config, "DELETE", f"{MEMBERS}/{name}", seconds=30)
    if answer.code == 404:
        raise Refusal(f"there is no member {name}", "see `knarr member list`")
    answered(answer, f"{name} cannot be removed")


def answered(answer: Answer, what: str) -> dict[str, Any]:
    found = answer.object()
    if answer.code != 200:
        raise Refusal(f"{what}: {found.get('message') or answer.code}", "see `knarr status`")
    return found


def leave(config: Config, say: Say) -> None:
    """Drain this host, remove it from the cluster, and delete its data. Raises Refusal."""
    if config.master:
        members = group(config)["members"]
        remember(config, [api_address(each["address"]) for each in members])
        if not any(each["voter"] and each["name"] != config.node_name for each in members):
            raise Refusal("this is the only master", "to delete the cluster, use `knarr reset`")
    drain(config, say)
    if config.master and not config.store:
        answered(call(config, "DELETE", f"{MEMBERS}/{config.node_name}", others=True, seconds=30), "the group stays")
        say(f"{config.node_name} is no longer a master")
    lifecycle.down(config, say)
    answered(call(config, "POST", LEAVE, {"name": config.node_name}, others=True), "the Node stays")
    say(f"node {config.node_name} deleted")
    lifecycle.delete_data(config)
    say(f"{config.data_dir} deleted")


def api_address(member: str) -> str:
    """The API address of a member: its port is one below that for replication."""
    host, _, port = member.rpartition(":")
    return f"{host}:{int(port) - 1}"


def drain(config: Config, say: Say) -> None:
    """Cordon this node and evict its pods, except those that belong to the node. Raises Refusal if a pod does not
    terminate."""
    node = f"/api/v1/nodes/{config.node_name}"
    cordoned = call(config, "PATCH", node, {"spec": {"unschedulable": True}})
    if cordoned.code == 404:
        return  # the Node is already deleted, so it has no pods here
    answered(cordoned, "cannot cordon the node")
    grace = max((pod["spec"].get("terminationGracePeriodSeconds", 0) for pod in evictable(config)), default=0)
    deadline = Deadline(DRAIN_SECONDS_MAX + grace)
    fewest = math.inf

    def pending() -> str:
        nonlocal fewest
        pods = evictable(config)
        fewest = min(fewest, len(pods))  # pods that tolerate the cordon come back, which is no progress
        deadline.progress(fewest)
        return "; ".join(evict(config, pod) for pod in pods)

    wait_until("the pods to terminate", pending, deadline, "delete them, then run the command again", say)
    say(f"node {config.node_name} drained")


def evict(config: Config, pod: dict[str, Any]) -> str:
    """Evict a pod unless it is terminating already. Returns why it is still there."""
    namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
    if "deletionTimestamp" not in pod["metadata"]:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": namespace}}
        response = call(config, "POST", f"/api/v1/namespaces/{namespace}/pods/{name}/eviction", eviction)
        if response.code >= 400:
            return f"{namespace}/{name}: {response.object().get('message') or response.code}"
    return f"{namespace}/{name} is terminating"


def evictable(config: Config) -> list[dict[str, Any]]:
    path = f"/api/v1/pods?fieldSelector=spec.nodeName%3D{config.node_name}"
    pods = answered(call(config, "GET", path), "cannot list the pods")["items"]
    return [pod for pod in pods if not belongs(pod) and pod["status"].get("phase") not in ("Succeeded", "Failed")]


def belongs(pod: dict[str, Any]) -> bool:
    return any(each["kind"] in UNEVICTED for each in pod["metadata"].get("ownerReferences") or [])


def recover(config: Config, say: Say) -> None:
    """Start a new cluster with only this master, after a majority is lost for good. Raises Refusal."""
    from knarr import _core

    if not config.master:
        raise Refusal("this host is a node, and has no copy of the data", "run it on one of the remaining masters")
    if config.store:
        raise Refusal("the data of this cluster is in etcd", "recover etcd with its own tools, then run `knarr up`")
    lifecycle.end_servers(config, say)
    config.paths.invitation.unlink(missing_ok=True)
    try:
        _core.Store.recover(config.paths.store, config.node_name, config.member_address)
    except OSError as cause:
        raise Refusal(str(cause), f"see {config.paths.store}") from None
    config.paths.masters.unlink(missing_ok=True)
    say(f"{config.node_name} is now the only master")
    lifecycle.up_detached(config, say)
