//! `fail`: always reports an error; the surrounding `when` decides whether it applies. Also `forbidden`: an error if
//! the value is set.

use super::condition::ValueRef;
use super::text::MessageTemplate;
use super::{Scope, is_unset};
use crate::error::{CompileError, FieldError, Reason};
use knarr_value::{Str, Value};
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct FailRule {
    reason: Reason,
    detail: MessageTemplate,
    /// The child field that the error is reported on.
    report: Option<Str>,
    shown: ValueDisplay,
    /// Fail only if the value is set and not empty.
    if_set: bool,
}

#[derive(Debug)]
enum ValueDisplay {
    Here,
    At(ValueRef),
    Constant(Value),
}

impl FailRule {
    pub fn build(at: &str, doc: &Json) -> Result<Self, CompileError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        struct Doc {
            reason: String,
            #[serde(default)]
            detail: MessageTemplate,
            report: Option<Str>,
            value: Option<Json>,
            value_at: Option<String>,
            #[serde(default)]
            if_set: bool,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        let reason = match doc.reason.as_str() {
            "required" => Reason::Required,
            "invalid" => Reason::Invalid,
            "forbidden" => Reason::Forbidden,
            "duplicate" => Reason::Duplicate,
            "notFound" => Reason::NotFound,
            other => return Err(CompileError::new(at, format!("no reason is called {other}"))),
        };
        let shown = match (&doc.value, &doc.value_at) {
            (Some(value), _) => ValueDisplay::Constant(super::to_value(value)),
            (None, Some(place)) => ValueDisplay::At(ValueRef::parse(at, place)?),
            (None, None) => ValueDisplay::Here,
        };
        Ok(Self { reason, detail: doc.detail, report: doc.report, shown, if_set: doc.if_set })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        if self.if_set && is_unset(scope.value) {
            return;
        }
        let path = scope.path.child_or_self(self.report.as_deref());
        let value = match &self.shown {
            ValueDisplay::Here => scope.value.clone(),
            ValueDisplay::At(place) => place.resolve(scope).clone(),
            ValueDisplay::Constant(value) => value.clone(),
        };
        let detail = self.detail.render(scope.path, &value);
        errors.push(FieldError { path, reason: self.reason, value: Some(value), detail });
    }
}
