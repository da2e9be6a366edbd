"""Sums the requests and limits of pods, keeping their units.

Source: component-helpers `resource/helpers.go`.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from knarr.codec import Quantity
from knarr.conventions.pod_amounts import Amounts, max_amounts, parse_amounts, peak_total, sum_amounts
from knarr.kubectl.session import Object

ZERO: Final = Quantity(0)


def pod_requests(pod: Object) -> Amounts:
    return sum_amounts([_pod_amounts(pod, "requests"), parse_amounts(pod["spec"].get("overhead"))])


def pod_limits(pod: Object) -> Amounts:
    found = _pod_amounts(pod, "limits")
    overhead = parse_amounts(pod["spec"].get("overhead"))
    return sum_amounts([found, {name: amount for name, amount in overhead.items() if found.get(name)}])


def _pod_amounts(pod: Object, field: str) -> Amounts:
    """The `requests` or `limits`. During a resize, the largest of the wanted, allocated and actual totals counts."""
    spec, status = pod["spec"], pod.get("status") or {}
    lists = ("containerStatuses", "initContainerStatuses")
    statuses = {each["name"]: each for name in lists for each in status.get(name) or ()}
    is_infeasible = any(
        each["type"] == "PodResizePending" and each.get("reason") == "Infeasible"
        for each in status.get("conditions") or []
    )

    def listed(holder: Object) -> Amounts:
        return parse_amounts((holder.get("resources") or {}).get(field))

    def at_stage(stage: int, container: Object) -> Amounts:
        reported = statuses.get(container["name"], {})
        wanted = {} if is_infeasible else listed(container)
        allocated = parse_amounts(reported.get("allocatedResources") if field == "requests" else None) or wanted
        return (wanted, allocated, listed(reported) or allocated)[stage]

    return max_amounts(peak_total(spec, partial(at_stage, stage)) for stage in range(3)) | listed(spec)
