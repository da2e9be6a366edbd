//! `union`: exactly one of several fields must be set, as in Go unions such as volume sources and probe handlers.
//! If several fields are set, only the first is validated, and each of the others gets a Forbidden error.

use super::text::MessageTemplate;
use super::{Builder, Node, Scope};
use crate::error::{CompileError, FieldError};
use knarr_value::Str;
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct UnionRule {
    members: Vec<(Str, Vec<Node>)>,
    /// The detail of the Required error if no member is set. None allows an empty union.
    none: Option<MessageTemplate>,
    many: MessageTemplate,
}

impl UnionRule {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            members: Vec<(Str, Vec<Json>)>,
            none: Option<MessageTemplate>,
            many: MessageTemplate,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        let mut members = Vec::new();
        for (name, rules) in &doc.members {
            members.push((name.clone(), builder.build_nodes(at, rules)?));
        }
        Ok(Self { members, none: doc.none, many: doc.many })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let mut count = 0;
        for (name, rules) in &self.members {
            let value = scope.get(name);
            if value.is_null() {
                continue;
            }
            count += 1;
            let path = scope.path.field(name);
            if count > 1 {
                errors.push(FieldError::forbidden(path.text(), self.many.render(&path, value)));
                continue;
            }
            let old = scope.old.map(|old| old.get(name).unwrap_or(&super::NULL));
            Scope { value, old, path: &path, ..*scope }.run(rules, errors);
        }
        if let (0, Some(none)) = (count, &self.none) {
            errors.push(FieldError::required(scope.path.text(), none.render(scope.path, scope.value)));
        }
    }
}
