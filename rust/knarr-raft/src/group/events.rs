//! The log lines of a [`Group`]. Only transitions are logged, so a long outage leaves no more lines than a short one.
//! No decision depends on the state in this module.

use std::collections::BTreeSet;

use knarr_base::{MemberId, Term, limits};
use raft::INVALID_ID;
use tracing::{info, warn};

use super::Group;
use crate::membership::Change;

/// The state that was last logged. A line is logged only when the state differs from it.
#[derive(Default)]
pub(super) struct LoggedState {
    /// The commit index at startup. An earlier process has already logged the membership changes up to this index.
    initial_commit: u64,
    vote_term: u64,
    leader: Option<(Term, MemberId)>,
    /// The tick at which a leader was last elected or a member was added. No peer is logged as silent until
    /// `SILENT_TICKS_MAX` ticks later.
    waiting_since: u64,
    silent: BTreeSet<MemberId>,
}

impl LoggedState {
    pub fn new(stored: crate::log::StoredHardState) -> Self {
        let vote_term = if stored.vote == INVALID_ID { 0 } else { stored.term };
        Self { initial_commit: stored.commit, vote_term, ..Self::default() }
    }
}

impl Group {
    /// Logs a new vote and a change of leader. Failed pre-votes start no term, and leave no line.
    pub(super) fn log_election(&mut self) {
        let member = self.identity.id.0;
        let raft = &self.node.raft;
        if raft.vote != INVALID_ID && raft.term != self.logged.vote_term {
            self.logged.vote_term = raft.term;
            if raft.vote == member {
                info!(member, term = raft.term, "election started");
            } else {
                info!(
                    member,
                    candidate = raft.vote,
                    node = self.name_of(MemberId(raft.vote)),
                    term = raft.term,
                    "vote granted"
                );
            }
        }
        let leader = self.leader().map(|leader| (self.term(), leader));
        match (std::mem::replace(&mut self.logged.leader, leader), leader) {
            (before, Some((term, id))) if before != leader => {
                self.logged.waiting_since = self.ticks;
                info!(member, leader = id.0, node = self.name_of(id), %term, "leader elected");
            }
            (Some((term, id)), None) => info!(member, leader = id.0, node = self.name_of(id), %term, "leader lost"),
            _ => {}
        }
    }

    /// Logs members that stop or resume responding. Only the leader expects messages from all of them.
    pub(super) fn log_silent_peers(&mut self) {
        let member = self.identity.id;
        let has_waited = self.logged.leader == Some((self.term(), member))
            && self.ticks - self.logged.waiting_since > limits::SILENT_TICKS_MAX;
        for peer in self.membership.members.iter().filter(|peer| peer.id != member) {
            let responds =
                self.last_contact.get(&peer.id).is_some_and(|at| self.ticks - at <= limits::SILENT_TICKS_MAX);
            if responds && self.logged.silent.remove(&peer.id) {
                info!(%member, peer = peer.id.0, node = peer.name, "peer responds again");
            } else if !responds && has_waited && self.logged.silent.insert(peer.id) {
                warn!(%member, peer = peer.id.0, node = peer.name, "peer does not respond");
            }
        }
    }

    /// Logs the change of members that was just applied, unless it is replayed after a restart.
    pub(super) fn log_membership_change(&mut self, change: &Change) {
        let (peer, message) = match change {
            Change::Add(peer) => (peer.id, "member added"),
            Change::Promote(id) => (*id, "member promoted to voter"),
            Change::Update(peer) => (peer.id, "member updated"),
            Change::Remove(id) => (*id, "member removed"),
        };
        if matches!(change, Change::Add(_)) {
            self.logged.waiting_since = self.ticks;
        }
        if self.applied.0 > self.logged.initial_commit {
            let address = self.membership.get(peer).map(|peer| peer.address.as_str());
            info!(member = self.identity.id.0, %peer, node = self.name_of(peer), address, "{message}");
        }
    }

    fn name_of(&self, id: MemberId) -> Option<&str> {
        self.membership.get(id).map(|member| member.name.as_str())
    }
}
