//! Fits an object to its schema: removes unknown fields and surplus nulls, sets defaults, and sorts.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/{pruning,defaulting,objectmeta}`.

use knarr_value::types::{TypeId, TypeTable};
use knarr_value::{Map, Value};

use super::node::{ChildSchema, DEFAULT_BYTES_MAX, Node, default_growth_bytes, needs_default};
use crate::decode::{DecodeError, decode};
use crate::error::{FieldError, quote};
use crate::path::Path;

/// Whether the field is apiVersion, kind or metadata.
pub fn is_resource_field(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

/// Removes unknown fields and adds their paths to `unknown`. List items inherit `preserves_unknown` from their list.
pub fn prune(
    value: &mut Value,
    node: Option<&Node>,
    preserves_unknown: bool,
    path: &Path<'_>,
    unknown: &mut Vec<String>,
) {
    let preserves_unknown = preserves_unknown || node.is_some_and(|node| node.preserves_unknown_fields);
    match value {
        Value::Map(_) if preserves_unknown && node.is_none() => {}
        Value::Map(map) => {
            let Some(node) = node else {
                unknown.extend(map.keys().map(|name| path.child(name)));
                map.clear();
                return;
            };
            let surplus = |name: &str| {
                !(node.embedded && is_resource_field(name)) && matches!(node.child(name), ChildSchema::Unknown)
            };
            if !preserves_unknown && map.keys().any(|name| surplus(name)) {
                map.retain(|name, _| {
                    let gone = surplus(name);
                    if gone {
                        unknown.push(path.child(name));
                    }
                    !gone
                });
            }
            for (name, inner) in map.iter_mut() {
                match node.child(name) {
                    _ if node.embedded && is_resource_field(name) => {}
                    ChildSchema::Known(below) => prune(inner, Some(below), false, &path.field(name), unknown),
                    ChildSchema::Untyped => prune(inner, None, false, &path.field(name), unknown),
                    ChildSchema::Unknown => {}
                }
            }
        }
        Value::List(items) => {
            let below = node.and_then(|node| node.items.as_deref());
            for (index, item) in items.iter_mut().enumerate() {
                prune(item, below, preserves_unknown, &path.index(index), unknown);
            }
        }
        _ => {}
    }
}

/// Removes null fields that are not nullable and have no default.
pub fn drop_nulls(value: &mut Value, node: &Node) {
    match value {
        Value::Map(map) => {
            let known = |name: &str| match node.child(name) {
                ChildSchema::Known(below) => Some(below),
                _ => None,
            };
            let surplus = |name: &str, inner: &Value| {
                inner.is_null() && known(name).is_some_and(|below| !below.nullable && below.default.is_none())
            };
            if map.iter().any(|(name, inner)| surplus(name, inner)) {
                map.retain(|name, inner| !surplus(name, inner));
            }
            for (name, inner) in map.iter_mut() {
                if let Some(below) = known(name) {
                    drop_nulls(inner, below);
                }
            }
        }
        Value::List(items) => {
            if let Some(below) = &node.items {
                items.iter_mut().for_each(|item| drop_nulls(item, below));
            }
        }
        _ => {}
    }
}

/// Sets the defaults of missing fields and of non-nullable null fields. Does nothing if the defaults would add more
/// than `DEFAULT_BYTES_MAX`. A write that exceeds this limit is rejected, but the object may have been stored before
/// its schema got these defaults.
pub fn apply_defaults(value: &mut Value, node: &Node) {
    if default_growth_bytes(value, node) <= DEFAULT_BYTES_MAX {
        apply_defaults_unchecked(value, node);
    }
}

fn apply_defaults_unchecked(value: &mut Value, node: &Node) {
    if !node.has_defaults {
        return;
    }
    match value {
        Value::Map(map) => {
            for (name, below) in &node.properties {
                if let Some(default) = &below.default
                    && needs_default(map.get(name), below)
                {
                    map.insert(name.clone(), default.clone());
                }
            }
            for (name, inner) in map.iter_mut() {
                let ChildSchema::Known(below) = node.child(name) else { continue };
                if inner.is_null() && !below.nullable {
                    *inner = below.default.clone().unwrap_or_default();
                }
                apply_defaults_unchecked(inner, below);
            }
        }
        Value::List(items) => {
            let Some(below) = &node.items else { return };
            for item in items {
                if item.is_null() && !below.nullable {
                    *item = below.default.clone().unwrap_or_default();
                }
                apply_defaults_unchecked(item, below);
            }
        }
        _ => {}
    }
}

/// Canonicalizes the metadata of all embedded objects. Fails on a type mismatch.
pub fn decode_embedded(
    types: &TypeTable,
    meta: TypeId,
    value: &mut Value,
    node: &Node,
    path: &Path<'_>,
    unknown: &mut Vec<String>,
) -> Result<(), DecodeError> {
    if !node.has_embedded {
        return Ok(());
    }
    match value {
        Value::Map(map) => {
            for (name, inner) in map.iter_mut() {
                let ChildSchema::Known(below) = node.child(name) else { continue };
                let here = path.field(name);
                if let (true, Value::Map(object)) = (below.embedded, &mut *inner) {
                    decode_resource_fields(types, meta, object, &here, unknown)?;
                }
                decode_embedded(types, meta, inner, below, &here, unknown)?;
            }
        }
        Value::List(items) => {
            let Some(below) = &node.items else { return Ok(()) };
            for (index, item) in items.iter_mut().enumerate() {
                let here = path.index(index);
                if let (true, Value::Map(object)) = (below.embedded, &mut *item) {
                    decode_resource_fields(types, meta, object, &here, unknown)?;
                }
                decode_embedded(types, meta, item, below, &here, unknown)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Decodes apiVersion, kind and metadata of one embedded object.
fn decode_resource_fields(
    types: &TypeTable,
    meta: TypeId,
    object: &mut Map,
    path: &Path<'_>,
    unknown: &mut Vec<String>,
) -> Result<(), DecodeError> {
    for name in ["apiVersion", "kind"] {
        if let Some(value) = object.get(name).filter(|value| value.as_str().is_none()) {
            let error = FieldError::invalid(path.child(name), value.clone(), "must be a string");
            return Err(DecodeError::from_message(error.to_string()));
        }
    }
    if let Some(metadata) = object.get_mut("metadata") {
        let place = path.child("metadata");
        let decoded = decode_metadata(types, meta, metadata.clone(), &place, unknown);
        *metadata = decoded.map_err(|error| {
            let error = FieldError::invalid(place, metadata.clone(), error.to_string());
            DecodeError::from_message(error.to_string())
        })?;
    }
    Ok(())
}

/// Decodes metadata. The path of each unknown field is added to `unknown`, with `place` as its prefix.
pub fn decode_metadata(
    types: &TypeTable,
    meta: TypeId,
    given: Value,
    place: &str,
    unknown: &mut Vec<String>,
) -> Result<Value, DecodeError> {
    if given.is_null() {
        return Ok(Value::Map(Map::new()));
    }
    let decoded = decode(types, meta, "ObjectMeta", given)?;
    let name = |text: &String| text.strip_circumfix("unknown field \"", '"').map(str::to_owned);
    unknown.extend(decoded.unknown.iter().filter_map(name).map(|name| format!("{place}.{name}")));
    Ok(decoded.value)
}

/// Formats a strict decoding error: `unknown field "spec.x"`.
pub fn unknown_field_message(path: &str) -> String {
    format!("unknown field {}", quote(path))
}

/// Sorts fields by name, as Go sorts map keys, so that equal objects have equal JSON. Metadata keeps its own order.
pub fn sort_fields(value: &mut Value) {
    if let Value::Map(map) = value {
        map.sort_keys();
        map.iter_mut().filter(|(name, _)| name.as_str() != "metadata").for_each(|(_, inner)| sort_recursively(inner));
    }
}

/// Sorts all maps by key, as Go's JSON encoder does.
pub(crate) fn sort_recursively(value: &mut Value) {
    match value {
        Value::Map(map) => {
            map.sort_keys();
            map.values_mut().for_each(sort_recursively);
        }
        Value::List(items) => items.iter_mut().for_each(sort_recursively),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn nested_defaults_are_counted_without_being_built() {
        let mut schema = value!({"type": "string", "default": "x"});
        for level in 0..10 {
            let item = value!({"type": "object", "properties": {"a": (schema)}});
            schema = value!({"type": "array", "items": (item), "default": (Value::List(vec![value!({}); 100]))});
            let root = Node::build(&value!({"type": "object", "properties": {"a": (schema.clone())}}), true);
            let mut object = value!({});
            assert_eq!(default_growth_bytes(&object, &root) > DEFAULT_BYTES_MAX, level >= 2);
            apply_defaults(&mut object, &root);
            assert_eq!(object.get("a").is_none(), level >= 2);
        }
    }
}
