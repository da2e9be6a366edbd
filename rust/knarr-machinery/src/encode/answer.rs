//! Responses: a Status, an object or a list, in the form and encoding that the client accepts.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{HeldRecord, Record};
use knarr_value::{Map, Value, protobuf};

use crate::encode::object::{
    JSON, ListMeta, PROTOBUF, append_json, append_partial_metadata, content_type, decode_for_metadata, decode_object,
    decode_record, encode_protobuf, encode_text, partial_metadata_message, protobuf_message,
};
use crate::encode::proto;
use crate::encode::table;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Accept, Encoding, Form, Request, Response};
use crate::status::Status;
use crate::write::result::{WriteKind, WriteResult};

/// The target size of a list's chunks. Blocks of this size are reused by the allocator and fit in CPU caches, whereas
/// 256 KiB blocks are mapped and zeroed each time.
const CHUNK_BYTES: usize = 64 * 1024;

/// The end of a list in JSON.
const LIST_END: &[u8] = b"]}\n";

pub(crate) fn complete_response(
    code: u16,
    content_type: &'static str,
    body: Vec<u8>,
    warnings: Vec<String>,
) -> Response {
    Response::Whole { code, content_type, chunks: vec![Bytes::from(body)], warnings, retry_after: 0 }
}

/// A Status, in the encoding that the client accepts.
pub(crate) fn status_response(status: &Status, accept: Accept, pretty: bool, warnings: Vec<String>) -> Response {
    let body = match accept.encoding {
        Encoding::Protobuf => proto::encode_status(status),
        encoding => reencode(status.to_json_line(), encoding, pretty),
    };
    let retry_after = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    Response::Whole {
        code: status.code,
        content_type: content_type(accept.encoding),
        chunks: vec![Bytes::from(body)],
        warnings,
        retry_after,
    }
}

/// One object, in the form that the request accepts.
pub(crate) fn object_response(
    machinery: &Machinery,
    request: &Request,
    code: u16,
    bytes: &[u8],
    revision: Revision,
    warnings: Vec<String>,
) -> Result<Response, Status> {
    let entry = &request.kind;
    let accept = request.accept;
    let pretty = request.options.pretty;
    let encoding = response_encoding(accept);
    let body = match (accept.form, encoding) {
        (Form::Object, Encoding::Json) if !pretty && revision.0 > 0 => {
            let mut out = Vec::with_capacity(bytes.len() + 128);
            append_json(entry, true, bytes, revision, &mut out)?;
            out.push(b'\n');
            out
        }
        (Form::Object, Encoding::Protobuf) => {
            encode_protobuf(entry, accept.form, &decode_object(entry, bytes, revision)?)?
        }
        (Form::Object, _) => encode_text(&decode_object(entry, bytes, revision)?, encoding, pretty),
        (Form::PartialObjectMetadata { .. }, Encoding::Protobuf) => {
            encode_protobuf(entry, accept.form, &decode_for_metadata(entry, bytes, revision)?)?
        }
        (Form::PartialObjectMetadata { version }, _) if revision.0 == 0 => {
            let value = decode_for_metadata(entry, bytes, revision)?;
            let mut partial = Map::new();
            partial.insert("kind", "PartialObjectMetadata");
            partial.insert("apiVersion", format!("meta.k8s.io/{version}"));
            partial.insert("metadata", value.get("metadata").cloned().unwrap_or_default());
            encode_text(&Value::Map(partial), encoding, pretty)
        }
        (Form::PartialObjectMetadata { version }, _) => {
            let mut out = Vec::with_capacity(bytes.len() + 128);
            append_partial_metadata(version, bytes, revision, &mut out)?;
            out.push(b'\n');
            reencode(out, encoding, pretty)
        }
        (Form::Table { version }, _) => {
            let include = table::IncludeObject::parse(&request.options.include_object)?;
            let mut out = Vec::with_capacity(bytes.len() + 1024);
            let meta = ListMeta { revision, ..ListMeta::default() };
            table::write_header(entry, version, &meta, true, &mut out);
            table::write_row(entry, version, include, bytes, revision, machinery.clock.wall(), &mut out)?;
            out.extend_from_slice(LIST_END);
            reencode(out, encoding, pretty)
        }
    };
    Ok(complete_response(code, content_type(encoding), body, warnings))
}

/// Returns the encoding of a response. Tables have no protobuf form, so they fall back to JSON.
fn response_encoding(accept: Accept) -> Encoding {
    match (accept.form, accept.encoding) {
        (Form::Table { .. }, Encoding::Protobuf) => Encoding::Json,
        (_, encoding) => encoding,
    }
}

/// Like [`object_response`], for an object that was just written. If the parsed object is available, protobuf is
/// encoded from it, so that the stored text is not parsed again.
pub(crate) async fn write_response(
    machinery: &Machinery,
    request: &Request,
    written: WriteResult,
    warnings: Vec<String>,
) -> Result<Response, Status> {
    let entry = &request.kind;
    let code = if written.kind == WriteKind::Create { 201 } else { 200 };
    let revision = written.revision;
    match (written.value, request.accept.form, request.accept.encoding) {
        (Some(mut value), Form::Object, Encoding::Protobuf) if entry.compiled.storage.is_none() => {
            if revision.0 > 0 {
                value.set_path(&["metadata", "resourceVersion"], revision.0.to_string());
            } else {
                value.remove_path(&["metadata", "resourceVersion"]);
            }
            Ok(complete_response(code, PROTOBUF, encode_protobuf(entry, Form::Object, &value)?, warnings))
        }
        _ => {
            let stored = machinery.to_request_version(request, written.stored).await?;
            object_response(machinery, request, code, &stored, revision, warnings)
        }
    }
}

/// JSON text in the client's format: unchanged, indented, or YAML.
fn reencode(json: Vec<u8>, encoding: Encoding, pretty: bool) -> Vec<u8> {
    if encoding != Encoding::Yaml && !pretty {
        return json;
    }
    match knarr_value::json::from_slice(&json) {
        Ok(value) => encode_text(&value, encoding, pretty),
        Err(_) => json,
    }
}

/// A list, in the form that the request accepts.
pub(crate) fn list_response(
    machinery: &Machinery,
    request: &Request,
    records: &[(Bytes, HeldRecord)],
    meta: &ListMeta,
) -> Result<Response, Status> {
    let now = machinery.clock.wall();
    let entry = &*request.kind;
    let accept = request.accept;
    let pretty = request.options.pretty;
    let encoding = response_encoding(accept);
    let chunks = match (accept.form, encoding) {
        (Form::Object, Encoding::Protobuf) => {
            encode_list_envelope(&entry.api_version, &entry.compiled.list_kind, records, meta, |key, record| {
                let encode = || protobuf_message(entry, &decode_record(entry, record)?);
                machinery.messages.get_or_encode(entry, key, record, encode)
            })?
        }
        (Form::PartialObjectMetadata { version }, Encoding::Protobuf) => {
            let api_version = format!("meta.k8s.io/{version}");
            encode_list_envelope(&api_version, "PartialObjectMetadataList", records, meta, |_, record| {
                partial_metadata_message(entry, &decode_for_metadata(entry, &record.value, record.mod_revision)?)
                    .map(Bytes::from)
            })?
        }
        (Form::Table { version }, _) => {
            let include = table::IncludeObject::parse(&request.options.include_object)?;
            let mut chunks = Chunks::default();
            table::write_header(entry, version, meta, true, &mut chunks.open);
            let mut objects =
                records.iter().map(|(_, record)| decode_record(entry, &record.read()).unwrap_or_default());
            let default = entry.compiled.behavior().and_then(|behavior| behavior.default_position(&mut objects));
            for (index, (_, held)) in records.iter().enumerate() {
                let record = &*held.read();
                chunks.begin_item(index, record.value.len() + 256);
                let out = &mut chunks.open;
                if default == Some(index) {
                    table::write_default_cells(entry, decode_record(entry, record)?, now, out);
                    table::write_object(entry, version, include, &record.value, record.mod_revision, out)?;
                } else {
                    table::write_row(entry, version, include, &record.value, record.mod_revision, now, out)?;
                }
            }
            chunks.finish(LIST_END)
        }
        (form, _) => list_json(entry, form, records, meta)?,
    };
    let chunks = if encoding == Encoding::Yaml || (pretty && encoding == Encoding::Json) {
        vec![Bytes::from(reencode(chunks.concat(), encoding, pretty))]
    } else {
        chunks
    };
    Ok(Response::Whole {
        code: 200,
        content_type: content_type(encoding),
        chunks,
        warnings: Vec::new(),
        retry_after: 0,
    })
}

/// A body that grows in pieces.
#[derive(Default)]
struct Chunks {
    closed: Vec<Bytes>,
    open: Vec<u8>,
}

impl Chunks {
    /// Writes the comma before the item at `index`, and makes room for about `bytes` bytes.
    fn begin_item(&mut self, index: usize, bytes: usize) {
        if index > 0 {
            self.open.push(b',');
        }
        // Start with a small buffer for short lists, and grow it to a full chunk in one step.
        if self.open.capacity() == 0 {
            self.open.reserve(bytes + 64);
        } else if self.open.len() + bytes > CHUNK_BYTES {
            let full = std::mem::replace(&mut self.open, Vec::with_capacity(CHUNK_BYTES.max(bytes + 64)));
            self.closed.push(Bytes::from(full));
        } else if self.open.len() + bytes > self.open.capacity() {
            self.open.reserve(CHUNK_BYTES - self.open.len());
        }
    }

    fn finish(mut self, tail: &[u8]) -> Vec<Bytes> {
        self.open.extend_from_slice(tail);
        self.closed.push(Bytes::from(self.open));
        self.closed
    }
}

/// Builds a JSON list by copying stored items as they are found. The header is prepended at the end, when the list's
/// metadata is known.
pub(crate) struct JsonListWriter<'a> {
    entry: &'a KindEntry,
    /// The meta.k8s.io version for a PartialObjectMetadata list; None for full objects.
    partial: Option<&'static str>,
    chunks: Chunks,
    count: usize,
}

impl<'a> JsonListWriter<'a> {
    /// Returns a writer if the response can be built by copying stored JSON, and None otherwise.
    pub fn for_request(request: &'a Request) -> Option<Self> {
        let copies = request.accept.encoding == Encoding::Json && !request.options.pretty;
        match request.accept.form {
            Form::Object if copies && request.kind.compiled.is_storage_version() => {
                Some(Self::new(&request.kind, None))
            }
            Form::PartialObjectMetadata { version } if copies => Some(Self::new(&request.kind, Some(version))),
            _ => None,
        }
    }

    fn new(entry: &'a KindEntry, partial: Option<&'static str>) -> Self {
        Self { entry, partial, chunks: Chunks::default(), count: 0 }
    }

    /// Whether this is a list of custom objects. Its items have a kind, and its metadata always has `continue`.
    fn is_custom(&self) -> bool {
        self.partial.is_none() && self.entry.compiled.custom.is_some()
    }

    /// Whether the items are whole objects.
    pub fn has_full_objects(&self) -> bool {
        self.partial.is_none()
    }

    pub fn push(&mut self, record: &Record) -> Result<(), Status> {
        self.chunks.begin_item(self.count, record.value.len() + 32);
        self.count += 1;
        let custom = self.is_custom();
        let (bytes, revision, out) = (&record.value, record.mod_revision, &mut self.chunks.open);
        match self.partial {
            Some(version) => append_partial_metadata(version, bytes, revision, out),
            None => append_json(self.entry, custom, bytes, revision, out),
        }
    }

    fn encode_header(&self, meta: &ListMeta) -> Bytes {
        let (kind, api_version) = match self.partial {
            Some(version) => ("PartialObjectMetadataList", format!("meta.k8s.io/{version}")),
            None => (self.entry.compiled.list_kind.as_str(), self.entry.api_version.to_string()),
        };
        let mut head = format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{{").into_bytes();
        meta.write(&mut head);
        if self.is_custom() && meta.continue_token.is_empty() {
            head.extend_from_slice(b",\"continue\":\"\"");
        }
        head.extend_from_slice(b"},\"items\":[");
        Bytes::from(head)
    }

    fn into_chunks(self, meta: &ListMeta) -> Vec<Bytes> {
        let mut chunks = vec![self.encode_header(meta)];
        chunks.extend(self.chunks.finish(LIST_END));
        chunks
    }

    pub fn finish(self, meta: &ListMeta) -> Response {
        Self::respond(self.into_chunks(meta))
    }

    /// Like `finish`, but uses the already encoded items in `items`.
    pub fn finish_with(&self, meta: &ListMeta, items: Vec<Bytes>) -> Response {
        let mut chunks = Vec::with_capacity(items.len() + 2);
        chunks.push(self.encode_header(meta));
        chunks.extend(items);
        chunks.push(Bytes::from_static(LIST_END));
        Self::respond(chunks)
    }

    fn respond(chunks: Vec<Bytes>) -> Response {
        Response::Whole { code: 200, content_type: JSON, chunks, warnings: Vec::new(), retry_after: 0 }
    }
}

fn list_json(
    entry: &KindEntry,
    form: Form,
    records: &[(Bytes, HeldRecord)],
    meta: &ListMeta,
) -> Result<Vec<Bytes>, Status> {
    let partial = match form {
        Form::PartialObjectMetadata { version } => Some(version),
        _ => None,
    };
    let mut items = JsonListWriter::new(entry, partial);
    for (_, record) in records {
        items.push(&record.read())?;
    }
    Ok(items.into_chunks(meta))
}

/// Encodes the protobuf message `List { metadata = 1, items = 2 }` in an envelope.
fn encode_list_envelope(
    api_version: &str,
    kind: &str,
    records: &[(Bytes, HeldRecord)],
    meta: &ListMeta,
    message: impl Fn(&Bytes, &Record) -> Result<Bytes, Status>,
) -> Result<Vec<Bytes>, Status> {
    let mut out = Vec::with_capacity(records.len().saturating_mul(1024).min(1 << 26));
    let list_meta = proto::encode_list_meta(&meta.revision.0.to_string(), &meta.continue_token, meta.remaining);
    proto::write_bytes_field(1, &list_meta, &mut out);
    for (key, record) in records {
        proto::write_bytes_field(2, &message(key, &record.read())?, &mut out);
    }
    Ok(vec![Bytes::from(protobuf::wrap(api_version, kind, &out))])
}
