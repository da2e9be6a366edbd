"""Goal: each container gets the right devices, and no device goes to two pods. Method: the device manager and its
sockets with a plugin in the same process."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from grpc.aio import AioRpcError
from knarr.agent.devices import checkpoint, plugin_client, plugins, sockets
from knarr.agent.devices.allocations import ANNOTATION, Allocation, ContainerEdits, with_devices
from knarr.agent.devices.errors import AllocationFailed, DeviceError
from knarr.agent.devices.manager import DeviceManager
from knarr.agent.pods.podspec import POD_UID
from knarr.agent.runtime import Container, ContainerSpec, ContainerState, Device, Mount, Namespaces
from knarr.agent.volumes.disk_queue import DiskQueue
from knarr.kits.tasks import TaskSet

from tests.support.device_plugin import RESOURCE, FakePlugin, needs, pod_resources
from tests.support.polling import until


class Node:
    def __init__(self, root: Path) -> None:
        self.root, self.pods, self.annotations = root, {}, {}
        self.plugins = plugins.DevicePlugins(lambda: {"metadata": {"annotations": self.annotations}})
        self.manager = DeviceManager(self.plugins, root / "pods", self.pods.values, lambda _: None)

    @asynccontextmanager
    async def plugin(self, ids: str, **options: Any) -> AsyncIterator[FakePlugin]:
        before = self.plugins.find(RESOURCE)
        async with FakePlugin(self.root, ids, **options) as plugin:
            await until(lambda: self.plugins.get(RESOURCE).healthy_ids() == set(ids))
            yield plugin
        await until(lambda: self.plugins.find(RESOURCE) is before)

    async def run(self, name: str, *counts: int, init: Any = ()) -> list[str]:
        """Prepare a pod, and return the devices of each container."""
        named = [{"name": f"c{n}", **each} for n, each in enumerate((*init, *map(needs, counts)))]
        spec = {"initContainers": named[: len(init)], "containers": named[len(init) :]}
        pod = self.pods[name] = {"metadata": {"name": name, "namespace": "n", "uid": name}, "spec": spec}
        await self.manager.prepare_pod(pod, DiskQueue())
        found = [await self.manager.prepare_container(pod, each["name"], DiskQueue()) for each in named]
        return [each[RESOURCE].edits.env["DEVICES"] if each else "" for each in found]


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(sockets, "CHECK_SECONDS", 0.05)
    node, tasks = Node(tmp_path), TaskSet("test")
    for name in ("device-plugins", "pod-resources"):
        tasks.spawn(sockets.KubeletSocket(name, tmp_path, tmp_path, node.manager).run())
    yield node
    await tasks.close()
    await node.plugins.close()


def running(uid: str, ids: str) -> Container:
    annotations = {ANNOTATION: json.dumps({RESOURCE: list(ids)})}
    return Container(uid, "", "c0", 0, ContainerState.RUNNING, 0, labels={POD_UID: uid}, annotations=annotations)


async def test_devices_of_init_containers_are_reused_but_not_those_of_sidecars(node: Node) -> None:
    async with node.plugin("abcd"):
        init = needs(2), needs(1, restartPolicy="Always"), needs(2)
        assert await node.run("p", 1, 0, 2, init=init) == ["ab", "a", "bc", "b", "", "cd"]


async def test_concurrent_pods_share_no_device_whatever_the_plugin_prefers(node: Node) -> None:
    async with node.plugin("abc", get_preferred_allocation_available=True) as plugin:
        plugin.preferred = "cx"
        *given, last = await asyncio.gather(*(node.run(name, 1) for name in "pqrs"), return_exceptions=True)
        assert given == [["c"], ["a"], ["b"]] and isinstance(last, AllocationFailed)


async def test_the_preference_must_include_reused_devices(node: Node) -> None:
    async with node.plugin("abc", get_preferred_allocation_available=True) as plugin:
        plugin.preferred = "bc"
        assert await node.run("p", 2, init=[needs(1)]) == ["b", "bc"]
        [request] = plugin.requests("GetPreferredAllocation")[1]["containers"]
        assert request == {"available": ["a", "b", "c"], "mustInclude": ["b"], "size": 2}


async def test_a_pod_that_does_not_fit_the_healthy_devices_holds_none(node: Node) -> None:
    async with node.plugin("ab") as plugin:
        plugin.set_health("a", "Unhealthy")
        await until(lambda: node.plugins.amounts() == {RESOURCE: (2, 1)})
        with pytest.raises(AllocationFailed, match="Requested: 1, Available: 0"):
            await node.run("large", 1, 1)
        assert await node.run("small", 1) == ["b"]


@pytest.mark.parametrize("method", ["GetPreferredAllocation", "Allocate", "PreStartContainer"])
async def test_an_error_of_the_plugin_stops_the_start(node: Node, method: str) -> None:
    async with node.plugin("a", get_preferred_allocation_available=True, pre_start_required=True) as plugin:
        plugin.failing_method = method
        with pytest.raises(DeviceError, match="out of order"):
            await node.run("p", 1)


async def test_only_new_pods_wait_for_a_plugin_that_has_stopped(node: Node) -> None:
    async with node.plugin("ab"):
        await node.run("p", 1)
    assert node.plugins.amounts() == {RESOURCE: (2, 0)}
    await node.manager.restore([running("p", "a")])
    assert await node.run("p", 1) == ["a"]
    with pytest.raises(DeviceError, match="waiting for the device plugin"):
        await node.run("q", 1)


async def test_the_node_remembers_which_resources_need_a_plugin(node: Node) -> None:
    assert await node.run("p", 1) == [""]
    node.annotations[plugins.RESOURCES_ANNOTATION] = f"cpu,{RESOURCE}"
    assert node.plugins.amounts() == {RESOURCE: (0, 0)}
    with pytest.raises(DeviceError, match="waiting for the device plugin"):
        await node.run("q", 1)


async def test_a_resource_stays_while_one_of_two_plugins_runs(node: Node) -> None:
    async with node.plugin("a"):
        async with node.plugin("ab", socket="device-plugins/new.sock"):
            assert node.plugins.amounts() == {RESOURCE: (2, 2)}
        assert await node.run("p", 1) == ["a"]


async def test_of_two_plugins_the_last_list_of_devices_counts(node: Node) -> None:
    async with node.plugin("a") as old, FakePlugin(node.root, "", "device-plugins/new.sock") as new:
        assert await node.run("p", 1) == ["a"]
        new.set_health("b", "Healthy")
        await until(lambda: node.plugins.state(RESOURCE, "b"))
        old.set_health("a", "Unhealthy")
        await until(lambda: node.plugins.amounts() == {RESOURCE: (1, 0)})


async def test_a_plugin_gets_one_allocation_at_a_time(node: Node) -> None:
    async with node.plugin("abc", get_preferred_allocation_available=True) as plugin:
        plugin.delay = 0.02
        await asyncio.gather(*(node.run(name, 1) for name in "pqr"))
        assert not plugin.had_concurrent_calls


async def test_a_hanging_plugin_is_named(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plugin_client, "ALLOCATE_SECONDS", 0.01)
    async with node.plugin("a") as plugin:
        plugin.delay = 1000
        with pytest.raises(DeviceError, match=f"plugin of {RESOURCE} does not respond"):
            await node.run("p", 1)


def test_a_renamed_device_is_mounted_in_a_user_namespace() -> None:
    edits = ContainerEdits(devices=(Device("/dev/gpu0", "/dev/gpu1"), Device("/dev/ctl", "/dev/ctl")))
    spec = ContainerSpec("c", 0, "i", namespaces=Namespaces(host_ids=range(1 << 16, 2 << 16)))
    spec = with_devices(spec, {RESOURCE: Allocation(("a",), edits)})
    assert spec.plugin_devices == (Device("/dev/gpu1", "/dev/gpu1"), Device("/dev/ctl", "/dev/ctl"))
    assert spec.mounts == (Mount("/dev/gpu0", "/dev/gpu1", idmapped=False),)


async def test_after_a_reboot_only_missing_devices_are_replaced(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    async with node.plugin("bc"):
        assert [await node.run(name, 1) for name in "pq"] == [["b"], ["c"]]
    monkeypatch.setattr(checkpoint, "boot_id", lambda: "next")
    await node.manager.restore([])
    with pytest.raises(DeviceError, match="waiting for the device plugin"):
        await node.run("q", 1)
    async with node.plugin("ac") as plugin:
        assert [await node.run(name, 1) for name in "qp"] == [["c"], ["a"]]
        assert len(plugin.requests("Allocate")) == 2


@pytest.mark.parametrize("content", ["", '{"boot_id": "x", "alloc', "[]", '{"allocations": 1}'])
async def test_containers_make_up_for_a_damaged_checkpoint(node: Node, content: str) -> None:
    checkpoint.write(node.root / "pods/p", content.encode())
    await node.manager.restore([running("p", "a")])
    async with node.plugin("ab"):
        assert [await node.run(name, 1) for name in "qp"] == [["b"], ["a"]]


async def test_a_running_container_wins_over_an_outdated_checkpoint(node: Node) -> None:
    async with node.plugin("ab"):
        assert await node.run("p", 1) == ["a"]
        await node.manager.restore([running("q", "a")])
        assert await node.run("p", 1) == ["b"]


async def test_invalid_registrations_are_rejected(node: Node) -> None:
    async with node.plugin("a") as plugin:
        for name in ("cpu", "kubernetes.io/gpu", "requests.a.com/b", "a.com/b,c", "A.com/b", "a.com/" + "b" * 64):
            with pytest.raises(AioRpcError, match="is invalid"):
                await plugin.register(resource_name=name)
        with pytest.raises(AioRpcError, match="is not supported"):
            await plugin.register(version="v1alpha")


async def test_a_deleted_socket_is_created_again_and_plugins_can_notice_that(node: Node) -> None:
    async with node.plugin("a") as plugin:
        (socket := plugin.socket.with_name("kubelet.sock")).unlink()
        await until(socket.exists)
        assert not plugin.socket.exists() and socket.stat().st_mode & 0o777 == 0o600


async def test_pod_resources_are_listed_by_a_server_that_starts_on_demand(node: Node) -> None:
    async with node.plugin("a"):
        await node.run("p", 1, init=[needs(1)])
        assert not (node.root / "pod-resources.sock").exists()
        devices = [{"resourceName": RESOURCE, "deviceIds": ["a"], "topology": {"nodes": [{"id": "1"}]}}]
        pod = {"name": "p", "namespace": "n", "containers": [{"name": "c1", "devices": devices}]}
        assert await pod_resources(node.root, "List") == {"podResources": [pod]}
        assert await pod_resources(node.root, "Get", pod_name="p", pod_namespace="n") == {"podResources": pod}
        assert await pod_resources(node.root, "GetAllocatableResources") == {"devices": devices}
        with pytest.raises(AioRpcError, match="pod p in namespace other not found"):
            await pod_resources(node.root, "Get", pod_name="p", pod_namespace="other")
