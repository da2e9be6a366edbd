"""Goal: service levels are judged like in Kubernetes, and failures never improve the result. Method: invented
latencies, and the output for one run."""

from __future__ import annotations

import re
import xml.dom.minidom
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.client.kubeconfig import Connection
from knarr.cluster.refusal import Refusal
from knarr.load.host import connection_budget, is_local
from knarr.load.html_report import comparison_page, render_page
from knarr.load.pod_startup import StartupTracker
from knarr.load.report import format_comparison, format_result
from knarr.load.server_metrics import MetricsScrape
from knarr.load.server_metrics import latency_rows as served
from knarr.load.slo import FAILED, CallKind, LatencyRecorder, percentile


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
    assert "the nodes shared 1 connections" in format_result(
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
    assert connection_budget(nodes, 18, 0) == wanted
    with pytest.raises(Refusal, match=f"this run needs 20228 open files, but the limit is {limit}") as refused:
        connection_budget(100_000, 18, 110_000)
    assert "ulimit -n 20228" in refused.value.hint


def test_only_servers_of_this_machine_and_its_namespaces_are_here(tmp_path: Path) -> None:
    for process, address in (("1", "10.9.0.1"), ("2", "10.9.0.2")):
        (tmp_path / process / "ns").mkdir(parents=True)
        (tmp_path / process / "ns" / "net").symlink_to(f"net:[{process}]")
        (tmp_path / process / "net").mkdir()
        table = f"Local:\n     |-- {address}\n        /32 host LOCAL\n     |-- 10.9.0.9\n        /32 link UNICAST\n"
        (tmp_path / process / "net" / "fib_trie").write_text(table)
        (tmp_path / process / "net" / "if_inet6").write_text("")
    answers = {
        server: is_local(Connection((f"https://{server}:6443",)), tmp_path)
        for server in ("127.0.0.5", "[::1]", "10.9.0.1", "10.9.0.2", "10.9.0.9", "192.0.2.1")
    }
    assert [server for server, here in answers.items() if here] == ["127.0.0.5", "[::1]", "10.9.0.1", "10.9.0.2"]
    assert not is_local(Connection(("https://127.0.0.1",), proxy="http://192.0.2.1:80"), tmp_path)


@pytest.mark.parametrize(("waited", "failed"), [(1.0, []), (8.0, [1])])
def test_a_pod_that_is_deleted_before_it_started_fails_if_it_was_late(waited, failed):
    recorder = LatencyRecorder()
    track = SimpleNamespace(starts=lambda: [("default/web", True, waited, None)])
    StartupTracker(track, recorder, start_delay=0.5).poll()
    assert [row["failed"] for row in recorder.rows()] == failed
