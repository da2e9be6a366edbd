//! Key spaces, revisions, transactions, leases and snapshots.
//!
//! Knows: keys, bytes, revisions, versions. Does not know: Kubernetes, Raft, disks, clocks; others provide time and
//! durability. Start reading at [`Store`], the interface for callers, and [`Machine`], which applies the entries of a
//! log. `chain.rs` shows the history of one key, and `sharing.rs` shows how similar values share their memory.

mod chain;
mod command;
mod edits;
mod initial_load;
mod machine;
mod member;
mod memory;
mod mirror;
mod quota;
mod revision_bump;
mod sharing;
mod snapshot;
mod space;
mod store;
mod types;
pub mod wire;

pub use command::{Command, CommandBatch, ProposalId, check_txn, encode_command};
pub use initial_load::load_records;
pub use machine::{CommandOutcome, Lessor, Machine, ProposalResult, txn_outcome};
pub use member::MemoryMember;
pub use memory::{MemoryStore, put};
pub use mirror::MirroredChange;
pub use quota::{StoreLimits, live_bytes};
pub use sharing::{HeldRecord, VisitHeld};
pub use snapshot::{JobRunner, SnapshotPin, run_sequentially};
pub use space::counter_value;
pub use store::Store;
pub use types::{
    Change, Cmp, Compare, KeySpace, LEVEL_ENCRYPTION, LEVEL_LATEST, LEVEL_PACKED, Lease, OLDEST_PEER_LEVEL, Op,
    OpResult, Page, Record, Sink, Standing, StoreError, Txn, TxnOutcome, Usage, Visit,
};
pub use wire::Malformed;
