"""Removes everything that a run created, either when the run ends or later with `knarr load clean`.

Every kind is searched for objects with the run's label. So this needs no state from the run's process, and also finds
the objects whose create request was still in progress.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from knarr import _core
from knarr.client import resources
from knarr.client.discovery import discover
from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.client.pages import list_objects
from knarr.client.protocol import Object, Resource
from knarr.client.resources import LEASES, NAMESPACES, NODES, PODS
from knarr.cluster.refusal import Refusal
from knarr.conventions.load_runs import (
    CLEAN_COMMAND,
    LABEL,
    RUN_LEASE_NAMESPACE,
    node_prefix,
    run_of,
    seconds_until_expiry,
)
from knarr.kits import clock
from knarr.kits.objects import at, condition, is_terminating, name_of, namespace_of
from knarr.kits.polling import Polls
from knarr.load.fleet import Fleet
from knarr.load.placement import claim_guard_name
from knarr.load.progress import Reporter
from knarr.load.run_lease import RENEWAL_SECONDS, find_runs

_NODE_LEASE_NAMESPACE: Final = "kube-node-lease"
_ADMISSION_KINDS: Final = (
    resources.MUTATING_WEBHOOK_CONFIGURATIONS,
    resources.VALIDATING_WEBHOOK_CONFIGURATIONS,
    resources.VALIDATING_ADMISSION_POLICY_BINDINGS,
)
"""A scenario's own objects of these kinds could reject the other deletions."""
_STALL_SECONDS_MAX: Final = 120.0  # the longest time without progress
_OUTAGE_SECONDS_MAX: Final = 30.0  # the longest time without a response
_POLL_SECONDS: Final = 0.2
_CONCURRENCY: Final = 64
_PROGRESS_SECONDS: Final = 5.0
_RATE: Final = 1e5  # deletions per second: as fast as the server responds

_Attempt = Callable[[], Awaitable[str]]
"""Deletes some objects. Returns what is still there, or "" if nothing is."""


async def clean(connection: Connection, say: Reporter) -> None:
    """Remove the objects of all runs that have ended. Raises Refusal."""
    async with HttpClient(connection, user_agent="knarr-load") as client:
        try:
            ended = await _find_ended_runs(client, say)
        except ApiError as error:
            raise Refusal(f"cannot look for load tests: {error.message}", "check the kubeconfig") from None
        for run in ended:
            await Removal(client, run, say).remove_all()
            say(f"removed the load test {run}")
        if not ended:
            say("no load test has left objects behind")


async def _find_ended_runs(client: HttpClient, say: Reporter) -> list[str]:
    runs = await find_runs(client)
    if not any(runs.values()):
        return sorted(runs)
    now = clock.now().timestamp()
    # Wait to see whether each Lease is renewed. A live run's Lease can look expired because of clock skew or a recent
    # server outage.
    seconds = max([2 * RENEWAL_SECONDS, *(seconds_until_expiry(lease, now) for lease in runs.values())])
    say("waiting to see whether a load test is still running")
    async for _ in Polls(seconds, _POLL_SECONDS):
        async for lease in list_objects(client, LEASES, RUN_LEASE_NAMESPACE, label_selector=LABEL):
            if (before := runs.get(run := run_of(lease))) and before["spec"] != lease["spec"]:
                say(f"the load test {run} is still running, and is left alone")
                del runs[run]
        if not any(runs.values()):
            break
    return sorted(runs)


class Removal:
    """Removes one run's objects. `count_pods` is polled to see whether the deletion of namespaces makes progress."""

    def __init__(self, client: HttpClient, run: str, say: Reporter, count_pods: Callable[[], int] = lambda: 0) -> None:
        self._client = client
        self._run = run
        self._say = say
        self._count_pods = count_pods

    async def remove_all(self, nodes: Fleet | None = None, *, may_have_nodes: bool = True) -> None:
        """Remove all objects of the run. nodes: the run's hollow nodes, if they still work.

        Raises Refusal with the command to run later.
        """
        await self._repeat(partial(self._delete_labelled, _ADMISSION_KINDS, but=claim_guard_name(self._run)))
        if nodes is not None and nodes.started:
            nodes.recover()
            await self._repeat(partial(self._delete_labelled, [NAMESPACES]))  # The nodes terminate their pods.
            await nodes.stop()
            for path in (NODES.path(), LEASES.path(_NODE_LEASE_NAMESPACE)):
                await self._delete_numbered(f"{path}/{nodes.prefix}$N", nodes.count)
        await self._repeat(partial(self._delete_labelled, [NODES]))
        await self._repeat(partial(self._delete_labelled, [LEASES], _NODE_LEASE_NAMESPACE))
        if may_have_nodes:
            await self._repeat(self._delete_stranded_pods)
        await self._repeat(partial(self._delete_labelled, [NAMESPACES]))
        await self._repeat(self._delete_other_kinds)
        await self._repeat(partial(self._delete_labelled, [LEASES]))

    async def _repeat(self, attempt: _Attempt) -> None:
        responded_at = progressed_at = reported_at = time.monotonic()
        before = ""
        while True:
            try:
                if not (left := await attempt()):
                    return
                responded_at = time.monotonic()
            except ApiError as error:
                left = error.message
            if pods := self._count_pods():
                left += f", {pods} pods in all"
            now = time.monotonic()
            if left != before:
                before, progressed_at = left, now
            if now - progressed_at > _STALL_SECONDS_MAX or now - responded_at > _OUTAGE_SECONDS_MAX:
                message = f"the objects of the load test {self._run} could not be removed: {left}"
                first = "start the program that handles these finalizers, and " if "finalizers" in left else ""
                raise Refusal(message, f"{first}run `{CLEAN_COMMAND}` later")
            if now - reported_at > _PROGRESS_SECONDS:
                reported_at = now
                self._say(f"removing: {left}")
            await asyncio.sleep(_POLL_SECONDS)

    async def _delete_numbered(self, path: str, count: int) -> None:
        """Delete objects 1 to `count`. The core's threads send the requests, which is ten times as fast for thousands
        of objects. The caller retries failed deletions."""
        numbers = range(1, count + 1)
        volley = _core.Volley(self._client.transport, "DELETE", [path], numbers, _RATE, together=_CONCURRENCY)
        try:
            while not volley.ended:
                await asyncio.sleep(_POLL_SECONDS)
                if volley.silence > _OUTAGE_SECONDS_MAX:
                    return
        finally:
            volley.cancel()

    async def _delete_stranded_pods(self) -> str:
        """Force-delete the pods on deleted hollow nodes, including the pods of other workloads.

        A graceful deletion would never finish, because no node is left to confirm that the pods have terminated.
        """
        await self._delete_labelled([NAMESPACES])  # Namespaces go first, so that their workloads create no new pods.
        prefix = node_prefix(self._run)
        stranded = [
            _identity(pod)
            async for pod in list_objects(self._client, PODS)
            if (at(pod, "spec", "nodeName") or "").startswith(prefix) and not _has_no_grace_left(pod)
        ]
        await self._delete(PODS, stranded, grace_period=0)
        return f"{len(stranded)} pods are still on its nodes" if stranded else ""

    async def _delete_other_kinds(self) -> str:
        served, _ = await discover(self._client)
        kinds = [each.resource for each in served if each.preferred and {"list", "delete"} <= {*each.verbs}]
        return await self._delete_labelled([each for each in kinds if each.group_resource != LEASES.group_resource])

    async def _delete_labelled(self, kinds: Sequence[Resource], namespace: str = "", but: str = "") -> str:
        left, reason = [], ""
        for resource in kinds:
            found = [item for item in await self._list_labelled(resource, namespace) if name_of(item) != but]
            await self._delete(resource, [_identity(item) for item in found if not is_terminating(item)])
            if found:
                left.append(f"{len(found)} {resource.plural}")
            for item in found if resource == NAMESPACES else ():
                if held := condition(item, "NamespaceFinalizersRemaining", "True"):
                    reason = f"; {name_of(item)}: {held.get('message')}"
        return f"{', '.join(left)} are still there{reason}" if left else ""

    async def _list_labelled(self, resource: Resource, namespace: str) -> list[Object]:
        """The run's objects of a kind. To save memory, all objects except Namespaces are reduced to their metadata."""
        items = list_objects(self._client, resource, namespace, label_selector=f"{LABEL}={self._run}")
        try:
            return [
                item if resource == NAMESPACES else {"metadata": item["metadata"]}
                async for item in items
                if run_of(item) == self._run  # An aggregated API may ignore the selector.
            ]
        except NotFound, Forbidden:
            if resource in (NAMESPACES, NODES, LEASES):
                raise
            return []  # The kind's CRD was just deleted, or this user has no access to the kind.

    async def _delete(
        self, resource: Resource, identities: list[tuple[str, str]], grace_period: int | None = None
    ) -> None:
        async def delete(namespace: str, name: str) -> None:
            with suppress(NotFound):
                await self._client.delete(
                    resource, name, namespace, grace_period=grace_period, propagation="Background"
                )

        for start in range(0, len(identities), _CONCURRENCY):
            await asyncio.gather(*(delete(*each) for each in identities[start : start + _CONCURRENCY]))


def _identity(item: Object) -> tuple[str, str]:
    return namespace_of(item), name_of(item)


def _has_no_grace_left(pod: Object) -> bool:
    """Whether the pod is deleted with a grace period of 0, so that only finalizers can delay its removal."""
    return bool(at(pod, "metadata", "deletionGracePeriodSeconds") == 0)
