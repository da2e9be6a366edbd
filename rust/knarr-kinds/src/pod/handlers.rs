//! Rules for the handlers of probes and lifecycle hooks: header names and sleep times.

use knarr_schema::rules::{Frame, Scope};
use knarr_schema::{FieldError, formats};
use knarr_value::Value;

/// Validates the header names of an HTTPGetAction. Errors are reported on the list.
pub fn validate_header_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for header in scope.get("httpHeaders").as_list().unwrap_or(&[]) {
        let name = header.get("name").and_then(Value::as_str).unwrap_or("");
        for message in formats::by_name("httpHeaderName").map(|f| f(name)).unwrap_or_default() {
            errors.push(FieldError::invalid(scope.path.child("httpHeaders"), name, message));
        }
    }
}

/// Checks that a sleep handler does not exceed the grace period, which is read from the enclosing PodSpec.
pub fn validate_sleep_seconds(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut frame: Option<&Frame<'_>> = Some(scope.frame);
    let mut grace = None;
    while let Some(at) = frame {
        grace =
            grace.or_else(|| at.value.get("containers").and(at.value.get("terminationGracePeriodSeconds")?.as_i64()));
        frame = at.parent;
    }
    let Some(grace) = grace else { return };
    let seconds = scope.get("seconds").as_i64().unwrap_or(0);
    if seconds < 0 || seconds > grace {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.push(FieldError::invalid(scope.path.text(), Value::Int(seconds), detail));
    }
}
