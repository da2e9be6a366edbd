"""Goal: pods on Docker survive what happens to the agent and to Docker itself, and other people's containers are never
touched. Method: the whole agent with Docker Engines of this test, which are stopped and started."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from knarr.agent import preflight
from knarr.agent.daemons.docker import wait_for_engine
from knarr.agent.errors import AgentError
from knarr.agent.runtime import SandboxSpec
from knarr.agent.runtime.docker.engine import Engine

from tests.cluster.agent.dockerd import Dockerd, shared
from tests.cluster.agent.node import TestNode, own_docker
from tests.cluster.agent.test_agent import SLEEP

STRANGER = {"Image": "knarr.dev/busybox:1", "Cmd": ["sleep", "1000"], "HostConfig": {"NetworkMode": "none"}}


@pytest.fixture(params=[False, True], ids=["restarted", "live-restore"])
async def dockerd(request: pytest.FixtureRequest) -> AsyncIterator[Dockerd]:
    made = Dockerd(live_restore=request.param)
    try:
        await asyncio.to_thread(made.start)
        yield made
    finally:
        await asyncio.to_thread(made.remove)


async def test_pods_survive_the_agent_and_docker(dockerd: Dockerd, tmp_path: Path) -> None:
    engine = Engine(dockerd.endpoint)
    async with TestNode(tmp_path, "docker", docker_endpoint=dockerd.endpoint) as node:
        stranger = (await engine.call("POST", "/containers/create", {"name": "stranger"}, STRANGER))["Id"]
        await engine.call("POST", f"/containers/{stranger}/start")
        node.run("stays", SLEEP)
        node.run("goes", SLEEP)
        await node.until_ready("stays")
        await node.until_ready("goes")
        before = node.container("stays")["containerID"]
        assert before.startswith("docker://")

        await node.stop_agent()
        node.api.delete("pods", "goes", grace=0)
        await node.start_agent()
        assert node.agent is not None
        await node.until_sandboxes("stays")
        assert node.container("stays")["containerID"] == before and node.container("stays")["restartCount"] == 0

        await asyncio.to_thread(dockerd.stop)
        await asyncio.to_thread(dockerd.start)
        node.run("next", SLEEP)
        await node.until_ready("next")
        if dockerd.live_restore:
            assert node.container("stays")["containerID"] == before and node.container("stays")["restartCount"] == 0
            assert (await engine.call("GET", f"/containers/{stranger}/json"))["State"]["Running"]
        else:
            await node.api.until(lambda: node.container("stays")["containerID"] != before)
            await node.until_ready("stays")
    left = await engine.call("GET", "/containers/json", {"all": "1"})
    assert [each["Names"] for each in left] == [["/stranger"]]
    await engine.call("DELETE", f"/containers/{stranger}", {"force": "1"})
    await engine.close()


async def test_addresses_are_freed_after_a_power_cut_and_a_prune(tmp_path: Path) -> None:
    engine, state = Engine(shared().endpoint), tmp_path / "agent"
    async with own_docker(tmp_path) as runtime:
        dead, pruned = [await runtime.run_sandbox(SandboxSpec(name, "default", name, 0)) for name in ("a", "b")]
        await engine.call("POST", f"/containers/{dead}/stop", {"t": "0"})
        await engine.call("DELETE", f"/containers/{pruned}", {"force": "1"})
        await engine.close()
        (state / "docker").mkdir(exist_ok=True)
        for path in (state / "cni/results" / f"{dead}.json", state / "docker/pulled.json"):
            path.write_bytes(b"")
        assert await runtime.images() and not (await runtime.sandbox(dead)).ready
        await runtime.stop_sandbox(dead)
        new = await runtime.sandbox(await runtime.run_sandbox(SandboxSpec("a", "default", "a", 1)))
        assert tuple(path.name for path in state.glob("cni/ipam/*/10.*")) == new.ips


async def test_a_chained_plugin_runs_after_a_restart_of_the_agent(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "docker", docker_endpoint=shared().endpoint) as node:
        await node.stop_agent()
        path = node.config.cni_dir / "net.d/10-knarr.conflist"
        network = json.loads(path.read_text())
        network["plugins"].append({"type": "tuning", "sysctl": {"net.core.somaxconn": "777"}})
        path.write_text(json.dumps(network))
        await node.start_agent()
        probe = {"exec": {"command": ["grep", "-x", "777", "/proc/sys/net/core/somaxconn"]}, "periodSeconds": 1}
        node.run("tuned", SLEEP | {"readinessProbe": probe})
        await node.until_ready("tuned")


async def test_no_docker_is_one_clear_line(tmp_path: Path) -> None:
    endpoint = f"unix://{tmp_path}/docker.sock"
    with pytest.raises(AgentError, match=f"no Docker Engine responds on {endpoint}") as caught:
        await wait_for_engine(endpoint, 0.1)
    assert "apt-get install docker.io" in caught.value.hint
    told = await asyncio.to_thread(preflight, None, endpoint)
    assert told == (caught.value.message, caught.value.hint)
