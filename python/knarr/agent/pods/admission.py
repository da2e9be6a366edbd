"""Checks again whether a pod that was bound to this node may run here, like kubelet does. Pure.

Source: Kubernetes, pkg/kubelet/lifecycle/predicate.go, pkg/kubelet/sysctl.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from knarr.conventions.sysctls import SAFE_SYSCTLS
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value
from knarr.pods import Placement, host_ports

from .observed import Rejection
from .resources import RESOURCES, pod_total
from .security import sysctls

if TYPE_CHECKING:
    from . import v1

OS_LABEL = "kubernetes.io/os"


@dataclass(frozen=True)
class PodRequirements:
    """The resources that a pod uses on its node."""

    requests: tuple[int, ...]  # millicores and bytes, in the order of RESOURCES
    ports: frozenset[tuple[str, str, int]]
    huge_pages: tuple[tuple[str, int], ...] = ()  # resource names and bytes


def demands(pod: v1.Pod) -> PodRequirements:
    requests = pod_total(pod["spec"], "requests")
    pages = tuple((name, amount) for name, amount in requests.items() if amount and name not in RESOURCES)
    return PodRequirements(tuple(requests[name] for name in RESOURCES), frozenset(host_ports(pod["spec"])), pages)


@dataclass(frozen=True)
class Request:
    pod: v1.Pod
    node: Mapping[str, Any]
    own: PodRequirements
    others: Sequence[PodRequirements]  # the admitted pods that have not ended


Handler = Callable[[Request], Rejection | None]


def check_os(request: Request) -> Rejection | None:
    if (request.pod["metadata"].get("labels") or {}).get(OS_LABEL, "linux") != "linux":
        text = f"Failed to admit pod as the `{OS_LABEL}` label doesn't match node label"
        return Rejection("PodOSSelectorNodeLabelDoesNotMatch", text)
    if (request.pod["spec"].get("os") or {}).get("name", "linux") != "linux":
        return Rejection("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS")
    return None


def check_resources(request: Request) -> Rejection | None:
    allocatable = request.node["status"].get("allocatable") or {}
    if len(request.others) >= (capacity := whole_value(resource_amount(allocatable, "pods"))):
        return _resource_rejection("pods", 1, len(request.others), capacity)
    for index, name in enumerate(RESOURCES):
        if wanted := request.own.requests[index]:
            used = sum(other.requests[index] for other in request.others)
            capacity = (milli_value if name == "cpu" else whole_value)(resource_amount(allocatable, name))
            if wanted + used > capacity:
                return _resource_rejection(name, wanted, used, capacity)
    for name, wanted in request.own.huge_pages:
        used = sum(dict(other.huge_pages).get(name, 0) for other in request.others)
        if wanted + used > (capacity := whole_value(resource_amount(allocatable, name))):
            return _resource_rejection(name, wanted, used, capacity)
    return None


def check_placement(request: Request) -> Rejection | None:
    node, ports, placement = request.node, request.own.ports, Placement(request.pod["spec"])
    if not placement.selects(node["metadata"]["name"], node["metadata"].get("labels")):
        return _predicate_rejection("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
    if ports and _ports_conflict(ports, {taken for other in request.others for taken in other.ports}):
        return _predicate_rejection("NodePorts", "node(s) didn't have free ports for the requested pod ports")
    if not placement.tolerates((node.get("spec") or {}).get("taints"), "NoExecute"):
        return _predicate_rejection("TaintToleration", "node(s) had taints that the pod didn't tolerate")
    return None


def check_sysctls(request: Request, allowed_unsafe: tuple[str, ...] = ()) -> Rejection | None:
    prefixes = tuple(pattern[:-1] for pattern in allowed_unsafe if pattern.endswith("*"))
    for name in sysctls(request.pod):
        if name not in SAFE_SYSCTLS + allowed_unsafe and not name.startswith(prefixes):
            return Rejection("SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted')
    return None


FIT_HANDLERS: tuple[Handler, ...] = (check_os, check_resources, check_placement)


def admit(
    pod: v1.Pod,
    node: Mapping[str, Any],
    others: Iterable[PodRequirements],
    handlers: Sequence[Handler] = (*FIT_HANDLERS, check_sysctls),
) -> Rejection | None:
    """Return the first rejection by a handler, or None if the pod may run."""
    request = Request(pod, node, demands(pod), list(others))
    return next(filter(None, (handler(request) for handler in handlers)), None)


def _predicate_rejection(name: str, reason: str) -> Rejection:
    return Rejection(name, f"Predicate {name} failed: {reason}")


def _resource_rejection(name: str, wanted: int, used: int, capacity: int) -> Rejection:
    text = f"Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}"
    return Rejection(f"OutOf{name}", text)


def _ports_conflict(ports: Iterable[tuple[str, str, int]], taken: set[tuple[str, str, int]]) -> bool:
    """Whether any port is taken. A port is (address, protocol, number); the address "" matches all."""
    anywhere = {port[1:] for port in taken}
    return any(port in taken or ("", *port[1:]) in taken or (not port[0] and port[1:] in anywhere) for port in ports)
