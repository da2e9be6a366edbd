"""Records Events. Similar events are counted and combined, and objects with too many events are throttled, as by
client-go's correlator.

Each event goes through three steps, per source and object. First, a token bucket allows 25 events at once, then one
in 5 minutes. Second, if more than 10 events within 10 minutes differ only in their message, they become one event
"(combined from similar events): ...". Third, a repeated event only increments the counter of the first one, with a
patch. Source: client-go `tools/record/events_cache.go`.
"""

import asyncio
import time
from collections import OrderedDict
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, NamedTuple

from knarr.client.errors import NotFound
from knarr.client.http import PATCH_TYPES, HttpClient, Step, Written
from knarr.client.protocol import Object
from knarr.client.resources import EVENTS
from knarr.kits import clock
from knarr.kits.log_format import library_logger
from knarr.kits.text.timestamps import format_time

_log = library_logger(__name__)

_BURST: Final = 25
_REFILL_SECONDS: Final = 300.0  # seconds until one more event is allowed
_SIMILAR_MAX: Final = 10
_SIMILAR_WINDOW_SECONDS: Final = 600.0
_CACHE_ENTRIES_MAX: Final = 4096  # entries of each table
_PENDING_MAX: Final = 1000  # unsent events; on overflow, the newest event of the busiest namespace is dropped
_COMBINED: Final = "(combined from similar events): "
_MESSAGE_MAX: Final = 1024  # characters, the API's bound


@dataclass(frozen=True, slots=True)
class Event:
    """An event about the ObjectReference `regarding`. In a plan, the message may contain `{name}` or `{error}`. These
    placeholders are filled in after the write that the event belongs to."""

    regarding: Object
    reason: str
    message: str
    type: Literal["Normal", "Warning"] = "Normal"


class _SentEvent(NamedTuple):
    name: str
    times: int


class _PendingEvent(NamedTuple):
    """Equal events that are sent as one."""

    event: Event
    times: int
    first_at: str
    last_at: str


class Correlator:
    """Throttles and combines events. It reads no clock: callers pass monotonic seconds."""

    def __init__(self) -> None:
        self._buckets: OrderedDict[Any, tuple[float, float]] = OrderedDict()
        self._similar: OrderedDict[Any, tuple[float, set[str]]] = OrderedDict()

    def correlate(self, event: Event, now: float) -> tuple[tuple[str, ...], str] | None:
        """Returns the key under which equal events are counted, and the message to send. None means drop the event."""
        ref = event.regarding
        subject = (ref.get("kind", ""), ref.get("namespace", ""), ref["name"], ref.get("uid", ""))
        message = event.message[:_MESSAGE_MAX]
        kind = (*subject, event.type, event.reason)
        last, messages = self._similar.get(kind, (now, set()))
        if now - last > _SIMILAR_WINDOW_SECONDS:
            messages = set()
        if len(messages) < _SIMILAR_MAX:
            messages.add(message)
        _put_lru(self._similar, kind, (now, messages))
        tokens, at = self._buckets.get(subject, (float(_BURST), now))
        tokens = min(float(_BURST), tokens + (now - at) / _REFILL_SECONDS)
        _put_lru(self._buckets, subject, (tokens - 1 if tokens >= 1 else tokens, now))
        if tokens < 1:
            return None
        if len(messages) >= _SIMILAR_MAX:
            return kind, (_COMBINED + message)[:_MESSAGE_MAX]
        return (*kind, ref.get("fieldPath", ""), message), message


class Recorder:
    """Sends the events of one component without blocking it. Pending events are sent concurrently. Equal events are
    merged into one request with a count. host: the node that the component runs on."""

    def __init__(self, client: HttpClient, component: str, host: str = "") -> None:
        self._client = client
        self._source = {"component": component, "host": host} if host else {"component": component}
        self._correlator = Correlator()
        self._sent: OrderedDict[tuple[str, ...], _SentEvent] = OrderedDict()
        self._name_counter = 0  # distinguishes the names of events that are created in the same nanosecond
        self._pending: dict[str, dict[tuple[str, ...], _PendingEvent]] = {}  # by namespace
        self._pending_count = 0
        self._wakeup = asyncio.Event()
        self.dropped = 0

    def record(self, event: Event) -> None:
        correlated = self._correlator.correlate(event, time.monotonic())
        if correlated is None:
            self.dropped += 1
            return
        key, message = correlated
        now = format_time(clock.now())
        due = self._pending.setdefault(event.regarding.get("namespace", ""), {})
        before = due.get(key)
        first, times = (before.first_at, before.times) if before is not None else (now, 0)
        due[key] = _PendingEvent(replace(event, message=message), times + 1, first, now)
        self._pending_count += before is None
        if self._pending_count > _PENDING_MAX:
            namespace, longest = max(self._pending.items(), key=lambda item: len(item[1]))
            self.dropped += longest.popitem()[1].times
            self._pending_count -= 1
            if not longest:
                del self._pending[namespace]
        self._wakeup.set()

    async def run(self) -> None:
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            await self.flush()

    async def flush(self) -> None:
        """Send the waiting events now."""
        due = {key: each for group in sorted(self._pending.values(), key=len) for key, each in group.items()}
        self._pending, self._pending_count = {}, 0
        expired = await self._send(due)
        if expired:  # An Event expires an hour after its last update. Send these again to create new Events.
            await self._send(expired)

    async def _send(self, due: dict[tuple[str, ...], _PendingEvent]) -> dict[tuple[str, ...], _PendingEvent]:
        """Send events. Returns those whose Event object no longer exists."""
        sent = [self._sent.get(key) for key in due]
        outcomes = await self._client.execute(list(map(self._build_request, due.values(), sent, strict=True)))
        expired: dict[tuple[str, ...], _PendingEvent] = {}
        for (key, each), known, outcome in zip(due.items(), sent, outcomes, strict=True):
            if isinstance(outcome, Written):
                _put_lru(self._sent, key, _SentEvent(outcome.name, (known.times if known else 0) + each.times))
            elif isinstance(outcome, NotFound) and known is not None:
                self._sent.pop(key, None)
                expired[key] = each
            elif outcome is not None:  # None: the event's namespace is being deleted
                self.dropped += each.times
                _log.info("event not recorded", extra={"reason": each.event.reason, "error": str(outcome)})
        return expired

    def _build_request(self, due: _PendingEvent, known: _SentEvent | None) -> Step:
        event, times, first, last = due
        namespace = event.regarding.get("namespace") or "default"
        if known is not None:
            patch = {"count": known.times + times, "lastTimestamp": last, "message": event.message}
            return 0, "PATCH", EVENTS.path(namespace, known.name), patch, PATCH_TYPES["merge"], "", ""
        self._name_counter += 1
        body: Object = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {
                "name": f"{event.regarding['name']}.{time.time_ns() + self._name_counter:x}",
                "namespace": namespace,
            },
            "involvedObject": event.regarding,
            "reason": event.reason,
            "message": event.message,
            "type": event.type,
            "source": self._source,
            "reportingComponent": self._source["component"],
            "firstTimestamp": first,
            "lastTimestamp": last,
            "count": times,
        }
        if "host" in self._source:
            body["reportingInstance"] = self._source["host"]
        return 0, "POST", EVENTS.path(namespace), body, "application/json", "", ""


def _put_lru(table: OrderedDict[Any, Any], key: Any, value: Any) -> None:
    table[key] = value
    table.move_to_end(key)
    if len(table) > _CACHE_ENTRIES_MAX:
        table.popitem(last=False)
