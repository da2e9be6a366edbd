"""Limits, per zone, how fast pods are evicted from nodes that are not ready: many failing nodes often mean a broken
network.

    zone         nodes that are not ready                  rate at which evictions begin
    normal       fewer than in partial                     one node in 10 s
    partial      more than 2, and at least 55 %            one in 100 s; none where the zone has 50 nodes or fewer
    full         all                                       one in 10 s: other zones are healthy, so the outage is real
    if every zone is in the state "full", no eviction begins, and evictions in progress are cancelled

Source: kubernetes `pkg/controller/nodelifecycle/node_lifecycle_controller.go`, handleDisruption.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final, NamedTuple

_REFRESH_SECONDS: Final = 1.0  # how long the result of checking all nodes is reused
_NODES_PER_SECOND: Final = 2000  # The refresh interval grows by one second per this many nodes.
_NEVER: Final = float("inf")


class EvictionRates(NamedTuple):
    """The eviction limits, named like kube-controller-manager's flags. Rates are nodes per second."""

    node_eviction_rate: float = 0.1
    secondary_node_eviction_rate: float = 0.01
    large_cluster_size_threshold: int = 50
    unhealthy_zone_threshold: float = 0.55


def rates_from_settings(settings: Mapping[str, Any]) -> EvictionRates:
    return EvictionRates(**{name: settings[name] for name in EvictionRates._fields if name in settings})


@dataclass(slots=True)
class ZoneRateLimiter:
    """A token bucket for the evictions in one zone."""

    rate: float  # nodes per second
    tokens: float = 1.0  # how many nodes may start evictions now; capped at 1
    refilled_at: datetime | None = None


@dataclass(slots=True)
class Zones:
    """The state of all zones."""

    zones: dict[str, ZoneRateLimiter] = field(default_factory=dict)
    checked: datetime | None = None
    stopped: bool = False  # every node of the cluster is unhealthy
    nodes: int = 0

    def fresh(self, now: datetime) -> bool:
        seconds = max(_REFRESH_SECONDS, self.nodes / _NODES_PER_SECOND)
        return self.checked is not None and abs((now - self.checked).total_seconds()) < seconds

    def refresh(self, nodes: Iterable[tuple[str, bool | None]], rates: EvictionRates, now: datetime) -> None:
        """Update each zone's rate. `nodes` has each node's zone and readiness, which is None for an excluded node."""
        counts: dict[str, list[int]] = {}
        for zone, ready in nodes:
            count = counts.setdefault(zone, [0, 0])
            if ready is not None:
                count[ready] += 1
        self.checked, self.nodes = now, sum(map(sum, counts.values()))
        self.stopped = self.nodes > 0 and sum(ready for _, ready in counts.values()) == 0
        self.zones = {name: self.zones.get(name, ZoneRateLimiter(rates.node_eviction_rate)) for name in counts}
        for name, (unhealthy, healthy) in counts.items():
            self.zones[name].rate = _eviction_rate(unhealthy, healthy, rates)

    def wait(self, name: str, now: datetime) -> float:
        """Take an eviction token from the zone and return 0, or return the seconds until a token is available."""
        zone = self.zones.get(name)
        if zone is None or self.stopped or zone.rate <= 0:
            return _NEVER
        if zone.refilled_at is not None:
            zone.tokens = min(1.0, zone.tokens + (now - zone.refilled_at).total_seconds() * zone.rate)
        zone.refilled_at = now
        if zone.tokens < 1.0:
            return (1.0 - zone.tokens) / zone.rate
        zone.tokens = 0.0
        return 0.0


def _eviction_rate(unhealthy: int, ready: int, rates: EvictionRates) -> float:
    partial = ready > 0 and unhealthy > 2 and unhealthy / (unhealthy + ready) >= rates.unhealthy_zone_threshold
    if not partial:
        return rates.node_eviction_rate
    large = unhealthy + ready > rates.large_cluster_size_threshold
    return rates.secondary_node_eviction_rate if large else 0.0
