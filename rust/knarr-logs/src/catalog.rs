//! The list of all segments, and the choice of those to remove.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use crate::line::Source;
use crate::losses::Losses;
use crate::segment::{Segment, SegmentId};

/// Maximum number of segments. A node that starts a pod every 20 s for a week stays below it.
pub(crate) const SEGMENTS_MAX: usize = 32_768;
/// A full store frees an extra 1/256 of its limit, so that retention does not run after each write.
const SLACK_PARTS: u64 = 256;

#[derive(Default)]
pub(crate) struct Catalog {
    segments: BTreeMap<SegmentId, Segment>,
    disk_bytes: u64,
    pub losses: Losses,
}

impl Catalog {
    /// All segments, sorted by log and then by line number.
    pub fn segments(&self) -> impl ExactSizeIterator<Item = &Segment> {
        self.segments.values()
    }

    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    pub fn put(&mut self, segment: &Segment) {
        self.disk_bytes += segment.disk_bytes();
        self.disk_bytes -= self.segments.insert(segment.id, segment.clone()).map_or(0, |old| old.disk_bytes());
    }

    pub fn remove(&mut self, id: SegmentId) {
        self.disk_bytes -= self.segments.remove(&id).map_or(0, |old| old.disk_bytes());
    }

    /// Chooses the segments to remove to get within both limits, starting with the largest namespace. To free bytes, it
    /// takes the oldest segment of that namespace's largest pod. To lower the count, it takes the namespace's oldest
    /// segment.
    pub fn segments_to_evict(&self, max_bytes: u64, max_segments: usize) -> Vec<Segment> {
        let beyond = |used: u64, limit: u64| if used > limit { used - limit + limit / SLACK_PARTS } else { 0 };
        let too_many = beyond(self.segments.len() as u64, max_segments as u64) as usize;
        if too_many == 0 && self.disk_bytes <= max_bytes {
            return Vec::new();
        }
        let mut rest: Vec<&Segment> = self.segments().filter(|segment| segment.line_count() > 0).collect();
        let age = |segment: &&Segment| (segment.span.max, segment.id);
        rest.sort_by_key(age);
        let mut removed = Vec::new();
        if too_many > 0 {
            rest = order_by_largest_group(rest, |source| &source.namespace, |_| 1);
            removed.extend(rest.drain(..too_many.min(rest.len())).cloned());
            rest.sort_by_key(age);
        }
        let mut bytes = beyond(self.disk_bytes - removed.iter().map(Segment::disk_bytes).sum::<u64>(), max_bytes);
        let by_pod = order_by_largest_group(rest, |source| (&source.uid, &source.component), Segment::disk_bytes);
        for segment in order_by_largest_group(by_pod, |source| &source.namespace, Segment::disk_bytes) {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(segment.disk_bytes());
            removed.push(segment.clone());
        }
        removed
    }
}

/// Orders segments for removal: each step takes the first segment of the group that is then the largest.
fn order_by_largest_group<'a, Key: Eq + Hash>(
    segments: Vec<&'a Segment>,
    group: impl Fn(&'a Source) -> Key,
    size: impl Fn(&Segment) -> u64,
) -> Vec<&'a Segment> {
    let (mut totals, mut ranked) = (HashMap::<Key, u64>::new(), Vec::new());
    for (index, segment) in segments.iter().copied().enumerate().rev() {
        let left = totals.entry(group(&segment.source)).or_default();
        *left += size(segment);
        ranked.push((Reverse(*left), index));
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, index)| segments[index]).collect()
}
