//! A store without log or disk, for tests and offline use. It uses the same state machine, and every transaction
//! completes at once.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use knarr_base::{BoxFuture, LogIndex, MemberId, Revision, Term};
use parking_lot::Mutex;

use crate::command::{Command, CommandBatch, encode_command};
use crate::machine::{CommandOutcome, Machine, txn_outcome};
use crate::store::Store;
use crate::types::{KeySpace, LEVEL_LATEST, Lease, Standing, StoreError, Txn, TxnOutcome};

/// [`Store`] in memory.
#[derive(Default)]
pub struct MemoryStore {
    machine: Machine,
    /// The last entry's index, which is also its sequence number.
    next: Mutex<u64>,
    /// The number of terms that have ended.
    terms: AtomicU64,
}

impl MemoryStore {
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The term of current writes.
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.terms.load(Ordering::Relaxed) + 1)
    }

    /// Starts another term, as if another member had become the leader.
    pub fn next_term(&self) -> Term {
        self.terms.fetch_add(1, Ordering::Relaxed);
        self.term()
    }

    /// Executes a command of any kind. The command is first encoded as a log entry, as in a real store.
    pub fn execute(&self, command: &Command) -> Result<CommandOutcome, StoreError> {
        let encoded = encode_command(command)?;
        let mut next = self.next.lock();
        *next += 1;
        let mut batch = CommandBatch::new(MemberId(1), 1, *next);
        batch.push(*next, &encoded);
        match self.machine.apply(LogIndex(*next), self.term(), batch.into_data().into()) {
            Ok(mut answers) => answers.pop().map_or(Err(StoreError::Closed), |(_, answer)| answer),
            Err(error) => panic!("a command of our own encoding does not decode: {error}"),
        }
    }

    /// Compacts history up to and including `revision`.
    pub fn compact_now(&self, space: KeySpace, revision: Revision) -> Result<(), StoreError> {
        self.execute(&Command::Compact { space, revision })?;
        self.machine.maintain(|_| Revision(0));
        Ok(())
    }

    /// Runs a transaction.
    pub fn txn_now(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.execute(&Command::Txn(txn)).map(txn_outcome)
    }
}

impl Store for MemoryStore {
    fn machine(&self) -> &Machine {
        &self.machine
    }

    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        Box::pin(ready(self.txn_now(txn)))
    }

    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>> {
        Box::pin(ready(Ok(self.machine.revision(KeySpace::Cluster))))
    }

    fn standing(&self) -> Standing {
        let member = MemberId(1);
        let (term, level) = (self.term(), LEVEL_LATEST);
        Standing { member, term, leader: Some(member), leads: true, serves: true, alone: true, level }
    }

    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>> {
        Box::pin(ready(self.compact_now(space, revision)))
    }

    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>> {
        Box::pin(ready(self.execute(&Command::LeaseGrant { lease, seconds }).map(|_| ())))
    }

    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>> {
        Box::pin(ready(self.execute(&Command::LeaseRevoke { lease }).map(|_| ())))
    }

    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>> {
        let found = self.machine.lease(lease).ok_or(StoreError::LeaseNotFound { lease });
        Box::pin(ready(found.map(|lease| lease.seconds)))
    }

    /// Returns a lease with its full duration remaining, because this store has no clock.
    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>> {
        let found = self.machine.lease(lease).ok_or(StoreError::LeaseNotFound { lease });
        Box::pin(ready(found.map(|lease| (lease.clone(), lease.seconds.unsigned_abs()))))
    }
}

/// Convenience: a transaction that puts one key.
#[must_use]
pub fn put(space: KeySpace, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Txn {
    let op = crate::types::Op::Put { key: key.into(), value: value.into(), lease: 0 };
    Txn { space, compare: Vec::new(), then: vec![op], otherwise: Vec::new() }
}
