"""Limits how fast an autoscaler scales, with stabilization windows and rate policies.

The history is lost when the controllers restart. The current size then counts as the last recommendation.
Source: kubernetes `pkg/controller/podautoscaler/horizontal.go`, normalizeDesiredReplicas.
"""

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
_TOO_MANY: Final = ("TooManyReplicas", "the desired replica count is more than the maximum replica count")
_TOO_FEW: Final = ("TooFewReplicas", "the desired replica count is less than the minimum replica count")
_UP_LIMIT: Final = ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate")
_DOWN_LIMIT: Final = ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate")


class ScaleEvent(NamedTuple):
    """A past change of the replica count."""

    delta: int  # negative for a scale-down
    at: datetime


class Recommendation(NamedTuple):
    replicas: int
    at: datetime


@dataclass(slots=True)
class ScalingHistory:
    """An autoscaler's recent recommendations and scale events."""

    recommended: list[Recommendation] = field(default_factory=list)
    changes: list[ScaleEvent] = field(default_factory=list)
    tried: tuple[int, int, datetime] | None = None  # the old and new size of a planned rescaling
    pods: frozenset[str] = frozenset()


class LimitedRecommendation(NamedTuple):
    replicas: int
    able: tuple[str, str]  # reason and message of AbleToScale
    limited: bool  # whether ScalingLimited is true
    limit: tuple[str, str]  # reason and message of ScalingLimited


def limit_recommendation(
    history: ScalingHistory, spec: Object, current: int, wanted: int, now: datetime
) -> LimitedRecommendation:
    """Record the recommendation `wanted`, and apply the stabilization windows and rate limits to it."""
    behavior = spec.get("behavior")
    up, down = ((behavior or {}).get(direction) or {} for direction in ("scaleUp", "scaleDown"))
    window_up = up.get("stabilizationWindowSeconds") or 0
    window_down = down.get("stabilizationWindowSeconds")
    window_down = _WINDOW_SECONDS if window_down is None else window_down
    if behavior:
        stabilized = _stabilize(history, current, wanted, now, window_up, window_down)
    else:
        stabilized = _highest_recommendation(history, wanted, now)
    history.recommended.append(Recommendation(wanted, now))
    oldest = now - timedelta(seconds=max(window_up, window_down))
    history.recommended = [one for one in history.recommended if one.at >= oldest]
    if stabilized == wanted:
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
        replicas, limit = _apply_behavior(
            history=history, up=up, down=down, current=current, wanted=stabilized, low=low, high=high, now=now
        )
    else:
        replicas, limit = _apply_default_limits(current, stabilized, low, high)
    return LimitedRecommendation(replicas, able, replicas != stabilized, limit)


def _highest_recommendation(history: ScalingHistory, wanted: int, now: datetime) -> int:
    oldest = now - timedelta(seconds=_WINDOW_SECONDS)
    return max([wanted, *(one.replicas for one in history.recommended if one.at >= oldest)])


def _stabilize(
    history: ScalingHistory, current: int, wanted: int, now: datetime, window_up: int, window_down: int
) -> int:
    """Clamp `current` between the scale-up window's lowest recommendation and the scale-down window's highest."""
    after_up, after_down = (now - timedelta(seconds=window) for window in (window_up, window_down))
    lowest = min([wanted, *(one.replicas for one in history.recommended if one.at > after_up)])
    highest = max([wanted, *(one.replicas for one in history.recommended if one.at > after_down)])
    return min(max(current, lowest), highest)


def _apply_default_limits(current: int, wanted: int, low: int, high: int) -> tuple[int, tuple[str, str]]:
    limit = max(_SCALE_UP_FACTOR * current, _SCALE_UP_MIN)
    if wanted < low:
        return low, _TOO_FEW
    if wanted > min(high, limit):
        return min(high, limit), _UP_LIMIT if high > limit else _TOO_MANY
    return wanted, _WITHIN_RANGE


def _apply_behavior(
    history: ScalingHistory, up: Object, down: Object, current: int, wanted: int, low: int, high: int, now: datetime
) -> tuple[int, tuple[str, str]]:
    longest = max((policy["periodSeconds"] for rules in (up, down) for policy in rules["policies"]), default=0)
    history.changes = [change for change in history.changes if change.at > now - timedelta(seconds=longest)]
    if wanted > current:
        limit = max(current, _policy_limit(history.changes, up, current, now, 1))
        if wanted > min(high, limit):
            return min(high, limit), _UP_LIMIT if high > limit else _TOO_MANY
    elif wanted < current:
        limit = min(current, _policy_limit(history.changes, down, current, now, -1))
        if wanted < max(low, limit):
            return max(low, limit), _DOWN_LIMIT if low < limit else _TOO_FEW
    return wanted, _WITHIN_RANGE


def _policy_limit(changes: Sequence[ScaleEvent], rules: Object, current: int, now: datetime, direction: int) -> int:
    """The replica count up to which the policies allow scaling. `direction` is 1 for up, and -1 for down."""
    if rules["selectPolicy"] == "Disabled":
        return current
    limits: list[int] = []
    for policy in rules["policies"]:
        after = now - timedelta(seconds=policy["periodSeconds"])
        before = current - sum(change.delta for change in changes if change.at > after)
        if policy["type"] == "Pods":
            limits.append(before + direction * policy["value"])
        elif direction > 0:
            limits.append(math.ceil(before * (1 + policy["value"] / 100)))
        else:
            limits.append(int(before * (1 - policy["value"] / 100)))
    furthest = (direction > 0) == (rules["selectPolicy"] != "Min")
    return max(limits) if furthest else min(limits)
