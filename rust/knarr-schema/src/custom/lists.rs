//! Validates that lists of type `set` and `map` have no duplicates, and that embedded objects have valid metadata.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/{listtype,objectmeta}`.

use knarr_value::{Map, Str, Value};

use super::node::{ChildSchema, List, Node};
use crate::error::FieldError;
use crate::formats;
use crate::path::Path;
use crate::rules::meta::{Finalizers, MetadataRule};
use crate::rules::scope::{Frame, NoGroups, Scope};

/// Reports duplicates in all lists of type `set` or `map`.
pub fn validate_unique(value: &Value, node: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    match value {
        Value::Map(map) => {
            for (name, inner) in map {
                match (node.property(name), node.child(name)) {
                    (Some(below), _) => validate_unique(inner, below, &path.field(name), errors),
                    (None, ChildSchema::Known(below)) => validate_unique(inner, below, &path.key(name), errors),
                    _ => {}
                }
            }
        }
        Value::List(items) => {
            match &node.list {
                List::Atomic => {}
                List::Set => report_duplicates(items, path, errors),
                List::Map(keys) => {
                    if let Some((index, item)) =
                        items.iter().enumerate().find(|(_, item)| !item.is_null() && item.as_map().is_none())
                    {
                        let detail = "must be an object for an array of list-type map";
                        errors.push(FieldError::invalid(path.index(index).text(), item.clone(), detail));
                    } else {
                        let item_keys: Vec<Value> = items.iter().map(|item| key_of(item, keys)).collect();
                        report_duplicates(&item_keys, path, errors);
                    }
                }
            }
            if let Some(below) = &node.items {
                for (index, item) in items.iter().enumerate() {
                    validate_unique(item, below, &path.index(index), errors);
                }
            }
        }
        _ => {}
    }
}

fn key_of(item: &Value, keys: &[Str]) -> Value {
    let fields = keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
    Value::Map(fields.collect::<Map>())
}

/// Reports the second occurrence of each item.
fn report_duplicates(items: &[Value], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut seen: std::collections::BTreeMap<String, usize> = std::collections::BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        let times = seen.entry(item.to_string()).or_default();
        *times += 1;
        if *times == 2 {
            errors.push(FieldError::duplicate(path.index(index).text(), item.clone()));
        }
    }
}

/// Validates all embedded objects below a value. The root is validated elsewhere.
pub fn validate_embedded(value: &Value, node: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if !node.has_embedded {
        return;
    }
    match value {
        Value::Map(map) => {
            for (name, inner) in map {
                if let ChildSchema::Known(below) = node.child(name) {
                    let here = if node.property(name).is_some() { path.field(name) } else { path.key(name) };
                    validate_subtree(inner, below, &here, errors);
                }
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                if let Some(below) = &node.items {
                    validate_subtree(item, below, &path.index(index), errors);
                }
            }
        }
        _ => {}
    }
}

/// Validates a value if it is an embedded object, then its descendants.
pub fn validate_subtree(value: &Value, node: &Node, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let (true, Value::Map(object)) = (node.embedded, value) {
        validate_resource_fields(object, path, errors);
    }
    validate_embedded(value, node, path, errors);
}

fn validate_resource_fields(object: &Map, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(metadata) = object.get("metadata") {
        check_metadata(metadata.clone(), &path.field("metadata"), errors);
    }
    for name in ["apiVersion", "kind"] {
        let here = path.child(name);
        let Some(given) = object.get(name) else {
            errors.push(FieldError::required(here, ""));
            continue;
        };
        let text = given.as_str().unwrap_or("");
        let faults = if name == "kind" { formats::validate_dns1035_label(&text.to_lowercase()) } else { Vec::new() };
        if given.as_str().is_none() {
            errors.push(FieldError::invalid(here, given.clone(), "must be a string"));
        } else if text.is_empty() {
            errors.push(FieldError::invalid(here, text, "must not be empty"));
        } else if name == "apiVersion" && text.matches('/').count() > 1 {
            errors.push(FieldError::invalid(here, text, format!("unexpected GroupVersion string: {text}")));
        } else if !faults.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", faults.join(","));
            errors.push(FieldError::invalid(here, text, detail));
        }
    }
}

fn check_metadata(mut metadata: Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if metadata.str_at(&["name"]).is_empty() {
        metadata.set_path(&["name"], "unnamed"); // An embedded object needs no name.
    }
    let namespaced = !metadata.str_at(&["namespace"]).is_empty();
    let frame = Frame::new(&metadata, None, None);
    let scope = Scope { value: &metadata, old: None, path, frame: &frame, groups: &NoGroups };
    MetadataRule::Create { name: formats::validate_path_segment, namespaced, finalizers: Finalizers::Any }
        .run(&scope, errors);
}
