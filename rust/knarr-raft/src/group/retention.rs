//! Which applied entries a [`Group`] keeps in memory. A member that needs earlier ones gets a snapshot.

use knarr_base::{MemberId, limits};
use raft::ProgressState;

use super::Group;

/// How long entries are kept for a silent member. A member that is silent for longer would need a snapshot anyway.
const ABSENT_TICKS_MAX: u64 = limits::HISTORY_SECONDS * 1000 / limits::TICK_MS;

impl Group {
    /// Sets how many bytes of entries a leader keeps for a silent member, such as one that restarts.
    pub fn set_retention_bytes(&mut self, bytes: u64) {
        self.absent_bytes_max = bytes.min(limits::ENTRIES_FOR_RECEIVER_BYTES_MAX as u64) as usize;
    }

    /// Drops the applied entries that no member is likely to need.
    pub(super) fn trim_entry_cache(&mut self) {
        let applied = self.applied.0;
        if self.membership.is_only_member(self.identity.id) {
            self.node.mut_store().trim(applied, 0);
            return;
        }
        let [active, absent] =
            [limits::SILENT_TICKS_MAX, ABSENT_TICKS_MAX].map(|ticks| self.last_droppable_index(ticks));
        let (bytes_max, absent_bytes_max) = (self.options.entry_cache_bytes_max, self.absent_bytes_max);
        let tail = self.node.mut_store();
        tail.trim(absent, bytes_max);
        tail.trim(active, bytes_max.max(absent_bytes_max));
        tail.trim(applied, bytes_max.max(limits::ENTRIES_FOR_RECEIVER_BYTES_MAX));
    }

    /// The last entry that can be dropped, considering only members that were active within `ticks`.
    fn last_droppable_index(&self, ticks: u64) -> u64 {
        let own = self.pending_snapshot.map_or(self.applied.0, |begun| begun.0.min(self.applied.0));
        if !self.is_leader() {
            return own;
        }
        let counts = |id: MemberId| {
            id != self.identity.id && self.last_contact.get(&id).is_some_and(|at| self.ticks - at <= ticks)
        };
        let others = self.node.raft.prs().iter().filter(|(id, _)| counts(MemberId(**id)));
        // Messages may be lost: keep entries that a member has not confirmed.
        let confirmed = others.map(|(_, progress)| match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            _ => progress.matched,
        });
        confirmed.fold(own, u64::min)
    }
}
