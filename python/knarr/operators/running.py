"""Runs users' controllers: checks their views and plans, compares them with the server, and serves their health."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import Any, Final

from knarr.client.discovery import ServedResource, discover
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient, Outcomes
from knarr.client.kubeconfig import Connection, did_you_mean
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Controller, Views, is_knarrs_own
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.runtime.lease import Election, stop_on_signals
from knarr.controllers.runtime.main import RunConfig, serve
from knarr.controllers.runtime.metrics import Responder
from knarr.controllers.runtime.plan import Plan, Write
from knarr.kits.log_format import library_logger
from knarr.operators.arguments import DNS_NAME
from knarr.operators.election import ElectionWithSubstitute
from knarr.operators.plans import check_result
from knarr.operators.rewrites import Rewrites
from knarr.operators.schemas import is_built_in, path_problems, resembles
from knarr.operators.views import CheckedViews

_log = library_logger(__name__)

_WARNINGS_KEPT: Final = 1000  # A warning is not repeated while it is among this many recent ones.
_WARNING_LENGTH_MAX: Final = 1000
_RECHECK_SECONDS_MIN, _RECHECK_SECONDS_MAX = 0.25, 60.0  # the back-off while a declared kind is not served
_FIRST_CHECK_SECONDS_MAX: Final = 10.0
#: Replaces `requeue_after=0` in a plan that writes a status. The runner postpones frequent status writes, and without
#: this delay the key would be reconciled in a busy loop meanwhile.
_STATUS_STEP_SECONDS: Final = 0.025


class Operator(Hooks):
    """Users' controllers that run together, as one user."""

    def __init__(self, controllers: Sequence[Controller], connection: Connection, namespace: str) -> None:
        super().__init__(connection, namespace)
        self.controllers = controllers
        self.compared = asyncio.Event()  # The first comparison with the server has ended.
        self.has_effects = False  # Whether a reconcile has turned out to be `async`.
        self.served: dict[Resource, ServedResource] = {}
        self.required = {watch.resource for each in controllers for watch in each.watches if not watch.deferred}
        self.rewrites = {each.name: Rewrites() for each in controllers}
        self._client = HttpClient(connection, user_agent="knarr-controllers")
        # For each kind: how often its watch had failed when the kind was last listed successfully.
        self._listable_at: dict[Resource, int] = {}
        self._warn_once = lru_cache(_WARNINGS_KEPT)(lambda message, text: _log.warning(message, extra={"cause": text}))

    def report(self, problem: str) -> None:
        """Report a probable mistake that does not stop the operator from working."""
        self._warn_once("probable mistake in the operator", problem[:_WARNING_LENGTH_MAX])

    def create_election(self, client: HttpClient, lease: str, identity: str) -> Election:
        account = self.controllers[0].account
        if self.namespace or lease == account or not DNS_NAME.fullmatch(account):
            return super().create_election(client, lease, identity)
        return ElectionWithSubstitute(client, lease, identity, account)

    def on_woken(self, controller: str, resource: Resource, keys: list[str]) -> None:
        self.rewrites[controller].on_woken(resource, keys)

    def on_executed(self, controller: str, key: str, writes: list[Write], outcomes: Outcomes) -> None:
        self.rewrites[controller].on_executed(key, writes, outcomes, time.monotonic())

    def on_written(self, client: HttpClient) -> None:
        for warning in client.transport.warnings():
            self._warn_once("the server warns of a write", warning[:_WARNING_LENGTH_MAX])

    def check_write(self, write: Write) -> None:
        """Report a write that the server would ignore."""
        served, kind = self.served.get(write.resource), write.resource.kind
        if served is None:
            return
        if write.subresource and write.subresource not in served.subresources:
            hint = did_you_mean(write.subresource, served.subresources)
            self.report(f"a {kind} has no subresource {write.subresource!r}{hint}")
        if write.verb in ("patch", "apply") and isinstance(write.body, Mapping) and "status" in served.subresources:
            parts = write.body.keys() - {"apiVersion", "kind", "metadata"}
            if parts == {"status"} and not write.subresource:
                self.report(f"the server ignores the status of a {kind} in a Write without subresource='status'")
            if parts == {"spec"} and write.subresource == "status":
                self.report(f"the server ignores the spec of a {kind} in a Write with subresource='status'")

    async def serve(
        self,
        stop: asyncio.Event | None = None,
        *,
        lease: str = "",
        port: int = 0,
        address: str = "",
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        """Work until `stop` is set, or by default until a signal."""
        config = RunConfig(
            controllers=tuple(each if is_knarrs_own(each) else self._checked(each) for each in self.controllers),
            own_accounts=False,
            leader_elect=bool(lease),
            lease=lease,
            settings=dict(settings or {}),
        )
        async with self._client, contextlib.AsyncExitStack() as cleanup:
            stop = stop or stop_on_signals()
            if port:
                responder = Responder(self.metrics, "process_", self._why_unready)
                cleanup.callback((await asyncio.start_server(responder, address or None, port)).close)
            comparison = asyncio.create_task(self._compare_until_served())
            waits = [asyncio.create_task(event.wait()) for event in (self.compared, stop)]
            tasks: list[asyncio.Task[Any]] = [comparison, *waits]
            try:
                timeout = None if self.is_strict else _FIRST_CHECK_SECONDS_MAX
                await asyncio.wait(waits, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
                if not stop.is_set():
                    await serve(config, stop, self)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)

    def _checked(self, controller: Controller) -> Controller:
        watches = {watch.resource: watch for watch in controller.watches if watch.resource.namespaced}

        def reconcile(views: Views, key: str, now: datetime) -> Plan | Awaitable[Plan]:
            checked = CheckedViews(views, controller, self.report, key, self.namespace)

            def check_writes(plan: Plan) -> None:
                for write in plan.writes:
                    self.check_write(write)
                    if write.name and write.resource in watches:
                        checked.check_order(watches[write.resource], write.namespace, write.name)

            def paced(plan: Plan) -> Plan:
                if plan.requeue_after == 0:
                    self.rewrites[controller.name].end_series(key)
                    has_status = any(write.subresource == "status" for write in plan.writes)
                    return replace(plan, requeue_after=_STATUS_STEP_SECONDS) if has_status else plan
                pause = self.rewrites[controller.name].pause(key, plan.writes, checked.reads, time.monotonic())
                return Plan(requeue_after=pause) if pause else plan

            async def awaited(pending: Awaitable[Plan]) -> Plan:
                return paced(await pending)

            result = check_result(controller.reconcile(checked, key, now), check_writes)
            if isinstance(result, Plan):
                return paced(result)
            self.has_effects = True
            return awaited(result)

        return replace(controller, reconcile=reconcile)

    async def _compare_until_served(self) -> None:
        """Check the declarations against the server's kinds.

        Repeats until all watched kinds are served, because a CRD may be installed after the operator has started.
        """
        pause = _RECHECK_SECONDS_MIN
        pending = {watch.resource for each in self.controllers for watch in each.watches}
        while True:
            try:
                self.served = {each.resource: each for each in (await discover(self._client))[0]}
                for problem in self._declaration_problems():
                    self.report(problem)
                for resource in pending & self.served.keys():
                    await self._compare_paths(resource)
                    pending.remove(resource)
            except ApiError as error:
                _log.info("the declarations could not be compared with the server", extra={"error": str(error)})
            except Exception as error:  # noqa: BLE001 - nothing awaits this task
                _log.exception("the check of the declarations failed", extra={"error": str(error)})
                self.on_failure(self.controllers[0].name, "", error)
                return
            finally:
                self.compared.set()
            if not pending:
                return
            await asyncio.sleep(pause)
            pause = min(2 * pause, _RECHECK_SECONDS_MAX)

    def _declaration_problems(self) -> Iterator[str]:
        for each in self.controllers:
            if not (each.initial or each.ownership or any(watch.wakes for watch in each.watches)):
                yield f"{each.name} never reconciles: none of its watches has `wakes`, such as (Itself(),)"
        written = {writes.resource for each in self.controllers for writes in each.writes}
        for resource in (self.required | written) - self.served.keys():
            for other in self.served:
                if other.group == resource.group and resembles(resource, other) and "/" not in resource.plural:
                    yield f"the server has no {resource}; did you mean {other}?"

    async def _compare_paths(self, resource: Resource) -> None:
        schema = None if is_built_in(resource) else await self._fetch_schema(resource)
        for controller in self.controllers:
            for watch in controller.watches:
                for problem in path_problems(controller, watch, schema) if watch.resource == resource else ():
                    self.report(problem)

    async def _fetch_schema(self, resource: Resource) -> Object | None:
        """Fetch a kind's schema from OpenAPI. Every user may read OpenAPI, but not every user may read the CRD."""
        document = await self._client.call("GET", f"/openapi/v3/apis/{resource.api_version}")
        kind = {"group": resource.group, "version": resource.version, "kind": resource.kind}
        schemas = document.get("components", {}).get("schemas", {}).values()
        return next((each for each in schemas if kind in each.get("x-kubernetes-group-version-kind", ())), None)

    async def _why_unready(self) -> str:
        """Why the operator is not ready; "" if it is.

        A replica that waits for the Lease counts as ready if it could take over. If only the leader were ready, a
        rolling update would never finish.
        """
        if self.election is not None and self.election.last_error:
            return f"the Lease is not available: {self.election.last_error}"
        for resource in self.required:
            failures = source.informer.failures if (source := self.sources.get(resource)) else 0
            if self._listable_at.get(resource) != failures:
                try:
                    await self._client.request("GET", resource.path(self.namespace), params={"limit": "1"})
                except ApiError as error:
                    return f"{resource.group_resource} cannot be listed: {error}"
                self._listable_at[resource] = failures
        is_standby = self.election is not None and not self.election.is_held()
        return "" if self.queues or is_standby else "the watched kinds have not been listed yet"
