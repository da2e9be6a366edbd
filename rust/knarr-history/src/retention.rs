//! Keeps the log within its age limits and its size cap, one segment at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::{Instant, WallTime};

use crate::error::Error;
use crate::log::Log;
use crate::segment::{Head, Segment};

/// The active segment is finished at this age. Only finished segments expire, so this age limits how long short-term
/// changes can outlive their lifetime.
const ACTIVE_AGE_MAX: Duration = Duration::from_secs(6 * 3600);
/// Thinned segments are merged while the result is small and covers at most a day.
const MERGED_BYTES_MAX: u64 = 512 << 10;
const MERGED_SPAN_MAX: Duration = Duration::from_secs(24 * 3600);
/// A clock that is set far ahead by mistake must not expire everything at once. So the expiry time advances at most
/// this many times faster than real time.
const EXPIRY_SPEED_MAX: u32 = 24;

/// How much a master keeps.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub bytes_max: u64,
    /// The lifetime of lasting (long-term) changes.
    pub keep: Duration,
    /// The lifetime of all other changes.
    pub recent: Duration,
}

impl Settings {
    pub(crate) fn segment_bytes(&self) -> u64 {
        (self.bytes_max / 16).clamp(16 << 10, 8 << 20)
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

/// The clock that decides when changes expire. It follows the wall clock, but spreads a forward jump over time.
pub(crate) struct ExpiryClock {
    time: WallTime,
    read_at: Instant,
}

impl ExpiryClock {
    pub fn new(time: WallTime, now: Instant) -> Self {
        Self { time, read_at: now }
    }

    pub fn read(&mut self, wall: WallTime, now: Instant) -> WallTime {
        let step_max = micros(now.since(self.read_at).saturating_mul(EXPIRY_SPEED_MAX));
        // Never move `self.time` backwards. If the wall clock were set back and later corrected, the speed limit could
        // make catching up take years.
        self.time = wall.clamp(self.time, WallTime(self.time.0.saturating_add(step_max)));
        self.read_at = now;
        self.time.min(wall)
    }
}

/// One piece of work. The numbers are positions among the finished segments.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    FinishActive,
    Repair(usize),
    RemoveOldest,
    /// Keep only the lasting changes.
    Thin(usize),
    MergeWithNext(usize),
    DropNamespace(usize, String),
}

impl Step {
    pub fn needs_room(&self) -> bool {
        !matches!(self, Self::FinishActive | Self::RemoveOldest)
    }
}

pub(crate) fn next_step(log: &Log, settings: &Settings, now: WallTime) -> Option<Step> {
    let is_older = |time: WallTime, age: Duration| time.0 < now.0.saturating_sub(micros(age));
    let segments = &log.segments;
    if let Some(active) = &log.active
        && (is_older(active.first_time, ACTIVE_AGE_MAX.min(settings.recent)) || active.is_damaged())
    {
        return Some(Step::FinishActive);
    }
    if segments.first().is_some_and(|oldest| is_older(oldest.end.time, settings.keep)) {
        return Some(Step::RemoveOldest);
    }
    if let Some(position) = segments.iter().position(|segment| segment.is_damaged()) {
        return Some(Step::Repair(position));
    }
    let oldest_with_details = segments.iter().position(|segment| !segment.head.is_thinned);
    if let Some(position) = oldest_with_details.filter(|at| is_older(segments[*at].end.time, settings.recent)) {
        return Some(Step::Thin(position));
    }
    if let Some(position) = segments.array_windows().position(|[one, next]| can_merge(one, next, settings)) {
        return Some(Step::MergeWithNext(position));
    }
    // Leave room for the active segment to grow, and for a segment's replacement.
    if segments.is_empty() || log.disk_bytes() + 2 * settings.segment_bytes() <= settings.bytes_max {
        return None;
    }
    // Trim an oversized namespace first, so that its flood of edits does not push out other namespaces' details.
    if let Some(step) = largest_namespace_step(segments, settings.bytes_max / 2) {
        return Some(step);
    }
    let thinned = segments.iter().filter(|segment| segment.head.is_thinned);
    let lasting_bytes: u64 = thinned.map(|segment| segment.disk_bytes()).sum();
    // Reserve a part of the cap for details (short-term changes). Otherwise edits could fill the cap, and even the
    // cluster's state of a few minutes ago could not be reconstructed exactly.
    match oldest_with_details {
        Some(position) if lasting_bytes < settings.bytes_max / 8 * 5 => Some(Step::Thin(position)),
        _ => Some(largest_namespace_step(segments, lasting_bytes / 4).unwrap_or(Step::RemoveOldest)),
    }
}

fn can_merge(first: &Segment, second: &Segment, settings: &Settings) -> bool {
    // Also merge segments that are not thinned, because dropping a namespace can leave many tiny ones.
    let is_reduced = |segment: &Segment| segment.head.is_thinned || !segment.head.dropped.is_empty();
    first.head.is_thinned == second.head.is_thinned
        && is_reduced(first)
        && is_reduced(second)
        && first.end.revision == second.head.start.revision
        && first.file_bytes + second.file_bytes <= MERGED_BYTES_MAX.min(settings.segment_bytes())
        && second.end.time.0.saturating_sub(first.head.start.time.0) <= micros(MERGED_SPAN_MAX)
}

/// Returns a step that drops the oldest changes of the largest namespace, if its lasting changes exceed `share_bytes`.
/// This keeps one namespace from pushing out the changes of the others.
fn largest_namespace_step(segments: &[Arc<Segment>], share_bytes: u64) -> Option<Step> {
    let mut sums: BTreeMap<&str, (u64, usize)> = BTreeMap::new();
    for (position, segment) in segments.iter().enumerate() {
        for (namespace, bytes) in &segment.largest {
            sums.entry(namespace).or_insert((0, position)).0 += bytes;
        }
    }
    let (namespace, (bytes, oldest)) = sums.into_iter().max_by_key(|(_, (bytes, _))| *bytes)?;
    (bytes > share_bytes).then(|| Step::DropNamespace(oldest, namespace.to_owned()))
}

pub(crate) fn execute(log: &mut Log, step: Step) -> Result<(), Error> {
    match step {
        Step::FinishActive => {
            log.finish_active();
            Ok(())
        }
        Step::RemoveOldest => {
            log.segments.remove(0).file.discard();
            Ok(())
        }
        Step::Repair(position) => log.repair(&Arc::clone(&log.segments[position])),
        Step::Thin(position) => {
            let source = Arc::clone(&log.segments[position]);
            let range = (Head { is_thinned: true, ..source.head.clone() }, source.end);
            log.rewrite(&[source], range, |_| true)
        }
        Step::MergeWithNext(position) => {
            let pair = log.segments[position..=position + 1].to_vec();
            let head = Head { dropped: &pair[0].head.dropped | &pair[1].head.dropped, ..pair[0].head.clone() };
            log.rewrite(&pair, (head, pair[1].end), |_| true)
        }
        Step::DropNamespace(position, namespace) => {
            let source = Arc::clone(&log.segments[position]);
            let mut head = source.head.clone();
            head.dropped.insert(namespace.clone());
            let range = (head, source.end);
            log.rewrite(&[source], range, |change| change.object().namespace != namespace)
        }
    }
}
