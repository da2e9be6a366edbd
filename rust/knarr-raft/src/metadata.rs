//! The metadata of a snapshot. It appears in the snapshot's file, and in the message that offers the snapshot.

use knarr_base::{LogIndex, Term};

use crate::membership::Membership;

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry that the snapshot contains.
    pub index: LogIndex,
    /// The term of the last included entry.
    pub term: Term,
    /// The members at that entry; empty in the old single-member format.
    pub membership: Membership,
}
