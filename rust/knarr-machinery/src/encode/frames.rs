//! Watch frames. The hub calls these functions once per change, event type and encoding.

use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Clock, Revision};
use knarr_value::Value;
use knarr_watch::{Encoder, EncodingId, HubEvent, Kind};

use crate::encode::object::{self, ListMeta};
use crate::encode::proto;
use crate::encode::table::{self, IncludeObject};
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Accept, Encoding, Form};
use crate::status::Status;

/// The form of one watcher's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct FrameFormat {
    accept: Accept,
    include: IncludeObject,
    /// Whether to include a Table's column definitions. Only the first frame of a stream has them.
    definitions: bool,
}

/// Registers a watch's encoding with the hub. A Table gets a second encoding for its first frame, which includes the
/// column definitions.
pub(crate) fn register_encodings(
    machinery: &Machinery,
    entry: &Arc<KindEntry>,
    accept: Accept,
    include: IncludeObject,
) -> (EncodingId, Option<EncodingId>) {
    let one = |definitions: bool| {
        let format = FrameFormat { accept, include, definitions };
        machinery.hub.register_encoding(entry.resource, encoding_key(entry, format), || {
            make_encoder(Arc::clone(entry), format, Arc::clone(&machinery.clock))
        })
    };
    let first = matches!(accept.form, Form::Table { .. }).then(|| one(true));
    (one(false), first)
}

/// Hashes the kind, version and format, so that equal watches share an encoder.
fn encoding_key(entry: &KindEntry, format: FrameFormat) -> u64 {
    let fixed = foldhash::fast::FixedState::with_seed(0);
    fixed.hash_one((entry.serial, entry.compiled.version.as_str(), entry.compiled.group.as_str(), format))
}

fn event_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Added => "ADDED",
        Kind::Modified => "MODIFIED",
        Kind::Deleted => "DELETED",
        Kind::Bookmark | Kind::InitialEventsEnd => "BOOKMARK",
        Kind::Expired => "ERROR",
    }
}

fn make_encoder(entry: Arc<KindEntry>, format: FrameFormat, clock: Arc<dyn Clock>) -> Encoder {
    Arc::new(move |event| {
        // An object that cannot be encoded becomes an ERROR event, and the stream continues with the next one.
        encode_frame(&entry, format, &*clock, event).unwrap_or_else(|status| error_frame(format.accept, &status))
    })
}

fn encode_frame(
    entry: &KindEntry,
    format: FrameFormat,
    clock: &dyn Clock,
    event: &HubEvent<'_>,
) -> Result<Bytes, Status> {
    match event.kind {
        Kind::Added | Kind::Modified | Kind::Deleted => {}
        Kind::Bookmark => return bookmark_frame(entry, format, clock, event.revision, false),
        Kind::InitialEventsEnd => return bookmark_frame(entry, format, clock, event.revision, true),
        Kind::Expired => {
            return Ok(error_frame(format.accept, &Status::revision_too_old(event.revision.0, event.oldest.0)));
        }
    }
    let record = event.object().ok_or_else(|| Status::internal("an event without an object"))?;
    let (stored, revision) = (&record.value, event.revision);
    if format.accept.encoding == Encoding::Protobuf && !matches!(format.accept.form, Form::Table { .. }) {
        let value = match format.accept.form {
            Form::PartialObjectMetadata { .. } => object::decode_for_metadata(entry, stored, revision)?,
            _ => object::decode_object(entry, stored, revision)?,
        };
        return protobuf_frame(entry, format, event_type(event.kind), &value);
    }
    let mut out = Vec::with_capacity(stored.len() + 192);
    begin_json_frame(event.kind, &mut out);
    match format.accept.form {
        Form::Object => object::append_json(entry, true, stored, revision, &mut out)?,
        Form::PartialObjectMetadata { version } => {
            object::append_partial_metadata(version, stored, revision, &mut out)?
        }
        Form::Table { version } => {
            let meta = ListMeta { revision, ..ListMeta::default() };
            table::write_header(entry, version, &meta, format.definitions, &mut out);
            table::write_row(entry, version, format.include, stored, revision, clock.wall(), &mut out)?;
            out.extend_from_slice(b"]}");
        }
    }
    Ok(end_json_frame(out))
}

fn begin_json_frame(kind: Kind, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(event_type(kind).as_bytes());
    out.extend_from_slice(b"\",\"object\":");
}

fn end_json_frame(mut out: Vec<u8>) -> Bytes {
    out.extend_from_slice(b"}\n");
    Bytes::from(out)
}

/// Encodes a Status as an ERROR event.
pub(crate) fn error_frame(accept: Accept, status: &Status) -> Bytes {
    if accept.encoding == Encoding::Protobuf && !matches!(accept.form, Form::Table { .. }) {
        return Bytes::from(proto::watch_frame("ERROR", &proto::encode_status(status)));
    }
    let mut out = Vec::with_capacity(256);
    begin_json_frame(Kind::Expired, &mut out);
    out.extend_from_slice(&status.to_json());
    end_json_frame(out)
}

fn protobuf_frame(entry: &KindEntry, format: FrameFormat, event_type: &str, value: &Value) -> Result<Bytes, Status> {
    Ok(Bytes::from(proto::watch_frame(event_type, &object::encode_protobuf(entry, format.accept.form, value)?)))
}

/// Encodes a BOOKMARK event: an empty object of the kind with only a resourceVersion.
fn bookmark_frame(
    entry: &KindEntry,
    format: FrameFormat,
    clock: &dyn Clock,
    revision: Revision,
    initial: bool,
) -> Result<Bytes, Status> {
    let mut value = Value::default();
    value.set_path(&["kind"], entry.compiled.kind.clone());
    value.set_path(&["apiVersion"], entry.api_version.clone());
    value.set_path(&["metadata", "resourceVersion"], revision.0.to_string());
    if initial {
        value.set_path(&["metadata", "annotations", "k8s.io/initial-events-end"], "true");
    }
    if format.accept.encoding == Encoding::Protobuf && !matches!(format.accept.form, Form::Table { .. }) {
        return protobuf_frame(entry, format, event_type(Kind::Bookmark), &value);
    }
    let mut out = Vec::with_capacity(256);
    begin_json_frame(Kind::Bookmark, &mut out);
    match format.accept.form {
        Form::Object => {
            // Add the fields that Go writes even if empty, such as a Pod's `spec.containers: null`.
            let zero = entry.compiled.types.zero_struct(entry.compiled.type_id);
            if let Some(map) = value.as_map_mut() {
                for (name, field) in zero {
                    if !matches!(&*name, "kind" | "apiVersion" | "metadata") {
                        map.insert(name, field);
                    }
                }
            }
            knarr_value::json::write(&value, &mut out);
        }
        Form::PartialObjectMetadata { version } => {
            value.set_path(&["kind"], "PartialObjectMetadata");
            value.set_path(&["apiVersion"], format!("meta.k8s.io/{version}"));
            knarr_value::json::write(&value, &mut out);
        }
        Form::Table { version } => {
            let meta = ListMeta { revision, ..ListMeta::default() };
            table::write_header(entry, version, &meta, format.definitions, &mut out);
            table::write_cells(entry, &value, clock.wall(), &mut out);
            if format.include == IncludeObject::Metadata {
                value.set_path(&["kind"], "PartialObjectMetadata");
                value.set_path(&["apiVersion"], format!("meta.k8s.io/{version}"));
            }
            match format.include {
                IncludeObject::None => out.extend_from_slice(b"null"),
                _ => knarr_value::json::write(&value, &mut out),
            }
            out.extend_from_slice(b"}]}");
        }
    }
    Ok(end_json_frame(out))
}
