//! A record of a member's progress. The caller keeps it outside the member's directory. A directory with deleted or
//! rolled-back files can look valid, so only this record reveals the loss.

use knarr_base::{LogIndex, MemberId};

use crate::error::OpenError;
use crate::identity::Identity;

/// A member's identity and the last entry that it is known to have applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The id of its group.
    pub cluster: u64,
    pub member: MemberId,
    pub applied: LogIndex,
}

impl Checkpoint {
    /// Checks that the directory still has this member's identity and log. Call it before creating any file.
    pub(crate) fn check_files(&self, identity: Option<&Identity>, has_log: bool) -> Result<(), OpenError> {
        let identity = identity.ok_or(OpenError::Missing { what: "the file `member` is" })?;
        if (identity.founders.cluster, identity.id) != (self.cluster, self.member) {
            return Err(OpenError::Replaced);
        }
        // The log may be missing if nothing was applied, because a restored directory gets its log when first opened.
        if has_log || self.applied.0 == 0 {
            Ok(())
        } else {
            Err(OpenError::Missing { what: "the files log-*.seg are" })
        }
    }

    /// Detects a rollback: the log must reach the applied entry, because committed entries are never truncated.
    pub(crate) fn check_last_index(&self, last: LogIndex) -> Result<(), OpenError> {
        if last < self.applied { Err(OpenError::RolledBack { last, applied: self.applied }) } else { Ok(()) }
    }
}
