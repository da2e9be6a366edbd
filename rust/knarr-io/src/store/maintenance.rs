//! The maintenance thread, which does the store's background work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use knarr_base::{DiskErrorKind, Instant, Revision};
use knarr_raft::snapshot;
use knarr_replica::write_snapshot;
use knarr_store::{Command, KeySpace, encode_command};
use tracing::{error, warn};

use crate::store::driver::{MaintenanceTask, Proposal, Shared, log_and_abort};

/// The pause after a snapshot that failed because the disk was full.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);
/// The pause between two early compactions, so that the first one can be applied.
const COMPACTION_PAUSE: Duration = Duration::from_millis(20);
/// A compaction is postponed if it would remove fewer revisions than this, because each compaction costs a log write.
const COMPACTION_REVISIONS_MIN: u64 = 1_000;
/// A small compaction is postponed by at most `history / COMPACTIONS_PER_HISTORY`, which is one minute by default.
const COMPACTIONS_PER_HISTORY: u32 = 5;

/// When each revision of a key space was current, oldest first.
#[derive(Default)]
struct RevisionSamples {
    samples: VecDeque<(Instant, Revision)>,
    /// The time since which a compaction has been due, and the newest revision that is old enough to be compacted.
    due: Option<(Instant, Revision)>,
}

impl RevisionSamples {
    fn newest(&self) -> Revision {
        self.samples.back().map_or(Revision(0), |(_, revision)| *revision)
    }

    fn add(&mut self, now: Instant, current: Revision) {
        if self.samples.back().is_none_or(|(_, last)| *last != current) {
            self.samples.push_back((now, current));
        }
    }

    /// The revision up to which to compact now, if any.
    fn take_compaction(&mut self, now: Instant, history: Duration, compacted: Revision) -> Option<Revision> {
        while self.samples.len() > 1 && now.since(self.samples[1].0) >= history {
            let since = self.due.map_or(now, |(since, _)| since);
            self.due = self.samples.pop_front().map(|(_, revision)| (since, revision));
        }
        let (since, revision) = self.due?;
        let is_small = revision.0.saturating_sub(compacted.0) < COMPACTION_REVISIONS_MIN;
        if is_small && now.since(since) < history / COMPACTIONS_PER_HISTORY {
            return None;
        }
        self.due = None;
        (revision > compacted).then_some(revision)
    }
}

/// Whether to retry after this error instead of ending the process. True if the disk is full, or somebody is deleting
/// the directory. In those cases, the state in memory may be the last copy.
fn is_temporary(error: &knarr_base::DiskError) -> bool {
    matches!(error.kind, DiskErrorKind::Full | DiskErrorKind::NotFound)
}

/// The maintenance thread. It handles snapshots, spare segments, history and leases.
pub(crate) struct Maintenance {
    pub shared: Arc<Shared>,
    pub tasks: std::sync::mpsc::Receiver<MaintenanceTask>,
    pub spare: Box<dyn Fn() -> Result<(), knarr_base::DiskError> + Send>,
    pub history: Duration,
    pub interval: Duration,
    /// The interval between comparisons of the state in memory with its digest.
    pub audit: Duration,
}

impl Maintenance {
    pub fn run(self) {
        let mut samples: [RevisionSamples; 2] = Default::default();
        let mut snapshot_failed = false;
        let mut audited = self.shared.clock.now();
        let mut checked_at = std::time::Instant::now();
        self.prepare_spare_segment();
        loop {
            match self.tasks.recv_timeout(self.interval.saturating_sub(checked_at.elapsed())) {
                Ok(MaintenanceTask::ShrinkHistory) => {
                    self.shrink_history();
                    if checked_at.elapsed() < self.interval {
                        continue;
                    }
                }
                Ok(MaintenanceTask::Snapshot(snapshot, pin)) => {
                    let bytes = match write_snapshot(&*self.shared.disk, &self.shared.machine, &snapshot, &pin) {
                        Ok(bytes) => Some(bytes),
                        Err(error) if is_temporary(&error) => {
                            if !snapshot_failed {
                                warn!(%error, "cannot write a snapshot; the log grows until it can");
                            }
                            let _ = snapshot::discard_unfinished(&*self.shared.disk); // the next snapshot tries again
                            std::thread::sleep(DISK_FULL_PAUSE);
                            None
                        }
                        Err(error) => log_and_abort("cannot write a snapshot", &error),
                    };
                    snapshot_failed = bytes.is_none();
                    self.shared.enqueue(|queue| queue.finished_snapshot = Some((snapshot, pin, bytes)));
                }
                Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {}
                Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => return,
            }
            if !self.shared.open.load(Ordering::SeqCst) {
                return;
            }
            self.expire_history_and_leases(&mut samples);
            checked_at = std::time::Instant::now();
            let now = self.shared.clock.now();
            if now.since(audited) >= self.audit {
                audited = now;
                self.verify_digests();
            }
        }
    }

    /// Compares the state in memory with its digest, which each change updates. A mismatch means damaged memory, and is
    /// reported and counted in the metrics. The data on disk has its own checksums.
    fn verify_digests(&self) {
        for space in KeySpace::ALL {
            let Some(is_intact) = self.shared.machine.verify_digest_concurrently(space) else { continue };
            self.shared.counters.audits.fetch_add(1, Ordering::Relaxed);
            if !is_intact {
                self.shared.counters.audit_failures.fetch_add(1, Ordering::Relaxed);
                error!(%space, "the records in memory differ from those that were written");
            }
        }
    }

    /// Packs old versions. On the leader, it also compacts old history and revokes expired leases.
    fn expire_history_and_leases(&self, samples: &mut [RevisionSamples; 2]) {
        let now = self.shared.clock.now();
        let leads = self.shared.standing.borrow().leads;
        let mut pack_until = [Revision(0); 2];
        for space in KeySpace::ALL {
            let samples = &mut samples[usize::from(space.number())];
            // Pack the versions that were superseded before the last check, which was some seconds ago.
            pack_until[usize::from(space.number())] = samples.newest();
            samples.add(now, self.shared.machine.revision(space));
            let due = samples.take_compaction(now, self.history, self.shared.machine.compacted(space));
            if let Some(revision) = due.filter(|_| leads) {
                self.propose(&Command::Compact { space, revision });
            }
        }
        let expired = if leads { self.shared.lessor.lock().expired_leases(now) } else { Vec::new() };
        for lease in expired {
            self.propose(&Command::LeaseRevoke { lease });
            self.shared.lessor.lock().remove_lease(lease);
        }
        self.shared.machine.maintain(|space| pack_until[usize::from(space.number())]);
        self.prepare_spare_segment();
    }

    /// Packs all history. If the history is still too large, proposes to compact its older half. Followers do this too,
    /// because the leader may have a smaller history or a higher limit, and would then not compact.
    fn shrink_history(&self) {
        let (machine, bytes_max) = (&self.shared.machine, self.shared.store_limits.lock().history_bytes_max);
        let revisions = || KeySpace::ALL.map(|space| machine.revision(space));
        let checked = revisions();
        machine.maintain(|space| machine.revision(space));
        let serves = self.shared.standing.borrow().serves;
        let due = KeySpace::ALL.map(|space| machine.early_compaction_revision(space, bytes_max).filter(|_| serves));
        for (space, revision) in KeySpace::ALL.into_iter().zip(due) {
            let Some(revision) = revision else { continue };
            self.propose(&Command::Compact { space, revision });
        }
        std::thread::sleep(COMPACTION_PAUSE);
        self.shared.history_full.store(false, Ordering::SeqCst);
        // Writes could not request this task while it was running, so the history may be too large again. Wake the Raft
        // thread to check the size, because an idle Raft thread would not check.
        let may_be_full = due.iter().any(Option::is_some) || revisions() != checked;
        self.shared.enqueue(|queue| queue.recheck_history |= may_be_full);
    }

    /// Creates the next segment in advance. A temporary error is ignored here, and reported when the segment is needed.
    fn prepare_spare_segment(&self) {
        match (self.spare)() {
            Err(error) if !is_temporary(&error) => log_and_abort("cannot create the next segment", &error),
            _ => {}
        }
    }

    fn propose(&self, command: &Command) {
        if let Ok(command) = encode_command(command) {
            self.shared.enqueue(|queue| queue.push(Proposal { command, reply: None, deferrable: false }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: Duration = Duration::from_secs(300);

    /// Simulates ten minutes with `writes` writes every ten seconds. Returns the times of the compactions, in seconds.
    fn compaction_times(writes: u64) -> Vec<u64> {
        let mut samples = RevisionSamples::default();
        let mut compacted = Revision(0);
        let mut times = Vec::new();
        for step in 1..=60 {
            let now = Instant::default() + Duration::from_secs(10 * step);
            samples.add(now, Revision(step * writes));
            if let Some(revision) = samples.take_compaction(now, HISTORY, compacted) {
                assert!(revision.0 / writes * 10 + HISTORY.as_secs() <= 10 * step, "the whole history is kept");
                compacted = revision;
                times.push(10 * step);
            }
        }
        times
    }

    #[test]
    fn an_idle_store_is_compacted_at_most_once_a_minute() {
        assert_eq!(compaction_times(1), [380, 450, 520, 590]);
    }

    #[test]
    fn a_busy_store_is_compacted_at_every_check() {
        assert_eq!(compaction_times(COMPACTION_REVISIONS_MIN), (320..=600).step_by(10).collect::<Vec<_>>());
    }
}
