"""Goal: the agent starts the tasks that its kind of node needs, each after what it depends on, and ends as the signal
asks. Method: the real `Agent` and `serve` on parts that only record what is asked of them."""

import asyncio
import signal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import SHUTDOWN_SIGNAL, AgentConfig, AgentError, main
from knarr.agent import agent as agent_module
from knarr.agent.agent import Agent
from knarr.kits.tasks import TaskFailure
from knarr.settings.declarations import Settings

from tests.support.polling import until


class Startup:
    """`steps` has the name of each task that is started, with `!` if it is critical, and of each wait."""

    def __init__(self, monkeypatch, *, is_owner=True, **settings):
        self.steps, self.tasks = [], {}
        config = AgentConfig(kubeconfig=Path("/none"), node_name="n", node_ip="", data_dir=Path("/none"), **settings)
        self.agent = Agent(config, Mock())
        self.agent.parts = self.parts = parts = Mock()
        self.node = parts.base.node
        parts.base.tasks.supervise = self._supervise
        parts.base.registration = asyncio.ensure_future(asyncio.sleep(0))
        parts.base.recorder.node = lambda _kind, reason, _message: self.steps.append(f"Event {reason}")
        parts.server.api.start = lambda _health: self.steps.append("listen")
        parts.volumes.csi.on_update = lambda _node: self.steps.append("tell CSI")
        parts.volumes.volume_report.on_update = lambda _node: self.steps.append("tell the report")
        self.agent.synced = SimpleNamespace(set=lambda: self.steps.append("synced"))
        parts.pods.manager.read_runtime = self._step("read the runtime")
        parts.pods.manager.remove_orphans = self._step("remove orphans")
        parts.pods.pod_watch.synced.wait = self._step("list pods")
        parts.network.service_watch.synced.wait = self._step("list Services")
        parts.runtime.runtime_monitor.checked.wait = self._step("check the runtime")
        self.node.report_first_status = self._step("first status")
        monkeypatch.setattr(agent_module, "kubelet_directories", Mock(is_owner=lambda _config: is_owner))
        monkeypatch.setattr(agent_module, "KubeletSocket", Mock())

    def _supervise(self, name, run, *, critical, health):
        assert health is self.node.health
        self.steps.append(name + "!" * critical)
        self.tasks[name] = run

    def _step(self, name):
        return AsyncMock(side_effect=lambda *_: self.steps.append(name))


async def test_a_real_node_starts_each_task_after_what_it_needs(monkeypatch):
    startup = Startup(monkeypatch, host_paths=True)
    await startup.agent.serve()
    assert startup.steps == [
        *("listen", "read the runtime", "containerd", "log-store", "log-shipping", "service-watch!"),
        *("node-lease", "runtime-monitor", "check the runtime", "first status", "node-status!"),
        *("events", "runtime-events", "Event Starting", "list Services", "pod-cidr!"),
        *("tell CSI", "csi-drivers", "tell the report", "local-volumes", "volume-directories", "volume-bin"),
        "volumes-in-use",
        *("device-plugins", "pod-watch!", "list pods", "network!", "remove orphans", "synced"),
        *("pod-resources", "container-list!", "finished-pods", "cgroups", "pid-shares"),
        *("log-rotation", "eviction", "disk-shares", "directory-probe", "sweeper", "bin-space", "volume-sizes"),
        *("resource-slices", "log-links", "host-path-check", "node-watch"),
    ]


async def test_a_hollow_node_starts_nothing_that_needs_a_host(monkeypatch):
    startup = Startup(monkeypatch, runtime="hollow")
    parts = startup.parts
    parts.runtime.containerd = parts.runtime.runtime_monitor = parts.network.network = None
    parts.pods.qos = parts.pods.shared.devices = parts.pods.shared.claims = None
    parts.runtime.logs.is_enabled = False
    await startup.agent.serve()
    assert list(startup.tasks) == [
        *("service-watch", "node-lease", "node-status", "events", "runtime-events"),
        *("pod-watch", "container-list", "finished-pods", "node-watch"),
    ]


async def test_what_belongs_to_another_cluster_or_runtime_is_left_alone(monkeypatch):
    startup = Startup(monkeypatch, is_owner=False, host_paths=True, cri_endpoint="unix:///other")
    startup.parts.pods.shared.pid_shares = None
    await startup.agent.serve()
    assert startup.tasks.keys().isdisjoint({"log-links", "host-path-check", "pod-cidr", "pid-shares"})


async def test_companions_get_their_interface_and_listeners_the_node(monkeypatch):
    async def follow_keys(companion):
        return companion

    startup = Startup(monkeypatch)
    startup.node.watch = AsyncMock()
    await startup.agent.serve([follow_keys, Mock()])
    assert await startup.tasks["follow-keys"]() is startup.parts.server.companion
    assert "companion-1" in startup.tasks
    await startup.tasks["node-watch"]()
    volumes = startup.parts.volumes
    listeners = volumes.csi.on_update, volumes.volume_report.on_update, startup.parts.base.pod_cidrs.on_update
    startup.node.watch.assert_awaited_once_with(startup.parts.base.connections.own, listeners)


async def test_a_long_wait_for_the_masters_is_reported_until_it_ends(monkeypatch, caplog):
    monkeypatch.setattr(agent_module, "stretch", lambda _seconds: 0)
    startup, health = Startup(monkeypatch), {}
    startup.node.health.set = health.__setitem__
    startup.parts.base.registration = registration = asyncio.Future()
    serving = asyncio.create_task(startup.agent.serve())
    failure = await until(lambda: health.get("startup"), step=0)
    assert failure == TaskFailure("waiting for the API server to register the node", critical=True)
    assert "node-lease" not in startup.tasks and "still waiting" in caplog.text
    registration.set_exception(AgentError("the name is taken"))
    with pytest.raises(AgentError, match="the name is taken"):
        await serving
    assert health == {"startup": None}


async def test_a_cancelled_start_abandons_its_wait(monkeypatch):
    startup = Startup(monkeypatch)
    startup.parts.base.registration = registration = asyncio.Future()
    serving = asyncio.create_task(startup.agent.serve())
    await until(lambda: "service-watch" in startup.tasks, step=0)
    serving.cancel()
    await asyncio.wait([serving])
    assert registration.cancelled()


@pytest.mark.parametrize("is_registered", [True, False])
@pytest.mark.parametrize("has_unclaimed", [True, False])
async def test_a_shutdown_tells_the_cluster_and_then_stops_all_containers(monkeypatch, is_registered, has_unclaimed):
    startup, steps = Startup(monkeypatch), []
    startup.parts.base.table.workers = {"uid": "worker"}
    startup.parts.base.tasks.spawn = lambda work, _name: asyncio.create_task(work)
    startup.parts.pods.manager.unclaimed_records = {"uid": "record"} if has_unclaimed else {}
    startup.node.registered.is_set = lambda: is_registered
    startup.node.report_problem = AsyncMock(side_effect=lambda: steps.append(startup.node.shutting_down))
    stop_pods = AsyncMock(side_effect=lambda workers: steps.append(workers()))
    stop_containers = AsyncMock(side_effect=lambda *_: steps.append("containers"))
    monkeypatch.setattr(agent_module, "shutdown", Mock(stop_pods=stop_pods, stop_containers=stop_containers))
    await startup.agent.shut_down()
    assert steps == [*[True] * is_registered, ["worker"], *["containers"] * has_unclaimed]


class Process:
    """`main.serve` with an agent that does nothing, and signals that are only calls."""

    def __init__(self, monkeypatch, **settings):
        self.config = SimpleNamespace(**{"real": True, "settings": Settings()} | settings)
        self.node = SimpleNamespace(ready=asyncio.Event(), displaced=asyncio.Event(), displacement=None)
        self.serve, self.shut_down, self.on_ready = AsyncMock(), AsyncMock(), Mock()
        self.signals, self.is_closed, self.released = {}, False, Mock()
        self.executor = Mock()
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(loop, "add_signal_handler", self.signals.__setitem__)
        monkeypatch.setattr(loop, "set_default_executor", self.executor)
        monkeypatch.setattr(main, "Agent", lambda *_: self)
        monkeypatch.setattr(main, "release_memory", self.released)
        monkeypatch.setattr(main, "until_tick", lambda _seconds: 0)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self.is_closed = True

    async def start(self):
        self._others = asyncio.all_tasks()
        self.task = asyncio.create_task(main.serve(self.config, Mock(), self.on_ready, ["companion"]))
        await settle()

    async def send(self, number):
        self.signals[number]()
        await settle()

    def has_ended(self):
        """Whether it has returned and has left no task behind. Raises its error."""
        return self.task.done() and not self.task.result() and self.is_closed and asyncio.all_tasks() <= self._others


async def settle():
    for _ in range(30):
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("number", "is_real", "shutdowns"),
    [(signal.SIGTERM, True, 0), (signal.SIGINT, True, 0), (SHUTDOWN_SIGNAL, True, 1), (SHUTDOWN_SIGNAL, False, 0)],
)
@pytest.mark.parametrize("is_ready", [True, False])
async def test_only_a_shutdown_of_the_host_stops_the_pods(monkeypatch, number, is_real, shutdowns, is_ready):
    process = Process(monkeypatch, real=is_real)
    if is_ready:
        process.node.ready.set()
    await process.start()
    process.serve.assert_awaited_once_with(["companion"])
    assert not process.task.done() and process.on_ready.call_count == is_ready
    assert process.released.called and process.executor.called
    await process.send(number)
    assert process.has_ended() and process.shut_down.await_count == shutdowns


@pytest.mark.parametrize("on_ready", [None, Mock()])
async def test_a_node_that_waits_for_a_network_add_on_counts_as_started(monkeypatch, on_ready):
    process = Process(monkeypatch, settings=Settings(disable=("pod-network",)))
    process.on_ready = on_ready
    await process.start()
    assert on_ready is None or on_ready.called
    await process.send(signal.SIGTERM)
    assert process.has_ended()


async def test_sigterm_cuts_a_shutdown_short(monkeypatch):
    process = Process(monkeypatch)
    process.shut_down.side_effect = asyncio.Event().wait
    await process.start()
    await process.send(SHUTDOWN_SIGNAL)
    assert not process.task.done()
    await process.send(signal.SIGTERM)
    assert process.has_ended()


@pytest.mark.parametrize("failing", ["serve", "shut_down"])
async def test_a_failure_ends_the_process_with_its_error(monkeypatch, failing):
    process = Process(monkeypatch)
    getattr(process, failing).side_effect = AgentError("it fails")
    await process.start()
    await process.send(SHUTDOWN_SIGNAL)
    assert process.is_closed
    with pytest.raises(AgentError, match="it fails"):
        process.task.result()


async def test_a_node_whose_name_another_host_has_taken_ends_without_stopping_its_pods(monkeypatch):
    process = Process(monkeypatch)
    await process.start()
    process.node.displacement = AgentError("another host has this name")
    process.node.displaced.set()
    await settle()
    assert process.task.exception() is process.node.displacement and not process.shut_down.called
    assert len(asyncio.all_tasks()) == 1
