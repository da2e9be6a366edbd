//! Indexes the store's history by object name or field value, for watches that resume from a revision that the ring
//! buffer no longer covers.
//!
//! A node's last bookmark can be a minute old. The ring of a busy resource covers less than a minute, and a restarted
//! server's ring is empty. With this index, all resuming nodes share one pass over the history. Each node then reads
//! only its own changes. The index holds no objects. It is built on demand, so it does not slow down writes.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashMap};
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Store, StoreError};
use knarr_value::Str;
use parking_lot::Mutex;

use crate::class::Key;
use crate::history_steps::REVISIONS_PER_STEP;
use crate::occurrences::for_each_value;

/// Maximum number of changes that one watch adds to the index, because other watches are blocked meanwhile. The next
/// watch continues the indexing.
const CHANGES_PER_WATCH_MAX: usize = 30_000;
/// How long an index is kept after its last use.
const UNUSED_SECONDS_MAX: u32 = 60;

#[derive(Default)]
pub(crate) struct HistoryIndex {
    by_field: Mutex<HashMap<Str, Revisions>>,
}

#[derive(Default)]
pub(crate) struct Revisions {
    covered: Range<u64>,
    /// Pairs of (hash of the field's value, revision). Each change is listed under both its old and its new value.
    by_hash: BTreeSet<(u64, u64)>,
    hasher: DefaultHashBuilder,
    used: u32,
}

impl HistoryIndex {
    /// Finds the changes whose old or new object has `value` in `field`. `wanted` is the range of revisions to search.
    /// The result may also contain changes that do not match. Returns None if too much of the range is not indexed yet.
    /// `now` is in seconds of the hub's clock.
    pub fn changes(
        &self,
        store: &dyn Store,
        prefix: &[u8],
        (field, value): (&str, &str),
        wanted: Range<u64>,
        now: u32,
    ) -> Result<Option<Vec<Change>>, StoreError> {
        let compacted = store.compacted(KeySpace::Cluster);
        if wanted.start <= compacted.0 {
            return Err(StoreError::Compacted { requested: Revision(wanted.start), compacted });
        }
        if wanted.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let revisions: Vec<_> = {
            let mut by_field = self.by_field.lock();
            let known = by_field.entry(Str::from(field)).or_default();
            if known.covered.end < wanted.start {
                *known = Revisions { covered: wanted.end..wanted.end, ..Revisions::default() };
            }
            known.used = now;
            known.remove_compacted(compacted.0);
            if !known.extend(store, prefix, field, &wanted)? {
                return Ok(None);
            }
            let hash = known.hasher.hash_one(value);
            known.by_hash.range((hash, wanted.start)..(hash, wanted.end)).map(|(_, at)| Revision(*at)).collect()
        };
        let mut changes = Vec::new();
        for revision in revisions {
            changes.extend(store.history_of(KeySpace::Cluster, (revision, revision), prefix)?);
        }
        Ok(Some(changes))
    }

    pub fn take_unused(&self, now: u32) -> Vec<(Str, Revisions)> {
        let Some(mut by_field) = self.by_field.try_lock() else { return Vec::new() };
        by_field.extract_if(|_, known| now.saturating_sub(known.used) > UNUSED_SECONDS_MAX).collect()
    }
}

impl Revisions {
    /// Drops compacted revisions from the index, once they make up half of the indexed range.
    fn remove_compacted(&mut self, compacted: u64) {
        if compacted > self.covered.start.midpoint(self.covered.end) {
            self.by_hash.retain(|(_, revision)| *revision > compacted);
            self.covered.start = compacted + 1;
        }
    }

    /// Indexes the missing parts of `wanted`. Returns whether all of it is covered.
    fn extend(
        &mut self,
        store: &dyn Store,
        prefix: &[u8],
        field: &str,
        wanted: &Range<u64>,
    ) -> Result<bool, StoreError> {
        let mut indexed = 0;
        loop {
            let Range { start, end } = self.covered;
            let next = if end < wanted.end {
                end..wanted.end.min(end + REVISIONS_PER_STEP)
            } else {
                wanted.start.max(start.saturating_sub(REVISIONS_PER_STEP))..start
            };
            if next.is_empty() || indexed >= CHANGES_PER_WATCH_MAX {
                return Ok(next.is_empty());
            }
            let changes =
                store.history_of(KeySpace::Cluster, (Revision(next.start), Revision(next.end - 1)), prefix)?;
            indexed += changes.len().max(1);
            for change in changes {
                let key = Key::parse(&change.key[prefix.len()..]);
                for_each_value(field, key, [&change.record, &change.previous], |value| {
                    self.by_hash.insert((self.hasher.hash_one(value), change.revision.0));
                });
            }
            self.covered = start.min(next.start)..end.max(next.end);
        }
    }
}
