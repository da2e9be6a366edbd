"""Goal: load and pauses extend a timeout, within a limit. Method: the test sets the load and the loop's clock."""

import asyncio
import os

import pytest
from knarr.kits.patience import patient_timeout


@pytest.mark.parametrize(
    ("load_per_core", "busy_from", "pause_seconds", "expires"),
    [
        pytest.param(1, 0, 0, 40, id="ordinary host"),
        pytest.param(12, 0, 0, 160, id="busy host"),
        pytest.param(12, 25, 0, 100, id="load that begins during the wait"),
        pytest.param(1000, 0, 0, 400, id="hanging on a busy host"),
        pytest.param(1, 0, 1000, 1030, id="paused process"),
    ],
)
async def test_only_time_in_which_work_was_possible_counts(
    monkeypatch, caplog, load_per_core, busy_from, pause_seconds, expires
):
    now = 0

    async def wait():
        async with patient_timeout(40, "nothing"):
            await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: now)
        patch.setattr(os, "getloadavg", lambda: (load_per_core * os.cpu_count() * (now >= busy_from), 0, 0))
        waiting = asyncio.create_task(wait())
        await asyncio.sleep(0)
        now += pause_seconds
        while now < 2000:
            for _ in range(6):
                await asyncio.sleep(0)
            if waiting.done():
                break
            now += 10
    assert isinstance(waiting.exception(), TimeoutError) and now in (expires, expires + 10)
    assert caplog.text.count("a timeout is extended") == (expires > 40)
