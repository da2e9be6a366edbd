//! How far a runtime's log files have been stored.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// `LogFile::id`, or 0 before the first file.
    pub file: u32,
    pub offset: u64,
}

/// The file positions up to which stdout and stderr are stored. If a stream has an unfinished line, its position stays
/// at the start of that line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub positions: [Position; 2],
    /// Whether each stream is skipping the rest of an overlong line.
    pub discarding: [bool; 2],
    /// The time of the last record.
    pub time: i64,
}
