"""Limits how fast an autoscaler scales, with stabilization windows and rate policies.

The history is lost when the controllers restart. The current size then counts as the last recommendation.
Source: kubernetes `pkg/controller/podautoscaler/horizontal.go`, normalizeDesiredReplicas.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from knarr.client.protocol import Object

_WINDOW_SECONDS: Final = 300  # the default stabilization window
_SCALE_UP_FACTOR: Final = 2  # without a behavior, one step multiplies the replicas by at most this factor
_SCALE_UP_MIN: Final = 4  # one step may always scale up to this many replicas
_WITHIN_RANGE: Final = ("DesiredWithinRange", "the desired count is within the acceptable range")


class ScaleEvent(NamedTuple):
    """A past change of the replica count."""

    by: int  # the number of pods, negative for fewer
    at: datetime


class Recommendation(NamedTuple):
    replicas: int
    at: datetime


@dataclass(slots=True)
class History:
    """The history of one autoscaler."""

    recommended: list[Recommendation] = field(default_factory=list)
    changes: list[ScaleEvent] = field(default_factory=list)
    tried: tuple[int, int, datetime] | None = None  # the old and new size of a planned rescaling
    pods: frozenset[str] = frozenset()


class LimitedRecommendation(NamedTuple):
    """The result of limiting a recommendation."""

    replicas: int
    able: tuple[str, str]  # reason and message of AbleToScale
    limited: bool  # whether ScalingLimited is true
    limit: tuple[str, str]  # reason and message of ScalingLimited


def limit_recommendation(
    past: History, spec: Object, current: int, wanted: int, now: datetime
) -> LimitedRecommendation:
    """Record the recommendation `wanted`, and apply the stabilization windows and rate limits to it."""
    behavior = spec.get("behavior")
    up, down = ((behavior or {}).get(way) or {} for way in ("scaleUp", "scaleDown"))
    window_up = up.get("stabilizationWindowSeconds") or 0
    window_down = down.get("stabilizationWindowSeconds")
    window_down = _WINDOW_SECONDS if window_down is None else window_down
    steady = (
        _stabilize(past, current, wanted, now, window_up, window_down)
        if behavior
        else _highest_recommendation(past, wanted, now)
    )
    past.recommended.append(Recommendation(wanted, now))
    oldest = now - timedelta(seconds=max(window_up, window_down))
    past.recommended = [one for one in past.recommended if one.at >= oldest]
    if steady == wanted:
        able = ("ReadyForNewScale", "recommended size matches current size")
    elif behavior and wanted >= current:
        able = (
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        )
    else:
        able = (
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        )
    low, high = spec.get("minReplicas", 1), spec["maxReplicas"]
    if behavior:
        replicas, limit = _apply_behavior(past, up, down, current, steady, low, high, now)
    else:
        replicas, limit = _apply_default_limits(current, steady, low, high)
    return LimitedRecommendation(replicas, able, replicas != steady, limit)


def _highest_recommendation(past: History, wanted: int, now: datetime) -> int:
    oldest = now - timedelta(seconds=_WINDOW_SECONDS)
    return max([wanted, *(one.replicas for one in past.recommended if one.at >= oldest)])


def _stabilize(past: History, current: int, wanted: int, now: datetime, window_up: int, window_down: int) -> int:
    """Clamp `current` between the scale-up window's lowest recommendation and the scale-down window's highest."""
    after_up, after_down = (now - timedelta(seconds=window) for window in (window_up, window_down))
    lowest = min([wanted, *(one.replicas for one in past.recommended if one.at > after_up)])
    highest = max([wanted, *(one.replicas for one in past.recommended if one.at > after_down)])
    return min(max(current, lowest), highest)


def _apply_default_limits(current: int, wanted: int, low: int, high: int) -> tuple[int, tuple[str, str]]:
    limit = max(_SCALE_UP_FACTOR * current, _SCALE_UP_MIN)
    if wanted < low:
        return low, _too_few_reason()
    if wanted > min(high, limit):
        return min(high, limit), _rate_limit_reason(
            "increasing", "ScaleUpLimit"
        ) if high > limit else _too_many_reason()
    return wanted, _WITHIN_RANGE


def _apply_behavior(
    past: History, up: Object, down: Object, current: int, wanted: int, low: int, high: int, now: datetime
) -> tuple[int, tuple[str, str]]:
    longest = max((policy["periodSeconds"] for rules in (up, down) for policy in rules["policies"]), default=0)
    past.changes = [change for change in past.changes if change.at > now - timedelta(seconds=longest)]
    if wanted > current:
        limit = max(current, _policy_limit(past.changes, up, current, now, 1))
        if wanted > min(high, limit):
            return min(high, limit), _rate_limit_reason(
                "increasing", "ScaleUpLimit"
            ) if high > limit else _too_many_reason()
    elif wanted < current:
        limit = min(current, _policy_limit(past.changes, down, current, now, -1))
        if wanted < max(low, limit):
            return max(low, limit), _rate_limit_reason(
                "decreasing", "ScaleDownLimit"
            ) if low < limit else _too_few_reason()
    return wanted, _WITHIN_RANGE


def _policy_limit(changes: Sequence[ScaleEvent], rules: Object, current: int, now: datetime, way: int) -> int:
    """The limit that the policies set. way: 1 up, -1 down."""
    if rules["selectPolicy"] == "Disabled":
        return current
    limits: list[int] = []
    for policy in rules["policies"]:
        after = now - timedelta(seconds=policy["periodSeconds"])
        before = current - sum(change.by for change in changes if change.at > after)
        if policy["type"] == "Pods":
            limits.append(before + way * policy["value"])
        elif way > 0:
            limits.append(math.ceil(before * (1 + policy["value"] / 100)))
        else:
            limits.append(int(before * (1 - policy["value"] / 100)))
    furthest = (way > 0) == (rules["selectPolicy"] != "Min")
    return max(limits) if furthest else min(limits)


def _too_many_reason() -> tuple[str, str]:
    return "TooManyReplicas", "the desired replica count is more than the maximum replica count"


def _too_few_reason() -> tuple[str, str]:
    return "TooFewReplicas", "the desired replica count is less than the minimum replica count"


def _rate_limit_reason(how: str, reason: str) -> tuple[str, str]:
    return reason, f"the desired replica count is {how} faster than the maximum scale rate"
