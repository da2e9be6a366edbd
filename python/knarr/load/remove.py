"""Removes everything that a run created. Objects are found by label, including those whose create request was still
in progress when the run ended."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from knarr import _core
from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import LEASES, NAMESPACES, NODES, PODS
from knarr.cluster.refusal import Refusal
from knarr.load.nodes import HollowNodes
from knarr.load.steps import Reporter, StepRunner

_LEASE_NAMESPACE: Final = "kube-node-lease"
_STALL_SECONDS_MAX: Final = 120.0  # the longest time without progress
_OUTAGE_SECONDS_MAX: Final = 30.0  # the longest time without a response
_POLL_SECONDS: Final = 0.2
_CONCURRENCY: Final = 64
_PROGRESS_SECONDS: Final = 5.0
_RATE: Final = 1e5  # deletions per second: as fast as the server responds


async def remove_run_objects(
    client: HttpClient, steps: StepRunner, nodes: HollowNodes | None, kinds: set[Resource], say: Reporter
) -> None:
    """Delete the run's objects: namespaces first, because the nodes have to terminate their pods. `kinds` are the
    cluster-scoped kinds that the run created. Raises Refusal with the command to run later."""
    for resource in (NAMESPACES, *sorted(kinds - {NAMESPACES, NODES}, key=str)):
        await _delete_until_gone(client, steps, resource, "", say)
    if nodes is None:
        return
    nodes.stop()
    for resource, namespace in ((NODES, ""), (LEASES, _LEASE_NAMESPACE)):
        if nodes.count:
            await _delete_numbered(client, f"{resource.path(namespace)}/{nodes.prefix}$N", nodes.count)
        await _delete_until_gone(client, steps, resource, namespace, say)


async def _delete_numbered(client: HttpClient, path: str, count: int) -> None:
    """Delete objects 1 to `count` from the core's threads, which is ten times as fast for thousands of objects. The
    caller retries those that fail."""
    volley = _core.Volley(client.transport, "DELETE", [path], range(1, count + 1), _RATE, together=_CONCURRENCY)
    try:
        while not volley.ended:
            await asyncio.sleep(_POLL_SECONDS)
            if volley.silence > _OUTAGE_SECONDS_MAX:
                return
    finally:
        volley.cancel()


async def _delete_until_gone(
    client: HttpClient, steps: StepRunner, resource: Resource, namespace: str, say: Reporter
) -> None:
    responded_at = progressed_at = reported_at = time.monotonic()
    pods = steps.track(PODS)
    before = (0, 0)
    while True:
        try:
            left = await _delete_matching(client, steps.selector, resource, namespace)
            responded_at = time.monotonic()
            if not left:
                return
            why = f"{left} {resource.plural} are still there"
        except ApiError as error:
            left, why = -1, error.message
        now = time.monotonic()
        if (left, pods.there) != before:
            before, progressed_at = (left, pods.there), now
        if now - progressed_at > _STALL_SECONDS_MAX or now - responded_at > _OUTAGE_SECONDS_MAX:
            raise Refusal(
                f"the objects of this run could not be removed: {why}",
                f"run this later: knarr delete namespaces,nodes -l {steps.selector}; "
                f"knarr delete leases -n {_LEASE_NAMESPACE} -l {steps.selector}",
            )
        if now - reported_at > _PROGRESS_SECONDS:
            reported_at = now
            say(f"removing: {why}, {pods.there} pods in all")
        await asyncio.sleep(_POLL_SECONDS)


async def _delete_matching(client: HttpClient, selector: str, resource: Resource, namespace: str) -> int:
    """Delete the matching objects, and return how many there were."""
    found = await client.list(resource, namespace, label_selector=selector)
    items = found.get("items") or []
    names = [item["metadata"]["name"] for item in items if not item["metadata"].get("deletionTimestamp")]
    for start in range(0, len(names), _CONCURRENCY):
        await asyncio.gather(
            *(_delete(client, resource, name, namespace) for name in names[start : start + _CONCURRENCY])
        )
    return len(items)


async def _delete(client: HttpClient, resource: Resource, name: str, namespace: str) -> None:
    with suppress(NotFound):
        await client.delete(resource, name, namespace, propagation="Background")
