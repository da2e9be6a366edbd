"""Goal: the Node says why it is not ready, is written only when it changes, and is never shared with a clone.
Method: runs the real registration and loop against an API in memory, on a clock that jumps."""

import asyncio
import time
from types import SimpleNamespace

import pytest
from knarr.agent.node import addresses, status
from knarr.agent.node.lease import HOLDER_ADDRESS, NAMESPACE
from knarr.agent.node.machine import Machine
from knarr.agent.runtime import HandlerFeatures, Image, RuntimeCallError, RuntimeInfo
from knarr.client.errors import Invalid, NotFound, ServiceUnavailable
from knarr.client.resources import LEASES, NODES
from knarr.kits.tasks import TaskFailure
from knarr.settings.declarations import Settings

from tests.support.jumping_clock import elapsed, on_jumping_clock, running
from tests.support.memory_api import MemoryApi
from tests.unit.agent.node.fakes import config_in

DOWN = ServiceUnavailable(503, "", "no leader")
RANGE = "10.244.1.0/24"


class Scene:
    """It is also the runtime."""

    def __init__(self, directory):
        self._directory = directory
        self.api = MemoryApi()
        self.state = RuntimeInfo("containerd", "2.0", handler_features={"runc": HandlerFeatures()})
        self.listed = []
        self.cidrs = [RANGE]
        self.ports = self.cni_problem = ""
        self.devices = {}
        self.checks = 0

    async def info(self):
        self.checks += 1
        if isinstance(self.state, Exception):
            raise self.state
        return self.state

    async def images(self):
        return self.listed

    def start(self, has_runtime=True, **settings):
        self.runtime = asyncio.get_running_loop().create_future()
        if has_runtime:
            self.runtime.set_result(self)
        self.status = status.NodeStatus(
            self.api,
            config_in(self._directory, **{"pod_cidr": RANGE} | settings),
            lambda: self.cidrs,
            runtime=self.runtime,
            used_ports=lambda: self.ports,
            device_amounts=lambda: self.devices,
            cni_problem=lambda: self.cni_problem,
        )
        return self.status

    @property
    def node(self):
        return self.api.find(NODES, "n")

    def condition(self, kind="Ready"):
        return next((each for each in self.node["status"]["conditions"] if each["type"] == kind), None)

    def edit(self, patch):
        self.status.on_update(self.api.change(NODES, "n", patch))

    async def writes_in(self, seconds):
        self.api.changes.clear()
        await asyncio.sleep(seconds)
        return len(self.api.changes)


@pytest.fixture
def scene(tmp_path, monkeypatch):
    scene = Scene(tmp_path)
    monkeypatch.setattr(status, "measure", lambda *_: Machine(2, 1 << 32, 1 << 31, 1 << 36, 1 << 35, 10, 1000))
    monkeypatch.setattr(status, "read_or_empty", lambda path: 'PRETTY_NAME="Debian"\n\n' if "release" in path else "id")
    monkeypatch.setattr(status, "is_in_user_namespace", lambda: False)
    monkeypatch.setattr(time, "time_ns", lambda: int(time.time() * 1e9))
    return scene


@on_jumping_clock
async def test_a_node_registers_early_with_a_taint_and_is_ready_once_its_runtime_runs(scene):
    node = scene.start(has_runtime=False, taints=[{"key": "own"}], settings=Settings(provider_id="cloud://1"))
    scene.api.errors = {"get nodes": [DOWN, DOWN], "patch nodes": [DOWN]}
    await node.register()
    assert (elapsed(), node.registered.is_set(), node.ready.is_set()) == (2, True, False)
    assert scene.node["spec"] == {"taints": [{"key": "own"}, status.NOT_READY_TAINT], "providerID": "cloud://1"}
    assert scene.condition()["message"] == "container runtime is down: it is starting"
    assert "runtimeHandlers" not in scene.node["status"]
    scene.runtime.set_result(scene)
    await node.report_first_status()
    assert (elapsed(), scene.condition()["status"], node.ready.is_set()) == (3, "True", True)
    assert scene.node["status"]["runtimeHandlers"][0]["name"] == "runc"


@on_jumping_clock
async def test_a_steady_node_is_written_every_five_minutes_and_a_change_at_once(scene):
    node = scene.start()
    await node.register()
    await node.report_first_status()
    first = scene.condition()
    assert (scene.api.changes, scene.node["spec"]["taints"], scene.condition("TasksFailing")) == (
        ["create nodes n"],
        [],
        None,
    )
    async with running(node.run_status()):
        assert (await scene.writes_in(295), scene.checks) == (0, 30)
        assert await scene.writes_in(20) == 1
        assert scene.condition()["lastTransitionTime"] == first["lastTransitionTime"]
        assert scene.condition()["lastHeartbeatTime"] > first["lastHeartbeatTime"]
        for patch in ({"allocatable": {"cpu": "1"}}, {"capacity": {"pods": None}}, {"daemonEndpoints": None}):
            scene.edit({"status": patch})
            assert await scene.writes_in(20) == 1
        scene.ports = "TCP/22"
        scene.devices = {"example.com/gpu": (2, 1)}
        node.set_link("link")
        assert await scene.writes_in(0.1) == 1
        node.conflicts.report("dns", "CoreDNS runs")
        assert await scene.writes_in(0.1) == 1
        checks = scene.checks
        node.set_link("link")
        node.conflicts.report("dns", "CoreDNS runs")
        assert (await scene.writes_in(0.1), scene.checks) == (0, checks)
        assert {"TCP/22", "example.com/gpu", "link", '{"dns": "CoreDNS runs"}'} <= set(
            scene.node["metadata"]["annotations"].values()
        )
        assert [scene.node["status"][part]["example.com/gpu"] for part in ("capacity", "allocatable")] == ["2", "1"]
        node.conflicts.report("dns", "")
        assert await scene.writes_in(30) == 1 and "knarr.dev/conflicts" not in scene.node["metadata"]["labels"]


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"state": RuntimeCallError("refused")}, "is down: refused"),
        ({"state": RuntimeInfo("containerd", "2.0", False, False, "broken")}, "is not ready: broken"),
        ({"state": RuntimeInfo("containerd", "2.0", True, False, "no CNI")}, "network not ready: no CNI"),
        ({"state": RuntimeInfo("containerd", "2.0", True, False), "cni_problem": "own"}, "network not ready: own"),
        ({"cidrs": []}, "network not ready: the pod network is not configured yet"),
    ],
)
@on_jumping_clock
async def test_a_node_that_is_not_ready_says_why_and_looks_again_soon(scene, fault, message):
    node = scene.start()
    await node.register()
    healthy = {key: getattr(scene, key) for key in fault}
    async with running(node.run_status()):
        vars(scene).update(fault)
        assert await scene.writes_in(12) == 1
        assert (scene.condition()["message"], node.ready.is_set()) == (f"container runtime {message}", False)
        assert scene.node["status"]["nodeInfo"]["containerRuntimeVersion"] == "containerd://2.0"
        assert 7 <= scene.checks <= 10
        vars(scene).update(healthy)
        assert await scene.writes_in(1) == 1 and node.ready.is_set()


@on_jumping_clock
async def test_a_node_without_a_range_keeps_asking_for_one_unless_an_add_on_has_the_network(scene):
    scene.cidrs = []
    node = scene.start(pod_cidr="")
    await node.register()
    assert scene.condition()["message"].endswith("the node has no pod CIDR yet")
    async with running(node.run_status()):
        assert await scene.writes_in(35) == 3
    assert scene.condition()["message"].endswith("no pod CIDR is left for this node")
    scene.edit({"spec": {"podCIDR": RANGE}})
    assert (node.pod_ranges(), node.lacks_pod_cidr()) == ((RANGE,), False)
    scene.api.remove(NODES, "n")
    await scene.start(pod_cidr="", cri_endpoint="unix:///other").register()
    assert (scene.condition()["status"], scene.status.lacks_pod_cidr()) == ("True", False)


@on_jumping_clock
async def test_only_a_critical_failure_makes_the_node_not_ready(scene):
    node = scene.start()
    await node.register()

    async def after(name, is_critical):
        node.health.set(name, None if is_critical is None else TaskFailure("broken", is_critical))
        await asyncio.sleep(1)
        return scene.condition()["reason"], scene.condition("TasksFailing")["message"]

    async with running(node.run_status()):
        assert await after("logs", False) == ("KubeletReady", "logs: broken")
        assert await after("pod-start", True) == (status.PODS_CANNOT_START, "pod-start: broken; logs: broken")
        assert scene.checks == 3
        scene.cni_problem = "x"
        assert (await after("logs", None))[0] == "KubeletNotReady"
        scene.cni_problem = ""
        assert await after("pod-start", None) == ("KubeletReady", "all background tasks are running")
    node.health.set(status.STATUS_TASK, TaskFailure("cannot measure", True))
    scene.api.changes.clear()
    checks = scene.checks
    async with running(node.run_status()):
        assert (scene.condition()["message"], scene.checks) == ("node-status: cannot measure", checks + 1)
        assert scene.api.changes == ["patch nodes n"]
    node.health.failures = {"pod-start": TaskFailure("broken", True)}
    node.shutting_down = True
    await node.report_problem()
    assert (scene.condition()["reason"], scene.condition()["message"]) == ("KubeletNotReady", "node is shutting down")
    assert status.describe_failures(dict.fromkeys("abcdefghijkl", TaskFailure("x", False))).endswith("j: x; and 2 more")


@pytest.mark.parametrize("stale", [{"labels": {"kubernetes.io/os": "plan9"}}, {"annotations": None}, {}])
@on_jumping_clock
async def test_an_existing_node_is_patched_only_where_it_differs(scene, stale):
    await scene.start().register()
    metadata = scene.node["metadata"]
    scene.edit({"metadata": stale})
    scene.api.changes.clear()
    scene.api.errors["get nodes"] = [NotFound(404, "", "a lagging master")]
    await scene.start().register()
    assert scene.api.changes == ["create nodes n", *["patch nodes n"] * bool(stale)]
    assert (
        scene.node["metadata"]["labels"] == metadata["labels"]
        and status.VOLUMES_ANNOTATION in scene.node["metadata"]["annotations"]
    )


@on_jumping_clock
async def test_a_node_asks_for_the_range_that_its_pods_have_unless_that_is_taken(scene, monkeypatch):
    monkeypatch.setattr(status.cni, "ranges", lambda _: (RANGE,))
    scene.api.errors["create nodes"] = [Invalid(422, "", "taken")]
    await scene.start().register()
    assert (scene.node["spec"], elapsed()) == ({"taints": []}, 0)
    scene.api.errors["get nodes"] = [DOWN]
    await scene.start(settings=Settings(provider_id="x")).register()
    assert scene.node["spec"] == {"taints": [], "podCIDR": RANGE, "podCIDRs": [RANGE], "providerID": "x"}
    scene.edit({"spec": {"podCIDRs": ["10.244.9.0/24"]}})
    await scene.start(settings=Settings(provider_id="y")).register()
    assert (scene.node["spec"]["podCIDRs"], scene.node["spec"]["providerID"]) == (["10.244.9.0/24"], "x")


@pytest.mark.parametrize(
    ("holder", "is_renewed", "is_starting", "is_displaced"),
    [
        ("10.0.0.9", True, True, True),
        ("10.0.0.9", False, True, False),
        ("10.0.0.1", True, True, False),
        ("10.0.0.1", True, False, True),
    ],
)
@on_jumping_clock
async def test_a_clone_gives_way_while_a_moved_host_takes_its_node_back(
    scene, holder, is_renewed, is_starting, is_displaced
):
    node = scene.start()
    await node.register()
    scene.edit({"status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.9"}]}})
    metadata = {"name": "n", "namespace": NAMESPACE, "annotations": {HOLDER_ADDRESS: holder}}
    scene.api.store(LEASES, {"metadata": metadata, "spec": {"renewTime": "1"}})
    scene.api.changes.clear()
    node = scene.start() if is_starting else node
    async with running(node.register() if is_starting else node.run_status()) as task:
        await asyncio.sleep(11)
        assert task.done() == (holder == "10.0.0.1" and is_starting)
        scene.api.change(LEASES, "n", {"spec": {"renewTime": "2" if is_renewed else "1"}}, NAMESPACE)
        await asyncio.sleep(30)
        assert (node.displaced.is_set(), task.done(), scene.api.changes) == (is_displaced, not is_displaced, [])
    assert not is_displaced or "another host runs as n, at 10.0.0.9" in node.displacement.message


@pytest.mark.parametrize("is_renewed", [False, True])
@on_jumping_clock
async def test_the_look_for_a_clone_lasts_a_long_interval_and_begins_with_a_renewal(scene, is_renewed):
    await scene.start().register()
    scene.edit({"status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.9"}]}})
    scene.api.put(LEASES, "n", NAMESPACE, spec={"renewTime": "1", "leaseDurationSeconds": 240})
    scene.api.changes.clear()
    node = scene.start()
    async with running(node.register()) as task:
        await asyncio.sleep(61)
        assert (task.done(), scene.api.changes) == (False, ["patch leases n"])
        if is_renewed:
            scene.api.put(LEASES, "n", NAMESPACE, spec={"renewTime": "2"})
        await asyncio.sleep(3)
        assert (node.displaced.is_set(), task.done()) == (is_renewed, not is_renewed)


@on_jumping_clock
async def test_the_watch_passes_changes_on_and_a_deleted_node_is_not_created_again(scene):
    node = scene.start()
    await node.register()
    old = scene.node
    seen = []
    async with running(node.watch(scene.api, [seen.append])), running(node.run_status()):
        scene.api.change(NODES, "n", {"spec": {"unschedulable": True}})
        await asyncio.sleep(1)
        node.on_update(old)
        assert node.node == seen[-1] == scene.node and node.heartbeat._node_uid()
        scene.api.errors["patch nodes"] = [DOWN] * 5
        scene.cni_problem = "x"
        await asyncio.sleep(20)
        assert len(scene.api.errors.pop("patch nodes")) == 4
        scene.api.remove(NODES, "n")
        await asyncio.sleep(0.1)
        assert (node.heartbeat._node_uid(), len(seen)) == ("", 2)
        await asyncio.sleep(60)
    assert scene.node is None
    scene.api.store(NODES, old)
    await node.read()
    assert node.heartbeat._node_uid()


@on_jumping_clock
async def test_a_cloud_keeps_the_addresses_until_the_host_has_moved(scene):
    await scene.start(settings=Settings(cloud_provider="external")).register()
    of_cloud = [{"type": "ExternalIP", "address": "10.0.0.1"}]
    scene.edit({"status": {"addresses": of_cloud}})
    for address, external_cloud, kind in (
        ("10.0.0.1", True, "ExternalIP"),
        ("10.0.0.2", True, "InternalIP"),
        ("10.0.0.2", False, "InternalIP"),
    ):
        node = scene.start(settings=Settings(cloud_provider="external" if external_cloud else "none"), node_ip=address)
        await node.register()
        await node.report_first_status()
        assert scene.node["status"]["addresses"][0] == {"type": kind, "address": address}
        assert (address in scene.node["metadata"]["annotations"].values()) == external_cloud


@pytest.mark.parametrize("cri_endpoint", ["", "unix:///other"])
@on_jumping_clock
async def test_the_last_link_stays_until_it_is_read_and_loaded_images_are_reported_once(
    scene, monkeypatch, cri_endpoint
):
    monkeypatch.setattr("knarr.agent.node.image_status.IMAGES_MAX", 1)
    node = scene.start(cri_endpoint=cri_endpoint)
    await node.register()
    scene.edit({"metadata": {"annotations": {status.node_link.ANNOTATION: "last"}}})
    scene.listed = [Image("1", ("a:1",)), Image("2", ("b:1",))]
    for _ in range(2):
        await node.report_loaded_images({"a:1": "a@1", "b:1": "b@1"})
    annotations = scene.node["metadata"]["annotations"]
    assert (scene.checks, scene.node["status"]["images"][0]["names"]) == (2, ["a@1", "a:1"])
    assert status.MORE_IMAGES_ANNOTATION in annotations and (status.node_link.ANNOTATION in annotations) != bool(
        cri_endpoint
    )


@on_jumping_clock
async def test_a_node_keeps_its_ipv6_address_through_a_restart(scene, monkeypatch):
    host = SimpleNamespace(why_unsupported=lambda *_: "", detect_address=lambda _, current: current or "2001:db8::1")
    monkeypatch.setattr(addresses, "ipv6", host)
    await scene.start(pod_cidr="").register()
    published = [*scene.node["status"]["addresses"], {"type": "InternalIP", "address": "2001:db8::2"}]
    scene.edit({"spec": {"podCIDRs": [RANGE, "fd00::/64"]}, "status": {"addresses": published}})
    node = scene.start(pod_cidr="")
    await node.register()
    await node.report_first_status()
    assert node.addresses.ips[1:] == ("2001:db8::2",)


@on_jumping_clock
async def test_a_node_reports_ipv6_once_it_has_such_a_range_and_goes_on_without(scene, monkeypatch):
    host = SimpleNamespace(why_unsupported=lambda *_: "", detect_address=lambda *_, **__: "2001:db8::1")
    monkeypatch.setattr(addresses, "ipv6", host)
    node = scene.start(pod_cidr="")
    await node.register()
    assert scene.node["metadata"]["annotations"]["knarr.dev/ipv6"] == "ready" and len(node.addresses.ips) == 1
    scene.edit({"spec": {"podCIDRs": [RANGE]}})
    async with running(node.run_status()):
        scene.edit({"spec": {"podCIDRs": [RANGE, "fd00::/64"]}})
        await asyncio.sleep(0.1)
        assert scene.node["status"]["addresses"][1] == {"type": "InternalIP", "address": "2001:db8::1"}
        host.why_unsupported = lambda *_: "it is off"
        await asyncio.sleep(20)
    assert scene.node["metadata"]["annotations"]["knarr.dev/ipv6"] == "it is off"
    assert scene.condition("TasksFailing")["message"] == "ipv6: new pods get no IPv6 address: it is off"
    assert (scene.condition()["status"], node.addresses.usable(node.pod_ranges())) == ("True", (RANGE,))


@on_jumping_clock
async def test_a_field_that_the_server_stores_in_another_form_is_not_written_again(scene, monkeypatch):
    """A real server omits empty lists, and has its own notation for quantities."""
    patch = scene.api.patch

    async def patch_and_rewrite(resource, name, body, **options):
        stored = {field: None if value == [] else value for field, value in body["status"].items()}
        stored |= {"allocatable": {"cpu": "2000m"}} if "allocatable" in stored else {}
        return await patch(resource, name, body | {"status": stored}, **options)

    monkeypatch.setattr(scene.api, "patch", patch_and_rewrite)
    await scene.start().register()
    scene.edit({"status": {"images": None, "allocatable": {"cpu": "2000m"}}})
    async with running(scene.status.run_status()):
        await asyncio.sleep(15)
        assert await scene.writes_in(120) == 0
        scene.edit({"status": {"images": [{"names": ["forged"]}]}})
        assert (await scene.writes_in(120), scene.node["status"].get("images")) == (1, None)
