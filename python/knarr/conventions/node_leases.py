"""How often a node renews its Lease, and how long it may be silent.

The masters announce a renewal interval. With each renewal, a node sets its Lease's duration to four times the interval
that it uses, as a kubelet does. Every reader judges a node by that duration alone. So nobody needs to know when the
announcement changed, or which master a node has heard it from.
"""

import math
from collections.abc import Mapping
from typing import Any, Final

from knarr.kits.objects import at

NAMESPACE: Final = "kube-node-lease"
USUAL_INTERVAL_SECONDS: Final = 10
LONGEST_INTERVAL_SECONDS: Final = 60
USUAL_GRACE_SECONDS: Final = 50
RETRY_SECONDS: Final = 2.0
"""The pause after a failed renewal."""
SPARE_SECONDS_MIN: Final = 20
"""The time for a renewal that times out after 10 s, and for the next attempt."""
FEATURE_LEVEL: Final = 7
"""Below this feature level, the leading controller may be an older one, which gives every node the same grace
period.
"""

_INTERVALS_PER_DURATION: Final = 4
_INTERVALS_ABOVE_NODES: Final = {5_000: 20, 10_000: 30, 25_000: LONGEST_INTERVAL_SECONDS}


def announced_interval(nodes: int, feature_level: int, chosen: int | None, configured_grace: int) -> int:
    """The interval that a master announces, in seconds. `chosen` and `configured_grace` are the master's settings."""
    if feature_level < FEATURE_LEVEL:
        return USUAL_INTERVAL_SECONDS
    if chosen is not None:
        return chosen
    reached = (interval for count, interval in _INTERVALS_ABOVE_NODES.items() if nodes > count)
    return max((each for each in reached if _fits_grace(each, configured_grace)), default=USUAL_INTERVAL_SECONDS)


def _fits_grace(interval: int, configured_grace: int) -> bool:
    """Whether the configured grace period permits this interval.

    The default grace period is extended to fit a long interval. Any other grace period must already be long enough.
    """
    return configured_grace in (USUAL_GRACE_SECONDS, grace_seconds(interval, configured_grace))


def grace_seconds(interval: int, configured: float) -> float:
    """How long a node with this interval may be silent.

    That is 50 s for an interval of 30 s and 100 s for an interval of 60 s, but never less than `configured`.
    """
    if interval <= USUAL_INTERVAL_SECONDS:
        return configured
    return max(configured, interval + SPARE_SECONDS_MIN, math.ceil(interval * 5 / 3))


def duration_for(interval: float) -> int:
    """The `leaseDurationSeconds` that states this interval."""
    return math.ceil(interval * _INTERVALS_PER_DURATION)


def interval_for(duration: int | None) -> int:
    """The interval that a `leaseDurationSeconds` states."""
    return supported_interval(math.ceil((duration or 0) / _INTERVALS_PER_DURATION))


def supported_interval(seconds: int | None) -> int:
    return min(max(seconds or 0, USUAL_INTERVAL_SECONDS), LONGEST_INTERVAL_SECONDS)


def interval_of(lease: Mapping[str, Any] | None) -> int:
    return interval_for(at(lease, "spec", "leaseDurationSeconds"))


def renewal_seconds_max(interval: int) -> float:
    """The time within which a working node renews its Lease again: the interval, plus time for the request itself."""
    return interval + RETRY_SECONDS
