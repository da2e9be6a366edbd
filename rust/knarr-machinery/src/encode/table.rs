//! Tables, which `kubectl get` prints. The compiled kind computes columns and cells; this module encodes them.

use knarr_base::{Revision, WallTime};
use knarr_value::{Value, json};

use crate::encode::object::{self, ListMeta};
use crate::registry::KindEntry;
use crate::status::Status;

/// Which part of its object each row contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum IncludeObject {
    None,
    Metadata,
    Object,
}

impl IncludeObject {
    /// Parses `includeObject`. Errors: 400 for an unknown value.
    pub fn parse(word: &str) -> Result<Self, Status> {
        match word {
            "None" => Ok(IncludeObject::None),
            "" | "Metadata" => Ok(IncludeObject::Metadata),
            "Object" => Ok(IncludeObject::Object),
            other => Err(Status::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        }
    }
}

/// Writes a Table up to the opening bracket of `rows`. If `definitions` is set, includes the column definitions. A
/// watch omits them after its first event.
pub(crate) fn write_header(entry: &KindEntry, version: &str, meta: &ListMeta, definitions: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"kind\":\"Table\",\"apiVersion\":\"meta.k8s.io/");
    out.extend_from_slice(version.as_bytes());
    out.extend_from_slice(b"\",\"metadata\":{");
    meta.write(out);
    out.extend_from_slice(b"},\"columnDefinitions\":");
    if definitions {
        json::write(&Value::List(entry.compiled.columns.definitions()), out);
    } else {
        out.extend_from_slice(b"null");
    }
    out.extend_from_slice(b",\"rows\":[");
}

/// Writes the table row of a stored object.
pub(crate) fn write_row(
    entry: &KindEntry,
    version: &str,
    include: IncludeObject,
    bytes: &[u8],
    revision: Revision,
    now: WallTime,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    // Cells are computed from the stored form, whichever form is requested.
    let value = match entry.compiled.storage {
        None => object::decode_object(entry, bytes, revision)?,
        Some(_) => object::decode_in_storage_version(entry, bytes, revision)?,
    };
    write_cells(entry, &value, now, out);
    write_object(entry, version, include, bytes, revision, out)
}

/// Writes the end of a row: the requested part of its object.
pub(crate) fn write_object(
    entry: &KindEntry,
    version: &str,
    include: IncludeObject,
    bytes: &[u8],
    revision: Revision,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    match include {
        IncludeObject::None => out.extend_from_slice(b"null"),
        IncludeObject::Metadata => object::append_partial_metadata(version, bytes, revision, out)?,
        IncludeObject::Object => object::append_json(entry, true, bytes, revision, out)?,
    }
    out.push(b'}');
    Ok(())
}

/// Like `write_cells`, but appends ` (default)` to the name. Use it for the default object of a kind, such as the
/// default StorageClass.
pub(crate) fn write_default_cells(entry: &KindEntry, mut value: Value, now: WallTime, out: &mut Vec<u8>) {
    let name = format!("{} (default)", value.str_at(&["metadata", "name"]));
    value.set_path(&["metadata", "name"], name);
    write_cells(entry, &value, now, out);
}

/// Writes the start of a row: `{"cells":[...],"object":`.
pub(crate) fn write_cells(entry: &KindEntry, value: &Value, now: WallTime, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"cells\":");
    json::write(&Value::List(entry.compiled.columns.cells(value, now)), out);
    out.extend_from_slice(b",\"object\":");
}
