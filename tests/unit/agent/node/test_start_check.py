"""Goal: only a lasting fault of the node makes it NotReady, and pods cannot cause many trials. Method: a runtime whose
starts fail as the test says, and a clock of the test's own."""

from unittest.mock import AsyncMock

import pytest
from knarr.agent import AgentConfig
from knarr.agent.host import slices
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.node import start_check
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.trial import TrialPod
from knarr.kits.tasks import TaskHealth


class Node:
    def __init__(self, directory):
        self.config = AgentConfig(kubeconfig=directory, node_name="n", node_ip="", data_dir=directory)
        self.config.pods_dir.mkdir(parents=True)
        self.runtime, self.now = AsyncMock(), 0.0
        self.restart()

    def restart(self):
        self.health = TaskHealth()
        self.check = start_check.StartCheck(self.config, self.runtime, "cgroupfs", None, self.health, lambda: self.now)

    async def after(self, seconds, failed_start=False):
        """Check, and return whether each failure is critical."""
        self.now += seconds
        self.check.has_failed_start |= failed_start
        await self.check.check()
        return [each.critical for each in self.health.failures.values()]


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(start_check, "CONFIRM_SECONDS", 0)
    monkeypatch.setattr(start_check, "SHIM_SOCKETS", tmp_path)
    return Node(tmp_path)


async def test_an_idle_node_starts_no_trial_and_failing_pods_start_few(node):
    assert not await node.after(1000) and not node.runtime.run_sandbox.called
    for _ in range(60):
        assert not await node.after(1, failed_start=True)
    assert node.runtime.run_sandbox.call_count == 2


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ([RuntimeCallError("once"), "id"], []),
        (RuntimeCallError("no IP addresses available in range set"), [False]),
        (RuntimeCallError("failed: " * 20 + "Resource temporarily unavailable" + " goroutine" * 50), [False]),
        (RuntimeCallError("Docker did not answer", timed_out=True), [False]),
        (RuntimeCallError("failed to create shim task: context deadline exceeded"), [False]),
        (RuntimeCallError('failed to reserve sandbox name "a": name "a" is reserved for "b"'), [False]),
        ([RuntimeCallError("once"), *[RuntimeCallError("", timed_out=True)] * 2], [False]),
        (RuntimeCallError("exec format error"), [True]),
    ],
)
async def test_the_verdict_outlasts_a_restart_and_ends_with_the_fault(node, results, expected):
    node.runtime.run_sandbox.side_effect = results
    assert await node.after(0, failed_start=True) == expected
    node.restart()
    assert await node.after(0) == expected
    node.runtime.run_sandbox.side_effect = None
    assert not await node.after(30)


async def test_one_failure_after_a_timeout_is_no_verdict_and_no_name_is_used_twice(node):
    node.runtime.run_sandbox.side_effect = [RuntimeCallError("", timed_out=True), RuntimeCallError("once"), "id"]
    assert await node.after(0, failed_start=True) == [False] and "starts pods slowly" in str(node.health.failures)
    node.restart()
    assert not await node.after(30)
    assert len({call.args[0].attempt for call in node.runtime.run_sandbox.call_args_list}) == 3


@pytest.mark.parametrize(("driver", "parent"), [("cgroupfs", "/knarr-id-trial"), ("systemd", "/knarrid_trial.slice")])
@pytest.mark.parametrize("hierarchy", ["", "cpu"])
async def test_the_trial_has_a_parent_cgroup_that_does_not_stay(tmp_path, monkeypatch, driver, parent, hierarchy):
    cgroups, group = Cgroups(tmp_path, unified=not hierarchy), tmp_path / hierarchy / parent[1:]
    monkeypatch.setattr(Cgroups, "detect", lambda: cgroups)
    monkeypatch.setattr(slices, "stop", lambda _unit: None)
    (group / "sandbox").mkdir(parents=True)
    await TrialPod(runtime := AsyncMock(), "id", driver, "").run()
    assert runtime.run_sandbox.call_args.args[0].cgroup_parent == parent and not group.exists()
    group.mkdir()  # as after a crash of the agent
    cgroups.remove_node("id")
    assert not group.exists()


async def test_a_read_only_directory_is_noticed_without_a_pod(node, monkeypatch):
    await node.after(0)
    monkeypatch.setattr(start_check, "_is_read_only", lambda path: path == node.config.pods_dir)
    assert await node.after(10) == [True] and "pods is read-only" in str(node.health.failures)
