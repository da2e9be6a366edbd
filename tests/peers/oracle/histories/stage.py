"""Executes steps on a cluster, and watches the objects of all sequences.

No kubelet and no provisioner runs. Pods start and end, and volumes are provisioned, only by steps, so the middle of a
rollout is a state that lasts. A step is a list of actions, each `[verb, kind, label, argument]`:

    create KIND NAME object      patch KIND LABEL merge patch      delete KIND LABEL      evict Pod LABEL
    report Pod LABEL available | ready | unready | succeeded | exit code      report Node LABEL True | False | Unknown
    remove Pod LABEL             as a kubelet does once the containers of a deleted pod have stopped
    provision PersistentVolumeClaim LABEL name of the volume
"""

import asyncio
import itertools
import json
import re
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from knarr.client.errors import Conflict, Invalid, NotFound, TooManyRequests
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.protocol import Preconditions, Resource
from knarr.client.watch import watch_changes

from tests.peers.oracle.histories import manifests
from tests.peers.oracle.histories.state import LONG_AGO, OWN, RESOURCES, VOLUME, Objects, is_deleted, name_of, phase
from tests.peers.oracle.scenarios import Object
from tests.support.polling import until

Action = list[Any]
Step = list[Action]

NAMESPACES = Resource("", "v1", "namespaces", "Namespace", False)
PODS = RESOURCES["Pod"]
SEQUENCE = re.compile(r"s\d+x\d+")
TICK_SECONDS = 0.05


class Stage:
    """changed_at: the last change of any sequence's objects, on the monotonic clock."""

    def __init__(self, http: HttpClient, tasks: asyncio.TaskGroup) -> None:
        self.http = http
        self.changed_at = time.monotonic()
        self._tasks = tasks
        self._deadlines = itertools.count(manifests.DAY_SECONDS)
        self._running: set[asyncio.Task[None]] = set()
        self._sequences: dict[str, Objects] = {}
        self._revisions = dict.fromkeys(RESOURCES, 0)

    async def begin(self, seed: int) -> Objects:
        """A namespace for one more sequence."""
        objects = Objects(f"s{seed}x{len(self._sequences)}")
        self._sequences[objects.namespace] = objects
        await self.http.create(NAMESPACES, {"metadata": {"name": objects.namespace}})
        await until(lambda: objects.get("ServiceAccount", "default"), step=0.2)
        return objects

    async def quiet(self, seconds: float) -> None:
        """Wait until nothing has changed for so long. It counts ticks, so a time in which the machine stood still does
        not count."""
        ticks = 0
        while ticks * TICK_SECONDS < seconds:
            before = self.changed_at
            await asyncio.sleep(TICK_SECONDS)
            ticks = ticks + 1 if self.changed_at == before else 0

    async def execute(self, objects: Objects, step: Step) -> bool:
        """Returns once the watches have shown the step's own writes. False: a budget refused an eviction."""
        targets: list[Object] = []
        for verb, kind, label, *_ in step:
            alike = (item for item in objects.all(kind) if objects.label(kind, item) == label)
            targets.append({} if verb == "create" else next(item for item in alike if item not in targets))
        for (verb, kind, label, *rest), target in zip(step, targets, strict=True):
            argument = json.loads(json.dumps(rest[0]).replace(OWN, objects.namespace)) if rest else None
            if verb == "create":
                argument["metadata"] = argument.get("metadata", {}) | {"name": label.replace(OWN, objects.namespace)}
            try:
                await self._act(objects, verb, kind, target, argument)
            except TooManyRequests:
                if verb != "evict":
                    raise
                return False
        return True

    async def _act(self, objects: Objects, verb: str, kind: str, target: Object, argument: Any) -> None:
        resource, namespace = RESOURCES[kind], objects.namespace
        name, written = name_of(target or argument), None
        if verb == "create":
            head = {"apiVersion": resource.api_version, "kind": kind}
            written = await self.http.create(resource, head | argument, namespace)
        elif verb == "provision":
            kind = VOLUME
            written = await self.http.create(RESOURCES[kind], manifests.provisioned(argument, target))
        elif verb == "patch":
            written = await self.http.patch(resource, name, argument, namespace)
        elif verb == "report" and kind == "Node":
            objects.lost = objects.lost - {name} if argument == "True" else objects.lost | {name}
            status = {"status": {"conditions": [manifests.node_ready(argument)]}}
            written = await self.http.patch(resource, name, status, type="strategic", subresource="status")
        elif verb == "report":
            written = await self._report(target, argument)
        elif verb == "remove":
            await self._remove(target)
        elif verb == "evict":
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            await self.http.create(PODS, eviction, namespace, name=name, subresource="eviction")
        else:
            assert verb == "delete", verb
            await self.http.delete(resource, name, namespace)
        if written is None:
            await until(lambda: objects.get(kind, name) is not target)
        elif written["metadata"]["resourceVersion"] != target.get("metadata", {}).get("resourceVersion"):
            await until(lambda: self._revisions[kind] >= int(written["metadata"]["resourceVersion"]))

    async def _report(self, pod: Object, outcome: str | int) -> Object | None:
        """None if a controller has removed the pod because of an earlier action of the step."""
        meta = pod["metadata"]
        patch = {"metadata": {"uid": meta["uid"]}, "status": _pod_status(pod, outcome)}
        with suppress(NotFound, Conflict, Invalid):
            return await self.http.patch(
                PODS, meta["name"], patch, meta["namespace"], type="strategic", subresource="status"
            )
        return None

    async def _remove(self, pod: Object) -> None:
        meta = pod["metadata"]
        if phase(pod) in ("Pending", "Running"):
            await self._report(pod, 143)
        with suppress(NotFound, Conflict):
            same = Preconditions(uid=meta["uid"])
            await self.http.delete(PODS, meta["name"], meta["namespace"], grace_period=0, preconditions=same)

    async def _retry_creation(self, objects: Objects) -> None:
        """A controller that a quota refused tries again after a back-off of up to minutes, or when a field changes
        that it reads. These changes have no other effect."""
        outdated = {"status": {"observedGeneration": 0}}
        deadline = {"spec": {"activeDeadlineSeconds": next(self._deadlines)}}
        patches = (("ReplicaSet", outdated, "status"), ("StatefulSet", outdated, "status"), ("Job", deadline, ""))
        for kind, patch, part in patches:
            for item in objects.all(kind):
                if item["spec"].get("replicas") != 0:
                    with suppress(NotFound):
                        await self.http.patch(
                            RESOURCES[kind], name_of(item), patch, objects.namespace, subresource=part
                        )

    async def watch(self, resource: Resource, revision: str) -> None:
        async for event in watch_changes(self.http, resource, "", revision):
            item, kind = event.object, resource.kind
            self._revisions[kind] = int(item["metadata"]["resourceVersion"])
            sequence = SEQUENCE.match(item["metadata"].get("namespace") or name_of(item))
            if sequence is None:
                continue
            objects = self._sequences[sequence[0]]
            before = objects.by_kind[kind].pop(name_of(item), None)
            if event.type != "DELETED":
                objects.by_kind[kind][name_of(item)] = item
            self.changed_at = objects.changed_at = time.monotonic()
            objects.changed.set()
            if kind == "ResourceQuota" and before and (event.type == "DELETED" or _room(item) > _room(before)):
                self.spawn(self._retry_creation(objects))
            # A pod that never started ends at once. So it does not matter whether it got a node before its deletion.
            is_unstarted = kind == "Pod" and phase(item) == "Pending" and objects.has_kubelet(item)
            if is_unstarted and is_deleted(item) and before and not is_deleted(before):
                self.spawn(self._remove(item))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._tasks.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)

    def stop(self) -> None:
        for task in self._running:
            task.cancel()


@asynccontextmanager
async def stage(kubeconfig: Path) -> AsyncIterator[Stage]:
    async with HttpClient(load_kubeconfig(kubeconfig), user_agent="histories") as http, asyncio.TaskGroup() as tasks:
        made = Stage(http, tasks)
        # While no node at all is ready, nothing is evicted.
        await http.create(
            RESOURCES["Node"], {"metadata": {"name": "spare"}, "status": manifests.node("spare")["status"]}
        )
        for resource in RESOURCES.values():
            made.spawn(made.watch(resource, (await http.list(resource))["metadata"]["resourceVersion"]))
        try:
            yield made
        finally:
            made.stop()


def _room(quota: Object) -> int:
    status = quota.get("status", {})
    return int(status.get("hard", {}).get("pods", 0)) - int(status.get("used", {}).get("pods", 0))


def _pod_status(pod: Object, outcome: str | int) -> Object:
    """A ReplicaSet prefers to delete pods that became ready later, by the logarithm of their age, and then chooses at
    random. Each node reports another age, so that only pods on the same node are equal."""
    node = pod["spec"]["nodeName"][-1]
    then = f"{int(LONG_AGO) - {'b': 25, 'c': 100}.get(node, 0)}-01-01T00:00:00Z"
    since = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if outcome == "ready" else then
    ready = outcome in ("available", "ready")
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": since}]}
    if ready or outcome == "unready":
        return status
    code = 0 if outcome == "succeeded" else outcome
    state = {"terminated": {"exitCode": code, "finishedAt": then}}
    container = {"name": "c", "image": "", "imageID": "", "ready": False, "restartCount": 0, "state": state}
    return status | {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
