//! Looks up the labels of a stored object, so that they can be matched against many selectors or selector terms.

use std::cell::OnceCell;

use hashbrown::HashMap;
use knarr_value::selector::Labels;
use knarr_value::stored::StoredRef;

/// Maximum number of labels to search linearly before building a hash map.
const LINEAR_SEARCH_MAX: usize = 16;

pub struct StoredLabels<'a> {
    pub stored: StoredRef<'a>,
    index: OnceCell<HashMap<&'a str, &'a str>>,
}

impl<'a> StoredLabels<'a> {
    /// Decodes a record's header. Returns None if it is corrupt.
    pub fn of(record: &'a knarr_store::Record) -> Option<Self> {
        Some(Self { stored: knarr_value::stored::decode(&record.value).ok()?, index: OnceCell::new() })
    }
}

impl Labels for StoredLabels<'_> {
    fn label(&self, key: &str) -> Option<&str> {
        if self.index.get().is_none() {
            let mut labels = self.stored.labels();
            if let Some((_, value)) = labels.by_ref().take(LINEAR_SEARCH_MAX).find(|(known, _)| *known == key) {
                return Some(value);
            }
            labels.next()?;
        }
        self.index.get_or_init(|| self.stored.labels().collect()).get(key).copied()
    }
}
