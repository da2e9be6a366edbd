"""Which pods a drain removes from a node, and how.

Source: kubectl `pkg/drain/filters.go` and `drain.go`.
"""

import math
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, NotFound, TooManyRequests
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.outages import retry_read
from knarr.client.protocol import Object
from knarr.client.resources import DAEMON_SETS, NODES, PODS
from knarr.kits.objects import find_controller, has_ended
from knarr.kits.polling import Polls
from knarr.kits.text.gofmt import format_go_duration
from knarr.kits.text.timestamps import parse_time

_MIRROR: Final = "kubernetes.io/config.mirror"
_POLL_SECONDS: Final = 1.0
# The delay before an eviction is retried. It is counted in polls, not seconds, so that `knarr plan` can skip sleeping.
_RETRY_POLLS: Final = 5

Print = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainOptions:
    """The flags of `kubectl drain`."""

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    disable_eviction: bool = False
    grace_period: int | None = None  # None for the pod's own
    timeout: float = 0.0  # 0 for no limit
    skip_wait_for_delete_timeout: int = 0
    dry_run: bool = False  # a dry run on the server


class DrainVerdict(NamedTuple):
    """Whether to remove a pod, and what to tell the user."""

    remove: bool = True
    warning: str = ""
    error: str = ""  # keeps the node from being drained


async def check_pod(http: HttpClient, pod: Object, options: DrainOptions) -> DrainVerdict:
    """Decide whether to remove a pod, after reading its DaemonSet."""
    if name := _daemon_set_name(pod):
        try:
            await http.get(DAEMON_SETS, name, pod["metadata"]["namespace"])
        except ApiError as error:
            return drain_verdict(pod, options, error)
    return drain_verdict(pod, options)


def drain_verdict(pod: Object, options: DrainOptions, owner_error: ApiError | None = None) -> DrainVerdict:
    """Decide whether to remove a pod. owner_error: why the pod's DaemonSet cannot be read."""
    # Keep a DaemonSet's pod. The DaemonSet would only recreate it, even on an unschedulable node.
    if _daemon_set_name(pod) and not (isinstance(owner_error, NotFound) and options.force):
        if owner_error is not None:
            return DrainVerdict(remove=False, error=owner_error.message)
        if options.ignore_daemonsets:
            return DrainVerdict(remove=False, warning="ignoring DaemonSet-managed Pods")
        return DrainVerdict(remove=False, error="DaemonSet-managed Pods (use --ignore-daemonsets to ignore)")
    if _MIRROR in (pod["metadata"].get("annotations") or {}):
        return DrainVerdict(remove=False)  # Only its own node can stop a static pod.
    if has_ended(pod):
        return DrainVerdict()
    if not options.delete_emptydir_data and any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ()):
        return DrainVerdict(remove=False, error="Pods with local storage (use --delete-emptydir-data to override)")
    if find_controller(pod["metadata"].get("ownerReferences")) is not None:
        return DrainVerdict()
    if options.force:  # Nothing will recreate the pod on another node.
        return DrainVerdict(warning="deleting Pods that declare no controller")
    return DrainVerdict(remove=False, error="Pods that declare no controller (use --force to override)")


def is_overdue(pod: Object, options: DrainOptions) -> bool:
    """Whether a pod has been terminating for so long that the drain stops waiting. Its node may be dead."""
    deadline, seconds = pod["metadata"].get("deletionTimestamp"), options.skip_wait_for_delete_timeout
    return bool(seconds > 0 and deadline and time.time() - parse_time(deadline).timestamp() > seconds)


def _daemon_set_name(pod: Object) -> str:
    """The name of the pod's DaemonSet; "" if the pod has none, or has ended."""
    owner = find_controller(pod["metadata"].get("ownerReferences"))
    if owner is None or (owner["apiVersion"], owner["kind"]) != ("apps/v1", "DaemonSet") or has_ended(pod):
        return ""
    return str(owner["name"])


# ---- removing ----


async def cordon(http: HttpClient, node: str, *, unschedulable: bool = True, dry_run: bool = False) -> None:
    """Keep new pods away from a node, or allow them again."""
    patch = {"spec": {"unschedulable": unschedulable or None}}
    params = {"dryRun": "All"} if dry_run else None
    await http.call("PATCH", NODES.path(name=node), params, patch, PATCH_TYPES["strategic"])


async def evict(http: HttpClient, namespace: str, name: str, options: DrainOptions) -> None:
    """Evict a pod. Raises TooManyRequests while a PodDisruptionBudget does not allow it."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": namespace}}
    await http.call(
        "POST", PODS.path(namespace, name, "eviction"), None, eviction | {"deleteOptions": _delete_options(options)}
    )


def remove(http: HttpClient, pods: list[Object], options: DrainOptions, say: Print, warn: Print) -> AsyncIterator[str]:
    """Remove pods, and wait until they are gone. Yields the errors."""
    return (
        _delete_pods(http, pods, options, say)
        if options.disable_eviction
        else _evict_pods(http, pods, options, say, warn)
    )


async def _evict_pods(
    http: HttpClient, pods: list[Object], options: DrainOptions, say: Print, warn: Print
) -> AsyncIterator[str]:
    end = time.monotonic() + (options.timeout or math.inf)
    polls = 0
    attempts = [(0, pod) for pod in pods]  # (the number of the poll at which to try next, the pod)
    leaving: list[Object] = []
    while attempts or leaving:
        due = [pod for when, pod in attempts if when <= polls]
        attempts = [(when, pod) for when, pod in attempts if pod not in due]
        for pod in due:
            namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
            which = f'pods/"{name}" -n "{namespace}"'
            say(f"evicting pod {namespace}/{name}{' (server dry run)' if options.dry_run else ''}")
            if time.monotonic() >= end:
                yield f"error when evicting {which}: global timeout reached: {format_go_duration(options.timeout)}"
                continue
            try:
                await evict(http, namespace, name, options)
            except NotFound:
                continue
            except TooManyRequests as error:
                warn(f"error when evicting {which} (will retry after 5s): {error.message}")
                attempts.append((polls + _RETRY_POLLS, pod))
            except ApiError as error:
                if not any(cause.get("reason") == "NamespaceTerminating" for cause in error.causes()):
                    yield f"error when evicting {which}: {error.message}"
                elif "deletionTimestamp" in pod["metadata"]:  # the pod cannot be evicted, but it is leaving
                    leaving += [] if options.dry_run else [pod]
                else:
                    which = f'pod "{name}" from terminating namespace "{namespace}"'
                    warn(f"error when evicting {which} (will retry after 5s): {error.message}")
                    attempts.append((polls + _RETRY_POLLS, pod))
            else:
                leaving += [] if options.dry_run else [pod]
        leaving = await _remaining_pods(http, leaving, options, say, "evicted", end)
        if leaving and time.monotonic() >= end:
            for pod in leaving:
                which = f'pod "{pod["metadata"]["name"]}" in namespace "{pod["metadata"]["namespace"]}"'
                yield f"error when waiting for {which} to terminate: context deadline exceeded"
            leaving = []
        if attempts or leaving:
            await http.wire.sleep(_POLL_SECONDS)
            polls += 1


async def _delete_pods(http: HttpClient, pods: list[Object], options: DrainOptions, say: Print) -> AsyncIterator[str]:
    end = time.monotonic() + (options.timeout or math.inf)
    for pod in pods:
        try:
            path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"])
            await http.call("DELETE", path, None, _delete_options(options))
        except NotFound:
            continue
        except ApiError as error:
            yield error.message
            return
    async for _ in Polls(end - time.monotonic(), _POLL_SECONDS, http.wire.sleep):
        if options.dry_run or not (pods := await _remaining_pods(http, pods, options, say, "deleted", end)):
            return
    yield "context deadline exceeded"


async def _remaining_pods(
    http: HttpClient, pods: list[Object], options: DrainOptions, say: Print, operation: str, end: float
) -> list[Object]:
    """The pods that still exist. The others are reported with `operation`, such as "evicted"."""
    remaining = []
    for pod in pods:
        meta = pod["metadata"]
        try:
            current = await retry_read(http.wire, partial(http.get, PODS, meta["name"], meta["namespace"]), end)
        except NotFound:
            current = None
        if current is None or current["metadata"]["uid"] != meta["uid"]:
            say(f"pod/{meta['name']} {operation}")
        elif is_overdue(current, options):
            seconds = options.skip_wait_for_delete_timeout
            say(f'pod "{meta["name"]}" has DeletionTimestamp older than {seconds} seconds, skipping')
        else:
            remaining.append(pod)
    return remaining


def _delete_options(options: DrainOptions) -> Object:
    grace = {} if options.grace_period is None else {"gracePeriodSeconds": options.grace_period}
    return grace | ({"dryRun": ["All"]} if options.dry_run else {})
