//! One key space: an ordered index of version chains, and the list of changes that forms the history.
//!
//! Memory use is estimated as follows. A key takes [`KEY_BYTES`] plus its length. A current record takes
//! [`RECORD_BYTES`] plus the length of its value. A change in the history takes [`CHANGE_BYTES`] plus the packed size
//! of the replaced version. The totals are updated at every change, so quota and compaction need not scan the keys.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::rng::mix;

use crate::chain::{KEY_BYTES, PackedVersion, RECORD_BYTES, Version, VersionChain};
use crate::sharing::{Bases, HeldRecord, VisitHeld};
use crate::types::{Change, Cmp, Compare, Op, OpResult, Page, Record, StoreError, Usage};

/// The size of one entry in the list of changes: a revision and a shared key.
pub(crate) const CHANGE_BYTES: usize = 48;
/// How many skipped changes count as one read change. A history scan uses this to limit its work under the lock.
const SKIPS_PER_READ: usize = 32;

#[derive(Debug)]
pub(crate) struct Space {
    pub index: BTreeMap<Bytes, VersionChain>,
    /// Every change after `dropped`, in order.
    pub changes: VecDeque<(Revision, Bytes)>,
    pub revision: Revision,
    /// Reads at a revision below this are refused. Compactions go through the log, so all members have the same value.
    pub compacted: Revision,
    /// The revision up to which history has been freed. It lags behind `compacted` while a snapshot is being read.
    pub dropped: Revision,
    /// While a snapshot is being written, the revision after which no history may be freed.
    pub pinned: Option<Revision>,
    /// The sum of the hashes of all current records. A sum does not depend on the order of insertion.
    pub digest: u64,
    /// Every version that was replaced at or before this revision is packed (compressed).
    pub packed: Revision,
    pub usage: Usage,
    pub bases: Bases,
}

impl Default for Space {
    fn default() -> Self {
        Self {
            index: BTreeMap::new(),
            changes: VecDeque::new(),
            revision: Revision(1), // as in etcd, where the empty store is at revision 1
            compacted: Revision(0),
            dropped: Revision(0),
            pinned: None,
            digest: 0,
            packed: Revision(1),
            usage: Usage::default(),
            bases: Bases::default(),
        }
    }
}

/// The 64-bit hash of one current record. It mixes a CRC of the key and value with the record's length, revisions,
/// version and lease. The hash detects damage and divergence, not attacks.
pub(crate) fn record_hash(key: &[u8], record: &Record) -> u64 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(key);
    crc.update(&record.value);
    [record.create_revision.0, record.mod_revision.0, record.version, record.lease]
        .iter()
        .fold(mix(u64::from(crc.finalize()) ^ ((record.value.len() as u64) << 32)), |hash, number| mix(hash ^ number))
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The bounds from `from` to `to` as in [`Op`]; None if the range is empty.
fn key_bounds<'a>(from: &'a [u8], to: Option<&'a [u8]>) -> Option<Bounds<'a>> {
    match to {
        None => Some((Bound::Included(from), Bound::Included(from))),
        Some([]) => Some((Bound::Included(from), Bound::Unbounded)),
        Some(to) if from < to => Some((Bound::Included(from), Bound::Excluded(to))),
        Some(_) => None,
    }
}

/// The result of applying a transaction to a space.
pub(crate) struct TxnEffects {
    pub succeeded: bool,
    pub results: Vec<OpResult>,
    pub changes: Vec<Change>,
}

impl Space {
    /// Returns an error if revision `at` is compacted or in the future.
    pub fn check_readable(&self, at: Revision) -> Result<(), StoreError> {
        if at > self.revision {
            return Err(StoreError::FutureRevision { requested: at, current: self.revision });
        }
        if at < self.compacted {
            return Err(StoreError::Compacted { requested: at, compacted: self.compacted });
        }
        Ok(())
    }

    pub fn head(&self, key: &[u8]) -> Option<&HeldRecord> {
        self.index.get(key)?.current_record()
    }

    pub fn read_head(&self, key: &[u8]) -> Option<Arc<Record>> {
        Some(self.head(key)?.read().into_owned())
    }

    /// Calls `visit` with the records of a range as of revision `at`. Stops after `keys_max` keys; a large record
    /// counts as several. Returns the key to continue from, or None if the range has ended or `visit` returned false.
    pub fn visit(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        at: Revision,
        keys_max: usize,
        visit: &mut VisitHeld<'_>,
    ) -> Option<Bytes> {
        let newest = at == self.revision;
        let mut seen = 0;
        for (key, chain) in self.index.range::<[u8], _>(key_bounds(from, to)?) {
            if seen >= keys_max {
                return Some(key.clone());
            }
            let past = if newest { None } else { chain.held_at(at) };
            let record = if newest { chain.current_record() } else { past.as_deref() };
            seen += 1 + record.map_or(0, |record| record.value_len() / (8 << 10));
            let goes_on = record.is_none_or(|record| visit(key, record));
            if !goes_on {
                return None;
            }
        }
        None
    }

    /// Adds the records of a range to `page`, up to `limit` (0: unlimited), and counts the rest.
    pub fn scan(&self, from: &[u8], to: Option<&[u8]>, at: Revision, limit: usize, page: &mut Page) {
        self.visit(from, to, at, usize::MAX, &mut |key, record| {
            page.count += 1;
            if limit > 0 && page.records.len() >= limit {
                page.more = true;
            } else {
                page.records.push((key.clone(), record.read().into_owned()));
            }
            true
        });
    }

    /// Whether a condition held at revision `at`, which must still be readable.
    pub fn evaluate_at(&self, compare: &Compare, at: Revision) -> bool {
        let held = |key: &Bytes| {
            let chain = self.index.get(key)?;
            if at == self.revision { chain.current_record().map(Cow::Borrowed) } else { chain.held_at(at) }
        };
        let record = |key: &Bytes| held(key).map(|held| held.read().into_owned());
        let ordered = |key: &Bytes, op: Cmp, wanted: u64, of: fn(&Record) -> u64| {
            let found = record(key).map_or(0, |record| of(&record));
            ordering_satisfies(op, found.cmp(&wanted))
        };
        match compare {
            Compare::ModRevision { key, op, revision } => {
                let found = held(key).map_or(Revision(0), |held| held.mod_revision());
                ordering_satisfies(*op, found.cmp(revision))
            }
            Compare::CreateRevision { key, op, revision } => {
                ordered(key, *op, revision.0, |record| record.create_revision.0)
            }
            Compare::Version { key, op, version } => ordered(key, *op, *version, |record| record.version),
            Compare::Lease { key, op, lease } => ordered(key, *op, *lease, |record| record.lease),
            Compare::Term { .. } => true, // the machine has already checked it
            Compare::Unchanged { from, to, since } => self.is_unchanged(from, to, *since, at),
            Compare::CounterFits { key, add, max } => {
                counter_value(record(key).as_deref()).saturating_add(*add) <= *max
            }
            Compare::Value { key, op, value } => {
                record(key).is_some_and(|record| ordering_satisfies(*op, record.value.cmp(value)))
            }
        }
    }

    /// Whether no key of a range was written or deleted after `since`, up to `at`. A deleted key stays in the index
    /// until its deletion is compacted. So the index is enough to answer this, unless `since` is below the compacted
    /// revision. Compactions go through the log, so all members give the same answer.
    fn is_unchanged(&self, from: &[u8], to: &[u8], since: Revision, at: Revision) -> bool {
        let Some(range) = key_bounds(from, Some(to)) else { return true };
        let settled = |chain: &VersionChain| chain.last_change_until(at).is_none_or(|revision| revision <= since);
        since >= self.compacted && self.index.range::<[u8], _>(range).all(|(_, chain)| settled(chain))
    }

    /// Runs a transaction, which creates one revision if it changes anything. The transaction's leases must exist.
    ///
    /// Errors: [`StoreError::DuplicateKey`], [`StoreError::EmptyKey`]; then nothing has changed.
    pub fn transact(&mut self, compare: &[Compare], then: &[Op], otherwise: &[Op]) -> Result<TxnEffects, StoreError> {
        for branch in [then, otherwise] {
            check_written_keys(branch)?;
        }
        let succeeded = compare.iter().all(|compare| self.evaluate_at(compare, self.revision));
        let revision = self.revision.next();
        let mut applied = TxnEffects { succeeded, results: Vec::new(), changes: Vec::new() };
        for op in if succeeded { then } else { otherwise } {
            let result = match op {
                Op::Put { key, value, lease } => {
                    let change = self.put(key, value, *lease, revision);
                    let result =
                        change.record.clone().map(|record| OpResult::Put { record, previous: change.previous.clone() });
                    applied.changes.push(change);
                    result
                }
                Op::Add { key, add } => {
                    let sum = counter_value(self.read_head(key).as_deref()).saturating_add(*add);
                    let change = self.put(key, &Bytes::from(sum.to_string()), 0, revision);
                    let result =
                        change.record.clone().map(|record| OpResult::Put { record, previous: change.previous.clone() });
                    applied.changes.push(change);
                    result
                }
                Op::Delete { from, to } => {
                    let deleted = self.delete(from, to.as_deref(), revision);
                    let records = deleted
                        .iter()
                        .filter_map(|change| Some((change.key.clone(), change.previous.clone()?)))
                        .collect();
                    applied.changes.extend(deleted);
                    Some(OpResult::Delete { deleted: records })
                }
                Op::Range { from, to, limit } => {
                    let mut page = Page::default();
                    // A scan at the current revision reads the heads, so it sees this transaction's earlier writes.
                    let at = self.revision;
                    self.scan(from, to.as_deref(), at, *limit, &mut page);
                    Some(OpResult::Range(page))
                }
            };
            applied.results.extend(result);
        }
        if !applied.changes.is_empty() {
            self.revision = revision;
        }
        Ok(applied)
    }

    fn put(&mut self, key: &Bytes, value: &Bytes, lease: u64, revision: Revision) -> Change {
        // Copy key and value out of the log entry. A slice would keep the entry's whole megabyte in memory.
        let value = Bytes::copy_from_slice(value);
        let previous = self.read_head(key);
        let record = Arc::new(Record {
            value,
            create_revision: previous.as_ref().map_or(revision, |previous| previous.create_revision),
            mod_revision: revision,
            version: previous.as_ref().map_or(0, |previous| previous.version) + 1,
            lease,
        });
        let head = Version::Live(self.bases.hold(key, &record));
        let key = self.set_head(key, head, previous.as_ref());
        self.digest = self.digest.wrapping_add(record_hash(&key, &record));
        Change { revision, key, record: Some(record), previous }
    }

    fn delete(&mut self, from: &[u8], to: Option<&[u8]>, revision: Revision) -> Vec<Change> {
        let Some(range) = key_bounds(from, to) else { return Vec::new() };
        let live: Vec<(Bytes, Arc<Record>)> = self
            .index
            .range::<[u8], _>(range)
            .filter_map(|(key, chain)| Some((key.clone(), chain.current_record()?.read().into_owned())))
            .collect();
        live.into_iter()
            .map(|(key, previous)| {
                let key = self.set_head(&key, Version::Deleted(revision), Some(&previous));
                Change { revision, key, record: None, previous: Some(previous) }
            })
            .collect()
    }

    /// Makes `head` the newest version of `key`, and updates the usage and the list of changes. Returns the index's own
    /// copy of the key.
    pub fn set_head(&mut self, key: &Bytes, head: Version, previous: Option<&Arc<Record>>) -> Bytes {
        let revision = head.revision();
        let head_bytes = head.heap_bytes();
        let now_live = !head.is_deleted();
        if let Some(previous) = previous {
            self.digest = self.digest.wrapping_sub(record_hash(key, previous));
            self.usage.keys -= 1;
            self.usage.live_bytes -= KEY_BYTES + key.len() + RECORD_BYTES + previous.value.len();
            self.usage.history_bytes += RECORD_BYTES + previous.value.len();
        }
        if now_live {
            self.usage.keys += 1;
            self.usage.live_bytes += KEY_BYTES + key.len() + head_bytes;
        }
        // Use `range_mut`, because no other lookup returns both the index's own key and a mutable chain.
        let first = self.index.range_mut::<[u8], _>((Bound::Included(&key[..]), Bound::Unbounded)).next();
        let key = if let Some((known, chain)) = first.filter(|(known, _)| *known == key) {
            chain.supersede(head);
            known.clone()
        } else {
            let own = Bytes::copy_from_slice(key);
            self.index.insert(own.clone(), VersionChain::new(head));
            own
        };
        self.usage.changes += 1;
        self.usage.history_bytes += CHANGE_BYTES;
        self.changes.push_back((revision, key.clone()));
        key
    }

    /// Raises the compacted revision, so that older reads fail. [`Space::drop_history`] frees the memory.
    pub fn compact(&mut self, revision: Revision) {
        self.compacted = self.compacted.max(revision.min(self.revision));
    }

    /// Drops up to `changes_max` changes that are compacted and not pinned. Returns whether more may be left to drop.
    pub fn drop_history(&mut self, changes_max: usize) -> bool {
        let end = self.pinned.map_or(self.compacted, |pinned| pinned.min(self.compacted));
        for _ in 0..changes_max {
            let Some((revision, key)) = self.changes.front().filter(|(revision, _)| *revision <= end).cloned() else {
                self.dropped = self.dropped.max(end);
                return false;
            };
            self.changes.pop_front();
            self.usage.changes -= 1;
            self.usage.history_bytes -= CHANGE_BYTES;
            self.drop_old_versions(&key, revision, end);
        }
        true
    }

    /// Drops versions of `key` that were replaced at or before `end`. Also drops the key if it was deleted at or before
    /// `revision`. Versions are dropped in batches, because each removal shifts all remaining versions in the vector.
    fn drop_old_versions(&mut self, key: &Bytes, revision: Revision, end: Revision) {
        const VERSIONS_MAX: usize = 64;
        let Some(chain) = self.index.get_mut(key) else { return };
        let candidates = 0..chain.older().len().min(VERSIONS_MAX);
        let superseded = candidates.take_while(|index| chain.version(index + 1).revision() <= end).count();
        if superseded > 0
            && let Some(older) = &mut chain.older
        {
            let freed: usize = older
                .drain(..superseded)
                .filter(|version| !version.is_deleted())
                .map(|version| version.heap_bytes())
                .sum();
            self.usage.history_bytes -= freed;
            if older.is_empty() {
                chain.older = None;
            }
        }
        if chain.older.is_none() && matches!(chain.head, Version::Deleted(at) if at <= revision) {
            self.index.remove(key);
        }
    }

    /// Returns the changes after revision `packed`, up to `until`. The versions that they replaced are not packed yet.
    /// Stops after about `count` changes, but never in the middle of a revision.
    pub fn unpacked_changes(&self, until: Revision, count: usize) -> Vec<(Revision, Bytes)> {
        let start = self.changes.partition_point(|(revision, _)| *revision <= self.packed);
        let mut found: Vec<(Revision, Bytes)> = Vec::new();
        for change in self.changes.iter().skip(start).take_while(|(revision, _)| *revision <= until) {
            if found.len() >= count && found.last().is_some_and(|last| last.0 != change.0) {
                break;
            }
            found.push(change.clone());
        }
        found
    }

    /// Replaces a version by its packed form.
    pub fn replace_with_packed(&mut self, key: &[u8], packed: PackedVersion) {
        if let Some((before, after)) = self.index.get_mut(key).and_then(|chain| chain.replace_with_packed(packed)) {
            self.usage.history_bytes = self.usage.history_bytes - before + after;
        }
    }

    /// Collects in `found` the changes from revision `from` up to `to` whose keys begin with `prefix`. Stops after
    /// about `count` matches, but never in the middle of a revision. Skipping [`SKIPS_PER_READ`] changes counts as one
    /// match. Returns the revision to continue from, or None at the end.
    pub fn collect_history(
        &self,
        (from, to): (Revision, Revision),
        prefix: &[u8],
        count: usize,
        found: &mut Vec<Change>,
    ) -> Option<Revision> {
        let start = self.changes.partition_point(|(revision, _)| *revision < from);
        let mut left = (count * SKIPS_PER_READ) as isize;
        let mut last = from;
        for (revision, key) in self.changes.range(start..).take_while(|(revision, _)| *revision <= to) {
            if left <= 0 && *revision != last {
                return Some(*revision);
            }
            last = *revision;
            left -= 1;
            if !key.starts_with(prefix) {
                continue;
            }
            left -= SKIPS_PER_READ as isize;
            let Some(chain) = self.index.get(key) else { continue };
            let (previous, record) = chain.records_before_and_after(*revision);
            found.push(Change { revision: *revision, key: key.clone(), record, previous });
        }
        None
    }
}

/// The value of a counter, see [`Op::Add`].
#[must_use]
pub fn counter_value(record: Option<&Record>) -> i64 {
    let text = record.and_then(|record| std::str::from_utf8(&record.value).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn ordering_satisfies(op: Cmp, found: std::cmp::Ordering) -> bool {
    match op {
        Cmp::Equal => found.is_eq(),
        Cmp::Greater => found.is_gt(),
        Cmp::Less => found.is_lt(),
        Cmp::NotEqual => found.is_ne(),
    }
}

/// Rejects a branch that changes a key twice, because a revision has one change per key (etcd `checkIntervals`).
pub(crate) fn check_written_keys(ops: &[Op]) -> Result<(), StoreError> {
    let mut puts: Vec<&Bytes> = Vec::new();
    for op in ops {
        if let Op::Put { key, .. } | Op::Add { key, .. } = op {
            if key.is_empty() {
                return Err(StoreError::EmptyKey);
            }
            puts.push(key);
        }
    }
    puts.sort_unstable();
    if let Some(pair) = puts.array_windows().find(|[one, next]| one == next) {
        return Err(StoreError::DuplicateKey { key: pair[0].clone() });
    }
    for op in ops {
        if let Op::Delete { from, to } = op {
            let at = puts.partition_point(|key| key[..] < from[..]);
            let inside = |key: &[u8]| match to.as_deref() {
                None => key == &from[..],
                Some([]) => true,
                Some(to) => key < to,
            };
            if let Some(key) = puts.get(at).filter(|key| inside(key)) {
                return Err(StoreError::DuplicateKey { key: (*key).clone() });
            }
        }
    }
    Ok(())
}
