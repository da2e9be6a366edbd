//! Protobuf, compatible with Kubernetes' generated Go code, based on the type table.
//!
//! Rules of gogo's marshallers (k8s.io/api `generated.pb.go`):
//!
//! - Fields are ordered by number.
//! - Values that are not pointers are always written, even if they are zero. Pointers, byte strings, lists and maps are
//!   written if they are set.
//! - Lists are never written packed, but both forms are read.
//! - Map entries are ordered by key, and always have both key and value.
//! - A list inside a map, or of a named type, is a message with `items = 1`.
//! - Embedded structs are messages.
//!
//! An object is sent in an envelope: `k8s\0` + runtime.Unknown (see [`wrap`] and [`unwrap`]). In a watch stream, each
//! frame contains a WatchEvent. The event has no envelope, but its object does (see [`encode_watch_event`]).

mod read;
mod wire;
mod write;

use crate::{Error, Result, TypeId, TypeTable, Value};
use wire::Reader;

/// The first bytes of an envelope.
pub const MAGIC: &[u8] = b"k8s\0";

/// How to handle a field number that is not in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownFields {
    /// Return an error, because the data would be lost.
    Refuse,
    /// Skip the field, as Go does. This accepts clients that are newer than the type table.
    Skip,
}

/// Encodes a value as protobuf, without `kind` and `apiVersion`, which belong to the envelope.
///
/// Errors: [`Error::Protobuf`] if a value has the wrong type. The error names the value's path. Unknown fields are
/// ignored.
pub fn encode(types: &TypeTable, id: TypeId, value: &Value) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(1024);
    write::encode_message(types, id, value, &mut out)?;
    Ok(out)
}

/// Decodes a message into a canonical value: its fields are in table order and include the zero values that Go's JSON
/// has. `kind` and `apiVersion` are not included.
///
/// Errors: [`Error::TooDeep`], or [`Error::Protobuf`] with the path of the bad field. An unknown field is an error too.
pub fn decode(types: &TypeTable, id: TypeId, bytes: &[u8]) -> Result<Value> {
    decode_with(types, id, bytes, UnknownFields::Refuse)
}

/// Decodes a message like [`decode`], but lets the caller choose how unknown fields are handled.
pub fn decode_with(types: &TypeTable, id: TypeId, bytes: &[u8], unknown: UnknownFields) -> Result<Value> {
    read::decode_message(types, id, bytes, unknown)
}

/// The contents of an envelope: a borrowed form of Kubernetes' `runtime.Unknown`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub raw: &'a [u8],
    pub content_encoding: &'a str,
    pub content_type: &'a str,
}

/// Parses an envelope. Fails with [`Error::Protobuf`] if it is malformed.
pub fn unwrap(bytes: &[u8]) -> Result<Envelope<'_>> {
    let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| wire::wire_error("the message does not begin with k8s\\0"))?;
    let mut unknown = Envelope { api_version: "", kind: "", raw: &[], content_encoding: "", content_type: "" };
    let mut r = Reader::new(rest);
    while let Some((number, kind)) = r.read_tag()? {
        match number {
            1 => {
                let mut meta = Reader::new(r.read_bytes(kind)?);
                while let Some((number, kind)) = meta.read_tag()? {
                    match number {
                        1 => unknown.api_version = meta.read_text(kind)?,
                        2 => unknown.kind = meta.read_text(kind)?,
                        _ => meta.skip(kind)?,
                    }
                }
            }
            2 => unknown.raw = r.read_bytes(kind)?,
            3 => unknown.content_encoding = r.read_text(kind)?,
            4 => unknown.content_type = r.read_text(kind)?,
            _ => r.skip(kind)?,
        }
    }
    Ok(unknown)
}

/// Returns the bytes of the envelope that go before and after a message of `raw_len` bytes. With them, a caller can
/// wrap a large message, such as a list, without copying it.
pub fn envelope_parts(api_version: &str, kind: &str, raw_len: usize) -> (Vec<u8>, &'static [u8]) {
    let mut meta = Vec::with_capacity(48);
    wire::put_bytes(&mut meta, 1, api_version.as_bytes());
    wire::put_bytes(&mut meta, 2, kind.as_bytes());
    let mut head = Vec::with_capacity(64);
    head.extend_from_slice(MAGIC);
    wire::put_bytes(&mut head, 1, &meta);
    wire::put_tag(&mut head, 2, wire::LENGTH);
    wire::put_varint(&mut head, raw_len as u64);
    // contentEncoding and contentType are not pointers, so they are written even if empty.
    (head, &[0x1a, 0, 0x22, 0])
}

/// Wraps an encoded message in an envelope.
pub fn wrap(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let (mut out, tail) = envelope_parts(api_version, kind, raw.len());
    out.extend_from_slice(raw);
    out.extend_from_slice(tail);
    out
}

/// Encodes the ListMeta that starts every List message. `meta` may have `resourceVersion`, `continue` and
/// `remainingItemCount`.
///
/// Errors: as for [`encode`]; [`Error::Table`] if the table has no ListMeta.
pub fn encode_list_meta(types: &TypeTable, meta: &Value) -> Result<Vec<u8>> {
    const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
    let id = types.id(LIST_META).ok_or_else(|| Error::Table(format!("no type {LIST_META}")))?;
    let mut out = Vec::with_capacity(32);
    wire::put_bytes(&mut out, 1, &encode(types, id, meta)?);
    Ok(out)
}

/// Appends the tag and length of a List item. The caller then appends the encoded object.
pub fn write_item_header(item_len: usize, out: &mut Vec<u8>) {
    wire::put_tag(out, 2, wire::LENGTH);
    wire::put_varint(out, item_len as u64);
}

/// Encodes a WatchEvent, prefixed with its length as a big-endian u32. `kind` is the event type, such as `ADDED`.
/// `object` must include its envelope.
pub fn encode_watch_event(kind: &str, object: &[u8]) -> Vec<u8> {
    let mut raw = Vec::with_capacity(object.len() + 8);
    wire::put_bytes(&mut raw, 1, object);
    let mut out = vec![0; 4];
    out.reserve(raw.len() + 24);
    wire::put_bytes(&mut out, 1, kind.as_bytes());
    wire::put_bytes(&mut out, 2, &raw);
    let length = u32::try_from(out.len() - 4).unwrap_or(u32::MAX);
    out[..4].copy_from_slice(&length.to_be_bytes());
    out
}

#[cfg(test)]
mod tests;
