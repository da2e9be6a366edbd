"""Goal: the Lease is renewed while the Node exists, whoever else changes it, and a lasting failure is reported.
Method: runs the renewals against an API in memory, on a clock that jumps. test_lease.py has their thread."""

import asyncio
import math
from types import SimpleNamespace
from unittest.mock import AsyncMock

from knarr.agent.node import lease
from knarr.client.errors import ConnectionFailed, ServiceUnavailable
from knarr.client.resources import LEASES

from tests.support.jumping_clock import on_jumping_clock, running
from tests.support.memory_api import MemoryApi
from tests.unit.agent.node.fakes import config_in


@on_jumping_clock
async def test_the_lease_is_created_adopted_and_renewed(tmp_path, monkeypatch):
    api = MemoryApi()
    uids = ["uid"]
    monkeypatch.setattr(lease, "HttpClient", lambda *_, **__: api)
    monkeypatch.setattr(lease, "stretch", float)
    heartbeat = lease.Heartbeat(config_in(tmp_path), lambda: uids[-1])
    heartbeat._progress_at = math.inf

    async def verbs_in(seconds):
        api.changes.clear()
        await asyncio.sleep(seconds)
        return [write.split()[0] for write in api.changes]

    async with running(heartbeat._keep_renewing(SimpleNamespace(connection=None, transport=None))):
        assert api.changes == ["create leases n"]
        assert await verbs_in(25) == ["update"] * 2
        joined = {"ownerReferences": None, "managedFields": [], "annotations": {lease.HOLDER_ADDRESS: "old"}}
        api.change(LEASES, "n", {"metadata": joined}, lease.NAMESPACE)
        assert await verbs_in(6) == ["update"] * 2
        metadata = api.all(LEASES)[0]["metadata"]
        assert (metadata["ownerReferences"][0]["uid"], metadata["annotations"]) == (
            "uid",
            {lease.HOLDER_ADDRESS: "10.0.0.1"},
        )
        assert "managedFields" not in metadata
        async with heartbeat.exclusively():
            assert await verbs_in(20) == []
        assert await verbs_in(1) == ["update"]
        api.errors["update leases"] = [ServiceUnavailable(503, "", "down")] * 12
        assert (await verbs_in(20), heartbeat._problem) == ([], "")
        assert await verbs_in(10) == [] and "could not renew" in heartbeat._problem
        assert (await verbs_in(10), heartbeat._problem) == (["update"], "")
        uids.append("")
        assert await verbs_in(30) == []


@on_jumping_clock
async def test_a_lost_renewal_is_repeated_promptly_once_and_on_a_new_connection(tmp_path, monkeypatch):
    api = MemoryApi()
    monkeypatch.setattr(lease, "HttpClient", lambda *_, **__: api)
    monkeypatch.setattr(api, "close", AsyncMock())
    monkeypatch.setattr(api, "before", AsyncMock(side_effect=ConnectionFailed("the master is lost")))
    heartbeat = lease.Heartbeat(config_in(tmp_path), lambda: "uid")
    heartbeat._progress_at = math.inf

    async with running(heartbeat._keep_renewing(SimpleNamespace(connection=None, transport=None))):
        for seconds, attempts in ((0.1, 1), (0.2, 2), (1.8, 2), (0.2, 3)):
            await asyncio.sleep(seconds)
            assert api.before.await_count == api.close.await_count == attempts
