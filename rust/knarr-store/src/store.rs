//! The trait [`Store`], which callers use to read and write.

use std::sync::Arc;

use knarr_base::{BoxFuture, Revision};

use crate::machine::Machine;
use crate::sharing::{HeldRecord, VisitHeld};
use crate::types::{Change, KeySpace, Lease, Page, Record, Sink, Standing, StoreError, Txn, TxnOutcome, Usage, Visit};

/// A multi-version key-value store. Reads never wait for a disk. Writes return once they are durable and applied.
pub trait Store: Send + Sync {
    /// The in-memory state. By default, the read methods below use this state. It holds values in their stored form, so
    /// they may be encrypted. A store that transforms values must override every method that returns records or
    /// changes.
    fn machine(&self) -> &Machine;

    /// The revision of the last applied change.
    fn revision(&self, space: KeySpace) -> Revision {
        self.machine().revision(space)
    }

    /// Returns the newest revision whose history has been compacted.
    fn compacted(&self, space: KeySpace) -> Revision {
        self.machine().compacted(space)
    }

    /// The sizes of a space in this member's memory.
    fn usage(&self, space: KeySpace) -> Usage {
        self.machine().usage(space)
    }

    /// Returns the record of `key` at revision `at`, or its current record if `at` is None.
    fn get(&self, space: KeySpace, key: &[u8], at: Option<Revision>) -> Result<Option<Arc<Record>>, StoreError> {
        self.machine().get(space, key, at)
    }

    /// Like [`Store::get`], but does not expand a value that is stored as edits to a shared base. This saves memory if
    /// the caller keeps many records.
    fn get_held(&self, space: KeySpace, key: &[u8], at: Option<Revision>) -> Result<Option<HeldRecord>, StoreError> {
        let mut found = None;
        self.visit_held(space, key, &[key, b"\0"].concat(), at, &mut |_, record| {
            found = Some(record.clone());
            false
        })?;
        Ok(found)
    }

    /// Reads the keys in `from..to` at a single revision, and also returns that revision. An empty `to` means no upper
    /// bound. A `limit` of 0 means no limit.
    fn range(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        limit: usize,
    ) -> Result<(Page, Revision), StoreError> {
        self.machine().range(space, from, to, at, limit)
    }

    /// Calls `visit` with the records in `from..to`, in order and at a single revision. Returns that revision. `visit`
    /// can end the scan by returning false. The records are not collected, so use this method to read many records. A
    /// writer may be waiting meanwhile, so `visit` must be quick and must not use the store.
    fn visit(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        visit: &mut Visit<'_>,
    ) -> Result<Revision, StoreError> {
        self.visit_held(space, from, to, at, &mut |key, record| visit(key, &record.read()))
    }

    /// Like [`Store::visit`], but does not expand shared values. This is cheaper if the caller reads only
    /// some of the records, or keeps many of them.
    fn visit_held(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        visit: &mut VisitHeld<'_>,
    ) -> Result<Revision, StoreError> {
        self.machine().visit_held(space, from, to, at, visit)
    }

    /// The number of keys in a range. This walks through them, at about 20 ns per key.
    fn count(&self, space: KeySpace, from: &[u8], to: &[u8], at: Option<Revision>) -> Result<u64, StoreError> {
        let mut count = 0;
        self.visit_held(space, from, to, at, &mut |_, _| {
            count += 1;
            true
        })?;
        Ok(count)
    }
    /// Executes a transaction. It is durable and applied when the future resolves.
    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>>;
    /// Like [`Store::txn`], but the write may wait up to two ticks, to share a disk sync with other writes.
    fn txn_deferrable(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        self.txn(txn)
    }
    /// Waits until this member has every write that was acknowledged before this call. A subsequent read is then
    /// linearizable. Never uses the disk. Returns the revision of [`KeySpace::Cluster`].
    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>>;
    /// Sends all changes from now on to `sink`.
    fn subscribe(&self, sink: Arc<dyn Sink>) {
        self.machine().subscribe(sink);
    }

    /// This member's state in its group. A store without a group is its own leader.
    fn standing(&self) -> Standing;
    /// Resolves with this member's [`Standing`] once it differs from `known`. The default never resolves.
    fn standing_after(&self, _known: Standing) -> BoxFuture<Standing> {
        Box::pin(std::future::pending())
    }
    /// Whether the store can be rolled back by restoring a backup. After a restore, a client may have seen a higher
    /// revision than the current one. The client must not resume from that higher revision.
    fn can_roll_back(&self) -> bool {
        false
    }
    /// Drops history up to and including `revision`, without waiting for automatic compaction.
    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>>;
    /// Creates a lease that lasts `seconds`. `Op::Put` can attach keys to it. The keys are deleted when the lease ends.
    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>>;
    /// Ends a lease and deletes its keys.
    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>>;
    /// Renews a lease for its whole duration. Returns that duration in seconds.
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
    ) -> Result<Vec<Change>, StoreError> {
        self.machine().history_with_prefix(space, revisions, prefix)
    }
}
