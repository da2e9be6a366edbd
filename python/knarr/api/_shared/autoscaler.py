"""HorizontalPodAutoscalerSpec of autoscaling/v2: the scale target, metrics and scaling behavior."""

from knarr.api._shared.shorthands import fail_at, if_present, non_negative
from knarr.declare import AGE, NAME, Column, TypeRules, native_default, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    between,
    first,
    is_set,
    is_value,
    meta_update,
    native,
    not_,
    one_of,
    one_of_pointer,
    over,
    quantity,
    required,
    some,
    text,
    when,
)

_PERIOD_MAX = 1800  # the longest period of a scaling policy, in seconds
_WINDOW_MAX = 3600  # the longest stabilization window, in seconds
_CPU = {
    "type": "Resource",
    "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}},
}


def _name_rule(detail: str) -> Node:
    return first(required(detail), text("pathSegment"))


_REFERENCE = (at("kind", _name_rule("")), at("name", _name_rule("")))

_TARGET = TypeRules(
    "MetricTarget",
    rules=(
        at("type", required("must specify a metric target type")),
        at(
            "type",
            one_of(
                "Utilization", "Value", "AverageValue", invalid="must be either Utilization, Value, or AverageValue"
            ),
        ),
        at("value", native("positiveQuantity")),
        at("averageValue", native("positiveQuantity")),
        at("averageUtilization", between(1)),
    ),
)

_NO_TARGET_VALUE = not_(any_of(is_set("target.value", pointer=True), is_set("target.averageValue", pointer=True)))
_METRIC = (at("metric.name", _name_rule("must specify a metric name")), at("target", apply("MetricTarget")))
_RESOURCE = (
    at("target", apply("MetricTarget")),
    when(
        not_(any_of(is_set("target.averageUtilization", pointer=True), is_set("target.averageValue", pointer=True))),
        fail_at("target.averageUtilization", "required", "must set either a target raw value or a target utilization"),
    ),
    when(
        all_of(is_set("target.averageUtilization", pointer=True), is_set("target.averageValue", pointer=True)),
        fail_at("target.averageValue", "forbidden", "may not set both a target raw value and a target utilization"),
    ),
)
_SOURCES: dict[str, tuple[Node, ...]] = {
    "object": (
        at("describedObject", *_REFERENCE, at("apiVersion", native("groupVersion"))),
        *_METRIC,
        when(
            _NO_TARGET_VALUE,
            fail_at("target.averageValue", "required", "must set either a target value or averageValue"),
        ),
    ),
    "external": (
        *_METRIC,
        when(
            _NO_TARGET_VALUE,
            fail_at("target.averageValue", "required", "must set either a target value for metric or a per-pod target"),
        ),
        when(
            all_of(is_set("target.value", pointer=True), is_set("target.averageValue", pointer=True)),
            fail_at("target.value", "forbidden", "may not set both a target value for metric and a per-pod target"),
        ),
    ),
    "pods": (
        *_METRIC,
        at("target.averageValue", required("must specify a positive target averageValue", pointer=True)),
    ),
    "resource": (at("name", required("must specify a resource name")), *_RESOURCE),
    "containerResource": (
        at("name", first(required("must specify a resource name"), native("containerResource"))),
        at("container", first(required("must specify a container"), text("dns1123Label"))),
        *_RESOURCE,
    ),
}


def _metric_source_rule() -> Node:
    """Return a rule that validates the first metric source that is set, even if `type` names another source."""
    rules: tuple[Node, ...] = ()
    for name, source_rules in reversed(_SOURCES.items()):
        rules = (when(is_set(name, pointer=True), at(name, *source_rules), otherwise=rules),)
    return rules[0]


_SCALING = TypeRules(
    "HPAScalingRules",
    rules=(
        at(
            "stabilizationWindowSeconds",
            between(0, detail="must be greater than or equal to zero"),
            between(high=_WINDOW_MAX),
        ),
        at("selectPolicy", one_of_pointer("Disabled", "Max", "Min")),
        at("policies", required("must specify at least one Policy")),
        at(
            "policies[*]",
            at("type", one_of("Percent", "Pods")),
            at("value", between(1, zero=True, detail="must be greater than zero")),
            at("periodSeconds", between(1, zero=True, detail="must be greater than zero"), between(high=_PERIOD_MAX)),
        ),
        at("tolerance", quantity()),
    ),
)

AUTOSCALER_SPEC = TypeRules(
    "HorizontalPodAutoscalerSpec",
    type="io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerSpec",
    defaults=(
        set_to("minReplicas", 1),
        set_to("metrics", [_CPU], zero=True),
        native_default("autoscalerBehavior"),
    ),
    rules=(
        when(
            over("minReplicas", "$.maxReplicas"),
            fail_at("maxReplicas", "invalid", "must be greater than or equal to `minReplicas`"),
        ),
        at("scaleTargetRef", *_REFERENCE),
        native("autoscalerTarget"),
        at(
            "metrics[*]",
            at("type", required("must specify a metric source type")),
            at("type", one_of("ContainerResource", "External", "Object", "Pods", "Resource")),
            _metric_source_rule(),
            native("autoscalerMetric"),
        ),
        when(
            all_of(is_value("minReplicas", 0), not_(some("metrics", "type", "Object", "External"))),
            fail_at(
                "metrics",
                "forbidden",
                "must specify at least one Object or External metric to support scaling to zero replicas",
            ),
        ),
        if_present("behavior.scaleUp", apply("HPAScalingRules")),
        if_present("behavior.scaleDown", apply("HPAScalingRules")),
        at("minReplicas", between(0)),
        at("maxReplicas", first(required(number=True), between(1, detail="must be greater than or equal to 1"))),
    ),
    uses=(_TARGET, _SCALING),
)

AUTOSCALER_STATUS = (
    meta_update(),
    *non_negative("status.conditions[*].observedGeneration", "status.currentReplicas", "status.desiredReplicas"),
)

AUTOSCALER_COLUMNS = (
    NAME,
    Column("Reference", of="spec.scaleTargetRef", cell="autoscaler.reference"),
    Column("Targets", "What the metrics are, and what they should be.", cell="autoscaler.metrics"),
    Column("MinPods", path="spec.minReplicas", default="<unset>"),
    Column("MaxPods", path="spec.maxReplicas", cell="integer"),
    Column("Replicas", path="status.currentReplicas", cell="integer"),
    AGE,
)
