//! Records when the objects of a collection change, and nothing else about them.

use std::time::Instant;

use knarr_client::Client;
use serde::Deserialize;

use crate::reflector::{Cache, Reflector};
use crate::sample::LastError;

/// Maximum number of changes to keep if nobody takes them.
const CHANGES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
struct Object {
    metadata: Meta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Meta {
    resource_version: String,
}

#[derive(Default)]
struct Changes {
    untaken: Vec<(u64, Instant)>,
    newest: u64,
    /// Objects up to this revision are not new; None until the first list is complete.
    known: Option<u64>,
}

impl Cache for Changes {
    type Object<'a> = Object;

    fn revision_of(object: &Object) -> Option<u64> {
        object.metadata.resource_version.parse().ok()
    }

    fn begin_list(&mut self) {
        self.known = self.known.map(|_| self.newest);
    }

    fn put(&mut self, object: &Object, since: Instant, _now: Instant) {
        let revision = Self::revision_of(object).unwrap_or(0);
        self.newest = self.newest.max(revision);
        if self.known.is_some_and(|known| revision > known) && self.untaken.len() < CHANGES_MAX {
            self.untaken.push((revision, since));
        }
    }

    fn delete(&mut self, object: &Object, now: Instant) {
        self.put(object, now, now);
    }

    fn end_list(&mut self, _now: Instant) {
        self.known = Some(self.newest);
    }
}

/// Records the changes of one collection until it is dropped.
pub struct ChangeTimes(Reflector<Changes>);

impl ChangeTimes {
    /// Starts recording `path`, a collection's path. Must be called inside a tokio runtime.
    pub fn new(client: Client, path: &str) -> Self {
        Self(Reflector::new(client, path, Changes::default()))
    }

    pub fn cancel(&self) {
        self.0.cancel();
    }

    /// The revision up to which all changes are recorded; None until the first list is complete.
    pub fn revision(&self) -> Option<u64> {
        self.0.shared.lock().revision
    }

    /// The changes since the last call, by revision, each with the earliest time at which it can have been seen.
    pub fn take(&self) -> Vec<(u64, Instant)> {
        let mut changes = std::mem::take(&mut self.0.shared.lock().cache.untaken);
        changes.sort_unstable();
        changes
    }

    pub fn last_error(&self) -> &LastError {
        &self.0.last_error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_counts_only_what_has_changed_since_the_one_before() {
        let version = |revision: u64| Object { metadata: Meta { resource_version: revision.to_string() } };
        let (mut changes, now) = (Changes::default(), Instant::now());
        for (listed, watched) in [([2, 1], 3), ([5, 3], 6)] {
            changes.begin_list();
            listed.iter().for_each(|revision| changes.put(&version(*revision), now, now));
            changes.end_list(now);
            changes.delete(&version(watched), now);
        }
        assert_eq!(changes.untaken, [(3, now), (5, now), (6, now)]);
    }
}
