"""Goal: service levels are judged like in Kubernetes, and failures never improve the result. Method: invented
latencies, and the output for one run."""

import re
import xml.dom.minidom
from html import unescape
from types import SimpleNamespace
from typing import Any

import pytest
from knarr.cluster.refusal import Refusal
from knarr.load.host import connection_budget
from knarr.load.html_report import comparison_page, render_page
from knarr.load.pod_startup import StartupTracker
from knarr.load.report import format_comparison, format_result
from knarr.load.server_metrics import MetricsScrape
from knarr.load.server_metrics import latency_rows as served
from knarr.load.slo import FAILED, CallKind, LatencyRecorder, percentile
from knarr.load.verdict import judge


@pytest.mark.parametrize(
    ("call", "latencies", "held"),
    [
        (CallKind("create", "pods"), [0.1] * 99 + [9.0], True),
        (CallKind("create", "pods"), [0.1] * 98 + [1.1] * 2, False),
        (CallKind("create", "pods"), [0.1] * 98 + [FAILED] * 2, False),
        (CallKind("list", "pods", "namespace"), [4.9], True),
        (CallKind("list", "pods", "namespace"), [5.1], False),
        (CallKind("list", "pods", "cluster"), [29.0], True),
        (CallKind("start", "pods"), [5.1], False),
        (CallKind("watch", "pods", "cluster"), [FAILED], True),
    ],
)
def test_levels(call: CallKind, latencies: list[float], held: bool) -> None:
    recorder = LatencyRecorder()
    for seconds in latencies:
        recorder.add(call, recorder.began, seconds)
    [row] = recorder.rows()
    assert row["held"] is held
    assert row["failed"] == latencies.count(FAILED)


def test_percentiles_are_nearest_ranks() -> None:
    hundred = [float(n) for n in range(1, 101)]
    assert [percentile(hundred, percent) for percent in (1, 50, 99, 100)] == [1, 50, 99, 100]
    assert percentile([7.0], 99) == 7.0


def test_a_result_is_shown_as_text_page_and_comparison() -> None:
    recorder = LatencyRecorder()
    for at, seconds in enumerate([0.01, 0.02, FAILED]):
        recorder.add(CallKind("create", "pods"), recorder.began + at, seconds)
    result = {
        "scenario": "<b>", "server": "https://x", "version": "v1", "nodes": 2, "seconds": 3.0, "held": False,
        "began": "now", "calls": recorder.rows(),
        "steps": [{"step": "create <i>", "done": 1, "seconds": 1.0, "at": 0.0}],
        "changes": 0, "stopped": "", "errors": {"Timeout": 1}, "connections": 1, "ready": 1,
        "served": [{"verb": "list", "resource": "pods", "scope": "cluster", "count": 3, "p50_ms": 1.0, "p99_ms": 2.0,
                    "limit_ms": 30000.0, "held": True}],
        "processes": [{"process": "etcd", "cpu_seconds": 1.0, "memory_mib": 9.0,
                       "seconds": [[1, 0.5, 8], [2, 0.5, 9]]}],
        "faults": [{"fault": "killed etcd", "at": 1.0, "gap": 0.25}],
        "harness": {"cores": 0.5, "of": 2, "share": 0.25, "tired": True},
    }  # fmt: skip
    assert (
        "MISSED" in format_result(result)
        and "1 Timeout" in format_result(result)
        and "all cores" in format_result(result)
    )
    assert "killed etcd at 1.0 s: requests succeeded again after 0.25 s" in format_result(result)
    assert "etcd     1.0 s  1.00   0.50        9 MiB" in format_result(result)
    assert "nodes shared connections: the limits of open files and ports allow 1" in format_result(
        result
    ) and "1 of the nodes were not Ready" in format_result(result)
    assert "lower --rate" in format_result(result)
    assert "--rate" not in format_result(result | {"harness": result["harness"] | {"share": 0.02}})
    assert "160.0 ms" in format_result(result | {"served": [result["served"][0] | {"p99_ms": 160.0}]})
    equal = render_page(result | {"calls": [result["calls"][0] | {"verb": verb} for verb in "abcd"]})
    assert len(set(re.findall(r' r="(.*?)"', equal.split("<svg")[3]))) == 4, "equal series do not hide each other"
    shown = render_page(result)
    assert shown.count("<th>What<th>Level") == 2 and shown.count("<th>Failed") == 1
    assert "<b>" not in shown and "<i>" not in shown and "http://" not in shown and "<script" not in shown
    plots = [part.split("</svg>")[0] for part in shown.split("<svg")[1:]]
    assert [re.search(r"0 0 (\d+)", plot)[1] for plot in plots] == ["960", "380"] * 4, "also drawn for a phone"
    assert '<td data-label="Took">1.0 s' in shown
    for plot in plots:
        assert xml.dom.minidom.parseString(f"<svg{plot}</svg>").getElementsByTagName("circle")
    assert "create pods  20.0 ms  20.0 ms  failed  failed  -    MISSED   MISSED" in format_comparison(result, result)
    assert "control plane  1.0 s  1.0 s  1.00  9 MiB     9 MiB     1.00" in format_comparison(result, result)
    with_agent = result | {"processes": [*result["processes"], result["processes"][0] | {"process": "agent"}]}
    assert "control plane  1.0 s  1.0 s" in format_comparison(result, with_agent)
    assert "an earlier release made this result" in format_comparison(result, result)
    assert "control plane" in comparison_page(result, result)
    assert shown.index("service levels are MISSED") < shown.index("missed: create pods") < shown.index("<table>")
    assert ">limit 1 s<" in plots[0] and ">killed etcd<" in plots[0]
    assert plots[0].count("✕") == 1, "the second in which a request failed"
    larger = result | {"processes": [result["processes"][0] | {"seconds": [[1, 0.5, 900]]}]}
    *_, memory_a, memory_b = comparison_page(result, larger).split("<svg")
    assert ">1000 MiB<" in memory_a and ">1000 MiB<" in memory_b, "both runs have the same axes"


METRICS = """
# TYPE apiserver_request_sli_duration_seconds histogram
apiserver_request_duration_seconds_bucket{component="apiserver",le="+Inf"} 99
apiserver_request_sli_duration_seconds_bucket{RESOURCE,scope="resource",subresource="",verb="POST",le="0.5"} HALF
apiserver_request_sli_duration_seconds_bucket{RESOURCE,scope="resource",subresource="",verb="POST",le="1"} ONE
apiserver_request_sli_duration_seconds_bucket{RESOURCE,scope="resource",subresource="",verb="POST",le="2"} ALL
apiserver_request_sli_duration_seconds_bucket{RESOURCE,scope="resource",subresource="",verb="POST",le="+Inf"} ALL
apiserver_request_sli_duration_seconds_bucket{RESOURCE,scope="cluster",subresource="",verb="WATCH",le="+Inf"} 5
process_cpu_seconds_total 12.5
process_resident_memory_bytes 1.048576e+06
"""


def test_the_servers_own_histograms_are_judged_by_what_a_run_added() -> None:
    def metrics(half: int, one: int, all: int) -> MetricsScrape:
        text = METRICS.replace("RESOURCE", 'group="",resource="pods"').replace("HALF", str(half))
        return MetricsScrape(text.replace("ONE", str(one)).replace("ALL", str(all)))

    before = metrics(10, 10, 20)
    assert (before.cpu, before.memory) == (12.5, 1 << 20)
    [row] = served(before, metrics(60, 110, 120))
    assert (row["verb"], row["resource"], row["count"], row["held"]) == ("create", "pods", 100, True)
    assert row["p50_ms"] == 500 and 980 < row["p99_ms"] <= 990
    [row] = served(before, metrics(60, 105, 120))  # five took longer than a second
    assert not row["held"]
    [row] = served(before, metrics(2, 2, 2))  # the server was restarted
    assert row["count"] == 2
    assert served(before, before) == []


def test_a_gap_ends_with_the_first_change_that_began_after_the_fault() -> None:
    recorder = LatencyRecorder()
    for at, seconds in ((0.9, 0.3), (1.1, FAILED), (1.5, 0.2), (1.6, 0.05)):
        recorder.add(CallKind("create", "pods"), recorder.began + at, seconds)
    recorder.add(CallKind("list", "pods"), recorder.began + 1.01, 0.01)
    assert recorder.gap(1.0) == pytest.approx(0.65)
    assert recorder.gap(2.0) is None


@pytest.mark.parametrize(
    ("nodes", "limit", "wanted"), [(100, 20_000, 100), (30_000, 20_000, 14_904), (30_000, 6_000, 5_700)]
)
def test_nodes_share_connections_where_files_are_few(
    nodes: int, limit: int, wanted: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, limit))
    monkeypatch.setattr("resource.setrlimit", lambda _, limits: None)
    monkeypatch.setattr("knarr.load.host._usable_ports", lambda: 24_000)
    assert connection_budget(nodes, 18, 0).connections == wanted
    with pytest.raises(Refusal, match=f"this run needs 20228 open files, but the limit is {limit}") as refused:
        connection_budget(100_000, 18, 110_000)
    assert "ulimit -n 20228" in refused.value.hint


@pytest.mark.parametrize(
    ("waited", "outcome", "result"),
    [(1.0, "started", "started"), (1.0, "deleted", "undecided"), (8.0, "deleted", "failed"), (1.0, "failed", "failed")],
)
@pytest.mark.parametrize("name", ["web-abc", "pod-0"])
def test_every_pod_has_one_result(name: str, waited: float, outcome: str, result: str) -> None:
    """pod-0 is of a step, whose create request got no response."""
    recorder, starts = LatencyRecorder(), [[(f"default/{name}", waited, 0.0, outcome)]]
    track = SimpleNamespace(starts=lambda: starts.pop() if starts else [], waiting=list)
    tracker = StartupTracker(track, recorder, start_delay=0.5)
    tracker.expect("pod")
    assert tracker.end() == 0
    assert +tracker.counts == {result: 1}
    assert [row["failed"] for row in recorder.rows()] == {"started": [0], "failed": [1], "undecided": []}[result]


def healthy_result() -> dict[str, Any]:
    recorder = LatencyRecorder()
    recorder.add(CallKind("start", "pods"), recorder.began, 0.1)
    step = {"step": "create pod", "asked": 100, "done": 100, "at": 0, "seconds": 2}
    return {
        "scenario": "a", "server": "https://x", "version": "v1", "began": "now", "seconds": 3.0, "stopped": "",
        "calls": recorder.rows(), "served": [], "processes": [], "faults": [], "latency_limits": {}, "errors": {},
        "steps": [step | {"asked_rate": 50, "reached_rate": 48, "lag_seconds": 0.1}], "changes": 0,
        "pods": {"started": 199, "failed": 0, "undecided": 1}, "nodes": 2, "ready": 2, "connections": 2,
        "harness": {"cores": 0.5, "of": 2, "share": 0.25, "tired": True, "stalled_seconds": 0.3},
    }  # fmt: skip


HEALTHY = healthy_result()
SLOW = [HEALTHY["calls"][0] | {"held": False}]
SLOW_SERVER = [{name: value for name, value in SLOW[0].items() if name != "failed"}]
STALLED = HEALTHY["harness"] | {"stalled_seconds": 9}


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({}, "met"),
        ({"ready": 1, "faults": [{"fault": "1 nodes stopped", "nodes": 1, "at": 1, "gap": None}]}, "met"),
        ({"calls": SLOW}, "missed"),
        ({"served": SLOW_SERVER, "harness": STALLED}, "missed"),
        ({"calls": SLOW, "harness": STALLED}, "inconclusive"),
        ({"calls": []}, "inconclusive"),
        ({"ready": 1}, "inconclusive"),
        ({"stopped": "the script failed"}, "inconclusive"),
        ({"pods": {"started": 197, "failed": 0, "undecided": 3}}, "inconclusive"),
        ({"steps": [HEALTHY["steps"][0] | {"lag_seconds": 0.6}]}, "inconclusive"),
        ({"steps": [HEALTHY["steps"][0] | {"done": 99}]}, "inconclusive"),
        ({"latency_limits": {"start pod": 1}}, "inconclusive"),
        ({"faults": [{"fault": "killed etcd", "at": 1, "gap": None}]}, "inconclusive"),
    ],
)
def test_the_verdict_and_its_reasons_are_in_every_report(changes: dict[str, Any], verdict: str) -> None:
    result = judge(HEALTHY | changes, [], has_timed_out=False)
    assert (result["verdict"], result["held"]) == (verdict, verdict == "met")
    for shown in (
        format_result(result),
        render_page(result),
        format_comparison(result, result),
        comparison_page(result, result),
    ):
        assert ("are met" in shown) == (verdict == "met")
        assert all(gap in unescape(shown) for gap in result["gaps"]) and "all cores of this machine were busy" in shown
    assert re.search(r"^1\. create pod .* 50/s +48/s$", format_result(result), re.M)
