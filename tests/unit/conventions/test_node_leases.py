"""Goal: the masters announce the interval that size, settings and feature level allow, and a Lease states it.
Method: tables. tests/unit/controllers/nodes/test_lease_intervals.py has the timing."""

import time

import pytest
from knarr.apiserver.routes.join import is_lease_current
from knarr.conventions.node_leases import announced_interval, duration_for, grace_seconds, interval_for
from knarr.kits.text.timestamps import format_micro_time


@pytest.mark.parametrize(
    ("nodes", "level", "chosen", "grace", "expected"),
    [
        (5_000, 7, None, 50, 10),
        (5_001, 7, None, 50, 20),
        (10_001, 7, None, 50, 30),
        (25_000, 7, None, 50, 30),
        (25_001, 7, None, 50, 60),
        (50_000, 7, 10, 50, 10),
        (3, 7, 45, 50, 45),
        (50_000, 6, None, 50, 10),
        (50_000, 6, 45, 50, 10),
        (50_000, 7, None, 39, 10),
        (50_000, 7, None, 40, 20),
        (50_000, 7, None, 99, 30),
        (50_000, 7, None, 100, 60),
    ],
)
def test_the_announced_interval(nodes, level, chosen, grace, expected):
    assert announced_interval(nodes, level, chosen, grace) == expected


def test_a_lease_states_its_interval_within_limits():
    assert all(interval_for(duration_for(interval)) == interval for interval in range(10, 61))
    assert [interval_for(duration) for duration in (None, 1, 40, 86_400)] == [10, 10, 10, 60]


@pytest.mark.parametrize(
    ("interval", "configured", "expected"), [(10, 12, 12), (20, 12, 40), (30, 50, 50), (60, 50, 100), (60, 200, 200)]
)
def test_the_grace_period(interval, configured, expected):
    assert grace_seconds(interval, configured) == expected


@pytest.mark.parametrize(("duration", "age", "is_held"), [(40, 45, False), (240, 70, True), (240, 105, False)])
def test_another_host_cannot_take_the_name_of_a_node_between_two_renewals(duration, age, is_held):
    spec = {"leaseDurationSeconds": duration, "renewTime": format_micro_time(time.time() - age)}
    assert is_lease_current({"spec": spec}) == is_held
