//! Merges the apply configuration of a MutatingAdmissionPolicy into an object. No field changes its owner.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating/patch/smd.go`.

use knarr_value::{TypeTable, Value};

use super::apply::describe_schema_errors;
use super::shape::{ListMergeStrategy, ResolvedType, TypeRef, entry_type};
use super::{Schema, walk};

/// Returns the merged object. Fails if the configuration does not fit the schema. Also fails if the configuration sets
/// an atomic list or map, because that would silently remove the entries that the configuration omits.
pub fn merge_configuration(schema: Schema<'_>, object: &Value, configuration: &Value) -> Result<Value, String> {
    let (types, root) = (schema.types, schema.root_type());
    if let Some(errors) = describe_schema_errors(schema, configuration) {
        return Err(format!("failed to convert patch object to typed object: {errors}"));
    }
    let mut atomic = Vec::new();
    find_atomic_paths(types, root, configuration, "", &mut atomic);
    if !atomic.is_empty() {
        let paths = atomic.join(", ");
        return Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {paths}"));
    }
    Ok(walk::merge(types, root, Some(object), Some(configuration)).unwrap_or_default())
}

/// Collects the paths of atomic lists and maps. As in Kubernetes, only declared fields are searched.
fn find_atomic_paths(types: &TypeTable, type_ref: TypeRef<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    match (type_ref.resolve(types, Some(value)), value) {
        (ResolvedType::Map { atomic, fields, values }, Value::Map(map)) => {
            found.extend(atomic.then(|| path.to_owned()));
            for (key, inner) in map {
                if let Some(below) = entry_type(fields, values, key).filter(|_| fields.contains(key)) {
                    find_atomic_paths(types, below, inner, &format!("{path}.{key}"), found);
                }
            }
        }
        (ResolvedType::List { relation, element }, Value::List(items)) => {
            found.extend(matches!(relation, ListMergeStrategy::Atomic).then(|| path.to_owned()));
            for (index, item) in items.iter().enumerate() {
                find_atomic_paths(types, element, item, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}
