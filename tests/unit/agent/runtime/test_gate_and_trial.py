"""Goal: calls wait for a restart of the runtime, and a trial pod tells what is broken. Method: the hollow runtime in
skipping time."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import ContainerSpec, Limits, RuntimeCallError, SandboxSpec, instrumented, pull_watch, trial
from knarr.agent.runtime.gate import CallGate
from knarr.agent.runtime.hollow import CPU, EXIT_AFTER, EXIT_CODE, MEMORY, HollowRuntime

from tests.support.jumping_clock import elapsed, on_jumping_clock

POD = SandboxSpec("p", "ns", "u", 0)
CONTAINER = ContainerSpec("c", 0, "image")


@pytest.mark.parametrize(("start_seconds", "drained_at"), [(3, 3), (60, 10)])
@on_jumping_clock
async def test_a_restart_waits_for_starts_and_other_calls_wait_for_it(monkeypatch, start_seconds, drained_at):
    monkeypatch.setattr("knarr.kits.patience.slowdown", lambda: 1)
    gate = CallGate()
    calls = ("run_sandbox", start_seconds), ("stop_container", 99)
    running = [asyncio.create_task(gate.call(name, asyncio.sleep, seconds)) for name, seconds in calls]
    await asyncio.sleep(0)
    async with gate.closed():
        assert elapsed() == drained_at
        held = asyncio.create_task(gate.call("info", AsyncMock(side_effect=elapsed)))
        await asyncio.sleep(5)
    await asyncio.gather(*running)
    assert (await held, gate.responses) == (drained_at + 5, 3)


async def test_calls_are_counted_and_only_a_failed_start_raises_the_alarm(monkeypatch):
    monkeypatch.setattr(instrumented.metrics, "RUNTIME_CALLS", calls := Mock())
    monkeypatch.setattr(instrumented.metrics, "RUNTIME_ERRORS", errors := Mock())
    gate = CallGate()
    gate.on_failed_start = Mock()
    runtime = instrumented.instrument(HollowRuntime(), gate)
    await runtime.info()
    for method, alarms in ((runtime.container, 0), (runtime.start_container, 1)):
        with pytest.raises(RuntimeCallError):
            await method("none")
        assert gate.on_failed_start.call_count == alarms
    names = ["status", "container_status", "start_container"]
    counted = [
        [call.args[0] for call in each.call_args_list] for each in (calls.increment, errors.start, errors.increment)
    ]
    assert counted == [names, names, names[1:]]


@pytest.fixture
def pod(monkeypatch):
    monkeypatch.setattr(trial, "Cgroups", Mock())
    return trial.TrialPod(HollowRuntime(), "i", "cgroupfs", "pause")


async def test_a_trial_leaves_nothing_behind(pod):
    trial.Cgroups.detect().remove.side_effect = OSError("busy")
    pod.runtime.start_container = AsyncMock(wraps=pod.runtime.start_container)
    assert await pod.run() == await replace(pod, image="").run() == ""
    assert (pod.runtime.start_container.await_count, trial.Cgroups.detect().remove.call_count) == (1, 2)
    assert not await pod.runtime.sandboxes()
    start = pod.runtime.start_container

    async def start_and_exit(container):
        await start(container)
        await pod.runtime.stop_container(container, 0)

    pod.runtime.start_container = start_and_exit
    assert await pod.run() == "the program of pause exits with 0"


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (RuntimeCallError("late", timed_out=True), trial.TIMED_OUT),
        (RuntimeCallError("context canceled"), trial.TIMED_OUT),
        (RuntimeCallError(f'sandbox "{"a" * 64}": no space left here'), "sandbox: no space left here"),
        (RuntimeCallError("runc: no space left" + " trace" * 99), "runc: no space left"),
        (RuntimeCallError("x" * 200 + "y" * 300), f"{'x' * 100} ... {'y' * 215}"),
    ],
)
async def test_the_same_fault_has_the_same_short_text(pod, error, expected):
    pod.runtime.run_sandbox = AsyncMock(side_effect=error)
    assert await pod.run() == expected


async def test_sandboxes_that_cannot_be_removed_do_not_pile_up(pod):
    pod.runtime.remove_sandbox = AsyncMock(side_effect=RuntimeCallError("stuck"))
    assert [await pod.run() for _ in range(5)] == ["", "", "", "stuck", "stuck"]
    assert [each.ready for each in await pod.runtime.sandboxes()] == [False] * trial.LEFTOVERS_MAX
    assert await replace(pod, handler="kata").run() == ""


async def test_the_hollow_runtime_rejects_what_a_real_one_does():
    runtime = HollowRuntime()
    sandbox = await runtime.run_sandbox(POD)
    container = await runtime.create_container(sandbox, CONTAINER, POD)
    await runtime.start_container(container)
    await runtime.stop_sandbox(sandbox)
    other = await runtime.run_sandbox(replace(POD, attempt=1))
    for call, message in (
        (runtime.run_sandbox(POD), "exists"),
        (runtime.create_container(sandbox, CONTAINER, POD), "is not running"),
        (runtime.create_container(other, CONTAINER, replace(POD, annotations={EXIT_CODE: "x"})), EXIT_AFTER),
        (runtime.start_container(container), "is exited, not created"),
        (runtime.exec_sync(container, ["x"], 0), "is not running"),
        (runtime.update_container("none", Limits()), "not found"),
        (runtime.reopen_log("none"), "not found"),
        (runtime.sandbox("none"), "not found"),
    ):
        with pytest.raises(RuntimeCallError, match=message):
            await call
    for _ in range(2):
        await runtime.remove_sandbox(sandbox)
    assert not await runtime.containers() and await runtime.run_sandbox(POD)


async def test_hollow_usage_follows_valid_annotations():
    annotations = {CPU: "2", MEMORY: "1Mi"}
    runtime = HollowRuntime(annotations=lambda _: annotations)
    await runtime.start_container(await runtime.create_container(await runtime.run_sandbox(POD), CONTAINER, POD))
    assert [(each.nano_cores, each.working_set) for each in await runtime.stats()] == [(2 * 10**9, 1 << 20)]
    annotations |= {CPU: "-1", MEMORY: "much"}
    assert [(each.nano_cores, each.working_set) for each in await runtime.stats()] == [(0, 8 << 20)]


@pytest.mark.parametrize(("listener", "pid_file", "expected"), [(7, "9", [7]), (1, "9\n", [9]), (1, "", [])])
def test_the_connections_of_a_runtime_are_found_behind_systemds_socket(
    monkeypatch, tmp_path, listener, pid_file, expected
):
    connections = Mock(listener_pid=lambda _: listener, silent_seconds=lambda pid: [pid])
    monkeypatch.setattr(pull_watch, "tcp_connections", connections)
    (tmp_path / "docker.pid").write_text(pid_file)
    assert pull_watch._silent_seconds(f"{tmp_path}/docker.sock") == expected


def test_slowness_and_shortages_do_not_prove_a_broken_node():
    failures = "deadline exceeded", "too many open files", "runc: not found"
    assert [trial.is_inconclusive(each) for each in failures] == [True, True, False]


@on_jumping_clock
async def test_hollow_containers_exit_as_their_role_and_their_pod_say():
    runtime = HollowRuntime()
    pod = replace(POD, annotations={EXIT_CODE: "3", EXIT_AFTER: "5"})
    sandbox = await runtime.run_sandbox(pod)
    for role in ("init", "sidecar", "main"):
        await runtime.start_container(await runtime.create_container(sandbox, replace(CONTAINER, role=role), pod))
    for seconds, reasons in ((4, ["Completed", "", ""]), (2, ["Completed", "", "Error"])):
        await asyncio.sleep(seconds)
        assert [each.reason for each in await runtime.containers()] == reasons
