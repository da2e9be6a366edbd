"""Goal: the scenario `workloads` has the stated shape and rate, and what is late or never happens counts against it.
Method: its plans as values, and invented pods and revisions."""

import time
from collections import Counter
from itertools import takewhile
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from knarr.cluster.refusal import Refusal
from knarr.load import workloads
from knarr.load.pod_startup import StartupTracker
from knarr.load.scenario import load_scenario, parse
from knarr.load.service_age import ServiceAge
from knarr.load.slo import FAILED, SERVICE_AGE, LatencyRecorder


def test_a_quarter_of_the_pods_is_in_large_deployments_and_a_quarter_in_medium_ones():
    layout = workloads.plan_layout(["a", "b"], nodes=200, pods_per_node=31)
    assert (layout.pods, layout.daemon_pods) == (6200, 200)
    assert Counter(each.replicas for each in layout.deployments if each.namespace == "a") == {250: 3, 30: 25, 5: 300}
    assert sum(each.has_service for each in layout.deployments) == pytest.approx(len(layout.deployments) / 2, abs=2)
    assert load_scenario("workloads", {"nodes": 250}).namespaces == 2


@pytest.mark.parametrize(("nodes", "pods_per_node"), [(2, 6), (100, 1), (100, 30)])
def test_changes_keep_their_rate_and_the_number_of_pods(nodes, pods_per_node):
    layout = workloads.plan_layout(["a"], nodes, pods_per_node)
    changes = list(takewhile(lambda each: each.due < 600, workloads.changes(layout, 20, "x")))
    assert sum(each.pods_at_once + each.pods_later for each in changes) == pytest.approx(20 * 600, abs=30)
    last_change, growth = {}, Counter()
    sizes = {each.name: each.replicas for each in layout.deployments}
    for change in changes:
        [request] = change.requests
        assert change.due >= last_change.get(request.name, -20) + 20
        last_change[request.name] = change.due
        if request.subresource == "scale":
            growth[request.name] = request.body["spec"]["replicas"] - sizes[request.name]
    assert set(growth.values()) <= {0, 2} and growth.total() < 100
    assert {(each.requests[0].verb, each.requests[0].subresource) for each in changes} == {
        ("create", ""), ("patch", ""), ("patch", "scale"),
    }  # fmt: skip


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("steps: [{change: {}}]", "no earlier step creates the workloads"),
        ("steps: [{fill: {}}, {fill: {}}]", "already fills"),
        ("namespaces: 2\nnodes_per_namespace: 2\nsteps: [{fill: {}}]", "has both"),
    ],
)
def test_contradictions_are_refused(text, message):
    with pytest.raises(Refusal, match=message):
        parse(text.encode(), "own", {})


def test_a_start_counts_from_the_change_and_a_missing_pod_has_failed():
    ended = [[("n/web-hash-aaaaa", 1.0, 0.0, "started"), ("n/web-hash-bbbbb", 1.0, 0.0, "started")]]
    track = SimpleNamespace(starts=lambda: ended.pop() if ended else [], waiting=lambda: [("n/job-ccccc", 1.0)])
    recorder = LatencyRecorder()
    starts = StartupTracker(track, recorder, 0.0)
    starts.expect_pods("n/web", time.monotonic() - 100, at_once=1, later=2)
    starts.expect_pods("n/job", time.monotonic() - 100, at_once=1, later=0)
    assert starts.end() == 2
    latencies = sorted(seconds for _, _, seconds in recorder.take())
    assert latencies == [pytest.approx(1), pytest.approx(100, rel=0.5), FAILED, FAILED]


@pytest.mark.parametrize(("nodes", "limit"), [(100, 5), (10_000, 5), (50_000, 25)])
def test_the_age_of_services_is_limited_by_the_size_of_the_cluster(monkeypatch, nodes, limit):
    services, slices = Mock(take=list), Mock(take=lambda: [(7, 1000.0), (9, 1000.0), (11, -1000.0)])
    monkeypatch.setattr("knarr._core.ChangeTimes", Mock(side_effect=[services, slices]))
    recorder = LatencyRecorder(nodes=nodes)
    ages = ServiceAge(Mock(), SimpleNamespace(service_revisions=(100, 8)), recorder)
    ages.poll()
    ages.end()
    assert recorder.limit(SERVICE_AGE) == limit
    assert [seconds for _, _, seconds in recorder.take()] == [pytest.approx(1000), FAILED]
