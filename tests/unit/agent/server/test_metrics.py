"""Goal: what a node tells of its pods is what Prometheus and metrics-server read. Method: a pod as a value, the lines
that dashboards ask for; the hollow runtime under a clock of its own."""

from __future__ import annotations

import re
from typing import Any

import pytest
from knarr.agent.host.cgroups import CgroupCounters, interfaces
from knarr.agent.host.disk_io import DiskIo
from knarr.agent.runtime import Container, ContainerSpec, ContainerState, ContainerStats, SandboxSpec
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.agent.server import metrics
from knarr.agent.server.metrics import NodeUsage, PodUsage
from knarr.kits import prometheus

SECOND = 1_000_000_000
POD: dict[str, Any] = {
    "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
    "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "500m", "memory": "1Ki"}}}]},
}
CONTAINER = Container("id", "s", "c", 0, ContainerState.RUNNING, 1, image="i:1", started_at=5 * SECOND)
NET = """Inter-| Receive | Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
    lo:   9  9 0 0 0 0 0 0   9 9 0 0 0 0 0 0
  eth0: 100  2 3 4 0 0 0 0 200 5 6 7 0 0 0 0
"""
USAGE = PodUsage(
    POD,
    [(CONTAINER, ContainerStats("id", 9 * SECOND, 2 * SECOND, 300, 200, 100, 7))],
    "s",
    "/kubepods/podu",
    {"id": CgroupCounters(400, 50, 10, 3, SECOND, swap=8, disks=(DiskIo("8:0", 1, 512, 2, 1024),))},
    interfaces(NET),
    sandbox_image="pause:1",
)
NODE = NodeUsage("n", 10 * SECOND, SECOND, 2, 20 * SECOND, 1000, 600, 50, 20, 5, 100, 500, 900, 7)


def test_resource_metrics_are_those_of_metrics_server() -> None:
    text = prometheus.render_text(metrics.resource(NODE, [USAGE]))
    for line in (
        "# TYPE container_cpu_usage_seconds_total counter",
        'container_cpu_usage_seconds_total{container="c",namespace="ns",pod="p"} 2.0 9000',
        'container_memory_working_set_bytes{container="c",namespace="ns",pod="p"} 300 9000',
        'container_start_time_seconds{container="c",namespace="ns",pod="p"} 5.0',
        'pod_memory_working_set_bytes{namespace="ns",pod="p"} 300 9000',
        "node_cpu_usage_seconds_total 20.0 10000",
        "node_memory_working_set_bytes 600 10000",
    ):
        assert line in text.splitlines(), line


def test_cadvisor_s_names_carry_containers_and_networks() -> None:
    disks = {"/dev/sda": DiskIo("8:0", 10, 5120, 20, 10240)}
    lines = prometheus.render_text(metrics.cadvisor(NODE, [USAGE], disks)).splitlines()

    def value(metric: str, **labels: str) -> str:
        wanted = [f'{key}="{text}"' for key, text in labels.items()]
        (line,) = [x for x in lines if re.match(metric + r"[ {]", x) and all(label in x for label in wanted)]
        return line.removeprefix(metric).rpartition("}")[2].split()[0]

    assert value("container_cpu_usage_seconds_total", container="c", cpu="total", id="/kubepods/podu/id") == "2.0"
    assert value("container_cpu_cfs_throttled_periods_total", pod="p", image="i:1") == "3"
    assert value("container_memory_cache", container="c") == "50"
    assert value("container_spec_memory_limit_bytes") == "1024" and value("container_spec_cpu_quota") == "50000"
    assert value("container_network_receive_bytes_total", interface="eth0", pod="p", namespace="ns") == "100"
    assert value("container_network_transmit_packets_dropped_total", interface="eth0") == "7"
    assert value("container_network_receive_packets_total", image="pause:1", container="") == "2"
    assert value("container_memory_swap", container="c") == "8"
    assert value("container_fs_writes_bytes_total", container="c", device="/dev/sda") == "1024"
    assert value("container_fs_reads_total", id="/", device="/dev/sda") == "10"
    assert value("machine_cpu_cores") == "2"


def test_the_summary_says_the_same() -> None:
    told = metrics.summary(NODE, [USAGE])
    (pod,) = told["pods"]
    assert pod["podRef"] == {"name": "p", "namespace": "ns", "uid": "u"}
    assert pod["memory"]["workingSetBytes"] == 300 and pod["network"]["rxBytes"] == 100
    assert pod["containers"][0]["cpu"]["usageNanoCores"] == 7
    assert told["node"]["memory"]["availableBytes"] == 400 and told["node"]["memory"]["rssBytes"] == 500


async def test_hollow_containers_use_what_their_pod_s_annotations_say(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [SECOND]
    monkeypatch.setattr("time.time_ns", lambda: now[0])
    told: dict[str, str] = {}
    runtime = HollowRuntime(annotations=lambda uid: told)
    box = SandboxSpec("p", "ns", "u", 0)
    sandbox = await runtime.run_sandbox(box)
    await runtime.start_container(await runtime.create_container(sandbox, ContainerSpec("c", 0, "i"), box))
    seen = []
    for cpu in ("", "2", "500m", "much"):
        if cpu:
            told["knarr.dev/cpu"] = cpu
        now[0] += 10 * SECOND
        (stats,) = await runtime.stats()
        seen.append(stats.cpu_ns)
    assert seen == [SECOND // 100, SECOND // 100 + 20 * SECOND, SECOND // 100 + 25 * SECOND, SECOND // 50 + 25 * SECOND]
    assert stats.working_set == 8 << 20


def test_the_nodes_summary_has_its_page_cache_and_its_current_cpu_usage() -> None:
    node = metrics.summary(NODE, [])["node"]
    assert (node["memory"]["usageBytes"], node["memory"]["workingSetBytes"], node["cpu"]["usageNanoCores"]) == (
        900,
        600,
        7,
    )
