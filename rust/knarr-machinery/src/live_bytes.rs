//! Counts the live bytes of Events, or of all other records, for each namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError, live_bytes};
use knarr_value::stored;
use parking_lot::Mutex;

/// The key prefix of Events, shared by both of their API groups.
pub(crate) const EVENTS: &[u8] = b"core/events/";
pub(crate) const EVENTS_END: &[u8] = b"core/events0";
/// The most that an object grows when it is marked for deletion: by a timestamp, a grace period and a finalizer.
const DELETION_MARK_BYTES: isize = 128;

/// The namespace in a key `GROUP/PLURAL/NAMESPACE/NAME`. Empty for cluster-scoped objects and internal keys.
pub(crate) fn namespace_of(key: &[u8]) -> &[u8] {
    let mut segments = key.split(|byte| *byte == b'/');
    match segments.next() {
        Some(b"alloc" | b"knarr") => b"",
        _ => segments.nth(1).unwrap_or_default(),
    }
}

pub(crate) fn is_deleting(value: &[u8]) -> bool {
    stored::decode(value).is_ok_and(|object| object.is_deleting())
}

/// A namespace's byte counts. Signed, because a deletion may arrive before the initial scan adds its record.
#[derive(Clone, Copy, Default, PartialEq)]
struct NamespaceSum {
    bytes: isize,
    mark_bytes: isize,
}

#[derive(Default)]
struct Sums {
    total: isize,
    namespaces: BTreeMap<Vec<u8>, NamespaceSum>,
}

impl Sums {
    /// Adds a record (`sign` 1) or subtracts it (-1).
    fn add(&mut self, key: &[u8], record: &Record, sign: isize) {
        let bytes = sign * live_bytes(key, &record.value).cast_signed();
        let mark_bytes = if is_deleting(&record.value) { 0 } else { sign * DELETION_MARK_BYTES };
        self.total += bytes;
        let namespace = namespace_of(key);
        let Some(sum) = self.namespaces.get_mut(namespace) else {
            self.namespaces.insert(namespace.to_vec(), NamespaceSum { bytes, mark_bytes });
            return;
        };
        sum.bytes += bytes;
        sum.mark_bytes += mark_bytes;
        if *sum == NamespaceSum::default() {
            self.namespaces.remove(namespace);
        }
    }
}

/// Byte counts that start from a scan of the store and then follow its changes.
pub(crate) struct LiveBytes {
    counts_events: bool,
    state: Mutex<(Revision, Sums)>,
}

impl LiveBytes {
    pub fn of_events(store: &dyn Store) -> Arc<Self> {
        Self::scan_and_subscribe(store, true, EVENTS, EVENTS_END)
    }

    pub fn of_objects(store: &dyn Store) -> Arc<Self> {
        Self::scan_and_subscribe(store, false, b"\0", b"\xff")
    }

    fn scan_and_subscribe(store: &dyn Store, counts_events: bool, from: &[u8], to: &[u8]) -> Arc<Self> {
        let counter = Arc::new(Self { counts_events, state: Mutex::default() });
        store.subscribe(counter.clone());
        loop {
            // Read the revision before locking, because the store takes this lock while it applies a change.
            let applied = store.revision(KeySpace::Cluster);
            let revision = {
                let mut state = counter.state.lock();
                *state = (state.0.max(applied), Sums::default());
                state.0
            };
            let walk = store.visit(KeySpace::Cluster, from, to, Some(revision), &mut |key, record| {
                if counter.tracks_key(key) {
                    counter.state.lock().1.add(key, record, 1);
                }
                true
            });
            if !matches!(walk, Err(StoreError::Compacted { .. })) {
                return counter;
            }
        }
    }

    fn tracks_key(&self, key: &[u8]) -> bool {
        key.starts_with(EVENTS) == self.counts_events
    }

    pub fn total(&self) -> usize {
        usize::try_from(self.state.lock().1.total).unwrap_or(0)
    }

    pub fn in_namespace(&self, namespace: &[u8]) -> usize {
        self.state.lock().1.namespaces.get(namespace).map_or(0, |sum| usize::try_from(sum.bytes).unwrap_or(0))
    }

    /// The most bytes that a namespace can grow by if all of its objects are marked for deletion.
    pub fn deletion_mark_bytes(&self, namespace: &[u8]) -> usize {
        self.state.lock().1.namespaces.get(namespace).map_or(0, |sum| usize::try_from(sum.mark_bytes).unwrap_or(0))
    }
}

impl Sink for LiveBytes {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space != KeySpace::Cluster || !changes.iter().any(|change| self.tracks_key(&change.key)) {
            return;
        }
        let (counted, sums) = &mut *self.state.lock();
        if revision <= *counted {
            return;
        }
        *counted = revision;
        for change in changes.iter().filter(|change| self.tracks_key(&change.key)) {
            change.record.iter().for_each(|record| sums.add(&change.key, record, 1));
            change.previous.iter().for_each(|record| sums.add(&change.key, record, -1));
        }
    }
}
