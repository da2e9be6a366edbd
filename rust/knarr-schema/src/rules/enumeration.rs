//! `enum`: the value must be one of a list of strings. An absent value is checked like an empty string unless
//! `optional` is set.

use super::text::MessageTemplate;
use super::{Scope, is_unset};
use crate::error::FieldError;
use knarr_value::{Str, Value};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Enumeration {
    values: Vec<String>,
    #[serde(default)]
    pub(super) optional: bool,
    /// Report an absent value as missing, not as unsupported.
    #[serde(default)]
    required: bool,
    /// If set, report an Invalid error with this detail instead of listing the supported values.
    invalid: Option<MessageTemplate>,
}

impl Enumeration {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let unset = is_unset(scope.value);
        if unset && self.optional {
            return;
        }
        if unset && self.required {
            errors.push(FieldError::required(scope.path.text(), ""));
            return;
        }
        let text = scope.value.as_str().unwrap_or("");
        if self.values.iter().any(|v| v == text) {
            return;
        }
        let value = Value::Str(Str::from(text));
        errors.push(match &self.invalid {
            Some(detail) => {
                let detail = detail.render(scope.path, &value);
                FieldError::invalid(scope.path.text(), value, detail)
            }
            None => FieldError::not_supported(scope.path.text(), value, &self.values),
        });
    }
}
