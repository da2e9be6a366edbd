"""Which pods `drain` removes from a node, and how.

Source: kubectl `pkg/drain/filters.go` and `drain.go`.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, NotFound, TooManyRequests
from knarr.client.protocol import Resource
from knarr.client.workloads import PODS
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flags
from knarr.kubectl.printers.output import dry_run
from knarr.kubectl.session import Object, Session

DAEMON_SETS: Final = Resource("apps", "v1", "daemonsets", "DaemonSet")

_MIRROR: Final = "kubernetes.io/config.mirror"
_POLL_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 5.0


class Verdict(NamedTuple):
    """Whether to remove a pod. warning, error: what the user must know, or "". An error keeps the node from being
    drained."""

    remove: bool = True
    warning: str = ""
    error: str = ""


Check = Callable[[Object, Flags], Verdict]


def verdict(pod: Object, flags: Flags, daemon_set: Check) -> Verdict:
    """daemon_set: judges a pod that a DaemonSet has made; it may ask the server."""
    found = Verdict()
    for check in (daemon_set, _static, _local_storage, _unmanaged):
        found = check(pod, flags)
        if not found.remove:
            break
    return found


def is_overdue(pod: Object, flags: Flags) -> bool:
    """Whether a pod should have been gone for so long that nobody waits for it. Its node may be dead."""
    deadline, seconds = pod["metadata"].get("deletionTimestamp"), flags.skip_wait_for_delete_timeout
    return bool(seconds > 0 and deadline and time.time() - datetime.fromisoformat(deadline).timestamp() > seconds)


def daemon_set_of(session: Session) -> Check:
    """A DaemonSet ignores that a node is unschedulable: it would make the pod anew."""

    def check(pod: Object, flags: Flags) -> Verdict:
        owner = _controller(pod)
        if owner is None or (owner["apiVersion"], owner["kind"]) != ("apps/v1", "DaemonSet") or _has_ended(pod):
            return Verdict()
        try:
            session.get(DAEMON_SETS.path(pod["metadata"]["namespace"], owner["name"]))
        except NotFound as error:
            return Verdict(warning=error.message) if flags.force else Verdict(remove=False, error=error.message)
        except ApiError as error:
            return Verdict(remove=False, error=error.message)
        if flags.ignore_daemonsets:
            return Verdict(remove=False, warning="ignoring DaemonSet-managed Pods")
        return Verdict(remove=False, error="DaemonSet-managed Pods (use --ignore-daemonsets to ignore)")

    return check


def _static(pod: Object, flags: Flags) -> Verdict:
    """Only the node itself can stop a pod from its own files."""
    return Verdict(remove=_MIRROR not in (pod["metadata"].get("annotations") or {}))


def _local_storage(pod: Object, flags: Flags) -> Verdict:
    local = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
    if not local or _has_ended(pod):
        return Verdict()
    if flags.delete_emptydir_data:
        return Verdict(warning="deleting Pods with local storage")
    return Verdict(remove=False, error="Pods with local storage (use --delete-emptydir-data to override)")


def _unmanaged(pod: Object, flags: Flags) -> Verdict:
    """Nobody would make it anew on another node."""
    if _has_ended(pod) or _controller(pod) is not None:
        return Verdict()
    if flags.force:
        return Verdict(warning="deleting Pods that declare no controller")
    return Verdict(remove=False, error="cannot delete Pods that declare no controller (use --force to override)")


def _controller(pod: Object) -> Object | None:
    return next((each for each in pod["metadata"].get("ownerReferences") or () if each.get("controller")), None)


def _has_ended(pod: Object) -> bool:
    return pod["status"].get("phase") in ("Succeeded", "Failed")


# ---- removing ----


def remove(session: Session, pods: list[Object], flags: Flags) -> Iterator[CommandError]:
    """Remove pods, and wait until they are gone. Yields the errors."""
    return _delete(session, pods, flags) if flags.disable_eviction else _evict(session, pods, flags)


def _evict(session: Session, pods: list[Object], flags: Flags) -> Iterator[CommandError]:
    """The server refuses an eviction that a PodDisruptionBudget does not allow (yet)."""
    end = time.monotonic() + (flags.timeout or math.inf)
    dry = dry_run(flags) == "server"
    attempts = [(0.0, pod) for pod in pods]  # with the time of the next one
    leaving: list[Object] = []
    while attempts or leaving:
        due = [pod for when, pod in attempts if when <= time.monotonic()]
        attempts = [(when, pod) for when, pod in attempts if pod not in due]
        for pod in due:
            namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
            which = f'pods/"{name}" -n "{namespace}"'
            session.say(f"evicting pod {namespace}/{name}{' (server dry run)' if dry else ''}")
            if time.monotonic() >= end:
                yield CommandError(f"error when evicting {which}: global timeout reached: {duration(flags.timeout)}")
                continue
            try:
                session.ask("POST", PODS.path(namespace, name, "eviction"), body=_eviction(pod, flags))
            except NotFound:
                continue
            except TooManyRequests as error:
                session.warn(f"error when evicting {which} (will retry after 5s): {error.message}")
                attempts.append((time.monotonic() + _RETRY_SECONDS, pod))
            except ApiError as error:
                yield CommandError(f"error when evicting {which}: {error.message}")
            else:
                leaving += [] if dry else [pod]
        leaving = _remaining(session, leaving, "evicted")
        if leaving and time.monotonic() >= end:
            for pod in leaving:
                which = f'pod "{pod["metadata"]["name"]}" in namespace "{pod["metadata"]["namespace"]}"'
                yield CommandError(f"error when waiting for {which} to terminate: context deadline exceeded")
            leaving = []
        if attempts or leaving:
            time.sleep(_POLL_SECONDS)


def _delete(session: Session, pods: list[Object], flags: Flags) -> Iterator[CommandError]:
    end = time.monotonic() + (flags.timeout or math.inf)
    for pod in pods:
        try:
            path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"])
            session.ask("DELETE", path, body=_options(flags))
        except NotFound:
            continue
        except ApiError as error:
            yield CommandError(error.message)
            return
    while dry_run(flags) == "none" and (pods := _remaining(session, pods, "deleted")):
        if time.monotonic() >= end:
            yield CommandError("context deadline exceeded")
            return
        time.sleep(_POLL_SECONDS)


def _remaining(session: Session, pods: list[Object], operation: str) -> list[Object]:
    """The pods that still exist. operation: what is said about the others."""
    remaining = []
    for pod in pods:
        meta = pod["metadata"]
        try:
            current = session.get(PODS.path(meta["namespace"], meta["name"]))
        except NotFound:
            current = None
        if current is None or current["metadata"]["uid"] != meta["uid"]:
            session.say(f"pod/{meta['name']} {operation}")
        elif not is_overdue(current, session.flags):
            remaining.append(pod)
    return remaining


def _eviction(pod: Object, flags: Flags) -> Object:
    meta = {"name": pod["metadata"]["name"], "namespace": pod["metadata"]["namespace"]}
    return {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": meta, "deleteOptions": _options(flags)}


def _options(flags: Flags) -> Object:
    grace = {"gracePeriodSeconds": flags.grace_period} if flags.grace_period >= 0 else {}
    return grace | ({"dryRun": ["All"]} if dry_run(flags) == "server" else {})


def duration(seconds: float) -> str:
    """As Go prints it: `1m30s`, `2h0m0s`, `500ms`."""
    if seconds < 1:
        return f"{seconds * 1000:g}ms"
    minutes, rest = divmod(seconds, 60)
    hours, minutes = divmod(int(minutes), 60)
    text = f"{hours}h" if hours else ""
    return text + (f"{minutes}m" if hours or minutes else "") + f"{rest:g}s"
