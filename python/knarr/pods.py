"""Computes the resources that a pod requests, and the nodes on which it may run. The scheduler and the API server use
the same code.

`Placement(spec)` says whether a pod's own spec allows a node. A DaemonSet's pod belongs on a node if the spec
`selects` the node and `tolerates(taints, "NoSchedule", "NoExecute")`. A running pod may stay as long as it tolerates
"NoExecute". `selects(selector, labels)` says whether a LabelSelector matches a pod. An argument of the wrong shape
raises TypeError, for example a whole Pod instead of its spec, or plain labels instead of a selector.
"""

from collections.abc import Mapping
from typing import Any, Final

from knarr._core import Placement, host_ports, pod_total, qos_class, selects

__all__ = ["Placement", "host_ports", "pod_total", "qos_class", "selects"]

_TOLERATED: Final = (
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
)
_TOLERATED_ON_HOST_NETWORK: Final = ("node.kubernetes.io/network-unavailable", "NoSchedule")


def daemon_pod_spec(template: Mapping[str, Any], node: str = "") -> dict[str, Any]:
    """Return the pod spec for a DaemonSet's template, with the standard daemon tolerations added. If `node` is given,
    node affinity pins the pod to that node."""
    spec: dict[str, Any] = template.get("spec") or {}
    tolerations = list(spec.get("tolerations") or ())
    for key, effect in (*_TOLERATED, *((_TOLERATED_ON_HOST_NETWORK,) if spec.get("hostNetwork") else ())):
        ours = {"key": key, "operator": "Exists", "effect": effect}
        index = next((at for at, each in enumerate(tolerations) if each.items() >= ours.items()), None)
        if index is None:
            tolerations.append(ours)
        else:  # replace the toleration to drop its tolerationSeconds
            tolerations[index] = ours
    spec = spec | {"tolerations": tolerations}
    if node:
        affinity = spec.get("affinity") or {}
        only = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": only}
        spec["affinity"] = affinity | {"nodeAffinity": (affinity.get("nodeAffinity") or {}) | required}
    return spec
