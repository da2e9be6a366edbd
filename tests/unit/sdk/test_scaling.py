"""An autoscaler on nodes that run nothing: usage is what annotations say, and time jumps."""

from typing import Any

from knarr import Cluster

from tests.support.own_process import in_own_process
from tests.support.polling import DEADLINE_SECONDS

LABELS = {"app": "web"}


def deployment(cpu: str) -> dict[str, Any]:
    container = {"name": "c", "image": "i", "resources": {"requests": {"cpu": "100m"}}}
    template = {
        "metadata": {"labels": LABELS, "annotations": {"knarr.dev/cpu": cpu}},
        "spec": {"containers": [container]},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web"},
        "spec": {"replicas": 2, "selector": {"matchLabels": LABELS}, "template": template},
    }


@in_own_process
def test_replicas_follow_the_load() -> None:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    hpa = {
        "apiVersion": "autoscaling/v1",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 9, "targetCPUUtilizationPercentage": 50},
    }
    with Cluster() as c:
        c.add_nodes(2)
        client = c.client
        client.create(deployment("100m"))
        client.wait("deployment/web", "condition=Available", timeout=DEADLINE_SECONDS)
        client.create(hpa)
        c.advance(minutes=2)
        assert client.get("deployment", "web").spec.replicas == 9
        (metric,) = client.get("autoscaling/v2/HorizontalPodAutoscaler", "web").status.currentMetrics
        assert metric.resource.current == {"averageValue": "100m", "averageUtilization": 100}
        for pod in client.list("pods"):
            client.patch(f"pod/{pod.metadata.name}", {"metadata": {"annotations": {"knarr.dev/cpu": "5m"}}})
        c.advance(minutes=4)
        assert client.get("deployment", "web").spec.replicas == 9
        c.advance(minutes=4)
        assert client.get("deployment", "web").spec.replicas == 2
