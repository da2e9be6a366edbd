//! JSON merge patch (RFC 7386): null removes, objects merge, everything else replaces.

use knarr_value::{Map, Value};

use super::PatchError;

/// Applies `patch` to `doc`. A patch that is not an object replaces the document, as in the RFC; see
/// [`merge_patch_checked`] for the behavior of kube-apiserver.
pub fn merge_patch(doc: Value, patch: Value) -> Value {
    let Value::Map(patch) = patch else { return patch };
    let mut doc = match doc {
        Value::Map(map) => map,
        _ => Default::default(),
    };
    remove_keys_set_to_null(&mut doc, &patch);
    for (key, change) in patch {
        match change {
            Value::Null => {}
            Value::Map(_) => {
                // Merge in place, so that the object's keys keep their order.
                let slot = doc.entry(&key);
                *slot = merge_patch(slot.take(), change);
            }
            other => {
                doc.insert(key, other);
            }
        }
    }
    Value::Map(doc)
}

/// Removes the keys that the patch sets to null. Uses one pass, because removing them one by one takes quadratic time.
pub(super) fn remove_keys_set_to_null(doc: &mut Map, patch: &Map) {
    if patch.values().any(Value::is_null) {
        doc.retain(|key, _| !patch.get(key).is_some_and(Value::is_null));
    }
}

/// Applies a request's merge patch. Fails with `BadRequest` and Go's text if the patch is not an object.
pub fn merge_patch_checked(doc: Value, patch: Value) -> Result<Value, PatchError> {
    let kind = match &patch {
        Value::Map(_) => return Ok(merge_patch(doc, patch)),
        Value::Null => return Err(PatchError::BadRequest("Invalid JSON Patch".into())),
        other => other.type_name(),
    };
    Err(PatchError::BadRequest(format!(
        "error decoding patch: json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"
    )))
}
