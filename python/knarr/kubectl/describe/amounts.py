"""Sums the requests and limits of pods, keeping their units.

Source: component-helpers `resource/helpers.go`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial, reduce
from typing import Final

from knarr.codec import Quantity
from knarr.kubectl.session import Object

Amounts = dict[str, Quantity]
ZERO: Final = Quantity(0)


def pod_requests(pod: Object) -> Amounts:
    return sum_amounts([_pod_amounts(pod, "requests"), _parse_amounts(pod["spec"].get("overhead"))])


def pod_limits(pod: Object) -> Amounts:
    found = _pod_amounts(pod, "limits")
    overhead = _parse_amounts(pod["spec"].get("overhead"))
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
        return _parse_amounts((holder.get("resources") or {}).get(field))

    def at_stage(stage: int, container: Object) -> Amounts:
        reported = statuses.get(container["name"], {})
        wanted = {} if is_infeasible else listed(container)
        allocated = _parse_amounts(reported.get("allocatedResources") if field == "requests" else None) or wanted
        return (wanted, allocated, listed(reported) or allocated)[stage]

    return reduce(_max_per_resource, (_peak_total(spec, partial(at_stage, stage)) for stage in range(3))) | listed(spec)


def _peak_total(spec: Object, amounts_of: Callable[[Object], Amounts]) -> Amounts:
    """The most that containers use at the same time: all regular ones with the sidecars, or an init container with the
    sidecars that started before it."""
    sidecars: Amounts = {}
    peak: Amounts = {}
    for container in spec.get("initContainers") or []:
        if _is_sidecar(container):
            sidecars = sum_amounts([sidecars, amounts_of(container)])
            peak = _max_per_resource(peak, sidecars)
        else:
            peak = _max_per_resource(peak, sum_amounts([amounts_of(container), sidecars]))
    return _max_per_resource(sum_amounts([*map(amounts_of, spec["containers"]), sidecars]), peak)


def _is_sidecar(container: Object) -> bool:
    return container.get("restartPolicy") == "Always"


def sum_amounts(found: Iterable[Amounts]) -> Amounts:
    result: Amounts = {}
    for amounts in found:
        for name, amount in amounts.items():
            result[name] = result[name] + amount if name in result else amount
    return result


def _max_per_resource(first: Amounts, second: Amounts) -> Amounts:
    return first | {name: amount for name, amount in second.items() if name not in first or amount > first[name]}


def _parse_amounts(found: Mapping[str, str] | None) -> Amounts:
    return {name: Quantity(text) for name, text in (found or {}).items()}
