"""Goal: a wait checks at once, pauses between rounds, and checks once more at its limit. Method: a fake clock."""

from types import SimpleNamespace

import pytest
from knarr.kits import polling
from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls


@pytest.fixture
def clock(monkeypatch):
    pauses = []
    fake = SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    monkeypatch.setattr(polling, "time", fake)
    return fake


@pytest.mark.parametrize(("limit", "times"), [(-1, [0]), (0, [0]), (4, [0, 2, 4]), (5, [0, 2, 4, 6])])
async def test_both_forms_end_with_a_round_at_the_limit(clock, limit, times):
    async def sleep(seconds):
        clock.sleep(seconds)

    assert [clock.monotonic() for _ in Polls(limit, 2)] == times
    assert [clock.monotonic() - times[-1] async for _ in Polls(limit, 2, sleep)] == times


def test_progress_extends_a_deadline(clock):
    deadline = Deadline(3, clock=clock.monotonic)
    for _ in Polls(deadline, lambda: 1):
        deadline.progress(min(clock.monotonic(), 5))
    assert clock.monotonic() == 8
