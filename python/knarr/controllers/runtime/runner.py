"""Runs one controller. It takes a key from the queue, calls reconcile with views that do not change meanwhile, and
executes the plan. It processes the key again only when the views have seen the plan's own writes.

A key that fails is retried with a back-off, and its object gets a Warning Event. The other keys are not affected.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final

from knarr._core import Ownership
from knarr.client.errors import ApiError, Conflict
from knarr.client.events import Recorder
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.backlog import IMMEDIATE_KEYS, Backlog
from knarr.controllers.runtime.declare import (
    Catalog,
    Controller,
    Identity,
    Lens,
    MetadataList,
    Outdated,
    Question,
    Unanswered,
    Views,
    keys_to_wake,
    referring_keys,
)
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.runtime.metrics import Metrics
from knarr.controllers.runtime.plan import Delegation, Event, PermanentError, Plan, Postponement, Write, reference
from knarr.controllers.runtime.queue import WorkerPool, WorkQueue
from knarr.controllers.runtime.shares import NamespaceThrottle, has_namespace_keys
from knarr.controllers.runtime.sources import METADATA_ONLY, Source
from knarr.controllers.runtime.steps import write_to_step
from knarr.controllers.runtime.wakes import Every, ItsController, Itself, ReferencedBy, Related, Wakes
from knarr.kits import clock
from knarr.kits.log_format import library_logger
from knarr.kits.tasks import supervise

_log = library_logger(__name__)

_EXPECTATION_TIMEOUT: Final = 300.0  # Seconds that a key waits to observe its own writes, as in Kubernetes.
# The minimum seconds between a key's status writes. It applies only to plans that write nothing but a status.
_STATUS_INTERVAL: Final = 0.1
_PRUNE_THRESHOLD: Final = 1000  # Per-key tables drop their expired entries at this size.
# After a reconcile that only wrote a status, the key is delayed by this multiple of the reconcile's duration. This
# limits how often an owner is reconciled while many of its pods start.
_DEBOUNCE_FACTOR: Final = 15
_DEBOUNCE_MIN, _DEBOUNCE_MAX = 0.025, 0.25  # seconds
_RECENT_FRACTION: Final = 0.005  # This fraction of a view's objects, the most recently changed, skips the backlog.
_SPARE_WORKERS: Final = 10  # extra workers, so that busy namespaces cannot starve the others
_REQUESTS_MAX: Final = 50  # concurrent requests of one reconcile, as for the writes of a plan
_LEASE_POLL: Final = 0.1  # seconds
_TIME_SLICE: Final = 0.005  # seconds after which a worker lets the other tasks run
_REJECTION_CODES: Final = (400, 413, 422)  # These HTTP codes mean that a write's content was rejected.
_REQUEUE_MIN: Final = 1.0  # The minimum `requeue_after` of a failed plan, in seconds.
_PERSISTENT_BACKOFF: Final = 0.5  # once the back-off reaches this many seconds, a rejection is not just a race


class Runner:
    """Runs the workers of one controller.

    client: returns a client with this controller's own user. It is called at the first write.
    may_act: whether the process still holds its Lease.
    shares: limits each namespace's CPU time and writes. While one namespace is paused, spare workers serve the rest.
        Without `shares`, the backlog is not used either.
    """

    def __init__(
        self,
        controller: Controller,
        views: Views,
        sources: dict[Resource, Source],
        client: Callable[[str], Awaitable[HttpClient]],
        metrics: Metrics,
        may_act: Callable[[], bool] = lambda: True,
        shares: NamespaceThrottle | None = None,
        hooks: Hooks | None = None,
    ) -> None:
        self._hooks = hooks or Hooks()
        self._may_act = may_act
        self.controller = controller
        self.queue = WorkQueue(metrics.queue(controller.name), self._namespace_of, controller.workers)
        self.backlog = Backlog()
        self._shares = shares
        # A controller that declares one worker relies on handling one key at a time, so this lock serializes its
        # reconciles. It still gets spare workers, but only so that a paused namespace cannot block other namespaces.
        self._serial_lock = asyncio.Lock() if controller.workers == 1 else None
        self._has_namespace_keys = has_namespace_keys(controller)
        self._identities: dict[Resource, Lens[Identity]] = {}
        self._views = views
        self._sources = sources
        self._watched_views = [sources[watch.resource].view for watch in controller.watches]
        self._new_client = client
        self._client: HttpClient | None = None
        self._recorder: Recorder | None = None
        self._metrics = metrics.of(controller.name)
        self._expected: dict[str, list[tuple[Source, int, str, float]]] = {}
        self._expected_max = _PRUNE_THRESHOLD
        self._tasks: set[asyncio.Task[None]] = set()
        self._subscriptions: list[tuple[Source, int]] = []
        self._ownership = Ownership()
        self._owner_kinds: dict[Resource, tuple[int, Source, Callable[[], None]]] = {}
        self._waiting: set[str] = set()  # keys with writes that the view has not received yet
        self._status_written_at: dict[str, float] = {}
        self._debounced_until: dict[str, float] = {}

    def connect(self, source: Source, subscription: int, wakes: Wakes) -> None:
        """Queue the keys that a source's subscription reports, until `unsubscribe_all` is called."""
        self._subscriptions.append((source, subscription))

        def enqueue(keys: list[str]) -> None:
            self._hooks.on_woken(self.controller.name, source.resource, keys)
            self._enqueue_keys([key for key in keys if self._may_have_work(wakes, key)] if wakes.only_if else keys)

        translate = self._key_translation(wakes)
        source.read(subscription, lambda keys: enqueue(translate(keys)))
        if wakes.only_if:
            source.view.set_lazy(subscription)
        if isinstance(wakes, Related):
            source.view.take(subscription)
            return
        if self._shares is None or not (existing := source.view.take(subscription)):
            return
        if len(existing := translate(existing)) <= IMMEDIATE_KEYS:
            enqueue(existing)
            return
        self.backlog.add(existing, enqueue)
        # Queue the latest changes at once, because the previous leader may not have handled them.
        if not isinstance(wakes, Every):
            source.view.report_newest(subscription, max(IMMEDIATE_KEYS, int(len(source.view) * _RECENT_FRACTION)))

    def _may_have_work(self, wakes: Wakes, key: str) -> bool:
        try:
            return wakes.only_if is None or wakes.only_if(self._views, key)
        except Exception:  # noqa: BLE001 - the reconcile reports the error, and the other keys are not lost.
            return True

    def _key_translation(self, wakes: Wakes) -> Callable[[list[str]], list[str]]:
        """The function that translates the core's keys into the controller's keys."""
        if isinstance(wakes, Related):
            return lambda keys: [related for key in keys for related in self._related_keys(wakes, key)]
        if isinstance(wakes, Every | ReferencedBy):
            # Only the metadata is read, so that a row that cannot be decoded fails in its own reconcile.
            lens = next(self._sources[each.resource].meta for each in self.controller.watches if each.row is wakes.row)
            if isinstance(wakes, ReferencedBy):
                return lambda keys: referring_keys(wakes, lens, keys)
            return lambda keys: keys_to_wake(wakes, lens)
        if isinstance(wakes, ItsController) and self._is_cluster_scoped(wakes.kind):
            # The core puts the dependent's namespace into the owner's key. Strip it for a cluster-scoped owner.
            return lambda keys: [key[key.index("/") :] for key in keys]
        return lambda keys: keys

    def _related_keys(self, wakes: Related, key: str) -> list[str]:
        try:
            return wakes.keys(self._views, key)
        except Exception:  # noqa: BLE001 - one object must not stop the informer that all controllers share.
            _log.exception("related keys not found", extra={"controller": self.controller.name, "key": key})
            return []

    def _is_cluster_scoped(self, kind: str) -> bool:
        return {each.resource.namespaced for each in self.controller.watches if each.resource.kind == kind} == {False}

    def follow_ownership(self, source: Source) -> None:
        """Track the objects of a resource as owners and dependents."""
        resource = source.resource
        number = self._ownership.join(source.view, resource.group, resource.kind, resource.namespaced)
        self._identities[resource] = source.view.lens(Identity, [])

        def enqueue_changes() -> None:
            self._enqueue_keys(self._ownership.take(number))

        source.listeners.append(enqueue_changes)
        self._owner_kinds[resource] = number, source, enqueue_changes

    def unfollow_ownership(self, resource: Resource) -> None:
        number, source, listener = self._owner_kinds.pop(resource)
        source.listeners.remove(listener)
        self._ownership.part(number)
        del self._identities[resource]

    def unsubscribe_all(self) -> None:
        """End all subscriptions that fill the queue."""
        for source, subscription in self._subscriptions:
            source.unsubscribe(subscription)
        self._subscriptions.clear()
        for resource in list(self._owner_kinds):
            self.unfollow_ownership(resource)

    def set_catalog(self, catalog: Catalog) -> None:
        self._views.catalog = catalog

    def _namespace_of(self, key: str) -> str:
        """The namespace that a key is charged to.

        If the key is the uid of a deleted owner, this is the namespace of that owner's first dependent.
        """
        if not self.controller.ownership:
            namespace, _, name = key.partition("/")
            return name if not namespace and self._has_namespace_keys else namespace
        lenses = self._identities.values()
        found = next(filter(None, (lens.of_uid(key) for lens in lenses)), None)
        found = found or next((row for lens in lenses for row in lens.owned_by(key)), None)
        return found.namespace if found else ""

    def _enqueue_keys(self, keys: list[str]) -> None:
        self._metrics.told += len(keys)
        now = asyncio.get_running_loop().time()
        for key in keys:
            self.backlog.discard(key)
            if key in self._waiting:  # The key is queued once the view has received its writes.
                continue
            delay = self._debounced_until.get(key, 0.0) - now
            if delay > 0:
                self.queue.add_after(key, delay)
            else:
                self.queue.add(key)

    async def run(self) -> None:
        """Run the controller's workers until cancelled."""
        self._enqueue_keys(list(self.controller.initial))
        try:
            for watch in self.controller.watches:
                await self._sources[watch.resource].informer.synced.wait()
            async with asyncio.TaskGroup() as group:
                size_max = self.controller.workers + (_SPARE_WORKERS if self._shares else 0)
                WorkerPool(group, self._run_worker, size_max).keep_one_free(0)
        finally:
            self.queue.close()
            for task in self._tasks:
                task.cancel()

    async def _run_worker(self, pool: WorkerPool) -> None:
        worker = asyncio.current_task()
        assert worker is not None
        turn_began = time.monotonic()
        while not worker.cancelling():  # a reconcile may swallow the cancellation
            # Yield now and then: keys without writes never await, and would starve the other controllers.
            if len(self.queue) and time.monotonic() - turn_began > _TIME_SLICE:
                await asyncio.sleep(0)
                turn_began = time.monotonic()
            key = await self.queue.take()
            pool.keep_one_free(self.queue.active_count)
            try:
                if not self._defer_until_observed(key):
                    await self._wait_for_share(key)
                    async with self._serial_lock or nullcontext():
                        await self._process_key(key)
            except GeneratorExit, KeyboardInterrupt:
                raise
            except PermanentError as error:
                self._metrics.errors += 1
                fields = {"controller": self.controller.name, "key": key, "error": str(error)}
                _log.warning("reconcile failed permanently", extra=fields)
                self._hooks.on_failure(self.controller.name, key, error)
                self.queue.forget(key)
                await self._report_failure(key, str(error))
            except BaseException as error:  # a panic in the core is no Exception
                if isinstance(error, SystemExit) and not self._hooks.is_strict:
                    raise
                if worker.cancelling():
                    raise  # The worker itself is cancelled. Otherwise, a CancelledError is a failure of the reconcile.
                self._metrics.errors += 1
                fields = {"controller": self.controller.name, "key": key, "error": str(error)}
                _log.exception("reconcile failed", extra=fields)
                self._hooks.on_failure(self.controller.name, key, error)
                self.queue.retry(key)
                await self._report_failure(key, f"{type(error).__name__}: {error}")
            finally:
                self.queue.done(key)

    async def _report_failure(self, key: str, message: str) -> None:
        if (regarding := self._reference_for_key(key)) is not None:
            await self.record(Event(regarding, "ReconcileFailed", message, "Warning"))

    def _reference_for_key(self, key: str) -> Object | None:
        """A reference to the object that a key stands for; None if it is gone, or the key names no object."""
        if self.controller.ownership:
            rows = [(resource, lens.of_uid(key)) for resource, lens in self._views.catalog.entries.items()]
        else:
            namespace, _, name = key.partition("/")
            watches = self.controller.watches
            keyed = [watch for watch in watches if any(isinstance(wakes, Itself) for wakes in watch.wakes)] or watches
            rows = [(watch.resource, self._sources[watch.resource].meta.get(namespace, name)) for watch in keyed]
        return next((reference(resource, row.namespace, row.name, row.uid) for resource, row in rows if row), None)

    async def record(self, event: Event) -> None:
        """Record an Event that belongs to no plan."""
        try:
            await self._connect()
        except ApiError as error:
            _log.info("event not recorded", extra={"reason": event.reason, "error": str(error)})
            return
        self._record_event(event, {})

    def _defer_until_observed(self, key: str) -> bool:
        """Postpone the key if the views lack the writes of its last plan. Returns whether it was postponed."""
        expected = [entry for entry in self._expected.pop(key, ()) if not _is_observed(*entry)]
        if not expected:
            return False
        self._expected[key] = expected
        self._waiting.add(key)
        source, revision, uid, deadline = expected[0]

        def wake() -> bool:
            if not _is_observed(source, revision, uid, deadline):
                return False
            self._waiting.discard(key)
            self.queue.add(key)
            return True

        source.add_waiter(wake)
        self.queue.add_after(key, max(0.0, deadline - time.monotonic()))
        return True

    async def _process_key(self, key: str) -> None:
        await self._wait_for_lease()
        started = time.perf_counter()
        answers: dict[Question, Object | ApiError] = {}
        while isinstance(plan := await self._reconcile(key, answers), tuple):
            asked = time.perf_counter()
            answers |= zip(plan, await self._send_requests(plan), strict=True)
            for question in plan:
                if isinstance(answer := answers[question], ApiError):
                    self._hooks.on_failure(self.controller.name, key, answer)
            if self._serial_lock is None:
                await self._wait_for_share(key)
            started += time.perf_counter() - asked
        await self._wait_for_lease()
        if all(write.subresource == "status" for write in plan.writes):
            delay = min(max((time.perf_counter() - started) * _DEBOUNCE_FACTOR, _DEBOUNCE_MIN), _DEBOUNCE_MAX)
            now = asyncio.get_running_loop().time()
            self._debounced_until = _prune_timestamps(self._debounced_until, now)
            self._debounced_until[key] = now + delay
        if isinstance(plan, Delegation):
            self._enqueue_keys(plan.keys)
        status_delay = self._throttle_status_writes(key, plan)
        failure = await self._execute(key, plan) if plan.writes or plan.events else None
        if plan.executed is not None:
            plan.executed(failure)
        if failure is None:
            if not isinstance(plan, Postponement):
                self.queue.forget(key)
            if status_delay is not None:
                self.queue.add_after(key, status_delay)
            if plan.requeue_after is not None:
                self.queue.add_after(key, plan.requeue_after)
            return
        self._metrics.errors += 1
        if not isinstance(failure, Conflict):
            _log.warning("write failed", extra={"controller": self.controller.name, "key": key, "error": str(failure)})
        persistent = self.queue.retry(key) >= _PERSISTENT_BACKOFF
        if plan.requeue_after is not None:  # Honour this deadline too, because the back-off can grow to a minute.
            self.queue.add_after(key, max(plan.requeue_after, _REQUEUE_MIN))
        if persistent and failure.code in _REJECTION_CODES and not any(write.on_failure for write in plan.writes):
            await self._report_failure(key, failure.message)

    async def _wait_for_share(self, key: str) -> None:
        if self._shares is not None:
            await self._shares.wait(self.queue.namespace(key))

    async def _wait_for_lease(self) -> None:
        """Block while the Lease is not held.

        If the Lease expires while the event loop is stalled, workers may resume before they are cancelled.
        """
        while not self._may_act():  # noqa: ASYNC110 - another thread renews the Lease
            await asyncio.sleep(_LEASE_POLL)

    async def _reconcile(self, key: str, answers: dict[Question, Object | ApiError]) -> Plan | tuple[Question, ...]:
        """Returns the controller's decision, or the requests that it needs first."""
        try:
            plan = self._call_reconcile(key, answers)
            return plan if isinstance(plan, Plan) else await _await_plan(plan)
        except Unanswered as question:
            return question.questions
        except Outdated:
            return Plan()

    def _call_reconcile(self, key: str, answers: dict[Question, Object | ApiError]) -> Plan | Awaitable[Plan]:
        """Call reconcile on views that do not change until it returns."""
        started, cpu_before = time.perf_counter(), time.thread_time()
        for view in self._watched_views:
            view.hold()
        try:
            views = self._views.answered(answers) if answers else self._views
            return self.controller.reconcile(views, key, clock.now())
        finally:
            for view in self._watched_views:
                view.release()
            self._metrics.reconciles += 1
            self._metrics.seconds += time.perf_counter() - started
            if self._shares is not None:
                self._shares.charge(self.queue.namespace(key), time.thread_time() - cpu_before)

    async def _send_requests(self, questions: tuple[Question, ...]) -> list[Object | ApiError]:
        """Send the requests. Errors are returned, not raised."""

        async def ask(question: Question) -> Object | ApiError:
            path, body = question
            try:
                client = await self._connect()
                if isinstance(question, MetadataList):
                    return dict(json.loads(await client.request("GET", path, accept=METADATA_ONLY.format("List"))))
                return await client.call("POST" if body else "GET", path, None, json.loads(body) if body else None)
            except ApiError as error:
                return error

        responses: list[Object | ApiError] = []
        for start in range(0, len(questions), _REQUESTS_MAX):
            responses += await asyncio.gather(*map(ask, questions[start : start + _REQUESTS_MAX]))
        return responses

    def _throttle_status_writes(self, key: str, plan: Plan) -> float | None:
        """Drop the writes of a status-only plan if the key's last status write was too recent.

        Returns the seconds until the key must be reconciled again. That reconcile then writes the current status.

        A plan with other writes is not changed. Those writes may depend on the status write. Or the status may record
        facts about them that a later reconcile could not reconstruct."""
        if not any(write.subresource == "status" for write in plan.writes):
            return None
        now = asyncio.get_running_loop().time()
        wait = self._status_written_at.get(key, float("-inf")) + _STATUS_INTERVAL - now
        if wait <= 0 or any(write.subresource != "status" for write in plan.writes):
            self._status_written_at = _prune_timestamps(self._status_written_at, now - _STATUS_INTERVAL)
            self._status_written_at[key] = now
            return None
        plan.writes = []
        plan.executed = None
        return wait

    async def _execute(self, key: str, plan: Plan) -> ApiError | None:
        """Execute the plan. Returns the first failure, or None if all writes succeeded."""
        try:
            client = await self._connect()
        except ApiError as error:
            return error
        for event in plan.events:
            self._record_event(event, {})
        failure = await self._execute_writes(client, key, plan.writes)
        if failure is not None and plan.failed is not None and not isinstance(failure, Conflict):
            await self._execute_writes(client, key, plan.failed(failure.message))
        return failure

    async def _execute_writes(self, client: HttpClient, key: str, writes: list[Write]) -> ApiError | None:
        """Sends the writes and records their Events. Returns the first failure."""
        self._metrics.writes += len(writes)
        steps = [write_to_step(write, self.controller.name, self._hooks.is_strict) for write in writes]
        if self._shares is None or self._serial_lock:
            outcomes = await client.execute(steps)
        else:
            outcomes = await self._shares.execute(self.queue.namespace(key), client, steps)
        self._hooks.on_written(client)
        self._hooks.on_executed(self.controller.name, key, writes, outcomes)
        failure: ApiError | None = None
        newest: dict[Source, int] = {}
        for write, outcome in zip(writes, outcomes, strict=True):
            if isinstance(outcome, ApiError):
                failure = failure or outcome
                self._hooks.on_failure(self.controller.name, key, outcome)
                if write.on_failure is not None and not isinstance(outcome, Conflict):
                    self._record_event(write.on_failure, {"error": outcome.message, "name": write.name})
            elif outcome is not None:
                source = self._sources.get(write.resource)
                if source is not None and source.namespace not in ("", write.namespace):
                    source = None  # The source's view will never see this write.
                if source is not None and write.verb == "delete":
                    self._expect_write(key, source, 0, write.uid)
                elif source is not None and write.verb != "deletecollection":
                    newest[source] = max(newest.get(source, 0), outcome.revision)
                if write.on_success is not None:
                    self._record_event(write.on_success, {"name": outcome.name or write.name})
        for source, revision in newest.items():
            self._expect_write(key, source, revision, "")
        return failure

    def _expect_write(self, key: str, source: Source, revision: int, uid: str) -> None:
        """Hold back the key until the view has reached `revision`, or shows that the object `uid` is being deleted."""
        entry = (source, revision, uid, time.monotonic() + _EXPECTATION_TIMEOUT)
        if not _is_observed(*entry):
            self._expected.setdefault(key, []).append(entry)
        if len(self._expected) > self._expected_max:  # prune: keys of deleted objects are never reconciled again
            pending = self._expected.items()
            self._expected = {key: each for key, each in pending if not all(_is_observed(*one) for one in each)}
            self._expected_max = max(_PRUNE_THRESHOLD, 2 * len(self._expected))

    def _record_event(self, event: Event, placeholders: dict[str, str]) -> None:
        if self._recorder is None:
            return
        message = event.message
        for word, value in placeholders.items():
            message = message.replace(f"{{{word}}}", value)
        self._recorder.record(Event(event.regarding, event.reason, message, event.type))

    async def _connect(self) -> HttpClient:
        client = self._client = self._client or await self._new_client(self.controller.account)
        if self._recorder is None:
            self._recorder = Recorder(client, self.controller.source or self.controller.account)
            self._tasks.add(asyncio.create_task(supervise(f"{self.controller.name}-events", self._recorder.run)))
        return client


async def _await_plan(result: object) -> Plan:
    """Run the reconcile in its own task, so that its timeouts and task groups cannot cancel the worker."""
    plan = await asyncio.ensure_future(result) if isinstance(result, Awaitable) else result
    if not isinstance(plan, Plan):
        raise TypeError(f"reconcile must return a Plan, not {type(plan).__name__}")
    return plan


def _prune_timestamps(times: dict[str, float], after: float) -> dict[str, float]:
    """Drop the timestamps up to `after` once the table has reached _PRUNE_THRESHOLD entries."""
    return times if len(times) < _PRUNE_THRESHOLD else {key: at for key, at in times.items() if at > after}


def _is_observed(source: Source, revision: int, uid: str, deadline: float) -> bool:
    if time.monotonic() >= deadline:
        return True
    if uid:
        row = source.meta.of_uid(uid)
        return row is None or row.deleted is not None
    return source.view.revision() >= revision
