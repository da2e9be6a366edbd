"""Goal: each kind of node gets its parts, wired to each other, and they close in a safe order. Method: the real
`build_parts`, with everything that would touch the host or the network replaced."""

import asyncio
from contextlib import AsyncExitStack
from importlib import import_module
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import AgentConfig, AgentError, instance_id
from knarr.agent.parts import base, build_parts, runtime
from knarr.agent.runtime import RuntimeInfo
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.client import Connection
from knarr.kits.tasks import TaskFailure, TaskSet
from knarr.settings.declarations import Settings


class Host:
    """`steps` records what was done to the host."""

    def __init__(self, directory, monkeypatch):
        self.directory = directory
        self.stack = AsyncExitStack()
        self.steps = []
        self.missing_paths = ""
        self.driver = "cgroupfs"
        self.containerd = Mock(endpoint="unix:///own", start=self.wait("containerd"), stop_if_restartable=AsyncMock())
        self.cgroups = Mock(container_settings=lambda: {"a": "1"})
        self.images = AsyncMock(revision=0, has_any=lambda: False)
        self.network, self.qos, self.pid_shares = Mock(), Mock(), Mock()
        self.qos.return_value.prepare = self.wait("cgroups")
        self.netns = Mock(share=self.step("netns"))
        self.devices, self.user_namespaces = Mock(), Mock()
        fakes = {
            "parts.base.cni": Mock(end_forced_teardown=self.step("end teardown"), recover_after_boot=self.step("ipam")),
            "parts.base.cni_plugins": Mock(install=self.step("CNI plugins")),
            "parts.base.kubelet_directories": Mock(make=lambda _: self.steps.append("paths") or self.missing_paths),
            "parts.base.PodCidrs.register": AsyncMock(),
            "parts.base.Registries.load": self.step("registries"),
            "parts.base.UsedPorts": lambda _ports: Mock(annotation=lambda _host_ports: "TCP/22"),
            "parts.runtime.netns": self.netns,
            "parts.runtime.Containerd": lambda _config: self.containerd,
            "parts.runtime.Cgroups": Mock(detect=lambda: self.cgroups),
            "parts.pods.QosGroups": self.qos,
            "parts.pods.PidShares": self.pid_shares,
            "parts.pods.Freezer": Mock(of=lambda _cgroups: Mock(thaw_pods=self.step("thaw"))),
            "parts.pods.DeviceManager": lambda *_: self.devices,
            "parts.pods.UserNamespaces": lambda *_: self.user_namespaces,
            "daemons.cri_wait.wait_for_cri": self.wait("wait for CRI"),
            "daemons.docker.start": AsyncMock(side_effect=lambda *_: self._connect("Docker")),
            "runtime.cri.CriRuntime": self._connect,
            "node.networking.Networking": self.network,
            "images.sync.create_loaded_images": lambda *_: self.images,
            "connections.load_kubeconfig": lambda _path: Connection(("http://127.0.0.1:1",)),
        }
        for module in ("daemons.docker", "daemons.cri_wait", "images.sync", "node.networking"):
            import_module(f"knarr.agent.{module}")  # Otherwise one of them could import a fake, and keep it.
        for name, fake in fakes.items():
            monkeypatch.setattr(f"knarr.agent.{name}", fake)

    def step(self, name):
        return lambda *_: self.steps.append(name)

    def wait(self, name):
        return AsyncMock(side_effect=self.step(name))

    def _connect(self, endpoint, *_):
        self.steps.append(f"connect {endpoint}")
        connected = HollowRuntime()
        connected.info = AsyncMock(return_value=RuntimeInfo("fake", "1", cgroup_driver=self.driver))
        return connected

    async def build(self, **settings):
        required = {"kubeconfig": self.directory / "none", "node_name": "n", "node_ip": "127.0.0.1", "port": 0}
        self.config = AgentConfig(data_dir=self.directory, **required | settings)
        return await build_parts(self.config, Connection(("http://127.0.0.1:1",)), self.stack)


@pytest.fixture
async def host(tmp_path, monkeypatch):
    made = Host(tmp_path, monkeypatch)
    async with made.stack:
        yield made


OWN_NETWORK = ["end teardown", "CNI plugins", "registries", "ipam"]


@pytest.mark.parametrize(
    ("settings", "steps"),
    [
        ({"runtime": "hollow"}, []),
        ({"runtime": "hollow", "host_paths": True}, ["paths"]),
        ({}, [*OWN_NETWORK, "netns", "containerd", "connect unix:///own", "cgroups", "thaw"]),
        ({"runtime": "docker"}, [*OWN_NETWORK, "connect Docker", "cgroups", "thaw"]),
        ({"cri_endpoint": "unix:///x"}, ["registries", "wait for CRI", "connect unix:///x", "cgroups", "thaw"]),
    ],
)
async def test_a_node_prepares_only_what_its_runtime_leaves_to_it(host, settings, steps):
    parts = await host.build(**settings)
    assert host.steps == steps
    shared = parts.pods.shared
    of_real_nodes = [shared.cgroups, shared.devices, shared.user_namespaces, shared.pid_shares, parts.base.gate]
    of_real_nodes += [parts.runtime.runtime_monitor, parts.pods.pull_records, parts.pods.qos, shared.claims]
    assert {each is not None for each in of_real_nodes} == {host.config.real}
    assert parts.network.network is shared.secure_pod is parts.server.handlers.export is None
    assert parts.server.handlers.sandbox_image == ("sandbox" if "cri_endpoint" in settings else "knarr.dev/pause:1")
    assert parts.base.started_runtime.result() is shared.runtime
    assert not parts.base.node.health.failures
    await parts.server.companion.sync_images()


async def test_other_users_cannot_read_logs_and_volumes(host):
    await host.build(runtime="hollow")
    assert host.config.logs_dir.is_dir()
    assert [each.stat().st_mode & 0o777 for each in (host.config.pods_dir, host.directory / "agent")] == [0o750, 0o700]


async def test_missing_host_paths_and_namespaces_do_not_stop_the_node(host, caplog):
    host.missing_paths = "another kubelet has /var/lib/kubelet"
    host.netns.share = Mock(side_effect=OSError("denied"))
    parts = await host.build(host_paths=True)
    assert parts.base.node.health.failures == {"host-paths": TaskFailure(host.missing_paths, critical=False)}
    assert "could not share the folder of network namespaces" in caplog.text


async def test_a_reservation_that_leaves_nothing_is_refused_before_the_runtime_starts(host):
    with pytest.raises(AgentError, match="leaves nothing for pods"):
        await host.build(settings=Settings(system_reserved=("cpu=100000",)))
    assert "containerd" not in host.steps


async def test_the_facts_are_read_again_only_when_they_are_old(host, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: now)
    monkeypatch.setattr(runtime, "time", clock)
    now = 1000.0
    read_facts = (await host.build()).runtime.facts
    facts = read_facts()
    assert (facts.instance, facts.unified) == (instance_id(host.config), {"a": "1"})
    now += runtime.FACTS_SECONDS
    assert read_facts() is facts
    now += 1
    assert read_facts() is not facts


async def test_a_node_with_a_proxy_has_a_network_and_shares_images(host):
    parts = await host.build(proxy_kubeconfig=host.directory / "proxy.conf")
    network = host.network.return_value
    assert host.network.call_args.args[1] is parts.base.connections.proxy() is not parts.base.connections.requests
    assert parts.network.service_watch is network.share_services.return_value
    assert parts.pods.shared.secure_pod is network.secure_pod
    assert parts.server.handlers.export is host.images.export
    await parts.server.companion.sync_images()
    host.images.run.assert_awaited_once()
    requests = parts.housekeeping.keeper._reclaim_images.__self__
    assert parts.base.status_sources.unused_images == requests.describe_unused
    parts.housekeeping.keeper.remove_garbage = AsyncMock(return_value="removed")
    assert await requests._remove_garbage() == "removed"


async def test_a_hollow_node_has_no_network_even_with_a_proxy(host):
    parts = await host.build(runtime="hollow", proxy_kubeconfig=host.directory / "proxy.conf")
    assert parts.network.network is None and not parts.housekeeping.keeper._reclaim_images(lambda: True)


async def test_the_server_closes_first_then_the_tasks_and_then_what_they_use(host, monkeypatch):
    closed = []

    def record_closing(owner):
        closed.append(owner._name if isinstance(owner, TaskSet) else type(owner).__name__)

    for method in ("push_async_callback", "callback"):
        push = getattr(host.stack, method)

        def record(close, push=push):
            push(close)
            AsyncExitStack.callback(host.stack, record_closing, getattr(close, "__self__", close))

        monkeypatch.setattr(host.stack, method, record)
    await host.build(proxy_kubeconfig=host.directory / "proxy.conf")
    await host.stack.aclose()
    assert [name for name in closed if name != "AsyncMock"] == [
        *("NodeApi", "EarlyPulls", "LogSearches", "agent", "BinReclaimer", "SpaceRequests", "ObjectCache"),
        *(
            "VolumeWatch",
            "VolumeSizes",
            "PodCertificates",
            "TrustBundles",
            "CsiManager",
            "LogCollector",
            "HollowRuntime",
        ),
        *("DevicePlugins", "agent", "Connections"),
    ]
    assert host.images.close.await_count == host.containerd.stop_if_restartable.await_count == 1


async def test_a_failed_start_ends_what_it_has_begun(host, monkeypatch):
    monkeypatch.setattr(base.PodCidrs, "register", lambda *_: asyncio.Event().wait())
    monkeypatch.setattr("knarr.agent.runtime.cri.CriRuntime", Mock(side_effect=AgentError("no CRI")))
    with pytest.raises(AgentError, match="no CRI"):
        await host.build()
    await host.stack.aclose()
    host.containerd.stop_if_restartable.assert_awaited_once()
    assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("agent/")]


async def test_a_stopped_pod_releases_its_devices_and_ids(host):
    (await host.build()).pods.shared.pod_stopped("u")
    host.devices.release.assert_called_once_with("u")
    host.user_namespaces.release.assert_called_once_with("u")


async def test_device_plugins_are_discovered_and_reach_the_status(host, monkeypatch):
    monkeypatch.setattr("knarr.agent.parts.volumes.CsiManager.add_plugin_type", added := Mock())
    parts = (await host.build()).base
    added.assert_any_call("DevicePlugin", parts.device_plugins.serve_discovered)
    assert parts.device_plugins.listeners == [parts.node.request_update]
    assert parts.status_sources.device_amounts == parts.device_plugins.amounts


async def test_a_change_of_local_volumes_wakes_the_report_and_the_bin(host, monkeypatch):
    monkeypatch.setattr("knarr.agent.parts.volumes.LocalVolumes", local := Mock())
    monkeypatch.setattr("knarr.agent.parts.volumes.VolumeReport", report := Mock())
    volumes = (await host.build()).volumes
    await asyncio.to_thread(local.call_args.kwargs["on_change"])
    assert await volumes.bin_changed.wait(0) and await report.call_args.args[3].wait(0)


async def test_a_claim_is_in_use_if_any_pod_names_it(host, monkeypatch):
    monkeypatch.setattr("knarr.agent.parts.volumes.VolumeMeter", meter := Mock())
    parts = await host.build()
    parts.base.table.all_workers = lambda: [Mock(names_claim=name.__eq__) for name in ("ns/a", "ns/b")]
    is_in_use = meter.call_args.args[4]
    assert is_in_use("ns/b") and not is_in_use("ns/c")


@pytest.mark.parametrize(("seconds", "has_bin"), [(0, False), (1, True)])
async def test_a_bin_needs_a_time(host, seconds, has_bin):
    assert (await host.build(settings=Settings(volume_bin_retention=f"{seconds}s"))).server.handlers._has_bin is has_bin


async def test_volume_jobs_are_built_once(host):
    jobs = (await host.build()).server.handlers._volume_jobs
    assert jobs() is jobs()


@pytest.mark.parametrize(
    ("pods", "expected"),
    [([], False), ([(True, 1), (False, 0)], False), ([(True, 1), (False, 1)], True)],
)
def test_only_a_sandbox_outside_the_host_s_network_holds_the_pod_range(pods, expected):
    workers = {
        number: SimpleNamespace(pod={"spec": {"hostNetwork": on_host}}, sandboxes=dict.fromkeys(range(sandboxes)))
        for number, (on_host, sandboxes) in enumerate(pods)
    }
    assert base._has_pods_in_pod_network(SimpleNamespace(workers=workers)) is expected
