"""When probes run: a container's commands are answered by a fake runtime, in real time."""

from __future__ import annotations

import asyncio
import time
from typing import Any, cast

from knarr.agent.probes import ContainerProbes, Target
from knarr.agent.runtime import ExecResult, Runtime
from polling import until

PROBE = {"exec": {"command": ["ready"]}, "periodSeconds": 3600}


class Listens:
    """Its program answers from the third probe on."""

    def __init__(self) -> None:
        self.asked = 0

    async def exec_sync(self, container_id: str, command: list[str], seconds: int) -> ExecResult:
        self.asked += 1
        return ExecResult(0 if self.asked >= 3 else 1, b"", b"")


async def test_a_container_that_listens_a_moment_later_is_ready_long_before_the_next_period() -> None:
    runtime, changed = Listens(), asyncio.Event()
    container: dict[str, Any] = {"name": "c", "readinessProbe": PROBE}
    failed: list[str] = []
    probes = ContainerProbes(
        cast(Runtime, runtime),
        Target("id", "127.0.0.1", container),
        time.time(),
        time.time,
        changed.set,
        lambda reason, text: failed.append(text),
    )
    assert not probes.state.ready
    try:
        await until(changed.is_set)
        assert probes.state.ready and len(failed) == 2
        await asyncio.sleep(1)
        assert runtime.asked == 3, "a ready container is asked once per period"
    finally:
        await probes.close()
