//! Converts between autoscaling/v1 and v2. The only metric of v1 is CPU utilization. All other fields of v2 are kept in
//! annotations, so that a v1 client can write back what it has read. Source: kubernetes
//! `pkg/apis/autoscaling/v1/conversion.go`.
//!
//! A malformed annotation counts as absent.

use knarr_value::{Map, Value, json, value};

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CURRENT: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const CONVERSION_ANNOTATIONS: [&str; 6] = [
    METRICS,
    BEHAVIOR,
    CURRENT,
    CONDITIONS,
    "autoscaling.alpha.kubernetes.io/scale-down-tolerance",
    "autoscaling.alpha.kubernetes.io/scale-up-tolerance",
];
/// Default target for CPU utilization, in percent of the request.
const CPU_DEFAULT: i64 = 80;

#[derive(Clone, Copy, PartialEq)]
enum FieldType {
    Text,
    Number,
    Quantity,
    Struct,
}

/// A metric field: its v1 name, its v2 path, its type, and whether v1 always writes it.
type FieldMapping = (&'static str, &'static [&'static str], FieldType, bool);
/// A metric source: its type, its field name, and its field mappings for the spec and for the status.
type MetricSource = (&'static str, &'static str, &'static [FieldMapping], &'static [FieldMapping]);

use FieldType::{Number, Quantity, Struct, Text};

const SOURCES: [MetricSource; 5] = [
    (
        "Object",
        "object",
        &[
            ("target", &["describedObject"], Struct, true),
            ("metricName", &["metric", "name"], Text, true),
            ("targetValue", &["target", "value"], Quantity, true),
            ("selector", &["metric", "selector"], Struct, false),
            ("averageValue", &["target", "averageValue"], Quantity, false),
        ],
        &[
            ("target", &["describedObject"], Struct, true),
            ("metricName", &["metric", "name"], Text, true),
            ("currentValue", &["current", "value"], Quantity, true),
            ("selector", &["metric", "selector"], Struct, false),
            ("averageValue", &["current", "averageValue"], Quantity, false),
        ],
    ),
    (
        "Pods",
        "pods",
        &[
            ("metricName", &["metric", "name"], Text, true),
            ("targetAverageValue", &["target", "averageValue"], Quantity, true),
            ("selector", &["metric", "selector"], Struct, false),
        ],
        &[
            ("metricName", &["metric", "name"], Text, true),
            ("currentAverageValue", &["current", "averageValue"], Quantity, true),
            ("selector", &["metric", "selector"], Struct, false),
        ],
    ),
    (
        "Resource",
        "resource",
        &[
            ("name", &["name"], Text, true),
            ("targetAverageUtilization", &["target", "averageUtilization"], Number, false),
            ("targetAverageValue", &["target", "averageValue"], Quantity, false),
        ],
        &[
            ("name", &["name"], Text, true),
            ("currentAverageUtilization", &["current", "averageUtilization"], Number, false),
            ("currentAverageValue", &["current", "averageValue"], Quantity, true),
        ],
    ),
    (
        "ContainerResource",
        "containerResource",
        &[
            ("name", &["name"], Text, true),
            ("targetAverageUtilization", &["target", "averageUtilization"], Number, false),
            ("targetAverageValue", &["target", "averageValue"], Quantity, false),
            ("container", &["container"], Text, true),
        ],
        &[
            ("name", &["name"], Text, true),
            ("currentAverageUtilization", &["current", "averageUtilization"], Number, false),
            ("currentAverageValue", &["current", "averageValue"], Quantity, true),
            ("container", &["container"], Text, true),
        ],
    ),
    (
        "External",
        "external",
        &[
            ("metricName", &["metric", "name"], Text, true),
            ("metricSelector", &["metric", "selector"], Struct, false),
            ("targetValue", &["target", "value"], Quantity, false),
            ("targetAverageValue", &["target", "averageValue"], Quantity, false),
        ],
        &[
            ("metricName", &["metric", "name"], Text, true),
            ("metricSelector", &["metric", "selector"], Struct, false),
            ("currentValue", &["current", "value"], Quantity, true),
            ("currentAverageValue", &["current", "averageValue"], Quantity, false),
        ],
    ),
];

/// Normalizes a v1 object by a round trip through v2. The annotations that hold status fields are copied from `old`,
/// because an update may not change the status.
pub fn normalize_via_v2(hpa: &mut Value, old: Option<&Value>) {
    normalize_keeping_annotations(hpa, old, [CURRENT, CONDITIONS]);
}

/// Normalizes a v1 object on a status update.
pub fn normalize_status_via_v2(hpa: &mut Value, old: Option<&Value>) {
    normalize_keeping_annotations(hpa, old, [METRICS, BEHAVIOR]);
}

fn normalize_keeping_annotations(hpa: &mut Value, old: Option<&Value>, v2_annotations: [&str; 2]) {
    for name in v2_annotations {
        let place = ["metadata", "annotations", name];
        match old.and_then(|old| old.path(&place)).cloned() {
            Some(kept) => hpa.set_path(&place, kept),
            None => drop(hpa.remove_path(&place)),
        }
    }
    to_v2(hpa);
    if let Some(spec) = hpa.get_mut("spec") {
        default_behavior(spec);
    }
    to_v1(hpa);
}

/// Fills in the defaults of a v2 spec's `behavior`, if it has one.
pub fn default_behavior(spec: &mut Value) {
    let Some(behavior) = spec.get_mut("behavior").filter(|behavior| !behavior.is_null()) else { return };
    let policy = |kind: &str, value: i64| value!({"type": kind, "value": value, "periodSeconds": 15});
    let everything = policy("Percent", 100);
    for (way, window, policies) in [
        ("scaleUp", Value::Int(0), vec![policy("Pods", 4), everything.clone()]),
        ("scaleDown", Value::Null, vec![everything]),
    ] {
        let rules = get_or_insert_map(behavior, way);
        for (name, value) in
            [("stabilizationWindowSeconds", window), ("selectPolicy", "Max".into()), ("policies", policies.into())]
        {
            if rules.get(name).is_none_or(Value::is_null) && !value.is_null() {
                rules.insert(name, value);
            }
        }
    }
}

pub fn to_v2(hpa: &mut Value) {
    let mut v2_annotations = take_annotations(hpa);
    let mut parsed = |name: &str| {
        let text = v2_annotations.remove(name)?;
        Some(json::parse(text.as_str()?.as_bytes()).ok()?.value)
    };
    let spec = get_or_insert_map(hpa, "spec");
    let mut metrics: Vec<Value> = parsed(METRICS).and_then(|found| metrics_to_v2(&found, false)).unwrap_or_default();
    if let Some(percent) = spec.remove("targetCPUUtilizationPercentage").filter(|percent| !percent.is_null()) {
        metrics.push(cpu_metric(&percent));
    }
    if metrics.is_empty() {
        metrics.push(cpu_metric(&Value::Int(CPU_DEFAULT)));
    }
    spec.insert("metrics", metrics);
    if let Some(behavior) = parsed(BEHAVIOR).as_ref().and_then(behavior_from_go) {
        spec.insert("behavior", behavior);
    }
    let status = get_or_insert_map(hpa, "status");
    let mut current = match status.remove("currentCPUUtilizationPercentage") {
        None | Some(Value::Null) => Vec::new(),
        Some(percent) => vec![value!({
            "type": "Resource",
            "resource": {"name": "cpu", "current": {"averageUtilization": (percent)}},
        })],
    };
    if let Some(found) = parsed(CURRENT).and_then(|found| metrics_to_v2(&found, true)) {
        current = found;
    }
    status.insert("currentMetrics", if current.is_empty() { Value::Null } else { Value::List(current) });
    if status.get("currentReplicas") == Some(&Value::Int(0)) {
        status.remove("currentReplicas");
    }
    if let Some(conditions) = parsed(CONDITIONS).filter(is_condition_list) {
        status.insert("conditions", conditions);
    }
}

pub fn to_v1(hpa: &mut Value) {
    let mut v2_annotations = take_annotations(hpa);
    v2_annotations.clear();
    let mut annotate = |name: &str, value: Value| drop(v2_annotations.insert(name, value.to_string()));
    let spec = get_or_insert_map(hpa, "spec");
    let metrics = into_list(spec.remove("metrics"));
    let utilization = |metric: &Value, of: &str| {
        let of_cpu = metric.str_at(&["type"]) == "Resource" && metric.str_at(&["resource", "name"]) == "cpu";
        metric.path(&["resource", of, "averageUtilization"]).filter(|percent| of_cpu && !percent.is_null()).cloned()
    };
    if let Some(percent) = metrics.iter().find_map(|metric| utilization(metric, "target")) {
        spec.insert("targetCPUUtilizationPercentage", percent);
    }
    let others: Vec<Value> = metrics
        .iter()
        .filter(|metric| utilization(metric, "target").is_none())
        .map(|one| metric_to_v1(one, false))
        .collect();
    if !others.is_empty() {
        annotate(METRICS, Value::List(others));
    }
    if let Some(behavior) = spec.remove("behavior").filter(|behavior| !behavior.is_null()) {
        annotate(BEHAVIOR, behavior_to_go(&behavior));
    }
    let status = get_or_insert_map(hpa, "status");
    let current = into_list(status.remove("currentMetrics"));
    if let Some(percent) = current.iter().rev().find_map(|metric| utilization(metric, "current")) {
        status.insert("currentCPUUtilizationPercentage", percent);
    }
    if !current.is_empty() {
        annotate(CURRENT, current.iter().map(|one| metric_to_v1(one, true)).collect());
    }
    let conditions = into_list(status.remove("conditions"));
    if !conditions.is_empty() {
        annotate(CONDITIONS, Value::List(conditions));
    }
    for count in ["currentReplicas", "desiredReplicas"] {
        if status.get(count).is_none() {
            status.insert(count, 0);
        }
    }
    status.sort_by_key(|name| {
        let order = ["observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas"];
        order.iter().position(|known| *known == name).unwrap_or(order.len())
    });
    if !v2_annotations.is_empty() {
        let annotations = get_or_insert_map(hpa.make_map().entry("metadata"), "annotations");
        for (name, text) in v2_annotations {
            annotations.insert(name, text);
        }
        annotations.sort_keys();
    }
}

/// Removes and returns the annotations that represent v2 fields.
fn take_annotations(hpa: &mut Value) -> Map {
    let mut v2_annotations = Map::new();
    let Some(annotations) = hpa.path_mut(&["metadata", "annotations"]).and_then(Value::as_map_mut) else {
        return v2_annotations;
    };
    for name in CONVERSION_ANNOTATIONS {
        if let Some(text) = annotations.remove(name) {
            v2_annotations.insert(name, text);
        }
    }
    if annotations.is_empty() {
        hpa.remove_path(&["metadata", "annotations"]);
    }
    v2_annotations
}

/// Returns the map in a field, creating it if it is missing.
fn get_or_insert_map<'v>(value: &'v mut Value, name: &str) -> &'v mut Map {
    value.make_map().entry(name).make_map()
}

fn into_list(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::List(items)) => items,
        _ => Vec::new(),
    }
}

fn cpu_metric(percent: &Value) -> Value {
    let target = value!({"type": "Utilization", "averageUtilization": (percent.clone())});
    value!({"type": "Resource", "resource": {"name": "cpu", "target": (target)}})
}

/// Converts the metrics of a v1 annotation. Returns None if they are malformed.
fn metrics_to_v2(found: &Value, status: bool) -> Option<Vec<Value>> {
    found.as_list()?.iter().map(|metric| metric_to_v2(metric, status)).collect()
}

fn metric_to_v2(metric: &Value, status: bool) -> Option<Value> {
    metric.as_map()?;
    let mut converted = value!({"type": (metric.get("type")?.as_str()?)});
    for (_, name, spec, state) in SOURCES {
        let Some(source) = metric.get(name).filter(|source| !source.is_null()) else { continue };
        source.as_map()?;
        let mut out = Value::Map(Map::new());
        for (old, way, field_type, _) in if status { state } else { spec } {
            let Some(value) = source.get(old).filter(|value| !value.is_null()) else { continue };
            out.set_path(way, canonicalize_as(value, *field_type)?);
        }
        if !status {
            out.set_path(&["target", "type"], target_type(name, &out));
            // In v1, an object metric always has a targetValue. If the metric also has an averageValue, a zero
            // targetValue means "not set".
            if name == "object"
                && out.str_at(&["target", "type"]) == "AverageValue"
                && out.str_at(&["target", "value"]) == "0"
            {
                out.remove_path(&["target", "value"]);
            }
        }
        converted.set_path(&[name], out);
    }
    Some(converted)
}

/// Infers a metric's target type, which v1 lacks, from the fields that are set.
fn target_type(source: &str, out: &Value) -> &'static str {
    let given = |name: &str| out.path(&["target", name]).is_some();
    match source {
        "object" if !given("averageValue") => "Value",
        "external" if given("value") => "Value",
        "resource" | "containerResource" if given("averageUtilization") => "Utilization",
        _ => "AverageValue",
    }
}

/// Returns the canonical value if it has the expected type.
fn canonicalize_as(value: &Value, field_type: FieldType) -> Option<Value> {
    match (field_type, value) {
        (Text, Value::Str(_)) | (Number, Value::Int(_)) | (Struct, Value::Map(_)) => Some(value.clone()),
        (Quantity, Value::Str(text)) => knarr_value::quantity::canonicalize(text).ok().map(Value::Str),
        (Quantity, Value::Int(number)) => Some(number.to_string().into()),
        _ => None,
    }
}

fn metric_to_v1(metric: &Value, status: bool) -> Value {
    let mut converted = value!({"type": (metric.str_at(&["type"]))});
    for (_, name, spec, state) in SOURCES {
        let Some(source) = metric.get(name).filter(|source| !source.is_null()) else { continue };
        let mut out = Map::new();
        for (old, way, field_type, always) in if status { state } else { spec } {
            match source.path(way).filter(|value| !value.is_null()) {
                Some(value) => drop(out.insert(*old, value.clone())),
                None if *always => drop(out.insert(*old, if *field_type == Quantity { "0" } else { "" })),
                None => {}
            }
        }
        converted.set_path(&[name], out);
    }
    converted
}

/// Converts `behavior` to the JSON of Go's internal struct: capitalized names, and every field present.
fn behavior_to_go(behavior: &Value) -> Value {
    let policy = |policy: &Value| {
        let number = |name: &str| policy.get(name).cloned().unwrap_or(Value::Int(0));
        value!({
            "Type": (policy.str_at(&["type"])),
            "Value": (number("value")),
            "PeriodSeconds": (number("periodSeconds")),
        })
    };
    let rules = |name: &str| match behavior.get(name) {
        None | Some(Value::Null) => Value::Null,
        Some(rules) => {
            let field = |name: &str| rules.get(name).cloned().unwrap_or(Value::Null);
            let policies = rules.get("policies").and_then(Value::as_list);
            value!({
                "StabilizationWindowSeconds": (field("stabilizationWindowSeconds")),
                "SelectPolicy": (field("selectPolicy")),
                "Policies": (policies.map_or(Value::Null, |policies| policies.iter().map(policy).collect())),
                "Tolerance": (field("tolerance")),
            })
        }
    };
    value!({"ScaleUp": (rules("scaleUp")), "ScaleDown": (rules("scaleDown"))})
}

fn behavior_from_go(found: &Value) -> Option<Value> {
    let get = |map: &Value, name: &str| map.get(name).filter(|value| !value.is_null()).cloned();
    let mut behavior = Map::new();
    for (go, name) in [("ScaleUp", "scaleUp"), ("ScaleDown", "scaleDown")] {
        let Some(given) = get(found, go) else { continue };
        given.as_map()?;
        let mut rules = Map::new();
        let fields = [
            ("SelectPolicy", "selectPolicy", Text),
            ("StabilizationWindowSeconds", "stabilizationWindowSeconds", Number),
            ("Tolerance", "tolerance", Quantity),
        ];
        for (go, name, field_type) in fields {
            if let Some(value) = get(&given, go) {
                rules.insert(name, canonicalize_as(&value, field_type)?);
            }
        }
        if let Some(policies) = get(&given, "Policies") {
            let policy = |policy: &Value| {
                let kind = canonicalize_as(&get(policy, "Type")?, Text)?;
                let value = canonicalize_as(&get(policy, "Value")?, Number)?;
                let period = canonicalize_as(&get(policy, "PeriodSeconds")?, Number)?;
                Some(value!({"type": (kind), "value": (value), "periodSeconds": (period)}))
            };
            rules.insert("policies", policies.as_list()?.iter().map(policy).collect::<Option<Vec<_>>>()?);
        }
        behavior.insert(name, rules);
    }
    (!behavior.is_empty()).then_some(Value::Map(behavior))
}

fn is_condition_list(found: &Value) -> bool {
    let fields = ["type", "status", "lastTransitionTime", "reason", "message"];
    let texts = |condition: &Value| {
        let known = |(name, value): (&knarr_value::Str, &Value)| {
            fields.contains(&name.as_str()) && (value.is_null() || value.as_str().is_some())
        };
        condition.as_map().is_some_and(|map| map.iter().all(known))
    };
    found.as_list().is_some_and(|items| items.iter().all(texts))
}
