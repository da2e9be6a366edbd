"""Goal: under disk pressure the namespace that holds most pays. Method: a hollow node with real files, on a disk that
reports to be small and full."""

from __future__ import annotations

import os
from unittest.mock import AsyncMock

import pytest
from knarr.agent.local_volumes import LocalVolumes, Record
from knarr.agent.node.pressure import CRITICAL_PRIORITY, Observation
from knarr.agent.runtime import Image

from tests.cluster.agent.node import NODE, TestNode

KIB = 1 << 10


@pytest.fixture
async def node(tmp_path, monkeypatch, request):
    monkeypatch.setattr(
        "knarr.agent.node.housekeeping.measure_filesystem", lambda _: (Observation(0, 4000 * KIB), Observation(0, 200))
    )
    monkeypatch.setattr("knarr.agent.node.housekeeping.SCAN_WAIT_SECONDS", 120)
    signal = getattr(request, "param", "nodefs.available")
    async with TestNode(tmp_path, "hollow", eviction_hard={signal: "10%"}) as made:
        await start(made, "modest", 150)
        yield made


async def start(node, namespace, size_kib, priority=0, request="0"):
    """Run a pod with a file of this size in its emptyDir, and return that directory."""
    name, volumes = f"p{len(node.agent.workers)}", [{"name": "v", "emptyDir": {}}]
    spec = {
        "nodeName": NODE,
        "priority": priority,
        "containers": [{"name": "c", "image": namespace, "resources": {"requests": {"ephemeral-storage": request}}}],
        "volumes": volumes,
    }
    pod = node.api.put("pods", {"metadata": {"name": name}, "spec": spec, "status": {"phase": "Pending"}}, namespace)
    await node.api.until(lambda: node.api.get("pods", name, namespace)["status"]["phase"] == "Running")
    directory = node.config.pods_dir / pod["metadata"]["uid"] / "volumes/kubernetes.io~empty-dir/v"
    directory.mkdir(parents=True)
    (directory / "file").write_bytes(os.urandom(size_kib * KIB))
    return directory


async def evicted(node):
    await node.agent.keeper.check()
    return [worker.pod["metadata"]["namespace"] for worker in node.agent.workers.values() if worker._rejection]


@pytest.mark.parametrize(("pod_count", "victim"), [(5, "spread"), (2, "modest")])
async def test_usage_that_is_spread_over_many_pods_counts_if_it_hogs_the_disk(node, pod_count, victim) -> None:
    for _ in range(pod_count):
        await start(node, "spread", 100, priority=10)
    assert await evicted(node) == [victim]


@pytest.mark.parametrize(
    ("claim", "size_kib", "has_pod", "victims"),
    [("1Ki", 900, True, ["db"]), ("1Ki", 900, False, []), ("1Mi", 900, True, ["modest"]), ("1Ti", 3000, True, ["db"])],
)
async def test_a_local_volume_counts_beyond_its_claim_and_keeps_its_data(node, claim, size_kib, has_pod, victims):
    volumes = LocalVolumes(node.config.data_dir)
    file = volumes.open(volumes.default / "pvc-1", Record(claim="db/data", size=claim), False) / "file"
    file.write_bytes(data := os.urandom(size_kib * KIB))
    if has_pod:
        await start(node, "db", 0)
    assert await evicted(node) == victims and file.read_bytes() == data


async def test_requests_and_claims_together_cover_at_most_half_of_the_disk(node):
    volumes = LocalVolumes(node.config.data_dir)
    directory = volumes.open(volumes.default / "pvc-1", Record(claim="large/data", size="1Ti"), False)
    (directory / "file").write_bytes(os.urandom(1900 * KIB))
    await start(node, "large", 1300, request="1500Ki")
    assert await evicted(node) == ["large"]


async def test_a_namespace_that_uses_almost_nothing_is_spared_beside_one_within_its_requests(node):
    await start(node, "tiny", 4, priority=-1)
    await start(node, "large", 1300, request="1500Ki")
    assert await evicted(node) == ["modest"]


@pytest.mark.parametrize("claim", ["1Ki", "1Ti"])
async def test_large_scratch_space_is_evicted_before_the_owner_of_a_larger_volume(node, claim):
    volumes = LocalVolumes(node.config.data_dir)
    directory = volumes.open(volumes.default / "pvc-1", Record(claim="db/data", size=claim), False)
    (directory / "file").write_bytes(os.urandom(2800 * KIB))
    await start(node, "db", 0)
    await start(node, "scratch", 320)
    assert await evicted(node) == ["scratch"]


async def test_an_image_counts_for_the_namespace_that_uses_it(node) -> None:
    await start(node, "large", 0)
    _, container = await node.agent.runtime.containers()
    node.agent.runtime.images = AsyncMock(return_value=[Image(container.image_ref, size=1000 * KIB)])
    assert await evicted(node) == ["large"]


@pytest.mark.parametrize("node", ["nodefs.inodesFree"], indirect=True)
async def test_empty_files_count_when_inodes_are_short(node) -> None:
    directory = await start(node, "files", 0)
    for number in range(50):
        (directory / str(number)).touch()
    assert await evicted(node) == ["files"]


async def test_neighbours_do_not_pay_for_a_critical_pod(node) -> None:
    await start(node, "critical", 1000, CRITICAL_PRIORITY)
    assert await evicted(node) == []
