//! An index of the pods that are being deleted, and the part of the counters that they no longer use.
//!
//! A counter is a sum over stored objects and does not depend on the time, so all masters add and subtract the same
//! amounts. What has lapsed is computed when a counter is checked or shown, and is never stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::AdmissionRequest;
use knarr_schema::admission::Reads as Found;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError};
use parking_lot::Mutex;

use crate::encode::object;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::status::Status;

const PODS: &[u8] = b"core/pods/";
const PODS_END: &[u8] = b"core/pods0";

/// The keys of all terminating pods. It may also hold one that was removed during the first walk.
#[derive(Default)]
pub(crate) struct TerminatingPods(Mutex<BTreeSet<Bytes>>);

fn is_terminating(record: &Record) -> bool {
    object::read(&record.value).is_ok_and(|stored| stored.deleting())
}

impl TerminatingPods {
    pub fn of(store: &dyn Store) -> Arc<Self> {
        let index = Arc::new(Self::default());
        store.subscribe(index.clone());
        loop {
            let mut found = Vec::new();
            let walk = store.visit(KeySpace::Cluster, PODS, PODS_END, None, &mut |key, record| {
                if is_terminating(record) {
                    found.push(key.clone());
                }
                true
            });
            if !matches!(walk, Err(StoreError::Compacted { .. })) {
                index.0.lock().extend(found);
                return index;
            }
        }
    }

    fn between(&self, (from, to): (Bytes, Bytes)) -> Vec<Bytes> {
        self.0.lock().range(from..to).cloned().collect()
    }
}

impl Sink for TerminatingPods {
    fn changes(&self, space: KeySpace, _: Revision, changes: &[Change]) {
        for change in changes.iter().filter(|change| space == KeySpace::Cluster && change.key.starts_with(PODS)) {
            if change.record.as_deref().is_some_and(is_terminating) {
                self.0.lock().insert(change.key.clone());
            } else {
                self.0.lock().remove(&change.key);
            }
        }
    }
}

/// What terminating pods no longer use.
#[derive(Default)]
pub(crate) struct Lapsed {
    amounts: BTreeMap<String, i64>,
    /// The keys and revisions of these pods.
    pub pods: Vec<(Bytes, Revision)>,
}

impl Lapsed {
    pub fn of(&self, counter: &str) -> i64 {
        self.amounts.get(counter).copied().unwrap_or(0)
    }
}

impl Machinery {
    /// What has lapsed in the namespace of a request; nothing for other kinds than pods.
    pub(crate) fn lapsed(
        &self,
        entry: &KindEntry,
        request: &AdmissionRequest<'_>,
        found: Found<'_>,
    ) -> Result<Lapsed, Status> {
        let now = self.clock.wall();
        let mut lapsed = Lapsed::default();
        for key in self.terminating.between(entry.range(request.namespace)) {
            let Some(record) = self.get_record(&key)? else { continue };
            let pod = self.parsed.get(entry, &key, &record)?;
            let plugins = entry.compiled.plugins();
            let counts: Vec<_> = plugins.flat_map(|plugin| plugin.lapsed(request, &pod, found, now)).collect();
            if !counts.is_empty() {
                lapsed.pods.push((key, record.mod_revision));
            }
            for count in counts {
                let sum = lapsed.amounts.entry(count.counter).or_default();
                *sum = sum.saturating_add(count.amount);
            }
        }
        Ok(lapsed)
    }
}
