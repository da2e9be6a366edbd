"""Sums the resources of a pod's containers exactly, and keeps their units for display.

Source: Kubernetes, component-helpers/resource/helpers.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from knarr._core import Quantity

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
    """The most that containers use at the same time: all regular ones with the sidecars, or an init container with the
    sidecars that started before it."""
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
