//! Limits the size of the values that an evaluation makes. Kubernetes' costs do not: `x + x` doubles a list for one unit,
//! and `replace()` is paid for by the length of its argument.

use crate::val::{Fault, List, Map, Result, Text, Val};

/// Bytes of one string that a function makes. Concatenating this much exceeds the cost limit of an evaluation.
pub const TEXT_BYTES_MAX: usize = 10 << 20;
/// Bytes of all values of an evaluation. A part that is used twice counts twice, because it is also read twice.
const BYTES_MAX: usize = 256 << 20;
/// Levels of lists, maps and optional values that an expression makes; functions recurse this deep.
const DEPTH_MAX: usize = 512;

/// Errors: a string of this length must not be made.
pub fn check_text(bytes: usize) -> Result<()> {
    if bytes > TEXT_BYTES_MAX { Err(Fault::Limit) } else { Ok(()) }
}

/// The bytes that an evaluation has made so far.
#[derive(Default)]
pub struct Memory(usize);

impl Memory {
    /// Counts a new value, or a new part of one. Borrowed data counts as one item. Errors: a limit is exceeded.
    #[inline]
    pub fn count(&mut self, value: &Val<'_>) -> Result<()> {
        if matches!(value, Val::Bool(_)) { Ok(()) } else { self.value(value, 0) }
    }

    fn add(&mut self, bytes: usize, depth: usize) -> Result<()> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > BYTES_MAX || depth > DEPTH_MAX { Err(Fault::Limit) } else { Ok(()) }
    }

    fn value(&mut self, value: &Val<'_>, depth: usize) -> Result<()> {
        self.add(size_of::<Val<'_>>(), depth)?;
        match value {
            Val::Str(Text::Shared(text)) => check_text(text.len()).and(self.add(text.len(), depth)),
            Val::Bytes(bytes) => check_text(bytes.len()).and(self.add(bytes.len(), depth)),
            Val::List(list @ (List::Own(..) | List::Sum(..))) => self.list(list, depth + 1),
            Val::Map(map @ Map::Own(_)) => map.iter().try_for_each(|(key, value)| {
                self.value(&key, depth + 1)?;
                self.value(&value?, depth + 1)
            }),
            Val::Optional(Some(value)) => self.value(value, depth + 1),
            _ => Ok(()),
        }
    }

    fn list(&mut self, list: &List<'_>, depth: usize) -> Result<()> {
        match list {
            List::Json(items, _) => self.add(items.len() * size_of::<Val<'_>>(), depth),
            List::Own(items, _) => items.iter().try_for_each(|item| self.value(item, depth)),
            List::Sum(parts, _) => {
                self.add(0, depth)?;
                self.list(&parts.0, depth + 1)?;
                self.list(&parts.1, depth + 1)
            }
        }
    }
}
