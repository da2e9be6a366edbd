//! `length`: the maximum number of bytes of a string, or of items of a list or map.

use super::Scope;
use super::text::MessageTemplate;
use crate::error::FieldError;
use knarr_value::Value;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Length {
    max: usize,
    /// If set, report an Invalid error with this detail instead of TooLong or TooMany.
    invalid: Option<MessageTemplate>,
}

impl Length {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let (len, list) = match scope.value {
            Value::Str(s) => (s.len(), false),
            Value::List(l) => (l.len(), true),
            Value::Map(m) => (m.len(), true),
            _ => return,
        };
        if len <= self.max {
            return;
        }
        let path = scope.path.text();
        errors.push(match &self.invalid {
            Some(detail) => FieldError::invalid(path, scope.value.clone(), detail.render(scope.path, scope.value)),
            None if list => FieldError::too_many(path, len, self.max),
            None => FieldError::too_long(path, self.max),
        });
    }
}
