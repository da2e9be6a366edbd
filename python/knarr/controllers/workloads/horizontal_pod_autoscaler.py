"""HorizontalPodAutoscaler: every 15 seconds, sets the replicas of a workload according to its metrics.

    scale of the target -> resource, custom and external metrics -> recommendation -> pace -> new scale

With several metrics the highest recommendation wins. If a metric is unavailable, the others can scale up, but not down.
Source: kubernetes `pkg/controller/podautoscaler/horizontal.go`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple
from urllib.parse import quote

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object, Resource
from knarr.client.resources import (
    HORIZONTAL_POD_AUTOSCALERS,
    POD_METRICS,
    PODS,
)
from knarr.client.workload_resources import workload_resources
from knarr.codec import Quantity
from knarr.controllers._discovery import find_resource
from knarr.controllers._plans import patch_status, reference_to
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import set_condition, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.controllers.workloads._autoscaler.custom import Workload, replicas_for_metric
from knarr.controllers.workloads._autoscaler.pace import (
    Recommendation,
    ScaleEvent,
    ScalingHistory,
    limit_recommendation,
)
from knarr.controllers.workloads._autoscaler.replicas import (
    MetricRecommendation,
    MetricsError,
    MetricTarget,
    Tolerance,
    Usage,
    calculate_replicas,
    usage_by_pod,
)
from knarr.conventions.workload_kinds import SCALABLE_KINDS
from knarr.kits.objects import condition_status, find_condition
from knarr.kits.text.timestamps import format_time

_SYNC_SECONDS: Final = 15.0  # seconds between two checks
METRICS_MAX: Final = 100  # This bounds the work: each metric covers all pods, and may need a request.
_TOLERANCE: Final = 0.1
_BUILT_IN_TARGETS: Final = {(each.group, each.kind): each for each in workload_resources(SCALABLE_KINDS)}
_FAILURE_MESSAGE: Final = "the HPA controller was unable to get the target's current scale: "
_BELOW_MINIMUM: Final = "Current number of replicas below Spec.MinReplicas"
_SCALED_TO_ZERO: Final = ("True", "ScaledToZero", "the HPA controller scaled the workload to zero")
_NOT_SCALED_TO_ZERO: Final = ("False", "NotScaledToZero", "the HPA controller did not scale the workload to zero")
_RESOURCE_METRICS: Final = ("Resource", "ContainerResource")


class Autoscaler(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    spec: Annotated[dict[str, Any], "spec"]
    status: Annotated[dict[str, Any] | None, "status"]


class ScalingError(Exception):
    """The target's scale or one of its metrics cannot be read."""

    def __init__(self, reason: str, message: str, summary: str = "") -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.summary = summary  # The text for the Event that covers all metrics.


@dataclass(slots=True)
class Evaluation:
    """One check of an autoscaler: its new status, and the related events and writes."""

    hpa: Autoscaler
    now: datetime
    conditions: list[Object]
    events: list[Event] = field(default_factory=list)

    def set_condition(self, kind: str, status: str, reason: str, message: str) -> None:
        """Sets a condition. Its time is that of the last change of its status."""
        old = find_condition(self.conditions, kind)
        since = old["lastTransitionTime"] if old and old["status"] == status else format_time(self.now)
        new = {"type": kind, "status": status, "lastTransitionTime": since, "reason": reason, "message": message}
        self.conditions = set_condition(self.conditions, new)

    def warn(self, reason: str, message: str) -> None:
        self.events.append(Event(self.regarding(), reason, message, "Warning"))

    def regarding(self) -> Object:
        return reference_to(HORIZONTAL_POD_AUTOSCALERS, self.hpa)

    def plan(self, current: int | None, desired: int | None, metrics: list[Object] | None, *, scaled: bool) -> Plan:
        """A plan that writes the status if it has changed."""
        before = self.hpa.status or {}
        after: Object = dict(before)
        if current is not None:
            after = {
                "observedGeneration": self.hpa.generation or 0,
                "currentReplicas": current,
                "desiredReplicas": before.get("desiredReplicas", 0) if desired is None else desired,
                "currentMetrics": metrics or None,
                "lastScaleTime": format_time(self.now) if scaled else before.get("lastScaleTime"),
            }
        after["conditions"] = self.conditions
        plan = Plan(events=self.events)
        if _without_empty_fields(after) != _without_empty_fields(before):
            body = {"status": after}
            plan.writes.append(patch_status(HORIZONTAL_POD_AUTOSCALERS, self.hpa, body, group=2, missing_ok=True))
        return plan


def _without_empty_fields(status: Object) -> Object:
    return {key: value for key, value in status.items() if value not in (None, [], 0)}


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Rescale the target of the HorizontalPodAutoscaler with the key `namespace/name`, if needed."""
    hpa = views[Autoscaler].get(*split(key))
    if hpa is None or hpa.deleted is not None:
        views.memory.pop(key, None)
        return Plan()
    check = Evaluation(hpa, now, list((hpa.status or {}).get("conditions") or ()))
    plan = _autoscale(views, key, check)
    plan.requeue_after = float(views.settings.get("autoscaler_seconds", _SYNC_SECONDS))
    return plan


def _autoscale(views: Views, key: str, check: Evaluation) -> Plan:
    hpa, spec, now = check.hpa, check.hpa.spec, check.now
    try:
        target, scale = _read_scale(views, hpa)
    except ScalingError as error:
        check.warn(error.reason, error.message)
        check.set_condition("AbleToScale", "False", error.reason, _FAILURE_MESSAGE + error.message)
        return check.plan(None, None, None, scaled=False)
    message = "the HPA controller was able to get the target's current scale"
    check.set_condition("AbleToScale", "True", "SucceededGetScale", message)
    current, low, high = scale["spec"].get("replicas", 0), spec.get("minReplicas", 1), spec["maxReplicas"]
    metrics: list[Object] = []
    # A target that a user has scaled to zero stays there.
    if not current and condition_status(check.conditions, "ScaledToZero") != "True":
        message = "scaling is disabled since the replica count of the target is zero"
        check.set_condition("ScalingActive", "False", "ScalingDisabled", message)
        return check.plan(current, 0, None, scaled=False)
    if current > high:
        desired, why = high, "Current number of replicas above Spec.MaxReplicas"
    elif 0 < current < low:
        desired, why = low, _BELOW_MINIMUM
    else:
        found = _propose_replicas(views, key, check, scale)
        metrics = found.statuses
        history = _updated_history(views, key, current, now)
        if found.replicas is None:
            check.warn("FailedComputeMetricsReplicas", found.error)
            if current < low:  # Scale up to the minimum anyway, because there are no pod metrics until there is a pod.
                return _rescale(check, target, current, low, metrics, _BELOW_MINIMUM)
            return check.plan(current, None, metrics, scaled=False)
        why = "All metrics below target" if current else _BELOW_MINIMUM
        if found.replicas > current:
            why = f"{found.name} above target"
        limited = limit_recommendation(history, spec, current, found.replicas, now)
        check.set_condition("AbleToScale", "True", *limited.able)
        check.set_condition("ScalingLimited", str(limited.limited), *limited.limit)
        desired = max(limited.replicas, low)
    if desired == current:
        return check.plan(current, current, metrics, scaled=False)
    _updated_history(views, key, current, now).tried = (current, desired, now)
    return _rescale(check, target, current, desired, metrics, why)


def _rescale(check: Evaluation, target: Resource, current: int, desired: int, metrics: list[Object], why: str) -> Plan:
    """Plan the scale write, then the status write. If scaling is rejected, the status reports the error."""
    marking = [] if desired else _mark_scaled_to_zero(check)
    hpa, before = check.hpa, list(check.conditions)
    if desired:
        check.set_condition("ScaledToZero", *_NOT_SCALED_TO_ZERO)
    message = f"the HPA controller was able to update the target scale to {desired}"
    check.set_condition("AbleToScale", "True", "SucceededRescale", message)
    plan = check.plan(current, desired, metrics, scaled=True)
    size = f"New size: {desired}; reason: {why}"
    write = Write(
        "patch",
        target,
        hpa.namespace,
        hpa.spec["scaleTargetRef"]["name"],
        {"spec": {"replicas": desired}},
        "scale",
        group=1,
        on_success=Event(check.regarding(), "SuccessfulRescale", size),
        on_failure=Event(check.regarding(), "FailedRescale", size + "; error: {error}", "Warning"),
    )
    plan.writes = [*marking, write, *plan.writes]

    def failed(error: str) -> list[Write]:
        check.conditions = before
        reason = f"the HPA controller was unable to update the target scale: {error}"
        check.set_condition("AbleToScale", "False", "FailedUpdateScale", reason)
        return check.plan(current, None, metrics, scaled=False).writes

    plan.failed = failed
    return plan


def _mark_scaled_to_zero(check: Evaluation) -> list[Write]:
    """Set ScaledToZero before scaling, because a target at zero without that condition would never start again."""
    stored = Evaluation(check.hpa, check.now, list((check.hpa.status or {}).get("conditions") or ()))
    for each in (check, stored):
        each.set_condition("ScaledToZero", *_SCALED_TO_ZERO)
    return [replace(write, group=0) for write in stored.plan(None, None, None, scaled=False).writes]


def _updated_history(views: Views, key: str, current: int, now: datetime) -> ScalingHistory:
    """The autoscaler's history. An attempted rescaling is added once the target has the new size."""
    history: ScalingHistory = views.memory.setdefault(key, ScalingHistory([Recommendation(current, now)]))
    if history.tried is not None:
        before, after, at = history.tried
        if current == after:
            history.changes.append(ScaleEvent(after - before, at))
            history.tried = None
        elif current != before:
            history.tried = None
    return history


def _read_scale(views: Views, hpa: Autoscaler) -> tuple[Resource, Object]:
    """The target's resource and its scale. Raises ScalingError."""
    wanted = hpa.spec["scaleTargetRef"]
    group = wanted.get("apiVersion", "v1").rpartition("/")[0]
    target = _BUILT_IN_TARGETS.get((group, wanted["kind"])) or find_resource(views, wanted)
    if target is None:
        raise ScalingError("FailedGetScale", f'no matches for kind "{wanted["kind"]}" in group "{group}"')
    (scale,) = views.ask(Question(target.path(hpa.namespace, wanted["name"], "scale")))
    if isinstance(scale, ApiError):
        raise ScalingError("FailedGetScale", scale.message)
    return target, scale


class ReplicaProposal(NamedTuple):
    """The size that the metrics propose."""

    replicas: int | None  # None if the metrics are insufficient
    name: str
    statuses: list[Object]
    error: str = ""  # why the metrics are insufficient


def _propose_replicas(views: Views, key: str, check: Evaluation, scale: Object) -> ReplicaProposal:
    hpa, selector = check.hpa, scale["status"].get("selector", "")
    if not selector:
        check.warn("SelectorRequired", "selector is required")
        message = "the HPA target's scale is missing a selector"
        check.set_condition("ScalingActive", "False", "InvalidSelector", message)
        return ReplicaProposal(None, "", [], "selector is required")
    if len(hpa.spec["metrics"]) > METRICS_MAX:
        message = f"an autoscaler may have at most {METRICS_MAX} metrics"
        check.set_condition("ScalingActive", "False", "TooManyMetrics", message)
        return ReplicaProposal(None, "", [], message)
    query = f"?labelSelector={quote(selector, safe='')}"
    needed = (PODS, POD_METRICS) if any(each["type"] in _RESOURCE_METRICS for each in hpa.spec["metrics"]) else (PODS,)
    listed, *measured = views.ask(*(Question(of.path(hpa.namespace) + query) for of in needed))
    pods = [] if isinstance(listed, ApiError) else listed["items"]
    current = scale["spec"].get("replicas", 0)
    _updated_history(views, key, current, check.now).pods = frozenset(pod["metadata"]["uid"] for pod in pods)
    if others := _overlapping_autoscalers(views, key, hpa):
        message = f"pods by selector {selector} are controlled by more than one HPA (e.g. [{' '.join(others[:2])}])"
        check.warn("AmbiguousSelector", message)
        check.set_condition("ScalingActive", "False", "AmbiguousSelector", message)
        return ReplicaProposal(None, "", [], message)
    best: tuple[int, str] | None = None
    statuses: list[Object] = []
    failures: list[ScalingError] = []
    actual = scale["status"].get("replicas", 0)
    workload = Workload(hpa.namespace, selector, pods, current, actual, _tolerance(hpa.spec), check.now)
    for metric in hpa.spec["metrics"]:
        try:
            if metric["type"] in _RESOURCE_METRICS:
                replicas, name, status = _measure_resource(check, metric, workload, measured[0])
            else:
                replicas, name, status = _measure_custom(views, check, metric, workload)
        except ScalingError as error:
            failures.append(error)
            statuses.append({"type": ""})
            continue
        statuses.append(status)
        if best is None or replicas > best[0]:
            best = replicas, name
    problem = ""
    if failures:
        count = f"{len(failures)} invalid out of {len(statuses)}"
        problem = f"invalid metrics ({count}), first error is: {failures[0].summary}"
    if best is None or (failures and best[0] < current):
        message = f"the HPA was unable to compute the replica count: {failures[0].message}"
        check.set_condition("ScalingActive", "False", failures[0].reason, message)
        return ReplicaProposal(None, "", statuses, problem)
    message = f"the HPA was able to successfully calculate a replica count from {best[1]}"
    check.set_condition("ScalingActive", "True", "ValidMetricFound", message)
    return ReplicaProposal(*best, statuses, problem)


def _overlapping_autoscalers(views: Views, key: str, hpa: Autoscaler) -> list[str]:
    """This autoscaler and all others that share pods with it. Empty if no other autoscaler shares a pod."""
    ours = views.memory[key].pods
    overlapping = [
        f"{{{other.name} {other.namespace}}}"
        for other in views[Autoscaler].in_namespace(hpa.namespace)
        if (history := views.memory.get(f"{other.namespace}/{other.name}")) is not None and history.pods & ours
    ]
    return overlapping if len(overlapping) > 1 else []


def _measure_resource(
    check: Evaluation, metric: Object, workload: Workload, measured: Object | ApiError
) -> tuple[int, str, Object]:
    """The number of replicas for one resource metric, the metric's name, and its status. Raises ScalingError."""
    kind = metric["type"]
    source = metric[_SOURCES[kind]]
    target, resource, container = source["target"], source["name"], source.get("container", "")
    percent = None if "averageValue" in target else target["averageUtilization"]
    wanted = MetricTarget(
        resource, percent, 0 if percent is not None else Quantity(target["averageValue"]).milli, container
    )
    what = f"{resource} {'usage' if percent is None else 'utilization'}"
    try:
        usage = _parse_usage(measured, resource, container)
        found = calculate_replicas(workload.pods, usage, wanted, workload.desired, workload.tolerance, workload.now)
    except MetricsError as error:
        where = f"{container} container" if container else f"{resource} resource"
        why = f"failed to get {what}: {error}"
        reason = "FailedGetContainerResourceMetric" if container else "FailedGetResourceMetric"
        check.warn(reason, why)
        raise ScalingError(reason, why, f"failed to get {where} metric value: {why}") from None
    name = f"{resource} resource"
    if percent is not None:
        name = f"{resource} {'container ' if container else ''}resource utilization (percentage of request)"
    status: Object = {"name": resource, "current": _metric_status(resource, found)}
    if container:
        status["container"] = container
    return found.replicas, name, {"type": kind, _SOURCES[kind]: status}


_SOURCES: Final = {
    "Resource": "resource",
    "ContainerResource": "containerResource",
    "Pods": "pods",
    "Object": "object",
    "External": "external",
}


def _parse_usage(measured: Object | ApiError, resource: str, container: str) -> Mapping[str, Usage]:
    unable = f"unable to get metrics for resource {resource}: "
    if isinstance(measured, ApiError):
        why = measured.message
        if isinstance(measured, NotFound):
            why = "the server could not find the requested resource (get pods.metrics.k8s.io)"
        raise MetricsError(f"{unable}unable to fetch metrics from resource metrics API: {why}")
    if not measured["items"]:
        raise MetricsError(f"{unable}no metrics returned from resource metrics API")
    return usage_by_pod(measured["items"], resource, container)


def _metric_status(resource: str, found: MetricRecommendation) -> Object:
    whole = resource == "memory" and found.average % 1000 == 0
    average = Quantity.from_bytes(found.average // 1000) if whole else Quantity.from_milli(found.average)
    percent = {} if found.percent is None else {"averageUtilization": found.percent}
    return {"averageValue": str(average)} | percent


def _tolerance(spec: Object) -> Tolerance:
    behavior = spec.get("behavior") or {}
    down, up = ((behavior.get(way) or {}).get("tolerance") for way in ("scaleDown", "scaleUp"))
    return Tolerance(*(_TOLERANCE if given is None else Quantity(given).milli / 1000 for given in (down, up)))


def _measure_custom(views: Views, check: Evaluation, metric: Object, workload: Workload) -> tuple[int, str, Object]:
    """Like `_measure_resource`, for a custom or external metric."""
    kind = metric["type"]
    source = metric[_SOURCES[kind]]
    try:
        replicas, name, status = replicas_for_metric(views, kind, source, workload)
    except MetricsError as error:
        reason, why = f"FailedGet{kind}Metric", str(error)
        check.warn(reason, why)
        of = f"{source['metric']['name']} external" if kind == "External" else kind.lower()
        raise ScalingError(reason, why, f"failed to get {of} metric value: {why}") from None
    return replicas, name, {"type": kind, _SOURCES[kind]: status}


CONTROLLER = Controller(
    name="horizontal-pod-autoscaling",
    account="horizontal-pod-autoscaler",
    watches=(Watch(HORIZONTAL_POD_AUTOSCALERS, Autoscaler, (Itself(fields=("spec",)),)),),
    writes=(Writes(HORIZONTAL_POD_AUTOSCALERS, ("patch",), "status", ("status",)),),
    reconcile=reconcile,
    extra_rules=(
        {"apiGroups": ["*"], "resources": ["*/scale"], "verbs": ["get", "patch"]},
        {"apiGroups": ["", "metrics.k8s.io"], "resources": ["pods"], "verbs": ["list"]},
        {
            "apiGroups": ["custom.metrics.k8s.io", "external.metrics.k8s.io"],
            "resources": ["*"],
            "verbs": ["get", "list"],
        },
    ),
)
