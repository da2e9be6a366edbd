//! The list of all segments, and the choice of those to remove.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};

use crate::losses::Losses;
use crate::segment::{Segment, SegmentId};

/// Each is a file and an entry in memory. A node that starts a pod every 20 s for a week stays below it.
pub(crate) const SEGMENTS_MAX: usize = 32_768;

#[derive(Default)]
pub(crate) struct Catalog {
    segments: BTreeMap<SegmentId, Segment>,
    disk_bytes: u64,
    pub losses: Losses,
}

impl Catalog {
    /// By log, and in the order of their lines.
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

    /// The segments to remove so that the rest has at most `max_bytes`: always the oldest of the pod that has most.
    /// If there are too many segments, the oldest of all go.
    pub fn excess(&self, max_bytes: u64) -> Vec<Segment> {
        let too_many = self.segments.len().saturating_sub(SEGMENTS_MAX);
        if too_many == 0 && self.disk_bytes <= max_bytes {
            return Vec::new();
        }
        let mut newest_first: Vec<&Segment> = self.segments().filter(|segment| segment.lines() > 0).collect();
        newest_first.sort_by_key(|segment| Reverse((segment.span.max, segment.id)));
        let mut removed = newest_first.split_off(newest_first.len().saturating_sub(too_many));
        let mut left = self.disk_bytes - removed.iter().map(|segment| segment.disk_bytes()).sum::<u64>();

        let mut by_pod: HashMap<(&str, &str), (u64, Vec<&Segment>)> = HashMap::new();
        for segment in newest_first {
            let (bytes, segments) = by_pod.entry((&segment.source.uid, &segment.source.component)).or_default();
            *bytes += segment.disk_bytes();
            segments.push(segment);
        }
        let mut pods: Vec<(u64, Vec<&Segment>)> = by_pod.into_values().collect();
        let rank = |index: usize, pod: &(u64, Vec<&Segment>)| Some((pod.0, Reverse(pod.1.last()?.span.max), index));
        let mut largest: BinaryHeap<_> = pods.iter().enumerate().filter_map(|(index, pod)| rank(index, pod)).collect();
        while left > max_bytes
            && let Some((_, _, index)) = largest.pop()
            && let Some(oldest) = pods[index].1.pop()
        {
            left -= oldest.disk_bytes();
            pods[index].0 -= oldest.disk_bytes();
            removed.push(oldest);
            largest.extend(rank(index, &pods[index]));
        }
        removed.into_iter().cloned().collect()
    }
}
