"""Goal: real containers get their devices, and keep them to themselves through accidents. Method: the whole agent
with a plugin in the same process."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from knarr.agent.devices import checkpoint

from tests.cluster.agent.node import NODE, RUN, TestNode
from tests.support.device_plugin import RESOURCE, FakePlugin, needs
from tests.support.dra_driver import FakeDriver, allocated, claim_status
from tests.support.polling import until

CDI_DIRECTORY = Path("/run/cdi")
WAIT = "trap exit TERM; sleep 1000 & wait"
USER = needs(1, command=["sh", "-c", f"echo has $DEVICES; {WAIT}"])


async def until_allocatable(node: TestNode, count: int) -> None:
    await node.api.until(lambda: node.api.get("nodes", NODE)["status"]["allocatable"].get(RESOURCE) == str(count))


async def until_warned(node: TestNode, pod: str, text: str) -> None:
    await node.api.until(lambda: any(text in message for _, _, message in node.api.events(pod)))


@pytest.mark.parametrize(("runtime", "socket"), [("cri", "plugins_registry/p"), ("docker", "device-plugins/p")])
async def test_a_container_gets_its_devices_and_shows_their_health(tmp_path: Path, runtime: str, socket: str) -> None:
    (library := tmp_path / "library").write_text("driver")
    plugin = FakePlugin(tmp_path / "agent", "ab", socket, pre_start_required=True)
    plugin.edits = {
        "mounts": [{"container_path": "/library", "host_path": str(library), "read_only": True}],
        "devices": [{"container_path": "/dev/gpu", "host_path": "/dev/zero", "permissions": "rw"}],
    }
    async with TestNode(tmp_path, runtime) as node, plugin:
        await until_allocatable(node, 2)
        script = f"echo $DEVICES `cat /library` `head -c3 /dev/gpu | wc -c`; {WAIT}"
        node.run("p", needs(1, command=["sh", "-c", script]))
        await node.until_logged("p", "a driver 3")
        assert plugin.requests("PreStartContainer") == [{"ids": ["a"]}]

        plugin.set_health("a", "Unhealthy")
        health = [{"name": RESOURCE, "resources": [{"resourceID": "a", "health": "Unhealthy"}]}]
        await node.api.until(lambda: node.container("p").get("allocatedResourcesStatus") == health)
        await until_allocatable(node, 1)
        node.run("large", needs(2))
        await node.until_ended("large")
        assert node.status("large")["reason"] == "UnexpectedAdmissionError"
        await check_cdi_is_obeyed_or_rejected(node, plugin)


async def check_cdi_is_obeyed_or_rejected(node: TestNode, plugin: FakePlugin) -> None:
    kind = f"example.com/test{RUN}"
    plugin.edits = {"annotations": {"cdi.k8s.io/test": f"{kind}=b"}}
    container = needs(1, command=["sh", "-c", f"echo $FROM_CDI; {WAIT}"])
    if not (await node.agent.runtime.info()).cdi:
        node.run("cdi", container)
        await until_warned(node, "cdi", "needs CDI")
        return
    with cdi_device(kind):
        node.run("cdi", container)
        await node.until_logged("cdi", "injected")


@contextmanager
def cdi_device(kind: str) -> Iterator[None]:
    """Define the device KIND=b, which sets the variable FROM_CDI."""
    file = CDI_DIRECTORY / f"knarr-test-{RUN}.json"
    file.parent.mkdir(exist_ok=True)
    device = {"name": "b", "containerEdits": {"env": ["FROM_CDI=injected"]}}
    file.write_text(json.dumps({"cdiVersion": "0.5.0", "kind": kind, "devices": [device]}))
    try:
        yield
    finally:
        file.unlink()


async def test_a_device_stays_with_its_pod_until_that_has_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with TestNode(tmp_path) as node:
        async with FakePlugin(tmp_path / "agent", "abc"):
            await until_allocatable(node, 3)
            for name, device in (("first", "a"), ("orphan", "b")):
                node.run(name, USER)
                await node.until_logged(name, f"has {device}")
            await node.stop_agent()
        for file in node.config.pods_dir.glob(f"*/{checkpoint.FILE}"):
            file.unlink()
        node.api.delete("pods", "orphan", grace=0)
        node.run("second", USER | needs(2))
        await node.start_agent()
        await until_allocatable(node, 0)
        await until_warned(node, "second", "waiting for the device plugin")

        async with FakePlugin(tmp_path / "agent", "abc"):
            await node.until_logged("second", "has bc")
            assert node.container("first")["restartCount"] == 0
            stop, may_stop = node.agent.runtime.stop_container, asyncio.Event()

            async def stop_later(*arguments: Any) -> None:
                await may_stop.wait()
                await stop(*arguments)

            monkeypatch.setattr(node.agent.runtime, "stop_container", stop_later)
            node.api.delete("pods", "first", grace=0)
            node.run("third", USER)
            await until_warned(node, "third", "waiting for a terminating pod")
            may_stop.set()
            await node.until_logged("third", "has a")


async def test_a_claim_is_prepared_until_its_last_pod_has_stopped(tmp_path: Path) -> None:
    name = f"test{RUN}.example.com"
    user = {"command": ["sh", "-c", f"echo $FROM_CDI; {WAIT}"], "resources": {"claims": [{"name": "gpu"}]}}
    async with TestNode(tmp_path) as node:
        driver = FakeDriver(tmp_path / "agent/plugins_registry/d", partial(node.api.get, "resourceclaims"), name)
        async with driver:
            driver.enter_context(cdi_device(f"{name}/device"))
            await until(lambda: driver.registrations)
            for pod, container in (("user", user), ("orphan", {"command": user["command"]})):
                node.run(pod, container, resourceClaims=[{"name": "gpu", "resourceClaimName": "shared"}])
            uids = [node.api.get("pods", pod)["metadata"]["uid"] for pod in ("user", "orphan")]
            status = claim_status(uids, allocated("b", driver=name))
            node.api.put("resourceclaims", {"metadata": {"name": "shared"}, "status": status})
            await node.until_ready("orphan")
            if (await node.agent.runtime.info()).cdi:
                await node.until_logged("user", "injected")
            else:
                await until_warned(node, "user", "needs CDI, which containerd")
            driver.report("b", "UNHEALTHY")
            health = [{"name": "claim:gpu", "resources": [{"resourceID": f"{name}/device=b", "health": "Unhealthy"}]}]
            await node.api.until(lambda: node.container("user").get("allocatedResourcesStatus") == health)

            await node.stop_agent()
            node.api.delete("pods", "orphan", grace=0)
            await node.start_agent()
            await until(lambda: node.agent.claims.holders() == {uids[0]})
            assert driver.prepared == {"shared"}
            driver.error = "busy"
            node.api.delete("pods", "user")
            await until_warned(node, "user", "NodeUnprepareResources failed for ResourceClaim shared: busy")
            assert node.status("user")["phase"] in ("Pending", "Running")
            driver.error = ""
            await node.until_gone("user")
            assert not driver.prepared
