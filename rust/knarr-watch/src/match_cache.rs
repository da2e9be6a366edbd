//! Caches which ring entries match a class, so that resuming watchers share the work.
//!
//! All agents watch all Nodes with the same selection, and few changes match that selection. After a failover, all
//! agents resume at the same time. Without the cache, each of their watchers would check the same ring entries.

use std::collections::VecDeque;
use std::ops::Range;

use crate::event::Kind;

#[derive(Debug, Default)]
pub(crate) struct MatchCache {
    /// The range of ring positions for which `events` is complete.
    covered: Range<u64>,
    events: VecDeque<(u64, Kind)>,
}

impl MatchCache {
    /// The covered positions from `start` on, and their events.
    pub fn since(&self, start: u64) -> (Range<u64>, impl Iterator<Item = &(u64, Kind)>) {
        let covered = self.covered.start.max(start)..self.covered.end.max(start);
        (covered, self.events.range(self.events.partition_point(|(position, _)| *position < start)..))
    }

    /// Adds a range of positions. `events` must be all matches in it, in order.
    pub fn add(&mut self, covered: Range<u64>, events: &VecDeque<(u64, Kind)>) {
        if covered.start > self.covered.end || covered.end < self.covered.start {
            *self = Self { covered, events: events.clone() };
            return;
        }
        let before = |bound: u64| events.partition_point(|(position, _)| *position < bound);
        events.range(..before(self.covered.start)).rev().for_each(|event| self.events.push_front(*event));
        self.events.extend(events.range(before(self.covered.end)..));
        self.covered = self.covered.start.min(covered.start)..self.covered.end.max(covered.end);
    }

    /// Drops the positions before `first`. Returns whether any remain.
    pub fn trim(&mut self, first: u64) -> bool {
        self.events.drain(..self.events.partition_point(|(position, _)| *position < first));
        self.covered = self.covered.start.max(first)..self.covered.end.max(first);
        !self.covered.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(matched: &mut MatchCache, covered: Range<u64>) {
        let events = covered.clone().filter(|position| position % 3 == 0).map(|position| (position, Kind::Added));
        matched.add(covered, &events.collect());
    }

    fn since(matched: &MatchCache, start: u64) -> (Range<u64>, Vec<u64>) {
        let (covered, events) = matched.since(start);
        (covered, events.map(|(position, _)| *position).collect())
    }

    #[test]
    fn overlapping_parts_are_joined_and_a_distant_one_replaces_them() {
        let mut matched = MatchCache::default();
        for covered in [10..16, 5..13, 15..19] {
            add(&mut matched, covered);
        }
        assert_eq!(since(&matched, 1), (5..19, vec![6, 9, 12, 15, 18]));
        assert_eq!(since(&matched, 12), (12..19, vec![12, 15, 18]));
        assert_eq!(since(&matched, 30), (30..30, vec![]));
        assert!(matched.trim(13));
        assert_eq!(since(&matched, 1), (13..19, vec![15, 18]));
        add(&mut matched, 20..22);
        assert_eq!(since(&matched, 1), (20..22, vec![21]));
        assert!(!matched.trim(22));
    }
}
