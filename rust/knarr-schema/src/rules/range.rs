//! `range`: a number must be within limits. If the option `zero` is set, an absent number counts as 0, like a
//! non-pointer integer in Go. Without that option, an absent number is not checked.

use super::Scope;
use super::text::MessageTemplate;
use crate::error::FieldError;
use knarr_value::Value;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Range {
    min: Option<i64>,
    max: Option<i64>,
    #[serde(default)]
    pub(super) zero: bool,
    detail: Option<MessageTemplate>,
}

impl Range {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let number = match scope.value {
            Value::Int(n) => *n,
            Value::Null if self.zero => 0,
            _ => return,
        };
        if self.min.is_some_and(|min| number < min) || self.max.is_some_and(|max| number > max) {
            let detail = match &self.detail {
                Some(detail) => detail.render(scope.path, &Value::Int(number)),
                None => self.error_detail(),
            };
            errors.push(FieldError::invalid(scope.path.text(), Value::Int(number), detail));
        }
    }

    fn error_detail(&self) -> String {
        match (self.min, self.max) {
            (Some(min), Some(max)) => format!("must be between {min} and {max}, inclusive"),
            (Some(1), None) => "must be greater than 0".into(),
            (Some(min), None) => format!("must be greater than or equal to {min}"),
            (None, Some(max)) => format!("must be less than or equal to {max}"),
            (None, None) => String::new(),
        }
    }
}
