"""Goal: what a node tells of its pods is what Prometheus and metrics-server read. Method: a pod as a value, the lines
that dashboards ask for; the hollow runtime under a clock of its own."""

import re
from dataclasses import replace
from typing import Any

import pytest
from knarr.agent.host.cgroups import CgroupCounters, interfaces
from knarr.agent.host.disk_io import DiskIo
from knarr.agent.runtime import Container, ContainerSpec, ContainerState, ContainerStats, SandboxSpec
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.agent.server import metrics
from knarr.agent.server.metrics import NodeUsage, PodUsage
from knarr.kits import prometheus

from tests.support.scrapes import Scrape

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


def test_a_container_has_exactly_these_series_of_cadvisor():
    scrape = Scrape(prometheus.render_text(metrics.cadvisor(NODE, [USAGE], {})))
    own = {name: value for (name, labels), value in scrape.samples.items() if ("container", "c") in labels}
    assert {name.removeprefix("container_"): value for name, value in own.items()} == {
        "cpu_usage_seconds_total": 2,
        "cpu_cfs_periods_total": 10,
        "cpu_cfs_throttled_periods_total": 3,
        "cpu_cfs_throttled_seconds_total": 1,
        "memory_working_set_bytes": 300,
        "memory_rss": 200,
        "memory_usage_bytes": 400,
        "memory_cache": 50,
        "memory_swap": 8,
        "fs_usage_bytes": 100,
        "fs_reads_total": 1,
        "fs_reads_bytes_total": 512,
        "fs_writes_total": 2,
        "fs_writes_bytes_total": 1024,
        "start_time_seconds": 5,
        "last_seen": 9,
        "spec_memory_limit_bytes": 1024,
        "spec_cpu_period": 100_000,
        "spec_cpu_quota": 50_000,
    }


def test_what_was_not_measured_has_no_series():
    bare = replace(USAGE, pod=POD | {"spec": {"containers": []}}, counters={"id": CgroupCounters()}, interfaces=())
    names = {family.name for family in metrics.cadvisor(NODE, [bare], {})}
    assert names.isdisjoint({"container_memory_swap", "container_spec_cpu_quota"})
    assert metrics.summary(NODE, [bare])["pods"][0].keys().isdisjoint({"network", "volume"})
    scrape = Scrape(prometheus.render_text(metrics.resource(NODE, [replace(USAGE, containers=())])))
    assert scrape.values("pod_cpu_usage_seconds_total") == []


def test_a_pod_s_usage_is_as_new_as_its_cgroup_or_its_newest_container():
    containers = [(CONTAINER, ContainerStats("id", at, 1, 0, 0, 0)) for at in (3, 7)]
    usage = PodUsage(POD, containers)
    assert (usage.at, usage.cpu_ns) == (7, 2)
    usage = replace(usage, cgroup_read_at=5, cgroup_cpu_ns=9)
    assert (usage.at, usage.cpu_ns) == (5, 9)


def test_a_claim_has_the_series_that_were_measured_once_for_all_its_pods():
    entry = {"pvcRef": {"namespace": "ns", "name": "data"}, "usedBytes": 5}
    scrape = Scrape(prometheus.render_text(metrics.volumes({"a": [entry, {"usedBytes": 1}], "b": [entry]})))
    labels = frozenset({("namespace", "ns"), ("persistentvolumeclaim", "data")})
    assert scrape.samples == {("kubelet_volume_stats_used_bytes", labels): 5}
