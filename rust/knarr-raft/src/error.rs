//! Reasons why a log cannot be opened or written.

use std::fmt;

use knarr_base::{DiskError, LogIndex};

/// Why the data of a member cannot be used. Each message is one line; nothing has been changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenError {
    /// Synced bytes differ from what was written.
    Damaged { file: String, offset: u64, what: &'static str },
    /// The log does not begin where the snapshot ends.
    Gap { snapshot: LogIndex, first: LogIndex },
    /// The log ends before an entry that it records as committed.
    Truncated { last: LogIndex, committed: LogIndex },
    /// Files of a member that existed are gone. what: which, with the verb.
    Missing { what: &'static str },
    /// The directory is that of another member or group than before.
    Replaced,
    /// The data ends before an entry that this member had applied.
    RolledBack { last: LogIndex, applied: LogIndex },
    /// The disk refused.
    Disk(DiskError),
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged { file, offset, what } => write!(f, "{file} is damaged at offset {offset}: {what}"),
            Self::Gap { snapshot, first } => {
                write!(
                    f,
                    "the log begins at entry {first}, but the newest snapshot ends at {snapshot}: a snapshot file is missing"
                )
            }
            Self::Truncated { last, committed } => {
                write!(f, "the data ends at entry {last}, but entry {committed} was committed: a file is missing")
            }
            Self::Missing { what } => write!(f, "data is lost: {what} missing"),
            Self::Replaced => {
                f.write_str("this is not the store that was here before, but that of another member or group")
            }
            Self::RolledBack { last, applied } => {
                write!(f, "data is lost or rolled back: it ends at entry {last}, but had reached entry {applied}")
            }
            Self::Disk(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for OpenError {}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// The log could not be written or synced. This is fatal, because the state of the disk is now unknown: the process has
/// to end and recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogError(pub DiskError);

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log cannot be written: {}", self.0)
    }
}

impl std::error::Error for LogError {}

impl From<DiskError> for LogError {
    fn from(error: DiskError) -> Self {
        Self(error)
    }
}
