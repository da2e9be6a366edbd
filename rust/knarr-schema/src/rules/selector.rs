//! `selector`: validates a LabelSelector or, if `labels` is set, a map of labels.

use super::Scope;
use crate::error::{FieldError, check_format};
use crate::formats;
use crate::path::Path;
use knarr_value::Value;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Selector {
    /// The value is a map of labels, not a selector.
    labels: bool,
    /// Values of expressions are not checked (because stored objects may contain invalid ones).
    lax_values: bool,
}

impl Selector {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        if self.labels {
            return validate_labels(scope.value, scope.path, errors);
        }
        validate_labels(scope.get("matchLabels"), &scope.path.field("matchLabels"), errors);
        let list = scope.path.field("matchExpressions");
        for (index, term) in scope.get("matchExpressions").items().iter().enumerate() {
            self.validate_requirement(term, &list.index(index), errors);
        }
    }

    fn validate_requirement(&self, term: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
        let values = term.get("values").and_then(Value::as_list).unwrap_or(&[]);
        let operator = term.get("operator").and_then(Value::as_str).unwrap_or("");
        match operator {
            "In" | "NotIn" if values.is_empty() => errors.push(FieldError::required(
                path.child("values"),
                "must be specified when `operator` is 'In' or 'NotIn'",
            )),
            "Exists" | "DoesNotExist" if !values.is_empty() => errors.push(FieldError::forbidden(
                path.child("values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => errors.push(FieldError::invalid(path.child("operator"), other, "not a valid selector operator")),
        }
        let key = term.get("key").and_then(Value::as_str).unwrap_or("");
        check_format(formats::validate_qualified_name, key, &path.field("key"), errors);
        if self.lax_values {
            return;
        }
        let list = path.field("values");
        for (index, value) in values.iter().enumerate() {
            let value = value.as_str().unwrap_or("");
            check_format(formats::validate_label_value, value, &list.index(index), errors);
        }
    }
}

/// Validates the keys and values of a label map. As in Kubernetes, errors are reported on the map.
pub fn validate_labels(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (key, value) in value.entries() {
        check_format(formats::validate_qualified_name, key, path, errors);
        let text = value.as_str().unwrap_or("");
        check_format(formats::validate_label_value, text, path, errors);
    }
}
