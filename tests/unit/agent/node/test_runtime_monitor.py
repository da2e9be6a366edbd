"""Goal: containerd restarts once for changed files, and the Node's labels say which of its runtimes work.
Method: runs the real loop with a stand-in for containerd, on a clock that jumps."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from knarr.agent.errors import AgentError
from knarr.agent.node import handler_check, runtime_monitor
from knarr.agent.node.runtime_monitor import LABEL_PREFIX, START_TASK, RuntimeMonitor
from knarr.agent.runtime import RuntimeCallError
from knarr.client.resources import NODES
from knarr.kits.tasks import TaskFailure, TaskHealth

from tests.support.jumping_clock import on_jumping_clock, running
from tests.support.memory_api import MemoryApi
from tests.unit.agent.node.fakes import Steps, config_in

RUNC = {"runtime_type": handler_check.drop_ins.RUNC_TYPE}


class Scene:
    """It is also containerd, its configuration, the gate, and the Node's status."""

    def __init__(self, directory, monkeypatch):
        self.steps = Steps()
        self.api = MemoryApi()
        self.node = self.api.store(
            NODES, {"metadata": {"name": "n", "labels": {f"{LABEL_PREFIX}gone": "true", "other": "x"}}}
        )
        self.health = TaskHealth()
        self.shutting_down = False
        self.configuration = self
        self.files = self.applied_inputs = self.program = 1
        self.active = {}
        self.problems = []
        self.trials = []  # the failures of the next ones
        self.registry_problem = ""
        self.start_failure = None
        self.request_update = self.steps.of("update")
        monkeypatch.setattr(runtime_monitor, "usable_handlers", lambda active: (list(active), []))
        monkeypatch.setattr(handler_check.drop_ins, "handlers", dict)
        monkeypatch.setattr(handler_check.drop_ins, "programs", lambda _: ["crun"])
        monkeypatch.setattr(handler_check, "stamp", lambda _: self.program)
        self.start_check = SimpleNamespace(has_failed_start=False, check=self._check_start)
        registries = SimpleNamespace(refresh=lambda: self.registry_problem)
        runtime = SimpleNamespace(info=self.steps.awaited("info"))
        config = config_in(directory, labels={f"{LABEL_PREFIX}pinned": "own"})
        self.monitor = RuntimeMonitor(config, self.api, self, runtime, self, self, registries, self.start_check)
        self.checks = 0

    def inputs(self):
        return self.files

    def on_update(self, node):
        self.node = node

    async def start(self):
        self.steps.of("restart")()
        self.applied_inputs = self.files

    async def try_handler(self, name):
        self.steps.append(f"try {name}")
        return self.trials.pop(0) if self.trials else ""

    @asynccontextmanager
    async def closed(self):
        self.steps.append("close")
        yield
        self.steps.append("open")

    async def _check_start(self):
        self.checks += 1
        self.health.set(START_TASK, self.start_failure)

    async def after(self, seconds):
        await asyncio.sleep(seconds)
        return self.steps.take()

    def labels(self):
        return {key.removeprefix(LABEL_PREFIX): value for key, value in self.node["metadata"]["labels"].items()}

    def failures(self):
        return {name: (each.reason, each.critical) for name, each in self.health.failures.items()}


@pytest.fixture
def scene(tmp_path, monkeypatch):
    return Scene(tmp_path, monkeypatch)


@on_jumping_clock
async def test_containerd_restarts_behind_the_gate_once_its_files_have_settled(scene):
    async with running(scene.monitor.run()) as task:
        assert await scene.after(5) == [] and await scene.monitor.checked.wait(0)
        scene.files = 2
        assert await scene.after(5.5) == []
        scene.files = 3
        scene.steps.failures["info"] = [RuntimeCallError("starting")] * 2
        assert await scene.after(1) == []
        assert await scene.after(0.6) == ["close", "restart", "info", "info"]
        assert await scene.after(13) == ["info", "open", "update"]
        scene.files = 4
        scene.registry_problem = "bad file"
        scene.steps.failures["restart"] = [AgentError("bad drop-in", "")]
        await scene.after(10)
        assert scene.failures()["registries"] == ("bad file", False)
        assert "bad drop-in" in scene.failures()["containerd-config"][0]
        scene.registry_problem = ""
        await scene.after(10)
        checks = scene.checks
        for _ in range(3):
            scene.on_failed_start()
            await scene.after(0.1)
        assert (scene.failures(), scene.checks) == ({}, checks + 1)
        scene.shutting_down = True
        await task


@on_jumping_clock
async def test_a_handler_is_tried_again_only_for_a_reason(scene):
    async def expect(trials, count, works, seconds=10):
        scene.trials = trials
        assert (await scene.after(seconds), scene.labels()["crun"]) == (["try crun"] * count, works)

    scene.active = {"crun": RUNC, "gvisor": {"runtime_type": "runsc"}, "pinned": {"runtime_type": "kata"}}
    async with running(scene.monitor.run()):
        await expect([], 1, "true", 705)
        assert (scene.labels(), len(scene.api.changes)) == ({"other": "x", "crun": "true", "gvisor": "true"}, 1)
        for trials, count, works in ((["once"], 2, "true"), (["timed out"], 1, "true"), (["broken"] * 2, 2, "false")):
            scene.program += 1
            await expect(trials, count, works)
        await expect([], 0, "false", 500)
        await expect(["broken"], 1, "false", 110)
        scene.start_failure = TaskFailure("broken", True)
        await expect([], 0, "false", 30)
        scene.start_failure = None
        await expect([], 1, "true", 20)
