"""Plays recorded sequences on knarr. After each step it waits until the objects are as they were on Kubernetes."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from knarr import Cluster

from tests.peers.oracle.histories.history import History
from tests.peers.oracle.histories.kept import unexplained
from tests.peers.oracle.histories.stage import Stage, stage
from tests.peers.oracle.histories.state import Objects, State

RUNNING = (
    "daemonset", "deployment", "disruption", "garbage_collector", "job", "job_orphans", "node_lifecycle",
    "persistentvolume_binder", "pod_garbage_collector", "pv_protection", "pvc_protection", "replicaset",
    "serviceaccount", "stale_disruption", "statefulset", "taint_eviction",
)  # fmt: skip
STAYS_SECONDS = 1.0
"""How long the objects must stay as recorded. Controllers order objects by their creation time, in whole seconds, so
this also keeps the objects of two steps apart."""


class Difference(NamedTuple):
    """history: up to the step after which knarr's state was `ours`."""

    history: History
    ours: State

    def values(self) -> dict[str, tuple[Any, Any]]:
        return unexplained(self.history, self.ours)

    def __str__(self) -> str:
        lines = [f"seed {self.history.seed} differs after these steps:"]
        for number, step in enumerate(self.history.steps, 1):
            lines += [f"  {number:2} {' '.join(map(str, _brief(action)))}" for action in step]
        lines += [f"  {path}: Kubernetes {theirs}, knarr {ours}" for path, (theirs, ours) in self.values().items()]
        return "\n".join(
            [*lines, f"  replay: python -m tests.peers.oracle.histories --seed {self.history.seed} --sequences 1"]
        )


def _brief(value: Any) -> Any:
    """Without what is the same in all sequences."""
    fixed = ("affinity", "topologySpreadConstraints", "nodeSelector", "automountServiceAccountToken", "status")
    if isinstance(value, dict):
        return {key: _brief(each) for key, each in value.items() if key not in fixed}
    return [_brief(each) for each in value] if isinstance(value, list) else value


def replay(histories: Sequence[History], patience_seconds: float) -> list[Difference]:
    """The first difference of each sequence that has one. A state counts as final once nothing in the whole cluster has
    changed for patience_seconds."""

    async def play(cluster: Cluster) -> list[Difference | None]:
        async with stage(cluster.kubeconfig) as on:
            return await asyncio.gather(*(_follow(on, history, patience_seconds) for history in histories))

    with Cluster(controllers=RUNNING) as cluster:
        return [each for each in asyncio.run(play(cluster)) if each]


async def _follow(on: Stage, history: History, patience_seconds: float) -> Difference | None:
    objects = await on.begin(history.seed)
    for count, step in enumerate(history.steps, 1):
        outcome = {} if await on.execute(objects, step) else {"refused": True}
        while True:
            await _pause(objects)
            ours = objects.state() | outcome
            if not unexplained(history.first(count), ours):
                break
            if not await _changes(on, objects, patience_seconds):
                return Difference(history.first(count), ours)
    return None


async def _pause(objects: Objects) -> None:
    while (left := objects.changed_at + STAYS_SECONDS - time.monotonic()) > 0:  # noqa: ASYNC110
        await asyncio.sleep(left)


async def _changes(on: Stage, objects: Objects, patience_seconds: float) -> bool:
    objects.changed.clear()
    while not objects.changed.is_set() and (left := on.changed_at + patience_seconds - time.monotonic()) > 0:
        with suppress(TimeoutError):
            async with asyncio.timeout(left):
                await objects.changed.wait()
    return objects.changed.is_set()
