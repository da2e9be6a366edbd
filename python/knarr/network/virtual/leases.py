"""Writes this host's record to its Lease, and reads the records of the other candidates.

Requests always go to the masters' own addresses, not to the API's virtual address.
"""

import asyncio
import itertools
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

from knarr.client import Connection, HttpClient, NotFound
from knarr.client.resources import LEASES
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_micro_time
from knarr.network.virtual.election import LIFETIME_SECONDS
from knarr.network.virtual.record import (
    ANNOTATION,
    API_LABEL,
    API_NAMESPACE,
    API_PREFIX,
    NODE_NAMESPACE,
    Record,
    parse_record,
)

USER_AGENT: Final = "knarr-virtual-address"
HEDGE_SECONDS: Final = 0.25
"""After this time without a response, the next master gets the request too. A dead one closes no connection."""


class Leases(Protocol):
    async def renew(self, record: Record | None, names: Collection[str]) -> dict[str, Record]:
        """Store the record if there is one, then read the named hosts' records. Both need a quorum. Raises ApiError."""

    async def close(self) -> None: ...


class MasterLeases:
    """The Leases for the API's address. A master renews through its own server, to prove that the server works."""

    def __init__(self, name: str, connection: Connection) -> None:
        self._name = name
        self._client = HttpClient(connection, user_agent=USER_AGENT)

    async def renew(self, record: Record | None, names: Collection[str]) -> dict[str, Record]:
        """Returns the records of all masters."""
        if record is not None:
            await self._store(record)
        listed = await self._client.list(LEASES, API_NAMESPACE, label_selector=API_LABEL)
        records = {each["metadata"]["name"].removeprefix(API_PREFIX): parse_record(each) for each in listed["items"]}
        return {name: parsed for name, parsed in records.items() if parsed}

    async def _store(self, record: Record) -> None:
        name = API_PREFIX + self._name
        now = format_micro_time(time.time())
        body = {
            "apiVersion": LEASES.api_version,
            "kind": LEASES.kind,
            "metadata": {"name": name, "labels": {API_LABEL: ""}, "annotations": {ANNOTATION: record.encode()}},
            "spec": {"holderIdentity": self._name, "leaseDurationSeconds": LIFETIME_SECONDS, "renewTime": now},
        }
        try:
            if record.stopped:
                await self._client.delete(LEASES, name, API_NAMESPACE)
            else:
                await self._client.patch(LEASES, name, body, API_NAMESPACE)
        except NotFound:
            if not record.stopped:
                await self._client.create(LEASES, body, API_NAMESPACE)

    async def close(self) -> None:
        await self._client.close()


class NodeLeases:
    """The nodes' own Leases, which no other node may write. The service proxy's user may read them."""

    def __init__(self, name: str, node: Connection, proxy: Connection, masters: Callable[[], Sequence[str]]) -> None:
        self._name, self._connections, self._masters = name, (node, proxy), masters
        self._clients: dict[str, list[HttpClient]] = {}
        self._preferred = ""

    async def renew(self, record: Record | None, names: Collection[str]) -> dict[str, Record]:
        masters = sorted(self._masters(), key=lambda each: each != self._preferred)
        attempts: dict[asyncio.Task[dict[str, Record]], str] = {}
        turns = itertools.cycle(masters)
        self._preferred = ""
        try:
            while True:
                master = next(turns)
                if master not in attempts.values():
                    attempts[asyncio.create_task(self._renew_at(master, record, names))] = master
                done, _ = await asyncio.wait(attempts, timeout=HEDGE_SECONDS, return_when=asyncio.FIRST_COMPLETED)
                for attempt in done:
                    asked = attempts.pop(attempt)
                    if attempt.exception() is None:
                        self._preferred = asked
                        return attempt.result()
                    if not attempts and asked == masters[-1]:
                        attempt.result()
                if done and attempts:
                    await asyncio.sleep(HEDGE_SECONDS)
        finally:
            for attempt in attempts:
                attempt.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
            await self.close(keep=self._preferred)

    async def _renew_at(self, master: str, record: Record | None, names: Collection[str]) -> dict[str, Record]:
        if master not in self._clients:
            direct = (replace(each, servers=(f"https://{master}",), proxy="") for each in self._connections)
            self._clients[master] = [HttpClient(each, user_agent=USER_AGENT) for each in direct]
        writer, reader = self._clients[master]

        async def read(name: str) -> Object:
            with suppress(NotFound):
                return await reader.get(LEASES, name, NODE_NAMESPACE)
            return {}

        if record is not None:
            patch = {"metadata": {"annotations": {ANNOTATION: record.encode()}}}
            await writer.patch(LEASES, self._name, patch, NODE_NAMESPACE)
        leases = await asyncio.gather(*map(read, names))
        return {name: parsed for name, lease in zip(names, leases, strict=True) if (parsed := parse_record(lease))}

    async def close(self, keep: str = "") -> None:
        for master in self._clients.keys() - {keep}:
            for client in self._clients.pop(master):
                await client.close()
