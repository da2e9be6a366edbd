"""Goal: the delay of a change is recorded once, when the kernel has it. Method: slices as values, and a set clock."""

from typing import Any

import pytest
from knarr.kits.prometheus import Histogram, render_text
from knarr.network.service_proxy import metrics

from tests.support.scrapes import Scrape


def changed_at(stamp: str) -> dict[str, Any]:
    return {"metadata": {"namespace": "n", "name": "s", "annotations": {metrics.TRIGGER_TIME: stamp}}}


def test_only_new_changes_count_and_only_once_they_are_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [60.0]
    monkeypatch.setattr("time.time", lambda: now[0])
    monkeypatch.setattr(metrics, "PROGRAMMING", delays := Histogram("delay", "Help.", (), "ip_family"))
    timer = metrics.SyncTimer()
    now[0] = 125.0
    for ignored in ("1970-01-01T00:00:30Z", "9999-01-01T00:00:00Z", "0001-01-01T00:00:00", "soon"):
        timer.put(changed_at(ignored))
    new = changed_at("1970-01-01T00:02:00Z")
    timer.put(new)
    with pytest.raises(OSError, match="rejected"), timer.sync():
        raise OSError("rejected")
    for _ in range(2):
        with timer.sync():
            now[0] += 2
        timer.put(new)
    scrape = Scrape(render_text([delays.family()]))
    assert (scrape.total("delay_count"), scrape.total("delay_sum")) == (1, 7)
