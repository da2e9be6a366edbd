//! The read lease, which lets a cluster's only master read from memory without asking etcd.
//!
//! A read must include everything that was acknowledged before it began. Other masters may have acknowledged writes
//! that have not arrived here yet, so a master asks etcd for its revision first. The owner of the key `sole` can skip
//! that request, because the masters follow these rules:
//!
//! ```text
//!   owner    no other master is registered: create the key, apply its creation, read from memory
//!            another one registers: ask etcd again, delete the key
//!   others   apply the creation of the key, but nothing after it until etcd reports its deletion
//! ```
//!
//! So while the owner reads from memory, the other masters expose nothing newer than the key's creation. That holds for
//! reads, for changes sent to watchers, and for acknowledged writes. The owner has all older changes in memory.
//!
//! If the owner does not respond, its lease expires and etcd deletes the key. An owner that was only paused or cut off
//! relies on its clock: it reads from memory for at most [`LEASE_VALIDITY`] after it has sent a successful renewal.
//! etcd keeps the lease for longer than that after receiving the renewal.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::StoreError;

use crate::api::{RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use crate::client::revision_of;
use crate::group::ReadLeaseStep;
use crate::shared::Shared;

#[cfg(test)]
mod simulation;

/// How long the 3 s lease is trusted after a renewal was sent. The last second allows for clock drift.
const LEASE_VALIDITY: Duration = Duration::from_secs(2);
/// The timeout of the read that confirms a renewal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds the revisions from etcd's watch, in order, until they may be applied.
pub struct RevisionQueue<T> {
    waiting: VecDeque<(Revision, T, bool)>,
    /// How many queued revisions delete the key `sole`.
    deletions: usize,
}

impl<T> Default for RevisionQueue<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), deletions: 0 }
    }
}

impl<T> RevisionQueue<T> {
    /// Queues a revision. `deletes` says whether it deletes the key `sole`.
    pub fn push(&mut self, revision: Revision, changes: T, deletes: bool) {
        self.deletions += usize::from(deletes);
        self.waiting.push_back((revision, changes, deletes));
    }

    /// Pops the next revision. `is_blocked` means that another master has the read lease. In that case, returns None
    /// until the deletion of the key `sole` is queued.
    pub fn pop_ready(&mut self, is_blocked: bool) -> Option<(Revision, T)> {
        if is_blocked && self.deletions == 0 {
            return None;
        }
        let (revision, changes, deletes) = self.waiting.pop_front()?;
        self.deletions -= usize::from(deletes);
        Some((revision, changes))
    }

    /// The newest queued revision; 0 if the queue is empty.
    pub fn newest_revision(&self) -> Revision {
        self.waiting.back().map_or(Revision(0), |(revision, ..)| *revision)
    }
}

impl Shared {
    /// Creates the key `sole` when this master is alone, and deletes it when another joins.
    pub async fn reconcile_read_lease(&self) {
        let (step, lease) = {
            let mut group = self.group.lock();
            (group.next_read_lease_step(&self.options.name), group.lease)
        };
        let Some(step) = step else { return };
        // Publish first, so that reads from memory stop before the key is deleted.
        self.publish_status();
        let key = self.layout.read_lease_key();
        let (created, request) = match step {
            ReadLeaseStep::Create => {
                let value = Bytes::copy_from_slice(self.options.name.as_bytes());
                (Revision(0), RequestOp::put(key.clone(), value, lease))
            }
            ReadLeaseStep::Delete(created) => (created, RequestOp::delete(key.clone(), Bytes::new())),
        };
        // The watch reports the result. A failed write is retried at the next renewal.
        let _ = self.client.txn(TxnRequest::if_created_at(key, created.0, request)).await;
    }

    /// Renews this master's lease, and with it the right to read from memory.
    pub async fn renew_master_lease(&self, lease: i64) -> Result<(), StoreError> {
        let sent = self.options.clock.now();
        let answer = self.keep_alive(lease.cast_unsigned()).await?;
        if self.group.lock().read_lease.owner.is_none_or(|(owner, _)| owner != lease) {
            return Ok(());
        }
        // Confirm the renewal with a read in the same Raft term. A deposed etcd leader may still acknowledge renewals,
        // although they have no effect. That member cannot serve this read, and the other members would respond with a
        // later term.
        let request = RangeRequest::count(self.layout.read_lease_key());
        if let Ok(read) = self.client.range(RESPONSE_TIMEOUT, request).await {
            let term = |header: Option<&ResponseHeader>| header.map(|header| header.raft_term);
            if term(read.header.as_ref()) == term(answer.header.as_ref()) {
                self.update_group(|group| group.read_lease.until = sent + LEASE_VALIDITY);
            }
            // Request progress to detect a stuck watch. With a stuck watch, this master would not see others register.
            self.request_progress(revision_of(read.header.as_ref()));
        }
        Ok(())
    }
}
