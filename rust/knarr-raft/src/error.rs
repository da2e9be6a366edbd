//! Reasons why a log cannot be opened or written.

use knarr_base::{DiskError, LogIndex};

/// Why the data of a member cannot be used. Each message is one line; nothing has been changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Synced bytes differ from what was written.
    #[error("{file} is damaged at offset {offset}: {what}")]
    Damaged { file: String, offset: u64, what: &'static str },
    /// The log does not begin where the snapshot ends.
    #[error("the log begins at entry {first}, but the newest snapshot ends at {snapshot}: a snapshot file is missing")]
    Gap { snapshot: LogIndex, first: LogIndex },
    /// The log ends before an entry that it records as committed.
    #[error("the data ends at entry {last}, but entry {committed} was committed: a file is missing")]
    Truncated { last: LogIndex, committed: LogIndex },
    /// Files of an existing member are gone. `what` names them, followed by "is" or "are".
    #[error("data is lost: {what} missing")]
    Missing { what: &'static str },
    /// The directory now belongs to a different member or group.
    #[error("this is not the store that was here before, but that of another member or group")]
    Replaced,
    /// The data ends before an entry that this member had applied.
    #[error("data is lost or rolled back: it ends at entry {last}, but had reached entry {applied}")]
    RolledBack { last: LogIndex, applied: LogIndex },
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The log could not be written or synced. This is fatal, because the state of the disk is now unknown: the process has
/// to end and recover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log cannot be written: {0}")]
pub struct LogError(#[from] pub DiskError);
