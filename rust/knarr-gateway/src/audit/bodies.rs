//! Converts the bodies of requests and responses, in any encoding, to the JSON of an event.

use bytes::Bytes;
use knarr_value::types::{TypeId, TypeTable};
use knarr_value::{Map, Value, json, protobuf, value, yaml};

/// A body larger than this is left out of its audit event.
pub(super) const BYTES_MAX: usize = 8 << 20;
/// The kind appears within this many bytes of the start of a JSON or protobuf body.
const KIND_BYTES_MAX: usize = 32;

fn find_type_id(types: &TypeTable, api_version: &str, kind: &str) -> Option<TypeId> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    types.id_of_kind(group, version, kind).or_else(|| {
        let is_meta = matches!(group, "" | "meta.k8s.io");
        types.id(&format!("io.k8s.apimachinery.pkg.apis.meta.v1.{kind}")).filter(|_| is_meta)
    })
}

fn with_kind(api_version: &str, kind: &str, object: Value) -> Value {
    let Value::Map(mut fields) = object else { return object };
    fields.retain(|name, _| !matches!(name, "kind" | "apiVersion"));
    fields.insert_at(0, "kind", kind);
    fields.insert_at(1, "apiVersion", api_version);
    Value::Map(fields)
}

pub(super) fn without_unknown_fields(types: &TypeTable, api_version: &str, kind: &str, object: &Value) -> Value {
    let decoded = find_type_id(types, api_version, kind)
        .and_then(|id| knarr_schema::decode::decode(types, id, kind, object.clone()).ok());
    with_kind(api_version, kind, decoded.map_or_else(|| object.clone(), |decoded| decoded.value))
}

/// Whether a successful response may be a Status. This cheap check avoids decoding other responses.
pub(super) fn may_be_status(content_type: &str, chunks: &[Bytes]) -> bool {
    let [only] = chunks else { return false };
    let start = &only[..only.len().min(KIND_BYTES_MAX)];
    start.windows(6).any(|word| word == b"Status")
        || (content_type.ends_with("yaml") && memchr::memmem::find(only, b"\nkind: Status\n").is_some())
}

/// Returns None if the body is not an object.
pub(super) fn decode(types: &TypeTable, content_type: &str, body: &[u8]) -> Option<Value> {
    let value = match content_type.split(';').next()? {
        "application/json" => json::from_slice(body).ok()?,
        "application/yaml" => yaml::parse_all(body).ok()?.into_iter().next()?.value,
        "application/vnd.kubernetes.protobuf" => {
            let wrapped = protobuf::unwrap(body).ok()?;
            let id = find_type_id(types, wrapped.api_version, wrapped.kind)?;
            with_kind(wrapped.api_version, wrapped.kind, protobuf::decode(types, id, wrapped.raw).ok()?)
        }
        _ => return None,
    };
    value.as_map().is_some().then_some(value)
}

/// Builds an event's `responseStatus`. Returns None if the response is not a Status.
pub(super) fn encode_response_status(response: &Value, code: u16) -> Option<Vec<u8>> {
    if (response.str_at(&["kind"]), response.str_at(&["apiVersion"])) != ("Status", "v1") {
        return None;
    }
    let mut status = Map::new();
    status.insert("metadata", value!({}));
    for field in ["status", "message", "reason", "details"] {
        if let Some(given) = response.get(field).filter(|given| given.as_str() != Some("") && !given.is_null()) {
            status.insert(field, given.clone());
        }
    }
    status.insert("code", i64::from(code));
    Some(json::to_vec(&Value::Map(status)))
}

/// Removes managedFields from an object, the items of a list, or the rows of a Table.
pub(super) fn remove_managed_fields(object: &mut Value) {
    object.remove_path(&["metadata", "managedFields"]);
    let (list, path) = match object.str_at(&["kind"]) {
        "Table" => ("rows", &["object", "metadata", "managedFields"][..]),
        _ => ("items", &["metadata", "managedFields"][..]),
    };
    for item in object.get_mut(list).and_then(Value::as_list_mut).into_iter().flatten() {
        item.remove_path(path);
    }
}
