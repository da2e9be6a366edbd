"""Goal: an object that is older than the server's history can still be watched. Method: a scripted server, whose
watches from the object's own revision have expired."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from knarr.client.errors import Expired
from knarr.client.protocol import WatchEvent
from knarr.client.resources import PODS
from knarr.client.watch import watch_object


def pod(revision: int, uid: str = "first") -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"resourceVersion": str(revision), "uid": uid}}


class Server:
    wire = asyncio

    def __init__(self, listed: list[dict[str, Any]]) -> None:
        self.listed = listed
        self.watched: list[str] = []

    async def get(self, *_: Any) -> dict[str, Any]:
        return pod(1)

    async def list(self, *_: Any, **__: Any) -> dict[str, Any]:
        return {"metadata": {"resourceVersion": "100"}, "items": self.listed}

    async def watch(self, *_: Any, resource_version: str, **__: Any) -> AsyncIterator[WatchEvent]:
        self.watched.append(resource_version)
        assert len(self.watched) <= 2
        if resource_version == "1":
            raise Expired(410, "Expired", "too old")
        yield WatchEvent("MODIFIED", pod(101))


@pytest.mark.parametrize(
    ("listed", "between"),
    [([pod(1)], []), ([pod(50)], [pod(50)]), ([], [None]), ([pod(50, "second")], [None, pod(50, "second")])],
    ids=["unchanged", "changed", "deleted", "recreated"],
)
async def test_an_expired_watch_continues_from_a_list(listed: list[Any], between: list[Any]) -> None:
    server: Any = Server(listed)
    seen, expected = watch_object(server, PODS, "default", "web"), [pod(1), *between, pod(101)]
    assert [await anext(seen) for _ in expected] == expected
    assert server.watched == ["1", "100"]
