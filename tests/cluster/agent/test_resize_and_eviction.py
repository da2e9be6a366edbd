"""Goal: a node changes, measures and evicts real containers. Method: the whole agent against a small API; cgroups and
disks are the machine's, the thresholds are set so that they are met."""

import copy
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from knarr.agent.node.machine import measure
from knarr.agent.node.pressure import Observation
from knarr.agent.pods.podspec import cgroup
from knarr.agent.server.handlers import Response
from knarr.settings.declarations import Settings

from tests.cluster.agent.node import NODE, TestNode
from tests.support.isolation import cgroups_below
from tests.support.polling import until

LOOP = "trap 'exit 0' TERM; while :; do sleep 0.05; done"


@pytest.fixture(params=["cri", "docker"])
async def node(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[TestNode]:
    monkeypatch.setattr("knarr.agent.node.housekeeping.CHECK_SECONDS", 0.2)
    async with TestNode(tmp_path, request.param, eviction_hard={}) as made:
        yield made


def settings(container: str) -> set[bool]:
    """Whether the limits that are set for a container are those that the test wants."""
    limits = {"memory.max": "67108864", "memory.limit_in_bytes": "67108864", "cpu.cfs_quota_us": "20000"}
    files = [Path(group, name) for group in cgroups_below({container}) for name in limits]
    return {file.read_text().strip() == limits[file.name] for file in files if file.exists()}


async def test_resources_change_in_place_and_are_measured(node: TestNode) -> None:
    def asks(cpu: str, memory: str) -> dict[str, Any]:
        return {"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}}

    node.run("p", {"command": ["sh", "-c", LOOP], "resources": asks("100m", "32Mi")})
    await node.until_ready("p")
    changed = copy.deepcopy(node.api.get("pods", "p")) or {}
    container = changed["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
    changed["spec"]["containers"][0]["resources"] = asks("200m", "64Mi")
    node.api.put("pods", changed)
    await node.api.until(lambda: any(reason == "ResizeCompleted" for _, reason, _ in node.api.events("p")))
    assert settings(container) == {True}
    await node.api.until(lambda: node.container("p")["resources"] == asks("200m", "64Mi"))
    assert node.container("p")["restartCount"] == 0
    assert node.agent is not None
    answer = await node.agent.handlers.handle("GET", "/metrics/cadvisor", {})
    assert isinstance(answer, Response)
    lines = answer.body.decode().splitlines()
    for name in ("container_memory_cache", "container_cpu_cfs_periods_total", "container_network_receive_bytes_total"):
        assert any(line.startswith(name) and 'pod="p"' in line for line in lines), name

    async def pod_cpu_ns() -> int:
        summary = json.loads((await node.agent.handlers.handle("GET", "/stats/summary", {})).body)
        return summary["pods"][0]["cpu"]["usageCoreNanoSeconds"]

    before = await pod_cpu_ns()
    await node.agent.runtime.stop_container(container, 0)
    assert await pod_cpu_ns() >= before > 0, "the pod's counter outlasts its containers"


async def test_pods_go_for_the_disk_they_use(node: TestNode, monkeypatch) -> None:
    """One is beyond its own limit; then the node's disk is declared short."""
    write = f"head -c 3000000 /dev/zero >/file; {LOOP}"
    limited = {"resources": {"limits": {"ephemeral-storage": "1Mi"}}}
    node.run("greedy", {"command": ["sh", "-c", write], **limited})
    node.run("large", {"command": ["sh", "-c", write]})
    node.run("small", {"command": ["sh", "-c", LOOP]})
    for name in ("large", "small"):
        await node.until_ready(name)
    await node.until_ended("greedy")
    status = node.status("greedy")
    assert status["reason"] == "Evicted"
    assert status["message"] == "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi. "
    assert node.agent is not None
    disk = Observation(5_000_000, 100_000_000), Observation(0, 0)
    monkeypatch.setattr("knarr.agent.node.disk_accounting.measure_filesystem", lambda _: disk)
    node.agent.keeper._thresholds = {"nodefs.available": "10%"}
    await node.until_ended("large")
    status = node.status("large")
    assert status["message"].startswith("The node was low on resource: ephemeral-storage. Threshold quantity: ")
    assert {c["type"]: c.get("reason") for c in status["conditions"]}["DisruptionTarget"] == "TerminationByKubelet"
    await node.api.until(lambda: node.condition("DiskPressure")[0] == "True")
    await node.api.until(lambda: "NoPodToEvict" in [reason for _, reason, _ in node.api.events(NODE)])
    assert node.ready("small")
    disk = Observation(50_000_000, 100_000_000), disk[1]
    await node.api.until(lambda: node.condition("DiskPressure")[0] == "False")


async def test_a_namespace_cannot_take_all_process_ids(tmp_path: Path) -> None:
    settings = Settings(system_reserved=(f"pid={measure(tmp_path).pids_max - 200}",))
    async with TestNode(tmp_path, settings=settings) as node:
        node.run("p", {"command": ["sleep", "600"]})
        await node.until_ready("p")
        [worker], cgroups = node.agent.workers.values(), node.agent.shared.cgroups
        path = cgroup(worker.pod, node.agent.facts())
        await until(lambda: (cgroups._directory("pids", path) / "pids.max").read_text() == "175\n")
        script = "for i in $(seq 250); do sleep 600 >/dev/null 2>&1 & done"
        result = await node.agent.runtime.exec_sync(next(iter(worker.containers)), ["sh", "-c", script], 0)
        assert b"fork" in result.stderr and 150 < cgroups.processes(path) <= 175


async def test_a_small_pool_of_process_ids_comes_under_pressure(tmp_path: Path, monkeypatch) -> None:
    settings = Settings(system_reserved=(f"pid={measure(tmp_path).pids_max - 200}",))
    async with TestNode(tmp_path, settings=settings, eviction_hard={"pid.available": "5%"}) as node:
        await node.agent.keeper.check()
        await node.api.until(lambda: node.condition("PIDPressure")[0] == "False")
        monkeypatch.setattr(type(node.agent.shared.cgroups), "processes", lambda *_: 195)
        await node.agent.keeper.check()
        await node.api.until(lambda: node.condition("PIDPressure")[0] == "True")


async def test_a_deleted_file_that_is_still_open_counts_once_for_its_namespace(tmp_path: Path) -> None:
    script = "exec 3>/tmp/x 4>&3; head -c 8000000 /dev/urandom >&3; rm /tmp/x; touch /tmp/done; sleep 600"
    probe = {"exec": {"command": ["ls", "/tmp/done"]}, "periodSeconds": 1}
    async with TestNode(tmp_path) as node:
        node.run("p", {"command": ["sh", "-c", script], "readinessProbe": probe})
        await node.until_ready("p")
        [worker] = node.agent.workers.values()
        usage = await node.agent.keeper._disk.namespace_usage(tmp_path, False, [worker], {})
        assert 8_000_000 <= usage.used[worker.namespace] < 16_000_000
