"""Goal: a busy agent keeps its Lease, and a stuck one does not. Method: the test blocks the event loop."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent.node import lease
from knarr.client import Connection

from tests.cluster.agent.node import config_for
from tests.support.polling import eventually, until


async def test_the_lease_is_renewed_beside_a_blocked_loop_until_the_grace_period_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for name, seconds in (("RETRY_SECONDS", 0.01), ("STALL_SECONDS", 3600)):
        monkeypatch.setattr(lease, name, seconds)
    monkeypatch.setattr(lease.Heartbeat, "_next_pause", lambda *_: 0.01)
    monkeypatch.setattr(lease.HttpClient, "call", calls := AsyncMock(return_value={"metadata": {}}))
    heartbeat = lease.Heartbeat(config_for(tmp_path), lambda: "uid")
    task = asyncio.create_task(heartbeat.run(lease.HttpClient(Connection(("http://127.0.0.1:1",)))))
    await asyncio.sleep(0)
    try:
        eventually(lambda: calls.await_count > 5)
        monkeypatch.setattr(lease, "STALL_SECONDS", 0.2)
        eventually(lambda: "makes no progress" in caplog.text)
        renewals, warnings = calls.await_count, len(caplog.records)
        eventually(lambda: len(caplog.records) > warnings + 2)
        assert calls.await_count == renewals
        await until(lambda: calls.await_count > renewals)
        async with heartbeat.exclusively():  # as while the agent looks for a copy of its host
            renewals = calls.await_count
            await asyncio.sleep(0.1)
            assert calls.await_count == renewals
    finally:
        task.cancel()
        await asyncio.wait((task,))
