"""Recreates knarr's own state objects with their last content, as soon as they are deleted.

Every master does this for the deletions that it sees. The first master to write wins.
"""

import asyncio
import logging
from typing import Final

from knarr.client.errors import AlreadyExists
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.cluster.pki.rotation_state import NAMESPACE, SECRET
from knarr.kits.tasks import Latch

RECORDS: Final = {SECRET: SECRETS, "knarr-images": CONFIG_MAPS}
log = logging.getLogger(__name__)


class RecordKeeper:
    """Watches one object in kube-system, and recreates the object if it is deleted."""

    def __init__(self, client: HttpClient, resource: Resource, name: str) -> None:
        self._client = client
        self._resource = resource
        self._name = name
        self._lost: dict[str, str] = {}  # The deleted data, until it has been written again.
        self._changed = Latch()
        sink, selector = ObjectSink(self._on_change), f"metadata.name={name}"
        self._informer = Informer(client, resource, sink, namespace=NAMESPACE, field_selector=selector)

    def _on_change(self, event: str, item: Object, _before: Object | None) -> None:
        if event == "DELETED":
            self._lost = self._lost | (item.get("data") or {})
            self._changed.set()

    async def run(self) -> None:
        """Runs until cancelled. Raises ApiError; the next call resumes from the point of failure."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._informer.run())
            while True:
                if lost := self._lost:
                    await self._write(lost)
                    if self._lost is lost:
                        self._lost = {}
                await self._changed.wait()

    async def _write(self, lost: dict[str, str]) -> None:
        body = {"apiVersion": "v1", "kind": self._resource.kind, "metadata": {"name": self._name}, "data": lost}
        try:
            await self._client.create(self._resource, body, NAMESPACE)
        except AlreadyExists:  # Merge the data, because whoever recreated the record may know only a part of it.
            current = await self._client.get(self._resource, self._name, NAMESPACE)
            data = lost | (current.get("data") or {})
            if data == current.get("data"):
                return
            await self._client.update(self._resource, self._name, current | {"data": data}, NAMESPACE)
        name = f"{self._resource.plural}/{NAMESPACE}/{self._name}"
        log.warning("created a deleted object again", extra={"object": name})
