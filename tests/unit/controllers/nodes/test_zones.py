"""Goal: counting the nodes of all zones takes a bounded share of the controllers' time. Method: given times."""

from datetime import UTC, datetime, timedelta

import pytest
from knarr.controllers.nodes._zones import EvictionRates, Zones


@pytest.mark.parametrize(("nodes", "seconds"), [(3, 1), (2000, 1), (10_000, 5)])
def test_a_large_cluster_is_counted_less_often(nodes, seconds):
    zones, now = Zones(), datetime(2026, 1, 1, tzinfo=UTC)
    zones.refresh([("a", True)] * nodes, EvictionRates(), now)
    assert zones.fresh(now + timedelta(seconds=seconds - 0.1))
    assert not zones.fresh(now + timedelta(seconds=seconds))
