//! `eachNew`: applies rules to the items that an update adds to a list. Examples are new tolerations, and new
//! finalizers on an object that is being deleted.

use super::{Node, Scope};
use crate::error::FieldError;

#[derive(Debug)]
pub struct NewItemsRule(pub Vec<Node>);

impl NewItemsRule {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let known = scope.old.and_then(|old| old.as_list()).unwrap_or(&[]);
        // Compare items by their JSON, which is canonical after decoding.
        let texts: std::collections::BTreeSet<_> = known.iter().map(knarr_value::json::to_vec).collect();
        for (index, value) in scope.value.items().iter().enumerate() {
            if !known.is_empty() && texts.contains(&knarr_value::json::to_vec(value)) {
                continue;
            }
            let path = scope.path.index(index);
            Scope { value, old: None, path: &path, ..*scope }.run(&self.0, errors);
        }
    }
}
