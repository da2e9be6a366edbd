//! Indexes free volumes or capacities by class, node label and size, so a lookup skips other nodes' disks.
//!
//! ```text
//!   class "local"   kubernetes.io/hostname   a   (1Gi, disk-1) (4Gi, disk-2)
//!                                            b   (1Gi, disk-3)
//!                   unlabeled                    (9Gi, nfs)        its affinity demands no particular label value
//! ```

use std::collections::{BTreeMap, BTreeSet};

use knarr_pod::{NodeSelectorTerm, Requirement};
use knarr_value::{Quantity, Str};

use super::Host;
use crate::HashMap;
use crate::pod::find_label;
use crate::pod::spread::HOSTNAME;

/// The size and name of a volume or capacity.
pub type Entry = (Quantity, Str);

#[derive(Clone, Debug, Default)]
pub struct StorageIndex(HashMap<Str, Buckets>);

#[derive(Clone, Debug, Default)]
struct Buckets {
    unlabeled: BTreeSet<Entry>,
    by_label: BTreeMap<Str, HashMap<Str, BTreeSet<Entry>>>,
}

/// Returns the node labels under which to index an entry. Every node that matches `terms` has at least one of these
/// labels. Returns None if the affinity requires no particular label value.
fn required_labels(terms: Option<&[NodeSelectorTerm]>) -> Option<Vec<(&Str, &Str)>> {
    let narrowness = |each: &&Requirement| (each.key != HOSTNAME, each.values.len());
    let mut labels = Vec::new();
    for term in terms? {
        let narrowest = term.labels.iter().filter(|each| each.operator == "In").min_by_key(narrowness)?;
        labels.extend(narrowest.values.iter().map(|value| (&narrowest.key, value)));
    }
    Some(labels)
}

impl StorageIndex {
    /// Adds an entry. `terms` is its node affinity; None means that all nodes can access it.
    pub fn insert(&mut self, class: &Str, terms: Option<&[NodeSelectorTerm]>, entry: &Entry) {
        let buckets = self.0.entry(class.clone()).or_default();
        let Some(labels) = required_labels(terms) else {
            buckets.unlabeled.insert(entry.clone());
            return;
        };
        for (key, value) in labels {
            buckets.by_label.entry(key.clone()).or_default().entry(value.clone()).or_default().insert(entry.clone());
        }
    }

    /// Removes an entry. The arguments must equal those passed to `insert`.
    pub fn remove(&mut self, class: &Str, terms: Option<&[NodeSelectorTerm]>, entry: &Entry) {
        let Some(buckets) = self.0.get_mut(class) else { return };
        buckets.unlabeled.remove(entry);
        for (key, value) in required_labels(terms).unwrap_or_default() {
            let Some(values) = buckets.by_label.get_mut(key) else { continue };
            if values.get_mut(value).is_some_and(|entries| entries.remove(entry) && entries.is_empty()) {
                values.remove(value);
            }
            if values.is_empty() {
                buckets.by_label.remove(key);
            }
        }
        if buckets.unlabeled.is_empty() && buckets.by_label.is_empty() {
            self.0.remove(class);
        }
    }

    /// Returns the name of the smallest entry that has at least this size and passes `fits`. The index only narrows the
    /// search, so `fits` must check the affinity.
    pub fn find_smallest_fit(
        &self,
        class: &Str,
        host: Host<'_>,
        size: Quantity,
        fits: impl Fn(&Str) -> bool,
    ) -> Option<&Str> {
        let buckets = self.0.get(class)?;
        let near = buckets.by_label.iter().filter_map(|(key, values)| values.get(find_label(host.labels, key)?));
        let firsts = near
            .chain([&buckets.unlabeled])
            .filter_map(|entries| entries.range((size, Str::default())..).find(|(_, name)| fits(name)));
        firsts.min().map(|(_, name)| name)
    }
}
