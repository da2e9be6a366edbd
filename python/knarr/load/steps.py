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
from knarr.load import scenario as words
from knarr.load.leader import find as find_process
from knarr.load.nodes import HollowNodes
from knarr.load.pod_startup import StartupTracker
from knarr.load.slo import FAILED, Call, Recorder
from knarr.sdk.kinds import Kinds

LABEL: Final = "knarr.dev/load"
_SILENCE_MAX: Final = 10.0  # seconds that a server may be away before the run gives up
_OUTAGE_MAX: Final = 60.0  # Replaces _SILENCE_MAX once the run itself has caused a fault.
_POLL_SECONDS: Final = 0.05  # between checks of running requests
_DRAIN_SECONDS: Final = 0.25  # between checks of the background activity
_MERGE: Final = "application/merge-patch+json"
_SCENARIO_ERRORS: Final = (AlreadyExists, BadRequest, Forbidden, Invalid, NotFound, Unauthorized)
"""Errors that require a change of the scenario, not of the server."""
_DELETE: Final = json.dumps({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"})
_RENEWAL: Final = Call("update", "leases")

Reporter = Callable[[str], None]


class WaitTimeout(Exception):
    """A `wait` step timed out. The run ends and is evaluated. The message says what is missing."""


class Progress:
    """The progress of a step."""

    def __init__(self, what: str, total: int, most: float | None = None) -> None:
        """`most` is the timeout in seconds, for a step that waits instead of sending requests."""
        self.what, self.total, self.done, self._most = what, total, 0, most
        self.began = time.monotonic()

    def text(self) -> str:
        seconds = time.monotonic() - self.began
        if self._most is not None:
            return f"{self.what}: {self.done} of {self.total}, {seconds:.0f} s of at most {self._most:g}"
        rate = self.done / seconds if seconds else 0.0
        left = f", {(self.total - self.done) / rate:.0f} s left" if rate and self.done < self.total else ""
        return f"{self.what}: {self.done} of {self.total}, {rate:.0f}/s{left}"


@dataclass
class ObjectSet:
    """The objects from one template."""

    resource: Resource
    name: str
    revisions: dict[int, int] = field(default_factory=dict)  # The last written revision, by object number.


class Steps:
    """Runs steps. run: the label's value. namespaces: where objects are created, in turn. nodes: the run's own, or
    None."""

    def __init__(
        self,
        client: HttpClient,
        run: str,
        namespaces: list[str],
        nodes: HollowNodes | None,
        pod_start: float,
        say: Reporter,
    ) -> None:
        self.recorder = Recorder()
        self.run = run
        self.namespaces = namespaces
        self.hollow = nodes is not None
        self.progress: list[Progress] = []
        self.moments: list[dict[str, Any]] = []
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
        self._held: list[tuple[_core.HeldWatches, Call]] = []
        self._starts: StartupTracker | None = None
        self._draining: asyncio.Task[None] | None = None

    @property
    def selector(self) -> str:
        return f"{LABEL}={self.run}"

    @property
    def changes(self) -> int:
        """The number of changes that the watches of `watch` steps received."""
        return sum(watches.changes for watches, _ in self._held)

    async def start(self) -> None:
        self._starts = StartupTracker(self.track(PODS), self.recorder, self._pod_start)
        self._draining = asyncio.create_task(self._collect_periodically())

    async def stop(self) -> None:
        if self._draining is not None and self._starts is not None:
            self._draining.cancel()
            await asyncio.gather(self._draining, return_exceptions=True)
            self._collect_results()
            self.unstarted = self._starts.end()
        for watches, _ in self._held:
            watches.cancel()

    def close(self) -> None:
        for track in self._tracks.values():
            track.cancel()

    async def resource(self, word: str) -> Resource:
        """Resolve the name of a kind. Raises InputError if it is not served."""
        return (await self._kinds.find(word)).resource

    def track(self, resource: Resource) -> _core.Track:
        """The state of the run's objects of a kind."""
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
            await asyncio.sleep(_DRAIN_SECONDS)
            self._collect_results()

    def _collect_results(self) -> None:
        """Collect the measurements of the background activity of nodes, watches and pods."""
        if self._starts is not None:
            self._starts.poll()
        several = [(watches.take(), call) for watches, call in self._held]
        if self._nodes is not None:
            several.append((self._nodes.running.take(), _RENEWAL))
        now = time.monotonic()
        for told, call in several:
            for _, _, age, took, _, failed in told:
                self.recorder.add(call, now - age, took if failed is None else FAILED)
                if failed is not None:
                    self._count_error(transport_error(*failed, None))

    def _count_error(self, error: ApiError) -> None:
        self.recorder.errors[error.reason or f"{error.code or 'no answer'}"] += 1

    # ---- steps ----

    async def do(self, step: words.Step) -> None:
        """Run one step. Raises WaitTimeout, or Refusal if the user has to change something."""
        if isinstance(step, words.Together):
            await self._run_concurrently(step.steps)
            return
        began = time.monotonic()
        progress = await self._run_single_step(step)
        seconds = time.monotonic() - began
        at = round(began - self.recorder.began, 2)
        self.moments.append({"step": progress.what, "done": progress.done, "at": at, "seconds": round(seconds, 2)})
        self._say(f"{progress.what}: {progress.done} in {seconds:.1f} s")

    async def _run_concurrently(self, steps: Iterable[words.Step]) -> None:
        tasks = [asyncio.create_task(self.do(step)) for step in steps]
        try:
            for done in asyncio.as_completed(tasks):
                await done
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_single_step(self, step: words.SingleStep) -> Progress:
        match step:
            case words.Create():
                return await self._create(f"create {_template_name(step.object)}", step, step.count)
            case words.Churn():
                return await self._create(
                    f"churn {_template_name(step.object)}", step, _request_count(step), step.lifetime
                )
            case words.Scale():
                return await self._patch(step, "scale", {"spec": {"replicas": step.replicas}}, "scale")
            case words.Rollout():
                at = {"kubectl.kubernetes.io/restartedAt": format_micro_time(clock.now())}
                return await self._patch(step, "rollout", {"spec": {"template": {"metadata": {"annotations": at}}}})
            case words.Delete():
                made = self.object_sets[step.of]
                call, paths = Call("delete", made.resource.plural), self._paths(made)
                numbers = list(made.revisions)
                return await self._send_requests(
                    f"delete {step.of}", [call], "DELETE", paths, numbers, step.rate, body=_DELETE
                )
            case words.List():
                call, paths = await self._list_targets(step)
                return await self._send_requests(
                    f"list {step.kind}", [call], "GET", paths, range(_request_count(step)), step.rate
                )
            case words.Watch():
                return await self._watch(step)
            case words.Wait():
                made = self.object_sets[step.of]
                wanted = [(self._key(made, number), revision) for number, revision in made.revisions.items()]
                progress, late = await self.wait(made.resource, wanted, step.until, step.timeout, step.of)
                if late:
                    raise WaitTimeout(late)
                return progress
            case words.Kill():
                return await self._kill(step)
            case words.Fail():
                return await self._fail_nodes(step)
            case words.Pause():
                return await self._pause("pause", step.duration)

    async def _create(
        self, what: str, step: words.Create | words.Churn, count: int, lifetime: float | None = None
    ) -> Progress:
        template = step.object
        resource = await self.resource(f"{template['apiVersion']}/{template['kind']}")
        self.object_sets[_template_name(template)] = made = ObjectSet(resource, _template_name(template))
        item = template | {"metadata": template["metadata"] | {"name": f"{made.name}-$N"}}
        body = json.dumps(with_run_label(item, self.run, hollow=self.hollow))
        spaces = self.namespaces if resource.namespaced else [""]
        paths = [resource.path(space) for space in spaces]
        calls = [Call("create", resource.plural), Call("delete", resource.plural)]
        delete = None if lifetime is None else (lifetime, self._paths(made), _DELETE)
        numbers = range(count)
        return await self._send_requests(what, calls, "POST", paths, numbers, step.rate, made, body=body, delete=delete)

    async def _patch(
        self, step: words.Scale | words.Rollout, verb: str, patch: Object, subresource: str = ""
    ) -> Progress:
        made = self.object_sets[step.of]
        call = Call("patch", f"{made.resource.plural}/{subresource}" if subresource else made.resource.plural)
        paths = self._paths(made, f"/{subresource}" if subresource else "")
        numbers, body = list(made.revisions), json.dumps(patch)
        what = f"{verb} {step.of}"
        return await self._send_requests(
            what, [call], "PATCH", paths, numbers, step.rate, made, body=body, content_type=_MERGE
        )

    def _paths(self, made: ObjectSet, rest: str = "") -> list[str]:
        """The paths of the objects by number, with the namespaces in turn."""
        spaces = self.namespaces if made.resource.namespaced else [""]
        return [f"{made.resource.path(space)}/{made.name}-$N{rest}" for space in spaces]

    def _key(self, made: ObjectSet, number: int) -> str:
        space = self.namespaces[number % len(self.namespaces)] if made.resource.namespaced else ""
        return f"{space}/{made.name}-{number}"

    async def _list_targets(self, step: words.List | words.Watch) -> tuple[Call, list[str]]:
        """What to request, and where; a cluster-scoped kind has only one scope."""
        resource = await self.resource(step.kind)
        scope = step.scope if resource.namespaced else "cluster"
        spaces = self.namespaces if scope == "namespace" else [""]
        return Call(step.word, resource.plural, scope), [resource.path(space) for space in spaces]

    # ---- requests ----

    async def _send_requests(
        self,
        what: str,
        calls: Sequence[Call],
        method: str,
        paths: Sequence[str],
        numbers: Sequence[int],
        rate: float,
        made: ObjectSet | None = None,
        **options: Any,
    ) -> Progress:
        """Send one request for each number, `rate` a second. calls: the names for measurements, of the request and of a
        deletion that may follow. made: records the revisions from the responses."""
        progress = Progress(what, len(numbers))
        self.progress.append(progress)
        volley = _core.Volley(self._transport, method, paths, numbers, rate, **options)
        try:
            ended = False
            while not ended:
                await asyncio.sleep(_POLL_SECONDS)
                ended = volley.ended
                progress.done = volley.begun
                self._record_responses(volley.take(), calls, made)
                if volley.silence > (_OUTAGE_MAX if self.faults else _SILENCE_MAX):
                    message = f"the server stopped responding during the run, while it did this step: {what}"
                    raise Refusal(message, "check its log, restart it, and run this again")
        finally:
            volley.cancel()
            self.progress.remove(progress)
        return progress

    def _record_responses(self, told: list[_core._Told], calls: Sequence[Call], made: ObjectSet | None) -> None:
        now = time.monotonic()
        for number, again, age, took, revision, failed in told:
            call = calls[again]
            error = None if failed is None else transport_error(*failed, None)
            if isinstance(error, NotFound) and call.verb == "delete":  # a controller was faster
                error = None
            if isinstance(error, _SCENARIO_ERRORS):
                message = f"{call.verb} {call.resource}: {error.message}"
                raise Refusal(message, "change the scenario, or use a kubeconfig with more permissions")
            self.recorder.add(call, now - age, took if error is None else FAILED)
            if error is not None:
                self._count_error(error)
            elif made is not None and not again:
                made.revisions[number] = revision
                if call.verb == "create" and made.resource == PODS and self._starts is not None:
                    self._starts.created(self._key(made, number), now - age)

    async def _watch(self, step: words.Watch) -> Progress:
        call, paths = await self._list_targets(step)
        watches = _core.HeldWatches(self._transport, paths, step.count, step.rate)
        self._held.append((watches, call))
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

    async def wait(
        self, resource: Resource, wanted: list[tuple[str, int]], until: str, most: float, what: str
    ) -> tuple[Progress, str]:
        """Wait until all are ready, bound, or gone. Returns what is missing after `most` seconds, else ""."""
        track = self.track(resource)
        track.want(wanted)
        with self.showing(Progress(f"wait until {what} {until}", len(wanted), most)) as progress:
            while not track.synced or progress.done < len(wanted):
                if time.monotonic() > progress.began + most:
                    done = f"{progress.done} of {len(wanted)} {resource.plural} of {what!r}"
                    return progress, f"{done} were {until} within {most:g} s"
                await asyncio.sleep(_POLL_SECONDS)
                if track.synced:
                    progress.done = len(wanted) - track.missing(until)
        return progress, ""

    async def _pause(self, what: str, seconds: float) -> Progress:
        with self.showing(Progress(what, 1, seconds)) as progress:
            await asyncio.sleep(seconds)
        progress.done = 1
        return progress

    # ---- faults ----

    async def _kill(self, step: words.Kill) -> Progress:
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

    async def _fail_nodes(self, step: words.Fail) -> Progress:
        if self._nodes is None:
            raise Refusal("this run has no hollow nodes that could fail", "set 'nodes' in the scenario")
        failed = self._nodes.running.fail(step.nodes)
        self._record_fault(f"{failed} nodes stopped responding for {step.duration:g} s")
        progress = await self._pause(f"fail {failed} nodes", step.duration)
        self._nodes.running.recover()
        return progress

    def _record_fault(self, what: str) -> None:
        self.faults.append({"fault": what, "at": round(time.monotonic() - self.recorder.began, 2)})


def _template_name(template: Object) -> str:
    name: str = template["metadata"]["name"]
    return name


def _request_count(step: words.Churn | words.List) -> int:
    return max(1, round(step.rate * step.duration))


def with_run_label(item: Object, run: str, *, hollow: bool) -> Object:
    """Add the run's label to an object and its pod template. With `hollow`, allow only the run's own nodes."""
    metadata = dict(item.get("metadata") or {})
    made = item | {"metadata": metadata | {"labels": {**(metadata.get("labels") or {}), LABEL: run}}}
    spec = made.get("spec")
    if not isinstance(spec, dict):
        return made
    if isinstance(spec.get("template"), dict):
        made["spec"] = spec | {"template": with_run_label(spec["template"], run, hollow=hollow)}
    elif hollow and "containers" in spec:
        tolerations = [*(spec.get("tolerations") or []), {"key": LABEL, "operator": "Exists"}]
        made["spec"] = spec | {
            "nodeSelector": {**(spec.get("nodeSelector") or {}), LABEL: run},
            "tolerations": tolerations,
        }
    return made
