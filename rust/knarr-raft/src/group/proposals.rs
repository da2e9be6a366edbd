//! How proposals enter the log.
//!
//! A follower marks the entries that can wait. The leader holds them until its next tick or another proposal, and then
//! appends them all together. So the deferrable writes of all members share one sync and one round of messages.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::Group;

/// The context of a proposal that can wait.
const DEFERRABLE: Bytes = Bytes::from_static(b"deferrable");
/// Maximum number of held entries. Each follower sends one per tick.
const HELD_ENTRIES_MAX: usize = 16;

/// The entries that a leader has received but not appended yet. If the entries are lost, their proposers resend them.
#[derive(Default)]
pub(super) struct HeldProposals {
    entries: Vec<Entry>,
    /// Whether a tick has passed. If so, the next round appends the held entries.
    pub are_due: bool,
}

impl Group {
    /// Proposes an entry, which may still be lost. Returns false if there is no leader.
    #[must_use]
    pub fn propose(&mut self, data: Vec<u8>) -> bool {
        self.step_proposal(Some(Entry { data: data.into(), ..Entry::default() }), Bytes::new())
    }

    /// Like [`Group::propose`], but if another member leads, that leader may hold the entry for a tick.
    #[must_use]
    pub fn propose_deferrable(&mut self, data: Vec<u8>) -> bool {
        self.step_proposal(Some(Entry { data: data.into(), ..Entry::default() }), DEFERRABLE)
    }

    /// Handles a follower's proposal on the leader.
    pub(super) fn receive_proposal(&mut self, message: Message) {
        self.held.entries.extend(message.entries.into_vec());
        if message.context != DEFERRABLE || self.held.entries.len() >= HELD_ENTRIES_MAX {
            self.step_proposal(None, Bytes::new());
        }
    }

    pub(super) fn append_due_proposals(&mut self) {
        if std::mem::take(&mut self.held.are_due) {
            self.step_proposal(None, Bytes::new());
        }
    }

    /// Passes the held entries to Raft, followed by `own`. Returns whether Raft accepted them.
    fn step_proposal(&mut self, own: Option<Entry>, context: Bytes) -> bool {
        let mut entries = std::mem::take(&mut self.held.entries);
        if !self.is_leader() {
            entries.clear();
        }
        entries.extend(own);
        if entries.is_empty() || self.lost_entry.is_some() {
            return false;
        }
        let (msg_type, from) = (MessageType::MsgPropose, self.identity.id.0);
        self.node.step(Message { msg_type, from, entries: entries.into(), context, ..Message::default() }).is_ok()
    }
}
