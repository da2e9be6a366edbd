"""Runs the steps of a scenario. This module decides which requests to send and interprets the results. The core's
threads send and measure them."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from knarr import _core
from knarr.client.errors import AlreadyExists, ApiError, BadRequest, Forbidden, Invalid, NotFound, Unauthorized
from knarr.client.http import HttpClient, transport_error
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.cluster.refusal import Refusal
from knarr.kits import clock
from knarr.kits.text.timestamps import format_micro_time
from knarr.load import scenario
from knarr.load.leader import find_process
from knarr.load.nodes import HollowNodes
from knarr.load.pod_startup import StartupTracker
from knarr.load.slo import FAILED, CallKind, LatencyRecorder
from knarr.sdk.kinds import Kinds

LABEL: Final = "knarr.dev/load"
_SILENCE_MAX: Final = 10.0  # seconds that a server may be silent before the run gives up
_OUTAGE_MAX: Final = 60.0  # Replaces _SILENCE_MAX once the run itself has caused a fault.
_POLL_SECONDS: Final = 0.05  # between checks of running requests
_COLLECT_SECONDS: Final = 0.25  # between checks of the background activity
_MERGE: Final = "application/merge-patch+json"
_SCENARIO_ERRORS: Final = (AlreadyExists, BadRequest, Forbidden, Invalid, NotFound, Unauthorized)
"""Errors that require a change of the scenario, not of the server."""
_DELETE: Final = json.dumps({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"})
_RENEWAL: Final = CallKind("update", "leases")

Reporter = Callable[[str], None]


class WaitTimeout(Exception):
    """A `wait` step timed out. The run ends and is evaluated. The message says what is missing."""


class Progress:
    def __init__(self, what: str, total: int, max_seconds: float | None = None) -> None:
        """`max_seconds` is the timeout of a step that waits instead of sending requests."""
        self.what, self.total, self.done, self._max_seconds = what, total, 0, max_seconds
        self.began = time.monotonic()

    def text(self) -> str:
        seconds = time.monotonic() - self.began
        if self._max_seconds is not None:
            return f"{self.what}: {self.done} of {self.total}, {seconds:.0f} s of at most {self._max_seconds:g}"
        rate = self.done / seconds if seconds else 0.0
        left = f", {(self.total - self.done) / rate:.0f} s left" if rate and self.done < self.total else ""
        return f"{self.what}: {self.done} of {self.total}, {rate:.0f}/s{left}"


@dataclass
class ObjectSet:
    """The objects from one template."""

    resource: Resource
    name: str
    revisions: dict[int, int] = field(default_factory=dict)  # The last written revision, by object number.


class StepRunner:
    """Runs steps. Objects get the label value `run`, and are spread over `namespaces` in turn."""

    def __init__(
        self,
        client: HttpClient,
        run: str,
        namespaces: list[str],
        nodes: HollowNodes | None,
        pod_start: float,
        say: Reporter,
    ) -> None:
        self.recorder = LatencyRecorder()
        self.run = run
        self.namespaces = namespaces
        self.hollow = nodes is not None
        self.progress: list[Progress] = []
        self.finished_steps: list[dict[str, Any]] = []
        self.faults: list[dict[str, Any]] = []
        self.unstarted = 0  # pods that were not Ready when the run ended
        self._client = client
        self._transport = client.transport
        self._kinds = Kinds(client, "")
        self._nodes = nodes
        self._pod_start = pod_start if nodes is not None else 0.0
        self._say = say
        self.object_sets: dict[str, ObjectSet] = {}
        self._tracks: dict[Resource, _core.Track] = {}
        self._watches: list[tuple[_core.HeldWatches, CallKind]] = []
        self._starts: StartupTracker | None = None
        self._collector: asyncio.Task[None] | None = None

    @property
    def selector(self) -> str:
        return f"{LABEL}={self.run}"

    @property
    def changes(self) -> int:
        """The number of changes that the watches of `watch` steps received."""
        return sum(watches.changes for watches, _ in self._watches)

    async def start(self) -> None:
        self._starts = StartupTracker(self.track(PODS), self.recorder, self._pod_start)
        self._collector = asyncio.create_task(self._collect_periodically())

    async def stop(self) -> None:
        if self._collector is not None and self._starts is not None:
            self._collector.cancel()
            await asyncio.gather(self._collector, return_exceptions=True)
            self._collect_results()
            self.unstarted = self._starts.end()
        for watches, _ in self._watches:
            watches.cancel()

    def close(self) -> None:
        for track in self._tracks.values():
            track.cancel()

    async def resource(self, word: str) -> Resource:
        """Resolve the name of a kind. Raises InputError if it is not served."""
        return (await self._kinds.find(word)).resource

    def track(self, resource: Resource) -> _core.Track:
        """Return the watch that tracks the run's objects of this kind, starting it if needed."""
        if resource not in self._tracks:
            path = f"{resource.path()}?labelSelector={self.selector.replace('=', '%3D').replace('/', '%2F')}"
            self._tracks[resource] = _core.Track(self._transport, resource.kind, path)
        return self._tracks[resource]

    @contextmanager
    def showing(self, progress: Progress) -> Iterator[Progress]:
        """Include the progress in the periodic reports until the block ends."""
        self.progress.append(progress)
        try:
            yield progress
        finally:
            self.progress.remove(progress)

    # ---- in the background ----

    async def _collect_periodically(self) -> None:
        while True:
            await asyncio.sleep(_COLLECT_SECONDS)
            self._collect_results()

    def _collect_results(self) -> None:
        """Collect the measurements of the background activity of nodes, watches and pods."""
        if self._starts is not None:
            self._starts.poll()
        batches = [(watches.take(), call) for watches, call in self._watches]
        if self._nodes is not None:
            batches.append((self._nodes.running.take(), _RENEWAL))
        now = time.monotonic()
        for responses, call in batches:
            for _, _, age, took, _, failed in responses:
                self.recorder.add(call, now - age, took if failed is None else FAILED)
                if failed is not None:
                    self._count_error(transport_error(*failed, None))

    def _count_error(self, error: ApiError) -> None:
        self.recorder.errors[error.reason or f"{error.code or 'no answer'}"] += 1

    # ---- steps ----

    async def run_step(self, step: scenario.Step) -> None:
        """Run one step. Raises WaitTimeout, or Refusal if the user has to change something."""
        if isinstance(step, scenario.Together):
            await self._run_concurrently(step.steps)
            return
        began = time.monotonic()
        progress = await self._run_single_step(step)
        seconds = time.monotonic() - began
        at = round(began - self.recorder.began, 2)
        self.finished_steps.append(
            {"step": progress.what, "done": progress.done, "at": at, "seconds": round(seconds, 2)}
        )
        self._say(f"{progress.what}: {progress.done} in {seconds:.1f} s")

    async def _run_concurrently(self, steps: Iterable[scenario.Step]) -> None:
        tasks = [asyncio.create_task(self.run_step(step)) for step in steps]
        try:
            for done in asyncio.as_completed(tasks):
                await done
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_single_step(self, step: scenario.SingleStep) -> Progress:
        match step:
            case scenario.Create():
                return await self._create(step, step.count)
            case scenario.Churn():
                return await self._create(step, _request_count(step), step.lifetime)
            case scenario.Scale():
                return await self._patch(step, {"spec": {"replicas": step.replicas}}, "scale")
            case scenario.Rollout():
                at = {"kubectl.kubernetes.io/restartedAt": format_micro_time(clock.now())}
                return await self._patch(step, {"spec": {"template": {"metadata": {"annotations": at}}}})
            case scenario.Delete():
                objects = self.object_sets[step.of]
                call, paths = CallKind("delete", objects.resource.plural), self._object_paths(objects)
                numbers = list(objects.revisions)
                return await self._send_requests(
                    f"delete {step.of}", [call], "DELETE", paths, numbers, step.rate, body=_DELETE
                )
            case scenario.List():
                call, paths = await self._list_targets(step)
                return await self._send_requests(
                    f"list {step.kind}", [call], "GET", paths, range(_request_count(step)), step.rate
                )
            case scenario.Watch():
                return await self._watch(step)
            case scenario.Wait():
                objects = self.object_sets[step.of]
                wanted = [
                    (self._object_key(objects, number), revision) for number, revision in objects.revisions.items()
                ]
                return await self._wait(objects.resource, wanted, step)
            case scenario.Kill():
                return await self._kill(step)
            case scenario.Fail():
                return await self._fail_nodes(step)
            case scenario.Pause():
                return await self._pause("pause", step.duration)

    async def _create(
        self, step: scenario.Create | scenario.Churn, count: int, lifetime: float | None = None
    ) -> Progress:
        template = step.object
        resource = await self.resource(f"{template['apiVersion']}/{template['kind']}")
        name = template["metadata"]["name"]
        self.object_sets[name] = objects = ObjectSet(resource, name)
        item = template | {"metadata": template["metadata"] | {"name": f"{objects.name}-$N"}}
        body = json.dumps(with_run_label(item, self.run, hollow=self.hollow))
        spaces = self.namespaces if resource.namespaced else [""]
        paths = [resource.path(space) for space in spaces]
        calls = [CallKind("create", resource.plural), CallKind("delete", resource.plural)]
        delete = None if lifetime is None else (lifetime, self._object_paths(objects), _DELETE)
        return await self._send_requests(
            f"{step.word} {name}", calls, "POST", paths, range(count), step.rate, objects, body=body, delete=delete
        )

    async def _patch(self, step: scenario.Scale | scenario.Rollout, patch: Object, subresource: str = "") -> Progress:
        objects = self.object_sets[step.of]
        call = CallKind("patch", f"{objects.resource.plural}/{subresource}" if subresource else objects.resource.plural)
        paths = self._object_paths(objects, f"/{subresource}" if subresource else "")
        numbers, body = list(objects.revisions), json.dumps(patch)
        what = f"{step.word} {step.of}"
        return await self._send_requests(
            what, [call], "PATCH", paths, numbers, step.rate, objects, body=body, content_type=_MERGE
        )

    def _object_paths(self, objects: ObjectSet, rest: str = "") -> list[str]:
        """The paths of the objects by number, with the namespaces in turn."""
        spaces = self.namespaces if objects.resource.namespaced else [""]
        return [f"{objects.resource.path(space)}/{objects.name}-$N{rest}" for space in spaces]

    def _object_key(self, objects: ObjectSet, number: int) -> str:
        space = self.namespaces[number % len(self.namespaces)] if objects.resource.namespaced else ""
        return f"{space}/{objects.name}-{number}"

    async def _list_targets(self, step: scenario.List | scenario.Watch) -> tuple[CallKind, list[str]]:
        """The label and the paths for the requests of a `list` or `watch` step."""
        resource = await self.resource(step.kind)
        scope = step.scope if resource.namespaced else "cluster"
        spaces = self.namespaces if scope == "namespace" else [""]
        return CallKind(step.word, resource.plural, scope), [resource.path(space) for space in spaces]

    # ---- requests ----

    async def _send_requests(
        self,
        what: str,
        calls: Sequence[CallKind],
        method: str,
        paths: Sequence[str],
        numbers: Sequence[int],
        rate: float,
        objects: ObjectSet | None = None,
        **options: Any,
    ) -> Progress:
        """Send one request for each number, `rate` per second. `calls` labels the measurements of the request and of an
        optional deletion. The revisions in the responses are stored in `objects`."""
        progress = Progress(what, len(numbers))
        self.progress.append(progress)
        volley = _core.Volley(self._transport, method, paths, numbers, rate, **options)
        try:
            ended = False
            while not ended:
                await asyncio.sleep(_POLL_SECONDS)
                ended = volley.ended
                progress.done = volley.begun
                self._record_responses(volley.take(), calls, objects)
                if volley.silence > (_OUTAGE_MAX if self.faults else _SILENCE_MAX):
                    message = f"the server stopped responding during the run, while it did this step: {what}"
                    raise Refusal(message, "check its log, restart it, and run this again")
        finally:
            volley.cancel()
            self.progress.remove(progress)
        return progress

    def _record_responses(
        self, responses: list[_core._Told], calls: Sequence[CallKind], objects: ObjectSet | None
    ) -> None:
        now = time.monotonic()
        for number, is_deletion, age, took, revision, failed in responses:
            call = calls[is_deletion]
            error = None if failed is None else transport_error(*failed, None)
            if isinstance(error, NotFound) and call.verb == "delete":  # a controller has already deleted it
                error = None
            if isinstance(error, _SCENARIO_ERRORS):
                message = f"{call.verb} {call.resource}: {error.message}"
                is_denied = isinstance(error, Forbidden | Unauthorized)
                raise Refusal(
                    message, "change the scenario" + ", or use a kubeconfig with more permissions" * is_denied
                )
            self.recorder.add(call, now - age, took if error is None else FAILED)
            if error is not None:
                self._count_error(error)
            elif objects is not None and not is_deletion:
                objects.revisions[number] = revision
                if call.verb == "create" and objects.resource == PODS and self._starts is not None:
                    self._starts.record_creation(self._object_key(objects, number), now - age)

    async def _watch(self, step: scenario.Watch) -> Progress:
        call, paths = await self._list_targets(step)
        watches = _core.HeldWatches(self._transport, paths, step.count, step.rate)
        self._watches.append((watches, call))
        with self.showing(Progress(f"watch {step.kind}", step.count)) as progress:
            end = None
            while progress.done < step.count:
                await asyncio.sleep(_POLL_SECONDS)
                progress.done = watches.watching
                if watches.begun == step.count:
                    end = end or time.monotonic() + _SILENCE_MAX
                    if time.monotonic() > end:  # the missing ones were refused, and are counted
                        break
        return progress

    # ---- waiting ----

    async def _wait(self, resource: Resource, wanted: list[tuple[str, int]], step: scenario.Wait) -> Progress:
        """Wait until all objects are ready, bound, or gone. Raises WaitTimeout."""
        what, until, max_seconds = step.of, step.until, step.timeout
        track = self.track(resource)
        track.want(wanted)
        with self.showing(Progress(f"wait until {what} {until}", len(wanted), max_seconds)) as progress:
            while not track.synced or progress.done < len(wanted):
                if time.monotonic() > progress.began + max_seconds:
                    done = f"{progress.done} of {len(wanted)} {resource.plural} of {what!r}"
                    raise WaitTimeout(f"{done} were {until} within {max_seconds:g} s")
                await asyncio.sleep(_POLL_SECONDS)
                if track.synced:
                    progress.done = len(wanted) - track.missing(until)
        return progress

    async def _pause(self, what: str, seconds: float) -> Progress:
        with self.showing(Progress(what, 1, seconds)) as progress:
            await asyncio.sleep(seconds)
        progress.done = 1
        return progress

    # ---- faults ----

    async def _kill(self, step: scenario.Kill) -> Progress:
        if step.after:
            await self._pause(f"kill {step.process}", step.after)
        found = await find_process(self._client, step.process)
        progress = Progress(f"kill {found.role} ({found.pid})", 1)
        try:
            os.kill(found.pid, signal.SIGKILL)
        except OSError as error:
            raise Refusal(f"{found.role} ({found.pid}) cannot be killed: {error.strerror}", "run as its user") from None
        self._record_fault(f"killed {found.role} ({found.pid})")
        progress.done = 1
        return progress

    async def _fail_nodes(self, step: scenario.Fail) -> Progress:
        if self._nodes is None:
            raise Refusal("this run has no hollow nodes that could fail", "set 'nodes' in the scenario")
        failed = self._nodes.running.fail(step.nodes)
        self._record_fault(f"{failed} nodes stopped responding for {step.duration:g} s")
        progress = await self._pause(f"fail {failed} nodes", step.duration)
        self._nodes.running.recover()
        return progress

    def _record_fault(self, what: str) -> None:
        self.faults.append({"fault": what, "at": round(time.monotonic() - self.recorder.began, 2)})


def _request_count(step: scenario.Churn | scenario.List) -> int:
    return max(1, round(step.rate * step.duration))


def with_run_label(item: Object, run: str, *, hollow: bool) -> Object:
    """Add the run's label to an object and its pod template. With `hollow`, allow only the run's own nodes."""
    metadata = dict(item.get("metadata") or {})
    objects = item | {"metadata": metadata | {"labels": {**(metadata.get("labels") or {}), LABEL: run}}}
    spec = objects.get("spec")
    if not isinstance(spec, dict):
        return objects
    if isinstance(spec.get("template"), dict):
        objects["spec"] = spec | {"template": with_run_label(spec["template"], run, hollow=hollow)}
    elif hollow and "containers" in spec:
        tolerations = [*(spec.get("tolerations") or []), {"key": LABEL, "operator": "Exists"}]
        objects["spec"] = spec | {
            "nodeSelector": {**(spec.get("nodeSelector") or {}), LABEL: run},
            "tolerations": tolerations,
        }
    return objects
