//! How far a runtime's log files have been stored.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// `LogFile::id`, or 0 before the first file.
    pub file: u32,
    pub offset: u64,
}

/// How far the lines are stored. One stream can be behind the other, at the beginning of a line that has not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub positions: [Position; 2],
    /// The stream is in the rest of a line that was too long.
    pub discarding: [bool; 2],
    /// The time of the last record.
    pub time: i64,
}
