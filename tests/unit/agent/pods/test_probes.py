"""When probes run: a container's commands are answered by a fake runtime, in real time."""

import asyncio
import socket
import time
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.probing.probe_requests import ProbeResult, grpc_health
from knarr.agent.pods.probing.probes import ContainerProbes, Target, run_probe
from knarr.agent.runtime import ExecResult, Runtime

from tests.support.polling import until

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


async def test_the_successes_that_a_threshold_counts_are_a_period_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    sleep = asyncio.sleep

    async def skip(seconds: float) -> None:
        if seconds:
            pauses.append(seconds)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", skip)
    container, ready = {"name": "c", "readinessProbe": PROBE | {"successThreshold": 3}}, asyncio.Event()
    probes = ContainerProbes(Listens(), Target("id", "", container), 0.0, time.time, ready.set, lambda *_: None)
    await ready.wait()
    await probes.close()
    assert [seconds > 1800 for seconds in pauses[:4]] == [False, False, True, True]


async def test_a_probes_command_sees_only_literal_values() -> None:
    runtime = AsyncMock(**{"exec_sync.return_value": ExecResult(0, b"", b"")})
    variables = [{"name": "A", "value": "a"}, {"name": "B", "valueFrom": {"fieldRef": {}}}]
    await run_probe(runtime, {"exec": {"command": ["$(A),$(B),$(C)"]}}, Target("id", "", {"env": variables}))
    assert runtime.exec_sync.call_args.args[1] == ("a,,$(C)",)


async def test_a_grpc_probe_tries_to_connect_until_its_timeout() -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        outcome = await grpc_health("127.0.0.1", port, "", 0.1)
    text = f'timeout: failed to connect service "127.0.0.1:{port}" within 0.1s: context deadline exceeded'
    assert outcome == ProbeResult(False, text)
