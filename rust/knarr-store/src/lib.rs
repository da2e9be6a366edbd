//! Key spaces, revisions, transactions, leases and snapshots.
//!
//! Knows: keys, bytes, revisions, versions. Does not know: Kubernetes, Raft, disks, clocks; others provide time and
//! durability. Start reading at [`Store`], the interface for callers, and [`Machine`], which applies the entries of a
//! log. `chain.rs` shows the history of one key.

mod chain;
mod command;
mod machine;
mod member;
mod memory;
mod mirror;
mod quota;
mod revision_bump;
mod snapshot;
mod space;
mod types;
mod wire;

pub use command::{Batch, Command, ProposalId, check_txn, encode_command};
pub use machine::{Answer, Answered, Lease, Lessor, Machine, txn_outcome};
pub use member::MemoryMember;
pub use memory::{MemoryStore, put};
pub use mirror::Followed;
pub use quota::{Bounds, live_bytes};
pub use snapshot::{Pin, Spread, one_by_one};
pub use space::{Usage, counted};
pub use types::{
    Change, Cmp, Compare, KeySpace, LEVEL_COUNTERS, LEVEL_ENCRYPTION, LEVEL_PACKED, LEVEL_UNCHANGED, LEVEL_VERSIONS,
    Op, OpResult, Page, Record, Sink, Standing, Store, StoreError, Txn, TxnOutcome, Visit,
};
pub use wire::Malformed;
