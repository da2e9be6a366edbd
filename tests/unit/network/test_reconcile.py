"""Goal: changes that come together cost one round. Method: a step that counts, and pauses that pass at once."""

from __future__ import annotations

import asyncio

import pytest
from knarr.kits.tasks import Latch
from knarr.network import reconcile


async def test_changes_during_the_pause_cause_no_further_round(monkeypatch: pytest.MonkeyPatch) -> None:
    changed, rounds, pauses, sleep = Latch(), [], [], asyncio.sleep

    async def pause(seconds: float) -> None:
        pauses.append(seconds)
        changed.set()
        await sleep(0)

    async def step() -> None:
        rounds.append(len(pauses))

    monkeypatch.setattr(asyncio, "sleep", pause)
    monkeypatch.setattr(reconcile, "BUSY_SECONDS", 3600)
    monkeypatch.setattr(reconcile, "CHECK_SECONDS", 3600)
    changed.set()
    running = asyncio.create_task(reconcile.reconcile(step, "", changed, busy_gather_seconds=7))
    for _ in range(20):
        await sleep(0)
    running.cancel()
    assert (rounds, pauses) == ([0, 1], [7])
