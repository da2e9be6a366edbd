//! The table cells that all kinds share, and helpers for kind-specific cells. Cells are computed as in kube-apiserver's
//! printers.

use knarr_value::Value;

use super::{Row, time_since};

/// The maximum number of entries that a cell shows. The rest are summarized as `+ N more...`.
const ENTRIES_SHOWN_MAX: usize = 3;

/// The items of the list at a path; empty if there is no list.
pub fn list<'a>(value: &'a Value, path: &[&str]) -> &'a [Value] {
    value.list_at(path)
}

/// The number at a path; 0 if there is none.
pub fn number(value: &Value, path: &[&str]) -> i64 {
    value.path(path).and_then(Value::as_i64).unwrap_or_default()
}

/// The value at the column's path.
pub fn column_value<'a>(row: &Row<'a>) -> Option<&'a Value> {
    row.path.split('.').filter(|p| !p.is_empty()).try_fold(row.object, |at, part| at.get(part))
}

/// Returns the text, or `<none>` if it is empty.
pub fn none_if_empty(text: String) -> Value {
    if text.is_empty() { "<none>".into() } else { text.into() }
}

/// The text at a path, or Kubernetes' placeholder if it is missing.
pub fn text_or(row: &Row<'_>, path: &[&str], missing: &str) -> Value {
    let text = row.object.str_at(path);
    if text.is_empty() { missing } else { text }.into()
}

/// The time since the object was created.
pub fn age_cell(row: &Row<'_>) -> Value {
    time_since(row.object.path(&["metadata", "creationTimestamp"]), row.now).into()
}

/// The time since the timestamp at the column's path.
pub fn time_since_cell(row: &Row<'_>) -> Value {
    time_since(column_value(row), row.now).into()
}

/// Shows the integer at the column's path, or 0 if it is missing.
pub fn integer_cell(row: &Row<'_>) -> Value {
    column_value(row).and_then(Value::as_i64).unwrap_or_default().into()
}

/// Shows the boolean at the column's path, or false if it is missing.
pub fn boolean_cell(row: &Row<'_>) -> Value {
    column_value(row).and_then(Value::as_bool).unwrap_or_default().into()
}

/// Shows the object's controlling owner, such as `statefulset.apps/web`.
pub fn controller_cell(row: &Row<'_>) -> Value {
    let owners = list(row.object, &["metadata", "ownerReferences"]);
    let Some(owner) = owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true)) else {
        return "<none>".into();
    };
    let (kind, name) = (owner.str_at(&["kind"]).to_lowercase(), owner.str_at(&["name"]));
    match owner.str_at(&["apiVersion"]).split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}").into(),
        None => format!("{kind}/{name}").into(),
    }
}

/// The number of entries in a list or map.
pub fn count_cell(row: &Row<'_>) -> Value {
    let n = match column_value(row) {
        Some(Value::List(items)) => items.len(),
        Some(Value::Map(map)) => map.len(),
        _ => 0,
    };
    (n as i64).into()
}

/// Joins a list of strings with commas.
pub fn string_list_cell(row: &Row<'_>) -> Value {
    let list = column_value(row).and_then(Value::as_list).unwrap_or_default();
    none_if_empty(list.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","))
}

/// Formats a map of labels as a selector. Reads `spec.selector` if the column has no path.
pub fn selector_labels_cell(row: &Row<'_>) -> Value {
    let selector = if row.path.is_empty() { row.object.path(&["spec", "selector"]) } else { column_value(row) };
    let selector = selector.and_then(Value::as_map);
    let mut pairs: Vec<String> =
        selector.into_iter().flatten().map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default())).collect();
    pairs.sort();
    none_if_empty(pairs.join(","))
}

/// Joins the first few entries and appends `+ N more...` for the rest.
pub fn join_truncated(shown: Vec<String>, count: usize) -> Value {
    let text = shown.iter().take(ENTRIES_SHOWN_MAX).cloned().collect::<Vec<_>>().join(",");
    match count {
        0 => "<none>".into(),
        n if n > ENTRIES_SHOWN_MAX => format!("{text} + {} more...", n - ENTRIES_SHOWN_MAX).into(),
        _ => text.into(),
    }
}
