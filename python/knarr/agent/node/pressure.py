"""Node pressure: when memory, disk or process ids are short, and which pods are evicted first. Pure.

The thresholds are a kubelet's defaults, plus 5 % for process ids, for which a kubelet has no default. Source:
Kubernetes, pkg/kubelet/eviction/helpers.go, eviction_manager.go,
pkg/kubelet/apis/config/v1beta1/defaults_linux.go.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from knarr.kits.text.quantity import quantity, resource_amount, whole_value
from knarr.pods import Placement, qos_class

from ..pods.observed import Rejection
from ..pods.resources import CRITICAL_PRIORITY, is_sidecar, pod_total

if TYPE_CHECKING:
    from ..pods import v1

MEMORY, PIDS = "memory.available", "pid.available"
POD_LIMIT, CONTAINER_LIMIT, EMPTY_DIR_LIMIT = "ephemeralpodfs.limit", "ephemeralcontainerfs.limit", "emptydirfs.limit"
THRESHOLDS: Final[Mapping[str, str]] = {
    MEMORY: "100Mi",
    "nodefs.available": "10%",
    "nodefs.inodesFree": "5%",
    "imagefs.available": "15%",
    "imagefs.inodesFree": "5%",
    PIDS: "5%",
}
MEMORY_PRESSURE, DISK_PRESSURE, PID_PRESSURE = "MemoryPressure", "DiskPressure", "PIDPressure"
_CONDITIONS = {MEMORY: MEMORY_PRESSURE, PIDS: PID_PRESSURE}
_RESOURCES = {MEMORY: "memory", PIDS: "pids", "nodefs.inodesFree": "inodes", "imagefs.inodesFree": "inodes"}
MEMORY_TAINT = {"key": "node.kubernetes.io/memory-pressure", "effect": "NoSchedule"}
BEYOND_SHARE_REASON = "NamespaceBeyondShare"
SYSTEM_NAMESPACE = "kube-system"
HOG_FRACTION, MODEST_FRACTION, NEGLIGIBLE_FRACTION = 0.10, 0.05, 0.01
"""Fractions of the capacity by which `select_victims` classifies a namespace's usage."""
NEGLIGIBLE_AMOUNTS: Final = {"memory": 4 << 20, "ephemeral-storage": 16 << 20, "inodes": 1000, "pids": 10}
"""An idle pod may use this much. On a small node, the limit is NEGLIGIBLE_FRACTION of the capacity."""
RELIEF_FRACTION = 0.25
"""Evictions must be able to free this fraction of what is missing."""
MARGIN_OF_THRESHOLD, MARGIN_OF_CAPACITY = 0.5, 0.05
"""A signal is clear when it exceeds its threshold by the smaller of these two fractions."""
TRANSITION_SECONDS = 60.0
"""How long a pressure is reported after its shortage, while the signal is not clear."""


class Observation(NamedTuple):
    """The measured value of a signal: bytes or counts."""

    available: int
    capacity: int


def threshold_value(threshold: str, capacity: int) -> int:
    """The threshold as a number. It is a quantity or a percentage of the capacity."""
    if threshold.endswith("%"):
        return int(capacity * float(threshold[:-1]) / 100)
    return whole_value(quantity(threshold))


def signals_below_threshold(thresholds: Mapping[str, str], seen: Mapping[str, Observation]) -> list[str]:
    """Signals below their thresholds. Memory comes first, because it is handled first."""
    found = [s for s, t in thresholds.items() if s in seen and seen[s].available < threshold_value(t, seen[s].capacity)]
    return sorted(found, key=lambda signal: signal != MEMORY)


def signals_not_clear(thresholds: Mapping[str, str], seen: Mapping[str, Observation]) -> Iterator[str]:
    """Signals below their thresholds, or only a little above them."""
    for signal in thresholds.keys() & seen.keys():
        available, capacity = seen[signal]
        threshold = threshold_value(thresholds[signal], capacity)
        if available < threshold + min(threshold * MARGIN_OF_THRESHOLD, capacity * MARGIN_OF_CAPACITY):
            yield signal


def condition_for_signal(signal: str) -> str:
    return _CONDITIONS.get(signal, DISK_PRESSURE)


def is_disk_signal(signal: str) -> bool:
    return signal not in _CONDITIONS


def resource(signal: str) -> str:
    return _RESOURCES.get(signal, "ephemeral-storage")


def is_critical(pod: v1.Pod) -> bool:
    """Whether node pressure spares the pod. Only the pod's priority counts. knarr has no static pods, so annotations
    that mark a pod as static are ignored."""
    return (pod["spec"].get("priority") or 0) >= CRITICAL_PRIORITY


def check_admission(pod: v1.Pod, pressures: Sequence[str], frees_disk: bool = False) -> Rejection | None:
    """Why a node under pressure does not start this pod, or None."""
    pressures = [each for each in pressures if not (frees_disk and each == DISK_PRESSURE)]
    if not pressures or is_critical(pod):
        return None
    if pressures == [MEMORY_PRESSURE] and (
        qos_class(pod["spec"]) != "BestEffort" or Placement(pod["spec"]).tolerates([MEMORY_TAINT], "NoSchedule")
    ):
        return None
    return Rejection("Evicted", f"The node had condition: [{' '.join(pressures)}]. ")


@dataclass(frozen=True)
class Usage:
    """The usage of a running pod."""

    pod: v1.Pod
    memory: Mapping[str, int] = field(default_factory=dict)  # bytes by container name
    disk: Mapping[str, int] = field(default_factory=dict)  # bytes by container name
    volumes: int = 0  # bytes on disk
    processes: int = 0

    @property
    def uid(self) -> str:
        return str(self.pod["metadata"]["uid"])

    @property
    def namespace(self) -> str:
        return str(self.pod["metadata"].get("namespace", ""))

    @property
    def total_disk(self) -> int:
        return sum(self.disk.values()) + self.volumes

    def beyond_request(self, signal: str) -> int:
        """The bytes of memory or disk that exceed the pod's request; negative if it uses less."""
        requests = pod_total(self.pod["spec"], "requests")
        if signal == MEMORY:
            return sum(self.memory.values()) - requests["memory"]
        return self.total_disk - requests["ephemeral-storage"]


def rank_for_eviction(signal: str, pods: Iterable[Usage]) -> list[Usage]:
    """The order of eviction: pods above their requests first, then lower priority, then the largest excess. Inodes
    are not counted per pod: the pod's bytes on disk are used instead."""

    def order(usage: Usage) -> tuple[bool, int, int]:
        priority = usage.pod["spec"].get("priority") or 0
        if signal == PIDS:
            return False, priority, -usage.processes
        over = usage.beyond_request(signal)
        return over <= 0, priority, -over

    return sorted(pods, key=order)


def memory_hogs(pods: Sequence[Usage], capacity: int) -> dict[str, int]:
    """Return the namespaces that are far above their memory requests, each with its excess in bytes."""
    excess = Counter[str]()
    for usage in pods:
        excess[usage.namespace] += max(usage.beyond_request(MEMORY), 0)
    return {name: size for name, size in excess.items() if size >= capacity * HOG_FRACTION and name != SYSTEM_NAMESPACE}


def select_memory_victims(pods: Sequence[Usage], capacity: int) -> list[Usage]:
    """Return the eviction candidates. Among the pods above their requests, those of the largest hog come first. No
    namespace is spared, because without an eviction the kernel's OOM killer would choose the victim."""
    hogs = memory_hogs(pods, capacity)
    victims = (usage for usage in rank_for_eviction(MEMORY, pods) if not is_critical(usage.pod))
    return sorted(victims, key=lambda usage: -hogs.get(usage.namespace, 0) if usage.beyond_request(MEMORY) > 0 else 0)


class PodDiskUsage(NamedTuple):
    """A pod's bytes or inodes on one disk."""

    namespace: str
    is_critical: bool
    used: int  # The figure includes the local volumes that the pod can write to.
    ephemeral_excess: int  # the usage outside local volumes, minus the pod's request
    ephemeral: int = 0  # the usage outside local volumes


@dataclass
class NamespaceUsage:
    """Amounts of one resource, by namespace."""

    used: Counter[str] = field(default_factory=Counter)
    requested: Counter[str] = field(default_factory=Counter)  # The usage covered by requests and claims.
    persistent: Counter[str] = field(default_factory=Counter)  # The part in volumes, which eviction cannot free.
    images: Counter[str] = field(default_factory=Counter)  # The part in images.
    claims: Counter[str] = field(default_factory=Counter)  # The usage of each local volume, by NAMESPACE/CLAIM.
    pods: dict[str, PodDiskUsage] = field(default_factory=dict)  # the started pods, by uid

    def excess(self, capacity: int) -> dict[str, int]:
        """The usage beyond requests. Requests are capped at half the capacity, because tenants choose them freely."""
        return {name: used - min(self.requested[name], capacity // 2) for name, used in self.used.items()}

    def hogs(self, capacity: int) -> set[str]:
        return {name for name, excess in self.excess(capacity).items() if excess >= capacity * HOG_FRACTION}

    def freed_by_pod(self, capacity: int) -> dict[str, int]:
        """The disk that each pod's eviction frees, by uid. Images count only if they hog the disk themselves."""
        pod_counts = Counter(pod.namespace for pod in self.pods.values())
        images = {name: size for name, size in self.images.items() if size >= capacity * HOG_FRACTION}
        return {
            uid: pod.ephemeral + images.get(pod.namespace, 0) // pod_counts[pod.namespace]
            for uid, pod in self.pods.items()
        }


def worth_evicting(
    victims: Sequence[Usage], freed: Mapping[str, int], signal: str, threshold: str, seen: Observation
) -> list[Usage]:
    """Leave out the victims that free next to nothing, and all of them if they cannot relieve the shortage.

    freed: the amount that each pod's eviction frees, by uid.
    """
    least = min(NEGLIGIBLE_AMOUNTS[resource(signal)], seen.capacity * NEGLIGIBLE_FRACTION)
    useful = [usage for usage in victims if freed.get(usage.uid, 0) >= least]
    missing = threshold_value(threshold, seen.capacity) - seen.available
    return useful if sum(freed[usage.uid] for usage in useful) >= missing * RELIEF_FRACTION else []


def select_victims(ranked: Sequence[Usage], namespaces: NamespaceUsage, capacity: int) -> list[Usage]:
    """Return the eviction candidates. If a namespace hogs the resource, its pods come first. Namespaces that use little
    are then spared, even if the hog has no pod to evict."""
    used = namespaces.used
    victims = [usage for usage in ranked if not is_critical(usage.pod)]
    if max(used.values(), default=0) < capacity * HOG_FRACTION:
        return victims
    if not namespaces.hogs(capacity):
        return [usage for usage in victims if used.get(usage.namespace, 0) >= capacity * NEGLIGIBLE_FRACTION]
    excess = namespaces.excess(capacity)
    large = (usage for usage in victims if excess.get(usage.namespace, 0) >= capacity * MODEST_FRACTION)
    freeable = {name: min(excess[name], used[name] - namespaces.persistent[name]) for name in used}
    return sorted(large, key=lambda usage: -freeable[usage.namespace])


def format_bytes(value: int) -> str:
    """Bytes as a quantity: 100Mi."""
    for suffix in ("", "Ki", "Mi", "Gi", "Ti"):
        if value % 1024 or not value:
            return f"{value}{suffix}"
        value //= 1024
    return f"{value}Pi"


def eviction_message(signal: str, thresholds: Mapping[str, str], seen: Mapping[str, Observation], usage: Usage) -> str:
    name = resource(signal)
    available, capacity = seen[signal]
    text = f"The node was low on resource: {name}. "
    threshold = threshold_value(thresholds[signal], capacity)
    text += f"Threshold quantity: {format_bytes(threshold)}, available: {format_bytes(available)}. "
    used = {"memory": usage.memory, "ephemeral-storage": usage.disk}.get(name, {})
    for container in (*usage.pod["spec"]["containers"], *(usage.pod["spec"].get("initContainers") or ())):
        requests = (container.get("resources") or {}).get("requests") or {}
        if (has := used.get(container["name"], 0)) > whole_value(resource_amount(requests, name)):
            asked = requests.get(name, "0")
            text += f"Container {container['name']} was using {format_bytes(has)}, request is {asked}, "
            text += f"has larger consumption of {name}. "
    return text


def exceeded_limit(usage: Usage) -> tuple[str, str] | None:
    """The signal and the message for a pod that exceeds its ephemeral-storage limits."""
    limits = _storage_limits(usage.pod)
    total = pod_total(usage.pod["spec"], "limits")["ephemeral-storage"]
    if all(c["name"] in limits for c in usage.pod["spec"]["containers"]) and usage.total_disk > total:
        return (
            POD_LIMIT,
            f"Pod ephemeral local storage usage exceeds the total limit of containers {format_bytes(total)}. ",
        )
    for name, limit in limits.items():
        if 0 < whole_value(quantity(limit)) < usage.disk.get(name, 0):
            return CONTAINER_LIMIT, f'Container {name} exceeded its local ephemeral storage limit "{limit}". '
    return None


def has_storage_limit(pod: v1.Pod) -> bool:
    """Whether a container has an ephemeral-storage limit."""
    return bool(_storage_limits(pod))


def _storage_limits(pod: v1.Pod) -> dict[str, str]:
    sidecars = filter(is_sidecar, pod["spec"].get("initContainers") or ())
    return {
        c["name"]: c["resources"]["limits"]["ephemeral-storage"]
        for c in (*pod["spec"]["containers"], *sidecars)
        if "ephemeral-storage" in ((c.get("resources") or {}).get("limits") or {})
    }


class Pressures:
    """The pressure conditions of the node. A condition ends as soon as its signals are clear. Near a threshold it stays
    for TRANSITION_SECONDS, so that it does not flap."""

    def __init__(self) -> None:
        self._short_at: dict[str, float] = {}  # by signal
        self.now: tuple[str, ...] = ()

    def observe(self, short: Iterable[str], not_clear: Iterable[str], now: float) -> bool:
        """Record the signals that are short. Returns whether the conditions changed. now: seconds."""
        recent = {signal: at for signal, at in self._short_at.items() if now - at < TRANSITION_SECONDS}
        self._short_at = {signal: recent[signal] for signal in not_clear if signal in recent}
        self._short_at |= dict.fromkeys(short, now)
        before, self.now = self.now, tuple(sorted(set(map(condition_for_signal, self._short_at))))
        return before != self.now
