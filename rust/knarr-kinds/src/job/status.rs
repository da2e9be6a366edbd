//! Rules for status updates of a Job. Any controller may write the status (`managedBy`), so the parts that clients rely
//! on are validated. Each rule applies only to fields that change, so that other fields of an invalid status can still
//! be corrected. Source: kubernetes `pkg/registry/batch/job/strategy.go`, getStatusValidationOptions, and
//! `pkg/apis/batch/validation/validation.go`.

use super::rules::{count_indexes, error_without_value, has_true_condition, parse_interval, to_go_struct};
use crate::{list, text};
use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope, is_unset};
use knarr_value::Value;

const TERMINAL_CONDITIONS: [&str; 2] = ["Complete", "Failed"];

struct StatusUpdate<'a> {
    spec: &'a Value,
    old: &'a Value,
    new: &'a Value,
    path: Path<'a>,
}

impl StatusUpdate<'_> {
    fn counter_value(&self, field: &str) -> i64 {
        self.new.get(field).and_then(Value::as_i64).unwrap_or(0)
    }

    fn has_condition(&self, condition: &str) -> bool {
        has_true_condition(self.new, condition)
    }

    fn had_condition(&self, condition: &str) -> bool {
        has_true_condition(self.old, condition)
    }

    fn condition_changed(&self, condition: &str) -> bool {
        self.has_condition(condition) != self.had_condition(condition)
    }

    fn field_changed(&self, field: &str) -> bool {
        !semantic_eq(self.new.get(field).unwrap_or(&NULL), self.old.get(field).unwrap_or(&NULL))
    }

    fn has_field(&self, field: &str) -> bool {
        self.new.get(field).is_some_and(|value| !value.is_null())
    }

    fn invalid_field_error(&self, field: &str, detail: impl Into<String>) -> FieldError {
        let value = self.new.get(field).cloned().unwrap_or_default();
        FieldError::invalid(self.path.child(field), to_go_struct(&value, field), detail)
    }

    /// Builds an Invalid error for a counter field. A missing counter is shown as 0.
    fn invalid_counter_error(&self, field: &str, detail: &str) -> FieldError {
        FieldError::invalid(self.path.child(field), Value::Int(self.counter_value(field)), detail)
    }

    fn required_error(&self, field: &str, detail: &str) -> FieldError {
        FieldError::required(self.path.child(field), detail)
    }

    fn invalid_conditions_error(&self, detail: &str) -> FieldError {
        error_without_value(self.path.child("conditions"), detail)
    }
}

/// Checks a Job on an update of `status`.
pub fn validate_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let update = StatusUpdate {
        spec: scope.get("spec"),
        old: scope.old.and_then(|old| old.get("status")).unwrap_or(&NULL),
        new: scope.get("status"),
        path: scope.path.field("status"),
    };
    for field in ["active", "succeeded", "failed", "ready", "terminating"] {
        if update.counter_value(field) < 0 {
            errors.push(update.invalid_field_error(field, "must be greater than or equal to 0"));
        }
    }
    validate_uncounted_pods(&update, errors);
    validate_terminal_conditions(&update, errors);
    validate_finished_job(&update, errors);
    validate_indexes(&update, errors);
    validate_success_criteria(&update, errors);
    validate_progress_not_reverted(&update, errors);
}

fn validate_uncounted_pods(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    let (pods, path) = (update.new.get("uncountedTerminatedPods").unwrap_or(&NULL), &update.path);
    let path = path.field("uncountedTerminatedPods");
    let mut seen = std::collections::BTreeSet::new();
    for field in ["succeeded", "failed"] {
        let path = path.field(field);
        for (index, uid) in list(pods, field).iter().enumerate() {
            let uid = uid.as_str().unwrap_or("");
            if uid.is_empty() {
                errors.push(FieldError::invalid(path.index(index).text(), uid, "must not be empty"));
            } else if !seen.insert(uid) {
                errors.push(FieldError::duplicate(path.index(index).text(), uid));
            }
        }
    }
}

/// Checks that Complete and Failed agree with the other conditions and with the timestamps.
fn validate_terminal_conditions(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    let complete = update.has_condition("Complete");
    let complete_changed = update.condition_changed("Complete");
    if (complete_changed || update.condition_changed("Failed")) && complete && update.has_condition("Failed") {
        errors.push(update.invalid_conditions_error("cannot set Complete=True and Failed=true conditions"));
    }
    if (complete_changed || update.condition_changed("FailureTarget"))
        && complete
        && update.has_condition("FailureTarget")
    {
        errors.push(update.invalid_conditions_error("cannot set Complete=True and FailureTarget=true conditions"));
    }
    let has_completion_time = update.has_field("completionTime");
    if complete_changed || update.field_changed("completionTime") {
        if has_completion_time && !complete {
            let detail = "cannot set completionTime when there is no Complete=True condition";
            errors.push(update.invalid_field_error("completionTime", detail));
        }
        if !has_completion_time && complete {
            errors.push(update.required_error("completionTime", "completionTime is required for Complete jobs"));
        }
    }
    // Canonical times can be compared as text.
    let reversed = text(update.new, "completionTime") < text(update.new, "startTime");
    if (update.field_changed("startTime") || update.field_changed("completionTime")) && has_completion_time && reversed
    {
        errors.push(update.invalid_field_error("completionTime", "must be equal to or after `startTime`"));
    }
    if (update.condition_changed("Failed") || update.field_changed("failedIndexes"))
        && update.has_condition("Failed")
        && !update.has_condition("FailureTarget")
    {
        errors.push(
            update
                .invalid_conditions_error("cannot set Failed=True condition without the FailureTarget=true condition"),
        );
    }
    if (complete_changed || update.condition_changed("SuccessCriteriaMet"))
        && complete
        && !update.has_condition("SuccessCriteriaMet")
    {
        let detail = "cannot set Complete=True condition without the SuccessCriteriaMet=true condition";
        errors.push(update.invalid_conditions_error(detail));
    }
}

/// Checks that a finished Job has a start time and no active, terminating or uncounted pods.
fn validate_finished_job(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    if !TERMINAL_CONDITIONS.iter().any(|condition| update.has_condition(condition)) {
        return;
    }
    let ended = !TERMINAL_CONDITIONS.iter().any(|condition| update.had_condition(condition));
    if (ended || update.field_changed("active")) && update.counter_value("active") > 0 {
        errors.push(update.invalid_field_error("active", "active>0 is invalid for finished job"));
    }
    let never_starts = update.spec.get("suspend").and_then(Value::as_bool) == Some(true)
        && update.spec.get("completions").and_then(Value::as_i64) == Some(0);
    if (ended || update.field_changed("startTime")) && !never_starts && !update.has_field("startTime") {
        errors.push(update.required_error("startTime", "startTime is required for finished job"));
    }
    let pods = update.new.get("uncountedTerminatedPods").unwrap_or(&NULL);
    let left = ["succeeded", "failed"].iter().any(|field| !list(pods, field).is_empty());
    if (ended || update.field_changed("uncountedTerminatedPods")) && left {
        errors.push(update.invalid_field_error("uncountedTerminatedPods", "must be empty for finished job"));
    }
    if (ended || update.field_changed("terminating")) && update.counter_value("terminating") > 0 {
        errors.push(update.invalid_field_error("terminating", "terminating>0 is invalid for finished job"));
    }
}

fn validate_indexes(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    let completions = update.spec.get("completions").and_then(Value::as_i64);
    let indexed = text(update.spec, "completionMode") == "Indexed";
    let limited = update.spec.get("backoffLimitPerIndex").is_some_and(|limit| !limit.is_null());
    let (completed, failed) = (text(update.new, "completedIndexes"), text(update.new, "failedIndexes"));
    if update.field_changed("completedIndexes") {
        if let Some(Err(message)) = completions.map(|n| count_indexes(completed, n)) {
            errors.push(
                update.invalid_field_error("completedIndexes", format!("error parsing completedIndexes: {message}")),
            );
        }
        if !completed.is_empty() && !indexed {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            errors.push(update.invalid_field_error("completedIndexes", detail));
        }
    }
    if update.field_changed("failedIndexes") {
        if let (true, Some(Err(message))) = (limited, completions.map(|n| count_indexes(failed, n))) {
            errors.push(update.invalid_field_error("failedIndexes", format!("error parsing failedIndexes: {message}")));
        }
        if !limited && update.has_field("failedIndexes") {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            errors.push(update.invalid_field_error("failedIndexes", detail));
        }
    }
    if let (Some(completions), true) =
        (completions, update.field_changed("failedIndexes") || update.field_changed("completedIndexes"))
        && let Some(index) = first_shared_index(completed, failed, completions)
    {
        let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
        errors.push(update.invalid_field_error("failedIndexes", detail));
    }
}

/// The first index that is in both lists; invalid intervals are ignored.
fn first_shared_index(completed: &str, failed: &str, completions: i64) -> Option<i64> {
    let read = |indexes: &str| -> Vec<(i64, i64)> {
        indexes.split(',').filter_map(|interval| parse_interval(interval, completions).ok()).collect()
    };
    let (completed, failed) = (read(completed), read(failed));
    let (mut completed, mut failed) = (completed.iter().peekable(), failed.iter().peekable());
    while let (Some((a, b)), Some((c, d))) = (completed.peek(), failed.peek()) {
        if a <= d && c <= b {
            return Some(*a.max(c));
        }
        if a <= c {
            completed.next()
        } else {
            failed.next()
        };
    }
    None
}

fn validate_success_criteria(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    if (update.field_changed("ready") || update.field_changed("active"))
        && update.counter_value("ready") > update.counter_value("active")
    {
        errors.push(update.invalid_field_error("ready", "cannot set more ready pods than active"));
    }
    let met = update.has_condition("SuccessCriteriaMet");
    if met && update.has_condition("Failed") {
        errors.push(update.invalid_conditions_error("cannot set SuccessCriteriaMet=True and Failed=true conditions"));
    }
    if met && update.has_condition("FailureTarget") {
        errors.push(
            update.invalid_conditions_error("cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"),
        );
    }
    let policy = update.spec.get("successPolicy").is_some_and(|policy| !policy.is_null());
    if policy && !met && update.has_condition("Complete") {
        let detail = "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True";
        errors.push(update.invalid_conditions_error(detail));
    }
}

/// Checks that terminal conditions, counters and timestamps are not reverted.
fn validate_progress_not_reverted(update: &StatusUpdate<'_>, errors: &mut Vec<FieldError>) {
    for condition in ["Failed", "Complete", "FailureTarget"] {
        if update.had_condition(condition) && !update.has_condition(condition) {
            errors.push(
                update.invalid_conditions_error(&format!("cannot disable the terminal {condition}=True condition")),
            );
        }
    }
    let before = |field: &str| update.old.get(field).and_then(Value::as_i64).unwrap_or(0);
    if update.counter_value("failed") < before("failed") {
        errors.push(update.invalid_counter_error("failed", "cannot decrease the failed counter"));
    }
    // An indexed Job whose parallelism equals its completions can be scaled down, so `succeeded` may decrease.
    let elastic = text(update.spec, "completionMode") == "Indexed"
        && update.spec.get("completions").unwrap_or(&NULL) == update.spec.get("parallelism").unwrap_or(&NULL);
    if !elastic && update.counter_value("succeeded") < before("succeeded") {
        errors.push(update.invalid_counter_error("succeeded", "cannot decrease the succeeded counter"));
    }
    let old = |field: &str| !is_unset(update.old.get(field).unwrap_or(&NULL));
    if update.has_field("completionTime") && old("completionTime") && update.field_changed("completionTime") {
        errors.push(update.invalid_field_error("completionTime", "field is immutable"));
    }
    let resumed = update.had_condition("Suspended")
        && list(update.new, "conditions")
            .iter()
            .any(|c| text(c, "type") == "Suspended" && text(c, "status") == "False");
    let suspended = update.spec.get("suspend").and_then(Value::as_bool) == Some(true);
    if update.field_changed("startTime") && old("startTime") && !resumed && !suspended {
        errors.push(update.invalid_field_error("startTime", "field is immutable for unsuspended job once set"));
    }
    if update.had_condition("SuccessCriteriaMet") && !update.has_condition("SuccessCriteriaMet") {
        errors.push(update.invalid_conditions_error("cannot disable the SuccessCriteriaMet=True condition"));
    }
    if update.had_condition("Complete")
        && !update.had_condition("SuccessCriteriaMet")
        && update.has_condition("SuccessCriteriaMet")
    {
        let detail = "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions";
        errors.push(update.invalid_conditions_error(detail));
    }
}
