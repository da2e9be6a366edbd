"""The agent's own metrics, with kubelet's names. `server/node_metrics.py` serves them.

Source: Kubernetes, pkg/kubelet/metrics/metrics.go and pkg/volume/util/metrics.go.
"""

from typing import Final

from knarr.kits.prometheus import DEFAULT_BUCKETS, Counter, Histogram, exponential_buckets

_START_BUCKETS: Final = (
    *(0.5, 1, 2, 3, 4, 5, 6, 8, 10, 20, 30, 45, 60),
    *(120, 180, 240, 300, 360, 480, 600, 900, 1200, 1800, 2700, 3600),
)
_STORAGE_BUCKETS: Final = (0.1, 0.25, 0.5, 1, 2.5, 5, 10, 15, 25, 50, 120, 300, 600)

POD_START: Final = Histogram(
    "kubelet_pod_start_duration_seconds", "Time from seeing a pod until it is Running.", _START_BUCKETS
)
POD_WORKER: Final = Histogram(
    "kubelet_pod_worker_duration_seconds",
    "Time from a change of a pod until its worker has nothing left to do.",
    DEFAULT_BUCKETS,
    "operation_type",
)
RELIST: Final = Histogram(
    "kubelet_pleg_relist_duration_seconds", "Time to list and compare all containers.", DEFAULT_BUCKETS
)
RELIST_INTERVAL: Final = Histogram(
    "kubelet_pleg_relist_interval_seconds", "Time between the starts of two such lists.", DEFAULT_BUCKETS
)
CGROUPS: Final = Histogram(
    "kubelet_cgroup_manager_duration_seconds", "Time to change a cgroup.", DEFAULT_BUCKETS, "operation_type"
)
RUNTIME_CALLS: Final = Counter("kubelet_runtime_operations_total", "Calls of the runtime.", "operation_type")
RUNTIME_ERRORS: Final = Counter(
    "kubelet_runtime_operations_errors_total", "Calls of the runtime that failed.", "operation_type"
)
RUNTIME_DURATION: Final = Histogram(
    "kubelet_runtime_operations_duration_seconds",
    "Time of a call of the runtime.",
    exponential_buckets(0.005, 2.5, 14),
    "operation_type",
)
STORAGE: Final = Histogram(
    "storage_operation_duration_seconds",
    "Time to mount, refresh or unmount a volume.",
    _STORAGE_BUCKETS,
    *("volume_plugin", "operation_name", "status", "migrated"),
)
EVICTIONS: Final = Counter("kubelet_evictions", "Pods that the node has evicted.", "eviction_signal")
TERMINATIONS: Final = Counter(
    "kubelet_terminated_containers_total", "Containers that have ended.", "container_type", "exit_code", "reason"
)
IMAGE_VOLUMES_REQUESTED: Final = Counter(
    "kubelet_image_volume_requested_total", "Image volumes of starting containers."
)
IMAGE_VOLUMES_MOUNTED: Final = Counter("kubelet_image_volume_mounted_succeed_total", "Image volumes that were mounted.")
IMAGE_VOLUMES_FAILED: Final = Counter("kubelet_image_volume_mounted_errors_total", "Mounts of images that failed.")

ALL: Final = (
    *(IMAGE_VOLUMES_REQUESTED, IMAGE_VOLUMES_MOUNTED, IMAGE_VOLUMES_FAILED),
    *(POD_START, POD_WORKER, RELIST, RELIST_INTERVAL, CGROUPS),
    *(RUNTIME_CALLS, RUNTIME_ERRORS, RUNTIME_DURATION, STORAGE, EVICTIONS, TERMINATIONS),
)
