"""The steps `fill` and `change`. They send the requests that workloads.py plans, each when it is due."""

import asyncio
import time
from collections.abc import Callable, Iterable
from itertools import takewhile
from typing import Final
from uuid import uuid4

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls
from knarr.load import workloads
from knarr.load.placement import with_run_label
from knarr.load.pod_startup import StartupTracker
from knarr.load.progress import Progress, ProgressBoard
from knarr.load.slo import CallKind
from knarr.load.workloads import Change, Layout, Request

_CONCURRENCY_MAX: Final = 256  # as for the other steps
_STALL_SECONDS_MAX: Final = 120.0  # the longest time in which no pod of a `fill` starts
_POLL_SECONDS: Final = 0.1

RecordRequest = Callable[[CallKind, float, float, ApiError | None], None]
"""Gets a request's kind, when it was due, how long it took, and its error. It may raise Refusal."""


class WorkloadSteps:
    def __init__(
        self, client: HttpClient, run: str, board: ProgressBoard, starts: StartupTracker, record: RecordRequest
    ) -> None:
        self.layout = Layout([], 0)
        self._client = client
        self._run = run
        self._board = board
        self._starts = starts
        self._record = record

    async def fill(self, layout: Layout, rate: float) -> tuple[Progress, int]:
        """Create the workloads, and wait for their pods. Also returns how many pods have not started."""
        self.layout, started_before = layout, self._starts.counts["started"]
        progress = await self._send_all("fill with workloads", list(workloads.creations(layout, rate)))
        deadline = Deadline(_STALL_SECONDS_MAX)
        with self._board.showing(Progress("start their pods", layout.pods)) as pods:
            async for _ in Polls(deadline, _POLL_SECONDS):
                pods.done = self._starts.counts["started"] - started_before
                if pods.done >= pods.total:
                    break
                deadline.progress(pods.done)
        return progress, max(0, pods.total - pods.done)

    async def change(self, rate: float, duration: float) -> Progress:
        """Change the workloads, so that `rate` pods start each second."""
        changes = workloads.changes(self.layout, rate, f"run-{uuid4().hex[:4]}")
        return await self._send_all("change workloads", list(takewhile(lambda each: each.due < duration, changes)))

    async def _send_all(self, what: str, changes: list[Change]) -> Progress:
        seconds = changes[-1].due
        with self._board.showing(
            Progress(what, len(changes), rate=len(changes) / seconds if seconds else None)
        ) as shown:
            try:
                await self._send_when_due(changes, shown)
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
        return shown

    async def _send_when_due(self, changes: Iterable[Change], progress: Progress) -> None:
        slots = asyncio.Semaphore(_CONCURRENCY_MAX)
        async with asyncio.TaskGroup() as tasks:
            for change in changes:
                due = progress.began + change.due
                await asyncio.sleep(due - time.monotonic())
                await slots.acquire()
                progress.done += 1
                progress.lag = max(0.0, time.monotonic() - due)
                tasks.create_task(self._make(change, due, progress)).add_done_callback(lambda _: slots.release())

    async def _make(self, change: Change, due: float, progress: Progress) -> None:
        workload = f"{change.requests[-1].namespace}/{change.requests[-1].name}"
        # The first pod may start before the response arrives, so announce the pods first.
        self._starts.expect_pods(workload, due, change.pods_at_once, change.pods_later)
        is_made = False
        try:
            is_made = await self._send_in_turn(change.requests, due)
        finally:
            if not is_made:
                progress.failed += 1
                self._starts.forget_expected_pods(workload)

    async def _send_in_turn(self, requests: Iterable[Request], due: float) -> bool:
        """Each further request is due when the one before it ends. Returns False at the first failure."""
        for request in requests:
            error = None
            try:
                await self._send(request)
            except ApiError as raised:
                error = raised
            ended = time.monotonic()
            resource = "/".join(filter(None, (request.resource.plural, request.subresource)))
            self._record(CallKind(request.verb, resource), due, ended - due, error)
            if error is not None:
                return False
            due = ended
        return True

    async def _send(self, request: Request) -> None:
        verb, resource, namespace, name, body, subresource = request
        if verb == "create":
            await self._client.create(resource, with_run_label(body, self._run, hollow=True), namespace)
        else:
            await self._client.patch(resource, name, body, namespace, type="merge", subresource=subresource)
