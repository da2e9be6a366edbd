"""Goal: a deadline ends a wait that is stuck, and no other. Method: a simulated clock and process."""

import pytest
from knarr.kits.deadline import Deadline
from knarr.kits.system.process import Process


@pytest.mark.parametrize(
    ("progress_until", "busy_until", "busy_share", "expires"),
    [
        pytest.param(0, 0, 0, 10, id="idle"),
        pytest.param(0, 1000, 0.01, 10, id="only retrying"),
        pytest.param(500, 0, 0, 510, id="reported progress"),
        pytest.param(0, 50, 0.5, 60, id="slow host"),
        pytest.param(0, 1000, 1, 200, id="endless loop"),
    ],
)
def test_only_time_without_progress_counts(
    monkeypatch: pytest.MonkeyPatch, progress_until: int, busy_until: int, busy_share: float, expires: int
) -> None:
    now = 0
    monkeypatch.setattr(Process, "busy_seconds", lambda _: 77 + min(now, busy_until) * busy_share)
    deadline = Deadline(10, lambda: [Process(1, 1), None], lambda: now)
    for now in range(1000):
        deadline.progress(min(now, progress_until))
        if deadline.expired():
            break
    assert deadline.elapsed_seconds == expires and deadline.expired()
