//! Lets a machine mirror another store, with the same revision numbers. The other store executes the transactions. The
//! mirror serves their results to readers and sinks, and keeps the history.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{LogIndex, Revision};

use crate::chain::{KEY_BYTES, Version, VersionChain};
use crate::machine::Machine;
use crate::space::{Space, record_hash};
use crate::types::{Change, Compare, KeySpace, Op, OpResult, Page, Record, StoreError};

/// A changed key with its new record; None if it was deleted.
pub type MirroredChange = (Bytes, Option<Record>);

impl Machine {
    /// Adds current records to a space that nobody uses yet. [`Machine::finish_load`] must follow.
    pub fn load(&self, space: KeySpace, records: impl IntoIterator<Item = (Bytes, Record)>) {
        let mut space = self.space(space).write();
        for (key, record) in records {
            space.load(&key, record);
        }
    }

    /// Ends the initial load. `revision` is the revision of the loaded state. The mirror has no earlier history.
    pub fn finish_load(&self, revision: Revision) {
        // A mirror has no log. Set an applied index anyway, so that a new log can start from a snapshot of the mirror.
        self.apply_state.lock().applied = LogIndex(1);
        for space in KeySpace::ALL {
            let mut space = self.space(space).write();
            (space.revision, space.compacted, space.dropped, space.packed) = (revision, revision, revision, revision);
        }
    }

    /// Applies one revision of the other store. `revision` must be greater than all earlier revisions. The sinks are
    /// notified even if nothing has changed in this space, so that they know the revision.
    pub fn mirror_revision(&self, space: KeySpace, revision: Revision, changed: Vec<MirroredChange>) {
        // Hold the apply lock, so that no sink is added in the middle of a revision.
        let _state = self.apply_state.lock();
        let changes: Vec<Change> = {
            let mut space = self.space(space).write();
            assert!(revision > space.revision, "revisions are followed in order");
            space.revision = revision;
            changed.into_iter().filter_map(|(key, record)| space.mirror_change(&key, record, revision)).collect()
        };
        self.notify_sinks(space, revision, &changes);
    }

    /// Raises the feature level to `level`. knarr releases with a lower level then reject snapshots of this state.
    pub fn require_level(&self, level: u32) {
        let mut state = self.apply_state.lock();
        state.level = state.level.max(level);
    }

    /// Drops history up to and including `revision`; [`Machine::maintain`] frees its memory.
    pub fn compact(&self, space: KeySpace, revision: Revision) {
        self.space(space).write().compact(revision);
    }

    /// Whether all conditions held at `revision`. [`Compare::Term`] counts as true.
    ///
    /// Errors: [`StoreError::Compacted`].
    pub fn evaluate_at(&self, space: KeySpace, compare: &[Compare], revision: Revision) -> Result<bool, StoreError> {
        let space = self.space(space).read();
        space.check_readable(revision)?;
        Ok(compare.iter().all(|compare| space.evaluate_at(compare, revision)))
    }

    /// Runs the range reads among `ops` at `revision`, and returns their results. Other operations are skipped.
    ///
    /// Errors: [`StoreError::Compacted`].
    pub fn read(&self, space: KeySpace, ops: &[Op], revision: Revision) -> Result<Vec<OpResult>, StoreError> {
        let space = self.space(space).read();
        space.check_readable(revision)?;
        let read = |op: &Op| {
            let Op::Range { from, to, limit } = op else { return None };
            let mut page = Page::default();
            space.scan(from, to.as_deref(), revision, *limit, &mut page);
            Some(OpResult::Range(page))
        };
        Ok(ops.iter().filter_map(read).collect())
    }
}

impl Space {
    fn load(&mut self, key: &[u8], record: Record) {
        self.digest = self.digest.wrapping_add(record_hash(key, &record));
        let head = Version::Live(self.bases.hold(key, &Arc::new(record)));
        self.usage.keys += 1;
        self.usage.live_bytes += KEY_BYTES + key.len() + head.heap_bytes();
        self.index.insert(Bytes::copy_from_slice(key), VersionChain::new(head));
    }

    fn mirror_change(&mut self, key: &Bytes, record: Option<Record>, revision: Revision) -> Option<Change> {
        let previous = self.read_head(key);
        let record = record.map(Arc::new);
        let head = match &record {
            Some(record) => {
                self.digest = self.digest.wrapping_add(record_hash(key, record));
                Version::Live(self.bases.hold(key, record))
            }
            None => {
                previous.as_ref()?; // the key was created and deleted before this store was loaded
                Version::Deleted(revision)
            }
        };
        let key = self.set_head(key, head, previous.as_ref());
        Some(Change { revision, key, record, previous })
    }
}
