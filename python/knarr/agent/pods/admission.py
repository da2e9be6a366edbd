"""Checks again whether a pod that was bound to this node may run here, like kubelet does. Pure.

Source: Kubernetes 1.34, pkg/kubelet/lifecycle/predicate.go, pkg/kubelet/sysctl.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from knarr.kits.text.quantity import amount, milli, whole
from knarr.pods import Placement, host_ports

from .observed import Rejection
from .resources import RESOURCES, pod_total
from .security import sysctls

OS_LABEL = "kubernetes.io/os"
SAFE_SYSCTLS = (
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
)


@dataclass(frozen=True)
class Demands:
    """The resources that a pod uses on its node. requests: in the order of RESOURCES, cpu in thousandths, the others in
    bytes."""

    requests: tuple[int, ...]
    ports: frozenset[tuple[str, str, int]]


def demands(pod: Mapping[str, Any]) -> Demands:
    requests = pod_total(pod["spec"], "requests")
    return Demands(tuple(requests[name] for name in RESOURCES), frozenset(host_ports(pod["spec"])))


def admit(
    pod: Mapping[str, Any],
    node: Mapping[str, Any],
    others: Iterable[Demands],
    unsafe_sysctls: tuple[str, ...] = (),
    own: Demands | None = None,
) -> Rejection | None:
    """None: it may run. node: the Node object; others: the pods that were admitted before and have not ended; own: the
    pod's resources, if known.

    The message is that of the Event; the status has `Pod was rejected: ` before it.
    """
    if (pod["metadata"].get("labels") or {}).get(OS_LABEL, "linux") != "linux":
        text = f"Failed to admit pod as the `{OS_LABEL}` label doesn't match node label"
        return Rejection("PodOSSelectorNodeLabelDoesNotMatch", text)
    if (pod["spec"].get("os") or {}).get("name", "linux") != "linux":
        return Rejection("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS")
    others = list(others)
    allocatable = node["status"].get("allocatable") or {}
    capacity = whole(amount(allocatable, "pods"))
    if len(others) + 1 > capacity:
        return _insufficient("pods", 1, len(others), capacity)
    own = own or demands(pod)
    for n, name in enumerate(RESOURCES):
        wanted = own.requests[n]
        if not wanted:
            continue
        used = sum(other.requests[n] for other in others)
        capacity = (milli if name == "cpu" else whole)(amount(allocatable, name))
        if wanted + used > capacity:
            return _insufficient(name, wanted, used, capacity)
    for name, wanted in pod_total(pod["spec"], "requests").items():
        if name.startswith("hugepages-") and wanted > (capacity := whole(amount(allocatable, name))):
            return _insufficient(name, wanted, 0, capacity)
    placement = Placement(pod["spec"])
    if not placement.selects(node["metadata"]["name"], node["metadata"].get("labels")):
        return _predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
    if own.ports and _collide(own.ports, {taken for other in others for taken in other.ports}):
        return _predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports")
    if not placement.tolerates((node.get("spec") or {}).get("taints"), "NoExecute"):
        return _predicate("TaintToleration", "node(s) had taints that the pod didn't tolerate")
    for name in sysctls(pod):
        if not _sysctl_allowed(name, unsafe_sysctls):
            return Rejection("SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted')
    return None


def _predicate(name: str, reason: str) -> Rejection:
    return Rejection(name, f"Predicate {name} failed: {reason}")


def _insufficient(name: str, wanted: int, used: int, capacity: int) -> Rejection:
    text = f"Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}"
    return Rejection(f"OutOf{name}", text)


def _collide(ports: Iterable[tuple[str, str, int]], taken: set[tuple[str, str, int]]) -> bool:
    """Each is (address, protocol, port); the address "" stands for all."""
    anywhere = {port[1:] for port in taken}
    return any(port in taken or ("", *port[1:]) in taken or (not port[0] and port[1:] in anywhere) for port in ports)


def _sysctl_allowed(name: str, unsafe: tuple[str, ...]) -> bool:
    if name in SAFE_SYSCTLS:
        return True
    return any(name == p or (p.endswith("*") and name.startswith(p[:-1])) for p in unsafe)
