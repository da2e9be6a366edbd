//! The interface for callers of a store: transactions, records, changes, errors, and the trait [`Store`].

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{BoxFuture, MemberId, Revision, Term};

use crate::machine::Lease;
use crate::space::Usage;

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

    /// The number of the space in logs and snapshots.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Cluster => 0,
            Self::Etcd => 1,
        }
    }

    /// The space with a number.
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
    /// The value that was put.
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

/// How two values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cmp {
    /// The record's value equals the given one.
    Equal,
    /// It is greater.
    Greater,
    /// It is less.
    Less,
    /// It differs.
    NotEqual,
}

/// A condition of a transaction. A missing key has revision, version and lease 0. As in etcd, no comparison of its
/// value succeeds.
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
    /// No key from `from` to `to` (exclusive; empty: to the end) was written or deleted after revision `since`. False
    /// if history beyond `since` is compacted, because it is then unknown. Members support it from feature level
    /// [`LEVEL_UNCHANGED`] on.
    Unchanged { from: Bytes, to: Bytes, since: Revision },
    /// The counter at `key` would be at most `max` after `add`: see [`Op::Add`]. Members support it from
    /// [`LEVEL_COUNTERS`] on.
    Room { key: Bytes, add: i64, max: i64 },
    /// The leader of `term` decided on the transaction. If its log entry has another term, nothing happens and the
    /// result is [`StoreError::Superseded`]. Therefore a leader that lost contact cannot act next to its successor.
    Term { term: Term },
}

/// The feature level that added [`Compare::Unchanged`].
pub const LEVEL_UNCHANGED: u32 = 2;
/// The feature level that added [`Compare::Room`] and [`Op::Add`].
pub const LEVEL_COUNTERS: u32 = 2;
/// The feature level that added the version to the header of a stored object (`knarr_value::stored`).
pub const LEVEL_VERSIONS: u32 = 3;
/// The feature level that added packed versions to snapshots.
pub const LEVEL_PACKED: u32 = 4;
/// The feature level that added encrypted values (`knarr-encryption`).
pub const LEVEL_ENCRYPTION: u32 = 5;

/// An operation of a transaction. `to` None means the one key `from`; an empty `to` means to the end; otherwise it is exclusive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Writes a key.
    Put { key: Bytes, value: Bytes, lease: u64 },
    /// Adds to a counter: a key whose value is a decimal number; a missing key counts as 0. Concurrent additions do not
    /// conflict, and with [`Compare::Room`] they never exceed a limit. Members support it from [`LEVEL_COUNTERS`] on.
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
    /// The space that contains all its keys.
    pub space: KeySpace,
    /// All must be true for `then`.
    pub compare: Vec<Compare>,
    /// Done when they hold.
    pub then: Vec<Op>,
    /// Executed if they are not.
    pub otherwise: Vec<Op>,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The new record and the one it replaced; also for an addition.
    Put { record: Arc<Record>, previous: Option<Arc<Record>> },
    /// The records deleted, with their keys.
    Delete { deleted: Vec<(Bytes, Arc<Record>)> },
    /// What was read.
    Range(Page),
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// The space's revision afterwards: a new one if it changed anything.
    pub revision: Revision,
    /// Whether `then` was executed.
    pub succeeded: bool,
    /// One for each operation of the executed branch.
    pub results: Vec<OpResult>,
}

/// One key changed in one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision.
    pub revision: Revision,
    /// The key.
    pub key: Bytes,
    /// The new record; None if the key was deleted.
    pub record: Option<Arc<Record>>,
    /// The previous record; None if the key was created.
    pub previous: Option<Arc<Record>>,
}

/// Part of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys in order, with their records.
    pub records: Vec<(Bytes, Arc<Record>)>,
    /// Whether the limit excluded some keys.
    pub more: bool,
    /// The number of keys in the whole range, including those beyond the limit. This is exact only in a transaction: a
    /// [`Store::range`] stops at the first key beyond the limit, so with `more`, this is the number that it saw.
    /// [`Store::count`] returns the exact number.
    pub count: u64,
}

/// This member's state in its group, as far as it knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// This member.
    pub member: MemberId,
    /// The current term.
    pub term: Term,
    /// The leader; None if it is unknown.
    pub leader: Option<MemberId>,
    /// Whether this member leads and has applied everything that earlier terms committed.
    pub leads: bool,
    /// Whether it can serve: it hears from a leader, or leads itself with a majority.
    pub serves: bool,
    /// Whether it is the only member. Its state is then always current.
    pub alone: bool,
    /// The feature level that all members have agreed on. Features of a higher level may not be written yet.
    pub level: u32,
}

/// Receives the changes of a store. It is called on the thread that applies them, once per revision, in order and
/// without gaps, before the writer gets its response. All writes wait for it, so it must only record the changes and
/// return.
pub trait Sink: Send + Sync {
    /// `changes` are those of `revision`, in the order of the transaction. On an external store they are empty if
    /// `revision` has changed only keys of others.
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]);
}

/// A walk calls this with each key and its record. Returning false ends the walk.
pub type Visit<'a> = dyn FnMut(&Bytes, &Arc<Record>) -> bool + 'a;

/// A store of keys with several versions. Reads never wait for a disk. Writes return once they are durable and applied.
pub trait Store: Send + Sync {
    /// The revision of the last applied change.
    fn revision(&self, space: KeySpace) -> Revision;
    /// History up to and including this revision is compacted.
    fn compacted(&self, space: KeySpace) -> Revision;
    /// The sizes of a space in this member's memory.
    fn usage(&self, space: KeySpace) -> Usage;
    /// One key, now or at revision `at`.
    fn get(&self, space: KeySpace, key: &[u8], at: Option<Revision>) -> Result<Option<Arc<Record>>, StoreError>;
    /// The keys from `from` to `to` (exclusive; empty: to the end), all at one revision, which is returned too. `limit`
    /// 0 means no limit.
    fn range(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        limit: usize,
    ) -> Result<(Page, Revision), StoreError>;
    /// Calls `visit` with the records from `from` to `to` in order, all at one revision, which is returned. `visit` can
    /// end the walk by returning false. Nothing is copied, so this is the way to read many records at once. A writer
    /// may be waiting meanwhile, so `visit` must be quick and must not use the store.
    fn visit(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        visit: &mut Visit<'_>,
    ) -> Result<Revision, StoreError>;
    /// The number of keys in a range. This walks through them, at about 20 ns per key.
    fn count(&self, space: KeySpace, from: &[u8], to: &[u8], at: Option<Revision>) -> Result<u64, StoreError> {
        let mut count = 0;
        self.visit(space, from, to, at, &mut |_, _| {
            count += 1;
            true
        })?;
        Ok(count)
    }
    /// Executes a transaction. It is durable and applied when the future resolves.
    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>>;
    /// The same for callers that can wait: it may wait some milliseconds for other writes, to share a sync with them.
    fn txn_unhurried(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        self.txn(txn)
    }
    /// Waits until this member has everything that was acknowledged before this call, so that a read after it is
    /// linearizable. Never uses the disk. Returns the revision of [`KeySpace::Cluster`].
    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>>;
    /// Sends all changes from now on to `sink`.
    fn subscribe(&self, sink: Arc<dyn Sink>);
    /// This member's state in its group. A store without a group is its own leader.
    fn standing(&self) -> Standing {
        let member = MemberId(1);
        let (term, level) = (Term(1), LEVEL_VERSIONS);
        Standing { member, term, leader: Some(member), leads: true, serves: true, alone: true, level }
    }
    /// Resolves as soon as the state differs from `known`. It never does if the state cannot change.
    fn standing_after(&self, _known: Standing) -> BoxFuture<Standing> {
        Box::pin(std::future::pending())
    }
    /// Whether the store may continue from an older state after its owner has restored a backup. Then a revision that
    /// does not exist yet may have existed before, and nobody can continue from it.
    fn can_go_back(&self) -> bool {
        false
    }
    /// Drops history up to and including `revision` early.
    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>>;
    /// Creates a lease of `seconds`, which [`Op::Put`] can attach keys to. They are deleted when it ends.
    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>>;
    /// Ends a lease and deletes its keys.
    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>>;
    /// Renews a lease for its whole duration, which is returned in seconds.
    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>>;
    /// A lease with its keys, and its remaining seconds.
    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>>;
    /// All changes from revision `from` on, in order; [`StoreError::Compacted`] if some are no longer available.
    fn history(&self, space: KeySpace, from: Revision) -> Result<Vec<Change>, StoreError> {
        self.history_of(space, (from, Revision(u64::MAX)), b"")
    }
    /// Like [`Store::history`], but up to a revision, and only for keys that begin with `prefix`. Skipping the others
    /// costs almost nothing.
    fn history_of(
        &self,
        space: KeySpace,
        revisions: (Revision, Revision),
        prefix: &[u8],
    ) -> Result<Vec<Change>, StoreError>;
}

/// Why a store refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The requested revision has been compacted.
    Compacted { requested: Revision, compacted: Revision },
    /// The requested revision does not exist yet.
    FutureRevision { requested: Revision, current: Revision },
    /// Nobody leads the group: nothing was written, and no current state can be read.
    NoLeader,
    /// The leader was lost during the request. The write may have succeeded, or may still succeed.
    OutcomeUnknown,
    /// The leader that made this decision no longer leads. Nothing was written.
    Superseded { term: Term },
    /// The store is closed.
    Closed,
    /// The transaction is larger than [`knarr_base::limits::TXN_BYTES_MAX`].
    TooLarge { bytes: usize, bytes_max: usize },
    /// The transaction has more operations than [`knarr_base::limits::TXN_OPS_MAX`].
    TooManyOps { ops: usize, ops_max: usize },
    /// The key space is full; writes that do not make it larger are still accepted.
    QuotaExceeded,
    /// A key is put twice, or put and deleted, in one transaction.
    DuplicateKey { key: Bytes },
    /// A put has an empty key.
    EmptyKey,
    /// The lease does not exist.
    LeaseNotFound { lease: u64 },
    /// The lease already exists.
    LeaseExists { lease: u64 },
    /// The lease's duration exceeds [`knarr_base::limits::LEASE_SECONDS_MAX`].
    LeaseTooLong { seconds: i64 },
    /// An external store refused for a reason of its own.
    External { message: String },
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compacted { requested, compacted } => {
                write!(f, "revision {requested} is gone: history is compacted up to {compacted}")
            }
            Self::FutureRevision { requested, current } => {
                write!(f, "revision {requested} does not exist yet: the current one is {current}")
            }
            Self::NoLeader => f.write_str("the group has no leader"),
            Self::OutcomeUnknown => f.write_str("the leader was lost, and it is unknown whether the write happened"),
            Self::Superseded { term } => write!(f, "this was decided in an earlier term; the current one is {term}"),
            Self::Closed => f.write_str("the store is closed"),
            Self::TooLarge { bytes, bytes_max } => {
                write!(f, "the transaction has {bytes} bytes, more than {bytes_max}")
            }
            Self::TooManyOps { ops, ops_max } => {
                write!(f, "the transaction has {ops} operations, more than {ops_max}")
            }
            Self::QuotaExceeded => f.write_str("the key space is full; delete something"),
            Self::DuplicateKey { key } => {
                write!(f, "key {:?} is written twice in one transaction", String::from_utf8_lossy(key))
            }
            Self::EmptyKey => f.write_str("a key is empty"),
            Self::LeaseNotFound { lease } => write!(f, "there is no lease {lease:x}"),
            Self::LeaseExists { lease } => write!(f, "lease {lease:x} already exists"),
            Self::LeaseTooLong { seconds } => write!(f, "a lease of {seconds} s is too long"),
            Self::External { message } => f.write_str(message),
        }
    }
}

impl std::error::Error for StoreError {}
