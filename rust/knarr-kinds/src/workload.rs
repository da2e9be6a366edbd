//! Kinds that create pods from a template: selectors that must match the template's labels, rolling updates, table
//! cells.

use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::rules::meta::MetadataRule;
use knarr_schema::rules::selector::Selector;
use knarr_schema::rules::{NULL, Scope, is_unset};
use knarr_schema::table::Row;
use knarr_schema::table::cells::{column_value, none_if_empty, number as number_at};
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::{LabelSelector, Value, value};
use serde::Deserialize;

use crate::format_as_go_struct;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("intOrPercent", Rule::Plain(validate_int_or_percent)),
        ("rollingUpdate", Rule::Plain(validate_rolling_update)),
        ("templateLabels", Rule::With(|given| rule_with_args(given, validate_template_labels))),
        ("templateMeta", Rule::Plain(validate_template_meta)),
        ("workloadSelector", Rule::With(|given| rule_with_args(given, validate_selector))),
        ("strategyType", Rule::With(|given| rule_with_args(given, validate_strategy_type))),
    ],
    cells: &[
        ("deployment.ready", deployment_ready_cell),
        ("workload.containers", |row| containers_cell(row, "name")),
        ("workload.images", |row| containers_cell(row, "image")),
        ("workload.selector", workload_selector_cell),
    ],
    ..Natives::NONE
};

/// Checks that the value is a non-negative integer or a percentage.
fn validate_int_or_percent(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    match scope.value {
        Value::Str(text) => check_format(formats::validate_percent, text, scope.path, errors),
        Value::Int(n) if *n < 0 => {
            errors.push(FieldError::invalid(scope.path.text(), Value::Int(*n), "must be greater than or equal to 0"));
        }
        _ => {}
    }
}

/// Checks that each field is a non-negative integer or a percentage of at most 100.
pub fn validate_percent_bounds(scope: &Scope<'_>, fields: &[&str], errors: &mut Vec<FieldError>) {
    for field in fields {
        let path = scope.path.field(field);
        validate_int_or_percent(&Scope { value: scope.get(field), path: &path, ..*scope }, errors);
    }
    for field in fields {
        let value = scope.get(field);
        if matches!(value, Value::Str(text) if text.ends_with('%')) && int_or_percent_value(value) > 100 {
            errors.push(FieldError::invalid(scope.path.child(field), value.clone(), "must not be greater than 100%"));
        }
    }
}

/// The integer value, or the number before the percent sign.
pub fn int_or_percent_value(value: &Value) -> i64 {
    match value {
        Value::Str(text) => text.trim_end_matches('%').parse().unwrap_or(0),
        other => other.as_i64().unwrap_or(0),
    }
}

/// Checks that a Deployment's maxUnavailable (at most 100%) and maxSurge are valid and not both zero.
fn validate_rolling_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (unavailable, surge) = (scope.get("maxUnavailable"), scope.get("maxSurge"));
    for (field, value) in [("maxUnavailable", unavailable), ("maxSurge", surge)] {
        let path = scope.path.field(field);
        validate_int_or_percent(&Scope { value, path: &path, ..*scope }, errors);
    }
    let path = || scope.path.child("maxUnavailable");
    if int_or_percent_value(unavailable) == 0 && int_or_percent_value(surge) == 0 {
        errors.push(FieldError::invalid(path(), unavailable.clone(), "may not be 0 when `maxSurge` is 0"));
    }
    if matches!(unavailable, Value::Str(text) if text.ends_with('%')) && int_or_percent_value(unavailable) > 100 {
        errors.push(FieldError::invalid(path(), unavailable.clone(), "must not be greater than 100%"));
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TemplateLabelOptions {
    /// The selector is a map of labels, not a LabelSelector.
    #[serde(default)]
    map: bool,
}

/// Checks a spec with `selector` and `template`: the selector must match the template's labels. Other rules refuse an
/// empty selector and a missing template.
fn validate_template_labels(given: &TemplateLabelOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let selector = scope.get("selector");
    if given.map {
        let labels = selector.as_map().filter(|labels| !labels.is_empty() && !scope.get("template").is_null());
        if let Some(labels) = labels {
            validate_selects_template(scope, &LabelSelector::from_labels(labels), errors);
        }
        return;
    }
    let Ok(parsed) = LabelSelector::from_value(selector) else { return };
    let unset = |field: &str| is_unset(selector.get(field).unwrap_or(&NULL));
    // Skip only an empty selector, which matches everything. A missing selector matches nothing.
    if selector.is_null() || !unset("matchLabels") || !unset("matchExpressions") {
        validate_selects_template(scope, &parsed, errors);
    }
}

fn validate_selects_template(scope: &Scope<'_>, selector: &LabelSelector, errors: &mut Vec<FieldError>) {
    let labels = scope.value.path(&["template", "metadata", "labels"]).unwrap_or(&NULL);
    if !selector.matches(labels) {
        let template = scope.path.field("template");
        let path = template.field("metadata").child("labels");
        errors.push(FieldError::invalid(path, labels.clone(), "`selector` does not match template `labels`"));
    }
}

/// Validates the labels and annotations of a pod template. Error paths omit `metadata`.
fn validate_template_meta(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let metadata = Scope { value: scope.get("metadata"), ..*scope };
    MetadataRule::Template.run(&metadata, errors);
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SelectorOptions {
    /// The name that Kubernetes uses for this kind when it reports an empty selector.
    #[serde(default = "default_kind")]
    of: String,
    /// Kubernetes' text for an invalid selector.
    #[serde(default = "default_malformed_message")]
    malformed: String,
}

fn default_malformed_message() -> String {
    "invalid label selector".into()
}

fn default_kind() -> String {
    "deployment".into()
}

/// Checks a workload's selector, if it is set: valid and not empty.
fn validate_selector(given: &SelectorOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.value.is_null() {
        return;
    }
    Selector::default().run(scope, errors);
    if is_unset(scope.get("matchLabels")) && is_unset(scope.get("matchExpressions")) {
        let detail = format!("empty selector is invalid for {}", given.of);
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
    if LabelSelector::from_value(scope.value).is_err() {
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), given.malformed.as_str()));
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StrategyTypes {
    /// The valid types, in Kubernetes' order.
    types: Vec<String>,
}

/// Reports an unknown strategy type. As in Kubernetes, the error prints the whole strategy as Go's internal struct.
fn validate_strategy_type(given: &StrategyTypes, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let fields = [("MaxUnavailable", "maxUnavailable", Value::Int(0)), ("MaxSurge", "maxSurge", Value::Int(0))];
    let update = scope.get("rollingUpdate");
    let shown = value!({"Type": scope.text("type"), "RollingUpdate": update.as_map().map(|_| format_as_go_struct(update, &fields))});
    errors.push(FieldError::not_supported(scope.path.text(), shown, &given.types));
}

fn deployment_ready_cell(row: &Row<'_>) -> Value {
    format!("{}/{}", number_at(row.object, &["status", "readyReplicas"]), number_at(row.object, &["spec", "replicas"]))
        .into()
}

/// Lists a field of the containers at the column's path, by default those of `spec.template`.
fn containers_cell(row: &Row<'_>, field: &str) -> Value {
    let usual = || row.object.path(&["spec", "template", "spec", "containers"]);
    let containers = if row.path.is_empty() { usual() } else { column_value(row) };
    let containers = containers.and_then(Value::as_list).unwrap_or_default();
    containers.iter().map(|c| c.str_at(&[field])).collect::<Vec<_>>().join(",").into()
}

/// Formats the selector at the column's path, by default `spec.selector`.
fn workload_selector_cell(row: &Row<'_>) -> Value {
    let usual = || row.object.path(&["spec", "selector"]);
    let selector = if row.path.is_empty() { usual() } else { column_value(row) };
    match selector.map(LabelSelector::from_value) {
        Some(Ok(selector)) => none_if_empty(selector.to_string()),
        Some(Err(_)) => "<invalid>".into(),
        None => "<none>".into(),
    }
}
