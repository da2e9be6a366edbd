"""Goal: pods that start, end or lack metrics only damp an autoscaler. Method: pods that request 100m, with a target of
half of that."""

from datetime import UTC, datetime, timedelta

import pytest
from knarr.controllers.workloads._autoscaler.replicas import (
    MetricsError,
    MetricTarget,
    Tolerance,
    Usage,
    calculate_replicas,
    requests_by_pod,
    usage_by_pod,
)
from knarr.kits.text.timestamps import format_time

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HALF = MetricTarget("cpu", 50)


def ago(seconds):
    return seconds and format_time(NOW - timedelta(seconds=seconds))


def container(name="c", **fields):
    return {"name": name, "resources": {"requests": {"cpu": "100m", "memory": "1"}}} | fields


def pod(usage, phase="Running", ready="True", started=3600, since=3000, deleted=None):
    conditions = [{"type": "Ready", "status": ready, "lastTransitionTime": ago(since)}] if ready else []
    return usage, {"phase": phase, "startTime": ago(started), "conditions": conditions}, deleted


def replicas(*described, current=None, target=HALF):
    pods, usages = [], {}
    for number, each in enumerate(described):
        usage, status, deleted = each if isinstance(each, tuple) else pod(each)
        metadata = {"name": str(number), "deletionTimestamp": deleted}
        pods.append({"metadata": metadata, "spec": {"containers": [container()]}, "status": status})
        if usage is not None:
            usages[str(number)] = Usage(usage, NOW, timedelta(seconds=15))
    return calculate_replicas(pods, usages, target, current or len(pods), Tolerance(), NOW).replicas


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (pod(400), 12),
        (pod(400, "Pending"), 4),
        (pod(400, "Failed"), 4),
        (pod(400, deleted="now"), 4),
        (pod(None), 4),
        (pod(400, ready=None), 4),
        (pod(400, started=None), 4),
        (pod(400, since=None), 4),
        (pod(400, started=100, since=50), 12),
        (pod(400, started=100, since=10), 4),
        (pod(400, ready="False", started=100, since=50), 4),
        (pod(400, ready="False"), 12),
        (pod(400, ready="False", since=3590), 4),
        (pod(400, since=3590), 12),
    ],
)
def test_only_the_usage_of_a_pod_that_has_started_counts(second, expected):
    assert replicas(200, second) == expected


@pytest.mark.parametrize(
    ("pods", "options", "expected"),
    [
        ([0, 0, 0, None], {}, 2),
        ([0, 0, 0, None], {"target": MetricTarget("cpu", average=50)}, 1),
        ([0, 0, 0, None], {"target": MetricTarget("cpu", 200)}, 1),
        ([0, 0, 0, None], {"current": 1}, 1),
        ([200, None], {"current": 9}, 9),
        ([30, None], {}, 2),
        ([60, None, None, None], {}, 4),
        ([104, None], {}, 2),
        ([50, None], {"current": 5}, 5),
        ([60, pod(0, "Pending"), pod(0, "Pending")], {}, 3),
        ([10, 10, pod(0, "Pending")], {}, 1),
        ([200, pod(400, ready=None)], {"target": MetricTarget("memory", average=50)}, 12),
    ],
)
def test_assumed_usage_never_reverses_the_direction(pods, options, expected):
    assert replicas(*pods, **options) == expected


def test_no_pods_or_no_metrics_are_errors():
    with pytest.raises(MetricsError, match="no pods returned"):
        replicas()
    with pytest.raises(MetricsError, match="did not receive metrics"):
        replicas(None)


SIDECARS = {"initContainers": [container("init"), container("sidecar", restartPolicy="Always")]}
POD_LEVEL = {"resources": {"requests": {"cpu": "1", "memory": "2"}}}


@pytest.mark.parametrize(
    ("spec", "resource", "name", "expected"),
    [
        (SIDECARS, "cpu", "", 200),
        (SIDECARS, "cpu", "sidecar", 100),
        (POD_LEVEL, "cpu", "", 1000),
        (POD_LEVEL, "memory", "", 2000),
        (POD_LEVEL, "cpu", "c", 100),
        (POD_LEVEL, "gpu", "", "missing pod-level request for gpu"),
        (SIDECARS, "cpu", "init", "container init not found"),
        ({}, "gpu", "", "missing request for gpu in container c"),
    ],
)
def test_a_pods_request_is_its_own_or_that_of_its_running_containers(spec, resource, name, expected):
    pods = [{"metadata": {"name": "p"}, "spec": {"containers": [container()]} | spec}]
    if isinstance(expected, int):
        assert requests_by_pod(pods, resource, name) == {"p": expected}
        return
    with pytest.raises(MetricsError, match=expected):
        requests_by_pod(pods, resource, name)


def test_incomplete_metrics_leave_a_pod_out():
    def metrics(name, *amounts, at=10):
        containers = [{"name": str(number), "usage": {"cpu": each}} for number, each in enumerate(amounts)]
        return {"metadata": {"name": name}, "timestamp": ago(at), "containers": containers}

    listed = [metrics("whole", "1m", "2m"), metrics("part", "4m", None), metrics("empty"), metrics("x", "1m", at=None)]
    amounts = [{pod: each.amount for pod, each in usage_by_pod(listed, "cpu", name).items()} for name in ("", "0")]
    assert amounts == [{"whole": 3}, {"whole": 1, "part": 4}]
