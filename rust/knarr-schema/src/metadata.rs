//! The metadata of objects, which all kinds have in common.

use knarr_base::WallTime;
use knarr_value::time::Timestamp;
use knarr_value::{Map, TypeTable, Value};

/// The finalizers that tell the garbage collector what to do with an object's dependents.
pub const ORPHAN: &str = "orphan";
pub const FOREGROUND: &str = "foregroundDeletion";

pub fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value.str_at(&["metadata", field])
}

pub fn name(value: &Value) -> &str {
    text(value, "name")
}

pub fn metadata(value: &mut Value) -> &mut Map {
    value.make_map().entry("metadata").make_map()
}

/// Sets a metadata field without regard to field order.
pub fn set(value: &mut Value, field: &str, to: impl Into<Value>) {
    metadata(value).insert(field, to);
}

pub fn remove(value: &mut Value, field: &str) {
    metadata(value).remove(field);
}

/// Sets a field of a struct, and keeps the fields in the type's canonical order.
pub fn insert_in_order(types: &TypeTable, type_name: &str, map: &mut Map, field: &str, to: impl Into<Value>) {
    let order = types.id(type_name).map(|id| &types.get(id).fields);
    let rank = |name: &str| order.and_then(|fields| fields.iter().position(|field| field.name == name));
    let own = rank(field);
    let at = map.keys().position(|key| rank(key) > own).unwrap_or(map.len());
    map.insert_at(at, field, to);
}

/// Formats a time for metadata: RFC 3339 in UTC, with whole seconds.
pub fn timestamp(at: WallTime) -> String {
    Timestamp { seconds: at.0.div_euclid(1_000_000), nanos: 0 }.rfc3339().into()
}

/// Whether the object has a deletionTimestamp.
pub fn is_deleting(value: &Value) -> bool {
    value.path(&["metadata", "deletionTimestamp"]).is_some_and(|at| !at.is_null())
}

pub fn finalizers(value: &Value) -> impl Iterator<Item = &str> {
    value.list_at(&["metadata", "finalizers"]).iter().filter_map(Value::as_str)
}

pub fn has_finalizers(value: &Value) -> bool {
    finalizers(value).next().is_some()
}

pub fn set_finalizers(value: &mut Value, finalizers: &[String]) {
    if finalizers.is_empty() {
        remove(value, "finalizers");
    } else {
        let list: Value = finalizers.iter().map(String::as_str).collect();
        set(value, "finalizers", list);
    }
}

pub fn generation(value: &Value) -> i64 {
    value.path(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0)
}

pub fn grace_period(value: &Value) -> Option<i64> {
    value.path(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64)
}

/// The order of ObjectMeta's fields in the Go struct.
const FIELD_ORDER: [&str; 15] = [
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "labels",
    "annotations",
    "ownerReferences",
    "finalizers",
    "managedFields",
];

/// Brings metadata's fields into canonical order, in which objects are stored.
pub fn canonicalize(value: &mut Value) {
    let map = metadata(value);
    let rank = |key: &str| FIELD_ORDER.iter().position(|one| *one == key).unwrap_or(FIELD_ORDER.len());
    if !map.keys().map(|key| rank(key)).is_sorted() {
        map.sort_by_key(rank);
    }
}

/// Generates a version 4 UUID from the given source of random numbers.
pub fn random_uuid(random: impl Fn() -> u64) -> String {
    let high = (random() & !0xf000) | 0x4000;
    let low = (random() & !(0b11 << 62)) | (0b10 << 62);
    let mut text = String::with_capacity(36);
    for (at, byte) in (u128::from(high) << 64 | u128::from(low)).to_be_bytes().into_iter().enumerate() {
        if matches!(at, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        for digit in [byte >> 4, byte & 15] {
            text.push(char::from(b"0123456789abcdef"[usize::from(digit)]));
        }
    }
    text
}
