"""A node for tests: the real agent against a FakeApi, with real containers in its own containerd, or with hollow
ones."""

import asyncio
import atexit
import contextlib
import functools
import importlib.util
import os
import shutil
import tempfile
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from knarr.agent import AgentConfig
from knarr.agent.agent import Agent
from knarr.agent.daemons import docker
from knarr.agent.daemons.containerd import Containerd
from knarr.agent.host import cni as pod_network
from knarr.agent.host.mounts import unmount_below
from knarr.agent.images.store import store_of
from knarr.agent.node.teardown import drain_and_remove
from knarr.agent.runtime import Runtime
from knarr.agent.runtime.cri import CriRuntime
from knarr.client import Connection
from knarr.client.feed import FeedClient
from knarr.settings.declarations import Settings
lazy from knarr.agent.server.handlers import StreamResponse

from tests.cluster.agent.dockerd import shared
from tests.cluster.agent.fake_api import FakeApi
from tests.support.polling import DEADLINE_SECONDS, until

ROOT = Path(__file__).resolve().parents[3]
NODE = "node-1"
RUN = os.getpid()
"""Names and addresses of this process, so that leftovers of a killed run do not interfere."""
CIDR = f"10.253.{RUN % 250}.0/24"


@functools.cache
def images() -> Path:
    """The archive with the pause and busybox images, built once per run."""
    spec = importlib.util.spec_from_file_location("build_images", ROOT / "deploy/images/build.py")
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    folder = tempfile.mkdtemp(prefix="knarr-images-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    out = Path(folder) / "images.tar"
    assert module.main([str(out)]) == 0
    return out


def config_for(data_dir: Path, runtime: str = "cri", **more: Any) -> AgentConfig:
    return AgentConfig(
        kubeconfig=data_dir / "unused",
        node_name=NODE,
        node_ip="127.0.0.1",
        data_dir=data_dir,
        runtime=runtime,
        settings=replace(more.pop("settings", Settings()), cluster_cidr=CIDR),
        bridge=f"kt{RUN % 10_000_000}",
        port=0,
        **more,
    )


@contextlib.asynccontextmanager
async def own_docker(tmp_path: Path) -> AsyncIterator[Runtime]:
    """A runtime with the Docker Engine of these tests, and with its own pod network."""
    config = config_for(tmp_path, "docker", docker_endpoint=shared().endpoint)
    folder = tmp_path / "agent" / "cni"
    pod_network.write(folder / "net.d", (CIDR,), config.bridge, folder / "ipam")
    runtime = await docker.start(config)
    await load_into(config)
    try:
        yield runtime
    finally:
        for sandbox in await runtime.sandboxes():
            await runtime.remove_sandbox(sandbox.id)
        await runtime.close()
        await drain_and_remove(config)


async def load_into(config: AgentConfig) -> None:
    """Load the images of the tests."""
    store = store_of(config)
    try:
        await store.load(images())
    finally:
        await store.close()


@contextlib.asynccontextmanager
async def own_containerd(tmp_path: Path) -> AsyncIterator[CriRuntime]:
    config = config_for(tmp_path)
    containerd = Containerd(config)
    folder = tmp_path / "agent" / "cni"
    pod_network.write(folder / "net.d", (CIDR,), config.bridge, folder / "ipam")
    await containerd.start()
    await load_into(config)
    runtime = CriRuntime(containerd.endpoint)
    try:
        yield runtime
    finally:
        for sandbox in await runtime.sandboxes():
            await runtime.stop_sandbox(sandbox.id)
            await runtime.remove_sandbox(sandbox.id)
        await runtime.close()
        await containerd.stop()
        await drain_and_remove(config)


class TestNode:
    """`async with TestNode(tmp_path) as node: node.api.put("pods", ...)`. `restart` starts the agent again."""

    __test__ = False

    def __init__(self, data_dir: Path, runtime: str = "cri", **more: Any) -> None:
        if runtime == "docker":
            more.setdefault("docker_endpoint", shared().endpoint)
        self.config = config_for(data_dir, runtime, **more)
        self.api = FakeApi()
        self.api.pod_cidr = "" if runtime == "hollow" else CIDR
        self.agent: Agent | None = None
        self._connection: Connection | None = None
        self._plain_watches = patch.object(FeedClient, "has_feed", False)  # The fake has no feed.

    async def __aenter__(self) -> TestNode:
        self._connection = Connection((await self.api.start(),))
        self._plain_watches.start()
        try:
            await self.start_agent()
            if self.config.real:
                await load_into(self.config)
        except BaseException:
            self._plain_watches.stop()
            raise
        return self

    async def start_agent(self) -> None:
        assert self._connection is not None
        self.agent = Agent(self.config, self._connection)
        await self.agent.__aenter__()
        await self.agent.serve()
        await asyncio.wait_for(self.agent.node.ready.wait(), DEADLINE_SECONDS)

    async def stop_agent(self) -> None:
        if self.agent is not None:
            await self.agent.__aexit__(None, None, None)
            self.agent = None

    async def cut_power(self) -> None:
        """End the agent, all sandboxes and the pods' mounts.

        The agent ends first. It would stop a dying sandbox too, and containerd can fail one of two concurrent stops.
        """
        await self.stop_agent()
        async with contextlib.AsyncExitStack() as stack:
            if self.config.runtime == "docker":
                runtime: Runtime = docker.create_docker_runtime(self.config)
            else:
                containerd = Containerd(self.config)
                await containerd.start()
                stack.push_async_callback(containerd.stop)
                runtime = CriRuntime(containerd.endpoint)
            stack.push_async_callback(runtime.close)
            for sandbox in await runtime.sandboxes():
                await runtime.stop_sandbox(sandbox.id)
        unmount_below(self.config.pods_dir)

    async def __aexit__(self, *_: object) -> None:
        try:
            await self.stop_agent()
        finally:
            self._plain_watches.stop()
        await self.api.stop()
        await drain_and_remove(self.config)

    def condition(self, kind: str) -> tuple[str, str]:
        """Status and message of one of the Node's conditions."""
        conditions = (self.api.get("nodes", NODE) or {})["status"]["conditions"]
        return next(((c["status"], c["message"]) for c in conditions if c["type"] == kind), ("", ""))

    def reserved_addresses(self) -> set[str]:
        return {path.name for path in (self.config.cni_dir / "ipam" / self.config.bridge).glob("10.*")}

    async def until_only_addresses_of(self, *pods: str) -> None:
        """Wait until no other address is reserved. After a failed start, the agent's trial pod holds one briefly."""

        def check() -> bool:
            assert self.reserved_addresses() == {self.status(name)["podIP"] for name in pods}
            return True

        await until(check)

    # Pods

    def run(self, name: str, *containers: dict[str, Any], **spec: Any) -> None:
        made = [{"name": f"c{n}", "image": "knarr.dev/busybox:1", **c} for n, c in enumerate(containers)]
        inits = [{"image": "knarr.dev/busybox:1", **c} for c in spec.pop("initContainers", [])]
        body = {"containers": made, "nodeName": NODE, "terminationGracePeriodSeconds": 2, "restartPolicy": "Always"}
        if inits:
            body["initContainers"] = inits
        metadata = {"name": name, "generation": 1, "labels": {"app": name}}
        self.api.put("pods", {"metadata": metadata, "spec": {**body, **spec}, "status": {"phase": "Pending"}})

    def status(self, name: str) -> dict[str, Any]:
        pod = self.api.get("pods", name)
        return (pod or {}).get("status") or {}

    def container(self, name: str, index: int = 0) -> dict[str, Any]:
        found = self.status(name).get("containerStatuses") or []
        return found[index] if len(found) > index else {}

    def ready(self, name: str) -> bool:
        return any(c["type"] == "Ready" and c["status"] == "True" for c in self.status(name).get("conditions") or ())

    async def until_ready(self, name: str, seconds: float = DEADLINE_SECONDS) -> None:
        await self.api.until(lambda: self.ready(name), seconds)

    async def until_ended(self, name: str) -> None:
        await self.api.until(lambda: self.status(name).get("phase") in ("Succeeded", "Failed"))

    async def until_gone(self, name: str) -> None:
        await self.api.until(lambda: self.api.get("pods", name) is None)

    async def until_event(self, pod: str, kind: str, reason: str, message: str) -> None:
        await self.api.until(lambda: (kind, reason, message) in self.api.events(pod))

    async def until_sandboxes(self, *names: str) -> None:
        """Wait until the runtime has the sandboxes of these pods and no others."""

        async def check() -> bool:
            assert self.agent is not None
            assert sorted(each.name for each in await self.agent.runtime.sandboxes()) == sorted(names)
            return True

        await until(check)

    async def until_logged(self, pod: str, text: str) -> str:
        """Wait until the log of the pod's first container contains `text`. Returns the log."""

        async def check() -> str:
            log = await self.logs(pod)
            assert text in log
            return log

        return str(await until(check))

    async def logs(self, pod: str, container: str = "c0", **query: str) -> str:
        assert self.agent is not None
        flat = {k: [v] for k, v in query.items()}
        answer = await self.agent.handlers.handle("GET", f"/containerLogs/default/{pod}/{container}", flat)
        assert isinstance(answer, StreamResponse), answer
        return b"".join([chunk async for chunk in answer.chunks]).decode()
