//! When a [`Group`] takes a snapshot, how it sends one, and how it removes the part of the log that one covers.

use knarr_base::{DiskError, DiskErrorKind, LogIndex, MemberId, Net};
use raft::SnapshotStatus;
use raft::eraftpb::Message;

use super::Group;
use crate::error::LogError;
use crate::log::ensure_spare_segment;
use crate::message;
use crate::metadata::Snapshot;
use crate::snapshot::open_newest;
use crate::storage::to_raft_metadata;

impl Group {
    /// Bytes added to the log since the last snapshot began.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.started_bytes + self.log.appended_bytes - self.snapshot_at_bytes
    }

    /// Whether a member is waiting for a snapshot that does not exist yet.
    #[must_use]
    pub fn wants_snapshot(&self) -> bool {
        self.node.store().wants_snapshot.get() && self.pending_snapshot.is_none()
    }

    /// Starts a snapshot at the applied index and returns its metadata. Call it before more entries are applied.
    pub fn begin_snapshot(&mut self) -> Snapshot {
        self.snapshot_at_bytes = self.started_bytes + self.log.appended_bytes;
        self.pending_snapshot = Some(self.applied);
        Snapshot { index: self.applied, term: self.applied_term, membership: self.membership.clone() }
    }

    /// Records a durable snapshot and removes the segments before it. None means that writing it failed.
    pub fn end_snapshot(&mut self, snapshot: Option<&Snapshot>) -> Result<(), LogError> {
        self.pending_snapshot = None;
        let Some(snapshot) = snapshot else { return Ok(()) };
        // Do not replace a newer snapshot that was received from another member.
        if self.newest_snapshot.as_ref().is_none_or(|newest| newest.index <= snapshot.index) {
            let tail = self.node.mut_store();
            tail.snapshot = Some(to_raft_metadata(snapshot));
            tail.wants_snapshot.set(false);
            self.newest_snapshot = Some(snapshot.clone());
        }
        Ok(self.log.remove_segments_through(snapshot.index.0)?)
    }

    /// Sends the newest snapshot with the message that offers it.
    pub(super) fn send_snapshot(&mut self, message: Message, net: &mut dyn Net) -> Result<(), LogError> {
        let to = MemberId(message.to);
        let index = LogIndex(message.get_snapshot().get_metadata().index);
        match &self.newest_snapshot {
            Some(newest) if newest.index == index => match open_newest(&*self.disk, index) {
                Ok(file) => {
                    net.send_file(to, message::encode(message, Some(newest)), file);
                    self.installing.insert(to, self.term());
                }
                // A newer snapshot has just replaced this file. Report a failure, so that Raft tries again.
                Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => self.report_snapshot(to, false),
                Err(error) => return Err(error.into()),
            },
            _ => self.report_snapshot(to, false),
        }
        Ok(())
    }

    /// Reports whether the snapshot for `id` has arrived and is installed.
    pub fn report_snapshot(&mut self, id: MemberId, delivered: bool) {
        self.installing.remove(&id);
        self.node.report_snapshot(id.0, if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
    }

    /// Whether a member is busy with a snapshot from this leader. It confirms the snapshot's entries as soon as the
    /// file is durable, and then responds to nothing until it has read the file.
    #[must_use]
    pub fn is_installing_snapshot(&self, id: MemberId) -> bool {
        self.installing.get(&id) == Some(&self.term())
    }

    /// Continues the log in a new segment, and returns its number; None if the disk has no space for it.
    pub fn roll_log(&mut self) -> Result<Option<u32>, LogError> {
        Ok(self.log.begin_segment(self.hard_state())?)
    }

    /// Returns a job for a background thread that creates the next segment's file.
    pub fn spare_segment_job(&self) -> impl Fn() -> Result<(), DiskError> + Send + use<> {
        let (disk, size) = (self.disk.clone(), self.options.log.segment_bytes);
        move || ensure_spare_segment(&*disk, size)
    }
}
