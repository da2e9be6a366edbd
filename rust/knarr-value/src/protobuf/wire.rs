//! The wire format: varints, tags, lengths.

use crate::{Error, Result};

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED64: u8 = 1;
pub(super) const LENGTH: u8 = 2;
const FIXED32: u8 = 5;

pub(super) fn wire_error(message: impl Into<String>) -> Error {
    Error::Protobuf { path: String::new(), message: message.into() }
}

/// Adds a step to the beginning of an error's path.
pub(super) fn prefix_path(error: Error, step: &str) -> Error {
    let Error::Protobuf { path, message } = error else { return error };
    let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
    Error::Protobuf { path: format!("{step}{dot}{path}"), message }
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

pub(super) fn put_tag(out: &mut Vec<u8>, number: u32, kind: u8) {
    put_varint(out, u64::from(number) << 3 | u64::from(kind));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    put_tag(out, number, LENGTH);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes a message in place, with one byte reserved for its length. If the length needs more bytes, the message is
/// moved to make room. Small messages rarely need the move, and for large messages it is a cheap memmove.
pub(super) fn put_message(out: &mut Vec<u8>, number: u32, body: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
    put_tag(out, number, LENGTH);
    let at = out.len();
    out.push(0);
    body(out)?;
    let length = out.len() - at - 1;
    if length < 0x80 {
        out[at] = length as u8;
    } else {
        let mut varint = Vec::with_capacity(5);
        put_varint(&mut varint, length as u64);
        out.splice(at..=at, varint);
    }
    Ok(())
}

pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Reader { rest: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn read_varint(&mut self) -> Result<u64> {
        let mut n = 0u64;
        for shift in (0..64).step_by(7) {
            let (&b, rest) = self.rest.split_first().ok_or_else(|| wire_error("unexpected EOF"))?;
            self.rest = rest;
            n |= u64::from(b & 0x7f) << shift;
            if b < 0x80 {
                return Ok(n);
            }
        }
        Err(wire_error("integer overflow"))
    }

    /// Reads the next field number and wire type. Returns None at the end of the input.
    pub(super) fn read_tag(&mut self) -> Result<Option<(u32, u8)>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.read_varint()?;
        match u32::try_from(tag >> 3) {
            Ok(number) if number > 0 => Ok(Some((number, (tag & 7) as u8))),
            _ => Err(wire_error(format!("illegal tag {}", tag >> 3))),
        }
    }

    fn take(&mut self, n: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(n).ok_or_else(|| wire_error("unexpected EOF"))?;
        self.rest = rest;
        Ok(taken)
    }

    fn expect_wire_type(kind: u8, expected: u8) -> Result<()> {
        if kind == expected { Ok(()) } else { Err(wire_error(format!("wrong wire type {kind}, expected {expected}"))) }
    }

    pub(super) fn read_integer(&mut self, kind: u8) -> Result<i64> {
        Self::expect_wire_type(kind, VARINT)?;
        Ok(self.read_varint()? as i64)
    }

    pub(super) fn read_double(&mut self, kind: u8) -> Result<f64> {
        Self::expect_wire_type(kind, FIXED64)?;
        let raw = self.take(8)?;
        let mut eight = [0; 8];
        eight.copy_from_slice(raw);
        Ok(f64::from_le_bytes(eight))
    }

    pub(super) fn read_bytes(&mut self, kind: u8) -> Result<&'a [u8]> {
        Self::expect_wire_type(kind, LENGTH)?;
        let n = self.read_varint()?;
        self.take(usize::try_from(n).map_err(|_| wire_error("unexpected EOF"))?)
    }

    pub(super) fn read_text(&mut self, kind: u8) -> Result<&'a str> {
        std::str::from_utf8(self.read_bytes(kind)?).map_err(|_| wire_error("a string that is not UTF-8"))
    }

    /// Skips to the next occurrence of field 1, and returns its wire type. A wrapper message defines no other field.
    pub(super) fn next_wrapped_field(&mut self) -> Result<Option<u8>> {
        while let Some((number, kind)) = self.read_tag()? {
            if number == 1 {
                return Ok(Some(kind));
            }
            self.skip(kind)?;
        }
        Ok(None)
    }

    pub(super) fn skip(&mut self, kind: u8) -> Result<()> {
        match kind {
            VARINT => self.read_varint().map(|_| ()),
            FIXED64 => self.take(8).map(|_| ()),
            LENGTH => self.read_bytes(kind).map(|_| ()),
            FIXED32 => self.take(4).map(|_| ()),
            _ => Err(wire_error(format!("wire type {kind} is not known"))),
        }
    }
}
