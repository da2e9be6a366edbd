"""Follows the log of one run of a container: waits for its start, and resumes without a lost or repeated line.

The end of a stream proves nothing, because Kubernetes also ends it normally when a node's connection breaks. The log is
complete only after a final read. That read must begin after the pod's status shows that the run has ended.

Source: kubelet `validateContainerLogStatus` in `pkg/kubelet/kubelet_pods.go`, and cri-client `pkg/logs/logs.go`.
"""

import math
import time
import warnings
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Final, cast

from knarr.client.containers.log_position import LogPosition, stamp_of, without_stamp
from knarr.client.dead_ends import container_status, why_cannot_start
from knarr.client.errors import ApiError, BadRequest, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.log_search import LogNotice
from knarr.client.outages import RETRY_SECONDS, Outage, is_outage, retry_read
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.client.watch import watch_object
from knarr.client.workloads import container_named
from knarr.conventions.loaded_images import COPY_PENDING
from knarr.kits.objects import at, has_ended, is_terminating

#: How long the pod's status may take to show that a container has exited.
_STATUS_SECONDS: Final = 5.0
#: The waiting reasons of a container that is starting normally. Any other reason is a failure, such as a missing image.
_STARTING: Final = (None, "ContainerCreating", "PodInitializing", COPY_PENDING)
#: A marker for a run that the node has replaced, although the status does not say so yet.
_REPLACED: Final = "replaced"


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRequest:
    """The options of `kubectl logs`."""

    container: str
    tail: int | None = None
    since: float | None = None  # seconds ago
    previous: bool = False
    timestamps: bool = False

    def params(self, *, follow: bool) -> dict[str, str]:
        given = {
            "container": self.container,
            "follow": "true" if follow else "",
            "tailLines": "" if self.tail is None else str(self.tail),
            "sinceSeconds": "" if self.since is None else str(max(1, int(self.since))),
            "previous": "true" if self.previous else "",
            "timestamps": "true" if self.timestamps else "",
        }
        return {key: value for key, value in given.items() if value}


class LogFollower:
    """One followed log. Timestamps are always requested, and stripped unless the caller asked for them."""

    def __init__(self, http: HttpClient, pod: Object, request: LogRequest) -> None:
        self._http = http
        self._pod = pod  # the last known state
        self._namespace: str = pod["metadata"]["namespace"]
        self._name: str = pod["metadata"]["name"]
        self._request = request
        self._called_at = time.monotonic()
        self._tail = None if request.tail is None else int(request.tail)  # None once the tail has been applied
        self._run = ""  # the id of the followed container
        self._position = LogPosition()
        self._outage = Outage(http.wire)
        self._unfinished = b""  # what the last response had after its last newline
        self._was_closed = False  # whether the node ended the last followed stream normally
        self._is_deleted = False

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield whole lines, several at a time. Only the very last one may lack its newline. Raises ApiError."""
        if container_named(self._pod, self._request.container) is None:
            raise BadRequest(
                400, "BadRequest", f"container {self._request.container} is not valid for pod {self._name}"
            )
        if not self._request.previous and self._is_starting():
            self._tail = None  # The container has not started, so all lines will be new, and the tail does not apply.
            await self._wait_until(lambda: not self._is_starting(), math.inf)
        self._is_deleted |= is_terminating(self._pod) and bool(self._why_cannot_start())
        while not self._is_deleted:
            self._run = self._run or (self._previous_run() if self._request.previous else self._current_run())
            try:
                async with aclosing(self._attempt()) as chunks:
                    async for chunk in chunks:
                        yield chunk
            except ApiError as error:
                is_removed = isinstance(error, NotFound | BadRequest)
                if is_removed and self._was_closed and self._has_run_ended():
                    break
                explained = self._with_cause(error)
                if not self._may_recover(error):
                    raise explained from None
                await self._outage.pause(explained)
                await self._refresh()
                continue
            if self._has_run_ended():
                break
            self._outage.note_progress()
            await self._wait_until(self._has_run_ended, _STATUS_SECONDS if self._was_closed else 0)
        if self._is_deleted and not self._was_closed:
            message = f"pod {self._namespace}/{self._name} was deleted before its log was read to the end"
            raise NotFound(404, "NotFound", message, {"kind": "pods", "name": self._name})
        if self._unfinished:
            yield self._format([self._unfinished])

    def _may_recover(self, error: ApiError) -> bool:
        """Whether a retry may work.

        A node rejects requests while it restarts, while it rotates the log, and until a container can start.
        """
        if isinstance(error, NotFound | BadRequest):
            return bool(self._run) or not (self._has_run_ended() or self._why_cannot_start())
        return is_outage(error)

    def _with_cause(self, error: ApiError) -> ApiError:
        """Add the cause from the pod's status to an error. The node only says that a container is waiting to start."""
        if not isinstance(error, BadRequest) or self._run or self._request.previous:
            return error
        cause = self._why_cannot_start() or at(self._status(), "state", "waiting", "message")
        return BadRequest(error.code, error.reason, f"{error.message}: {cause}", error.details) if cause else error

    # ---- reading ----

    async def _attempt(self) -> AsyncGenerator[bytes]:
        """Read the missing lines, and then follow the log unless the run has ended."""
        if self._tail is not None:
            yield await self._read_tail(self._tail)
            self._tail = None
            if self._has_run_ended():
                return
        if self._position.is_set:
            async for chunk in self._catch_up():
                yield chunk
        if self._has_run_ended() and self._position.is_set:
            return
        async for chunk in self._read_new(previous=self._is_previous(), follow=not self._has_run_ended()):
            yield chunk

    async def _catch_up(self) -> AsyncGenerator[bytes]:
        """Read from the position to the current end of the log.

        The pod's status can lag, so it may not tell whether the followed run is the current or the previous one. This
        searches both logs for the last line that was read.
        """
        expected = self._is_previous()
        has_newer = False
        for previous in (expected, not expected):
            try:
                async for chunk in self._read_new(previous=previous, follow=False):
                    yield chunk
            except BadRequest, NotFound:
                if previous == expected:
                    raise
                break
            if not self._position.is_replaying:
                if previous != expected:
                    self._run = _REPLACED if previous else self._current_run()
                return
            has_newer |= previous == expected and self._position.has_newer
        if has_newer or not self._was_closed:
            where = f"container {self._request.container} of pod {self._namespace}/{self._name}"
            notice = LogNotice("LogRemoved", f"lines of {where} may be missing: the node no longer serves them")
            warnings.warn_explicit(notice, LogNotice, __file__, 0)
        self._position.forget_line()

    async def _read_new(self, *, previous: bool, follow: bool) -> AsyncGenerator[bytes]:
        """Send one request, and yield the lines after the position."""
        params = self._params(previous=previous, follow=follow)
        if since := self._position.begin_response():
            params.pop("sinceSeconds", None)
            params["sinceTime"] = since
        self._was_closed &= not follow
        unfinished = bytearray()
        async with aclosing(self._stream(params)) as chunks:
            async for chunk in chunks:
                unfinished += chunk
                if b"\n" not in chunk:
                    continue
                *lines, rest = bytes(unfinished).split(b"\n")
                unfinished = bytearray(rest)
                if new := [*filter(self._position.advance, lines)]:
                    self._outage.note_progress()
                    self._unfinished = b""
                    yield self._format([*new, b""])
                if follow and self._position.is_replaying and self._position.has_newer:
                    return  # The response is from another log file. `_catch_up` looks for the right one.
        self._was_closed |= follow
        if not self._position.is_replaying and stamp_of(bytes(unfinished[:40])):
            self._unfinished = bytes(unfinished)

    async def _read_tail(self, count: int) -> bytes:
        """Read the last `count` lines.

        The server counts each part of a long line as a line, and the position needs all lines with the last timestamp.
        So this asks for a longer tail until it has `count` whole lines, and all lines with that timestamp.
        """
        params = self._params(previous=self._is_previous(), follow=False)
        records = count + 1
        size = 0
        while True:
            text = b"".join([chunk async for chunk in self._stream(params | {"tailLines": str(records)})])
            *lines, unfinished = text.split(b"\n")
            if len(text) <= size or (len(lines) > count and stamp_of(lines[0]) != stamp_of(lines[-1])):
                break
            records *= 4
            size = len(text)
        for line in lines:
            self._position.advance(line)
        wanted = [*lines, unfinished][-(count + (not unfinished)) :] if count else [b""]
        self._unfinished = wanted.pop()
        return self._format([*wanted, b""])

    def _params(self, *, previous: bool, follow: bool) -> dict[str, str]:
        since = self._request.since
        if since is not None:
            since += round(time.monotonic() - self._called_at)
        request = LogRequest(container=self._request.container, since=since, previous=previous, timestamps=True)
        return request.params(follow=follow)

    def _stream(self, params: dict[str, str]) -> AsyncGenerator[bytes]:
        path = PODS.path(self._namespace, self._name, "log")
        chunks = self._http.stream(path, params=params, accept="*/*", on_open=self._outage.note_open)
        return cast("AsyncGenerator[bytes]", chunks)

    def _format(self, lines: list[bytes]) -> bytes:
        return b"\n".join(lines if self._request.timestamps else map(without_stamp, lines))

    # ---- the pod's status ----

    def _status(self) -> Object:
        return container_status(self._pod, self._request.container)

    def _why_cannot_start(self) -> str:
        return why_cannot_start(self._pod, self._request.container)

    def _previous_run(self) -> str:
        return at(self._status(), "lastState", "terminated", "containerID") or ""

    def _current_run(self) -> str:
        """The container whose log the node serves. During a back-off, that is the container that has exited."""
        status = self._status()
        if at(status, "state", "running") is not None:
            return status.get("containerID") or ""
        return at(status, "state", "terminated", "containerID") or self._previous_run()

    def _is_previous(self) -> bool:
        return self._request.previous or self._run not in ("", self._current_run())

    def _is_starting(self) -> bool:
        state = self._status().get("state") or {}
        has_started = "running" in state or "terminated" in state or self._previous_run()
        return not has_started and not self._why_cannot_start() and at(state, "waiting", "reason") in _STARTING

    def _has_run_ended(self) -> bool:
        state = self._status().get("state") or {}
        is_backing_off = "waiting" in state and bool(self._run)
        return self._is_previous() or "terminated" in state or is_backing_off or has_ended(self._pod)

    def _update(self, pod: Object | None) -> None:
        if pod is None or pod["metadata"]["uid"] != self._pod["metadata"]["uid"]:
            self._is_deleted = True
        else:
            self._pod = pod

    async def _refresh(self) -> None:
        try:
            self._update(await retry_read(self._http.wire, partial(self._http.get, PODS, self._name, self._namespace)))
        except NotFound:
            self._update(None)

    async def _wait_until(self, is_reached: Callable[[], bool], seconds: float) -> None:
        """Wait until `is_reached()` is true, the pod is deleted, or the time is up."""
        end = time.monotonic() + seconds
        try:
            async with aclosing(watch_object(self._http, PODS, self._namespace, self._name, seconds)) as states:
                async for pod in states:
                    self._update(pod)
                    if self._is_deleted or is_reached():
                        return
        except Forbidden:  # Reading logs does not need the right to watch pods.
            while not self._is_deleted and not is_reached() and time.monotonic() < end:
                await self._http.wire.sleep(RETRY_SECONDS)
                await self._refresh()
