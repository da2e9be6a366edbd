//! Records the latest versions of objects of any kind, and when each version was seen. So a caller can choose a
//! condition afterwards, and find out when an object reached it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use knarr_client::Client;
use serde_json::Value;

use crate::reflector::{Cache, Reflector};
use crate::sample::LastError;

/// Maximum number of versions kept per object. If an older version is dropped, the object may seem to reach a condition
/// later than it did, but never earlier.
const VERSIONS_MAX: usize = 8;

/// One version of an object.
#[derive(Clone, Debug)]
pub struct Version {
    /// NAMESPACE/NAME
    pub key: String,
    pub seen: Instant,
    /// The object as JSON; None if it was deleted.
    pub json: Option<Bytes>,
}

#[derive(Default)]
struct History {
    positions: VecDeque<u64>,
    /// The list-and-watch round in which this object was last seen; None if the object was deleted.
    round: Option<u32>,
}

#[derive(Default)]
struct Versions {
    by_position: BTreeMap<u64, Version>,
    by_key: HashMap<String, History, FixedState>,
    last_position: u64,
    round: u32,
}

fn key_of(object: &Value) -> String {
    let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
    format!("{}/{}", field("namespace"), field("name"))
}

impl Versions {
    fn append(&mut self, version: Version) {
        let history = self.by_key.entry_ref(version.key.as_str()).or_default();
        let kept = if version.json.is_some() { VERSIONS_MAX - 1 } else { 0 };
        for position in history.positions.drain(..history.positions.len().saturating_sub(kept)) {
            self.by_position.remove(&position);
        }
        self.last_position += 1;
        history.round = version.json.is_some().then_some(self.round);
        history.positions.push_back(self.last_position);
        self.by_position.insert(self.last_position, version);
    }

    fn after(&self, position: u64, count_max: usize) -> Vec<(u64, Version)> {
        let later = self.by_position.range(position + 1..).take(count_max);
        later.map(|(position, version)| (*position, version.clone())).collect()
    }
}

impl Cache for Versions {
    type Object<'a> = Value;

    fn revision_of(object: &Value) -> Option<u64> {
        object["metadata"]["resourceVersion"].as_str()?.parse().ok()
    }

    fn begin_list(&mut self) {
        self.round += 1;
    }

    fn put(&mut self, object: &Value, _since: Instant, now: Instant) {
        self.append(Version { key: key_of(object), seen: now, json: Some(object.to_string().into()) });
    }

    fn delete(&mut self, object: &Value, now: Instant) {
        self.append(Version { key: key_of(object), seen: now, json: None });
    }

    fn end_list(&mut self, now: Instant) {
        let unlisted = self.by_key.iter().filter(|(_, history)| history.round.is_some_and(|round| round != self.round));
        for key in unlisted.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.append(Version { key, seen: now, json: None });
        }
    }
}

/// Records the versions of one collection's objects until it is dropped.
pub struct Journal(Reflector<Versions>);

impl Journal {
    /// Starts recording `path`, a collection's path. Must be called inside a tokio runtime.
    pub fn new(client: Client, path: &str) -> Self {
        Self(Reflector::new(client, path, Versions::default()))
    }

    pub fn cancel(&self) {
        self.0.cancel();
    }

    /// The revision up to which all changes are recorded; None until the first list is complete.
    pub fn revision(&self) -> Option<u64> {
        self.0.shared.lock().revision
    }

    /// Up to `count_max` versions after `position`, oldest first, each with its position. Positions start at 1.
    pub fn versions_after(&self, position: u64, count_max: usize) -> Vec<(u64, Version)> {
        self.0.shared.lock().cache.after(position, count_max)
    }

    pub fn last_error(&self) -> &LastError {
        &self.0.last_error
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_latest_versions_are_kept_until_the_object_is_gone() {
        let now = Instant::now();
        let object = |name: &str| json!({"metadata": {"namespace": "n", "name": name}});
        let after = |versions: &Versions, position| -> Vec<_> {
            versions.after(position, 100).into_iter().map(|(at, each)| (at, each.key, each.json.is_some())).collect()
        };
        let mut versions = Versions::default();
        versions.put(&object("b"), now, now);
        (0..20).for_each(|_| versions.put(&object("a"), now, now));
        assert_eq!(after(&versions, 0).len(), 1 + VERSIONS_MAX);
        assert_eq!(after(&versions, 20), [(21, "n/a".to_owned(), true)]);
        versions.delete(&object("a"), now);
        versions.begin_list();
        versions.end_list(now);
        assert_eq!(after(&versions, 0), [(22, "n/a".to_owned(), false), (23, "n/b".to_owned(), false)]);
    }
}
