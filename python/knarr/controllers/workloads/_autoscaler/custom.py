"""Metrics of the types Pods, Object and External, which adapters serve as aggregated APIs.

Source: kubernetes `pkg/controller/podautoscaler/{replica_calculator.go,metrics/client.go}`, metrics `pkg/client`.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import quote, urlencode

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.codec import Quantity
from knarr.controllers._discovery import find_resource
from knarr.controllers.runtime.declare import Question, Views
from knarr.controllers.workloads._autoscaler.replicas import (
    MetricsError,
    MetricTarget,
    Tolerance,
    Usage,
    calculate_replicas,
)
from knarr.kits.objects import is_ready
from knarr.values import selector_text

_CUSTOM: Final = "custom.metrics.k8s.io"
_CUSTOM_VERSIONS: Final = ("v1beta2", "v1beta1")
_EXTERNAL: Final = "external.metrics.k8s.io"
_FETCH_FAILED: Final = "unable to fetch metrics from custom metrics API: "


@dataclass(frozen=True, slots=True)
class Workload:
    """The target of an autoscaler."""

    namespace: str
    selector: str
    pods: Sequence[Object]
    desired: int  # spec.replicas
    actual: int  # status.replicas
    tolerance: Tolerance
    now: datetime


def replicas_for_metric(views: Views, kind: str, source: Object, workload: Workload) -> tuple[int, str, Object]:
    """The number of replicas for one metric, the metric's name, and the status of its source. Raises MetricsError."""
    replicas, name, current = _MEASURES[kind](views, source, workload)
    status = {key: source[key] for key in ("describedObject", "metric") if key in source}
    return replicas, name, status | {"current": current}


def _measure_pods(views: Views, source: Object, workload: Workload) -> tuple[int, str, Object]:
    name = source["metric"]["name"]
    try:
        values = _fetch_custom_values(views, workload.namespace, "pods/*", source["metric"], workload.selector)
        if not values:
            raise MetricsError("no metrics returned from custom metrics API")
    except MetricsError as error:
        raise MetricsError(f"unable to get metric {name}: {error}") from None
    usage = {pod: Usage(value, workload.now, timedelta()) for pod, value in values}
    wanted = MetricTarget("", average=Quantity(source["target"]["averageValue"]).milli)
    found = calculate_replicas(workload.pods, usage, wanted, workload.desired, workload.tolerance, workload.now)
    return found.replicas, f"pods metric {name}", {"averageValue": str(Quantity.from_milli(found.average))}


def _measure_object(views: Views, source: Object, workload: Workload) -> tuple[int, str, Object]:
    metric, about, target = source["metric"], source["describedObject"], source["target"]
    name, per_pod = metric["name"], target["type"] == "AverageValue"
    if target["type"] not in ("Value", "AverageValue") or ("averageValue" if per_pod else "value") not in target:
        raise MetricsError("invalid object metric source: neither a value target nor an average value target was set")
    try:
        values = _fetch_custom_values(views, workload.namespace, _object_path(views, about), metric)
        if len(values) != 1:
            count = f"the custom metrics API server returned {len(values)} results when we asked for exactly one"
            raise MetricsError(_FETCH_FAILED + count)
    except MetricsError as error:
        why = f"unable to get metric {name} on {about['kind']} {workload.namespace}/{about['name']}: {error}"
        raise MetricsError(why) from None
    if per_pod:
        return _replicas_for_average(values[0][1], source, workload)
    return _replicas_for_value(values[0][1], target, workload, f"{about['kind']} metric {name}")


def _object_path(views: Views, about: Object) -> str:
    """The part of the path that names an object. A Namespace always means the autoscaler's own namespace."""
    if about["kind"] == "Namespace" and not about.get("apiVersion", "").rpartition("/")[0]:
        return "metrics"
    resource = find_resource(views, about)
    if resource is None:
        raise MetricsError(
            f'{_FETCH_FAILED}unable to map kind {about["kind"]} to resource: no matches for kind "{about["kind"]}"'
        )
    return f"{resource.group_resource}/{quote(about['name'], safe='')}"


def _measure_external(views: Views, source: Object, workload: Workload) -> tuple[int, str, Object]:
    metric, namespace = source["metric"], workload.namespace
    path = f"/apis/{_EXTERNAL}/v1beta1/namespaces/{namespace}/{quote(metric['name'], safe='')}"
    (response,) = views.ask(Question(path + _query_string(labelSelector=_metric_selector_text(metric))))
    try:
        values = _parse_metric_values(response, "external", f"{metric['name']}.{_EXTERNAL}")
        if not values:
            raise MetricsError("no metrics returned from external metrics API")
    except MetricsError as error:
        which = f"{namespace}/{metric['name']}/{_format_selector(metric.get('selector'))}"
        raise MetricsError(f"unable to get external metric {which}: {error}") from None
    total = sum(value for _, value in values)
    if "averageValue" in source["target"]:
        return _replicas_for_average(total, source, workload)
    return _replicas_for_value(total, source["target"], workload, _describe_external_metric(metric))


_MEASURES: Final[dict[str, Callable[[Views, Object, Workload], tuple[int, str, Object]]]] = {
    "Pods": _measure_pods,
    "Object": _measure_object,
    "External": _measure_external,
}


def _replicas_for_value(value: int, target: Object, workload: Workload, name: str) -> tuple[int, str, Object]:
    """The replicas for a Value target: the number of ready pods times the ratio of the value to the target."""
    ratio = value / Quantity(target["value"]).milli
    if not workload.desired:
        replicas = math.ceil(ratio)
    elif workload.tolerance.covers(ratio):
        replicas = workload.desired
    elif not workload.pods:
        raise MetricsError(
            "unable to calculate ready pods: no pods returned by selector while calculating replica count"
        )
    else:
        replicas = math.ceil(ratio * sum(_is_ready(pod) for pod in workload.pods))
    return replicas, name, {"value": str(Quantity.from_milli(value))}


def _replicas_for_average(value: int, source: Object, workload: Workload) -> tuple[int, str, Object]:
    """The replicas for an AverageValue target: the value divided by the target, rounded up."""
    target, actual = Quantity(source["target"]["averageValue"]).milli, workload.actual
    replicas = actual if actual and workload.tolerance.covers(value / (target * actual)) else -(-value // target)
    average = Quantity.from_milli(-(-value // max(actual, 1)))
    return replicas, _describe_external_metric(source["metric"]), {"averageValue": str(average)}


def _is_ready(pod: Object) -> bool:
    return pod["status"].get("phase") == "Running" and is_ready(pod)


def _fetch_custom_values(
    views: Views, namespace: str, subject: str, metric: Object, selector: str = ""
) -> list[tuple[str, int]]:
    """Read a custom metric from the adapter's preferred API version."""
    (group,) = views.ask(Question(f"/apis/{_CUSTOM}"))
    if isinstance(group, ApiError):
        missing = f"no custom metrics API ({_CUSTOM}) registered"
        raise MetricsError(_FETCH_FAILED + (missing if isinstance(group, NotFound) else group.message))
    version = next((each["version"] for each in group["versions"] if each["version"] in _CUSTOM_VERSIONS), None)
    if version is None:
        raise MetricsError(_FETCH_FAILED + "no known available metric versions found")
    path = f"/apis/{_CUSTOM}/{version}/namespaces/{namespace}/{subject}/{quote(metric['name'], safe='')}"
    query = _query_string(labelSelector=selector, metricLabelSelector=_metric_selector_text(metric))
    (response,) = views.ask(Question(path + query))
    return _parse_metric_values(response, "custom", f"{subject.partition('/')[0]}.{_CUSTOM}")


def _metric_selector_text(metric: Object) -> str:
    """The metric's selector as text. The selector may be invalid, because the API does not validate it."""
    try:
        return selector_text(metric.get("selector"))
    except KeyError as error:
        raise MetricsError(f"the selector of the metric {metric['name']} is invalid: {error}") from None


def _query_string(**parameters: str) -> str:
    query = urlencode({name: value for name, value in parameters.items() if value}, quote_via=quote)
    return query and f"?{query}"


def _parse_metric_values(response: Object | ApiError, api: str, resource: str) -> list[tuple[str, int]]:
    """The name of each item's object, and its value in thousandths."""
    unable = f"unable to fetch metrics from {api} metrics API: "
    if isinstance(response, NotFound) and response.message.startswith("404 page not found"):  # not from an adapter
        raise MetricsError(f"{unable}the server could not find the requested resource (get {resource})")
    if isinstance(response, ApiError):
        raise MetricsError(unable + response.message)
    try:
        items = response.get("items") or ()
        return [
            ((each.get("describedObject") or {}).get("name", ""), Quantity(str(each["value"])).milli) for each in items
        ]
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise MetricsError(f"{unable}malformed response: {error!r}") from None


def _describe_external_metric(metric: Object) -> str:
    return f"external metric {metric['name']}({_format_selector(metric.get('selector'))})"


def _format_selector(selector: Object | None) -> str:
    """A LabelSelector as Go prints it."""
    if selector is None:
        return "nil"
    labels = "".join(f"{key}: {value}," for key, value in sorted((selector.get("matchLabels") or {}).items()))
    return (
        f"&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{}},}}"
    )
