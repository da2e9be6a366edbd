"""Sums the requests and limits of pods, keeping their units.

Source: kubectl `pkg/util/resource/resource.go`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from knarr.codec import Quantity
from knarr.kubectl.session import Object

Amounts = dict[str, Quantity]
ZERO: Final = Quantity(0)


def pod_requests(pod: Object) -> Amounts:
    """The pod's peak requests. While a container is resized, the larger of its old and new amounts counts."""
    spec, status = pod["spec"], pod.get("status") or {}
    statuses = [*(status.get("containerStatuses") or []), *(status.get("initContainerStatuses") or [])]
    first = {each["name"] for each in spec.get("initContainers") or [] if not _is_sidecar(each)}
    actual = {each["name"]: each for each in statuses if each.get("resources") and each["name"] not in first}
    is_infeasible = any(
        each["type"] == "PodResizePending" and each.get("reason") == "Infeasible"
        for each in status.get("conditions") or []
    )

    def amounts_of(container: Object) -> Amounts:
        wanted = _parse_amounts((container.get("resources") or {}).get("requests"))
        found = actual.get(container["name"])
        if found is None:
            return wanted
        now = _max_per_resource(
            _parse_amounts(found["resources"].get("requests")), _parse_amounts(found.get("allocatedResources"))
        )
        return now if is_infeasible else _max_per_resource(wanted, now)

    return sum_amounts([_peak_total(spec, amounts_of), _parse_amounts(spec.get("overhead"))])


def pod_limits(pod: Object) -> Amounts:
    spec = pod["spec"]
    found = _peak_total(spec, lambda container: _parse_amounts((container.get("resources") or {}).get("limits")))
    overhead = _parse_amounts(spec.get("overhead"))
    return sum_amounts([found, {name: amount for name, amount in overhead.items() if found.get(name)}])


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
