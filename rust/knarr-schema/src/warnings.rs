//! Warning rules, which never reject an object. Each error from a `fail` node is sent to the client as a warning of the
//! form `path: detail`.

use crate::error::CompileError;
use crate::rules::{self, Builder, Node, RuleGroups};
use knarr_value::Value;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct Warnings(Vec<Node>);

impl Warnings {
    pub fn build(docs: &[Json], builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        builder.build_nodes("warnings", docs).map(Self)
    }

    pub fn run(&self, groups: &RuleGroups, new: &Value, old: Option<&Value>) -> Vec<String> {
        let found = rules::run(&self.0, groups, new, old);
        found
            .into_iter()
            .map(|e| if e.path == "<nil>" { e.detail } else { format!("{}: {}", e.path, e.detail) })
            .collect()
    }
}
