//! The values that callers of a store use: transactions, records, changes and errors.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{MemberId, Revision, Term};

/// A set of keys with its own revision, history and quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeySpace {
    /// The objects of the cluster.
    Cluster,
    /// The keys of clients of the etcd v3 API.
    Etcd,
}

impl KeySpace {
    /// All key spaces, in the order of their numbers.
    pub const ALL: [Self; 2] = [Self::Cluster, Self::Etcd];

    /// The number that identifies the space in logs and snapshots.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Cluster => 0,
            Self::Etcd => 1,
        }
    }

    /// The reverse of [`KeySpace::number`].
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|space| space.number() == number)
    }
}

impl fmt::Display for KeySpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "cluster",
            Self::Etcd => "etcd",
        })
    }
}

/// One version of one key. The index, readers and the watch hub share it without copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub value: Bytes,
    /// Revision in which the key was last created.
    pub create_revision: Revision,
    /// Revision of this version.
    pub mod_revision: Revision,
    /// 1 for the first version since creation.
    pub version: u64,
    /// Lease the key is attached to, 0 for none.
    pub lease: u64,
}

/// The operator of a comparison. The left operand comes from the stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cmp {
    Equal,
    Greater,
    Less,
    NotEqual,
}

/// A condition of a transaction. A missing key has revision, version and lease 0. As in etcd, every comparison with the
/// value of a missing key fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// Compares the revision of the last change.
    ModRevision { key: Bytes, op: Cmp, revision: Revision },
    /// Compares the revision of the creation.
    CreateRevision { key: Bytes, op: Cmp, revision: Revision },
    /// Compares the count of versions since creation.
    Version { key: Bytes, op: Cmp, version: u64 },
    /// Compares the value, byte by byte.
    Value { key: Bytes, op: Cmp, value: Bytes },
    /// Compares the lease.
    Lease { key: Bytes, op: Cmp, lease: u64 },
    /// True if no key from `from` to `to` (exclusive; empty: to the end) was written or deleted after revision `since`.
    /// False if history after `since` is compacted, because the answer is then unknown.
    Unchanged { from: Bytes, to: Bytes, since: Revision },
    /// True if the counter at `key` plus `add` is at most `max`; see [`Op::Add`].
    CounterFits { key: Bytes, add: i64, max: i64 },
    /// Fences a transaction to the leader of `term`. If its log entry has another term, nothing happens and the result
    /// is [`StoreError::Superseded`]. So a deposed leader cannot write concurrently with its successor.
    Term { term: Term },
}

/// The feature level that added packed versions to snapshots.
pub const LEVEL_PACKED: u32 = 4;
/// The feature level that added encrypted values (`knarr-encryption`).
pub const LEVEL_ENCRYPTION: u32 = 5;
/// The highest feature level that this build understands. `knarr_replica::LEVEL` lists what each level added.
pub const LEVEL_LATEST: u32 = 7;
/// The feature level of the last release. A member that supports less is refused, whatever level the data has.
pub const OLDEST_PEER_LEVEL: u32 = 7;

/// An operation of a transaction. A range starts at `from` and ends before `to`. If `to` is None, the range is the
/// single key `from`. If `to` is empty, the range has no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Writes a key.
    Put { key: Bytes, value: Bytes, lease: u64 },
    /// Adds to a counter: a key whose value is a decimal number; a missing key counts as 0. Concurrent additions do not
    /// conflict, and with [`Compare::CounterFits`] they never exceed a limit.
    Add { key: Bytes, add: i64 },
    /// Deletes the keys of a range.
    Delete { from: Bytes, to: Option<Bytes> },
    /// Reads the keys of a range in their state at this point of the transaction. `limit` 0 means no limit.
    Range { from: Bytes, to: Option<Bytes>, limit: usize },
}

/// A transaction: if all of `compare` is true, it executes `then`, otherwise `otherwise`. It creates one revision if it
/// changes anything, and none if not. Later operations see the changes of earlier ones. As in etcd, no key may be put
/// twice, or both put and deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// The key space of the transaction. All of the transaction's keys are in this space.
    pub space: KeySpace,
    pub compare: Vec<Compare>,
    /// The operations to execute if all conditions hold.
    pub then: Vec<Op>,
    /// The operations to execute if a condition fails.
    pub otherwise: Vec<Op>,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The result of [`Op::Put`] or [`Op::Add`]: the new record, and the record that it replaced.
    Put { record: Arc<Record>, previous: Option<Arc<Record>> },
    /// The records deleted, with their keys.
    Delete { deleted: Vec<(Bytes, Arc<Record>)> },
    /// The records that were read.
    Range(Page),
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// The space's revision after the transaction. It is a new revision if the transaction changed anything.
    pub revision: Revision,
    /// Whether `then` was executed.
    pub succeeded: bool,
    /// One result for each operation of the executed branch.
    pub results: Vec<OpResult>,
}

/// The change of one key in one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub revision: Revision,
    pub key: Bytes,
    /// The new record; None if the key was deleted.
    pub record: Option<Arc<Record>>,
    /// The previous record; None if the key was created.
    pub previous: Option<Arc<Record>>,
}

/// The records that one range read returned, up to its limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys in order, with their records.
    pub records: Vec<(Bytes, Arc<Record>)>,
    /// Whether the limit excluded some keys.
    pub more: bool,
    /// The number of keys in the whole range, including those beyond the limit. This is exact only in a transaction.
    /// `Store::range` stops at the first key beyond the limit, so if `more` is set, the count ends at that key.
    /// `Store::count` returns the exact number.
    pub count: u64,
}

/// The replicated state of a lease. The leader tracks its deadline, because the log has no timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// Time to live granted.
    pub seconds: i64,
    /// Keys attached to the lease.
    pub keys: BTreeSet<(KeySpace, Bytes)>,
}

/// The estimated sizes of a key space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys with a current record.
    pub keys: u64,
    /// The bytes of current records, including their share of the index.
    pub live_bytes: usize,
    /// The bytes of superseded versions and of the list of changes.
    pub history_bytes: usize,
    /// The number of changes in the history.
    pub changes: usize,
}

/// What this member knows about its own state in the Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub member: MemberId,
    pub term: Term,
    /// The leader; None if it is unknown.
    pub leader: Option<MemberId>,
    /// Whether this member leads and has applied everything that earlier terms committed.
    pub leads: bool,
    /// Whether this member can serve: it is in contact with a leader, or it is the leader and has a majority.
    pub serves: bool,
    /// Whether this is the only member. The store's state is then always current.
    pub alone: bool,
    /// The feature level that all members have agreed on. Features of a higher level may not be written yet.
    pub level: u32,
}

/// Receives the changes of a store. The thread that applies the changes calls the sink once per revision, in order and
/// without gaps. The call happens before the writer gets its response. All writes wait for the sink, so the sink must
/// only record the changes and return.
pub trait Sink: Send + Sync {
    /// Receives the changes of `revision`, in the order of the transaction. On an external store, `changes` is empty if
    /// the revision changed no key of this space.
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]);
}

/// The callback of a range scan. It gets each key and its record, and returns false to stop the scan.
pub type Visit<'a> = dyn FnMut(&Bytes, &Arc<Record>) -> bool + 'a;

/// Why a store's operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("revision {requested} is gone: history is compacted up to {compacted}")]
    Compacted { requested: Revision, compacted: Revision },
    #[error("revision {requested} does not exist yet: the current one is {current}")]
    FutureRevision { requested: Revision, current: Revision },
    /// Nobody leads the group: nothing was written, and no current state can be read.
    #[error("the group has no leader")]
    NoLeader,
    /// The leader was lost during the request. The write may have succeeded, or may still succeed.
    #[error("the leader was lost, and it is unknown whether the write happened")]
    OutcomeUnknown,
    /// The transaction was fenced to a term that has ended. Nothing was written.
    #[error("this was decided in an earlier term; the current one is {term}")]
    Superseded { term: Term },
    #[error("the store is closed")]
    Closed,
    /// The transaction is larger than [`knarr_base::limits::TXN_BYTES_MAX`].
    #[error("the transaction has {bytes} bytes, more than {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// The transaction has more operations than [`knarr_base::limits::TXN_OPS_MAX`].
    #[error("the transaction has {ops} operations, more than {ops_max}")]
    TooManyOps { ops: usize, ops_max: usize },
    /// The key space is full; writes that do not make it larger are still accepted.
    #[error("the key space is full; delete something")]
    QuotaExceeded,
    /// A key is put twice, or put and deleted, in one transaction.
    #[error("key {:?} is written twice in one transaction", String::from_utf8_lossy(.key))]
    DuplicateKey { key: Bytes },
    #[error("a key is empty")]
    EmptyKey,
    #[error("there is no lease {lease:x}")]
    LeaseNotFound { lease: u64 },
    #[error("lease {lease:x} already exists")]
    LeaseExists { lease: u64 },
    /// The lease's duration exceeds [`knarr_base::limits::LEASE_SECONDS_MAX`].
    #[error("a lease of {seconds} s is too long")]
    LeaseTooLong { seconds: i64 },
    /// An external store refused for a reason of its own.
    #[error("{message}")]
    External { message: String },
}
