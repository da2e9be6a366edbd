"""Feeds API objects to one network task. An object that cannot be used gets an Event and affects no other object."""

from __future__ import annotations

import logging
from collections.abc import Callable

from knarr.client import Client, Informer, Resource
from knarr.client.events import Event
from knarr.client.informer import ObjectSink
from knarr.kits.tasks import Latch, describe_error
from knarr.network.services import Key, Object
from knarr.network.values import Warn

log = logging.getLogger("knarr.network")

NAMESPACES = Resource("", "v1", "namespaces", "Namespace", namespaced=False)
REASON = "NetworkConfigIgnored"
WARNINGS_PER_EVENT = 3

Record = Callable[[Event], None]


class Watch:
    """One watched resource. Its informer keeps its position, so a restarted task goes on where it failed.

    put: takes a new or changed object, and returns False if nothing relevant has changed. changed: set otherwise.
    keep: selects the fields to store.
    """

    def __init__(
        self,
        client: Client,
        resource: Resource,
        record: Record,
        changed: Latch,
        put: Callable[[Object, Warn], object],
        remove: Callable[[Key], object],
        keep: Callable[[Object], Object] | None = None,
    ) -> None:
        self._record, self._changed, self._put, self._remove = record, changed, put, remove
        self._warnings: dict[Key, list[str]] = {}
        self._conflicts: dict[Key, str] = {}
        self.sink = ObjectSink(self._handle, keep=keep)
        self.informer = Informer(client, resource, self.sink)

    def report_conflicts(self, conflicts: dict[Key, str]) -> None:
        """Takes all current problems that depend on more than one object, and records the new ones."""
        for key, message in conflicts.items():
            if self._conflicts.get(key) != message and key in self.sink.objects:
                self._warn(self.sink.objects[key], message)
        self._conflicts = conflicts

    def _handle(self, event: str, item: Object, _before: Object | None) -> None:
        key = (item["metadata"].get("namespace", ""), item["metadata"]["name"])
        warnings: list[str] = []
        try:
            result = self._remove(key) if event == "DELETED" else self._put(item, warnings.append)
        except Exception as error:
            log.exception("could not read an object: kind=%s key=%s", self.informer.resource.kind, key)
            warnings, result = [f"this version is ignored: {describe_error(error)}"], None
        before = self._warnings.pop(key, None)
        if warnings := warnings[:WARNINGS_PER_EVENT]:
            self._warnings[key] = warnings
            if warnings != before:
                self._warn(item, "; ".join(warnings))
        if result is not False:
            self._changed.set()

    def _warn(self, item: Object, message: str) -> None:
        resource, meta = self.informer.resource, item["metadata"]
        reference = {"apiVersion": resource.api_version, "kind": resource.kind}
        reference |= {field: meta[field] for field in ("namespace", "name", "uid") if field in meta}
        self._record(Event(reference, REASON, message, "Warning"))
