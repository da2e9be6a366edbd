"""What kubectl shows of usage, and what it says to autoscalers. The nodes are hollow: annotations say what pods use."""

import json
from collections.abc import Iterator

import pytest

from tests.support.clusters import eventually
from tests.support.targets import Target

NAMESPACE = "kubectl-scaling"


@pytest.fixture(scope="module")
def web(target: Target) -> Iterator[Target]:
    """A Deployment of two pods that use 200m of 100m each."""
    target.namespace(NAMESPACE)
    container = {"name": "c", "image": "knarr.dev/busybox:1", "resources": {"requests": {"cpu": "100m"}}}
    annotations = {"knarr.dev/cpu": "200m", "knarr.dev/memory": "64Mi"}
    template = {"metadata": {"labels": {"app": "web"}, "annotations": annotations}, "spec": {"containers": [container]}}
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    made = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    ok(target, "apply", "-f", "-", stdin=json.dumps(made))
    ok(target, "rollout", "status", "deployment/web", "--timeout=120s")
    yield target
    target.drop(NAMESPACE)


def ok(target: Target, *arguments: str, stdin: str | None = None) -> str:
    return target.ok("-n", NAMESPACE, *arguments, stdin=stdin)


def test_top(web: Target) -> None:
    header, *rows = ok(web, "top", "pod").splitlines()
    assert header.split() == ["NAME", "CPU(cores)", "MEMORY(bytes)"]
    assert [row.split()[1:] for row in rows] == [["200m", "64Mi"]] * 2
    assert "CPU(cores)" in web.ok("top", "node")
    assert ok(web, "get", "pods.metrics.k8s.io").splitlines()[0].split() == ["NAME", "CPU", "MEMORY", "WINDOW"]
    for version in ("metrics.k8s.io/v1", "metrics.k8s.io/v1beta1"):
        listed = web.get(f"/apis/{version}/namespaces/{NAMESPACE}/pods")
        assert (listed["apiVersion"], len(listed["items"])) == (version, 2)


def test_an_autoscaler_scales_and_says_why(web: Target) -> None:
    ok(web, "autoscale", "deployment/web", "--min=1", "--max=3", "--cpu=50%")
    eventually(lambda: ok(web, "get", "deployment", "web", "-o", "jsonpath={.spec.replicas}") == "3")
    ok(web, "wait", "--for=condition=ScalingLimited", "--timeout=120s", "hpa/web")
    rescaled = "New size: 3; reason: cpu resource utilization (percentage of request) above target"
    eventually(lambda: rescaled in ok(web, "describe", "hpa", "web"))
    header, row = ok(web, "get", "hpa").splitlines()
    assert header.split() == ["NAME", "REFERENCE", "TARGETS", "MINPODS", "MAXPODS", "REPLICAS", "AGE"]
    assert row.split()[:6] == ["web", "Deployment/web", "cpu:", "200%/50%", "1", "3"]
    described = ok(web, "describe", "hpa", "web")
    assert "the desired replica count is more than the maximum replica count" in described
    old = json.loads(ok(web, "get", "horizontalpodautoscalers.v1.autoscaling", "web", "-o", "json"))
    assert old["spec"]["targetCPUUtilizationPercentage"] == 50
    assert old["status"]["currentCPUUtilizationPercentage"] == 200
    assert "autoscaling.alpha.kubernetes.io/conditions" in old["metadata"]["annotations"]
