//! The protobuf messages that contain objects: lists, watch events and Status. The objects in them are already encoded,
//! so that none is encoded twice.

use crate::status::Status;

const VARINT: u8 = 0;
const BYTES: u8 = 2;

fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn write_tag(field: u8, wire: u8, out: &mut Vec<u8>) {
    out.push(field << 3 | wire);
}

/// Writes a length-delimited field.
pub(crate) fn write_bytes_field(field: u8, bytes: &[u8], out: &mut Vec<u8>) {
    write_tag(field, BYTES, out);
    write_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn write_integer_field(field: u8, number: i64, out: &mut Vec<u8>) {
    write_tag(field, VARINT, out);
    write_varint(number as u64, out);
}

/// Encodes a `ListMeta`. Empty strings are written too, as gogo/protobuf does for non-pointer fields.
pub(crate) fn encode_list_meta(revision: &str, continue_token: &str, remaining: Option<i64>) -> Vec<u8> {
    let mut out = Vec::with_capacity(revision.len() + continue_token.len() + 16);
    write_bytes_field(1, b"", &mut out);
    write_bytes_field(2, revision.as_bytes(), &mut out);
    write_bytes_field(3, continue_token.as_bytes(), &mut out);
    if let Some(remaining) = remaining {
        write_integer_field(4, remaining, &mut out);
    }
    out
}

/// One frame of a watch: a four-byte length prefix, then `WatchEvent { type, object: RawExtension { raw } }`. The
/// argument `object` must already be in its envelope.
pub(crate) fn watch_frame(kind: &str, object: &[u8]) -> Vec<u8> {
    let mut raw = Vec::with_capacity(object.len() + 8);
    write_bytes_field(1, object, &mut raw);
    let mut event = vec![0; 4];
    event.reserve(raw.len() + kind.len() + 16);
    write_bytes_field(1, kind.as_bytes(), &mut event);
    write_bytes_field(2, &raw, &mut event);
    let length = (event.len() - 4) as u32;
    event[..4].copy_from_slice(&length.to_be_bytes());
    event
}

/// A `Status` in its envelope.
pub(crate) fn encode_status(status: &Status) -> Vec<u8> {
    let mut out = Vec::with_capacity(128 + status.message.len());
    write_bytes_field(1, &encode_list_meta("", &status.continue_token, None), &mut out);
    write_bytes_field(2, if status.success { b"Success" } else { b"Failure" }, &mut out);
    write_bytes_field(3, status.message.as_bytes(), &mut out);
    write_bytes_field(4, status.reason.as_bytes(), &mut out);
    if let Some(details) = &status.details {
        let mut inner = Vec::new();
        write_bytes_field(1, details.name.as_bytes(), &mut inner);
        write_bytes_field(2, details.group.as_bytes(), &mut inner);
        write_bytes_field(3, details.kind.as_bytes(), &mut inner);
        for cause in &details.causes {
            let mut one = Vec::new();
            write_bytes_field(1, cause.reason.as_bytes(), &mut one);
            write_bytes_field(2, cause.message.as_bytes(), &mut one);
            write_bytes_field(3, cause.field.as_bytes(), &mut one);
            write_bytes_field(4, &one, &mut inner);
        }
        write_integer_field(5, i64::from(details.retry_after_seconds), &mut inner);
        write_bytes_field(6, details.uid.as_bytes(), &mut inner);
        write_bytes_field(5, &inner, &mut out);
    }
    let code = if status.success && status.code == 200 { 0 } else { i64::from(status.code) };
    write_integer_field(6, code, &mut out);
    knarr_value::protobuf::wrap("v1", "Status", &out)
}
