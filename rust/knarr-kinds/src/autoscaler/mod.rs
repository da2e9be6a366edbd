//! HorizontalPodAutoscaler: validation of metrics, and conversion between v1 and v2.

mod cells;
mod versions;

use knarr_schema::library::{Conversion, Rule};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives};
use knarr_value::{Quantity, Value};

use crate::pod::validate_container_resource_name;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("autoscalerMetric", Rule::Plain(validate_metric_spec)),
        ("autoscalerTarget", Rule::Plain(validate_scale_target)),
        ("containerResource", Rule::Plain(validate_metric_resource_name)),
        ("groupVersion", Rule::Plain(validate_group_version)),
        ("positiveQuantity", Rule::Plain(validate_positive_quantity)),
    ],
    defaults: &[("autoscalerBehavior", versions::default_behavior)],
    steps: &[
        ("autoscalerV2", |hpa, _| versions::to_v2(hpa)),
        ("autoscalerAsRead", versions::normalize_via_v2),
        ("autoscalerStatusAsRead", versions::normalize_status_via_v2),
    ],
    cells: &[("autoscaler.reference", cells::reference_cell), ("autoscaler.metrics", cells::metrics_cell)],
    conversions: &[("autoscalerV1", Conversion { to_stored: versions::to_v2, from_stored: versions::to_v1 })],
    ..Natives::NONE
};

/// The types of a metric, each with the field that describes it, in the order in which Kubernetes checks them.
const METRIC_SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

/// Checks that a metric sets only the source field that matches its type.
fn validate_metric_spec(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let given: Vec<&str> =
        METRIC_SOURCES.iter().map(|(_, field)| *field).filter(|field| !scope.get(field).is_null()).collect();
    let expected = METRIC_SOURCES.iter().find(|(kind, _)| *kind == scope.text("type")).map(|(_, field)| *field);
    if let Some(expected) = expected.filter(|expected| !given.contains(expected)) {
        let detail = "must populate information for the given metric source";
        errors.push(FieldError::required(scope.path.child(expected), detail));
    }
    if given.len() != 1 {
        for field in given.into_iter().filter(|field| Some(*field) != expected) {
            errors.push(FieldError::forbidden(scope.path.child(field), "must populate the given metric source only"));
        }
    }
}

/// Checks that the scale target has an API group. A ReplicationController is exempt. So is an update that keeps the
/// target's apiVersion and kind.
fn validate_scale_target(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (reference, path) = (scope.get("scaleTargetRef"), scope.path.field("scaleTargetRef"));
    let field = |name: &str, of: &Value| of.str_at(&[name]).to_owned();
    let old = scope.old.and_then(|old| old.get("scaleTargetRef"));
    if old.is_some_and(|old| ["apiVersion", "kind"].iter().all(|name| field(name, old) == field(name, reference))) {
        return;
    }
    let version = reference.str_at(&["apiVersion"]);
    let group = version.split_once('/').map_or("", |(group, _)| group);
    let why = match version.matches('/').count() {
        0 | 1 if !group.is_empty() || reference.str_at(&["kind"]) == "ReplicationController" => return,
        0 | 1 => "apiVersion must specify API group".to_owned(),
        _ => format!("unexpected GroupVersion string: {version}"),
    };
    errors.push(FieldError::invalid(path.child("apiVersion"), version, why));
}

/// Checks that the value is `group/version` or `version`.
fn validate_group_version(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let version = scope.value.as_str().unwrap_or("");
    if version.matches('/').count() > 1 {
        let why = format!("unexpected GroupVersion string: {version}");
        errors.push(FieldError::invalid(scope.path.text(), version, why));
    }
}

fn validate_metric_resource_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_container_resource_name(scope.value.as_str().unwrap_or(""), &scope.path.text(), errors);
}

fn validate_positive_quantity(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(amount) = scope.value.as_str().and_then(|text| Quantity::parse(text).ok()) else { return };
    if amount.is_zero() || amount.is_negative() {
        errors.push(FieldError::invalid(scope.path.text(), amount.canonical(), "must be positive"));
    }
}
