//! `eachNew`: applies rules to the items of a list that are not in the old list, such as new finalizers of an object
//! that is being deleted, or new tolerations.

use super::{Builder, Node, Scope};
use crate::error::{CompileError, FieldError};
use serde_json::Value as Json;

#[derive(Debug)]
pub struct EachNew(Vec<Node>);

impl EachNew {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            rules: Vec<Json>,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        builder.build_nodes(at, &doc.rules).map(Self)
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let known = scope.old.and_then(|old| old.as_list()).unwrap_or(&[]);
        // Compare items by their JSON, which is canonical after decoding.
        let texts: std::collections::BTreeSet<_> = known.iter().map(knarr_value::json::to_vec).collect();
        for (index, value) in scope.value.as_list().unwrap_or(&[]).iter().enumerate() {
            if !known.is_empty() && texts.contains(&knarr_value::json::to_vec(value)) {
                continue;
            }
            let path = scope.path.index(index);
            Scope { value, old: None, path: &path, ..*scope }.run(&self.0, errors);
        }
    }
}
