//! Counts the live bytes of Events, or of all other records, for each namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError, live_bytes};
use parking_lot::Mutex;

/// The keys of Events, in both of their groups.
pub(crate) const EVENTS: &[u8] = b"core/events/";
pub(crate) const EVENTS_END: &[u8] = b"core/events0";

/// From `GROUP/PLURAL/NAMESPACE/NAME`. Empty if the object has no namespace, or the record is no object.
pub(crate) fn namespace_of(key: &[u8]) -> &[u8] {
    let mut segments = key.split(|byte| *byte == b'/');
    match segments.next() {
        Some(b"alloc" | b"knarr") => b"",
        _ => segments.nth(1).unwrap_or_default(),
    }
}

/// Signed, because a deletion may be counted before the walk has added its record.
#[derive(Default)]
struct Sums {
    total: isize,
    namespaces: BTreeMap<Vec<u8>, isize>,
}

impl Sums {
    fn add(&mut self, namespace: &[u8], bytes: isize) {
        self.total += bytes;
        match self.namespaces.get_mut(namespace) {
            Some(sum) if *sum + bytes != 0 => *sum += bytes,
            Some(_) => _ = self.namespaces.remove(namespace),
            None => _ = self.namespaces.insert(namespace.to_vec(), bytes),
        }
    }
}

/// The bytes at a revision, plus the changes after it.
pub(crate) struct LiveBytes {
    counts_events: bool,
    state: Mutex<(Revision, Sums)>,
}

impl LiveBytes {
    pub fn of_events(store: &dyn Store) -> Arc<Self> {
        Self::follow(store, true, EVENTS, EVENTS_END)
    }

    pub fn of_objects(store: &dyn Store) -> Arc<Self> {
        Self::follow(store, false, b"\0", b"\xff")
    }

    fn follow(store: &dyn Store, counts_events: bool, from: &[u8], to: &[u8]) -> Arc<Self> {
        let counter = Arc::new(Self { counts_events, state: Mutex::default() });
        store.subscribe(counter.clone());
        loop {
            // Not read under the lock, which the store takes while it applies a change.
            let applied = store.revision(KeySpace::Cluster);
            let revision = {
                let mut state = counter.state.lock();
                *state = (state.0.max(applied), Sums::default());
                state.0
            };
            let mut sums = Sums::default();
            let walk = store.visit(KeySpace::Cluster, from, to, Some(revision), &mut |key, record| {
                if counter.counts(key) {
                    sums.add(namespace_of(key), live_bytes(key, &record.value).cast_signed());
                }
                true
            });
            if !matches!(walk, Err(StoreError::Compacted { .. })) {
                for (namespace, bytes) in &sums.namespaces {
                    counter.state.lock().1.add(namespace, *bytes);
                }
                return counter;
            }
        }
    }

    fn counts(&self, key: &[u8]) -> bool {
        key.starts_with(EVENTS) == self.counts_events
    }

    pub fn total(&self) -> usize {
        usize::try_from(self.state.lock().1.total).unwrap_or(0)
    }

    pub fn in_namespace(&self, namespace: &[u8]) -> usize {
        self.state.lock().1.namespaces.get(namespace).map_or(0, |bytes| usize::try_from(*bytes).unwrap_or(0))
    }
}

impl Sink for LiveBytes {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space != KeySpace::Cluster || !changes.iter().any(|change| self.counts(&change.key)) {
            return;
        }
        let (counted, sums) = &mut *self.state.lock();
        if revision <= *counted {
            return;
        }
        *counted = revision;
        for change in changes.iter().filter(|change| self.counts(&change.key)) {
            let size = |record: &Option<Arc<Record>>| {
                record.as_ref().map_or(0, |record| live_bytes(&change.key, &record.value)).cast_signed()
            };
            sums.add(namespace_of(&change.key), size(&change.record) - size(&change.previous));
        }
    }
}
