//! YAML as kubectl's users know it from sigs.k8s.io/yaml: plain scalars are resolved like in YAML 1.1 (go-yaml v2),
//! then converted to JSON.
//!
//! `granit-parser`, the parser under serde-saphyr, provides the events. This crate resolves the scalars itself, because
//! users notice the differences: `0644` is 420, `y` and `off` are booleans, `1.0` is 1 (as it is after JSON), dates
//! stay strings, `1:30` stays a string. Duplicate keys are reported with their line and the usual text. Values without
//! a JSON form (`.nan`, a map as a key) are errors.

mod read;
mod write;

use crate::{Error, Parsed, Value};

/// Bytes of memory that anchors and aliases may copy in any input (a "billion laughs" guard): more than the largest
/// object needs.
pub const COPIED_BYTES_BASE: usize = 8 << 20;
/// Further bytes for each byte of input, so that one anchor can hold a whole input of small values.
pub const COPIED_BYTES_PER_BYTE: usize = 16;

/// Parses all documents of a stream; empty ones are left out (`---` twice, only comments). Duplicate keys are reported
/// in [`Parsed::duplicates`] as paths; the last value is kept.
///
/// Errors: [`Error::Yaml`] with line and column, [`Error::TooDeep`].
pub fn parse_all(input: &[u8]) -> Result<Vec<Parsed>, Error> {
    let text = std::str::from_utf8(input).map_err(|_| Error::Yaml {
        message: "input is not UTF-8".to_owned(),
        line: 0,
        column: 0,
    })?;
    read::documents(text)
}

/// Appends one document in the format of `kubectl get -o yaml`: sorted keys, lists not indented, long texts folded at
/// 80 columns.
pub fn write(value: &Value, out: &mut String) {
    write::document(value, out);
}

/// [`write`] into a new string.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    write(value, &mut out);
    out
}

#[cfg(test)]
mod tests;
