"""Sums the resources of a pod's containers exactly, and keeps their units for display.

Source: Kubernetes, component-helpers/resource/helpers.go.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from knarr._core import Quantity
from knarr.kits.objects import Object

Amounts = dict[str, Quantity]


def parse_amounts(texts: Mapping[str, str] | None) -> Amounts:
    return {name: Quantity(text) for name, text in (texts or {}).items()}


def sum_amounts(parts: Iterable[Amounts]) -> Amounts:
    total: Amounts = {}
    for amounts in parts:
        for name, amount in amounts.items():
            total[name] = total[name] + amount if name in total else amount
    return total


def max_amounts(parts: Iterable[Amounts]) -> Amounts:
    largest: Amounts = {}
    for amounts in parts:
        largest |= {name: amount for name, amount in amounts.items() if name not in largest or amount > largest[name]}
    return largest


def peak_total(spec: Mapping[str, Any], amounts_of: Callable[[Any], Amounts]) -> Amounts:
    """The peak total of the containers that run at the same time.

    Either all regular containers run with all sidecars, or one init container runs with the sidecars that precede it.
    """
    sidecars: Amounts = {}
    stages = []
    for container in spec.get("initContainers") or ():
        own = amounts_of(container)
        earlier = {name: sidecars[name] for name in own if name in sidecars}
        if container.get("restartPolicy") == "Always":
            sidecars |= sum_amounts([earlier, own])
        else:
            stages.append(sum_amounts([own, earlier]))
    return max_amounts([sum_amounts([*map(amounts_of, spec["containers"]), sidecars]), *stages])


def pod_requests(pod: Object) -> Amounts:
    return sum_amounts([_pod_amounts(pod, "requests"), parse_amounts(pod["spec"].get("overhead"))])


def pod_limits(pod: Object) -> Amounts:
    found = _pod_amounts(pod, "limits")
    overhead = parse_amounts(pod["spec"].get("overhead"))
    return sum_amounts([found, {name: amount for name, amount in overhead.items() if found.get(name)}])


def _pod_amounts(pod: Object, field: str) -> Amounts:
    """A pod's total `requests` or `limits`.

    During a resize, this is the maximum of the desired, allocated and actual totals.
    """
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
