//! `reference`: the string must name a list item elsewhere in the object, by that item's key. For example, a mount must
//! name a volume.

use super::Scope;
use super::condition::ValueRef;
use super::text::MessageTemplate;
use crate::error::{CompileError, FieldError};
use knarr_value::{Str, Value};
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct ReferenceRule {
    list: ValueRef,
    key: Str,
    /// If set, report an Invalid error with this detail instead of NotFound.
    invalid: Option<MessageTemplate>,
}

impl ReferenceRule {
    pub fn build(at: &str, doc: &Json) -> Result<Self, CompileError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            list: String,
            key: Str,
            invalid: Option<MessageTemplate>,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        Ok(Self { list: ValueRef::parse(at, &doc.list)?, key: doc.key, invalid: doc.invalid })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let text = scope.value.as_str().unwrap_or("");
        let items = self.list.resolve(scope).items();
        if items.iter().any(|item| item.get(&self.key).and_then(Value::as_str).unwrap_or("") == text) {
            return;
        }
        let (path, value) = (scope.path.text(), Value::Str(Str::from(text)));
        errors.push(match &self.invalid {
            Some(detail) => {
                let detail = detail.render(scope.path, &value);
                FieldError::invalid(path, value, detail)
            }
            None => FieldError::not_found(path, value),
        });
    }
}
