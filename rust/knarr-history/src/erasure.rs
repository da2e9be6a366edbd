//! Erasing an object's history.
//!
//! An erasure request is a key in the store, so every master obeys it, even a master that is down or joins later. The
//! request applies to all changes of the object before the request's own revision. Queries omit those changes at once.
//! The segments are rewritten without them afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{KeySpace, Store};

use crate::change::RecordedChange;
use crate::error::Error;
use crate::index::Term;
use crate::log::Log;
use crate::segment::Segment;

/// The key prefix of erasure requests, which is followed by the object's key. The value is the request's author.
pub(crate) const ERASED: &[u8] = b"knarr/history/erased/";
pub(crate) const ERASED_END: &[u8] = b"knarr/history/erased0";

/// For each erased object, the revision of its latest request.
#[derive(Clone, Default)]
pub(crate) struct Erasures(pub BTreeMap<Bytes, Revision>);

impl Erasures {
    pub fn read(store: &dyn Store) -> Result<Self, Error> {
        let (page, _) = store.range(KeySpace::Cluster, ERASED, ERASED_END, None, 0)?;
        Ok(Self(page.records.iter().map(|(key, record)| (key.slice(ERASED.len()..), record.mod_revision)).collect()))
    }

    pub fn applies_to(&self, change: &RecordedChange) -> bool {
        self.0.get(&change.key).is_some_and(|revision| change.revision < *revision)
    }

    /// Finds a segment that still has erased changes of this object.
    pub fn find_segment(&self, log: &Log, key: &[u8]) -> Option<Arc<Segment>> {
        let has_erased_change = |segment: &Arc<Segment>| {
            let found = segment.read(&[Term::object(key)], |blocks| {
                for position in 0..blocks.count() {
                    if let Some(oldest) = blocks.get(position)?.changes.iter().find(|change| change.key == key) {
                        return Ok(self.applies_to(oldest));
                    }
                }
                Ok(false)
            });
            // Count an unreadable segment as a match, so that it is repaired and then checked again.
            found.unwrap_or(true)
        };
        log.all_segments().into_iter().find(has_erased_change)
    }
}
