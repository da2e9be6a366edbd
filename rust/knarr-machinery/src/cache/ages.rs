//! Finds old objects without parsing them. Once a minute the store's revision is recorded. If a revision was recorded
//! an hour ago, then every object last written at or before that revision is at least an hour old.
//!
//! The recorded revisions are lost at a restart, so objects may expire up to one lifetime late. This is harmless, and
//! cheaper than a lease per object.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use knarr_base::Revision;
use parking_lot::Mutex;

/// Seconds between two samples of the revision.
const SAMPLE_SECONDS: u64 = 60;

/// The sampled revisions, in one list per object lifetime. The key is the lifetime in seconds.
#[derive(Debug, Default)]
pub(crate) struct RevisionAges(Mutex<BTreeMap<u64, RevisionSamples>>);

impl RevisionAges {
    /// Samples the revision if a sample is due. For each lifetime, returns the newest revision that has expired since
    /// the last call, if any.
    pub fn expired_revisions(
        &self,
        second: u64,
        revision: Revision,
        lifetimes: &BTreeSet<u64>,
    ) -> BTreeMap<u64, Revision> {
        let mut samples = self.0.lock();
        let due = |of: &u64| Some((*of, samples.entry(*of).or_default().record(second, revision, *of)?));
        lifetimes.iter().filter_map(due).collect()
    }
}

/// Samples of (clock second, revision at that time), oldest first.
#[derive(Debug, Default)]
struct RevisionSamples(VecDeque<(u64, Revision)>);

impl RevisionSamples {
    /// Records the revision if a minute has passed, and returns the newest one that is at least `lifetime` seconds old.
    fn record(&mut self, second: u64, revision: Revision, lifetime: u64) -> Option<Revision> {
        if self.0.back().is_some_and(|(at, _)| second < at + SAMPLE_SECONDS) {
            return None;
        }
        self.0.push_back((second, revision));
        let mut due = None;
        while let Some((at, revision)) = self.0.front().copied() {
            if at + lifetime > second {
                break;
            }
            due = Some(revision);
            self.0.pop_front();
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_an_hour_old_is_due_and_nothing_younger() {
        let mut samples = RevisionSamples::default();
        assert_eq!(samples.record(0, Revision(10), 3600), None);
        assert_eq!(samples.record(30, Revision(11), 3600), None, "not yet a minute");
        for minute in 1..60 {
            assert_eq!(samples.record(minute * 60, Revision(10 + minute), 3600), None);
        }
        assert_eq!(samples.record(3600, Revision(100), 3600), Some(Revision(10)));
        assert_eq!(samples.record(3660, Revision(101), 3600), Some(Revision(11)));
    }
}
