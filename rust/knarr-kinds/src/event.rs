//! Validates Events of core v1 and of the stricter events.k8s.io, and computes their table cells.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope, is_unset};
use knarr_schema::table::cells::number;
use knarr_schema::table::{Row, time_since};
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::Value;

pub const NATIVES: Natives = Natives {
    rules: &[("event", Rule::Plain(validate_core_event)), ("eventStrict", Rule::Plain(validate_events_v1_event))],
    cells: &[
        ("event.lastSeen", event_last_seen_cell),
        ("event.firstSeen", event_first_seen_cell),
        ("event.object", event_object_cell),
        ("event.source", event_source_cell),
        ("event.count", event_count_cell),
        ("event.message", event_message_cell),
    ],
    ..Natives::NONE
};

/// The field names that differ between core v1 and events.k8s.io. Errors use the core names, except for `controller`.
struct EventFieldNames {
    object: &'static str,
    controller: &'static str,
    message: &'static str,
}

const CORE: EventFieldNames =
    EventFieldNames { object: "involvedObject", controller: "reportingComponent", message: "message" };
const EVENTS: EventFieldNames =
    EventFieldNames { object: "regarding", controller: "reportingController", message: "note" };

/// Checks an Event of core v1.
fn validate_core_event(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_common_fields(scope, &CORE, errors);
}

fn validate_common_fields(scope: &Scope<'_>, names: &EventFieldNames, errors: &mut Vec<FieldError>) {
    // An Event's name may be any valid URL path segment.
    let name = scope.value.str_at(&["metadata", "name"]);
    check_format(formats::validate_path_segment, name, &scope.path.field("metadata").field("name"), errors);
    let namespace = scope.value.str_at(&["metadata", "namespace"]);
    let object_namespace = scope.value.str_at(&[names.object, "namespace"]);
    let path = || scope.path.field("involvedObject").child("namespace");
    let has_event_time = !scope.get("eventTime").is_null();
    let namespace_differs = match (has_event_time, object_namespace.is_empty()) {
        (false, true) => !namespace.is_empty() && namespace != "default",
        (false, false) => namespace != object_namespace,
        (true, true) => namespace != "default" && namespace != "kube-system",
        (true, false) => false,
    };
    if namespace_differs {
        errors.push(FieldError::invalid(path(), object_namespace, "does not match event.namespace"));
    }
    if has_event_time {
        let controller = scope.text(names.controller);
        if controller.is_empty() {
            errors.push(FieldError::required(scope.path.child(names.controller), ""));
        }
        check_format(formats::validate_qualified_name, controller, &scope.path.field(names.controller), errors);
        for (field, max) in [("reportingInstance", 128), ("action", 128), ("reason", 128)] {
            let text = scope.text(field);
            if text.is_empty() {
                errors.push(FieldError::required(scope.path.child(field), ""));
            }
            if text.len() > max {
                let detail = format!("can have at most {max} characters");
                errors.push(FieldError::invalid(scope.path.child(field), "", detail));
            }
        }
        if scope.text(names.message).len() > 1024 {
            errors.push(FieldError::invalid(scope.path.child("message"), "", "can have at most 1024 characters"));
        }
    }
}

/// Checks an Event of events.k8s.io/v1. A new Event must follow that API's rules. An update may change only the series.
fn validate_events_v1_event(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_common_fields(scope, &EVENTS, errors);
    let unset = |field: &str, path: &str, errors: &mut Vec<FieldError>| {
        if !is_unset(scope.get(field)) && !scope.get(field).is_zero() {
            errors.push(FieldError::invalid(scope.path.child(path), "", "needs to be unset"));
        }
    };
    match scope.old {
        None => {
            validate_series(scope, errors);
            if scope.get("eventTime").is_null() {
                errors.push(FieldError::required(scope.path.child("eventTime"), ""));
            }
            let kind = scope.text("type");
            if !matches!(kind, "Normal" | "Warning") {
                errors.push(FieldError::invalid(scope.path.child("type"), "", format!("has invalid value: {kind}")));
            }
            unset("deprecatedFirstTimestamp", "firstTimestamp", errors);
            unset("deprecatedLastTimestamp", "lastTimestamp", errors);
            unset("deprecatedCount", "count", errors);
            unset("deprecatedSource", "source", errors);
        }
        Some(old) => {
            if !semantic_eq(scope.get("series"), old.get("series").unwrap_or(&NULL)) {
                validate_series(scope, errors);
            }
            let fixed = [
                ("regarding", "involvedObject"),
                ("reason", "reason"),
                ("note", "message"),
                ("deprecatedSource", "source"),
                ("deprecatedFirstTimestamp", "firstTimestamp"),
                ("deprecatedLastTimestamp", "lastTimestamp"),
                ("deprecatedCount", "count"),
                ("type", "type"),
                ("eventTime", "eventTime"),
                ("action", "action"),
                ("related", "related"),
                ("reportingController", "reportingController"),
                ("reportingInstance", "reportingInstance"),
            ];
            for (field, shown) in fixed {
                if !semantic_eq(scope.get(field), old.get(field).unwrap_or(&NULL)) {
                    let value = scope.get(field).clone();
                    errors.push(FieldError::invalid(scope.path.child(shown), value, "field is immutable"));
                }
            }
        }
    }
}

fn validate_series(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let series = scope.get("series");
    if series.is_null() {
        return;
    }
    if series.get("count").and_then(Value::as_i64).unwrap_or(0) < 2 {
        errors.push(FieldError::invalid(scope.path.child("series.count"), "", "should be at least 2"));
    }
    if series.get("lastObservedTime").is_none_or(Value::is_null) {
        errors.push(FieldError::required(scope.path.child("series.lastObservedTime"), ""));
    }
}

fn event_first_seen_cell(row: &Row<'_>) -> Value {
    let first = row.object.get("firstTimestamp").filter(|v| !v.is_null());
    time_since(first.or(row.object.get("eventTime")), row.now).into()
}

fn event_last_seen_cell(row: &Row<'_>) -> Value {
    if let Some(series) = row.object.get("series").filter(|v| !v.is_null()) {
        return time_since(series.get("lastObservedTime"), row.now).into();
    }
    match row.object.get("lastTimestamp").filter(|v| !v.is_null()) {
        Some(last) => time_since(Some(last), row.now).into(),
        None => event_first_seen_cell(row),
    }
}

fn event_object_cell(row: &Row<'_>) -> Value {
    let kind = row.object.str_at(&["involvedObject", "kind"]).to_lowercase();
    match row.object.str_at(&["involvedObject", "name"]) {
        "" => kind.into(),
        name => format!("{kind}/{name}").into(),
    }
}

fn event_source_cell(row: &Row<'_>) -> Value {
    let first = |a: &[&str], b: &[&str]| match row.object.str_at(a) {
        "" => row.object.str_at(b).to_owned(),
        text => text.to_owned(),
    };
    let component = first(&["source", "component"], &["reportingComponent"]);
    match first(&["source", "host"], &["reportingInstance"]) {
        host if host.is_empty() => component.into(),
        host => format!("{component}, {host}").into(),
    }
}

fn event_count_cell(row: &Row<'_>) -> Value {
    match row.object.get("series").filter(|v| !v.is_null()) {
        Some(series) => number(series, &["count"]),
        None => number(row.object, &["count"]).max(1),
    }
    .into()
}

fn event_message_cell(row: &Row<'_>) -> Value {
    row.object.str_at(&["message"]).trim().into()
}
