//! The state machine: key spaces, leases, and the ids of applied commands. Only the entries of a log change it.
//!
//! One thread applies entries ([`Machine::apply`]); any number of threads read. A reader locks a space for some 50 us
//! at most ([`RANGE_KEYS_PER_LOCK`]) and copies only references. A long range read releases the lock between
//! batches of keys. It then continues at the next key and the same revision, since the history keeps the old versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::limits::{RANGE_KEYS_PER_LOCK, STORE_LEASES_MAX};
use knarr_base::rng::mix;
use knarr_base::{LogIndex, MemberId, Revision, Term};
use parking_lot::{Mutex, RwLock};

use crate::chain::{Compressor, pack_version};
use crate::command::{Command, ProposalId, decode_batch};
use crate::sharing::VisitHeld;
use crate::space::{Space, record_hash};
use crate::types::{
    Change, Compare, KeySpace, Lease, Op, OpResult, Page, Record, Sink, StoreError, Txn, TxnOutcome, Usage,
};
use crate::wire::Malformed;

/// How many changes are dropped or packed while holding a lock.
const MAINTENANCE_STEP: usize = 64;

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    Txn(TxnOutcome),
    /// A compaction, or the grant or revocation of a lease, is done.
    Done,
}

/// A proposal and its outcome.
pub type ProposalResult = (ProposalId, Result<CommandOutcome, StoreError>);

/// The applied proposals of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProposerState {
    pub incarnation: u64,
    /// The lowest sequence number whose outcome the proposer still awaits. Lower numbers are skipped as duplicates.
    pub floor: u64,
    /// The applied sequence numbers from `floor` on.
    pub applied: BTreeSet<u64>,
}

/// Data that only the applying thread changes.
#[derive(Debug, Default)]
pub(crate) struct ApplyState {
    pub applied: LogIndex,
    pub level: u32,
    pub leases: BTreeMap<u64, Lease>,
    pub proposers: BTreeMap<MemberId, ProposerState>,
}

/// The replicated state of a store.
#[derive(Default)]
pub struct Machine {
    pub(crate) spaces: [RwLock<Space>; 2],
    pub(crate) apply_state: Mutex<ApplyState>,
    sinks: RwLock<Vec<Arc<dyn Sink>>>,
}

impl Machine {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn space(&self, space: KeySpace) -> &RwLock<Space> {
        &self.spaces[usize::from(space.number())]
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.apply_state.lock().applied
    }

    /// Applies one log entry, and returns the outcomes of its commands. Commands that were applied before are skipped
    /// and have no outcome.
    ///
    /// Panics unless the entries are passed in order, each once. All sinks have received the changes when this returns.
    /// Errors: the entry cannot be decoded. In that case nothing has changed, and no later entry can be applied.
    pub fn apply(&self, index: LogIndex, term: Term, data: Bytes) -> Result<Vec<ProposalResult>, Malformed> {
        let mut state = self.apply_state.lock();
        assert_eq!(index.0, state.applied.0 + 1, "entries are applied in order");
        if data.is_empty() {
            state.applied = index;
            return Ok(Vec::new());
        }
        let batch = decode_batch(data)?;
        let mut answers = Vec::with_capacity(batch.commands.len());
        for (sequence, command) in batch.commands {
            if !state.record_proposal(batch.member, batch.incarnation, batch.floor, sequence) {
                knarr_base::marks::hit("store.proposal.repeated");
                continue;
            }
            let id = ProposalId { member: batch.member, incarnation: batch.incarnation, sequence };
            answers.push((id, self.execute(&mut state, term, command)));
        }
        state.applied = index;
        Ok(answers)
    }

    fn execute(&self, state: &mut ApplyState, term: Term, command: Command) -> Result<CommandOutcome, StoreError> {
        match command {
            Command::Txn(txn) => {
                let of_another = |compare: &Compare| matches!(compare, Compare::Term { term: of } if *of != term);
                if txn.compare.iter().any(of_another) {
                    return Err(StoreError::Superseded { term });
                }
                self.transact(state, &txn).map(CommandOutcome::Txn)
            }
            Command::Level { level } => {
                state.level = state.level.max(level);
                Ok(CommandOutcome::Done)
            }
            Command::Compact { space, revision } => {
                self.space(space).write().compact(revision);
                Ok(CommandOutcome::Done)
            }
            Command::LeaseGrant { lease, seconds } => {
                if state.leases.contains_key(&lease) || lease == 0 {
                    return Err(StoreError::LeaseExists { lease });
                }
                if state.leases.len() >= STORE_LEASES_MAX {
                    return Err(StoreError::QuotaExceeded);
                }
                state.leases.insert(lease, Lease { seconds, keys: BTreeSet::new() });
                Ok(CommandOutcome::Done)
            }
            Command::LeaseRevoke { lease } => {
                let ended = state.leases.get(&lease).cloned().ok_or(StoreError::LeaseNotFound { lease })?;
                for space in KeySpace::ALL {
                    let delete = |key: &Bytes| Op::Delete { from: key.clone(), to: None };
                    let then: Vec<Op> =
                        ended.keys.iter().filter(|(of, _)| *of == space).map(|(_, key)| delete(key)).collect();
                    if !then.is_empty() {
                        self.transact(state, &Txn { space, compare: Vec::new(), then, otherwise: Vec::new() })?;
                    }
                }
                state.leases.remove(&lease);
                Ok(CommandOutcome::Done)
            }
        }
    }

    fn transact(&self, state: &mut ApplyState, txn: &Txn) -> Result<TxnOutcome, StoreError> {
        for op in txn.then.iter().chain(&txn.otherwise) {
            if let Op::Put { lease, .. } = op
                && *lease != 0
                && !state.leases.contains_key(lease)
            {
                return Err(StoreError::LeaseNotFound { lease: *lease });
            }
        }
        let (applied, revision) = {
            let mut space = self.space(txn.space).write();
            let applied = space.transact(&txn.compare, &txn.then, &txn.otherwise)?;
            (applied, space.revision)
        };
        for change in &applied.changes {
            state.update_lease_keys(txn.space, change);
        }
        if !applied.changes.is_empty() {
            self.notify_sinks(txn.space, revision, &applied.changes);
        }
        Ok(TxnOutcome { revision, succeeded: applied.succeeded, results: applied.results })
    }

    pub(crate) fn notify_sinks(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        for sink in self.sinks.read().iter() {
            sink.changes(space, revision, changes);
        }
    }

    /// The last known incarnation number of `member`. After a restart, the member must use a greater number.
    #[must_use]
    pub fn incarnation(&self, member: MemberId) -> u64 {
        self.apply_state.lock().proposers.get(&member).map_or(0, |proposer| proposer.incarnation)
    }

    /// Whether a proposal was applied. The machine remembers a proposal only while the proposer awaits its outcome.
    #[must_use]
    pub fn has_applied(&self, id: ProposalId) -> bool {
        let state = self.apply_state.lock();
        let proposer = state.proposers.get(&id.member).filter(|proposer| proposer.incarnation == id.incarnation);
        proposer.is_some_and(|proposer| proposer.applied.contains(&id.sequence))
    }

    /// The feature level that all members have agreed on. A knarr release below this level cannot read this state.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.apply_state.lock().level
    }

    /// Replaces this state by `newer`, which comes from a member that has applied more of the same log. The sinks
    /// receive the changes between the two states. These changes are read from the history of `newer`.
    ///
    /// Returns false if some of those changes are compacted. The caller must then restart the sinks.
    #[must_use]
    pub fn replace(&self, newer: Self) -> bool {
        let mut state = self.apply_state.lock();
        let sinks = self.sinks.read();
        let mut complete = true;
        for space in KeySpace::ALL {
            let missed = newer.history(space, self.revision(space).next());
            std::mem::swap(&mut *self.space(space).write(), &mut *newer.space(space).write());
            match missed {
                Ok(changes) => {
                    for of_one in changes.chunk_by(|one, next| one.revision == next.revision) {
                        sinks.iter().for_each(|sink| sink.changes(space, of_one[0].revision, of_one));
                    }
                }
                Err(_) => complete = false,
            }
        }
        *state = newer.apply_state.into_inner();
        complete || sinks.is_empty()
    }

    /// Passes all changes from now on to `sink`.
    pub fn subscribe(&self, sink: Arc<dyn Sink>) {
        // Hold the apply lock, so that the new sink never sees part of an entry.
        let _state = self.apply_state.lock();
        self.sinks.write().push(sink);
    }

    /// Drops all sinks. This breaks the reference cycle between a store and any sink that refers to it.
    pub fn unsubscribe_all(&self) {
        self.sinks.write().clear();
    }

    #[must_use]
    pub fn revision(&self, space: KeySpace) -> Revision {
        self.space(space).read().revision
    }

    /// Returns the newest revision whose history has been compacted.
    #[must_use]
    pub fn compacted(&self, space: KeySpace) -> Revision {
        self.space(space).read().compacted
    }

    #[must_use]
    pub fn usage(&self, space: KeySpace) -> Usage {
        self.space(space).read().usage
    }

    /// All leases with their time to live.
    #[must_use]
    pub fn leases(&self) -> Vec<(u64, i64)> {
        self.apply_state.lock().leases.iter().map(|(id, lease)| (*id, lease.seconds)).collect()
    }

    /// One lease with its keys.
    #[must_use]
    pub fn lease(&self, lease: u64) -> Option<Lease> {
        self.apply_state.lock().leases.get(&lease).cloned()
    }

    /// Returns the record of `key` at revision `at`, or its current record if `at` is None.
    pub fn get(&self, space: KeySpace, key: &[u8], at: Option<Revision>) -> Result<Option<Arc<Record>>, StoreError> {
        let space = self.space(space).read();
        let Some(at) = at else { return Ok(space.read_head(key)) };
        space.check_readable(at)?;
        Ok(space.index.get(key).and_then(|chain| chain.record_at(at)))
    }

    /// Reads up to `limit` records of a key range at one revision; see [`Store::range`](crate::Store::range).
    pub fn range(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        limit: usize,
    ) -> Result<(Page, Revision), StoreError> {
        let mut page = Page::default();
        let at = self.visit_held(space, from, to, at, &mut |key, record| {
            page.count += 1;
            page.more = limit > 0 && page.records.len() >= limit;
            if !page.more {
                page.records.push((key.clone(), record.read().into_owned()));
            }
            !page.more
        })?;
        Ok((page, at))
    }

    /// Calls `visit` with each record of a key range at one revision; see [`Store::visit`](crate::Store::visit).
    pub fn visit_held(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        visit: &mut VisitHeld<'_>,
    ) -> Result<Revision, StoreError> {
        let lock = self.space(space);
        let mut guard = lock.read();
        let at = at.unwrap_or(guard.revision);
        guard.check_readable(at)?;
        let mut start = Bytes::copy_from_slice(from);
        while let Some(next) = guard.visit(&start, Some(to), at, RANGE_KEYS_PER_LOCK, visit) {
            start = next;
            drop(guard);
            guard = lock.read();
            guard.check_readable(at)?; // a compaction may have happened while the lock was free
        }
        Ok(at)
    }

    /// All changes from `from` on; see [`Store::history`](crate::Store::history).
    pub fn history(&self, space: KeySpace, from: Revision) -> Result<Vec<Change>, StoreError> {
        self.history_with_prefix(space, (from, Revision(u64::MAX)), b"")
    }

    /// Like [`Machine::history`], up to a revision and only for keys that begin with `prefix`.
    pub fn history_with_prefix(
        &self,
        space: KeySpace,
        (from, to): (Revision, Revision),
        prefix: &[u8],
    ) -> Result<Vec<Change>, StoreError> {
        let lock = self.space(space);
        let mut found = Vec::new();
        let mut next = from;
        loop {
            let guard = lock.read();
            if next <= guard.compacted {
                return Err(StoreError::Compacted { requested: from, compacted: guard.compacted });
            }
            match guard.collect_history((next, to), prefix, RANGE_KEYS_PER_LOCK, &mut found) {
                Some(more) => next = more,
                None => return Ok(found),
            }
        }
    }

    /// Drops compacted history, and packs the versions that were replaced at or before revision `until(space)`.
    /// The work is done in steps, and each step holds a lock only briefly. Call this on a background thread.
    pub fn maintain(&self, until: impl Fn(KeySpace) -> Revision) {
        for space in KeySpace::ALL {
            let lock = self.space(space);
            while lock.write().drop_history(MAINTENANCE_STEP) {}
            self.pack_history(space, until(space));
        }
    }

    fn pack_history(&self, space: KeySpace, until: Revision) {
        let lock = self.space(space);
        loop {
            // Compress without holding the lock: take it once to read the data, and again to store the result.
            let (work, end) = {
                let guard = lock.read();
                let changes = guard.unpacked_changes(until, MAINTENANCE_STEP);
                let Some((end, _)) = changes.last() else { return };
                let end = *end;
                let work: Vec<_> = changes
                    .into_iter()
                    .filter_map(|(revision, key)| {
                        let packing = guard.index.get(&key)?.pack_inputs(revision)?;
                        Some((key, packing))
                    })
                    .collect();
                (work, end)
            };
            let mut zstd = Compressor::new();
            let packed: Vec<_> = work
                .iter()
                .map(|(key, (record, newer))| (key, pack_version(&mut zstd, record, newer.as_deref())))
                .collect();
            let mut guard = lock.write();
            for (key, packed) in packed {
                guard.replace_with_packed(key, packed);
            }
            guard.packed = guard.packed.max(end);
        }
    }

    /// A hash for comparing the states of members. It covers revisions, compaction, current records, leases and the
    /// applied index, and is updated with each change.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let state = self.apply_state.lock();
        self.combine_digests(&state, |space| space.digest)
    }

    /// Recomputes the digest from the index. It differs from [`Machine::digest`] if memory was damaged. This blocks
    /// writers (50 ns a key and 0.1 ns a byte), so it is for tests and rare audits.
    #[must_use]
    pub fn recompute_digest(&self) -> u64 {
        let state = self.apply_state.lock();
        self.combine_digests(&state, |space| {
            let live =
                space.index.iter().filter_map(|(key, chain)| Some(record_hash(key, &chain.current_record()?.read())));
            live.fold(0, u64::wrapping_add)
        })
    }

    /// Compares the digest of a space with its current records without blocking anybody: it scans one revision, a few
    /// keys at a time, while writers continue. Returns None if that revision was compacted before the scan ended.
    #[must_use]
    pub fn verify_digest_concurrently(&self, space: KeySpace) -> Option<bool> {
        let (revision, digest) = {
            let guard = self.space(space).read();
            (guard.revision, guard.digest)
        };
        let mut sum = 0u64;
        let walk = self.visit_held(space, b"", b"", Some(revision), &mut |key, record| {
            sum = sum.wrapping_add(record_hash(key, &record.read()));
            true
        });
        walk.ok().map(|_| sum == digest)
    }

    pub(crate) fn combine_digests(&self, state: &ApplyState, of: impl Fn(&Space) -> u64) -> u64 {
        let mut hash = mix(state.applied.0 ^ u64::from(state.level) << 48);
        for space in &self.spaces {
            let space = space.read();
            for number in [space.revision.0, space.compacted.0, of(&space)] {
                hash = mix(hash ^ number);
            }
        }
        state.leases.iter().fold(hash, |hash, (id, lease)| {
            mix(mix(hash ^ id) ^ lease.seconds.unsigned_abs() ^ lease.keys.len() as u64)
        })
    }
}

impl ApplyState {
    /// Records a proposal. Returns false if it was applied before. Each incarnation of a proposer has its own sequence
    /// numbers. Late proposals of an old incarnation are skipped, which is safe because they were never acknowledged.
    fn record_proposal(&mut self, member: MemberId, incarnation: u64, floor: u64, sequence: u64) -> bool {
        let proposer = self.proposers.entry(member).or_default();
        if incarnation < proposer.incarnation {
            return false;
        }
        if incarnation > proposer.incarnation {
            *proposer = ProposerState { incarnation, ..ProposerState::default() };
        }
        if floor > proposer.floor {
            proposer.floor = floor;
            proposer.applied = proposer.applied.split_off(&floor);
        }
        sequence >= proposer.floor && proposer.applied.insert(sequence)
    }

    fn update_lease_keys(&mut self, space: KeySpace, change: &Change) {
        let lease_of = |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.lease);
        let (before, after) = (lease_of(&change.previous), lease_of(&change.record));
        if before == after {
            return;
        }
        let key = (space, change.key.clone());
        if let Some(lease) = self.leases.get_mut(&before) {
            lease.keys.remove(&key);
        }
        if let Some(lease) = self.leases.get_mut(&after) {
            lease.keys.insert(key);
        }
    }
}

/// The deadlines of leases. They are not part of the state machine. The leader tracks them with its own clock.
#[derive(Debug, Default)]
pub struct Lessor {
    deadlines: HashMap<u64, knarr_base::Instant>,
}

impl Lessor {
    /// Restarts every lease's full duration. A new leader does this, because its predecessor's keep-alives are lost.
    pub fn reset_deadlines(&mut self, leases: &[(u64, i64)], now: knarr_base::Instant) {
        self.deadlines.clear();
        for (lease, seconds) in leases {
            self.keep_alive(*lease, *seconds, now);
        }
    }

    /// Sets the lease's deadline to `seconds` after `now`.
    pub fn keep_alive(&mut self, lease: u64, seconds: i64, now: knarr_base::Instant) {
        let wait = std::time::Duration::from_secs(seconds.max(0).unsigned_abs());
        self.deadlines.insert(lease, now + wait);
    }

    /// The remaining seconds of a lease, None if it is unknown.
    #[must_use]
    pub fn remaining_seconds(&self, lease: u64, now: knarr_base::Instant) -> Option<u64> {
        self.deadlines.get(&lease).map(|deadline| deadline.since(now).as_secs())
    }

    pub fn remove_lease(&mut self, lease: u64) {
        self.deadlines.remove(&lease);
    }

    /// The expired leases, ordered by id; each has to be revoked through the log.
    #[must_use]
    pub fn expired_leases(&self, now: knarr_base::Instant) -> Vec<u64> {
        let mut over: Vec<u64> =
            self.deadlines.iter().filter(|(_, deadline)| **deadline <= now).map(|(lease, _)| *lease).collect();
        over.sort_unstable();
        over
    }
}

/// Extracts a transaction's outcome from a `CommandOutcome`.
#[must_use]
pub fn txn_outcome(answer: CommandOutcome) -> TxnOutcome {
    match answer {
        CommandOutcome::Txn(outcome) => outcome,
        CommandOutcome::Done => TxnOutcome { revision: Revision(0), succeeded: true, results: Vec::<OpResult>::new() },
    }
}
