"""Enforces the timeout of an exec, because Docker has none.

Docker responds to the start request before the command runs, so the timeout counts from when the command has a pid.
"""

from __future__ import annotations

import asyncio
import signal

from knarr.kits.system.process import Process

from ...host.sessions import kill_session
from .. import RuntimeCallError
from .engine import CALL_SECONDS, Engine

POLL_SECONDS = 0.25


async def await_command(
    engine: Engine, container_id: str, exec_id: str, output: asyncio.Task[None], timeout_seconds: int
) -> None:
    """Wait for the end of a command's output. If the command runs for `timeout_seconds`, kill it and its children, and
    raise a `timed_out` RuntimeCallError."""

    async def has_ended(seconds: float) -> bool:
        return bool((await asyncio.wait([output], timeout=seconds))[0])

    pid = 0
    for _ in range(int(CALL_SECONDS / POLL_SECONDS)):
        if await has_ended(POLL_SECONDS):
            return
        if pid := (await engine.call("GET", f"/exec/{exec_id}/json"))["Pid"]:
            break
    if not pid:
        raise RuntimeCallError("Docker did not start the command in time")
    process = Process.of(pid)
    if await has_ended(timeout_seconds):
        return
    if process is not None and process.alive():
        await asyncio.to_thread(kill_session, pid, container_id)
        process.signal(signal.SIGKILL)
        raise RuntimeCallError(f"command timed out after {timeout_seconds}s", timed_out=True)
    if not await has_ended(CALL_SECONDS):
        raise RuntimeCallError("the command has ended, but Docker did not end its output")
