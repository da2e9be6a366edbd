//! Table cells of HorizontalPodAutoscaler.

use knarr_schema::table::Row;
use knarr_value::Value;

/// The maximum number of metrics that a cell lists before `+ N more...`.
const METRICS_SHOWN_MAX: usize = 2;
const UNKNOWN: &str = "<unknown>";

pub fn reference_cell(row: &Row<'_>) -> Value {
    let part = |name| row.object.str_at(&["spec", "scaleTargetRef", name]);
    format!("{}/{}", part("kind"), part("name")).into()
}

/// Shows the current and target value of each metric, such as `cpu: 12%/80%`.
pub fn metrics_cell(row: &Row<'_>) -> Value {
    let (specs, statuses) =
        (row.object.list_at(&["spec", "metrics"]), row.object.list_at(&["status", "currentMetrics"]));
    if specs.is_empty() {
        return "<none>".into();
    }
    let shown: Vec<String> = specs
        .iter()
        .enumerate()
        .take(METRICS_SHOWN_MAX)
        .map(|(n, spec)| format_metric(spec, statuses.get(n).unwrap_or(&Value::Null)))
        .collect();
    let text = shown.join(", ");
    match specs.len() {
        count if count > METRICS_SHOWN_MAX => format!("{text} + {} more...", count - METRICS_SHOWN_MAX).into(),
        _ => text.into(),
    }
}

fn format_metric(spec: &Value, status: &Value) -> String {
    let (field, of_resource) = match spec.str_at(&["type"]) {
        "External" => ("external", false),
        "Pods" => ("pods", false),
        "Object" => ("object", false),
        "Resource" => ("resource", true),
        "ContainerResource" => ("containerResource", true),
        _ => return "<unknown type>".into(),
    };
    let target = |name: &str| spec.path(&[field, "target", name]).filter(|value| !value.is_null());
    let current = |name: &str| status.path(&[field, "current", name]).filter(|value| !value.is_null());
    let format_value = |value: Option<&Value>, missing: &str| match value {
        Some(Value::Str(text)) => text.to_string(),
        Some(other) => other.to_string(),
        None => missing.to_owned(),
    };
    // If a metric has a status but lacks this value, show 0, as Kubernetes does.
    let zero = if status.get(field).is_none_or(Value::is_null) { UNKNOWN } else { "0" };
    let average = target("averageValue");
    if of_resource {
        let name = spec.str_at(&[field, "name"]);
        if average.is_some() {
            return format!("{name}: {}/{}", format_value(current("averageValue"), zero), format_value(average, "0"));
        }
        let percent = |value: Option<&Value>, missing: &str| match value {
            Some(value) => format!("{value}%"),
            None => missing.to_owned(),
        };
        let (now, wanted) = (current("averageUtilization"), target("averageUtilization"));
        return format!("{name}: {}/{}", percent(now, UNKNOWN), percent(wanted, "<auto>"));
    }
    match (field, average) {
        ("pods", _) => format!("{}/{}", format_value(current("averageValue"), zero), format_value(average, "0")),
        (_, Some(_)) => {
            format!("{}/{} (avg)", format_value(current("averageValue"), UNKNOWN), format_value(average, "0"))
        }
        (_, None) => format!("{}/{}", format_value(current("value"), zero), format_value(target("value"), "0")),
    }
}
