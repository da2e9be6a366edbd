//! Indexes ring positions by object name or field value.
//!
//! A kubelet restarts its watches every few minutes. After a failover, thousands of nodes restart their watches at the
//! same time. Without this index, each watch would check every change of the last minute, and there may be tens of
//! thousands of changes. The index is built on demand, so it does not slow down writes.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashMap};
use knarr_store::Record;
use knarr_value::{Str, stored};

use crate::class::{Key, OBJECT_NAME_FIELD, selectable_field_value};
use crate::ring::Ring;

/// The minimum number of stale positions that triggers a cleanup of the index.
const STALE_MIN: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct PositionIndex {
    by_field: HashMap<Str, Positions>,
    hasher: DefaultHashBuilder,
}

#[derive(Debug, Default)]
struct Positions {
    covered: Range<u64>,
    /// Pairs of (hash of the field's value, ring position). Each change is listed under both its old and its new value.
    by_hash: BTreeSet<(u64, u64)>,
}

/// Visits the values that a field has before and after a change.
pub(crate) fn for_each_value(
    field: &str,
    key: Key<'_>,
    states: [&Option<Arc<Record>>; 2],
    mut visit: impl FnMut(&str),
) {
    if field == OBJECT_NAME_FIELD {
        return visit(key.name);
    }
    for object in states.into_iter().flatten().filter_map(|record| stored::decode(&record.value).ok()) {
        visit(&selectable_field_value(&object, key, field));
    }
}

impl PositionIndex {
    /// Finds the changes whose old or new object has `value` in `field`, and returns their sorted positions. The search
    /// begins at position `start`. Hash collisions may add false matches. `prefix` is the length of the resource's key
    /// prefix.
    pub fn since(&mut self, ring: &Ring, prefix: usize, start: u64, field: &str, value: &str) -> Vec<u64> {
        if start == ring.end_position() {
            return Vec::new();
        }
        let known = self.by_field.entry(Str::from(field)).or_default();
        if known.covered.end < ring.first_position() {
            *known = Positions { covered: start..start, by_hash: BTreeSet::new() };
        }
        for (position, entry) in
            ring.range(start..known.covered.start).chain(ring.range(known.covered.end..ring.end_position()))
        {
            let key = Key::parse(&entry.key[prefix..]);
            for_each_value(field, key, [&entry.record, &entry.previous], |value| {
                known.by_hash.insert((self.hasher.hash_one(value), position));
            });
        }
        known.covered = known.covered.start.min(start)..ring.end_position();
        if known.by_hash.len() > 4 * ring.len() + STALE_MIN {
            known.by_hash.retain(|(_, position)| *position >= ring.first_position());
            known.covered.start = known.covered.start.max(ring.first_position());
        }
        let hash = self.hasher.hash_one(value);
        known.by_hash.range((hash, start)..=(hash, u64::MAX)).map(|(_, position)| *position).collect()
    }

    /// Drops the indexes whose positions have all been evicted from the ring.
    pub fn remove_evicted(&mut self, ring: &Ring) {
        self.by_field.retain(|_, known| known.covered.end > ring.first_position());
    }
}
