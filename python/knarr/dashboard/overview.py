"""The overview: masters, the health and load of every node, and the cluster's usage over time."""

import asyncio
import json
import time
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from knarr._core import View, WatchStatus
from knarr.client.errors import Forbidden, NotFound, error_from_status
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODE_METRICS, NODES, PODS
from knarr.conventions import node_reports
from knarr.conventions.faults import SEVERITIES
from knarr.conventions.node_faults import NOT_READY, node_findings
from knarr.dashboard.health import status_tone
from knarr.dashboard.mirror import Mirror
from knarr.dashboard.pod_states import DETAIL_FIELDS, PodDetails, detailed_state, plain_state
from knarr.dashboard.sources import PollingSource, ThrottledCache, error_json
from knarr.kits.text.quantity import quantity

_MASTERS_SECONDS: Final = 2.0
_USAGE_SECONDS: Final = 10.0
_SAMPLES_MAX: Final = 360
_FAULT_ANNOTATIONS: Final = (node_reports.KEY, "knarr.dev/conflicts")  # the annotations that `node_findings` reads
_NODE_FIELDS: Final = (
    "status.allocatable",
    "spec.unschedulable",
    "status.conditions{type,status,reason}",
    *(f"metadata.annotations['{key}']" for key in _FAULT_ANNOTATIONS),
)
_POD_FIELDS: Final = (
    "spec.nodeName",
    "status.phase",
    "status.conditions[type=Ready].status",
    "metadata.deletionTimestamp",
)

Usage = dict[str, tuple[float, float]]
"""Cores and bytes, by node."""


class _Row(NamedTuple):
    """The first columns of a view's row. The projected fields follow them."""

    namespace: str
    name: str
    uid: str
    revision: int


class _Projection:
    """Keeps selected fields of all objects of a kind in the core. details: fields read for only a few objects."""

    def __init__(self, fields: Sequence[str], details: Sequence[str] = ()) -> None:
        self._view = View([*fields, *details])
        self._lens = self._view.lens(_Row, fields)
        self._details = self._view.lens(_Row, details)

    def __len__(self) -> int:
        return len(self._view)

    def begin(self) -> None:
        self._view.begin()

    def page(self, body: bytes) -> tuple[str, str]:
        return self._view.page(body)

    def finish(self, resource_version: str) -> None:
        self._view.finish(resource_version)

    def reset(self) -> None:
        self._view.reset()

    def chunk(self, body: bytes) -> str:
        try:
            return self._view.chunk(body)
        except WatchStatus as status:
            raise error_from_status(json.loads(status.args[0])) from None

    def rows(self) -> list[Any]:
        return self._lens.all()

    def details(self, namespace: str, name: str) -> Sequence[Any]:
        row: Any = self._details.get(namespace, name)
        return tuple(row)[len(_Row._fields) :]


async def list_masters(http: HttpClient) -> list[Object]:
    """List knarr's masters. On other servers, or without permission, list the API servers' addresses instead."""
    try:
        group = await http.call("GET", "/knarr/v1/members")
    except NotFound, Forbidden:
        endpoints = (await http.get(ENDPOINT_SLICES, "kubernetes", "default")).get("endpoints") or []
        return [{"name": each["addresses"][0], "role": "API server"} for each in endpoints]
    return [
        {
            "name": each["name"] or "master",  # the master of a test `Cluster` has no name
            "address": each["address"].rpartition(":")[0],
            "role": "leader" if each["leads"] else "follower" if each["voter"] else "learner",
            # A follower hears only from the leader, so it cannot tell whether the other members respond.
            "responding": each["heard"] or (False if group["standing"]["leads"] else None),
            "lag": each["lag"],
        }
        for each in group["members"]
    ]


def node_state(unschedulable: bool | None, conditions: list[Object] | None, reports: Sequence[str | None]) -> str:
    """The code of the node's worst fault, if it has one. reports: the values of _FAULT_ANNOTATIONS."""
    present = {key: text for key, text in zip(_FAULT_ANNOTATIONS, reports, strict=True) if text}
    node = {"metadata": {"name": "", "annotations": present}, "status": {"conditions": conditions}}
    if findings := node_findings(node, time.time()):
        worst = min(findings, key=lambda finding: SEVERITIES.index(finding.severity))
        return "NotReady" if worst.reason == NOT_READY.code else worst.reason  # as in the list of nodes
    return "Cordoned" if unschedulable else "Ready"


def _resource_amount(resources: Object | None, name: str) -> float:
    return float(quantity((resources or {}).get(name, 0)))


def _cores_and_bytes(resources: Object | None) -> tuple[float, float]:
    return _resource_amount(resources, "cpu"), _resource_amount(resources, "memory")


def _percent(used: float | None, available: float) -> int | None:
    """The usage in percent, at most 100.

    The cap is needed because a full node can measure a little over 100, and because a node's usage includes what is
    reserved for the system.
    """
    return None if used is None or available <= 0 else min(100, round(100 * used / available))


class Overview:
    def __init__(self, http: HttpClient) -> None:
        self._http = http
        self._nodes, self._pods = _Projection(_NODE_FIELDS), _Projection(_POD_FIELDS, DETAIL_FIELDS)
        self._node_mirror, self._pod_mirror = Mirror(http, NODES, self._nodes), Mirror(http, PODS, self._pods)
        self._masters = PollingSource(lambda: list_masters(http), _MASTERS_SECONDS, cheap=True)
        self._usage = PollingSource(self._read_usage, _USAGE_SECONDS)
        self._samples: deque[tuple[int, float, float]] = deque(maxlen=_SAMPLES_MAX)
        self._summary: ThrottledCache[Object] = ThrottledCache()
        self.ready = self._node_mirror.ready

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._masters.run())
            tasks.create_task(self._node_mirror.run())
            await self.ready.wait()  # load the nodes first: in a large cluster, the pod list is slow
            tasks.create_task(self._pod_mirror.run())
            await self._pod_mirror.ready.wait()
            tasks.create_task(self._usage.run())

    async def _read_usage(self) -> Usage:
        items = (await self._http.list(NODE_METRICS))["items"]
        usage: Usage = {}
        for each in items:
            with suppress(ValueError):  # The node is shown without usage.
                usage[each["metadata"]["name"]] = _cores_and_bytes(each.get("usage"))
        if usage:
            cores, memory = map(sum, zip(*usage.values(), strict=True))
            self._samples.append((round(time.time()), cores, memory))
        return usage

    def to_json(self) -> Object:
        summary = self._summary.get((self._node_mirror.complete, self._pod_mirror.complete), self._summarize)
        return {
            "masters": self._masters.to_json(),
            "nodes": summary["nodes"] | self._node_mirror.state(),
            "pods": {"states": summary["pods"]} | self._pod_mirror.state(),
            "usage": {"samples": list(self._samples), "error": error_json(self._usage.error)} | summary["allocatable"],
        }

    def _summarize(self) -> Object:
        """Summarize the nodes as one list per column, which keeps the JSON short.

        Loads are percentages of the allocatable amount.
        """
        active: Counter[str | None] = Counter()
        states: Counter[str] = Counter()
        for namespace, name, _, _, node, phase, ready, deleted in self._pods.rows():
            active[node] += phase not in ("Succeeded", "Failed")
            state = plain_state(phase, ready, deleted)
            states[state or detailed_state(phase, PodDetails(*self._pods.details(namespace, name)))] += 1
        usage = self._usage.value or {}
        nodes: dict[str, list[Any]] = {"names": [], "states": [], "cpu": [], "memory": [], "pods": []}
        cores = memory = 0.0
        rows = sorted(self._nodes.rows(), key=lambda row: (len(row[1]), row[1]))  # node-2 before node-10
        for _, name, _, _, allocatable, unschedulable, conditions, *reports in rows:
            state = node_state(unschedulable, conditions, reports)
            try:
                node_cores, node_memory = _cores_and_bytes(allocatable)
                slots = _resource_amount(allocatable, "pods")
            except ValueError:
                node_cores = node_memory = slots = 0.0
                state = "InvalidResources" if state == "Ready" else state
            cores, memory = cores + node_cores, memory + node_memory
            used_cores, used_memory = usage.get(name, (None, None))
            used_slots = active[name] if self._pod_mirror.complete else None
            nodes["names"].append(name)
            nodes["states"].append(state)
            nodes["cpu"].append(_percent(used_cores, node_cores))
            nodes["memory"].append(_percent(used_memory, node_memory))
            nodes["pods"].append(_percent(used_slots, slots))
        pods = [{"name": name, "count": count, "tone": status_tone(name)} for name, count in sorted(states.items())]
        return {"nodes": nodes, "pods": pods, "allocatable": {"cores": cores, "bytes": memory}}
