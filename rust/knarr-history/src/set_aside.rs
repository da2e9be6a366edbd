//! [`SetAside`]: a history that is no longer in use, because it was switched off or its store was replaced.

use std::sync::Arc;

use knarr_base::{Disk, Revision};
use knarr_machinery::author::Author;
use knarr_store::{KeySpace, Malformed, Store};

use crate::change::{ObjectKey, RecordedChange};
use crate::erasure::{ERASED, ERASED_END};
use crate::error::Error;
use crate::host::Host;
use crate::index::Term;
use crate::log::Log;
use crate::point::Point;
use crate::secrets::{has_retired_values, remove_retired_values};
use crate::segment::Segment;

/// Removes from such a history what was removed from the one in use. Only one may be open for a directory.
pub struct SetAside {
    disk: Arc<dyn Disk>,
    log: Log,
}

impl SetAside {
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, Error> {
        // Nothing is appended, so neither the start nor the size of new segments matters.
        Ok(Self { log: Log::open(Arc::clone(&disk), Point::default(), u64::MAX)?, disk })
    }

    /// Whether the history has a change of this object.
    pub fn has(&self, object: &ObjectKey<'_>) -> Result<bool, Error> {
        let key = object.encode();
        for segment in &self.log.segments {
            if has_change(segment, key.as_bytes(), |_| true)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Applies the erasure requests of `store`.
    ///
    /// The revisions here may be those of another store, so the times decide which changes precede a request. Each such
    /// change becomes a note of the erasure, because that other store has no request if it is ever moved back.
    pub fn erase(&mut self, store: &dyn Store) -> Result<(), Error> {
        let (requests, _) = store.range(KeySpace::Cluster, ERASED, ERASED_END, None, 0)?;
        for (request_key, request) in &requests.records {
            let key = &request_key[ERASED.len()..];
            let time = Author::decode(&request.value).ok_or(Malformed("erasure request"))?.time;
            let is_erased = |change: &RecordedChange| change.time <= time && change.value_bytes() > 0;
            for segment in self.log.all_segments() {
                if !has_change(&segment, key, is_erased)? {
                    continue;
                }
                self.log.edit(&segment, |change| {
                    if change.key == key && is_erased(change) {
                        let (key, author) = (change.key.clone(), request.value.clone());
                        let note = RecordedChange::new(change.revision, key, (None, None), author, time);
                        *change = RecordedChange { time: change.time, ..note };
                    }
                    true
                })?;
            }
        }
        Ok(self.disk.sync_dir()?)
    }

    /// Removes the values of Secrets that are not encrypted with the current key.
    pub fn remove_retired_secrets(&mut self, host: &dyn Host) -> Result<(), Error> {
        for segment in self.log.all_segments() {
            if has_retired_values(&segment, host, Revision(u64::MAX)) {
                self.log.edit(&segment, |change| {
                    remove_retired_values(change, host);
                    true
                })?;
            }
        }
        Ok(self.disk.sync_dir()?)
    }
}

fn has_change(segment: &Segment, key: &[u8], is_wanted: impl Fn(&RecordedChange) -> bool) -> Result<bool, Error> {
    let found = segment.read(&[Term::object(key)], |blocks| {
        for position in 0..blocks.count() {
            if blocks.get(position)?.changes.iter().any(|change| change.key == key && is_wanted(change)) {
                return Ok(true);
            }
        }
        Ok(false)
    });
    Ok(found.ok_or(Malformed("segment"))?)
}
