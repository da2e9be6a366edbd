//! The reader: a recursive descent parser over valid UTF-8.

use super::{DEPTH_MAX, Document, DuplicateKeys, STORED_DEPTH_MAX};
use crate::key::fingerprint;
use crate::map::SMALL_MAX;
use crate::{Error, Map, Str, Value};

/// Bytes that end a run of unescaped characters in a string: quote, backslash, control characters.
const STOP_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut i = 0;
    while i < 0x20 {
        table[i] = true;
        i += 1;
    }
    table[b'"' as usize] = true;
    table[b'\\' as usize] = true;
    table
};

/// Sets the high bit of each byte that is in [`STOP_BYTES`]. Bytes above the lowest match may be marked wrongly
/// ("Bit Twiddling Hacks", haszero and hasless: a borrow only affects higher bytes).
#[inline]
fn stop_mask(word: u64) -> u64 {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = 0x8080_8080_8080_8080;
    // Flipping bit 1 turns the quote into 0x20, next to the control characters.
    let control_or_quote = (word ^ (ONES * 2)).wrapping_sub(ONES * 0x21);
    let backslash = (word ^ (ONES * b'\\' as u64)).wrapping_sub(ONES);
    (control_or_quote | backslash) & !word & HIGH
}

/// The number of slots allocated at a time. Most documents need no more.
const SLOTS_PER_ALLOCATION: usize = 32;

/// A parsed key and value, held until the enclosing array or object is complete. The key is empty for an array item.
type Slot = (Str, Value);

/// An unused slot.
const EMPTY_SLOT: Slot = (Str::const_new(""), Value::Null);

/// Overwrites the key or value of an unused slot. The old content owns no memory, so its destructor is skipped.
#[inline(always)]
fn fill<T>(empty: &mut T, value: T) {
    std::mem::forget(std::mem::replace(empty, value));
}

/// The path from the root to the current value. It is only read when a duplicate is found, so it costs nothing
/// otherwise.
struct PathLink<'a> {
    parent: Option<&'a PathLink<'a>>,
    /// The value's slot.
    at: usize,
    /// The slot of the first item, if the value is in an array.
    first: Option<usize>,
}

impl PathLink<'_> {
    fn write(&self, slots: &[Slot], out: &mut String) {
        let Some(parent) = self.parent else { return };
        parent.write(slots, out);
        match self.first {
            Some(first) => {
                out.push('[');
                out.push_str(&(self.at - first).to_string());
                out.push(']');
            }
            None => {
                if parent.parent.is_some() {
                    out.push('.');
                }
                out.push_str(&slots[self.at].0);
            }
        }
    }
}

#[inline]
fn take_slot(slot: &mut Slot) -> Slot {
    std::mem::replace(slot, EMPTY_SLOT)
}

/// A parse result. The error is boxed to keep the result small, since every nesting level returns one.
type Result<T> = std::result::Result<T, Box<Error>>;

pub(super) struct Reader<'t> {
    text: &'t str,
    bytes: &'t [u8],
    at: usize,
    depth: usize,
    depth_max: usize,
    duplicates: DuplicateKeys,
    /// A stack with the values of all open containers, followed by empty slots. A finished container collects its
    /// values with one allocation of the right size.
    slots: Vec<Slot>,
    /// The number of slots in use.
    used: usize,
    skips_managed_fields: bool,
}

impl<'t> Reader<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Reader {
            text,
            bytes: text.as_bytes(),
            at: 0,
            depth: 0,
            depth_max: DEPTH_MAX,
            duplicates: DuplicateKeys::default(),
            slots: Vec::new(),
            used: 0,
            skips_managed_fields: false,
        }
    }

    pub(super) fn for_stored_object(text: &'t str) -> Self {
        Reader { depth_max: STORED_DEPTH_MAX, ..Self::new(text) }
    }

    /// Leaves out metadata.managedFields, without checking its text.
    pub(super) fn skip_managed_fields(self) -> Self {
        Reader { skips_managed_fields: true, ..self }
    }

    pub(super) fn read_document(mut self) -> Result<Document> {
        let root = self.allocate_slot();
        self.read_value(&PathLink { parent: None, at: root, first: None })?;
        if self.peek_token().is_some() {
            return Err(self.unexpected_char_error("after top-level value"));
        }
        let (_, value) = self.slots.swap_remove(root);
        Ok(Document { value, duplicates: self.duplicates.paths, repeated: Vec::new() })
    }

    /// Skips blanks, and returns the byte after them.
    #[inline]
    fn peek_token(&mut self) -> Option<u8> {
        loop {
            match self.peek() {
                found @ Some(b'!'..) => return found,
                Some(b' ' | b'\n' | b'\t' | b'\r') => self.at += 1,
                found => return found,
            }
        }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    /// Builds Go's error for an unexpected character, or for an unexpected end of input.
    #[cold]
    fn unexpected_char_error(&self, context: &str) -> Box<Error> {
        let message = match self.peek() {
            None => "unexpected end of JSON input".to_owned(),
            Some(b) => format!("invalid character {} {context}", quote_char(b)),
        };
        // Include the invalid byte in the offset, as Go does.
        Box::new(Error::Json { message, offset: (self.at + 1).min(self.bytes.len()) })
    }

    #[inline]
    fn allocate_slot(&mut self) -> usize {
        let at = self.used;
        if at == self.slots.len() {
            self.slots.resize_with(at + SLOTS_PER_ALLOCATION, || EMPTY_SLOT);
        }
        self.used += 1;
        at
    }

    /// Parses a value into its slot.
    #[inline(always)]
    fn read_value(&mut self, link: &PathLink<'_>) -> Result<()> {
        match self.peek_token() {
            Some(b'"') => {
                self.at += 1;
                let text = self.read_string()?;
                fill(&mut self.slots[link.at].1, Value::Str(text));
                Ok(())
            }
            Some(b'{') => self.read_nested(|r| r.read_object(link)),
            Some(b'[') => self.read_nested(|r| r.read_array(link)),
            _ => self.read_unquoted(link),
        }
    }

    /// Parses a number, a boolean or null into its slot.
    #[inline(never)]
    fn read_unquoted(&mut self, link: &PathLink<'_>) -> Result<()> {
        let value = match self.peek() {
            Some(b'-' | b'0'..=b'9') => self.read_number()?,
            Some(b't') => self.read_literal("true", Value::Bool(true))?,
            Some(b'f') => self.read_literal("false", Value::Bool(false))?,
            Some(b'n') => self.read_literal("null", Value::Null)?,
            _ => return Err(self.unexpected_char_error("looking for beginning of value")),
        };
        fill(&mut self.slots[link.at].1, value);
        Ok(())
    }

    /// Skips an object or array.
    fn skip_container(&mut self) -> Result<()> {
        let mut open = 0;
        loop {
            match self.peek_token() {
                None => return Err(self.unexpected_char_error("")),
                Some(b'"') => {
                    self.at += 1;
                    self.skip_unescaped();
                    if self.peek() == Some(b'"') {
                        self.at += 1;
                    } else {
                        self.read_escaped_string(self.at)?;
                    }
                    continue;
                }
                Some(b'{' | b'[') => open += 1,
                Some(b'}' | b']') => open -= 1,
                Some(_) => {}
            }
            self.at += 1;
            if open <= 0 {
                return Ok(());
            }
        }
    }

    #[inline]
    fn read_nested(&mut self, read: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        if self.depth == self.depth_max {
            return Err(Error::TooDeep.into());
        }
        self.depth += 1;
        self.at += 1;
        read(self)?;
        self.depth -= 1;
        Ok(())
    }

    fn read_array(&mut self, link: &PathLink<'_>) -> Result<()> {
        let first = self.used;
        if self.peek_token() != Some(b']') {
            loop {
                let at = self.allocate_slot();
                self.read_value(&PathLink { parent: Some(link), at, first: Some(first) })?;
                match self.peek_token() {
                    Some(b',') => self.at += 1,
                    Some(b']') => break,
                    _ => return Err(self.unexpected_char_error("after array element")),
                }
            }
        }
        self.at += 1;
        let items = self.slots[first..self.used].iter_mut().map(|slot| take_slot(slot).1).collect();
        self.used = first;
        fill(&mut self.slots[link.at].1, Value::List(items));
        Ok(())
    }

    fn read_object(&mut self, link: &PathLink<'_>) -> Result<()> {
        let first = self.used;
        let (mut fingerprints, mut map) = (0, Map::new());
        if self.peek_token() != Some(b'}') {
            loop {
                if self.peek_token() != Some(b'"') {
                    return Err(self.unexpected_char_error("looking for beginning of object key string"));
                }
                self.at += 1;
                let at = self.allocate_slot();
                let key = self.read_string()?;
                let fingerprint = fingerprint(&key);
                fill(&mut self.slots[at].0, key);
                if self.peek_token() != Some(b':') {
                    return Err(self.unexpected_char_error("after object key"));
                }
                self.at += 1;
                let here = PathLink { parent: Some(link), at, first: None };
                if self.skips_managed_fields
                    && self.depth == 2
                    && self.slots[at].0 == "managedFields"
                    && self.slots[link.at].0 == "metadata"
                {
                    self.skip_container()?;
                    self.slots[at] = EMPTY_SLOT;
                    self.used = at;
                } else {
                    self.read_value(&here)?;
                    if at - first >= SMALL_MAX || !map.is_empty() {
                        self.move_fields_to_map(&mut map, first, &here);
                    } else if fingerprints & fingerprint != 0 {
                        self.merge_duplicate(first, &here);
                    }
                }
                fingerprints |= fingerprint;
                match self.peek_token() {
                    Some(b',') => self.at += 1,
                    Some(b'}') => break,
                    _ => return Err(self.unexpected_char_error("after object key:value pair")),
                }
            }
        }
        self.at += 1;
        let value = if map.is_empty() {
            let fields = self.slots[first..self.used].iter_mut().map(take_slot).collect();
            self.used = first;
            Value::Map(Map::from_distinct(fields, fingerprints))
        } else {
            Value::Map(map)
        };
        fill(&mut self.slots[link.at].1, value);
        Ok(())
    }

    /// If the newest field repeats the key of an earlier field, moves the new value into that earlier field. `first` is
    /// the object's first slot.
    #[inline(never)]
    fn merge_duplicate(&mut self, first: usize, newest: &PathLink<'_>) {
        let (others, rest) = self.slots.split_at_mut(newest.at);
        if let Some((_, known)) = others[first..].iter_mut().find(|(key, _)| *key == rest[0].0) {
            std::mem::swap(known, &mut rest[0].1);
            self.report_duplicate(newest);
            self.slots[newest.at] = EMPTY_SLOT;
            self.used = newest.at;
        }
    }

    /// Moves the fields of a large object from their slots into `map`, because the map's index finds duplicates faster.
    #[cold]
    fn move_fields_to_map(&mut self, map: &mut Map, first: usize, newest: &PathLink<'_>) {
        self.merge_duplicate(first, newest);
        if map.contains_key(&self.slots[newest.at].0) {
            self.report_duplicate(newest);
        }
        map.extend(self.slots[first..self.used].iter_mut().map(take_slot));
        self.used = first;
    }

    #[cold]
    fn report_duplicate(&mut self, link: &PathLink<'_>) {
        self.duplicates.add(|| {
            let mut path = String::new();
            link.write(&self.slots, &mut path);
            path
        });
    }

    /// Parses the rest of a string after its opening quote.
    #[inline(always)]
    fn read_string(&mut self) -> Result<Str> {
        let start = self.at;
        self.skip_unescaped();
        if self.peek() != Some(b'"') {
            return self.read_escaped_string(start);
        }
        self.at += 1;
        Ok(Str::new(&self.text[start..self.at - 1]))
    }

    /// Parses the rest of a string from its first escape. The string began at `start`.
    #[inline(never)]
    fn read_escaped_string(&mut self, start: usize) -> Result<Str> {
        let mut out = String::with_capacity(self.at - start + 32);
        out.push_str(&self.text[start..self.at]);
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(Str::new(out));
                }
                Some(b'\\') => {
                    self.at += 1;
                    out.push(self.read_escape()?);
                }
                _ => return Err(self.unexpected_char_error("in string literal")),
            }
            let from = self.at;
            self.skip_unescaped();
            out.push_str(&self.text[from..self.at]);
        }
    }

    /// Skips to the next byte in [`STOP_BYTES`], eight bytes at a time if possible.
    #[inline(always)]
    fn skip_unescaped(&mut self) {
        let mut rest = &self.bytes[self.at..];
        let length = loop {
            let Some((word, after)) = rest.split_first_chunk::<8>() else {
                break rest.iter().position(|&b| STOP_BYTES[b as usize]).unwrap_or(rest.len());
            };
            let stops = stop_mask(u64::from_le_bytes(*word));
            if stops != 0 {
                break (stops.trailing_zeros() / 8) as usize;
            }
            rest = after;
        };
        self.at = self.bytes.len() - rest.len() + length;
    }

    /// Parses the character after a backslash.
    fn read_escape(&mut self) -> Result<char> {
        let c = match self.peek() {
            Some(b'"') => '"',
            Some(b'\\') => '\\',
            Some(b'/') => '/',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                self.at += 1;
                return self.read_unicode();
            }
            _ => return Err(self.unexpected_char_error("in string escape code")),
        };
        self.at += 1;
        Ok(c)
    }

    /// Parses the four hex digits after `\u`, and the second half of a surrogate pair.
    fn read_unicode(&mut self) -> Result<char> {
        let first = self.read_hex4()?;
        if !(0xd800..0xdc00).contains(&first) {
            return Ok(char::from_u32(first).unwrap_or('\u{fffd}'));
        }
        if self.bytes[self.at..].starts_with(b"\\u") {
            let back = self.at;
            self.at += 2;
            let second = self.read_hex4()?;
            if (0xdc00..0xe000).contains(&second) {
                let code = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or('\u{fffd}'));
            }
            self.at = back; // a lone high surrogate: the second escape is a separate character
        }
        Ok('\u{fffd}')
    }

    fn read_hex4(&mut self) -> Result<u32> {
        let mut code = 0;
        for _ in 0..4 {
            let Some(digit) = self.peek().and_then(|b| (b as char).to_digit(16)) else {
                return Err(self.unexpected_char_error("in \\u hexadecimal character escape"));
            };
            code = code * 16 + digit;
            self.at += 1;
        }
        Ok(code)
    }

    fn read_literal(&mut self, word: &'static str, value: Value) -> Result<Value> {
        for (i, &expected) in word.as_bytes().iter().enumerate() {
            if self.peek() != Some(expected) {
                debug_assert!(i > 0, "the first letter was looked at");
                return Err(
                    self.unexpected_char_error(&format!("in literal {word} (expecting {})", quote_char(expected)))
                );
            }
            self.at += 1;
        }
        Ok(value)
    }

    fn skip_digits(&mut self, context: &str) -> Result<()> {
        if !matches!(self.peek(), Some(b'0'..=b'9')) {
            return Err(self.unexpected_char_error(context));
        }
        while let Some(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        Ok(())
    }

    fn read_number(&mut self) -> Result<Value> {
        let start = self.at;
        let mut integer = true;
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        if self.peek() == Some(b'0') {
            self.at += 1;
        } else {
            self.skip_digits("in numeric literal")?;
        }
        if self.peek() == Some(b'.') {
            integer = false;
            self.at += 1;
            self.skip_digits("after decimal point in numeric literal")?;
        }
        if let Some(b'e' | b'E') = self.peek() {
            integer = false;
            self.at += 1;
            if let Some(b'+' | b'-') = self.peek() {
                self.at += 1;
            }
            self.skip_digits("in exponent of numeric literal")?;
        }
        let text = &self.text[start..self.at];
        if integer && let Ok(i) = text.parse::<i64>() {
            return Ok(Value::Int(i));
        }
        match text.parse::<f64>() {
            Ok(f) if f.is_finite() => Ok(Value::Float(f)),
            _ => Err(Box::new(Error::Json {
                message: format!("json: cannot unmarshal number {text} into Go value of type float64"),
                offset: self.at,
            })),
        }
    }
}

/// Quotes a byte for an error message, like Go's quoteChar.
fn quote_char(b: u8) -> String {
    match b {
        b'\'' => r"'\''".to_owned(),
        b'"' => "'\"'".to_owned(),
        b'\\' => r"'\\'".to_owned(),
        b'\n' => r"'\n'".to_owned(),
        b'\r' => r"'\r'".to_owned(),
        b'\t' => r"'\t'".to_owned(),
        0x07 => r"'\a'".to_owned(),
        0x08 => r"'\b'".to_owned(),
        0x0b => r"'\v'".to_owned(),
        0x0c => r"'\f'".to_owned(),
        0x20..0x7f => format!("'{}'", b as char),
        0x00..0x20 | 0x7f => format!("'\\x{b:02x}'"),
        // Go treats the byte as a Latin-1 character.
        0x80..0xa1 | 0xad => format!("'\\u{b:04x}'"),
        _ => format!("'{}'", b as char),
    }
}
