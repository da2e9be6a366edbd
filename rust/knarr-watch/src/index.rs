//! An index of a resource's keys by the value of one field. For example, a list request uses it to find a node's pods
//! among a million pods.
//!
//! Source: kube-apiserver's watch cache has such an index of pods by `spec.nodeName`.

use std::collections::BTreeSet;

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_store::{KeySpace, Record, Store, StoreError};
use knarr_value::{Str, stored};

#[derive(Debug)]
pub(crate) struct FieldValueIndex {
    field: Str,
    keys: HashMap<Str, BTreeSet<Bytes>>,
}

impl FieldValueIndex {
    /// Indexes a range of the store. The keys arrive sorted, so each set is built at once, without searches.
    pub fn scan(store: &dyn Store, (from, to): (&[u8], &[u8]), field: Str) -> Result<Self, StoreError> {
        let mut index = Self { field, keys: HashMap::new() };
        let mut sorted: HashMap<Str, Vec<Bytes>> = HashMap::new();
        store.visit(KeySpace::Cluster, from, to, None, &mut |key, record| {
            if let Some(value) = index.value(Some(record)) {
                sorted.entry(value).or_default().push(key.clone());
            }
            true
        })?;
        index.keys = sorted.into_iter().map(|(value, keys)| (value, BTreeSet::from_iter(keys))).collect();
        Ok(index)
    }

    pub fn field(&self) -> &str {
        &self.field
    }

    /// Returns the keys with this value, sorted.
    pub fn keys(&self, value: &str) -> Vec<Bytes> {
        self.keys.get(value).map_or_default(|keys| keys.iter().cloned().collect())
    }

    /// Updates the index for a change. Idempotent.
    pub fn apply_change(&mut self, key: &Bytes, new: Option<&Record>, old: Option<&Record>) {
        let (new, old) = (self.value(new), self.value(old));
        if new == old {
            return;
        }
        if let Some(old) = old
            && let Some(keys) = self.keys.get_mut(&old)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.keys.remove(&old);
            }
        }
        if let Some(new) = new {
            self.keys.entry(new).or_default().insert(key.clone());
        }
    }

    /// Returns the record's value of the indexed field. Empty values yield None and are not indexed.
    fn value(&self, record: Option<&Record>) -> Option<Str> {
        let stored = stored::decode(&record?.value).ok()?;
        let value = stored.selectable_value(&self.field);
        (!value.is_empty()).then(|| Str::from(&*value))
    }
}
