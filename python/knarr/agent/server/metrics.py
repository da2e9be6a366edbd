"""Resource usage of pods and their node, in a kubelet's formats: Prometheus metrics and the stats summary. Pure.

Source: Kubernetes, pkg/kubelet/metrics/collectors/resource_metrics.go, pkg/kubelet/prober/prober_manager.go,
k8s.io/kubelet/pkg/apis/stats/v1alpha1; the names of /metrics/cadvisor are cAdvisor's (metrics/prometheus.go).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from knarr.kits.prometheus import Family, Labels, Sample, gauge
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value

from ..host.cgroups import CgroupCounters, InterfaceCounters
from ..host.disk_io import DiskIo
from ..pods.observed import timestamp
from ..pods.podspec import every_container
from ..runtime import Container, ContainerStats

if TYPE_CHECKING:
    from ..pods import v1

_VOLUME_METRICS = {
    "available_bytes": "availableBytes",
    "capacity_bytes": "capacityBytes",
    "used_bytes": "usedBytes",
    "inodes": "inodes",
    "inodes_free": "inodesFree",
    "inodes_used": "inodesUsed",
}


@dataclass(frozen=True)
class PodUsage:
    pod: v1.Pod
    containers: Sequence[tuple[Container, ContainerStats]]
    sandbox: str = ""  # the sandbox's id
    cgroup: str = ""
    counters: Mapping[str, CgroupCounters] = field(default_factory=dict)  # by container id
    interfaces: Sequence[InterfaceCounters] = ()  # Pods in the host's network have none.
    volumes: Sequence[Mapping[str, Any]] = ()  # entries of the stats summary
    sandbox_image: str = ""
    cgroup_cpu_ns: int = 0  # Unlike the sum of the containers, this counter does not fall when a container restarts.
    cgroup_read_at: int = 0

    @property
    def labels(self) -> dict[str, str]:
        metadata = self.pod["metadata"]
        return {"namespace": metadata["namespace"], "pod": metadata["name"]}

    @property
    def cpu_ns(self) -> int:
        return self.cgroup_cpu_ns or sum(stats.cpu_ns for _, stats in self.containers)

    @property
    def nano_cores(self) -> int:
        return sum(stats.nano_cores for _, stats in self.containers)

    @property
    def working_set(self) -> int:
        return sum(stats.working_set for _, stats in self.containers)

    @property
    def rss(self) -> int:
        return sum(stats.rss for _, stats in self.containers)

    @property
    def at(self) -> int:
        return self.cgroup_read_at or max((stats.at for _, stats in self.containers), default=0)


@dataclass(frozen=True)
class NodeUsage:
    """The node's resource usage. Sizes are in bytes, and times in nanoseconds since the epoch."""

    name: str
    at: int
    started_at: int
    cpus: int
    cpu_ns: int  # the CPU time since the boot
    memory: int
    working_set: int
    disk: int
    disk_available: int
    pids: int
    pids_max: int
    rss: int
    memory_used: int
    nano_cores: int


def resource(node: NodeUsage, pods: Sequence[PodUsage]) -> list[Family]:
    """/metrics/resource, which metrics-server reads."""
    cpu, memory, starts, pod_cpu, pod_memory = [], [], [], [], []
    for pod in pods:
        for container, stats in pod.containers:
            labels = {"container": container.name, **pod.labels}
            starts.append(Sample(labels, container.started_at / 1e9))
            cpu.append(Sample(labels, stats.cpu_ns / 1e9, stats.at))
            memory.append(Sample(labels, stats.working_set, stats.at))
        if pod.containers:
            pod_cpu.append(Sample(pod.labels, pod.cpu_ns / 1e9, pod.at))
            pod_memory.append(Sample(pod.labels, pod.working_set, pod.at))
    spent = "Cumulative cpu time consumed by the {} in core-seconds"
    held = "Current working set of the {} in bytes"
    return [
        Family("container_cpu_usage_seconds_total", "counter", spent.format("container"), cpu),
        Family("container_memory_working_set_bytes", "gauge", held.format("container"), memory),
        Family("container_start_time_seconds", "gauge", "Start time of the container, seconds since 1970", starts),
        Family(
            "node_cpu_usage_seconds_total", "counter", spent.format("node"), [Sample({}, node.cpu_ns / 1e9, node.at)]
        ),
        Family("node_memory_working_set_bytes", "gauge", held.format("node"), [Sample({}, node.working_set, node.at)]),
        Family("pod_cpu_usage_seconds_total", "counter", spent.format("pod"), pod_cpu),
        Family("pod_memory_working_set_bytes", "gauge", held.format("pod"), pod_memory),
        scrape_error(failed=False),
    ]


def scrape_error(*, failed: bool) -> Family:
    """Return the scrape error gauge. After a failure it is the only metric in /metrics/resource."""
    return gauge("resource_scrape_error", "1 if container metrics could not be read, else 0", int(failed))


def cadvisor(node: NodeUsage, pods: Sequence[PodUsage], disks: Mapping[str, DiskIo]) -> list[Family]:
    """Build /metrics/cadvisor for the containers, pod networks and disks. `disks` is keyed by device path."""
    families: dict[str, Family] = {}

    def add(name: str, type: Literal["counter", "gauge"], help: str, labels: Labels, value: float, at: int) -> None:
        family = families.get(name)
        if family is None:
            family = families[name] = Family(name, type, help, [])
        assert isinstance(family.samples, list)
        family.samples.append(Sample(labels, value, at))

    def add_disk(labels: Labels, disk: DiskIo, at: int) -> None:
        labels = {**labels, "device": devices.get(disk.number, disk.number)}
        for word, count in zip(disk._fields[1:], disk[1:], strict=True):
            add(f"container_fs_{word}_total", "counter", f"Cumulative {word.replace('_', ' in ')}", labels, count, at)

    devices = {disk.number: path for path, disk in disks.items()}
    for disk in disks.values():
        add_disk({"container": "", "id": "/", "image": "", "name": "", "namespace": "", "pod": ""}, disk, node.at)
    for pod in pods:
        specs = {spec["name"]: spec for spec in every_container(pod.pod)}
        for container, stats in pod.containers:
            labels = {
                "container": container.name,
                "id": f"{pod.cgroup}/{container.id}",
                "image": container.image,
                "name": container.id,
                **pod.labels,
            }
            at = stats.at
            seconds = stats.cpu_ns / 1e9
            total = {**labels, "cpu": "total"}
            add("container_cpu_usage_seconds_total", "counter", "Cumulative CPU time in seconds", total, seconds, at)
            add("container_memory_working_set_bytes", "gauge", "Working set in bytes", labels, stats.working_set, at)
            add("container_memory_rss", "gauge", "Size of RSS in bytes", labels, stats.rss, at)
            add("container_fs_usage_bytes", "gauge", "Bytes of the writable layer", labels, stats.writable, at)
            start = container.started_at / 1e9
            add("container_start_time_seconds", "gauge", "Start time, seconds since 1970", labels, start, at)
            add("container_last_seen", "gauge", "Last time a container was seen", labels, at / 1e9, at)
            if (cgroup := pod.counters.get(container.id)) is not None:
                add("container_memory_usage_bytes", "gauge", "Memory in use with caches", labels, cgroup.memory, at)
                add("container_memory_cache", "gauge", "Bytes of page cache memory", labels, cgroup.cache, at)
                periods = cgroup.periods
                cut = cgroup.throttled_periods
                add("container_cpu_cfs_periods_total", "counter", "Elapsed enforcement periods", labels, periods, at)
                add("container_cpu_cfs_throttled_periods_total", "counter", "Throttled periods", labels, cut, at)
                lost = cgroup.throttled_ns / 1e9
                add("container_cpu_cfs_throttled_seconds_total", "counter", "Time throttled", labels, lost, at)
                if cgroup.swap is not None:
                    add("container_memory_swap", "gauge", "Bytes of swap in use", labels, cgroup.swap, at)
                for disk in cgroup.disks:
                    add_disk(labels, disk, at)
            limits = (specs.get(container.name, {}).get("resources") or {}).get("limits") or {}
            memory = whole_value(resource_amount(limits, "memory"))
            add("container_spec_memory_limit_bytes", "gauge", "Memory limit, 0 for none", labels, memory, at)
            if cores := milli_value(resource_amount(limits, "cpu")):
                add("container_spec_cpu_period", "gauge", "CPU period in microseconds", labels, 100_000, at)
                add("container_spec_cpu_quota", "gauge", "CPU quota in microseconds", labels, cores * 100, at)
        sandbox_labels = {"container": "", "id": f"{pod.cgroup}/{pod.sandbox}", "image": pod.sandbox_image}
        sandbox_labels |= {"name": pod.sandbox, **pod.labels}
        for interface in pod.interfaces:
            labels = {**sandbox_labels, "interface": interface.name}
            for direction, counts in (("receive", interface[1:5]), ("transmit", interface[5:9])):
                words = ("bytes", "packets", "errors", "packets_dropped")
                for word, count in zip(words, counts, strict=True):
                    name = f"container_network_{direction}_{word}_total"
                    add(name, "counter", f"Cumulative count of {word.replace('_', ' ')}", labels, count, pod.at)
    for name, value in (("machine_cpu_cores", node.cpus), ("machine_memory_bytes", node.memory)):
        add(name, "gauge", "Of the machine", {}, value, 0)
    return list(families.values())


def probes(counts: Mapping[tuple[tuple[str, str], ...], int]) -> list[Family]:
    """Build /metrics/probes from the number of probe runs for each label set."""
    samples = [Sample(dict(labels), count) for labels, count in sorted(counts.items())]
    words = "Cumulative number of a liveness, readiness or startup probe for a container by result"
    return [Family("prober_probe_total", "counter", words, samples)]


def slis(checks: int) -> list[Family]:
    """Build /metrics/slis. `checks` counts the requests to /healthz, which always succeed."""
    labels = {"name": "ping", "type": "healthz"}
    last = [Sample(labels, 1)] if checks else []
    total = [Sample({**labels, "status": "success"}, checks)]
    return [
        Family("kubernetes_healthcheck", "gauge", "Whether a health check passed the last time", last),
        Family("kubernetes_healthchecks_total", "counter", "Health checks by result", total),
    ]


def volumes(by_pod: Mapping[str, Sequence[Mapping[str, Any]]]) -> list[Family]:
    """Build the claims' metrics from entries of the stats summary. A claim with several pods appears once."""
    entries = (entry for pod in by_pod.values() for entry in pod if "pvcRef" in entry)
    claims = {(entry["pvcRef"]["namespace"], entry["pvcRef"]["name"]): entry for entry in entries}
    return [
        Family(
            f"kubelet_volume_stats_{name}",
            "gauge",
            f"The volume's {name.replace('_', ' ')}",
            [
                Sample({"namespace": namespace, "persistentvolumeclaim": claim}, entry[key])
                for (namespace, claim), entry in sorted(claims.items())
                if key in entry
            ],
        )
        for name, key in _VOLUME_METRICS.items()
    ]


def summary(node: NodeUsage, pods: Sequence[PodUsage]) -> dict[str, Any]:
    """Build the response of /stats/summary."""
    now = timestamp(node.at)
    return {
        "node": {
            "nodeName": node.name,
            "startTime": timestamp(node.started_at),
            "cpu": {"time": now, "usageNanoCores": node.nano_cores, "usageCoreNanoSeconds": node.cpu_ns},
            "memory": {
                "time": now,
                "availableBytes": node.memory - node.working_set,
                "usageBytes": max(node.memory_used, node.working_set),
                "workingSetBytes": node.working_set,
                "rssBytes": node.rss,
            },
            "fs": {
                "time": now,
                "availableBytes": node.disk_available,
                "capacityBytes": node.disk,
                "usedBytes": node.disk - node.disk_available,
            },
            "rlimit": {"time": now, "maxpid": node.pids_max, "curproc": node.pids},
        },
        "pods": [_pod_summary(pod) for pod in pods],
    }


def _pod_summary(pod: PodUsage) -> dict[str, Any]:
    metadata = pod.pod["metadata"]
    at = timestamp(pod.at)
    entry: dict[str, Any] = {
        "podRef": {k: metadata[k] for k in ("name", "namespace", "uid")},
        "startTime": (pod.pod.get("status") or {}).get("startTime"),
        "containers": [_container_summary(c, s) for c, s in pod.containers],
        "cpu": {"time": at, "usageNanoCores": pod.nano_cores, "usageCoreNanoSeconds": pod.cpu_ns},
        "memory": {"time": at, "workingSetBytes": pod.working_set, "rssBytes": pod.rss},
        "ephemeral-storage": {"time": at, "usedBytes": sum(s.writable for _, s in pod.containers)},
    }
    if pod.volumes:
        entry["volume"] = [{"time": at, **volume} for volume in pod.volumes]
    if pod.interfaces:
        counted = [
            {
                "name": i.name,
                "rxBytes": i.rx_bytes,
                "rxErrors": i.rx_errors,
                "txBytes": i.tx_bytes,
                "txErrors": i.tx_errors,
            }
            for i in pod.interfaces
        ]
        entry["network"] = {"time": at, **counted[0], "interfaces": counted}
    return entry


def _container_summary(container: Container, stats: ContainerStats) -> dict[str, Any]:
    at = timestamp(stats.at)
    return {
        "name": container.name,
        "startTime": timestamp(container.started_at),
        "cpu": {"time": at, "usageNanoCores": stats.nano_cores, "usageCoreNanoSeconds": stats.cpu_ns},
        "memory": {"time": at, "workingSetBytes": stats.working_set, "rssBytes": stats.rss},
        "rootfs": {"time": at, "usedBytes": stats.writable},
    }
