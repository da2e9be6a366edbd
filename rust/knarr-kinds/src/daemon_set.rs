//! Validates a DaemonSet's rolling update and maintains its template generation annotation.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, Natives};
use knarr_value::Value;

use crate::workload::{int_or_percent_value, validate_percent_bounds};

pub const NATIVES: Natives = Natives {
    rules: &[("daemonSetRollingUpdate", Rule::Plain(validate_rolling_update))],
    steps: &[("templateGeneration", update_template_generation)],
    ..Natives::NONE
};

/// The annotation that holds the template generation, a field of Kubernetes' internal DaemonSet.
const GENERATION: &str = "deprecated.daemonset.template.generation";

/// Checks that exactly one of maxUnavailable and maxSurge is non-zero.
fn validate_rolling_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_percent_bounds(scope, &["maxUnavailable", "maxSurge"], errors);
    let surge = scope.get("maxSurge");
    match (int_or_percent_value(scope.get("maxUnavailable")) != 0, int_or_percent_value(surge) != 0) {
        (true, true) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.push(FieldError::invalid(scope.path.child("maxSurge"), surge.clone(), detail));
        }
        (false, false) => {
            errors.push(FieldError::required(scope.path.child("maxUnavailable"), "cannot be 0 when maxSurge is 0"));
        }
        _ => {}
    }
}

/// Increments the template generation when the template changes. A client may set only the initial value.
fn update_template_generation(set: &mut Value, old: Option<&Value>) {
    fn generation_of(set: &Value) -> i64 {
        set.str_at(&["metadata", "annotations", GENERATION]).parse().unwrap_or(0).max(1)
    }
    fn template(set: &Value) -> &Value {
        set.path(&["spec", "template"]).unwrap_or(&NULL)
    }
    let generation = match old {
        None => generation_of(set),
        Some(old) => generation_of(old) + i64::from(!semantic_eq(template(set), template(old))),
    };
    set.set_path(&["metadata", "annotations", GENERATION], generation.to_string());
    if let Some(annotations) = set.path_mut(&["metadata", "annotations"]).and_then(Value::as_map_mut) {
        annotations.sort_keys();
    }
}
