//! Scans JSON text without building values. Unwanted parts are skipped, not parsed.
//!
//! The text comes from an API server, so it is assumed to be valid JSON. The scanner fails with an offset if the
//! structure is broken. It does not check what it skips, such as digits of numbers and escapes in strings.

use std::borrow::Cow;

use crate::Error;

/// A place in JSON text.
#[derive(Debug, Clone, Copy)]
pub struct Cursor<'t> {
    text: &'t [u8],
    at: usize,
}

impl<'t> Cursor<'t> {
    pub fn new(text: &'t [u8]) -> Self {
        Self { text, at: 0 }
    }

    /// Bytes from the beginning of the text.
    pub fn offset(&self) -> usize {
        self.at
    }

    fn fail<T>(&self, why: &'static str) -> Result<T, Error> {
        Err(Error::Json { offset: self.at, why })
    }

    /// The next byte that is not white space, without consuming it; 0 at the end.
    #[inline]
    pub fn peek(&mut self) -> u8 {
        while let Some(b' ' | b'\n' | b'\t' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied().unwrap_or(0)
    }

    /// Consumes the next byte if it equals `byte`.
    fn skip_byte(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == byte;
        self.at += usize::from(is_next);
        is_next
    }

    fn expect_byte(&mut self, byte: u8, why: &'static str) -> Result<(), Error> {
        if self.skip_byte(byte) { Ok(()) } else { self.fail(why) }
    }

    /// Skips one string, with the cursor at its quote. Returns the raw text between the quotes.
    #[inline]
    fn read_string(&mut self) -> Result<&'t [u8], Error> {
        self.expect_byte(b'"', "a string was expected")?;
        let start = self.at;
        loop {
            let Some(plain) = self.text.get(self.at..).and_then(find_quote_or_escape) else {
                self.at = self.at.max(self.text.len());
                return self.fail("a string does not end");
            };
            self.at += plain;
            if self.text[self.at] == b'"' {
                break;
            }
            self.at += 2;
        }
        self.at += 1;
        Ok(&self.text[start..self.at - 1])
    }

    /// Skips one value and returns its range in the text.
    pub fn skip(&mut self) -> Result<std::ops::Range<usize>, Error> {
        let first = self.peek();
        let start = self.at;
        match first {
            b'"' => {
                self.read_string()?;
            }
            b'{' | b'[' => {
                let mut depth = 0_usize;
                loop {
                    match self.text.get(self.at) {
                        Some(b'"') => {
                            self.read_string()?;
                            continue;
                        }
                        Some(b'{' | b'[') => depth += 1,
                        Some(b'}' | b']') => depth -= 1,
                        Some(_) => {}
                        None => return self.fail("a list or an object does not end"),
                    }
                    self.at += 1;
                    if depth == 0 {
                        break;
                    }
                }
            }
            b'-' | b'0'..=b'9' | b't' | b'f' | b'n' => {
                while let Some(b'+' | b'-' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'E') = self.text.get(self.at) {
                    self.at += 1;
                }
            }
            _ => return self.fail("expected a value"),
        }
        Ok(start..self.at)
    }

    /// Calls `each(key, cursor at the value)` for every member; `each` must skip the value.
    pub fn for_each_member(
        &mut self,
        mut each: impl FnMut(&[u8], &mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.expect_byte(b'{', "expected an object")?;
        if self.skip_byte(b'}') {
            return Ok(());
        }
        loop {
            let key = self.read_string()?;
            self.expect_byte(b':', "expected a colon")?;
            each(key, self)?;
            if !self.skip_byte(b',') {
                return self.expect_byte(b'}', "an object does not end");
            }
        }
    }

    /// Calls `each(cursor at the element)` for every element; `each` must skip it.
    pub fn for_each_element(&mut self, mut each: impl FnMut(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        self.expect_byte(b'[', "expected a list")?;
        if self.skip_byte(b']') {
            return Ok(());
        }
        loop {
            each(self)?;
            if !self.skip_byte(b',') {
                return self.expect_byte(b']', "a list does not end");
            }
        }
    }
}

/// Returns the offset of the first quote or backslash. The search starts by comparing eight bytes at a time. Most
/// strings are short, and for short strings this is faster than a call to memchr.
#[inline]
fn find_quote_or_escape(text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest set bit of the result is in the first zero byte.
    let zero_bytes = |word: u64| word.wrapping_sub(ONES) & !word & (ONES << 7);
    let mut at = 0;
    while at < 48
        && let Some(bytes) = text[at..].first_chunk()
    {
        let word = u64::from_le_bytes(*bytes);
        let found =
            zero_bytes(word ^ u64::from_le_bytes([b'"'; 8])) | zero_bytes(word ^ u64::from_le_bytes([b'\\'; 8]));
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    memchr::memchr2(b'"', b'\\', &text[at..]).map(|found| at + found)
}

/// Unquotes and unescapes a JSON string. Other values, such as numbers, are returned unchanged.
pub fn unquote_json(raw: &[u8]) -> Cow<'_, str> {
    match raw {
        [b'"', inner @ .., b'"'] => unescape(inner),
        _ => String::from_utf8_lossy(raw),
    }
}

/// The unescaped content of a JSON string; invalid escapes and surrogates become U+FFFD.
pub fn unescape(inner: &[u8]) -> Cow<'_, str> {
    if !inner.contains(&b'\\') {
        return String::from_utf8_lossy(inner);
    }
    let text = String::from_utf8_lossy(inner);
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_ref();
    while let Some(found) = rest.find('\\') {
        out.push_str(&rest[..found]);
        rest = &rest[found + 1..];
        let mut chars = rest.chars();
        let escape = chars.next();
        rest = chars.as_str();
        match escape {
            Some('n') => out.push('\n'),
            Some('t') => out.push('\t'),
            Some('r') => out.push('\r'),
            Some('b') => out.push('\u{8}'),
            Some('f') => out.push('\u{c}'),
            Some('u') => {
                let unit = take_hex_code_unit(&mut rest);
                let code = match unit {
                    Some(high @ 0xd800..=0xdbff) if rest.starts_with("\\u") => {
                        let mut after = &rest[2..];
                        match take_hex_code_unit(&mut after) {
                            Some(low @ 0xdc00..=0xdfff) => {
                                rest = after;
                                Some(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
                            }
                            _ => None,
                        }
                    }
                    other => other,
                };
                out.push(code.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            Some(other) => out.push(other),
            None => out.push(char::REPLACEMENT_CHARACTER),
        }
    }
    out.push_str(rest);
    Cow::Owned(out)
}

fn take_hex_code_unit(rest: &mut &str) -> Option<u32> {
    let code = u32::from_str_radix(rest.get(..4)?, 16).ok()?;
    *rest = &rest[4..];
    Some(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_whole_values_whatever_they_hold() {
        for value in [r#""a\"}]b""#, "-1.5e+3", "true", "null", r#"{"a":[{"b":"]"},[]],"c":{}}"#, "[]", "{}"] {
            let text = format!(" {value} ,");
            let range = Cursor::new(text.as_bytes()).skip().expect(value);
            assert_eq!(&text[range], value);
        }
    }

    #[test]
    fn a_string_ends_at_its_quote_wherever_an_escape_is() {
        for length in 0..70 {
            let value = format!(r#""{0}\"é#{0}\\""#, "a".repeat(length));
            let text = format!(r#"{value},"another string""#);
            assert_eq!(Cursor::new(text.as_bytes()).skip(), Ok(0..value.len()));
        }
    }

    #[test]
    fn truncated_text_is_reported_with_its_offset() {
        for text in ["", "{", "[1,", r#""abc"#, r#"{"a":"#, r#""\"#, "}"] {
            assert!(matches!(Cursor::new(text.as_bytes()).skip(), Err(Error::Json { .. })), "{text}");
        }
    }

    #[test]
    fn resolves_escapes() {
        assert_eq!(unquote_json(br#""a\n\"\u00e9\ud83d\ude00\/\\""#), "a\n\"\u{e9}\u{1f600}/\\");
        assert_eq!(unquote_json(br#""\ud83d x""#), "\u{fffd} x");
        assert_eq!(unquote_json(b"12"), "12");
    }
}
