"""Keeps one Event for each fault of a route, in the route's namespace, so that its users can read the Event.

Unlike other Events, such an Event states what is true now. It is deleted when the fault is gone, and created again if
it expires while the fault lasts.
"""

import asyncio
import logging
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import groupby, zip_longest
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Object
from knarr.client.resources import EVENTS
from knarr.diagnosis.route_faults import DETAIL_ANNOTATION, Fault
from knarr.ingress.settings import MANAGED_BY, MANAGER, own_object
from knarr.kits import clock
from knarr.kits.objects import name_of, namespace_of
from knarr.kits.system.paths import short_id
from knarr.kits.tasks import Latch
from knarr.kits.text.timestamps import format_time

WRITES_PER_ROUND: Final = 100
PAUSE_SECONDS: Final = 0.5  # between two rounds
RETRY_SECONDS: Final = 60.0  # after a namespace has refused a write, by a quota for example
_SELECTOR: Final = f"{MANAGED_BY}={MANAGER}"
log = logging.getLogger(__name__)


class FaultEvents:
    def __init__(self, client: HttpClient) -> None:
        self._client = client
        self._changed = Latch()
        self._stored = VersionSink(lambda *_: self._changed.set())
        self._wanted: dict[tuple[str, str], tuple[Object, Fault]] | None = None
        self._retry_at: dict[str, float] = {}  # by namespace
        self.informer = Informer(client, EVENTS, self._stored, label_selector=_SELECTOR, paced=True)

    def replace(self, faults: Iterable[tuple[Object, Fault]]) -> None:
        """Set all present faults, each with an ObjectReference to its route."""
        self._wanted = {
            (route["namespace"], f"route.{short_id(route['uid'], *fault)}"): (route, fault) for route, fault in faults
        }
        self._changed.set()

    async def run(self) -> None:
        """Runs until cancelled. The caller runs the informer."""
        await self.informer.synced.wait()
        while True:
            await self._changed.wait(RETRY_SECONDS if self._retry_at else None)
            if self._wanted is not None and await self._write_differences(self._wanted):
                await asyncio.sleep(PAUSE_SECONDS)

    async def _write_differences(self, wanted: dict[tuple[str, str], tuple[Object, Fault]]) -> bool:
        """Write the Events that differ, and return whether there were any.

        The writes go round-robin over the namespaces, so that no namespace delays another.
        """
        self._retry_at = {name: at for name, at in self._retry_at.items() if at > time.monotonic()}
        due = sorted(key for key in wanted.keys() ^ self._stored.versions.keys() if key[0] not in self._retry_at)
        groups = [list(keys)[:WRITES_PER_ROUND] for _, keys in groupby(due, lambda key: key[0])]
        turns = [key for turn in zip_longest(*groups) for key in turn if key]
        for namespace, name in turns[:WRITES_PER_ROUND]:
            if namespace not in self._retry_at:
                await self._write(namespace, name, wanted.get((namespace, name)))
        if due:
            self._changed.set()
        return bool(due)

    async def _write(self, namespace: str, name: str, content: tuple[Object, Fault] | None) -> None:
        try:
            if content:  # An update also creates the Event, and restores a label that somebody has removed.
                await self._client.update(EVENTS, name, _event(name, *content), namespace)
            else:
                with suppress(NotFound):
                    await self._client.delete(EVENTS, name, namespace)
        except ApiError as error:
            self._retry_at[namespace] = time.monotonic() + RETRY_SECONDS
            log.info("event not recorded", extra={"namespace": namespace, "error": error.message})


def _event(name: str, route: Object, fault: Fault) -> Object:
    now = format_time(clock.now())
    event = own_object("Event", name, route["namespace"])
    event["metadata"]["annotations"] = {DETAIL_ANNOTATION: fault.to_detail()}
    return event | {
        "involvedObject": route,
        "type": "Warning",
        "reason": fault.reason,
        "message": fault.to_message(),
        "source": {"component": MANAGER},
        "reportingComponent": MANAGER,
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    }


async def delete_all(client: HttpClient) -> None:
    """Delete all Events of route faults. Raises ApiError."""
    for event in (await client.list(EVENTS, params={"labelSelector": _SELECTOR}))["items"]:
        with suppress(NotFound):
            await client.delete(EVENTS, name_of(event), namespace_of(event))
