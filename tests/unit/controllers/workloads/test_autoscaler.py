"""HorizontalPodAutoscaler: what usage asks for, how fast it goes there, and what it says of it. Method: a fixed clock;
what the API answers to the controller's questions comes from a few plain values."""

from datetime import timedelta
from typing import Any
from urllib.parse import unquote

import pytest
from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import HORIZONTAL_POD_AUTOSCALERS
from knarr.controllers.runtime.declare import Unanswered
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.workloads import horizontal_pod_autoscaler
from knarr.controllers.workloads._autoscaler.replicas import _parse_duration
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START, World

OLD = format_time(START - timedelta(hours=1))
CPU = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}


class Target:
    """A Deployment of `replicas` pods that request 100m and 100Mi, each of which uses what `cpu` says."""

    def __init__(self, replicas: int, cpu: str | None = "50m", memory: str = "50Mi") -> None:
        self.replicas, self.cpu, self.memory = replicas, cpu, memory
        self.served: set[str] = {"metrics"}
        self.unready: int = 0
        self.other_pods: list[Object] = []
        self.now = START

    def get(self, path: str) -> Object | ApiError:
        path = unquote(path)
        if path.endswith(("/deployments/web/scale", "/v1/namespaces/n/things/web/scale")):
            return {"spec": {"replicas": self.replicas}, "status": {"replicas": self.replicas, "selector": "app=web"}}
        if path == "/api/v1/namespaces/n/pods?labelSelector=app=web":
            return {"items": [self.pod(n) for n in range(self.replicas)] + self.other_pods}
        if path == "/apis/metrics.k8s.io/v1beta1/namespaces/n/pods?labelSelector=app=web" and "metrics" in self.served:
            return {"items": [self.metrics(n) for n in range(self.replicas)] if self.cpu else []}
        if path == "/apis/example.com":
            return {"versions": [{"version": "v2"}, {"version": "v1"}]}
        if path == "/apis/example.com/v1":
            return {"resources": [{"name": "things", "kind": "Thing"}]}
        return NotFound(404, "NotFound", "404 page not found" if "metrics.k8s.io" in path else f"{path} is not there")

    def pod(self, n: int) -> Object:
        ready = {"type": "Ready", "status": str(n >= self.unready), "lastTransitionTime": OLD}
        container = {"name": "c", "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}}}
        return {
            "metadata": {"name": f"p{n}", "uid": f"u{n}"},
            "spec": {"containers": [container]},
            "status": {"phase": "Running", "startTime": OLD, "conditions": [ready]},
        }

    def metrics(self, n: int) -> Object:
        usage = {"cpu": self.cpu, "memory": self.memory}
        at = format_time(self.now)
        name = {"name": f"p{n}"}
        return {"metadata": name, "timestamp": at, "window": "15s", "containers": [{"name": "c", "usage": usage}]}


def made(spec: Object | None = None, kind: str = "Deployment", group: str = "apps/v1") -> World:
    w = World(horizontal_pod_autoscaler.CONTROLLER)
    target = {"kind": kind, "name": "web", "apiVersion": group}
    whole = {"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 20, "metrics": [CPU]} | (spec or {})
    w.put(HORIZONTAL_POD_AUTOSCALERS, {"metadata": {"name": "h", "namespace": "n"}, "spec": whole})
    return w


def look(w: World, target: Target, seconds: float = 15, name: str = "h") -> Plan:
    """One look some seconds later, as the runner makes it; the scale is changed as the plan says."""
    w.now += timedelta(seconds=seconds)
    target.now = w.now
    answers: dict[str, Any] = {}
    views = w.views["horizontal-pod-autoscaling"]
    while True:
        try:
            plan = horizontal_pod_autoscaler.reconcile(views.answered(answers), f"n/{name}", w.now)
            break
        except Unanswered as question:
            answers |= {asked: target.get(asked.path) for asked in question.questions}
    for write in plan.writes:
        if write.subresource == "scale":
            target.replicas = write.body["spec"]["replicas"]
            if write.on_success:
                w.events.append((write.on_success.reason, write.on_success.message))
        else:
            w.write(write)
    w.events += [(event.reason, event.message) for event in plan.events]
    return plan


def condition(w: World, kind: str) -> tuple[str, str, str]:
    (found,) = [one for one in w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["status"]["conditions"] if one["type"] == kind]
    return found["status"], found["reason"], found["message"]


@pytest.mark.parametrize(
    ("replicas", "cpu", "expected"),
    [
        (2, "50m", 2),
        (2, "54m", 2),  # within a tenth
        (2, "46m", 2),
        (2, "75m", 3),
        (2, "100m", 4),
        (4, "200m", 8),  # at most twice as many at once
        (1, "1000m", 4),  # or four
        (15, "100m", 20),  # maxReplicas
        (0, "50m", 0),  # switched off by hand
        (30, "50m", 20),
    ],
)
def test_what_usage_asks_for(replicas: int, cpu: str, expected: int) -> None:
    w, target = made(), Target(replicas, cpu)
    look(w, target)
    assert target.replicas == expected


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_a_finished_pod_without_requests_does_not_count(phase: str) -> None:
    w, target = made(), Target(2, "100m")
    finished = target.pod(9) | {"spec": {"containers": [{"name": "c"}]}, "status": {"phase": phase}}
    target.other_pods.append(finished)
    look(w, target)
    assert target.replicas == 4


def test_a_rescaling_is_told_and_then_nothing_more_is_written() -> None:
    w, target = made(), Target(2, "100m")
    look(w, target)
    assert w.events == [
        ("SuccessfulRescale", "New size: 4; reason: cpu resource utilization (percentage of request) above target")
    ]
    assert condition(w, "AbleToScale") == (
        "True",
        "SucceededRescale",
        "the HPA controller was able to update the target scale to 4",
    )
    assert condition(w, "ScalingActive")[:2] == ("True", "ValidMetricFound")
    status = w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["status"]
    assert (status["currentReplicas"], status["desiredReplicas"]) == (2, 4)
    assert status["currentMetrics"] == [
        {
            "type": "Resource",
            "resource": {"name": "cpu", "current": {"averageValue": "100m", "averageUtilization": 100}},
        }
    ]
    target.cpu = "50m"
    look(w, target)
    assert condition(w, "AbleToScale")[:2] == ("True", "ReadyForNewScale")
    for _ in range(5):
        plan = look(w, target)
        assert not plan.writes
        assert not plan.events
        assert plan.requeue_after == 15


def test_it_goes_down_only_after_five_minutes_of_less() -> None:
    w, target = made(), Target(4, "50m")
    look(w, target)
    target.cpu = "10m"
    for _ in range(19):
        look(w, target)
        assert target.replicas == 4
    assert condition(w, "AbleToScale")[1] == "ScaleDownStabilized"
    for _ in range(3):
        look(w, target)
    assert target.replicas == 1


def rules(**given: Any) -> Object:
    whole = {"stabilizationWindowSeconds": 0, "selectPolicy": "Max"}
    return whole | {"policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}]} | given


@pytest.mark.parametrize(
    ("up", "expected"),
    [
        ({"policies": [{"type": "Pods", "value": 1, "periodSeconds": 60}]}, [3, 3, 3, 3, 4]),
        ({"policies": [{"type": "Percent", "value": 50, "periodSeconds": 15}]}, [3, 5, 8, 12, 18]),
        ({"selectPolicy": "Disabled"}, [2, 2, 2, 2, 2]),
        ({"stabilizationWindowSeconds": 40}, [2, 2, 4, 8, 16]),
    ],
)
def test_a_behavior_says_how_fast_it_goes_up(up: Object, expected: list[int]) -> None:
    w, target = made({"behavior": {"scaleUp": rules(**up), "scaleDown": rules()}}), Target(2, "50m")
    look(w, target)
    target.cpu = "1000m"
    seen = []
    for _ in expected:
        look(w, target)
        seen.append(target.replicas)
    assert seen == expected


def test_a_behavior_says_how_fast_it_goes_down() -> None:
    slow = rules(policies=[{"type": "Pods", "value": 2, "periodSeconds": 30}])
    w, target = made({"behavior": {"scaleUp": rules(), "scaleDown": slow}}), Target(10, "1m")
    seen = []
    for _ in range(5):
        look(w, target)
        seen.append(target.replicas)
    assert seen == [8, 8, 6, 6, 4]
    assert condition(w, "ScalingLimited")[:2] == ("True", "ScaleDownLimit")


def test_the_tolerance_of_a_behavior() -> None:
    w, target = made({"behavior": {"scaleUp": rules(tolerance="0.5"), "scaleDown": rules()}}), Target(4, "70m")
    look(w, target)
    assert target.replicas == 4
    target.cpu = "80m"
    look(w, target)
    assert target.replicas == 7


def test_the_highest_of_several_metrics_counts() -> None:
    memory = {"name": "memory", "container": "c", "target": {"type": "AverageValue", "averageValue": "25Mi"}}
    w = made({"metrics": [CPU, {"type": "ContainerResource", "containerResource": memory}]})
    target = Target(3, "60m")
    look(w, target)
    assert target.replicas == 6
    current = w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["status"]["currentMetrics"][1]["containerResource"]
    assert current == {"name": "memory", "container": "c", "current": {"averageValue": "50Mi"}}


def test_pods_that_are_not_ready_damp_the_way_up() -> None:
    w, target = made(), Target(4, "100m")
    target.unready = 2
    target.pod = lambda n, pod=target.pod: pod(n) | {"status": pod(n)["status"] | {"startTime": format_time(w.now)}}  # type: ignore[method-assign]
    look(w, target)
    assert target.replicas == 4


@pytest.mark.parametrize(
    ("metric", "reason", "message"),
    [
        (
            CPU,
            "FailedGetResourceMetric",
            "failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from "
            "resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)",
        ),
        (
            {
                "type": "Pods",
                "pods": {"metric": {"name": "m"}, "target": {"type": "AverageValue", "averageValue": "1"}},
            },
            "FailedGetPodsMetric",
            "unable to get metric m: unable to fetch metrics from custom metrics API: no custom metrics API "
            "(custom.metrics.k8s.io) registered",
        ),
        (
            {"type": "External", "external": {"metric": {"name": "q"}, "target": {"type": "Value", "value": "1"}}},
            "FailedGetExternalMetric",
            "unable to get external metric n/q/nil: unable to fetch metrics from external metrics API: the server "
            "could not find the requested resource (get q.external.metrics.k8s.io)",
        ),
    ],
)
def test_metrics_that_nobody_has(metric: Object, reason: str, message: str) -> None:
    w, target = made({"metrics": [metric]}), Target(2)
    target.served.clear()
    look(w, target)
    assert target.replicas == 2
    assert condition(w, "ScalingActive") == (
        "False",
        reason,
        f"the HPA was unable to compute the replica count: {message}",
    )
    assert [event for event, _ in w.events] == [reason, "FailedComputeMetricsReplicas"]


def test_a_target_that_is_not_there() -> None:
    w = made(kind="StatefulSet")
    look(w, Target(2))
    assert condition(w, "AbleToScale")[:2] == ("False", "FailedGetScale")
    w = made(kind="Other", group="example.com/v1")
    look(w, Target(2))
    missing = "the HPA controller was unable to get the target's current scale: no matches for kind "
    assert condition(w, "AbleToScale")[2] == missing + '"Other" in group "example.com"'


def test_a_target_is_found_after_its_version_was_retired() -> None:
    w, target = made(kind="Thing", group="example.com/v1alpha1"), Target(2, "100m")
    look(w, target)
    assert target.replicas == 4


def test_two_autoscalers_of_the_same_pods_do_nothing() -> None:
    w, target = made(), Target(2, "100m")
    spec = w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["spec"]
    look(w, target)
    w.put(HORIZONTAL_POD_AUTOSCALERS, {"metadata": {"name": "i", "namespace": "n"}, "spec": spec})
    look(w, target, name="i")
    assert target.replicas == 4
    assert [event for event, _ in w.events][-2:] == ["AmbiguousSelector", "FailedComputeMetricsReplicas"]


def test_a_scale_that_is_refused() -> None:
    """The condition says why, and the change does not count for the pace."""
    w, target = made(), Target(2, "100m")
    plan = look(w, target)
    target.replicas = 2
    assert plan.failed is not None
    for write in plan.failed("no"):
        w.write(write)
    assert condition(w, "AbleToScale")[1:] == (
        "FailedUpdateScale",
        "the HPA controller was unable to update the target scale: no",
    )


def test_the_window_of_a_metric_is_a_go_duration() -> None:
    assert [_parse_duration(text).total_seconds() for text in ("500ms", "1m0.5s", "")] == [0.5, 60.5, 0]


CUSTOM = "/apis/custom.metrics.k8s.io/v1beta1/namespaces/n"
EXTERNAL = "/apis/external.metrics.k8s.io/v1beta1/namespaces/n"
RATE = {"name": "rate", "selector": {"matchLabels": {"verb": "GET"}}}
THING = {"metric": {"name": "rate"}, "describedObject": {"apiVersion": "example.com/v1", "kind": "Thing", "name": "t"}}


class Adapted(Target):
    """With an adapter that has these values at one path, for the pods p0, p1 ..."""

    def __init__(self, replicas: int, path: str, values: list[str]) -> None:
        super().__init__(replicas)
        self.path, self.values = path, values

    def get(self, path: str) -> Object | ApiError:
        if path == "/apis/custom.metrics.k8s.io":
            return {"versions": [{"version": "v9"}, {"version": "v1beta1"}]}
        if unquote(path) != self.path:
            return super().get(path)
        return {"items": [{"describedObject": {"name": f"p{n}"}, "value": each} for n, each in enumerate(self.values)]}


def average(value: str) -> Object:
    return {"target": {"type": "AverageValue", "averageValue": value}}


def total(value: str) -> Object:
    return {"target": {"type": "Value", "value": value}}


@pytest.mark.parametrize(
    ("kind", "source", "path", "values", "replicas", "current"),
    [
        (
            "Pods",
            {"metric": RATE} | average("10"),
            f"{CUSTOM}/pods/*/rate?labelSelector=app=web&metricLabelSelector=verb=GET",
            ["10", "20"],
            3,
            {"averageValue": "15"},
        ),
        ("Object", THING | total("1k"), f"{CUSTOM}/things.example.com/t/rate", ["2k"], 4, {"value": "2k"}),
        ("Object", THING | total("1k"), f"{CUSTOM}/things.example.com/t/rate", ["1050"], 2, {"value": "1050"}),
        ("Object", THING | average("10"), f"{CUSTOM}/things.example.com/t/rate", ["25"], 3, {"averageValue": "12500m"}),
        (
            "Object",
            THING | total("1") | {"describedObject": {"kind": "Namespace", "name": "other"}},
            f"{CUSTOM}/metrics/rate",
            ["1500m"],
            3,
            {"value": "1500m"},
        ),
        (
            "Object",
            THING | total("1") | {"describedObject": {"apiVersion": "/v1", "kind": "Namespace", "name": "n"}},
            f"{CUSTOM}/metrics/rate",
            ["2"],
            4,
            {"value": "2"},
        ),
        (
            "Object",
            THING | total("1") | {"describedObject": {"apiVersion": "example.com/v0", "kind": "Thing", "name": "t"}},
            f"{CUSTOM}/things.example.com/t/rate",
            ["2"],
            4,
            {"value": "2"},
        ),
        (
            "External",
            {"metric": RATE} | total("3"),
            f"{EXTERNAL}/rate?labelSelector=verb=GET",
            ["2", "4"],
            4,
            {"value": "6"},
        ),
        ("External", {"metric": {"name": "q"}} | average("2"), f"{EXTERNAL}/q", ["2", "4"], 3, {"averageValue": "3"}),
    ],
)
def test_custom_and_external_metrics_set_the_replicas(
    kind: str, source: Object, path: str, values: list[str], replicas: int, current: Object
) -> None:
    w, target = made({"metrics": [{"type": kind, kind.lower(): source}]}), Adapted(2, path, values)
    look(w, target)
    assert target.replicas == replicas
    status = {key: value for key, value in source.items() if key != "target"} | {"current": current}
    assert w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["status"]["currentMetrics"] == [{"type": kind, kind.lower(): status}]


@pytest.mark.parametrize(("values", "why"), [([], "no metrics returned"), (["many"], "malformed response")])
def test_an_unusable_response_of_an_adapter_changes_nothing(values: list[str], why: str) -> None:
    metric = {"type": "External", "external": {"metric": {"name": "q"}} | average("2")}
    w, target = made({"metrics": [metric]}), Adapted(2, f"{EXTERNAL}/q", values)
    look(w, target)
    assert target.replicas == 2
    assert why in condition(w, "ScalingActive")[2]


QUEUE = {"minReplicas": 0, "metrics": [{"type": "External", "external": {"metric": {"name": "q"}} | average("2")}]}


def scaled_to_zero() -> tuple[World, Adapted, Plan]:
    w, target = made(QUEUE), Adapted(2, f"{EXTERNAL}/q", ["0"])
    look(w, target)
    plan = look(w, target, 301)
    assert target.replicas == 0 and condition(w, "ScaledToZero")[0] == "True"
    return w, target, plan


def test_a_target_is_scaled_to_zero_and_back() -> None:
    w, target, _ = scaled_to_zero()
    look(w, target)
    assert not look(w, target).writes
    target.values = ["5"]
    look(w, target)
    assert target.replicas == 3 and condition(w, "ScaledToZero")[:2] == ("False", "NotScaledToZero")
    target.replicas = 0  # by a user
    look(w, target)
    assert target.replicas == 0 and condition(w, "ScalingActive")[1] == "ScalingDisabled"


def test_scaling_to_zero_is_recorded_before_it_is_done() -> None:
    mark, scale, _ = scaled_to_zero()[2].writes
    assert mark.body["status"]["conditions"][-1]["reason"] == "ScaledToZero"
    assert scale.subresource == "scale" and mark.group < scale.group


@pytest.mark.parametrize("metrics", [QUEUE["metrics"], [CPU]])
def test_a_raised_minimum_is_observed_at_zero_replicas(metrics: list[Object]) -> None:
    w, target, _ = scaled_to_zero()
    (hpa,) = w.of(HORIZONTAL_POD_AUTOSCALERS)
    w.put(HORIZONTAL_POD_AUTOSCALERS, hpa | {"spec": hpa["spec"] | {"minReplicas": 6, "metrics": metrics}})
    look(w, target)
    assert target.replicas == 6
    assert [each["status"]["observedGeneration"] for each in (hpa, *w.of(HORIZONTAL_POD_AUTOSCALERS))] == [1, 2]
