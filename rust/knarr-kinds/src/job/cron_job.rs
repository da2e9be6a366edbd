//! CronJob: its schedule and time zone.

use super::cron::{Schedule, is_time_zone};
use knarr_schema::FieldError;
use knarr_schema::rules::Scope;
use knarr_value::Value;

/// Validates the syntax of a CronJob's non-empty `schedule`.
pub fn validate_schedule(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let text = scope.value.as_str().unwrap_or("");
    if let Err(message) = Schedule::parse(text) {
        errors.push(FieldError::invalid(scope.path.text(), text, message));
    }
    if text.contains("TZ") {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.push(FieldError::invalid(scope.path.text(), text, detail));
    }
}

/// Validates a CronJob's `timeZone`. Source: kubernetes `pkg/apis/batch/validation/validation.go`.
pub fn validate_time_zone(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    let mut refuse = |detail: String| errors.push(FieldError::invalid(scope.path.text(), name, detail));
    if name.is_empty() {
        return refuse("timeZone must be nil or non-empty string".into());
    }
    let well_formed = |part: &str| {
        (1..=14).contains(&part.len())
            && !matches!(part, "." | "..")
            && !part.starts_with('-')
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_+".contains(&b))
    };
    if !name.split('/').all(well_formed) {
        return refuse(format!("unknown time zone {name}"));
    }
    if name.eq_ignore_ascii_case("Local") {
        refuse("timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".into());
    }
    // Go accepts "Local" as the machine's time zone, so do not also report it as unknown.
    if name != "Local" && !is_time_zone(name) {
        refuse(format!("unknown time zone {name}"));
    }
}

/// Rejects `manualSelector` in a CronJob's template, because the server generates the selectors of its Jobs.
pub fn validate_no_manual_selector(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.value.as_bool() == Some(true) {
        errors.push(FieldError::not_supported(scope.path.text(), Value::Bool(true), &["nil", "false"]));
    }
}
