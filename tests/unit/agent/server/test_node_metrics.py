"""Goal: a node's own series follow what it does. Method: the whole agent with the hollow runtime, whose counters are
compared before and after; volumes in a temporary directory; the kernel's files as text."""

import os
import threading
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.host import disk_io
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.host.disk_io import DiskIo
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.server.handlers import Handlers, Response
from knarr.agent.volumes import measure

from tests.cluster.agent.node import TestNode
from tests.support.polling import until
from tests.support.scrapes import Scrape


async def scrape(node: TestNode) -> Scrape:
    assert node.agent is not None
    response = await node.agent.handlers.handle("GET", "/metrics", {})
    assert isinstance(response, Response) and response.code == 200
    return Scrape(response.body.decode())


async def test_a_runtime_without_statistics_is_a_scrape_error(tmp_path: Path) -> None:
    runtime = Mock(stats=AsyncMock(side_effect=RuntimeCallError("the runtime is down")))
    response = await Handlers(runtime, Mock(), list, Mock(), str, tmp_path).handle("GET", "/metrics/resource", {})
    assert isinstance(response, Response) and response.code == 200
    assert [line for line in response.body.splitlines() if not line.startswith(b"#")] == [b"resource_scrape_error 1"]


async def test_the_life_of_a_pod_is_counted(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "hollow") as node:
        assert node.agent is not None
        before = await scrape(node)

        async def grown(metric: str, **labels: str) -> float:
            return (await scrape(node)).total(metric, **labels) - before.total(metric, **labels)

        mounts = [{"name": "v", "mountPath": "/v"}]
        node.run("p", {"volumeMounts": mounts}, volumes=[{"name": "v", "emptyDir": {}}])
        await node.until_ready("p")
        await until(lambda: grown("kubelet_pod_worker_duration_seconds_count", operation_type="create"))
        assert await grown("kubelet_pod_start_duration_seconds_count") == 1
        assert await grown("kubelet_runtime_operations_total", operation_type="run_podsandbox") == 1
        assert await grown("kubelet_runtime_operations_duration_seconds_count", operation_type="start_container") == 1
        plugin = "kubernetes.io/empty-dir"
        assert await grown("volume_manager_total_volumes", plugin_name=plugin, state="actual_state_of_world") == 1
        storage = "storage_operation_duration_seconds_count"
        assert await grown(storage, volume_plugin=plugin, operation_name="volume_mount", status="success") >= 1
        # Earlier tests in this process may have used up the labelled series. tests/cluster checks the labels.
        await until(lambda: grown("rest_client_requests_total"))

        errors = await grown("kubelet_runtime_operations_errors_total", operation_type="container_status")
        with pytest.raises(RuntimeCallError):
            await node.agent.runtime.container("unknown")
        assert await grown("kubelet_runtime_operations_errors_total", operation_type="container_status") == errors + 1

        (worker,) = node.agent.workers.values()
        for _ in range(2):
            worker.evict("memory.available", "low on memory")
        assert await grown("kubelet_evictions", eviction_signal="memory.available") == 1
        await node.until_ended("p")
        node.api.delete("pods", "p")
        await node.until_gone("p")
        await until(lambda: grown("kubelet_pod_worker_duration_seconds_count", operation_type="kill"))
        assert await grown("volume_manager_total_volumes") == 0

        node.run("q", {"volumeMounts": mounts}, volumes=[{"name": "v", "configMap": {"name": "missing"}}])
        await until(lambda: grown(storage, volume_plugin="kubernetes.io/configmap", status="fail-unknown"))
        assert await grown("volume_manager_total_volumes", state="desired_state_of_world") == 1
        assert await grown("volume_manager_total_volumes", state="actual_state_of_world") == 0
        assert await grown("kubelet_pod_start_duration_seconds_count") == 1


async def test_a_hanging_file_system_blocks_one_thread_and_no_scrape(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    statvfs, responds, calls = os.statvfs, threading.Event(), []

    def hanging(path: Path) -> Any:
        calls.append(path)
        responds.wait()
        return statvfs(path)

    monkeypatch.setattr(os, "statvfs", hanging)
    monkeypatch.setattr(measure, "CALL_SECONDS", 0.01)
    usage = measure.FilesystemUsage()
    try:
        assert [await usage.measure(tmp_path) for _ in range(3)] == [{}] * 3
        await until(lambda: calls)
        assert calls == [tmp_path]
    finally:
        responds.set()
    disk = statvfs(tmp_path)
    assert (await until(lambda: usage.measure(tmp_path)))["capacityBytes"] == disk.f_blocks * disk.f_frsize


def test_only_registered_drivers_become_labels() -> None:
    names = [measure.plugin_name({"csi": {"driver": driver}}, "known".__eq__) for driver in ("known", "chosen")]
    assert names == ["kubernetes.io/csi:known", "kubernetes.io/csi"]


@pytest.mark.parametrize(
    ("unified", "files"),
    [
        (
            True,
            {
                "pod/id/io.stat": "8:0 rbytes=4096 wbytes=8192 rios=1 wios=2 dbytes=0 dios=0\n",
                "pod/id/memory.swap.current": "12288\n",
            },
        ),
        (
            False,
            {
                "blkio/pod/id/blkio.throttle.io_serviced_recursive": "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n",
                "blkio/pod/id/blkio.throttle.io_service_bytes_recursive": "8:0 Read 4096\n8:0 Write 8192\nTotal 9\n",
                "memory/pod/id/memory.stat": "swap 0\ntotal_swap 12288\n",
            },
        ),
    ],
)
def test_disk_io_and_swap_are_shown_only_if_the_kernel_counts_them(
    tmp_path: Path, unified: bool, files: dict[str, str]
) -> None:
    cgroups = Cgroups(tmp_path, unified)
    assert (cgroups.counters("/pod/id").swap, cgroups.counters("/pod/id").disks) == (None, ())
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)
    accounts = cgroups.counters("/pod/id")
    assert (accounts.swap, accounts.disks) == (12288, (DiskIo("8:0", 1, 4096, 2, 8192),))


def test_the_machines_disks_are_those_in_use(tmp_path: Path) -> None:
    (tmp_path / "diskstats").write_text("   7 0 loop0 0 0 0 0 0 0 0 0 0 0 0\n 254 0 vda 10 1 20 2 30 3 40 4 0 5 6\n")
    assert disk_io.read_machine_io(tmp_path / "diskstats") == {"/dev/vda": DiskIo("254:0", 10, 10240, 30, 20480)}
