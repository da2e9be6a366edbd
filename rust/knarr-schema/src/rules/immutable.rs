//! `immutable`: the value must equal the old one. The comparison is semantic, as in Kubernetes: quantities are compared
//! by value, and an empty list or map equals an absent one.

use super::scope::{Scope, is_unset};
use super::text::MessageTemplate;
use crate::error::{FieldError, Reason};
use knarr_value::{Map, Quantity, Value};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Immutable {
    #[serde(default = "default_detail")]
    detail: MessageTemplate,
    /// Report Forbidden instead of Invalid.
    #[serde(default)]
    forbidden: bool,
    /// Allow setting a value that was unset before.
    #[serde(default)]
    once_set: bool,
    /// Show null instead of the value in the error, as Kubernetes' declarative validation does.
    #[serde(default)]
    hide_value: bool,
}

fn default_detail() -> MessageTemplate {
    "field is immutable".into()
}

impl Immutable {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let Some(old) = scope.old else { return };
        if semantic_eq(scope.value, old) || (self.once_set && is_unset(old)) {
            return;
        }
        let reason = if self.forbidden { Reason::Forbidden } else { Reason::Invalid };
        let value = if self.hide_value { Value::Null } else { display_value(scope.value, old) };
        let detail = self.detail.render(scope.path, &value);
        errors.push(FieldError { path: scope.path.text(), reason, value: Some(value), detail });
    }
}

/// Returns the value to show in the error. A removed string is shown as "", as in Go.
fn display_value(value: &Value, old: &Value) -> Value {
    match (value, old) {
        (Value::Null, Value::Str(_)) => Value::from(""),
        (value, _) => value.clone(),
    }
}

/// Whether two objects are [`semantic_eq`], apart from apiVersion, kind and the `ignored` fields.
pub fn semantic_eq_except(new: &Value, old: &Value, ignored: &[[&str; 2]]) -> bool {
    let rest = |object: &Value| {
        let mut rest = object.clone();
        for path in ignored.iter().map(|path| &path[..]).chain([&["apiVersion"][..], &["kind"]]) {
            rest.remove_path(path);
        }
        rest
    };
    semantic_eq(&rest(new), &rest(old))
}

/// Semantic equality of canonical values.
pub fn semantic_eq(a: &Value, b: &Value) -> bool {
    values_equal(a, b, false)
}

fn values_equal(a: &Value, b: &Value, quantities: bool) -> bool {
    match (a, b) {
        (Value::Map(a), Value::Map(b)) => maps_equal(a, b, quantities),
        (Value::List(a), Value::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| values_equal(a, b, quantities))
        }
        (Value::Str(x), Value::Str(y)) if quantities && x != y => {
            matches!((Quantity::parse(x), Quantity::parse(y)), (Ok(x), Ok(y)) if x == y)
        }
        (Value::Null, Value::List(l)) | (Value::List(l), Value::Null) => l.is_empty(),
        (Value::Null, Value::Map(m)) | (Value::Map(m), Value::Null) => m.is_empty(),
        (a, b) => a == b,
    }
}

fn maps_equal(a: &Map, b: &Map, quantities: bool) -> bool {
    let one = |key: &str, value: &Value, other: &Map| {
        let q = quantities || holds_quantities(key);
        match other.get(key) {
            Some(other) => values_equal(value, other, q),
            // A missing field equals only null or an empty list.
            None => matches!(value, Value::Null) || matches!(value, Value::List(l) if l.is_empty()),
        }
    };
    a.iter().all(|(key, value)| one(key, value, b))
        && b.iter().all(|(key, value)| a.contains_key(key) || one(key, value, a))
}

/// Whether a Kubernetes field of this name holds a quantity or a map of quantities.
fn holds_quantities(field: &str) -> bool {
    matches!(
        field,
        "requests"
            | "limits"
            | "capacity"
            | "allocatable"
            | "overhead"
            | "sizeLimit"
            | "divisor"
            | "hard"
            | "used"
            | "allocatedResources"
    )
}
