//! `native`: a rule written in Rust, with the arguments from its declaration.

use super::{Scope, parse_node_args};
use crate::error::{CompileError, FieldError};
use crate::library::{Check, Library};
use serde_json::Value as Json;

pub struct NativeRule {
    name: String,
    check: Box<Check>,
}

impl std::fmt::Debug for NativeRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Native({})", self.name)
    }
}

impl NativeRule {
    pub fn build(at: &str, doc: &Json, library: &Library) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            name: String,
            with: Option<Json>,
        }
        let doc: Doc = parse_node_args(at, doc)?;
        Ok(Self { check: library.build_rule(at, &doc.name, doc.with)?, name: doc.name })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        (self.check)(scope, errors);
    }
}
