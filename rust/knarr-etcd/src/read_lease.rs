//! Reads that do not ask etcd, for a master that is the only one.
//!
//! A read must include everything that was acknowledged before it began. Other masters may have acknowledged writes that
//! have not arrived here yet, so a master asks etcd for its revision first. The owner of the key `sole` need not:
//!
//! ```text
//!   owner    no other master is registered: create the key, apply its creation, read from memory
//!            another one registers: ask etcd again, delete the key
//!   others   apply the creation of the key, but nothing after it until etcd reports its deletion
//! ```
//!
//! So while the owner reads from memory, the others show nothing newer than the key: no reads, no changes to watchers, no
//! acknowledged writes. Everything older is in the owner's memory, too.
//!
//! If the owner does not respond, etcd deletes the key with its lease. An owner that was only paused or cut off knows
//! this from its clock: it reads from memory for at most [`CERTAIN`] after it has sent a successful renewal, and etcd
//! keeps the lease for longer than that after receiving it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Instant, Revision};
use knarr_store::StoreError;

use crate::api::compare::{CompareTarget, TargetUnion};
use crate::api::request_op::Request;
use crate::api::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use crate::election::Group;
use crate::shared::Shared;

#[cfg(test)]
mod simulation;

/// How long a lease of three seconds certainly exists after its renewal was sent. The rest is for clocks that differ.
const CERTAIN: Duration = Duration::from_secs(2);
/// How long etcd may need to confirm a renewal.
const ANSWER: Duration = Duration::from_secs(1);

/// What a master knows of the key.
#[derive(Debug, Default)]
pub struct Sole {
    /// The lease of its owner, and the revision in which it was created.
    pub owner: Option<(i64, Revision)>,
    /// The creation of the key that this master has begun to delete.
    left: Revision,
    /// Until when this master's lease certainly exists.
    until: Instant,
}

/// What a master does about the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Create,
    /// Deletes the key that was created in this revision.
    Delete(Revision),
}

impl Group {
    fn is_alone(&self, name: &str) -> bool {
        self.masters.len() == 1 && self.masters.contains_key(name)
    }

    /// Until when the master `name`, which this is, may read from memory.
    pub fn reads_until(&self, name: &str) -> Instant {
        let owns = |(lease, created)| lease == self.lease && created != self.sole.left;
        if self.sole.owner.is_some_and(owns) && self.is_alone(name) { self.sole.until } else { Instant(0) }
    }

    /// Whether another master may read from memory. After a restart, this includes the process before.
    pub fn is_barred(&self) -> bool {
        self.sole.owner.is_some_and(|(lease, _)| lease != self.lease)
    }

    /// What to do now. After this, the master no longer reads from memory if the key is to be deleted.
    pub fn settle(&mut self, name: &str) -> Option<Step> {
        let alone = self.is_alone(name);
        match self.sole.owner {
            None if alone && self.lease != 0 => Some(Step::Create),
            Some((lease, created)) if lease == self.lease && (!alone || created == self.sole.left) => {
                self.sole.left = created;
                Some(Step::Delete(created))
            }
            _ => None,
        }
    }
}

/// Revisions that etcd has reported, in order, until they may be applied.
pub struct Gate<T> {
    waiting: VecDeque<(Revision, T, bool)>,
    /// How many of them delete the key.
    deletions: usize,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), deletions: 0 }
    }
}

impl<T> Gate<T> {
    /// `deletes`: the revision deletes the key.
    pub fn push(&mut self, revision: Revision, changes: T, deletes: bool) {
        self.deletions += usize::from(deletes);
        self.waiting.push_back((revision, changes, deletes));
    }

    /// The next revision to apply. `barred`: another master owns the key according to what is applied.
    pub fn take(&mut self, barred: bool) -> Option<(Revision, T)> {
        if barred && self.deletions == 0 {
            return None;
        }
        let (revision, changes, deletes) = self.waiting.pop_front()?;
        self.deletions -= usize::from(deletes);
        Some((revision, changes))
    }

    /// The newest revision that waits; 0 if none does.
    pub fn newest(&self) -> Revision {
        self.waiting.back().map_or(Revision(0), |(revision, ..)| *revision)
    }
}

impl Shared {
    /// Creates or deletes the key, if that is due.
    pub async fn settle_sole(&self) {
        let (step, lease) = {
            let mut group = self.group.lock();
            (group.settle(&self.options.name), group.lease)
        };
        let Some(step) = step else { return };
        self.show(); // before the key is deleted
        let key = self.layout.sole();
        let (created, request) = match step {
            Step::Create => {
                let value = Bytes::copy_from_slice(self.options.name.as_bytes());
                (Revision(0), Request::RequestPut(PutRequest { key: key.clone(), value, lease }))
            }
            Step::Delete(created) => {
                let request = DeleteRangeRequest { key: key.clone(), range_end: Bytes::new() };
                (created, Request::RequestDeleteRange(request))
            }
        };
        let unchanged = Compare {
            target: CompareTarget::Create.into(),
            key,
            target_union: Some(TargetUnion::CreateRevision(created.0.cast_signed())),
            ..Compare::default()
        };
        let success = vec![RequestOp { request: Some(request) }];
        // The watch reports the result. If there is none, this is done again with the next renewal.
        let _ = self.calls.txn(TxnRequest { compare: vec![unchanged], success, failure: Vec::new() }).await;
    }

    /// Renews this master's lease, and with it the right to read from memory.
    pub async fn renew(&self, lease: i64) -> Result<(), StoreError> {
        let sent = self.options.clock.now();
        let answer = self.keep_alive(lease.cast_unsigned()).await?;
        if self.group.lock().sole.owner.is_none_or(|(owner, _)| owner != lease) {
            return Ok(());
        }
        // A member that no longer leads etcd, but does not know it yet, renews leases without effect. It cannot respond
        // to this read, and the other members are in a later term.
        let request = RangeRequest { key: self.layout.sole(), count_only: true, ..RangeRequest::default() };
        if let Ok(read) = self.calls.range(ANSWER, request).await {
            let term = |header: Option<&ResponseHeader>| header.map(|header| header.raft_term);
            if term(read.header.as_ref()) == term(answer.header.as_ref()) {
                self.stand(|group| group.sole.until = sent + CERTAIN);
            }
            // If the watch does not report other masters, this shows it.
            self.wanted(crate::txn::revision_of(read.header.as_ref()));
        }
        Ok(())
    }
}
