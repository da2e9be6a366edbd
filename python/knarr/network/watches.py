"""Feeds API objects to one network task. An object that cannot be used gets an Event and affects no other object."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from knarr.client import Client, Informer, Resource
from knarr.client.events import Event
from knarr.client.informer import VersionSink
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
    The other arguments are the informer's. The objects are not stored: `put` keeps what it needs.
    """

    def __init__(
        self,
        client: Client,
        resource: Resource,
        record: Record,
        changed: Latch,
        put: Callable[[Object, Warn], object],
        remove: Callable[[Key], object],
        *,
        namespace: str = "",
        label_selector: str = "",
        field_selector: str = "",
        changed_fields: Sequence[str] = (),
    ) -> None:
        self._record, self._changed, self._put, self._remove = record, changed, put, remove
        self._warnings: dict[Key, list[str]] = {}
        self._conflicts: dict[Key, str] = {}
        self.sink = VersionSink(self._handle)
        self.informer = Informer(
            client,
            resource,
            self.sink,
            namespace=namespace,
            label_selector=label_selector,
            field_selector=field_selector,
            changed_fields=changed_fields,
        )

    def report_conflicts(self, conflicts: dict[Key, str]) -> None:
        """Takes all current problems that depend on more than one object, and records the new ones."""
        for key, message in conflicts.items():
            if self._conflicts.get(key) != message and key in self.sink.versions:
                self._warn(key, message)
        self._conflicts = conflicts

    def _handle(self, key: Key, item: Object | None) -> None:
        warnings: list[str] = []
        try:
            result = self._remove(key) if item is None else self._put(item, warnings.append)
        except Exception as error:
            log.exception("could not read an object: kind=%s key=%s", self.informer.resource.kind, key)
            warnings, result = [f"this version is ignored: {describe_error(error)}"], None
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
