"""Goal: a document shows exactly what was recorded, with its origin. Method: records in a temporary file, and fills a
text with markers."""

from __future__ import annotations

import pytest

from bench.harness import results
from bench.harness.results import Figure, Origin
from tools.gen_results import fill

PAGE = "before\n<!-- results: {} -->\nstale\n<!-- /results -->\nafter\n"


@pytest.fixture(autouse=True)
def empty_results(tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FILE", tmp_path / "results.json")
    results.FILE.write_text("{}")


def record(name, command, commit, *figures):
    results.record(name, figures, Origin(command, "2 cores", commit, "2026-01-02"))


def test_a_new_run_replaces_the_whole_section():
    record("rates", "bench rates", "old", Figure("list", "/s", {"knarr": 1}))
    record(
        "rates",
        "bench rates",
        "new",
        Figure("get", "/s", {"knarr": 12345.6}),
        Figure("get", "/s", {"Kubernetes": 2000}),
    )
    assert fill(PAGE.format("rates"), results.load()).splitlines() == [
        "before",
        "<!-- results: rates -->",
        "|  | unit | Kubernetes | knarr | ratio |",
        "| --- | --- | ---: | ---: | ---: |",
        "| get | /s | 2,000 | 12,346 | 6.17 |",
        "",
        "`bench rates`, commit new, 2026-01-02, 2 cores.",
        "<!-- /results -->",
        "after",
    ]


def test_each_run_of_a_series_keeps_its_commit():
    record("scale/10000", "scale 10000", "b", Figure("CPU", "cores", {"large": 0.5}))
    record("scale/5000", "scale 5000", "a", Figure("CPU", "cores", {"small": 0.25}))
    lines = fill(PAGE.format("scale"), results.load()).splitlines()
    assert lines[4:7] == [
        "| CPU | cores | 0.25 | 0.5 |",
        "| arguments |  | `5000` | `10000` |",
        "| commit |  | a | b |",
    ]


def test_a_marker_without_a_section_is_an_error():
    with pytest.raises(LookupError, match="missing"):
        fill(PAGE.format("missing"), results.load())
