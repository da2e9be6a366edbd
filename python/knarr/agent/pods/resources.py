"""Translates a pod's resources for the node: QoS class, cgroup values, OOM score. Pure.

Source: Kubernetes, pkg/apis/core/v1/helper/qos, pkg/kubelet/cm/helpers_linux.go, pkg/kubelet/qos/policy.go.
"""

from collections.abc import Mapping
from fractions import Fraction
from itertools import islice
from typing import TYPE_CHECKING, Any, Literal

from knarr import pods
from knarr.kits.text.quantity import milli_value, quantity, resource_amount, whole_value

from ..runtime import Limits

if TYPE_CHECKING:
    from . import v1

QUOTA_PERIOD_US = 100_000
QUOTA_MIN_US = 1_000
SHARES_MIN, SHARES_MAX = 2, 262_144
LIMIT_MAX = 2**63 - 1
"""Limits are clamped to this, because the API accepts larger quantities than a runtime's fields can hold."""
GUARANTEED_OOM_SCORE = -997
BESTEFFORT_OOM_SCORE = 1000
CRITICAL_PRIORITY = 2_000_000_000
NODE_CRITICAL = "system-node-critical"
RESOURCES = ("cpu", "memory", "ephemeral-storage")
HUGE_PAGES_PREFIX, HUGE_PAGE_SIZES_MAX = "hugepages-", 8
CONTAINER_LISTS: tuple[Literal["initContainers", "containers"], ...] = ("initContainers", "containers")

Part = Literal["requests", "limits"]


def is_sidecar(container: v1.Container) -> bool:
    """Whether an init container is a sidecar. Also returns True for a main container with restartPolicy Always."""
    return container.get("restartPolicy") == "Always"


def init_and_main_containers(pod: v1.Pod) -> list[v1.Container]:
    return [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]


def pod_total(spec: v1.PodSpec, which: Part) -> dict[str, int]:
    """Sum the pod's "requests" or "limits". Skips unmanaged resources, because a pod may list many of them."""

    def managed(amounts: Mapping[str, str]) -> dict[str, str]:
        pages = (name for name, value in amounts.items() if name.startswith(HUGE_PAGES_PREFIX) and value != "0")
        return {name: amounts[name] for name in (*RESOURCES, *islice(pages, HUGE_PAGE_SIZES_MAX)) if name in amounts}

    def reduced(owner: v1.Container | v1.PodSpec) -> dict[str, Any]:
        amounts = managed((owner.get("resources") or {}).get(which) or {})
        return {"restartPolicy": owner.get("restartPolicy"), "resources": {which: amounts}}

    containers: dict[str, Any] = {field: list(map(reduced, spec.get(field) or ())) for field in CONTAINER_LISTS}
    return pods.pod_total({**reduced(spec), **containers, "overhead": managed(spec.get("overhead") or {})}, which)


def _huge_page_requests(spec: v1.PodSpec) -> dict[str, int]:
    """The pod's huge pages in bytes, by resource name. Their requests always equal their limits."""
    return {name: amount for name, amount in pod_total(spec, "requests").items() if amount and name not in RESOURCES}


def pod_huge_pages(pod: v1.Pod) -> dict[int, int]:
    """The pod's huge pages in bytes, by page size."""
    return {page_size(name): amount for name, amount in _huge_page_requests(pod["spec"]).items()}


def page_size(name: str) -> int:
    """Parse the page size in bytes from a resource name (`hugepages-2Mi`) or a volume medium (`HugePages-2Mi`).

    Raises ValueError.
    """
    return whole_value(quantity(name.partition("-")[2]))


def container_huge_pages(pod: v1.Pod, container: v1.Container) -> dict[int, int]:
    """The container's limit for each page size of its pod. The pod's cgroup forbids the other sizes."""
    own = (container.get("resources") or {}).get("limits") or {}
    return {
        page_size(name): whole_value(_amount(container if name in own else pod["spec"], "limits", name))
        for name in _huge_page_requests(pod["spec"])
    }


def qos_class(pod: v1.Pod) -> str:
    """Guaranteed, Burstable or BestEffort. The class that the API server set at creation has priority."""
    return str(pod.get("status", {}).get("qosClass") or pods.qos_class(pod["spec"]))


def shares(millicores: int) -> int:
    return max(SHARES_MIN, min(SHARES_MAX, millicores * 1024 // 1000))


def cpu_weight(cpu_shares: int) -> int:
    """Convert cgroup v1 CPU shares (2 to 262144) to a v2 weight (1 to 10000)."""
    return 1 + (max(cpu_shares, SHARES_MIN) - SHARES_MIN) * 9999 // (SHARES_MAX - SHARES_MIN)


def quota(millicores: int) -> int:
    """Convert millicores to a CFS quota in microseconds per QUOTA_PERIOD_US. 0 means no limit."""
    return min(max(millicores * QUOTA_PERIOD_US // 1000, QUOTA_MIN_US), LIMIT_MAX) if millicores else 0


def _amount(owner: v1.Container | v1.PodSpec, part: Part, name: str) -> Fraction:
    """Return a resource's request or limit in a container or pod spec, or 0 if it is not set."""
    return resource_amount((owner.get("resources") or {}).get(part), name)


def container_limits(
    pod: v1.Pod, container: v1.Container, memory_capacity: int, unified: Mapping[str, str] | None = None
) -> Limits:
    """Return the container's cgroup values.

    memory_capacity: the node's memory. unified: the contents of cgroup v2 files, by file name.
    """
    requests = (container.get("resources") or {}).get("requests") or {}
    # Fall back to the pod-level limits, because programs such as the JVM read only their container's cgroup.
    cpu_limit = milli_value(_amount(container, "limits", "cpu") or _amount(pod["spec"], "limits", "cpu"))
    memory = whole_value(_amount(container, "limits", "memory") or _amount(pod["spec"], "limits", "memory"))
    cpu_request = milli_value(resource_amount(requests, "cpu")) if "cpu" in requests else cpu_limit
    return Limits(
        cpu_shares=shares(cpu_request),
        cpu_quota=quota(cpu_limit),
        cpu_period=QUOTA_PERIOD_US if cpu_limit else 0,
        memory=min(memory, LIMIT_MAX),
        oom_score_adj=oom_score(pod, container, memory_capacity),
        unified=unified or {},
        huge_pages=container_huge_pages(pod, container),
    )


def pod_limits(pod: v1.Pod) -> Limits:
    """Return the pod cgroup's values. A resource is limited only if the pod has a pod-level limit for it, or if every
    container, including the init containers, has a limit."""
    spec = pod["spec"]
    members = init_and_main_containers(pod)

    def limited(name: str) -> bool:
        return bool(_amount(spec, "limits", name)) or all(_amount(c, "limits", name) for c in members)

    limits = pod_total(spec, "limits")
    # Ignore a BestEffort pod's overhead, so that all BestEffort pods get the same CPU weight.
    request = 0 if qos_class(pod) == "BestEffort" else pod_total(spec, "requests")["cpu"]
    return _cgroup_limits(request, limits["cpu"] if limited("cpu") else 0, limits["memory"] if limited("memory") else 0)


def sandbox_limits(pod: v1.Pod) -> Limits:
    """Sum the containers' resources, without the overhead. Runtimes such as Kata size their VM by this sum."""
    spec: v1.PodSpec = {**pod["spec"], "overhead": {}}
    limits = pod_total(spec, "limits")
    return _cgroup_limits(pod_total(spec, "requests")["cpu"], limits["cpu"], limits["memory"])


def overhead_limits(pod: v1.Pod) -> Limits:
    """What the pod's RuntimeClass adds for the sandbox itself."""
    if not (overhead := pod["spec"].get("overhead")):
        return Limits()
    cpu = milli_value(resource_amount(overhead, "cpu"))
    return _cgroup_limits(cpu, cpu, whole_value(resource_amount(overhead, "memory")))


def _cgroup_limits(request_millicores: int, limit_millicores: int, memory: int) -> Limits:
    return Limits(shares(request_millicores), quota(limit_millicores), QUOTA_PERIOD_US, min(memory, LIMIT_MAX))


def oom_score(pod: v1.Pod, container: v1.Container, memory_capacity: int) -> int:
    spec = pod["spec"]
    if (spec.get("priority") or 0) >= CRITICAL_PRIORITY and spec.get("priorityClassName") == NODE_CRITICAL:
        return GUARANTEED_OOM_SCORE
    qos = qos_class(pod)
    if qos == "Guaranteed":
        return GUARANTEED_OOM_SCORE
    if qos == "BestEffort":
        return BESTEFFORT_OOM_SCORE
    share = _unclaimed_memory_per_container(spec)

    def score(one: v1.Container) -> int:
        value = 1000 - 1000 * (whole_value(_amount(one, "requests", "memory")) + share) // memory_capacity
        if value < 1000 + GUARANTEED_OOM_SCORE:
            return 1000 + GUARANTEED_OOM_SCORE
        return BESTEFFORT_OOM_SCORE - 1 if value == BESTEFFORT_OOM_SCORE else value

    if is_sidecar(container):
        # A sidecar must not be the first of its pod to be killed.
        return min(score(container), max(map(score, spec["containers"])))
    return score(container)


def _unclaimed_memory_per_container(spec: v1.PodSpec) -> int:
    """Subtract the containers' memory requests from the pod-level request, and divide the rest equally among the
    containers. Returns bytes."""
    request = whole_value(_amount(spec, "requests", "memory"))
    if not request:
        return 0
    main = spec.get("containers") or []
    init = spec.get("initContainers") or []
    claimed = pod_total({"containers": main, "initContainers": init}, "requests")["memory"]
    return max(request - claimed, 0) // (len(main) + len(init))
