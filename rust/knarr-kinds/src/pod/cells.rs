//! The computed table cells of a Pod. One pass over the container statuses computes the ready count, the status and the
//! restarts together, like `printPod` of kube-apiserver.

use knarr_schema::table::cells::number;
use knarr_schema::table::{Row, time_since};
use knarr_value::Value;

struct PodStatusSummary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: i64,
    last_restart: String,
}

fn bool_field(value: &Value, key: &str) -> bool {
    value.get(key).and_then(Value::as_bool).unwrap_or_default()
}

fn has_condition(object: &Value, name: &str) -> bool {
    let status = object.list_at(&["status", "conditions"]).iter().find(|c| c.str_at(&["type"]) == name);
    status.is_some_and(|c| c.str_at(&["status"]) == "True")
}

/// The text for a container that terminated without a reason.
fn exit_reason(prefix: &str, terminated: &Value) -> String {
    match number(terminated, &["signal"]) {
        0 => format!("{prefix}ExitCode:{}", number(terminated, &["exitCode"])),
        signal => format!("{prefix}Signal:{signal}"),
    }
}

fn summarize_pod_status(pod: &Value) -> PodStatusSummary {
    let phase = pod.str_at(&["status", "phase"]);
    let own_reason = pod.str_at(&["status", "reason"]);
    let mut reason = if own_reason.is_empty() { phase } else { own_reason }.to_owned();
    let gated = |c: &&Value| c.str_at(&["type"]) == "PodScheduled" && c.str_at(&["reason"]) == "SchedulingGated";
    if pod.list_at(&["status", "conditions"]).iter().any(|c| gated(&c)) {
        reason = "SchedulingGated".into();
    }
    let inits = pod.list_at(&["spec", "initContainers"]);
    let by_name = crate::index_by_field(inits, "name");
    let restartable = |name: &str| by_name.get(name).is_some_and(|c| c.str_at(&["restartPolicy"]) == "Always");
    let total = pod.list_at(&["spec", "containers"]).len()
        + inits.iter().filter(|c| c.str_at(&["restartPolicy"]) == "Always").count();
    let (mut ready, mut restarts, mut sidecar_restarts) = (0, 0, 0);
    // RFC 3339 times in UTC with whole seconds can be compared as text.
    let (mut last, mut sidecar_last) = (String::new(), String::new());
    let mut initializing = false;
    for (i, status) in pod.list_at(&["status", "initContainerStatuses"]).iter().enumerate() {
        let sidecar = restartable(status.str_at(&["name"]));
        let count = number(status, &["restartCount"]);
        let finished = status.str_at(&["lastState", "terminated", "finishedAt"]);
        restarts += count;
        update_latest_time(&mut last, finished);
        if sidecar {
            sidecar_restarts += count;
            update_latest_time(&mut sidecar_last, finished);
        }
        let terminated = status.path(&["state", "terminated"]);
        if terminated.is_some_and(|t| number(t, &["exitCode"]) == 0) {
            continue;
        }
        if sidecar && bool_field(status, "started") {
            ready += usize::from(bool_field(status, "ready"));
            continue;
        }
        let waiting = status.str_at(&["state", "waiting", "reason"]);
        reason = match terminated {
            Some(t) if t.str_at(&["reason"]).is_empty() => exit_reason("Init:", t),
            Some(t) => format!("Init:{}", t.str_at(&["reason"])),
            None if !waiting.is_empty() && waiting != "PodInitializing" => format!("Init:{waiting}"),
            None => format!("Init:{i}/{}", inits.len()),
        };
        initializing = true;
        break;
    }
    if !initializing || has_condition(pod, "Initialized") {
        (restarts, last) = (sidecar_restarts, sidecar_last);
        let (mut running, mut failure) = (false, None);
        for status in pod.list_at(&["status", "containerStatuses"]).iter().rev() {
            restarts += number(status, &["restartCount"]);
            update_latest_time(&mut last, status.str_at(&["lastState", "terminated", "finishedAt"]));
            let waiting = status.str_at(&["state", "waiting", "reason"]);
            if !waiting.is_empty() {
                reason = waiting.to_owned();
            } else if let Some(t) = status.path(&["state", "terminated"]) {
                let why = t.str_at(&["reason"]);
                reason = if why.is_empty() { exit_reason("", t) } else { why.to_owned() };
                if number(t, &["exitCode"]) != 0 {
                    failure = Some(reason.clone());
                }
            } else if bool_field(status, "ready") && status.path(&["state", "running"]).is_some() {
                running = true;
                ready += 1;
            }
        }
        if reason == "Completed" {
            reason = match failure {
                _ if running && has_condition(pod, "Ready") => "Running".into(),
                Some(failure) => failure,
                None if running => "NotReady".into(),
                None => reason,
            };
        }
    }
    if !pod.str_at(&["metadata", "deletionTimestamp"]).is_empty() {
        if own_reason == "NodeLost" {
            reason = "Unknown".into();
        } else if phase != "Succeeded" && phase != "Failed" {
            reason = "Terminating".into();
        }
    }
    PodStatusSummary { ready, total, reason, restarts, last_restart: last }
}

fn update_latest_time(last: &mut String, at: &str) {
    if at > last.as_str() {
        *last = at.to_owned();
    }
}

pub fn ready_cell(row: &Row<'_>) -> Value {
    let s = summarize_pod_status(row.object);
    format!("{}/{}", s.ready, s.total).into()
}

pub fn status_cell(row: &Row<'_>) -> Value {
    summarize_pod_status(row.object).reason.into()
}

pub fn restarts_cell(row: &Row<'_>) -> Value {
    let s = summarize_pod_status(row.object);
    if s.restarts != 0 && !s.last_restart.is_empty() {
        let ago = time_since(Some(&Value::from(s.last_restart)), row.now);
        return format!("{} ({ago} ago)", s.restarts).into();
    }
    s.restarts.to_string().into()
}

pub fn ip_cell(row: &Row<'_>) -> Value {
    let first = row.object.list_at(&["status", "podIPs"]).first().map_or_default(|p| p.str_at(&["ip"]));
    if first.is_empty() { "<none>" } else { first }.into()
}

pub fn readiness_gates_cell(row: &Row<'_>) -> Value {
    let gates = row.object.list_at(&["spec", "readinessGates"]);
    if gates.is_empty() {
        return "<none>".into();
    }
    let conditions = crate::index_by_field(row.object.list_at(&["status", "conditions"]), "type");
    let found = gates.iter().filter_map(|gate| conditions.get(gate.str_at(&["conditionType"])));
    let met = found.filter(|condition| condition.str_at(&["status"]) == "True").count();
    format!("{met}/{}", gates.len()).into()
}
