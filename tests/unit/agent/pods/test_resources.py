"""Goal: resources become cgroup values and OOM scores as in Kubernetes. Method: tables of cases."""

from typing import Any

import pytest
from knarr.agent.pods.resources import container_limits, cpu_weight, oom_score, pod_limits, qos_class

from tests.unit.agent.samples import make


@pytest.mark.parametrize(
    ("resources", "qos", "shares", "quota", "memory", "score"),
    [
        ({}, "BestEffort", 2, 0, 0, 1000),
        ({"limits": {"cpu": "500m", "memory": "64Mi"}}, "Guaranteed", 512, 50_000, 64 << 20, -997),
        ({"requests": {"cpu": "100m", "memory": "512Mi"}}, "Burstable", 102, 0, 0, 500),
        ({"requests": {"cpu": "100m"}, "limits": {"cpu": "5m"}}, "Burstable", 102, 1000, 0, 999),
    ],
)
def test_resources_become_cgroup_values(
    resources: dict[str, Any], qos: str, shares: int, quota: int, memory: int, score: int
) -> None:
    subject = make({"resources": resources})
    limits = container_limits(subject, subject["spec"]["containers"][0], 1 << 30)
    assert qos_class(subject) == qos
    assert (limits.cpu_shares, limits.cpu_quota, limits.memory, limits.oom_score_adj) == (shares, quota, memory, score)
    assert pod_limits(subject).memory == memory


def test_a_pod_cgroup_is_limited_only_when_all_containers_are() -> None:
    limited = {"resources": {"limits": {"memory": "64Mi"}}}
    subject = make(limited)
    subject["spec"]["containers"].append({"name": "d", "image": "i"})
    assert pod_limits(subject).memory == 0
    subject["spec"]["containers"][1] |= limited
    assert pod_limits(subject).memory == 128 << 20


@pytest.mark.parametrize(("limit", "memory"), [(None, 0), ("0", 0), ("32Mi", 64 << 20), ("96Mi", 96 << 20)])
def test_an_init_container_without_a_limit_leaves_the_pod_unlimited(limit: str | None, memory: int) -> None:
    first = {"name": "i", "resources": {"limits": {"memory": limit} if limit else {}}}
    assert pod_limits(make({"resources": {"limits": {"memory": "64Mi"}}}, initContainers=[first])).memory == memory


def test_a_container_without_a_limit_gets_that_of_its_pod() -> None:
    subject = make({"resources": {"limits": {"cpu": "500m"}}}, resources={"limits": {"cpu": "2", "memory": "64Mi"}})
    limits = container_limits(subject, subject["spec"]["containers"][0], 1 << 30)
    assert (limits.cpu_quota, limits.memory) == (50_000, 64 << 20)


@pytest.mark.parametrize(
    ("spec", "score"),
    [
        ({"priority": 2_000_001_000, "priorityClassName": "system-node-critical"}, -997),
        ({"priority": 2_000_000_000, "priorityClassName": "system-cluster-critical"}, 900),
        ({"resources": {"requests": {"memory": "500"}}}, 500),
        ({"resources": {"requests": {"memory": "500"}}, "initContainers": [{"name": "i"}]}, 700),
    ],
)
def test_the_oom_score_follows_node_criticality_and_pod_level_requests(spec: dict[str, Any], score: int) -> None:
    subject = make({"resources": {"requests": {"memory": "100"}}}, **spec)
    assert oom_score(subject, subject["spec"]["containers"][0], 1000) == score


def test_cpu_shares_become_weights_of_cgroup_v2():
    assert [cpu_weight(shares) for shares in (0, 2, 1024, 262_144)] == [1, 1, 39, 10_000]
