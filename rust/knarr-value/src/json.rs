//! A fast JSON reader and writer, compatible with Go's encoding/json as apimachinery uses it.
//!
//! The reader first validates all bytes as UTF-8, then parses them in one pass. Strings without escapes are copied
//! once, directly into their [`Str`](crate::Str). Syntax errors have Go's texts, because users see them.
//!
//! sonic-rs with serde would not be faster, because building the [`Value`] takes most of the time. For a 30 kB Pod,
//! sonic-rs needs 138 us, and this reader needs 95 us (`benches/codec.rs`). sonic-rs also lacks Go's error texts,
//! reports of duplicate keys with their paths, Go's replacement of invalid surrogates, and a configurable depth limit.

mod read;
mod write;

use crate::{Error, Value};
pub use write::{write_f64, write_str};

/// The maximum nesting of objects and arrays. Kubernetes' own decoder stops at 10,000, which no schema reaches. The
/// deepest values are the JSONSchemaProps of a CustomResourceDefinition, with two levels per property. knarr's limit is
/// lower in order to protect the stack, because each level needs about 300 bytes.
pub const DEPTH_MAX: usize = 512;

/// The maximum nesting of a stored object. It exceeds [`DEPTH_MAX`], because earlier releases stored objects that were
/// nested deeper than their requests. managedFields are five levels deeper than the fields that they describe, and a
/// protobuf message may contain JSON with its own nesting.
const STORED_DEPTH_MAX: usize = 2 * DEPTH_MAX + 8;

/// The maximum number of reported duplicates, as in sigs.k8s.io/json.
pub const DUPLICATES_MAX: usize = 100;

/// Collects the distinct paths of a document's duplicate keys. The total size of the paths is limited, because even a
/// short key may have a long path.
#[derive(Default)]
pub(crate) struct DuplicateKeys {
    pub paths: Vec<String>,
    written_bytes: usize,
}

impl DuplicateKeys {
    /// After this many bytes of paths, further duplicates are not reported.
    const WRITTEN_BYTES_MAX: usize = 1 << 20;

    pub fn add(&mut self, path: impl FnOnce() -> String) {
        if self.paths.len() < DUPLICATES_MAX && self.written_bytes < Self::WRITTEN_BYTES_MAX {
            let path = path();
            self.written_bytes += path.len();
            if !self.paths.contains(&path) {
                self.paths.push(path);
            }
        }
    }
}

/// The result of parsing a document.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Document {
    pub value: Value,
    /// Paths of duplicate keys, like `spec.containers[0].name`; each once, in document order. The last value was kept.
    pub duplicates: Vec<String>,
    /// The lines and names of repeated keys in YAML, for Go's errors.
    pub repeated: Vec<(usize, String)>,
}

impl Document {
    /// The errors of strict decoding, with Kubernetes' messages: `duplicate field "spec.replicas"`.
    pub fn strict_errors(&self) -> impl Iterator<Item = String> {
        self.duplicates.iter().map(|path| format!("duplicate field {}", crate::error::quote(path)))
    }
}

/// Parses one JSON document. Invalid UTF-8 and lone surrogates become U+FFFD, as in Go.
///
/// Errors: [`Error::Json`] with encoding/json's text, [`Error::TooDeep`].
pub fn parse(input: &[u8]) -> Result<Document, Error> {
    let parsed = match std::str::from_utf8(input) {
        Ok(text) => read::Reader::new(text).read_document(),
        Err(_) => read::Reader::new(&String::from_utf8_lossy(input)).read_document(),
    };
    parsed.map_err(|error| *error)
}

/// Parses the text of a stored object, which was written by [`write`].
pub(crate) fn parse_stored(text: &str) -> Result<Value, Error> {
    Ok(read::Reader::for_stored_object(text).read_document().map_err(|error| *error)?.value)
}

/// Parses a stored object, but skips metadata.managedFields. This saves a quarter of the time for a typical Pod.
pub(crate) fn parse_without_managed_fields(text: &str) -> Result<Value, Error> {
    Ok(read::Reader::for_stored_object(text).skip_managed_fields().read_document().map_err(|error| *error)?.value)
}

/// Parses a document, ignoring duplicate keys.
pub fn from_slice(input: &[u8]) -> Result<Value, Error> {
    Ok(parse(input)?.value)
}

/// Appends compact JSON, which equals the output of Go's `json.Encoder` (including escaped HTML) byte for byte, but
/// without its newline.
///
/// A float that JSON cannot represent (NaN, infinities; no decoder here creates one) is written as null.
pub fn write(value: &Value, out: &mut Vec<u8>) {
    write::write_value(value, out);
}

/// Encodes a value as compact JSON in a new buffer.
pub fn to_vec(value: &Value) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write(value, &mut out);
    out
}

/// Appends JSON with `indent` spaces per level. An indent of 4 matches Go's `json.MarshalIndent(v, "", "    ")`.
pub fn write_pretty(value: &Value, indent: usize, out: &mut Vec<u8>) {
    write::write_pretty(value, indent, 0, out);
}

#[cfg(test)]
pub(crate) mod tests;
