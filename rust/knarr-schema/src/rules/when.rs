//! `when`: applies some rules if a condition holds, and others if not.

use super::condition::Condition;
use super::{Builder, Node, Scope};
use crate::error::{CompileError, FieldError};
use serde_json::Value as Json;

#[derive(Debug)]
pub struct ConditionalRule {
    condition: Condition,
    then: Vec<Node>,
    otherwise: Vec<Node>,
}

impl ConditionalRule {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            #[serde(rename = "if")]
            condition: Json,
            #[serde(default)]
            then: Vec<Json>,
            #[serde(default, rename = "else")]
            otherwise: Vec<Json>,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        Ok(Self {
            condition: Condition::build(at, &doc.condition)?,
            then: builder.build_nodes(at, &doc.then)?,
            otherwise: builder.build_nodes(at, &doc.otherwise)?,
        })
    }

    pub(super) fn accepts_null(&self) -> bool {
        let holds = self.condition.holds_for_null();
        (holds == Some(false) || self.then.iter().all(Node::accepts_null))
            && (holds == Some(true) || self.otherwise.iter().all(Node::accepts_null))
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let nodes = if self.condition.holds(scope) { &self.then } else { &self.otherwise };
        scope.run(nodes, errors);
    }
}
