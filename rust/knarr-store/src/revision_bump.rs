//! Moves a restored state to revisions that no client has seen.

use knarr_base::Revision;

use crate::machine::Machine;
use crate::types::KeySpace;

impl Machine {
    /// Adds `count` to the revision of each space, and drops all history, like etcd's `--bump-revision` with
    /// `--mark-compacted`. A client may have seen writes that the restored backup lacks. The bump stops such a client
    /// from resuming its watches, so it must relist. Call this only on a state that no other member shares.
    pub fn skip_revisions(&self, count: u64) {
        for space in KeySpace::ALL {
            let mut guard = self.space(space).write();
            let revision = Revision(guard.revision.0 + count);
            guard.revision = revision;
            guard.compact(revision);
            guard.drop_history(usize::MAX);
        }
    }
}
