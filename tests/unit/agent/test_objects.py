"""Goal: every object that a pod uses is watched, however many have been used before. Method: a client that counts
its requests and keeps them open, like watches."""

from __future__ import annotations

import asyncio
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.referenced_objects import WATCHES_PER_CLIENT, Objects, volume_of
from knarr.agent.volumes import VolumeError
from knarr.client.protocol import Client


class Held:
    """A client whose requests never return."""

    def __init__(self) -> None:
        self.open = 0

    async def request(self, *_: Any, **__: Any) -> Any:
        self.open += 1
        try:
            await asyncio.Event().wait()
        finally:
            self.open -= 1


async def test_no_client_has_more_watches_than_it_has_room_for() -> None:
    clients: list[Held] = []

    def new() -> Client:
        clients.append(Held())
        return cast(Client, clients[-1])

    objects = Objects(new, lambda _uid: None)
    for number in range(3 * WATCHES_PER_CLIENT):
        objects.use(f"old-{number}", "ns", {("ConfigMap", f"old-{number}")})
    for number in range(WATCHES_PER_CLIENT + 1, 3 * WATCHES_PER_CLIENT):
        objects.forget(f"old-{number}")
        objects.use(f"new-{number}", "ns", {("ConfigMap", f"new-{number}")})
    for number in range(2 * WATCHES_PER_CLIENT):
        objects.forget(f"old-{number}")
    for number in range(WATCHES_PER_CLIENT):
        objects.use(f"more-{number}", "ns", {("ConfigMap", f"more-{number}")})
    await asyncio.sleep(0.01)
    assert max(client.open for client in clients) <= WATCHES_PER_CLIENT
    for client in clients:
        client.close = lambda: asyncio.sleep(0)  # type: ignore[attr-defined]
    await objects.close()


async def test_a_deleted_claim_is_mounted_as_long_as_it_is_protected() -> None:
    finalizers = ["kubernetes.io/pvc-protection"]
    metadata = {"uid": "c", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": finalizers}
    claim = {"metadata": metadata, "spec": {"volumeName": "v"}, "status": {"phase": "Bound"}}
    volume = {"spec": {"claimRef": {"uid": "c"}}}
    pod = {"metadata": {"name": "p", "namespace": "d"}, "spec": {"volumes": []}}
    client = AsyncMock(get=AsyncMock(side_effect=[claim, volume, claim]))
    assert await volume_of(client, pod, "c") == volume
    finalizers.clear()
    with pytest.raises(VolumeError, match="being deleted"):
        await volume_of(client, pod, "c")
