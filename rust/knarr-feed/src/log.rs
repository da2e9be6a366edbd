//! What a master offers the subscribers of a table: its recent ticks and a snapshot. A [`Cursor`] is one subscriber's
//! position in them.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::message::{Batch, begin_message, current_message};
use crate::object::DigestKey;
use crate::table::Table;

/// The most bytes of ticks that are kept, beside the newest tick. A node that has missed more takes a snapshot, which is
/// then usually smaller.
const BYTES_MAX: usize = 32 << 20;
/// The most ticks that are kept: 80 s of the shortest ones, and hours in a large cluster.
const TICKS_MAX: usize = 8_192;

pub struct Log {
    key: DigestKey,
    /// The table's revision and digest. The revision passes the last tick's if changes have touched nothing.
    revision: u64,
    digest: u64,
    /// The ticks hold every change after this revision.
    floor: u64,
    ticks: VecDeque<Arc<Batch>>,
    pub(crate) ticks_max: usize,
    bytes: usize,
    snapshot: Option<Arc<Batch>>,
}

impl Log {
    /// The log of a table that was loaded at `revision`.
    pub fn new(table: &Table, revision: u64) -> Self {
        Self {
            key: table.key,
            revision,
            digest: table.digest,
            floor: revision,
            ticks: VecDeque::new(),
            ticks_max: TICKS_MAX,
            bytes: 0,
            snapshot: None,
        }
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Records that no change up to `revision` has touched the table.
    pub fn advance(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    pub fn push(&mut self, tick: Batch) {
        assert!(tick.revision > self.revision, "ticks follow each other");
        while (self.bytes > BYTES_MAX || self.ticks.len() >= self.ticks_max)
            && let Some(oldest) = self.ticks.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.floor = oldest.revision;
        }
        self.snapshot.take_if(|snapshot| snapshot.revision < self.floor);
        (self.revision, self.digest) = (tick.revision, tick.digest);
        self.bytes += tick.bytes();
        self.ticks.push_back(Arc::new(tick));
    }

    pub fn set_snapshot(&mut self, snapshot: Batch) {
        assert_eq!(snapshot.revision, self.revision, "a new snapshot is current");
        self.snapshot = Some(Arc::new(snapshot));
    }

    /// The snapshot for a subscriber that has needed one since the log was at the revision `since`. No tick before that
    /// may follow it: the subscriber may have drifted because of that tick. So there is at most one snapshot per tick.
    fn snapshot_for(&self, since: u64) -> Option<&Arc<Batch>> {
        self.snapshot
            .as_ref()
            .filter(|snapshot| self.tick_after(snapshot.revision).is_none_or(|tick| tick.revision > since))
    }

    fn tick_after(&self, revision: u64) -> Option<&Arc<Batch>> {
        self.ticks.get(self.ticks.partition_point(|tick| tick.revision <= revision))
    }
}

/// What to do next for a subscriber.
#[derive(Debug)]
pub enum Step {
    /// Send this message. With it, the subscriber is complete up to `revision`, unless that is 0.
    Send { revision: u64, message: Bytes },
    /// Call [`Log::set_snapshot`], and ask again.
    NeedsSnapshot,
    /// The subscriber is complete up to this revision.
    Idle(u64),
}

#[derive(Clone, Copy)]
enum Stage {
    New,
    /// The subscriber has needed a snapshot since the log was at this revision.
    WaitingForSnapshot(u64),
    /// The subscriber has come with a table, which no digest has confirmed yet.
    Unconfirmed,
    Following,
}

pub struct Cursor {
    /// None while the subscriber has no table.
    revision: Option<u64>,
    stage: Stage,
    /// The batch that is being sent, and the index of its next message.
    sending: Option<(Arc<Batch>, usize)>,
}

impl Cursor {
    /// The cursor of a subscriber that has the table as of `revision`, from any master; 0 if it has none.
    pub fn new(revision: u64) -> Self {
        Self { revision: (revision > 0).then_some(revision), stage: Stage::New, sending: None }
    }

    /// `complete` is a revision up to which the store has no change that the log lacks.
    pub fn next(&mut self, log: &Log, complete: u64) -> Step {
        if let Some((batch, index)) = self.sending.take() {
            return self.send(batch, index);
        }
        if let Stage::New = self.stage {
            self.stage = Stage::Unconfirmed;
            return Step::Send { revision: 0, message: begin_message(log.key) };
        }
        let Some(revision) = self.revision.filter(|revision| *revision >= log.floor) else {
            let since = if let Stage::WaitingForSnapshot(since) = self.stage { since } else { log.revision };
            let Some(snapshot) = log.snapshot_for(since) else {
                self.stage = Stage::WaitingForSnapshot(since);
                return Step::NeedsSnapshot;
            };
            return self.send(snapshot.clone(), 0);
        };
        if let Some(tick) = log.tick_after(revision) {
            return self.send(tick.clone(), 0);
        }
        // A subscriber that comes from another master may be ahead of this table, and then has another digest.
        if matches!(self.stage, Stage::Unconfirmed) && revision <= complete {
            (self.stage, self.revision) = (Stage::Following, Some(complete));
            return Step::Send { revision: complete, message: current_message(log.digest) };
        }
        Step::Idle(*self.revision.insert(revision.max(complete)))
    }

    fn send(&mut self, batch: Arc<Batch>, index: usize) -> Step {
        let message = batch.messages[index].clone();
        if index + 1 < batch.messages.len() {
            self.sending = Some((batch, index + 1));
            return Step::Send { revision: 0, message };
        }
        (self.stage, self.revision) = (Stage::Following, Some(batch.revision));
        Step::Send { revision: batch.revision, message }
    }
}
