//! The history at one moment. It can be read for any length of time without holding up the recorder.

use std::sync::Arc;

use knarr_base::{Revision, WallTime};

use crate::erasure::Erasures;
use crate::index::partition_point;
use crate::point::Point;
use crate::recorder::Dependencies;
use crate::segment::Segment;

/// Changes that the history lacks: those after `start`, up to `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub start: Point,
    pub end: Point,
    /// Set if only the changes of this namespace are missing.
    pub namespace: Option<String>,
}

pub struct View {
    pub(crate) parts: Dependencies,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) erasures: Arc<Erasures>,
    /// The last recorded change. If the history ends with a gap, this is the end of that gap.
    pub end: Point,
    /// The store's revision that this view belongs to.
    pub revision: Revision,
    /// Why changes are being lost.
    pub problem: Option<String>,
}

impl View {
    pub fn disk_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.disk_bytes()).sum()
    }

    /// The point at which the history begins. The first recorded change comes after this point.
    pub fn begins(&self) -> Point {
        self.segments.first().map_or(self.end, |first| first.head.start)
    }

    /// The point after which the view also has the details, that is, the changes that are not kept long-term.
    pub fn details_begin(&self) -> Point {
        let last_thinned = self.segments.iter().rfind(|segment| segment.head.is_thinned);
        last_thinned.map_or(self.begins(), |segment| segment.end)
    }

    /// The gaps, oldest first. Call this after a search, which may have found a damaged segment.
    pub fn gaps(&self) -> Vec<Gap> {
        let mut gaps: Vec<Gap> = Vec::new();
        let mut add = |start: Point, end: Point, namespace: Option<&String>| {
            let continued =
                gaps.iter_mut().rfind(|gap| gap.end.revision == start.revision && gap.namespace.as_ref() == namespace);
            match continued {
                _ if start.revision >= end.revision => {}
                Some(gap) => gap.end = end,
                None => gaps.push(Gap { start, end, namespace: namespace.cloned() }),
            }
        };
        let mut covered = self.begins();
        for segment in &self.segments {
            add(covered, if segment.is_damaged() { segment.end } else { segment.head.start }, None);
            for namespace in &segment.head.dropped {
                add(segment.head.start, segment.end, Some(namespace));
            }
            covered = segment.end;
        }
        add(covered, self.end, None);
        gaps
    }

    /// Returns the revision that was current at `time`, or None if that is before the history begins.
    pub fn revision_at(&self, time: WallTime) -> Option<Revision> {
        if time >= self.end.time {
            return Some(self.revision);
        }
        let segment = self.segments.iter().rfind(|segment| segment.head.start.time <= time)?;
        let first_later = segment.read(&[], |blocks| {
            let later = |position| Ok(blocks.get(position)?.changes.into_iter().find(|change| change.time > time));
            let position = partition_point(blocks.count(), |position| Ok(later(position)?.is_none()))?;
            if position < blocks.count() { later(position) } else { Ok(None) }
        });
        let revision = first_later.flatten().map_or(segment.end.revision, |change| Revision(change.revision.0 - 1));
        Some(revision.min(self.revision))
    }
}
