//! Encodes one stored object in every form and encoding.
//!
//! The common case, JSON of whole objects, needs no parsing. It joins four pieces: kind and apiVersion, the stored text
//! before the resourceVersion, the revision, and the rest of the stored text. Everything else (Tables, YAML, protobuf,
//! another API version) is converted through a `Value`.

use knarr_admission::Kind;
use knarr_base::Revision;
use knarr_store::Record;
use knarr_value::stored::{self, StoredRef};
use knarr_value::{Map, Value, protobuf};

use crate::encode::proto;
use crate::registry::KindEntry;
use crate::request::{Encoding, Form};
use crate::status::Status;

pub(crate) const JSON: &str = "application/json";
pub(crate) const YAML: &str = "application/yaml";
pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Returns the error for a record that cannot be decoded.
fn corrupt_record(error: impl std::fmt::Display) -> Status {
    Status::internal(format_args!("a stored object cannot be read: {error}"))
}

pub(crate) fn decode_header(bytes: &[u8]) -> Result<StoredRef<'_>, Status> {
    stored::decode(bytes).map_err(corrupt_record)
}

/// Decodes a record into a complete object in the version of `entry`.
pub(crate) fn decode_record(entry: &KindEntry, record: &Record) -> Result<Value, Status> {
    decode_object(entry, &record.value, record.mod_revision)
}

pub(crate) fn decode_object(entry: &KindEntry, bytes: &[u8], revision: Revision) -> Result<Value, Status> {
    let record = decode_header(bytes)?;
    if let Some(version) =
        entry.custom_kind_with_webhook().and_then(|custom| custom.conversion_source(record.version()))
    {
        // The caller must convert the record to the request's version first.
        return Err(Status::internal(format_args!("an object of version {version} was read without its webhook")));
    }
    let stored = record.to_value(revision).map_err(corrupt_record)?;
    let mut whole = Map::with_capacity(8);
    whole.insert("kind", entry.compiled.kind.clone());
    whole.insert("apiVersion", entry.api_version.clone());
    if let Value::Map(fields) = stored {
        for (name, field) in entry.served_versions.convert_stored_fields(&entry.compiled, record.version(), fields) {
            whole.insert(name, field);
        }
    }
    let mut whole = Value::Map(whole);
    if revision.0 == 0 {
        // For a dry run of a create, there is no revision.
        whole.remove_path(&["metadata", "resourceVersion"]);
    }
    Ok(whole)
}

/// Decodes a record for callers that need only the metadata of custom objects. Needs no conversion webhook.
pub(crate) fn decode_for_metadata(entry: &KindEntry, bytes: &[u8], revision: Revision) -> Result<Value, Status> {
    if entry.custom_kind_with_webhook().is_none() {
        return decode_object(entry, bytes, revision);
    }
    let mut object = decode_fields(&decode_header(bytes)?, revision)?;
    if revision.0 == 0 {
        object.remove_path(&["metadata", "resourceVersion"]);
    }
    Ok(object)
}

/// Decodes a record in the storage version of `entry`'s kind, without kind and apiVersion.
pub(crate) fn decode_in_storage_version(entry: &KindEntry, bytes: &[u8], revision: Revision) -> Result<Value, Status> {
    let record = decode_header(bytes)?;
    let value = record.to_value(revision).map_err(corrupt_record)?;
    let stored = entry.compiled.storage.as_ref().map_or("", |storage| &storage.version);
    Ok(match value {
        Value::Map(fields) if !record.version().is_empty() && record.version() != stored => {
            Value::Map(entry.served_versions.to_storage_version(record.version(), fields))
        }
        value => value,
    })
}

/// Returns the object with kind and apiVersion as its first fields.
pub(crate) fn with_type_meta(kind: &Kind, object: &Value) -> Value {
    let fields = object.as_map();
    let mut whole = Map::with_capacity(fields.map_or(0, Map::len) + 2);
    whole.insert("kind", kind.kind.clone());
    whole.insert("apiVersion", kind.api_version());
    for (name, field) in
        fields.into_iter().flatten().filter(|(name, _)| !matches!(name.as_str(), "kind" | "apiVersion"))
    {
        whole.insert(name.clone(), field.clone());
    }
    Value::Map(whole)
}

/// Decodes a record's fields without converting them to another version.
pub(crate) fn decode_fields(record: &StoredRef<'_>, revision: Revision) -> Result<Value, Status> {
    record.to_value(revision).map_err(corrupt_record)
}

/// Appends an object as JSON. Unless `with_head` is set, omits kind and apiVersion, as list items do.
pub(crate) fn append_json(
    entry: &KindEntry,
    with_head: bool,
    bytes: &[u8],
    revision: Revision,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    let stored = decode_header(bytes)?;
    if !entry.compiled.can_serve_unchanged(stored.version()) {
        let mut value = decode_object(entry, bytes, revision)?;
        if !with_head && let Some(map) = value.as_map_mut() {
            map.remove("kind");
            map.remove("apiVersion");
        }
        knarr_value::json::write(&value, out);
        return Ok(());
    }
    let before = stored.json_before_hole();
    if with_head {
        out.extend_from_slice(entry.head.as_bytes());
        out.extend_from_slice(&before[1..]);
    } else {
        out.extend_from_slice(before);
    }
    append_revision(revision, out);
    out.extend_from_slice(stored.json_after_hole());
    Ok(())
}

pub(crate) fn append_revision(revision: Revision, out: &mut Vec<u8>) {
    // Format the digits by hand: this runs for every object, and `fmt` is slower.
    let mut digits = [0u8; 20];
    let mut at = digits.len();
    let mut left = revision.0;
    loop {
        at -= 1;
        digits[at] = b'0' + (left % 10) as u8;
        left /= 10;
        if left == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
}

/// Appends `{"kind":"PartialObjectMetadata",...,"metadata":{...}}` without parsing, because the stored part begins with
/// the metadata.
pub(crate) fn append_partial_metadata(
    version: &str,
    bytes: &[u8],
    revision: Revision,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    let stored = decode_header(bytes)?;
    let (before, after) = (stored.json_before_hole(), stored.json_after_hole());
    out.extend_from_slice(b"{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"meta.k8s.io/");
    out.extend_from_slice(version.as_bytes());
    out.extend_from_slice(b"\",");
    out.extend_from_slice(&before[1..]);
    append_revision(revision, out);
    // Copy the rest of the metadata. `after` starts at the closing quote of the resourceVersion.
    let end = end_of_metadata(after).ok_or_else(|| corrupt_record("metadata does not end"))?;
    out.extend_from_slice(&after[..end]);
    out.push(b'}');
    Ok(())
}

/// The length of `after` up to and including the brace that closes metadata.
fn end_of_metadata(after: &[u8]) -> Option<usize> {
    let mut depth = 1;
    // Skip the closing quote of the resourceVersion, so that the scan starts outside a string.
    let mut at = usize::from(after.first() == Some(&b'"'));
    let mut in_string = false;
    while let Some(byte) = after.get(at) {
        match byte {
            b'\\' if in_string => at += 1,
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => depth += 1,
            b'}' | b']' if !in_string => {
                depth -= 1;
                if depth == 0 {
                    return Some(at + 1);
                }
            }
            _ => {}
        }
        at += 1;
    }
    None
}

/// The protobuf message of an object, without its envelope.
pub(crate) fn protobuf_message(entry: &KindEntry, value: &Value) -> Result<Vec<u8>, Status> {
    protobuf::encode(&entry.compiled.types, entry.compiled.type_id, value).map_err(corrupt_record)
}

/// The protobuf message PartialObjectMetadata: field 1 is the metadata.
pub(crate) fn partial_metadata_message(entry: &KindEntry, value: &Value) -> Result<Vec<u8>, Status> {
    let types = &entry.compiled.types;
    let id = types
        .id("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
        .ok_or_else(|| corrupt_record("ObjectMeta is not in the type table"))?;
    let metadata = value.get("metadata").cloned().unwrap_or_default();
    let inner = protobuf::encode(types, id, &metadata).map_err(corrupt_record)?;
    let mut out = Vec::with_capacity(inner.len() + 8);
    proto::write_bytes_field(1, &inner, &mut out);
    Ok(out)
}

/// Encodes an object, or only its metadata, as protobuf in an envelope.
pub(crate) fn encode_protobuf(entry: &KindEntry, form: Form, value: &Value) -> Result<Vec<u8>, Status> {
    Ok(match form {
        Form::PartialObjectMetadata { version } => protobuf::wrap(
            &format!("meta.k8s.io/{version}"),
            "PartialObjectMetadata",
            &partial_metadata_message(entry, value)?,
        ),
        _ => protobuf::wrap(&entry.api_version, &entry.compiled.kind, &protobuf_message(entry, value)?),
    })
}

/// Encodes a value as JSON or YAML.
pub(crate) fn encode_text(value: &Value, encoding: Encoding, pretty: bool) -> Vec<u8> {
    match encoding {
        Encoding::Yaml => knarr_value::yaml::to_string(value).into_bytes(),
        _ if pretty => {
            let mut out = Vec::with_capacity(1024);
            knarr_value::json::write_pretty(value, 2, &mut out);
            out
        }
        _ => {
            let mut out = knarr_value::json::to_vec(value);
            out.push(b'\n');
            out
        }
    }
}

pub(crate) fn content_type(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Json => JSON,
        Encoding::Yaml => YAML,
        Encoding::Protobuf => PROTOBUF,
    }
}

/// The metadata of a list response.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListMeta {
    pub revision: Revision,
    pub continue_token: String,
    pub remaining: Option<i64>,
}

impl ListMeta {
    /// Writes the metadata as JSON members, without the enclosing braces.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"\"resourceVersion\":\"");
        append_revision(self.revision, out);
        out.push(b'"');
        if !self.continue_token.is_empty() {
            out.extend_from_slice(b",\"continue\":");
            knarr_value::json::write_str(&self.continue_token, out);
        }
        if let Some(remaining) = self.remaining {
            out.extend_from_slice(format!(",\"remainingItemCount\":{remaining}").as_bytes());
        }
    }
}
