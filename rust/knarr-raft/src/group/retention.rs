//! Which applied entries a [`Group`] keeps in memory. A member that needs earlier ones gets a snapshot.

use knarr_base::{MemberId, limits};
use raft::ProgressState;

use super::Group;

/// For how long a silent member is expected back. Later it would have to restart with a snapshot anyway.
const ABSENT_TICKS_MAX: u64 = limits::HISTORY_SECONDS * 1000 / limits::TICK_MS;

impl Group {
    /// As the leader, keep up to so many bytes of entries for a member that has gone silent, as during its restart.
    pub fn keep_for_absent(&mut self, bytes: u64) {
        self.absent_bytes_max = bytes.min(limits::ENTRIES_FOR_RECEIVER_BYTES_MAX as u64) as usize;
    }

    /// Drops applied entries that probably nobody needs.
    pub(super) fn forget(&mut self) {
        let applied = self.applied.0;
        if self.membership.is_alone(self.identity.id) {
            self.node.mut_store().forget(applied, 0);
            return;
        }
        let [active, absent] = [limits::SILENT_TICKS_MAX, ABSENT_TICKS_MAX].map(|ticks| self.unneeded(ticks));
        let (bytes_max, absent_bytes_max) = (self.options.entry_cache_bytes_max, self.absent_bytes_max);
        let tail = self.node.mut_store();
        tail.forget(absent, bytes_max);
        tail.forget(active, bytes_max.max(absent_bytes_max));
        tail.forget(applied, bytes_max.max(limits::ENTRIES_FOR_RECEIVER_BYTES_MAX));
    }

    /// The last entry that no member needs that was heard within so many ticks.
    fn unneeded(&self, ticks: u64) -> u64 {
        let own = self.begun.map_or(self.applied.0, |begun| begun.0.min(self.applied.0));
        if !self.leads() {
            return own;
        }
        let counts =
            |id: MemberId| id != self.identity.id && self.heard.get(&id).is_some_and(|at| self.ticks - at <= ticks);
        let others = self.node.raft.prs().iter().filter(|(id, _)| counts(MemberId(**id)));
        // Messages may be lost: keep entries that a member has not confirmed.
        let confirmed = others.map(|(_, progress)| match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            _ => progress.matched,
        });
        confirmed.fold(own, u64::min)
    }
}
