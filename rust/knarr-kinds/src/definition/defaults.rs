//! Validates the defaults in a schema against that schema.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/defaulting/validation.go`.

use knarr_schema::FieldError;
use knarr_schema::custom::{Node, check, lists, prune};
use knarr_schema::path::Path;
use knarr_value::Value;

/// Validates the defaults in a top-level schema. Defaults in metadata are rejected elsewhere.
pub fn validate_schema_defaults(root: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(default) = &root.default {
        validate_default(root, default, &path.field("default"), errors);
    }
    for (name, below) in root.properties.iter().filter(|(name, _)| name.as_str() != "metadata") {
        validate_subtree_defaults(below, &path.field("properties").key(name), errors);
    }
}

/// Validates the defaults of a schema and its descendants.
fn validate_subtree_defaults(node: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(default) = &node.default {
        validate_default(node, default, &path.field("default"), errors);
    }
    if !node.has_defaults {
        return;
    }
    if let Some(items) = &node.items {
        validate_subtree_defaults(items, &path.field("items"), errors);
    }
    for (name, below) in &node.properties {
        validate_subtree_defaults(below, &path.field("properties").key(name), errors);
    }
}

fn validate_default(node: &Node, default: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut pruned = default.clone();
    prune::prune(&mut pruned, Some(node), false, &Path::ROOT, &mut Vec::new());
    if pruned != *default {
        errors.push(FieldError::invalid(path.text(), default.clone(), "must not have unknown fields"));
    }
    let before = errors.len();
    lists::validate_subtree(default, node, path, errors);
    if errors.len() == before {
        errors.extend(check::check(node, default, &path.text(), None));
    }
}
