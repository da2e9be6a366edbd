"""Goal: a document shows exactly what was recorded, with its origin. Method: records in a temporary file, and fills a
text with markers."""

import pytest

from bench.harness import published, results
from bench.harness.main import PARTS
from bench.harness.results import Figure, Origin
from tools.committed import ROOT
from tools.gen_results import MARKED, fill, render
from tools.gen_sizing import fit

PAGE = "before\n<!-- results: {} -->\nstale\n<!-- /results -->\nafter\n"


@pytest.fixture(autouse=True)
def empty_results(tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FILE", tmp_path / "results.json")
    results.FILE.write_text("{}")


def record(name, command, commit, *figures):
    published.record(name, figures, Origin(command, "2 cores", commit, "2026-01-02"))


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


def test_each_column_has_its_ratio_to_the_peer():
    record("wheel", "bench wheel", "a", Figure("get", "us", {"source build": 200, "wheel": 60, "Kubernetes": 1000}))
    assert "| get | us | 1,000 | 200 | 0.20 | 60 | 0.060 |" in render("wheel", results.load())


def test_a_figure_of_another_table_is_not_recorded():
    record("rates", "bench rates", "a", *(Figure(label, "", {"knarr": 1}) for label in ("get", "get: server CPU")))
    assert [figure.label for figure in results.load()["rates"].figures] == ["get"]


def test_an_outdated_run_stays_until_its_series_is_complete():
    *others, last = (name for name in published.SECTIONS if name.startswith("failover/"))
    for name in ("failover/5", *others):
        record(name, "scale 5", "a")
    assert "failover/5" in results.load()
    record(last, "scale 5", "a")
    assert set(results.load()) == {*others, last}


def test_sizing_follows_the_two_largest_runs_on_the_embedded_store():
    for run, cores in {"5000": 9, "10000": 0.3, "20000": 0.4, "30000 --etcd": 9}.items():
        record(f"failover/{run}", f"scale {run}", "a", Figure("quiet: CPU of the leader", "cores", {run: cores}))
    assert "| CPU of a master | cores | 0.1 | 0.02 | 0.2 | 0.7 | 2.1 |" in render("sizing", results.load())


@pytest.mark.parametrize(("smaller", "fixed"), [(1, 0), (5, 2.5), (6, 3.5)])
def test_sizing_is_never_negative_and_always_grows(smaller, fixed):
    assert fit({10: smaller, 20: 5}) == (fixed, 0.25)


def test_each_published_section_has_one_table_and_the_other_parts_are_listed():
    tables = [found[2] for page in (ROOT / "docs").rglob("*.md") for found in MARKED.finditer(page.read_text())]
    assert sorted(tables) == sorted({"sizing", *(name.partition("/")[0] for name in published.SECTIONS)})
    page = (ROOT / "docs" / "maintainers" / "measuring.md").read_text()
    assert [part for part in PARTS if part not in tables and f"`{part}`" not in page] == []
