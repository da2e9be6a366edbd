"""Objects, good and bad, of HorizontalPodAutoscaler in both its versions. The table of `cases` goes on here."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Change = Callable[..., Object]


def resource(name: str = "memory", **target: Any) -> Object:
    return {"type": "Resource", "resource": {"name": name, "target": target}}


def pods(**target: Any) -> Object:
    return {"type": "Pods", "pods": {"metric": {"name": "hits"}, "target": target}}


def about(described: Object, **target: Any) -> Object:
    return {"type": "Object", "object": {"describedObject": described, "metric": {"name": "m"}, "target": target}}


def external(**target: Any) -> Object:
    return {"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}


def container(**more: Any) -> Object:
    target = {"type": "Utilization", "averageUtilization": 60}
    return {
        "type": "ContainerResource",
        "containerResource": {"name": "cpu", "container": "c", "target": target} | more,
    }


AVERAGE = {"type": "AverageValue", "averageValue": "0.5Gi"}
INGRESS = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "i"}
METRICS: dict[str, list[Object]] = {
    "memory": [resource(**AVERAGE)],
    "no target": [resource()],
    "two targets": [resource(**AVERAGE, averageUtilization=5)],
    "zero": [resource(type="AverageValue", averageValue="0"), resource(type="Utilization", averageUtilization=0)],
    "target type": [resource(type="Foo", averageValue="1")],
    "no resource": [resource("", **AVERAGE)],
    "pods": [pods(type="AverageValue", averageValue="100")],
    "pods by value": [pods(type="Value", value="-1")],
    "object": [about(INGRESS, type="Value", value="10k")],
    "object without kind": [about({"apiVersion": "a/b/c", "kind": "", "name": "a/b"}, type="Value", value="1")],
    "object without target": [about(INGRESS, type="Value")],
    "external": [external(type="AverageValue", averageValue="30")],
    "external both": [external(type="Value", value="3", averageValue="30")],
    "external none": [external(type="Value")],
    "container": [container()],
    "container names": [container(name="foo", container="C")],
    "container without names": [container(name="", container="")],
    "no type": [{"resource": {"name": "cpu", "target": AVERAGE}}],
    "type": [{"type": "Foo"}],
    "no source": [{"type": "Resource"}],
    "another source": [{"type": "Pods", "resource": {"name": "cpu", "target": AVERAGE}}],
    "two sources": [resource(**AVERAGE) | {"external": external(type="Value", value="3")["external"]}],
    "metric name": [{"type": "Pods", "pods": {"metric": {"name": "a/b"}, "target": AVERAGE}}],
    "several": [resource("cpu", type="Utilization", averageUtilization=70), resource(**AVERAGE), container()],
}
BEHAVIOR: dict[str, Object] = {
    "empty": {},
    "down": {"scaleDown": {"stabilizationWindowSeconds": 60}},
    "window": {"scaleUp": {"stabilizationWindowSeconds": 3601}, "scaleDown": {"stabilizationWindowSeconds": -1}},
    "select": {"scaleUp": {"selectPolicy": "Foo"}},
    "disabled": {"scaleDown": {"selectPolicy": "Disabled"}},
    "no policies": {"scaleUp": {"policies": []}},
    "policies": {
        "scaleUp": {
            "policies": [
                {"type": "Foo", "value": 0, "periodSeconds": 0},
                {"type": "Pods", "value": 1, "periodSeconds": 1801},
            ]
        }
    },
}
SPEC: dict[str, Object] = {
    "minimum": {"spec__minReplicas": 0},
    "maximum": {"spec__maxReplicas": 0},
    "too few": {"spec__minReplicas": 5, "spec__maxReplicas": 3},
    "no group": {"spec__scaleTargetRef": {"kind": "Deployment", "name": "d"}},
    "core group": {"spec__scaleTargetRef": {"apiVersion": "v1", "kind": "ReplicationController", "name": "d"}},
    "strange group": {"spec__scaleTargetRef": {"apiVersion": "a/b/c", "kind": "Foo", "name": "d"}},
    "no target": {"spec__scaleTargetRef": {}},
    "target names": {"spec__scaleTargetRef": {"apiVersion": "a/v1", "kind": "a/b", "name": ".."}},
    "name": {"metadata__name": "A"},
    "status": {"status": {"currentReplicas": 3, "desiredReplicas": 4}},
}
PREFIX = "autoscaling.alpha.kubernetes.io/"
NOTES: dict[str, Object] = {
    "metrics": {
        PREFIX + "metrics": '[{"type":"Resource","resource":{"name":"memory","targetAverageValue":"1Gi"}}]',
        "kept": "yes",
    },
    "behavior": {
        PREFIX + "behavior": '{"ScaleUp":{"StabilizationWindowSeconds":5,"SelectPolicy":"Max","Policies":'
        '[{"Type":"Pods","Value":4,"PeriodSeconds":15}]},"ScaleDown":null}'
    },
    "bad behavior": {PREFIX + "behavior": '{"ScaleUp":{"Policies":[]}}'},
    "nonsense": {PREFIX + "metrics": "x", PREFIX + "behavior": "[]", PREFIX + "conditions": "{}"},
}


def autoscaler(version: str) -> Object:
    return {
        "apiVersion": f"autoscaling/{version}",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "h", "namespace": "default"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}, "maxReplicas": 5},
    }


def autoscalers(change: Change) -> Iterator[tuple[str, Object]]:
    old, new = autoscaler("v1"), autoscaler("v2")
    for base in (old, new):
        yield "plain", base
        for name, places in SPEC.items():
            yield name, change(base, **places)
    for name, metrics in METRICS.items():
        yield f"metrics: {name}", change(new, spec__metrics=metrics)
    for name, behavior in BEHAVIOR.items():
        yield f"behavior: {name}", change(new, spec__behavior=behavior)
    yield "percentage", change(old, spec__targetCPUUtilizationPercentage=50)
    yield "percentage of nothing", change(old, spec__targetCPUUtilizationPercentage=0)
    for name, notes in NOTES.items():
        yield f"annotations: {name}", change(old, metadata__annotations=notes)


def autoscaler_updates(change: Change) -> Iterator[tuple[str, Object, Object]]:
    """What is made, and the places that change."""
    old, new = autoscaler("v1"), autoscaler("v2")
    yield "bounds", new, {"spec__minReplicas": 2, "spec__maxReplicas": 9}
    yield "bad bounds", new, {"spec__maxReplicas": 0}
    yield "target", new, {"spec__scaleTargetRef": {"kind": "Deployment", "name": "e"}}
    yield "behavior", new, {"spec__behavior": BEHAVIOR["down"]}
    yield "percentage", old, {"spec__targetCPUUtilizationPercentage": 30}
