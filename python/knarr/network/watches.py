"""Feeds API objects to one network task. An object that cannot be used gets an Event and affects no other object."""

import logging
import marshal
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import Any

from knarr.client import Client, Informer, Resource
from knarr.client.events import Event
from knarr.client.informer import VersionSink
from knarr.kits.objects import Object
from knarr.kits.tasks import Latch, describe_error
from knarr.network.copy_limits import CopyLimit
from knarr.network.pacing import Pacer, ResumeTimer, run_cooperatively
from knarr.network.services import Key
from knarr.network.values import Warn

log = logging.getLogger("knarr.network")

REASON = "NetworkConfigIgnored"
TOO_LARGE = "it gets or allows no traffic until it changes: its namespace has too much data of this kind for the node"
WARNINGS_PER_EVENT = 3
REJECTED_SECONDS_MAX = 10.0
"""How long a watch may be rejected before it counts as lost. A restarted master may reject it briefly."""

RecordEvent = Callable[[Event], None]


def pod_warning(pod: Object, reason: str, message: str) -> Event:
    names = {field: pod["metadata"][field] for field in ("namespace", "name", "uid")}
    return Event({"apiVersion": "v1", "kind": "Pod", **names}, reason, message, "Warning")


class Watch:
    """Passes a resource's objects to `put` without storing them. A restarted task resumes where it failed."""

    def __init__(
        self,
        client: Client,
        resource: Resource,
        record: RecordEvent,
        changed: Latch,  # set after each call of `put` or `remove` that does not return False
        put: Callable[[Object, Warn], object],
        remove: Callable[[Key], object],
        *,
        pacer: Pacer | None = None,  # delays the objects of a namespace that has used up its time budget
        limit: CopyLimit | None = None,
        **selection: Any,  # the informer's namespace, selectors, changed_fields and differences
    ) -> None:
        self._limit = limit
        self._pacer = pacer or Pacer()
        self._resume_timer = ResumeTimer(self._pacer, self._resume)
        self._delayed: dict[str, OrderedDict[Key, bytes]] = {}
        self._first_rejection: tuple[float, int] | None = None
        self._is_lost = False
        self._record = record
        self._changed = changed
        self._put = put
        self._remove = remove
        self._warnings: dict[Key, list[str]] = {}
        self._conflicts: dict[Key, str] = {}
        self.handlers: list[Callable[[Key, Object | None], None]] = [
            self._handle if pacer is None else self._handle_or_delay
        ]
        """Each handler gets every change. Other parts can add one before the informer runs, and so need no watch."""
        self.sink = VersionSink(self._dispatch)
        self.informer = Informer(client, resource, self.sink, on_error_change=changed.set, paced=True, **selection)

    async def wait_listed(self) -> None:
        """Wait until all objects of the first list have been passed to `put`."""
        await self.informer.synced.wait()
        await run_cooperatively(self._handle_delayed())

    def has_handled(self, key: Key, resource_version: str) -> bool:
        """Whether this version of an object, or a later one, has been passed to `put`."""
        known = None if key in self._delayed.get(key[0], ()) else self.sink.versions.get(key)
        return known is not None and int(known.resource_version) >= int(resource_version)

    def is_lost(self) -> bool:
        """Whether the server keeps rejecting the watch, so that objects change unnoticed. Call it regularly.

        An outage of all masters or of the store does not count, because objects cannot change then.
        """
        error = self.informer.error
        failures = self.informer.failures
        if error is None or not HTTPStatus.BAD_REQUEST <= error.code < HTTPStatus.INTERNAL_SERVER_ERROR:
            self._first_rejection = None
            self._is_lost &= error is not None
        else:
            since, count = self._first_rejection = self._first_rejection or (time.monotonic(), failures)
            self._is_lost |= failures > count and time.monotonic() - since >= REJECTED_SECONDS_MAX
        return self._is_lost

    def report_conflicts(self, conflicts: dict[Key, str]) -> None:
        """Record an Event for each new conflict. `conflicts` must hold all current conflicts."""
        for key, message in conflicts.items():
            if self._conflicts.get(key) != message and key in self.sink.versions:
                self._warn(key, message)
        self._conflicts = conflicts

    def _dispatch(self, key: Key, item: Object | None) -> None:
        for handler in reversed(self.handlers):  # This watch's own handler is last, because it may change the object.
            handler(key, item)

    def _handle_or_delay(self, key: Key, item: Object | None) -> None:
        namespace = key[0]
        if namespace not in self._delayed:
            if not self._pacer.delay(namespace):
                with self._pacer.charging(namespace):
                    self._handle(key, item)
                return
            self._delayed[namespace] = OrderedDict()
            self._resume_timer.set(self._delayed)
        self._delayed[namespace][key] = marshal.dumps(item)  # Serialized, the object takes a tenth of the memory.
        if item is None:  # Queue a deletion last, after any object that replaces the deleted one.
            self._delayed[namespace].move_to_end(key)

    def _resume(self) -> None:
        for namespace in list(self._delayed):
            while namespace in self._delayed and not self._pacer.delay(namespace):
                with self._pacer.charging(namespace):
                    self._handle_next(namespace)
        self._resume_timer.set(self._delayed)

    def _handle_delayed(self) -> Iterator[None]:
        for namespace in [key[0] for queue in self._delayed.values() for key in queue]:
            if namespace in self._delayed:
                self._handle_next(namespace)
                yield

    def _handle_next(self, namespace: str) -> None:
        key, item = self._delayed[namespace].popitem(last=False)
        if not self._delayed[namespace]:
            del self._delayed[namespace]
        self._handle(key, marshal.loads(item))

    def _handle(self, key: Key, item: Object | None) -> None:
        warnings: list[str] = []
        try:
            kept = item
            if self._limit is not None and not self._limit.admit(key, item) and item is not None:
                kept = self._limit.fallback(item)
                warnings.append(TOO_LARGE)
            result = self._remove(key) if kept is None else self._put(kept, warnings.append)
        except Exception as error:
            log.exception("could not read an object: kind=%s key=%s", self.informer.resource.kind, key)
            warnings = [f"this version is ignored: {describe_error(error)}"]
            result = None
        before = self._warnings.pop(key, None)
        if item is not None and (warnings := warnings[:WARNINGS_PER_EVENT]):
            self._warnings[key] = warnings
            if warnings != before:
                self._warn(key, "; ".join(warnings))
        if result is not False:
            self._changed.set()

    def _warn(self, key: Key, message: str) -> None:
        resource = self.informer.resource
        reference = {"apiVersion": resource.api_version, "kind": resource.kind}
        reference |= {"namespace": key[0]} if key[0] else {}
        reference |= {"name": key[1], "uid": self.sink.versions[key].uid}
        self._record(Event(reference, REASON, message, "Warning"))
