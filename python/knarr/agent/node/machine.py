"""The machine's resources, and how much of them pods may use.

    capacity - system_reserved                       the limit of the cgroup that holds all pods
    capacity - system_reserved - eviction threshold  allocatable: what pods may request

Source: Kubernetes, pkg/kubelet/cm/node_container_manager_linux.go.
"""

import os
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from knarr.kits.system.presence import exists
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value
from knarr.settings.node_settings import parse_reserved

from ..config import AgentConfig
from ..errors import AgentError
from ..host.huge_pages import read_pools
from .pressure import MEMORY, THRESHOLDS, format_bytes, threshold_value

PID_LIMITS = Path("/proc/sys/kernel/pid_max"), Path("/proc/sys/kernel/threads-max")


@dataclass(frozen=True)
class Machine:
    """Measurements of the machine, in bytes and counts."""

    cpus: int
    memory: int
    memory_available: int  # The kernel does not count the pool of huge pages as available.
    disk: int
    disk_available: int
    pids: int
    pids_max: int
    memory_rss: int = 0  # anonymous memory
    memory_used: int = 0  # including the page cache
    cpu_ns: int = 0  # the CPU time since the boot
    measured_at: float = 0.0  # monotonic seconds
    nano_cores: int = 0  # the CPU usage since the previous measurement
    huge_pages: Mapping[int, int] = field(default_factory=dict)  # the bytes in each pool, by page size


def measure(folder: Path, previous: Machine | None = None) -> Machine:
    """Measure the machine, and the disk that contains `folder`."""
    meminfo = dict(line.split(":", 1) for line in Path("/proc/meminfo").read_text().splitlines())
    disk = os.statvfs(folder)
    now, cpu_ns = time.monotonic(), read_cpu_ns()
    return Machine(
        cpus=os.cpu_count() or 1,
        memory=int(meminfo["MemTotal"].split()[0]) << 10,
        memory_available=int(meminfo["MemAvailable"].split()[0]) << 10,
        disk=disk.f_blocks * disk.f_frsize,
        disk_available=disk.f_bavail * disk.f_frsize,
        pids=int(Path("/proc/loadavg").read_text().split()[3].split("/")[1]),
        pids_max=min(int(path.read_text()) for path in PID_LIMITS if exists(path)),
        memory_rss=int(meminfo["AnonPages"].split()[0]) << 10,
        memory_used=(int(meminfo["MemTotal"].split()[0]) - int(meminfo["MemFree"].split()[0])) << 10,
        cpu_ns=cpu_ns,
        measured_at=now,
        nano_cores=0 if previous is None else _nano_cores(previous, cpu_ns, now),
        huge_pages=read_pools(),
    )


def _nano_cores(previous: Machine, cpu_ns: int, now: float) -> int:
    seconds = now - previous.measured_at  # The kernel counts in ticks, which are too coarse for short intervals.
    return int((cpu_ns - previous.cpu_ns) / seconds) if seconds >= 1 else previous.nano_cores


def read_cpu_ns() -> int:
    """Return the CPU time that the machine has used since its boot."""
    with open("/proc/stat") as file:
        user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, file.readline().split()[1:9])
    return (user + nice + system + irq + softirq + steal) * 10**9 // os.sysconf("SC_CLK_TCK")


def capacity(machine: Machine, max_pods: int) -> dict[str, str]:
    return {
        "cpu": str(machine.cpus),
        "memory": f"{machine.memory >> 10}Ki",
        "ephemeral-storage": f"{machine.disk >> 10}Ki",
        **{f"hugepages-{format_bytes(size)}": format_bytes(pool) for size, pool in machine.huge_pages.items()},
        "pods": str(max_pods),
    }


def extended_resources_patch(status: Mapping[str, Any]) -> dict[str, str | None]:
    """An administrator can add extended resources to a Node's capacity. Return the patch that makes the Node's
    allocatable match them. A value of None removes a resource."""
    total, offered = status.get("capacity") or {}, status.get("allocatable") or {}
    extended = (name for name in {*total, *offered} if "/" in name and "kubernetes.io/" not in name)
    return {name: total.get(name) for name in extended if total.get(name) != offered.get(name)}


def unreserved_resources(machine: Machine, config: AgentConfig) -> dict[str, int]:
    """Return capacity minus system_reserved, in millicores, bytes and process ids. By default, a tenth of the
    process ids is reserved."""
    reserved = parse_reserved(config.settings.system_reserved)
    return {
        "cpu": machine.cpus * 1000 - milli_value(resource_amount(reserved, "cpu")),
        "memory": machine.memory - whole_value(resource_amount(reserved, "memory")),
        "ephemeral-storage": machine.disk - whole_value(resource_amount(reserved, "ephemeral-storage")),
        "pid": machine.pids_max
        - (whole_value(resource_amount(reserved, "pid")) if "pid" in reserved else machine.pids_max // 10),
    }


def check_reserved(machine: Machine, config: AgentConfig) -> None:
    """Raises AgentError if a reservation leaves nothing for pods."""
    reserved = parse_reserved(config.settings.system_reserved)
    for name, left in unreserved_resources(machine, config).items():
        if left <= 0 and name in reserved:
            raise AgentError(
                f"system-reserved {name}={reserved[name]} leaves nothing for pods on this machine",
                "reserve less than the machine has",
            )


def eviction_thresholds(config: AgentConfig) -> dict[str, str]:
    return dict(THRESHOLDS if config.eviction_hard is None else config.eviction_hard)


def allocatable(machine: Machine, config: AgentConfig) -> dict[str, str]:
    left = unreserved_resources(machine, config)
    thresholds = eviction_thresholds(config)
    margin = (config.eviction_hard or {}).get(MEMORY, str(config.system_reserved_memory))
    memory = left["memory"] - threshold_value(margin, machine.memory) - sum(machine.huge_pages.values())
    disk = left["ephemeral-storage"] - threshold_value(thresholds.get("nodefs.available", "0"), machine.disk)
    return capacity(machine, config.settings.max_pods) | {
        "cpu": f"{left['cpu']}m" if left["cpu"] % 1000 else str(left["cpu"] // 1000),
        "memory": f"{max(memory, 0) >> 10}Ki",
        "ephemeral-storage": str(max(disk, 0)),
    }
