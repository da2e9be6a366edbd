//! Limits the size of the values that an evaluation creates. Kubernetes' costs do not bound that size: `x + x` doubles
//! a list at a cost of one unit, and `replace()` is charged by the length of its input.

use crate::runtime::val::{EvalError, List, Map, Result, Text, Val};

/// The maximum size of a string that a function creates. Concatenating this much exceeds the cost limit anyway.
pub const TEXT_BYTES_MAX: usize = 10 << 20;
/// The maximum total size of an evaluation's values. Shared data counts every time that it is used, because it is read
/// every time.
const BYTES_MAX: usize = 256 << 20;
/// The maximum nesting of created lists, maps and optional values. Functions recurse this deep.
const DEPTH_MAX: usize = 512;

/// Fails if a string of this size exceeds the limit.
pub fn check_string_size(bytes: usize) -> Result<()> {
    if bytes > TEXT_BYTES_MAX { Err(EvalError::Limit) } else { Ok(()) }
}

/// Fails if a list of this length exceeds the limit.
pub fn check_list_size(items: usize) -> Result<()> {
    if items > BYTES_MAX / size_of::<Val<'_>>() { Err(EvalError::Limit) } else { Ok(()) }
}

/// The bytes that an evaluation has allocated so far.
#[derive(Default)]
pub struct MemoryUsage(usize);

impl MemoryUsage {
    /// The memory usage, in units of the size of one `Val`.
    pub fn as_values(&self) -> u64 {
        (self.0 / size_of::<Val<'_>>()) as u64
    }

    /// Charges a new value or element, and fails if a limit is exceeded. Borrowed data counts as one item.
    #[inline]
    pub fn charge_value(&mut self, value: &Val<'_>) -> Result<()> {
        if matches!(value, Val::Bool(_)) { Ok(()) } else { self.count_value(value, 0) }
    }

    fn charge_bytes(&mut self, bytes: usize, depth: usize) -> Result<()> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > BYTES_MAX || depth > DEPTH_MAX { Err(EvalError::Limit) } else { Ok(()) }
    }

    fn count_value(&mut self, value: &Val<'_>, depth: usize) -> Result<()> {
        self.charge_bytes(size_of::<Val<'_>>(), depth)?;
        match value {
            Val::Str(Text::Shared(text)) => check_string_size(text.len()).and(self.charge_bytes(text.len(), depth)),
            Val::Bytes(bytes) => check_string_size(bytes.len()).and(self.charge_bytes(bytes.len(), depth)),
            Val::List(list @ (List::Owned(..) | List::Concat(..))) => self.count_list(list, depth + 1),
            Val::Map(map @ Map::Owned(_)) => map.iter().try_for_each(|(key, value)| {
                self.count_value(&key, depth + 1)?;
                self.count_value(&value?, depth + 1)
            }),
            Val::Optional(Some(value)) => self.count_value(value, depth + 1),
            _ => Ok(()),
        }
    }

    fn count_list(&mut self, list: &List<'_>, depth: usize) -> Result<()> {
        match list {
            List::Json(items, _) => self.charge_bytes(items.len() * size_of::<Val<'_>>(), depth),
            List::Owned(items, _) => items.iter().try_for_each(|item| self.count_value(item, depth)),
            List::Concat(parts, _) => {
                self.charge_bytes(0, depth)?;
                self.count_list(&parts.0, depth + 1)?;
                self.count_list(&parts.1, depth + 1)
            }
        }
    }
}
