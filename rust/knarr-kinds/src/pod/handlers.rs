//! Rules for the handlers of probes and lifecycle hooks: header names and sleep times.

use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

/// Validates the header names of an HTTPGetAction. Errors are reported on the list.
pub fn validate_header_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for header in scope.get("httpHeaders").items() {
        let name = header.get("name").and_then(Value::as_str).unwrap_or("");
        check_format(formats::validate_http_header_name, name, &scope.path.field("httpHeaders"), errors);
    }
}

/// Checks that a sleep handler does not exceed the grace period, which is read from the enclosing PodSpec.
pub fn validate_sleep_seconds(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let frames = std::iter::successors(Some(scope.frame), |frame| frame.parent);
    let mut specs = frames.map(|frame| frame.value).filter(|value| value.get("containers").is_some());
    let Some(grace) = specs.find_map(|spec| spec.get("terminationGracePeriodSeconds")?.as_i64()) else { return };
    let seconds = scope.get("seconds").as_i64().unwrap_or(0);
    if seconds < 0 || seconds > grace {
        let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.push(FieldError::invalid(scope.path.text(), Value::Int(seconds), detail));
    }
}
