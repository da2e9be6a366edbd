//! `required`: the value must exist and not be empty.

use super::text::MessageTemplate;
use super::{Scope, is_unset};
use crate::error::FieldError;
use knarr_value::Value;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Required {
    detail: MessageTemplate,
    /// Only null counts as missing, not an empty string, list or struct (for a pointer in Go).
    pointer: bool,
    /// Zero also counts as missing (for a non-pointer integer in Go).
    number: bool,
}

impl Required {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let missing = match scope.value {
            Value::Null => true,
            Value::Int(0) => self.number,
            value => !self.pointer && is_unset(value),
        };
        if missing {
            errors.push(FieldError::required(scope.path.text(), self.detail.render(scope.path, scope.value)));
        }
    }
}
