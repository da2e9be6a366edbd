//! The replicated log: Raft, its segments on disk, and snapshot files.
//!
//! Knows: terms, votes, entries, and files through [`knarr_base::Disk`]. Does not know: what an entry's bytes mean,
//! sockets, threads, time (its driver calls a tick). Start reading at [`Group`]; `sector.rs` shows the format on disk.
//!
//! These positions in the log are always in this order, which is asserted wherever they change:
//!
//! ```text
//! released <= snapshot <= applied <= committed <= synced <= last
//! ```

mod checkpoint;
mod error;
mod group;
pub mod identity;
mod log;
mod membership;
mod message;
mod metadata;
mod sector;
pub mod snapshot;
mod storage;

pub use checkpoint::Checkpoint;
pub use error::{LogError, OpenError};
pub use group::{CommittedEntry, Group, GroupOutput, OpenedGroup, Options, ReplicationProgress};
pub use identity::Identity;
pub use log::{LogOptions, oldest_segment};
pub use membership::{Change, Member, Membership};
pub use message::{Hello, Malformed, Refusal, SnapshotPiece};
pub use metadata::Snapshot;
pub use snapshot::{ReceivedSnapshot, SnapshotReceiver, SnapshotWriter};
