//! Table cells of Job and CronJob.

use knarr_value::{Value, time::Timestamp};

use knarr_schema::table::cells::{self, number};
use knarr_schema::table::{Row, human_duration, time_since};

pub fn status_cell(row: &Row<'_>) -> Value {
    let conditions = row.object.list_at(&["status", "conditions"]);
    let has = |name: &str| conditions.iter().any(|c| c.str_at(&["type"]) == name && c.str_at(&["status"]) == "True");
    let deleting = row.object.path(&["metadata", "deletionTimestamp"]).is_some_and(|at| !at.is_null());
    // Show the first state in this list that applies.
    let shown = ["Complete", "Failed", "Terminating", "Suspended", "FailureTarget", "SuccessCriteriaMet"]
        .into_iter()
        .find(|name| if *name == "Terminating" { deleting } else { has(name) });
    shown.unwrap_or("Running").into()
}

pub fn completions_cell(row: &Row<'_>) -> Value {
    let succeeded = number(row.object, &["status", "succeeded"]);
    let parallelism = number(row.object, &["spec", "parallelism"]);
    match row.object.path(&["spec", "completions"]).and_then(Value::as_i64) {
        Some(completions) => format!("{succeeded}/{completions}"),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        None => format!("{succeeded}/1"),
    }
    .into()
}

/// The time from a Job's start to its completion, or until now.
pub fn duration_cell(row: &Row<'_>) -> Value {
    let time = |field: &str| row.object.path(&["status", field]).filter(|at| !at.is_null());
    let seconds = |at: &Value| Timestamp::parse(at.as_str().unwrap_or("")).map(|at| at.seconds);
    match (time("startTime"), time("completionTime")) {
        (None, _) => "".into(),
        (started, None) => time_since(started, row.now).into(),
        (Some(start), Some(end)) => match (seconds(start), seconds(end)) {
            (Ok(start), Ok(end)) => human_duration(end - start).into(),
            _ => "<unknown>".into(),
        },
    }
}

pub fn suspended_cell(row: &Row<'_>) -> Value {
    match row.object.path(&["spec", "suspend"]).and_then(Value::as_bool) {
        Some(true) => "True",
        Some(false) => "False",
        None => "<unset>",
    }
    .into()
}

pub fn last_schedule_cell(row: &Row<'_>) -> Value {
    match row.object.path(&["status", "lastScheduleTime"]) {
        None | Some(Value::Null) => "<none>".into(),
        Some(_) => cells::time_since_cell(row),
    }
}
