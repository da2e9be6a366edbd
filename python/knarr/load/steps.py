"""Runs the steps of a scenario. This module decides which requests to send and interprets the results. The core's
threads send and measure them."""

import asyncio
import json
import os
import signal
import time
from collections.abc import Iterable, Sequence
from typing import Any, Final

from knarr import _core
from knarr.client.errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    Forbidden,
    InputError,
    Invalid,
    NotFound,
    Unauthorized,
)
from knarr.client.http import HttpClient, transport_error
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.cluster.refusal import Refusal
from knarr.conventions.load_runs import LABEL
from knarr.kits import clock
from knarr.kits.text.timestamps import format_micro_time
from knarr.load import readiness, scenario, workloads
from knarr.load.fleet import Fleet
from knarr.load.leader import find_process
from knarr.load.placement import ForeignPods, with_run_label
from knarr.load.pod_startup import StartupTracker
from knarr.load.progress import Progress, ProgressBoard, Reporter
from knarr.load.service_age import ServiceAge
from knarr.load.slo import FAILED, CallKind, LatencyRecorder
from knarr.load.waiting import JournalWait, ObjectSet, Observer, is_tracked
from knarr.load.workload_steps import WorkloadSteps
from knarr.sdk.kinds import Kinds

_SILENCE_MAX: Final = 10.0  # seconds that a server may be silent before the run gives up
_OUTAGE_MAX: Final = 60.0  # Replaces _SILENCE_MAX once the run itself has caused a fault.
_POLL_SECONDS: Final = 0.05  # between checks of running requests
_COLLECT_SECONDS: Final = 0.25  # between checks of the background activity
_SETTLE_SECONDS_MAX: Final = 120.0  # the longest wait for pods after the last step
_MERGE: Final = "application/merge-patch+json"
_SCENARIO_ERRORS: Final = (AlreadyExists, BadRequest, Forbidden, Invalid, NotFound, Unauthorized)
"""Errors that require a change of the scenario, not of the server."""
_DELETE: Final = json.dumps({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"})
_RENEWAL: Final = CallKind("update", "leases")


class WaitTimeout(Exception):
    """A `wait` step timed out. The run ends and is evaluated. The message says what is missing."""


class StepRunner:
    """Runs the steps of a scenario. Objects get the label value `run`, and go round-robin to `namespaces`."""

    def __init__(
        self,
        client: HttpClient,
        plan: scenario.Scenario,
        run: str,
        namespaces: list[str],
        nodes: Fleet | None,
        say: Reporter,
    ) -> None:
        self.recorder = LatencyRecorder(plan.latency_limits, plan.nodes)
        self.board = ProgressBoard()
        self.observer = Observer(client, f"{LABEL}={run}", namespaces, nodes.prefix if nodes else "", self.board)
        self.starts = StartupTracker(self.observer.pods, self.recorder, plan.pod_start if nodes else 0.0)
        self.workloads = WorkloadSteps(client, run, self.board, self.starts, self._record_request)
        self.service_age: ServiceAge | None = None
        self.run = run
        self.namespaces = namespaces
        self.hollow = nodes is not None
        self.finished_steps: list[dict[str, Any]] = []
        self.faults: list[dict[str, Any]] = []
        self.gaps: list[str] = []  # messages about what the scenario asked for but the run did not observe
        self.errors: list[Exception] = []  # the errors of steps, including those that a script has caught
        self.unstarted = 0  # pods that were not Ready when the run ended
        self.foreign_pods: ForeignPods | None = None
        self._client = client
        self._plan = plan
        self._transport = client.transport
        self._kinds = Kinds(client, "")
        self._nodes = nodes
        self._say = say
        self._object_sets: dict[str, ObjectSet] = {}
        self._pods_asked_for = 0  # the number of pods requested by the workloads that the steps have created
        self._watches: list[tuple[_core.HeldWatches, CallKind]] = []

    @property
    def changes(self) -> int:
        """The number of changes that the watches of `watch` steps received."""
        return sum(watches.changes for watches, _ in self._watches)

    def stop(self) -> None:
        """Take the last measurements."""
        self._collect_results()
        self.unstarted = self.starts.end()
        if self.service_age is not None:
            self.service_age.end()
        if self._nodes is not None:
            now, limit = time.monotonic(), self.recorder.limit(_RENEWAL) or 0.0
            for seconds in self._nodes.unanswered():
                if seconds > limit:
                    self.recorder.add(_RENEWAL, now - seconds, seconds)
        for watches, _ in self._watches:
            watches.cancel()
        if self.foreign_pods is not None:
            self.foreign_pods.close()

    async def resource(self, word: str) -> Resource:
        """Resolve the name of a kind. Raises InputError if it is not served."""
        return (await self._kinds.find(word)).resource

    # ---- in the background ----

    async def collect_periodically(self) -> None:
        """Collect the background measurements in an endless loop.

        Raises Refusal if a pod lands on the wrong kind of node, or a child process has ended.
        """
        while True:
            await asyncio.sleep(_COLLECT_SECONDS)
            self._collect_results()
            self._refuse_stray_pod()
            if self._nodes is not None:
                self._nodes.refuse_if_incomplete()

    def _refuse_stray_pod(self) -> None:
        if self.foreign_pods is not None:
            self.foreign_pods.refuse_any_on_hollow_nodes()
        if stray := self.observer.pods.stray:
            raise Refusal(
                f"pod {stray[0]} got the node {stray[1]}, which is not a hollow node of this run",
                "remove its nodeName. The pods of other programs need 'place_all_pods', and a server with "
                "MutatingAdmissionPolicy or without nodes. --nodes 0 uses the cluster's own nodes",
            )

    def _collect_results(self) -> None:
        """Collect the measurements of the background activity of nodes, watches and pods."""
        self.starts.poll()
        if self.service_age is not None:
            self.service_age.poll()
        batches = [(watches.take(), call) for watches, call in self._watches]
        if self._nodes is not None:
            batches.append((self._nodes.take(), _RENEWAL))
        now = time.monotonic()
        for responses, call in batches:
            for _, _, age, took, _, failed in responses:
                self.recorder.add(call, now - age, took if failed is None else FAILED)
                if failed is not None:
                    self._count_error(transport_error(*failed, None))

    def _count_error(self, error: ApiError) -> None:
        self.recorder.errors[error.reason or f"{error.code or 'no answer'}"] += 1
        self.board.record_error(error)

    # ---- steps ----

    async def run_step(self, step: scenario.Step) -> None:
        """Run one step. Raises WaitTimeout, or Refusal if the user has to change something."""
        if isinstance(step, scenario.Together):
            await self._run_concurrently(step.steps)
            return
        began = time.monotonic()
        try:
            progress = await self._run_single_step(step)
        except (WaitTimeout, Refusal) as error:
            self.errors.append(error)
            raise
        seconds = time.monotonic() - began
        counts = {"step": progress.what, "asked": progress.total, "done": progress.done}
        times = {"at": round(began - self.recorder.began, 2), "seconds": round(seconds, 2)}
        self.finished_steps.append(counts | times | progress.rates() | progress.details)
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
            case scenario.Fill():
                return await self._fill(step)
            case scenario.Change():
                return await self.workloads.change(step.rate, step.duration)
            case scenario.Scale():
                return await self._patch(step, {"spec": {"replicas": step.replicas}}, "scale")
            case scenario.Rollout():
                at = {"kubectl.kubernetes.io/restartedAt": format_micro_time(clock.now())}
                return await self._patch(step, {"spec": {"template": {"metadata": {"annotations": at}}}})
            case scenario.Delete():
                objects = self._object_sets[step.of]
                call, numbers = CallKind("delete", objects.resource.plural), list(objects.revisions)
                return await self._send_requests(
                    f"delete {step.of}", [call], "DELETE", objects.paths(), numbers, step.rate, body=_DELETE
                )
            case scenario.List():
                call, paths = await self._list_targets(step)
                return await self._send_requests(
                    f"list {step.kind}", [call], "GET", paths, range(_request_count(step)), step.rate
                )
            case scenario.Watch():
                return await self._watch(step)
            case scenario.Wait():
                return await self._wait(step)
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
        objects = ObjectSet(resource, name, self.namespaces if resource.namespaced else [""])
        self._object_sets[name] = objects
        if resource == PODS:
            self.starts.expect(name)
        if lifetime is None and self._may_need_journal(objects):
            self.observer.journal(resource)  # Start the journal now, to see when each object reaches its condition.
        item = template | {"metadata": template["metadata"] | {"name": f"{name}-$N"}}
        body = json.dumps(with_run_label(item, self.run, hollow=self.hollow))
        paths = [resource.path(space) for space in objects.namespaces]
        calls = [CallKind("create", resource.plural), CallKind("delete", resource.plural)]
        delete = None if lifetime is None else (lifetime, objects.paths(), _DELETE)
        progress = await self._send_requests(
            f"{step.word} {name}", calls, "POST", paths, range(count), step.rate, objects, body=body, delete=delete
        )
        self._pods_asked_for += len(objects.revisions) * readiness.pods_asked_for(template)
        return progress

    async def _fill(self, step: scenario.Fill) -> Progress:
        if self._nodes is None:
            raise Refusal("the workloads of the step 'fill' run only on hollow nodes", "use at least one node")
        layout = workloads.plan_layout(self.namespaces, self._nodes.count, step.count)
        progress, missing = await self.workloads.fill(layout, step.rate)
        if missing:
            raise WaitTimeout(self.board.with_last_error(f"{missing} of the {layout.pods} pods did not start"))
        return progress

    def _may_need_journal(self, objects: ObjectSet) -> bool:
        """Whether a `wait` step may need a journal of these objects.

        A script's later steps are unknown, so all its objects get a journal. Pods are the exception, because there may
        be too many of them.
        """
        if self._plan.script is not None:
            return objects.resource != PODS
        waits = (step for step in self._plan.all_steps() if isinstance(step, scenario.Wait) and step.of == objects.name)
        return any(not is_tracked(objects.resource, step.until) for step in waits)

    async def _patch(self, step: scenario.Scale | scenario.Rollout, patch: Object, subresource: str = "") -> Progress:
        objects = self._object_sets[step.of]
        call = CallKind("patch", f"{objects.resource.plural}/{subresource}" if subresource else objects.resource.plural)
        paths = objects.paths(f"/{subresource}" if subresource else "")
        numbers, body = list(objects.revisions), json.dumps(patch)
        what = f"{step.word} {step.of}"
        return await self._send_requests(
            what, [call], "PATCH", paths, numbers, step.rate, objects, body=body, content_type=_MERGE
        )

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
        """Send one request for each object number, at `rate` requests per second.

        `calls` has the labels for the measurements: one for the request, and one for an optional deletion. The
        revisions in the responses are stored in `objects`.
        """
        volley = _core.Volley(self._transport, method, paths, numbers, rate, **options)
        try:
            with self.board.showing(Progress(what, len(numbers), rate=rate)) as progress:
                ended = False
                while not ended:
                    await asyncio.sleep(_POLL_SECONDS)
                    ended = volley.ended
                    progress.done, progress.lag = volley.begun, volley.lag
                    self._record_responses(volley.take(), calls, objects, progress)
                    if volley.silence > (_OUTAGE_MAX if self.faults else _SILENCE_MAX):
                        message = f"the server stopped responding during the run, while it did this step: {what}"
                        hint = "check its log, restart it, and run this again"
                        raise Refusal(self.board.with_last_error(message), hint)
        finally:
            volley.cancel()
        return progress

    def _record_responses(
        self, responses: list[_core._Told], calls: Sequence[CallKind], objects: ObjectSet | None, progress: Progress
    ) -> None:
        now = time.monotonic()
        for number, is_deletion, age, took, revision, failed in responses:
            call = calls[is_deletion]
            error = None if failed is None else transport_error(*failed, None)
            if isinstance(error, NotFound) and call.verb == "delete":  # a controller has already deleted it
                error = None
            self._record_request(call, now - age, took, error)
            if error is not None:
                progress.failed += not is_deletion
            elif objects is not None and not is_deletion:
                objects.record_write(number, revision, now - age)
                if call.verb == "create" and objects.resource == PODS:
                    self.starts.record_creation(objects.key(number), now - age)

    def _record_request(self, call: CallKind, due: float, seconds: float, error: ApiError | None) -> None:
        """Raises Refusal if the error is the scenario's fault."""
        if isinstance(error, _SCENARIO_ERRORS):
            message = f"{call.verb} {call.resource}: {error.message}"
            if isinstance(error, Forbidden | Unauthorized):
                raise Refusal(message, "change the scenario, or use a kubeconfig with more permissions")
            raise Refusal(message, "change the scenario")
        self.recorder.add(call, due, seconds if error is None else FAILED)
        if error is not None:
            self._count_error(error)

    async def _watch(self, step: scenario.Watch) -> Progress:
        call, paths = await self._list_targets(step)
        watches = _core.HeldWatches(self._transport, paths, step.count, step.rate)
        self._watches.append((watches, call))
        self.board.error_sources.append(watches)
        with self.board.showing(Progress(f"watch {step.kind}", step.count, rate=step.rate)) as progress:
            last_due = progress.began + (step.count - 1) / step.rate
            # Watches that are still not open when this loop gives up are reported as a gap.
            while progress.done < step.count and progress.lag < _SILENCE_MAX:
                await asyncio.sleep(_POLL_SECONDS)
                progress.done = watches.watching
                progress.lag = max(0.0, time.monotonic() - last_due - _POLL_SECONDS)
        return progress

    # ---- waiting ----

    async def _wait(self, step: scenario.Wait) -> Progress:
        """Wait until all objects have the condition. Raises WaitTimeout."""
        objects, until = self._object_sets[step.of], readiness.name_of_condition(step.until)
        with (
            self.observer.following(objects, step.until) as wait,
            self.board.showing(Progress(f"wait until {step.of} {until}", wait.total, step.timeout)) as progress,
        ):
            while progress.done < wait.total and time.monotonic() < progress.began + step.timeout:
                await asyncio.sleep(_POLL_SECONDS)
                try:
                    progress.done = wait.count_done()
                except InputError as error:
                    hint = "set 'until' to a condition such as condition=Ready or jsonpath={.status.phase}=Active"
                    raise Refusal(f"{progress.what}: {error}", hint) from None
            if isinstance(wait, JournalWait) and until != "gone" and until not in objects.reached:
                progress.details["seconds_by_object"] = self._record_times(objects, until, wait.times)
            if progress.done < wait.total:
                done = f"{progress.done} of {wait.total} {objects.resource.plural} of {step.of!r}"
                state = f"were {until}" if until in readiness.OWN_WORDS else f"had reached {until}"
                parts = (f"{done} {state} within {step.timeout:g} s", await wait.describe_one_missing())
                raise WaitTimeout(self.board.with_last_error("; ".join(filter(None, parts))))
        objects.reached.add(until)
        return progress

    def _record_times(self, objects: ObjectSet, until: str, times: dict[int, float]) -> dict[str, float]:
        """Record how long each object took from its last write until the condition. Returns the times by name."""
        by_name = {}
        for number, written in objects.written.items():
            seconds = max(0.0, times.get(number, FAILED) - written)
            self.recorder.add(CallKind(until, objects.name), written, seconds)
            if seconds != FAILED:
                by_name[f"{objects.name}-{number}"] = round(seconds, 3)
        return by_name

    async def settle(self) -> None:
        """After the last step, wait for the requested pods to start. Whatever is still missing then is a gap."""
        ended = progressed_at = asked_until = time.monotonic()
        waits = {
            objects.name: JournalWait(self.observer.journal(objects.resource), objects, "ready")
            for objects in self._object_sets.values()
            if readiness.keeps_pods_running(objects.resource) and not objects.reached & {"ready", "rollout", "gone"}
        }
        patience = self.starts.patience if self.starts.patience < _SETTLE_SECONDS_MAX else 0.0
        before, had_gaps = None, False
        while True:
            gaps = self._workload_gaps(waits)
            if (
                gaps or had_gaps or self.starts.expects_pods
            ):  # The workloads may have created more pods, so wait for those too.
                asked_until = time.monotonic()
            had_gaps = bool(gaps)
            waiting = self.starts.count_waiting(asked_until)
            state = (gaps, waiting, self.starts.counts.total())
            now = time.monotonic()
            if state != before:
                before, progressed_at = state, now
            if not (gaps or waiting) or now > min(progressed_at + patience, ended + _SETTLE_SECONDS_MAX):
                break
            await asyncio.sleep(_COLLECT_SECONDS)
        self.gaps += gaps
        self._refuse_stray_pod()
        await self._wait_for_services()

    async def _wait_for_services(self) -> None:
        """Wait until each earlier change of a Service has reached the nodes, or is overdue."""
        if (ages := self.service_age) is None:
            return
        began = time.monotonic()
        ages.poll()
        while time.monotonic() - began <= min(ages.oldest, ages.limit):  # noqa: ASYNC110 - the core has no event
            await asyncio.sleep(_COLLECT_SECONDS)

    def _workload_gaps(self, waits: dict[str, JournalWait]) -> list[str]:
        gaps = [
            f"{unmet} of {wait.total} objects of {name!r} were not ready at the end"
            for name, wait in waits.items()
            if (unmet := wait.count_unmet())
        ]
        if (seen := self.observer.pods.owned) < self._pods_asked_for:
            gaps.append(f"the workloads asked for {self._pods_asked_for} pods, but only {seen} were created")
        return gaps

    async def _pause(self, what: str, seconds: float) -> Progress:
        with self.board.showing(Progress(what, 1, seconds)) as progress:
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
        failed = self._nodes.fail(step.nodes)
        if step.nodes > self._nodes.count:
            self.gaps.append(f"{step.nodes} nodes were to fail, but only {failed} did")
        self._record_fault(f"{failed} nodes stopped responding for {step.duration:g} s", nodes=failed)
        progress = await self._pause(f"fail {failed} nodes", step.duration)
        self._nodes.recover()
        return progress

    def _record_fault(self, what: str, **fields: int) -> None:
        self.faults.append({"fault": what, "at": round(time.monotonic() - self.recorder.began, 2), **fields})


def _request_count(step: scenario.Churn | scenario.List) -> int:
    return max(1, round(step.rate * step.duration))
