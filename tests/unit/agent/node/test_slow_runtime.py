"""Goal: a slow runtime costs neither the node its readiness nor further pods their lives, and a dead one is noticed.
Method: runtimes whose calls hang or fail."""

import asyncio
import itertools
import socket
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.node import housekeeping, pressure, runtime_status
from knarr.agent.node.pressure import MEMORY, Observation, Usage
from knarr.agent.runtime import RuntimeCallError, RuntimeInfo, cri
from knarr.agent.runtime.docker.engine import Engine
from knarr.agent.runtime.gate import CallGate
from knarr.agent.runtime.hollow import HollowRuntime

from tests.cluster.agent.node import TestNode

INFO = RuntimeInfo("containerd", "2")
SHORT_OF_MEMORY = {MEMORY: Observation(0, 100), "imagefs.available": Observation(100, 100)}


async def hang():
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("call", "fault", "others_respond", "is_down"),
    [
        ("images", hang, False, False),
        ("info", hang, True, False),
        ("info", RuntimeCallError("deadline", timed_out=True), True, False),
        ("info", hang, False, True),
        ("info", RuntimeCallError("connection refused"), True, True),
    ],
)
async def test_a_runtime_is_down_only_if_it_refuses_or_nothing_responds(
    monkeypatch, call, fault, others_respond, is_down
):
    runtime = Mock(info=AsyncMock(return_value=INFO), images=AsyncMock(return_value=["image"]))
    reader = runtime_status.RuntimeStatusReader(itertools.count().__next__ if others_respond else int)
    await reader.read(runtime)
    monkeypatch.setattr(runtime_status, "RUNTIME_SECONDS", 0.004)
    getattr(runtime, call).side_effect = fault
    if is_down:
        with pytest.raises(RuntimeCallError):
            await reader.read(runtime)
    else:
        assert await reader.read(runtime) == (INFO, ["image"])


async def test_only_calls_that_succeed_count_as_responses():
    gate = CallGate()
    for name in ("containers", "run_sandbox"):
        await gate.call(name, AsyncMock())
        with pytest.raises(RuntimeCallError):
            await gate.call(name, AsyncMock(side_effect=RuntimeCallError("down")))
    assert gate.responses == 2


@pytest.mark.parametrize("kind", ["cri", "docker"])
async def test_a_call_without_a_response_ends_as_timed_out(tmp_path, monkeypatch, kind):
    monkeypatch.chdir(tmp_path)  # The full path may be too long for a socket.
    monkeypatch.setattr(cri, "INFO_SECONDS", 0.02)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("silent")
        listener.listen()
        endpoint = "unix:///proc/self/cwd/silent"
        client = cri.CriRuntime(endpoint) if kind == "cri" else Engine(endpoint)
        with pytest.raises(RuntimeCallError) as raised:
            await (client.info() if kind == "cri" else client.call("GET", "/info", timeout_seconds=0.02))
        await client.close()
    assert raised.value.timed_out


async def test_a_pod_that_is_slow_to_stop_costs_no_other_pod_for_a_while(tmp_path, monkeypatch):
    monkeypatch.setattr(housekeeping, "VICTIM_SECONDS", 3600)
    async with TestNode(tmp_path, "hollow", eviction_hard={MEMORY: "10%"}) as node:
        for name in ("a", "b"):
            node.run(name, {"command": ["sleep", "600"]})
            await node.until_ready(name)
        keeper, workers, may_stop = node.agent.keeper, list(node.agent.workers.values()), asyncio.Event()
        stop_container = HollowRuntime.stop_container

        async def stop_late(*arguments):
            await may_stop.wait()
            await stop_container(*arguments)

        monkeypatch.setattr(HollowRuntime, "stop_container", stop_late)
        monkeypatch.setattr(keeper, "_measure_signals", AsyncMock(return_value=SHORT_OF_MEMORY))
        monkeypatch.setattr(keeper, "_memory_and_pid_usage", lambda worker, _: Usage(worker.pod, {"c": 10}))
        monkeypatch.setattr(pressure, "eviction_message", evictions := Mock(return_value="low"))
        for _ in range(3):
            await keeper.check()
        assert evictions.call_count == 1 and all(worker.is_running() for worker in workers)
        monkeypatch.setattr(housekeeping, "VICTIM_SECONDS", 0)
        await keeper.check()
        assert evictions.call_count == 2
        may_stop.set()
