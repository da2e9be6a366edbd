"""Goal: periodic checks wake together, and skip their work while nothing changes. Method: a fake clock."""

from types import SimpleNamespace

import pytest
from knarr.kits import ticks


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr(ticks, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


@pytest.mark.parametrize(
    ("now", "period", "tick"), [(104.2, 1, 105), (101.7, 5, 105), (105, 5, 110), (104.999, 1, 106)]
)
def test_a_check_wakes_once_at_each_multiple_of_its_period(clock, now, period, tick):
    clock.now = now
    assert now + ticks.until_tick(period) == pytest.approx(tick)


def test_work_is_due_after_a_change_while_the_state_is_unknown_and_for_a_recheck(clock):
    def wait(seconds):
        clock.now = round(clock.now + seconds)

    def state():
        return None if clock.now >= 113 else clock.now >= 103

    stop = SimpleNamespace(is_set=lambda: clock.now >= 115, wait=wait)
    assert [clock.now for _ in ticks.ticks_with_changes(stop, 1, state)] == [100, 103, 110, 113, 114]
