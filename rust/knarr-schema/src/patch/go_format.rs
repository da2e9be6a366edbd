//! Prints values and their types like Go's fmt package, for error messages.

use knarr_value::{Map, Value};

/// Returns the name of the Go type that this JSON value decodes to.
pub(crate) fn go_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "%!s(<nil>)",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int64",
        Value::Float(_) => "float64",
        Value::Str(_) => "string",
        Value::List(_) => "[]interface {}",
        Value::Map(_) => "map[string]interface {}",
    }
}

/// Formats a value like Go's `%v`, with maps sorted by key.
pub fn format_go_value(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".into(),
        Value::Str(s) => s.to_string(),
        Value::List(items) => format_go_list(items),
        Value::Map(map) => format_go_map(map),
        Value::Bool(b) => b.to_string(),
        Value::Int(i) => i.to_string(),
        Value::Float(f) => f.to_string(),
    }
}

/// Formats a value like Go's `%#v`.
pub(crate) fn format_go_syntax(value: &Value) -> String {
    match value {
        Value::Null => "interface {}(nil)".into(),
        Value::Str(s) => crate::error::quote(s),
        Value::List(items) => {
            format!("[]interface {{}}{{{}}}", items.iter().map(format_go_syntax).collect::<Vec<_>>().join(", "))
        }
        Value::Map(map) => {
            let entries = map.sorted_entries();
            let entry = |(key, value): (&knarr_value::Str, &Value)| {
                format!("{}:{}", crate::error::quote(key), format_go_syntax(value))
            };
            format!("map[string]interface {{}}{{{}}}", entries.into_iter().map(entry).collect::<Vec<_>>().join(", "))
        }
        scalar => format_go_value(scalar),
    }
}

pub(super) fn format_go_list(items: &[Value]) -> String {
    format!("[{}]", items.iter().map(format_go_value).collect::<Vec<_>>().join(" "))
}

pub(super) fn format_go_map(map: &Map) -> String {
    let entries = map.sorted_entries();
    format!("map[{}]", entries.iter().map(|(k, v)| format!("{k}:{}", format_go_value(v))).collect::<Vec<_>>().join(" "))
}
