//! `format`: the string must have a named format ([`crate::formats`]). Each violation becomes an Invalid error. An
//! absent value is checked only if the option `empty` is set.

use super::Scope;
use crate::error::{CompileError, FieldError};
use crate::formats::{self, Format};
use knarr_value::{Str, Value};
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct FormatRule {
    format: Format,
    pub(super) empty: bool,
    /// The child field that errors are reported on.
    at: Option<Str>,
    /// Whether the value is a name prefix, which may end in a dash.
    prefix: bool,
    /// A prefix for every message.
    before: String,
}

impl FormatRule {
    pub fn build(at: &str, doc: &Json) -> Result<Self, CompileError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            format: String,
            #[serde(default)]
            empty: bool,
            report: Option<Str>,
            #[serde(default)]
            prefix: bool,
            #[serde(default)]
            before: String,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        let format = formats::by_name(&doc.format)
            .ok_or_else(|| CompileError::new(at, format!("no format is called {}", doc.format)))?;
        Ok(Self { format, empty: doc.empty, at: doc.report, prefix: doc.prefix, before: doc.before })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let text = scope.value.as_str().unwrap_or("");
        if text.is_empty() && !self.empty {
            return;
        }
        let messages = match self.prefix {
            true => (self.format)(&formats::mask_trailing_dash(text)),
            false => (self.format)(text),
        };
        for message in messages {
            let path = scope.path.child_or_self(self.at.as_deref());
            errors.push(FieldError::invalid(path, Value::Str(Str::from(text)), format!("{}{message}", self.before)));
        }
    }
}
