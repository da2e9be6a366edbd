//! YAML as kubectl's users know it from sigs.k8s.io/yaml: plain scalars are resolved like in YAML 1.1 (go-yaml v2),
//! then converted to JSON.
//!
//! Text becomes `tokens`, then a `tree` of nodes, and `read` converts the tree to a value. Any text that go-yaml
//! accepts gives the same value here. This parser also accepts valid YAML 1.2 and JSON that go-yaml rejects, such as
//! `\/` or a tab in an empty line. `0644` is 420, `y` and `off` are booleans, `1.0` is 1 (as it is after JSON), and
//! dates and `1:30` stay strings. Values without a JSON form (`.nan`, a map as a key) are errors.

mod cursor;
mod read;
mod scalars;
mod tokens;
mod tree;
mod write;

use std::borrow::Cow;

use crate::{Document, Error, Value};
pub use read::Step;
pub use tree::{Content, Node};

/// The base memory budget for expanding aliases. The budget guards against "billion laughs" input, but is large enough
/// for the largest object.
pub const COPIED_BYTES_BASE: usize = 8 << 20;
/// The extra alias budget per input byte. With it, an alias can copy the whole input, even if all values are small.
pub const COPIED_BYTES_PER_BYTE: usize = 16;
/// The most memory that the values of a stream may take, with aliases expanded. A request body cannot reach it.
pub const VALUE_BYTES_MAX: usize = 256 << 20;

/// Parses all documents of a stream; empty ones are left out (`---` twice, only comments). Duplicate keys are reported
/// in [`Document::duplicates`] as paths; the last value is kept.
///
/// Errors: [`Error::Yaml`] with line and column, [`Error::TooDeep`].
pub fn parse_all(input: &[u8]) -> Result<Vec<Document>, Error> {
    parse_nodes(input)?.iter().map(Node::read).collect()
}

/// The syntax trees of the documents that are not empty. The input is UTF-8, or UTF-16 with a byte order mark.
///
/// Errors: like [`parse_all`].
pub fn parse_nodes(input: &[u8]) -> Result<Vec<Node>, Error> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Option<Vec<u16>> = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit)).collect();
        units.and_then(|units| String::from_utf16(&units).ok()).map(Cow::Owned).ok_or("input is not UTF-16")
    };
    let text = match input {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => std::str::from_utf8(input).map(Cow::Borrowed).map_err(|_| "input is not UTF-8"),
    };
    let text = text.map_err(|message| Error::Yaml { message: message.to_owned(), line: 0, column: 0 })?;
    let mut roots = tree::parse_documents(&text)?;
    roots.retain(|root| !root.is_null());
    Ok(roots)
}

/// Appends one document in the format of `kubectl get -o yaml`: sorted keys, lists not indented, long texts folded at
/// 80 columns.
pub fn write(value: &Value, out: &mut String) {
    write::write_document(value, out);
}

/// Formats a value as a YAML document in a new string.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    write(value, &mut out);
    out
}

#[cfg(test)]
mod tests;
