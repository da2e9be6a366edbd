"""The cgroups of pods, v1 and v2: their paths, limits and removal.

    /knarr-ID/kubepods/podUID                      Guaranteed
    /knarr-ID/kubepods/burstable/podUID            Burstable
    /knarr-ID/kubepods/besteffort/podUID           BestEffort

This is kubelet's layout, below a root directory of knarr's own: a kubelet on the same machine would remove unknown
pods below /kubepods. The path is passed to the CRI as cgroup_parent, and the runtime creates the containers' cgroups
in it. With the systemd driver the groups are slices (slices.py):

    /knarrID.slice/knarrID-kubepods.slice/knarrID-kubepods-burstable.slice/knarrID-kubepods-burstable-podUID.slice

Monitoring agents recognize pods by the word `kubepods`.
"""

import logging
import os
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from knarr.kits.system.presence import exists, glob, is_dir, is_symlink

from .. import metrics
from ..pods.resources import cpu_weight
from ..runtime import CgroupDriver, Limits
from . import disk_io, huge_pages, slices
from .files import read_or_empty

log = logging.getLogger(__name__)

ROOT = Path("/sys/fs/cgroup")
V1_CONTROLLERS = ("cpu", "memory", "pids", "cpuset")
V2_CONTROLLERS = "+cpu +memory +pids +cpuset"
QOS_CLASSES = ("Guaranteed", "Burstable", "BestEffort")
LIMIT_FILES = ("cpu.max", "cpu.cfs_quota_us", "memory.max", "memory.limit_in_bytes", "pids.max")


class InterfaceCounters(NamedTuple):
    """A network interface's counters, in the order of /proc/net/dev."""

    name: str
    rx_bytes: int
    rx_packets: int
    rx_errors: int
    rx_dropped: int
    tx_bytes: int
    tx_packets: int
    tx_errors: int
    tx_dropped: int


@dataclass(frozen=True)
class CgroupCounters:
    """Counters of a container's cgroup that the runtime does not report. Memory is in bytes."""

    memory: int = 0
    cache: int = 0
    periods: int = 0
    throttled_periods: int = 0
    throttled_ns: int = 0
    swap: int | None = None  # None if the kernel does not count it
    disks: tuple[disk_io.DiskIo, ...] = ()


def root_path(instance: str, driver: CgroupDriver) -> str:
    """The group that holds all pods of an agent."""
    return slices.cgroup_path(f"knarr{instance}") if driver == "systemd" else f"/knarr-{instance}"


def qos_class_path(instance: str, qos: str, driver: CgroupDriver, *below: str) -> str:
    """The group that holds the pods of a QoS class, or a group below it."""
    parts = below if qos == "Guaranteed" else (qos.lower(), *below)
    if driver == "systemd":
        return slices.cgroup_path(f"knarr{instance}", "kubepods", *parts)
    return "/".join((root_path(instance, driver), "kubepods", *parts))


def pod_cgroup_path(instance: str, qos: str, uid: str, driver: CgroupDriver = "cgroupfs") -> str:
    """The CRI's cgroup_parent for a pod. qos: Guaranteed, Burstable or BestEffort."""
    return qos_class_path(instance, qos, driver, f"pod{uid}")


def trial_path(instance: str, driver: CgroupDriver) -> str:
    """The parent cgroup of the trial pod. It is outside the pods' group, because pods can exhaust that group's limits.

    The runtime creates this parent with the default CPU weight. The sandbox's own group has the lowest weight, so
    without a parent, other programs would starve the sandbox of CPU.
    """
    return root_path(f"{instance}-trial", driver)


def missing_controller_message(name: str) -> str:
    """The message for a controller that the kernel does not offer."""
    text = f"the {name} cgroup controller is not available, so {name} limits cannot be enforced"
    return f"{text} (add cgroup_enable=memory to the kernel command line and reboot)" if name == "memory" else text


@dataclass(frozen=True)
class Cgroups:
    """The cgroup hierarchy below `root`."""

    root: Path
    unified: bool  # True for cgroup v2

    @staticmethod
    def detect(root: Path = ROOT) -> Cgroups:
        return Cgroups(root, exists(root / "cgroup.controllers"))

    def _controller_directories(self, path: str) -> Iterator[tuple[str, Path]]:
        """Yield the controller and directory of each v1 hierarchy, or the single directory on v2."""
        relative = path.lstrip("/")
        if self.unified:
            yield "", self.root / relative
            return
        for hierarchy in sorted(self.root.iterdir()) if is_dir(self.root) else ():
            # Include the hybrid layout's "unified": it has no controllers, but the runtime creates groups there too.
            if is_dir(hierarchy) and not is_symlink(hierarchy):
                yield hierarchy.name, hierarchy / relative

    def has(self, controller: str) -> bool:
        if self.unified:
            return controller in (self.root / "cgroup.controllers").read_text().split()
        return is_dir(self.root / controller)

    def pod_uids(self, instance: str, driver: CgroupDriver) -> set[str]:
        """Find the pods that have a group below `kubepods`, in any hierarchy."""
        uids: set[str] = set()
        for qos in QOS_CLASSES:
            for _, folder in self._controller_directories(qos_class_path(instance, qos, driver)):
                if driver == "systemd":
                    uids.update(_slice_uid(group) for group in glob(folder, "*-pod*.slice"))
                else:
                    uids.update(group.name.removeprefix("pod") for group in glob(folder, "pod*"))
        return uids

    def limit_pod_huge_pages(self, path: str, limits: Mapping[int, int]) -> None:
        """Limit a pod's huge pages to `limits` (bytes by page size), and forbid other sizes. The cgroup files are
        written directly even for slices, because systemd does not manage this controller. Raises OSError."""
        pools = huge_pages.read_pools()
        is_needed = bool(limits) or any(pools.values())
        hierarchy = self._hugetlb_hierarchy() if is_needed or self.has("hugetlb") else None
        if hierarchy is None:
            if limits:
                raise OSError(missing_controller_message("hugetlb"))
            return
        folder = hierarchy._directory("hugetlb", path)
        folder.mkdir(parents=True, exist_ok=True)
        if hierarchy.unified:
            hierarchy._enable_controllers(folder / "container", "+hugetlb")
        # A failure must not stop a pod that has not asked for huge pages.
        hierarchy._write_huge_page_limits(folder, dict.fromkeys(pools, 0) | dict(limits), required=bool(limits))

    def limit_container_huge_pages(self, path: str, limits: Mapping[int, int]) -> None:
        """Limit the huge pages of the container at POD/ID, unless it has ended. The agent does this itself, because
        Docker cannot set these limits, and by default containerd ignores them."""
        if hierarchy := self._hugetlb_hierarchy():
            folder = hierarchy._directory("hugetlb", self._container_path(path))
            hierarchy._write_huge_page_limits(folder, limits, required=False)

    def _hugetlb_hierarchy(self) -> Cgroups | None:
        """The hierarchy with the hugetlb controller.

        In the hybrid layout, a controller that is not mounted as v1 belongs to the v2 hierarchy in `unified`.
        """
        return next((each for each in (self, Cgroups.detect(self.root / "unified")) if each.has("hugetlb")), None)

    def _write_huge_page_limits(self, folder: Path, limits: Mapping[int, int], required: bool) -> None:
        suffix = "max" if self.unified else "limit_in_bytes"
        for size, limit in limits.items():
            prefix = f"hugetlb.{huge_pages.size_name(size)}"
            # Also limit reservations (since Linux 5.7), so that an mmap beyond the limit fails at once. Otherwise the
            # process would get SIGBUS later.
            _write_setting(folder / f"{prefix}.rsvd.{suffix}", str(limit))
            _write_setting(folder / f"{prefix}.{suffix}", str(limit), required)

    def container_settings(self) -> dict[str, str]:
        """Return the cgroup v2 settings of all containers: an OOM kill ends all processes, and swap is off."""
        if not self.unified or not self.has("memory"):
            return {}
        # The runtime fails on a file that the kernel lacks, so omit such files. Look for the files in child groups,
        # because the root group never has them.
        settings = {"memory.oom.group": "1", "memory.swap.max": "0"}
        return {name: value for name, value in settings.items() if any(glob(self.root, f"*/{name}"))}

    def create(self, path: str, limits: Limits, pids: int | None = None) -> None:
        """Create a group or update its limits. Raises OSError on failure, or if a limit cannot be enforced."""
        with metrics.CGROUPS.time("update" if exists(self._directory("cpu", path)) else "create"):
            self._create(path, limits, pids)

    def _create(self, path: str, limits: Limits, pids: int | None) -> None:
        for controller, limit in (("memory", limits.memory), ("cpu", limits.cpu_quota > 0), ("pids", pids)):
            if limit and not self.has(controller):
                raise OSError(missing_controller_message(controller))
        if path.endswith(slices.SUFFIX):
            slices.start(Path(path).name, limits, pids)
            return
        for controller, folder in self._controller_directories(path):
            if self.unified:
                self._enable_controllers(folder)
            elif not set(controller.split(",")) & set(V1_CONTROLLERS):
                continue
            folder.mkdir(parents=True, exist_ok=True)
            if controller == "cpuset":
                self._inherit_cpuset(folder)
            for name, value in self._limit_settings(controller, limits, pids):
                sets_limit = name in LIMIT_FILES and not value.startswith(("max", "-1"))
                _write_setting(folder / name, value, required=sets_limit)

    def _limit_settings(self, controller: str, limits: Limits, pids: int | None) -> Iterator[tuple[str, str]]:
        period = limits.cpu_period or 100_000
        if self.unified or controller == "pids":
            yield "pids.max", str(pids or "max")
        if self.unified:
            yield "cpu.weight", str(cpu_weight(limits.cpu_shares))
            yield "cpu.max", f"{limits.cpu_quota if limits.cpu_quota > 0 else 'max'} {period}"
            yield "memory.max", str(limits.memory) if limits.memory else "max"
            return
        if controller in ("cpu", "cpu,cpuacct"):
            yield "cpu.shares", str(limits.cpu_shares or 2)
            yield "cpu.cfs_period_us", str(period)
            yield "cpu.cfs_quota_us", str(limits.cpu_quota if limits.cpu_quota > 0 else -1)
        if controller == "memory" and limits.memory:
            yield "memory.limit_in_bytes", str(limits.memory)

    def _enable_controllers(self, folder: Path, controllers: str = V2_CONTROLLERS) -> None:
        for parent in [p for p in reversed(folder.parents) if p.is_relative_to(self.root)]:
            parent.mkdir(exist_ok=True)
            for controller in controllers.split():
                _write_setting(parent / "cgroup.subtree_control", controller)

    def _inherit_cpuset(self, folder: Path) -> None:
        chain = [p for p in (folder, *folder.parents) if p.is_relative_to(self.root / "cpuset")]
        for group in reversed(chain[:-1]):
            for name in ("cpuset.cpus", "cpuset.mems"):
                if exists(group / name) and not (group / name).read_text().strip():
                    _write_setting(group / name, (group.parent / name).read_text().strip())

    def remove(self, path: str, kill: bool = False) -> None:
        """Remove the group and its children. `kill` first kills processes that have outlived their container.
        Raises OSError if systemd cannot stop a slice."""
        folders = [folder for _, folder in self._controller_directories(path)]
        groups = [Path(base) for folder in folders for base, _, _ in os.walk(folder, topdown=False)]
        if not groups:
            return
        with metrics.CGROUPS.time("destroy"):
            if kill and path.endswith(slices.SUFFIX):
                for group in groups:  # Kill first, or systemd adds another grace period.
                    _kill_processes(group)
                slices.stop(Path(path).name)
            for group in groups:
                _remove_group(group, kill)

    def remove_node(self, instance: str) -> None:
        """Kill all pods of an agent and remove its groups, whichever driver created them. Raises OSError."""
        for path in (root_path, trial_path):
            self.remove(path(instance, "cgroupfs"), kill=True)
            self.remove(path(instance, "systemd"), kill=True)

    def _directory(self, controller: str, path: str) -> Path:
        return self.root / ("" if self.unified else controller) / path.lstrip("/")

    def _container_path(self, path: str) -> str:
        """Resolve POD/ID to the container's cgroup. Runtimes may name it PREFIX-ID or PREFIX-ID.scope."""
        parent, _, container_id = path.rpartition("/")
        groups = glob(self._directory("memory", parent), f"*{container_id}*")
        # Take the shortest name: CRI-O's monitor has the same id with a longer prefix.
        return f"{parent}/{min((group.name for group in groups), key=len, default=container_id)}"

    def working_set(self, path: str) -> int:
        """The group's memory in bytes, less the cache that is easy to reclaim."""
        directory = self._directory("memory", path)
        used = _read_number(directory / ("memory.current" if self.unified else "memory.usage_in_bytes"))
        counts = _read_counters(directory / "memory.stat")
        return max(used - counts.get("inactive_file" if self.unified else "total_inactive_file", 0), 0)

    def cpu_ns(self, path: str) -> int:
        """The group's CPU time, including that of removed children; 0 if it is unknown."""
        if self.unified:
            return _read_counters(self._directory("cpu", path) / "cpu.stat").get("usage_usec", 0) * 1000
        return _read_number(self._directory("cpuacct", path) / "cpuacct.usage")

    def counters(self, path: str) -> CgroupCounters:
        """Read the counters of the container at POD/ID. A counter that the kernel lacks is 0."""
        path = self._container_path(path)
        folder = self._directory("memory", path)
        cpu = _read_counters(self._directory("cpu", path) / "cpu.stat")
        memory = _read_counters(folder / "memory.stat")
        if self.unified:
            throttled = cpu.get("throttled_usec", 0) * 1000
            used = _read_number(folder / "memory.current")
            swap = _read_number(file) if exists(file := folder / "memory.swap.current") else None
        else:
            throttled = cpu.get("throttled_time", 0)
            used = _read_number(folder / "memory.usage_in_bytes")
            swap = memory.get("total_swap")
        return CgroupCounters(
            memory=used,
            cache=memory.get("file", 0) if self.unified else memory.get("total_cache", 0),
            periods=cpu.get("nr_periods", 0),
            throttled_periods=cpu.get("nr_throttled", 0),
            throttled_ns=throttled,
            swap=swap,
            disks=disk_io.read_cgroup_io(self._directory("blkio", path), self.unified),
        )

    def processes(self, path: str) -> int:
        """The number of processes in the group and its children."""
        return _read_number(self._directory("pids", path) / "pids.current")

    def members(self, path: str) -> list[int]:
        """The ids of the processes in the group and its children."""
        return [pid for group, _, _ in os.walk(self._directory("memory", path)) for pid in _read_pids(Path(group))]

    def container_members(self, path: str) -> list[int]:
        """The ids of the processes of the container at POD/ID, in ascending order."""
        return sorted(self.members(self._container_path(path)))

    def reached_process_limit(self, path: str, margin: int) -> int:
        """The group's process limit if the group has reached it, or else 0. If a fork was refused, a group that is
        within `margin` processes of its limit also counts as having reached it."""
        folder = self._directory("pids", path)
        limit = read_or_empty(folder / "pids.max").strip()
        if not limit.isdigit() or (left := int(limit) - self.processes(path)) > margin:
            return 0
        # Read the child groups too, because most kernels record a refused fork in the calling process's own group.
        events = (folder / "pids.events", *glob(folder, "*/pids.events"))
        return int(limit) if left <= 0 or any(_read_counters(each).get("max") for each in events) else 0

    def oom_kills(self, path: str) -> int:
        """The number of OOM-killed processes in the container at POD/ID."""
        folder = self._directory("memory", self._container_path(path))
        return _read_counters(folder / ("memory.events" if self.unified else "memory.oom_control")).get("oom_kill", 0)

    def limit_processes(self, path: str, limit: int) -> None:
        """Set the group's pids.max. Does nothing if the group or the controller does not exist."""
        _write_setting(self._directory("pids", path) / "pids.max", str(limit))

    def network_directory(self, path: str) -> Path:
        """The /proc/PID/net of a process in this group. Raises OSError or IndexError if none is running."""
        pids = (self._directory("memory", self._container_path(path)) / "cgroup.procs").read_text().split()
        return Path(f"/proc/{pids[0]}/net")

    def interfaces(self, path: str) -> list[InterfaceCounters]:
        """Network interfaces of the processes in this group, except loopback; [] if none is running."""
        try:
            return interfaces((self.network_directory(path) / "dev").read_text(errors="replace"))
        except OSError, IndexError:  # The container has exited.
            return []


def interfaces(text: str) -> list[InterfaceCounters]:
    """Parse /proc/net/dev, skipping loopback. Link names come from the pod and may contain control characters."""
    counters = []
    for line in text.rstrip("\n").split("\n")[2:]:
        name, _, rest = line.partition(":")
        counts = [int(word) for word in rest.split()]
        if name.strip() != "lo":
            counters.append(InterfaceCounters(name.strip(), *counts[:4], *counts[8:12]))
    return counters


def _read_counters(path: Path) -> dict[str, int]:
    """Parse a file whose lines have a name and a number."""
    return {name: int(value) for name, value in map(str.split, read_or_empty(path).splitlines())}


def _read_number(path: Path) -> int:
    return int(read_or_empty(path) or 0)


def _write_setting(path: Path, value: str, required: bool = False) -> None:
    try:
        path.write_text(value)
    except OSError as error:
        if required:
            raise OSError(f"could not set {path} to {value}: {error.strerror}") from None
        log.debug("could not write a cgroup setting", extra={"path": path, "value": value, "error": error})


def _slice_uid(group: Path) -> str:
    return group.stem.rpartition("-pod")[2].replace("_", "-")


def _read_pids(group: Path) -> list[int]:
    return [int(line) for line in read_or_empty(group / "cgroup.procs").split()]


def _kill_processes(group: Path) -> None:
    for pid in _read_pids(group):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _remove_group(group: Path, kill: bool) -> None:
    # A group stays busy briefly after its last process exits. Wait up to 62 ms, or 2 s after a kill.
    for attempt in range(10 if kill else 5):
        if kill:
            _kill_processes(group)
        try:
            group.rmdir()
            return
        except FileNotFoundError:
            return
        except OSError:
            time.sleep(0.002 * (1 << attempt))
    log.debug("cgroup is still in use", extra={"path": group})
