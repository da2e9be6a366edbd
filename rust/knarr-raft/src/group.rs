//! A member of the Raft group. It takes proposals and messages, and returns messages and committed entries. Everything
//! is persisted before it is used.
//!
//! ```text
//! propose -> [Raft: unstable] -> append + sync -> [Raft: stable, committed] -> Committed -> apply
//!                  |                                      ^
//!                  '----> messages to the others -----> answers
//! ```
//!
//! This is the same for any number of members. A single member starts an election at once ([`Group::campaign`]).

mod events;
mod proposals;
mod retention;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Disk, LogIndex, MemberId, Net, Rng, Term, limits};
use raft::eraftpb::{Entry as RaftEntry, EntryType, Message, MessageType, SnapshotMetadata};
use raft::{Config, INVALID_ID, RawNode, StateRole};

use crate::checkpoint::Checkpoint;
use crate::error::{LogError, OpenError};
use crate::identity::{self, Identity};
use crate::log::{Entry, Log, LogContents, LogOptions, StoredHardState, oldest_segment};
use crate::membership::{Change, Membership};
use crate::message::{self, Malformed, acknowledges_past_log_end, rejects_confirmed_entries};
use crate::metadata::Snapshot;
use crate::snapshot::{ReceivedSnapshot, install_snapshot, load_newest, remove_incoming_snapshots};
use crate::storage::{LogTail, build_tail, entry_from_raft, to_raft_metadata};

/// The options for opening a group.
#[derive(Clone, Debug)]
pub struct Options {
    /// The identity for a new directory; later it is read from the directory.
    pub identity: Identity,
    pub log: LogOptions,
    /// Bytes of applied entries to keep in memory for members that lag behind. A single member keeps none.
    pub entry_cache_bytes_max: usize,
    /// The checkpoint that the directory must have reached. None allows a new directory.
    pub checkpoint: Option<Checkpoint>,
}

impl Options {
    #[must_use]
    pub fn single_member() -> Self {
        Self {
            identity: Identity::founder(0, "", ""),
            log: LogOptions::default(),
            entry_cache_bytes_max: limits::ENTRY_CACHE_BYTES_MAX,
            checkpoint: None,
        }
    }
}

/// A committed entry. Raft's own entries and changes of members have empty data; they count as entries too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The entry's position in the log; there are no gaps.
    pub index: LogIndex,
    /// The term of the leader that wrote it.
    pub term: Term,
    /// The proposed payload.
    pub data: Bytes,
}

/// The result of [`Group::process_ready`].
#[derive(Debug, Default)]
pub struct GroupOutput {
    /// A snapshot that replaces the current state: its metadata, its pages and its file size.
    pub restored: Option<(Snapshot, Vec<Bytes>, u64)>,
    /// Entries to apply, after `restored`.
    pub committed: Vec<CommittedEntry>,
    /// Reads that may be answered once everything up to the index is applied.
    pub reads: Vec<(u64, LogIndex)>,
}

/// The state of a group after opening it.
pub struct OpenedGroup {
    /// The group, before an election; [`Group::process_ready`] returns the entries after the snapshot.
    pub group: Group,
    /// The pages of the newest snapshot; None for a new store.
    pub pages: Option<Vec<Bytes>>,
    /// The size of the snapshot file.
    pub snapshot_bytes: u64,
}

/// The leader's view of another member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationProgress {
    /// The last entry that the member has confirmed.
    pub matched: LogIndex,
    /// Ticks since the member's last message; None: never.
    pub silent_ticks: Option<u64>,
}

/// One member's Raft node, with its log and snapshots.
pub struct Group {
    node: RawNode<LogTail>,
    log: Log,
    disk: Arc<dyn Disk>,
    options: Options,
    identity: Identity,
    membership: Membership,
    rng: Box<dyn Rng>,
    /// The term and role for which the election timeout was drawn, and the timeout.
    election_timeout: (u64, StateRole, usize),
    applied: LogIndex,
    applied_term: Term,
    ticks: u64,
    /// The tick of each member's last message.
    last_contact: BTreeMap<MemberId, u64>,
    /// The received snapshot, while Raft processes the message that offers it.
    received: Option<ReceivedSnapshot>,
    /// Committed changes of members that have not been passed to Raft yet.
    changes: Vec<Change>,
    /// The newest durable snapshot.
    newest_snapshot: Option<Snapshot>,
    /// The index of the snapshot that is being written.
    pending_snapshot: Option<LogIndex>,
    /// The members that were sent a snapshot and have not installed it yet, each with the term in which it was sent.
    installing: BTreeMap<MemberId, Term>,
    /// Bytes in the log when the last snapshot began.
    snapshot_at_bytes: u64,
    /// Bytes in the log when it was opened.
    started_bytes: u64,
    /// Maximum bytes of entries that a leader keeps for a silent member.
    absent_bytes_max: usize,
    /// An entry that this member once confirmed but no longer has; see [`Group::lost_entry`].
    lost_entry: Option<LogIndex>,
    held: proposals::HeldProposals,
    logged: events::LoggedState,
}

impl Group {
    /// Opens log and snapshot, and verifies every synced byte.
    ///
    /// Errors: [`OpenError`], with file and offset. An error changes nothing, except that a torn last batch is cleared.
    pub fn open(disk: Arc<dyn Disk>, options: Options, rng: Box<dyn Rng>) -> Result<OpenedGroup, OpenError> {
        // Sync the directory before reading it, because a killed process may have left changes that are not durable.
        disk.sync_dir()?;
        remove_incoming_snapshots(&*disk)?;
        let identity = identity::read(&*disk)?;
        if let Some(checkpoint) = &options.checkpoint {
            checkpoint.check_files(identity.as_ref(), oldest_segment(&*disk)?.is_some())?;
        }
        let identity = match identity {
            Some(identity) => identity,
            None => {
                identity::write(&*disk, &options.identity)?;
                options.identity.clone()
            }
        };
        let loaded = load_newest(&*disk)?;
        let (mut log, LogContents { hard, mut entries }) = Log::open(disk.clone(), options.log)?;
        let (mut snapshot, pages, snapshot_bytes) = match loaded {
            Some(loaded) => (loaded.snapshot, Some(loaded.pages), loaded.bytes),
            None => (Snapshot::default(), None, 0),
        };
        if snapshot.membership.members.is_empty() {
            snapshot.membership = identity.founders.clone();
        }
        if let Some(first) = entries.first().filter(|first| first.index > snapshot.index.0 + 1) {
            return Err(OpenError::Gap { snapshot: snapshot.index, first: LogIndex(first.index) });
        }
        let differs = |entry: &Entry| entry.index == snapshot.index.0 && entry.term != snapshot.term.0;
        if entries.last().map_or(0, |last| last.index) < snapshot.index.0 || entries.iter().any(differs) {
            // Drop the old log. Another member's snapshot replaced our state, but power was lost before the log
            // recorded the replacement.
            log.restart_after_snapshot();
            entries.clear();
        }
        if let Some(checkpoint) = &options.checkpoint {
            checkpoint.check_last_index(entries.last().map_or(snapshot.index, |last| LogIndex(last.index)))?;
        }
        let tail = build_tail(hard, entries, &snapshot)?;
        let started_bytes = tail.bytes as u64;
        let config = Config {
            id: identity.id.0,
            election_tick: limits::ELECTION_TICKS,
            heartbeat_tick: limits::HEARTBEAT_TICKS,
            applied: snapshot.index.0,
            max_size_per_msg: limits::MESSAGE_BYTES_MAX,
            max_inflight_msgs: limits::MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = match RawNode::new(&config, tail, &logger) {
            Ok(node) => node,
            Err(error) => panic!("Raft refuses a configuration that is our own: {error}"),
        };
        let group = Self {
            election_timeout: (u64::MAX, StateRole::Follower, 0),
            snapshot_at_bytes: 0,
            node,
            log,
            disk,
            options,
            identity,
            membership: snapshot.membership.clone(),
            rng,
            applied: snapshot.index,
            applied_term: snapshot.term,
            ticks: 0,
            last_contact: BTreeMap::new(),
            received: None,
            changes: Vec::new(),
            newest_snapshot: pages.is_some().then_some(snapshot),
            pending_snapshot: None,
            installing: BTreeMap::new(),
            started_bytes,
            absent_bytes_max: 0,
            lost_entry: None,
            held: proposals::HeldProposals::default(),
            logged: events::LoggedState::new(hard),
        };
        Ok(OpenedGroup { group, pages, snapshot_bytes })
    }

    /// Starts an election. A single member does this immediately; [`Group::process_ready`] then carries it out.
    pub fn campaign(&mut self) {
        // Only voters campaign. The Raft library would let a learner do so, and panic if it won.
        if self.node.raft.promotable() {
            let _ = self.node.campaign(); // refused if this member already leads
        }
    }

    /// Advances the time by one tick of [`limits::TICK_MS`].
    pub fn tick(&mut self) {
        self.ticks += 1;
        self.held.are_due = true;
        self.randomize_election_timeout();
        self.node.tick();
        self.log_silent_peers();
    }

    /// Redraws the election timeout from the seeded generator. Raft's own choice cannot be replayed.
    fn randomize_election_timeout(&mut self) {
        let raft = &mut self.node.raft;
        if (raft.term, raft.state, raft.randomized_election_timeout()) != self.election_timeout {
            let timeout = limits::ELECTION_TICKS + self.rng.below(limits::ELECTION_TICKS as u64) as usize;
            raft.set_randomized_election_timeout(timeout);
            self.election_timeout = (raft.term, raft.state, timeout);
        }
    }

    /// Starts a new incarnation of this member and returns its number, greater than `after` and all earlier ones.
    pub fn begin_incarnation(&mut self, after: u64) -> Result<u64, LogError> {
        self.log.begin_incarnation(self.hard_state(), after)?;
        Ok(self.log.incarnation)
    }

    fn hard_state(&self) -> StoredHardState {
        let hard = &self.node.store().hard;
        StoredHardState { term: hard.term, vote: hard.vote, commit: hard.commit }
    }

    /// This member's id and the group's initial membership.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The membership as of the last applied entry.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether this member leads and has applied all entries of earlier terms.
    #[must_use]
    pub fn is_established_leader(&self) -> bool {
        self.is_leader() && self.applied_term == self.term()
    }

    /// The leader, as far as this member knows.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        Some(MemberId(self.node.raft.leader_id)).filter(|leader| leader.0 != INVALID_ID)
    }

    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.node.raft.term)
    }

    /// The index of the last entry that [`Group::process_ready`] returned.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The last entry of this member's log.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.last_index())
    }

    /// The state of another member; None if it does not exist. Only the leader knows which entries other members have.
    #[must_use]
    pub fn progress(&self, id: MemberId) -> Option<ReplicationProgress> {
        let silent_ticks = self.last_contact.get(&id).map(|at| self.ticks - at);
        let matched = LogIndex(self.node.raft.prs().get(id.0)?.matched);
        Some(ReplicationProgress { matched, silent_ticks })
    }

    /// Proposes a change of members. Returns false if there is no leader. Raft may drop the proposal if another change
    /// is in progress. A leader that is asked to remove itself hands over leadership instead. So check
    /// [`Group::membership`] later, and try again.
    #[must_use]
    pub fn propose_change(&mut self, change: &Change) -> bool {
        if self.is_leader() && *change == Change::Remove(self.identity.id) {
            return self.transfer_leadership();
        }
        self.node.propose_conf_change(Vec::new(), change.to_raft()).is_ok()
    }

    /// Requests the read index: the entry that this member must have applied before it answers a read that begins now.
    /// [`GroupOutput::reads`] returns the result with `context`. The request may be lost: then repeat it.
    pub fn request_read_index(&mut self, context: u64) {
        // A leader distinguishes requests only by these bytes, so they must differ between members and incarnations.
        let unique = [self.identity.id.0, self.log.incarnation, context];
        self.node.read_index(unique.map(u64::to_le_bytes).concat());
    }

    /// Extracts the context from a ReadIndex response. Returns None if another incarnation sent the request.
    fn parse_read_context(&self, unique: &[u8]) -> Option<u64> {
        let (ours, context) = unique.split_last_chunk::<8>()?;
        let is_ours = ours == [self.identity.id.0, self.log.incarnation].map(u64::to_le_bytes).concat();
        is_ours.then_some(u64::from_le_bytes(*context))
    }

    /// Processes a message of another member. Errors: the message is invalid; then nothing has changed.
    pub fn step(&mut self, message: Bytes) -> Result<(), Malformed> {
        let (message, snapshot) = message::decode(message)?;
        if snapshot.is_some() {
            return Err(Malformed); // snapshots come with a file, through `receive_snapshot`
        }
        self.handle_message(message);
        Ok(())
    }

    /// Processes the message that offers a snapshot, together with the snapshot.
    ///
    /// Errors: the message refers to another snapshot; nothing has changed.
    pub fn receive_snapshot(&mut self, message: Bytes, received: ReceivedSnapshot) -> Result<(), Malformed> {
        let (mut message, snapshot) = message::decode(message)?;
        let snapshot = snapshot.filter(|snapshot| *snapshot == received.loaded.snapshot).ok_or(Malformed)?;
        message.mut_snapshot().set_metadata(to_raft_metadata(&snapshot));
        self.handle_message(message);
        // Keep the file only if Raft accepted it. Raft may not need it, or be busy with an earlier snapshot.
        if self.node.snap().is_some_and(|taken| taken.get_metadata().index == snapshot.index.0) {
            self.received = Some(received);
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message) {
        let from = MemberId(message.from);
        if message.to != self.identity.id.0
            || self.membership.was_removed(from)
            || acknowledges_past_log_end(&message, self.last_index())
            || self.progress(from).is_some_and(|progress| rejects_confirmed_entries(&message, progress.matched))
        {
            return;
        }
        self.lost_entry = self.lost_entry.or_else(|| self.detect_lost_entry(&message));
        if self.lost_entry.is_some() {
            return;
        }
        self.last_contact.insert(from, self.ticks);
        let removes_me = |entry: &RaftEntry| {
            entry.entry_type == EntryType::EntryConfChange
                && Change::decode(&entry.data) == Ok(Change::Remove(self.identity.id))
        };
        if self.is_leader() && message.msg_type == MessageType::MsgPropose {
            if message.entries.iter().any(removes_me) {
                self.transfer_leadership();
            } else {
                self.receive_proposal(message);
            }
            return;
        }
        let is_empty_append = message.msg_type == MessageType::MsgAppend && message.entries.is_empty();
        let committed = self.node.raft.raft_log.committed;
        let queued = self.node.raft.msgs.len();
        // A message that Raft refuses is outdated or from an unknown sender, so ignore it.
        let _ = self.node.step(message);
        // Do not answer an append that only raises the commit index. A resent append raises nothing, so it is answered.
        if is_empty_append && self.node.raft.raft_log.committed > committed {
            self.node.raft.msgs.truncate(queued);
        }
    }

    /// Returns an entry that this member has lost, if the message proves a loss. One proof is a heartbeat that commits
    /// past the log's end, because heartbeats commit only entries that this member has confirmed. The other proof is a
    /// message from a leader while this member lists itself as the only voter. A sole voter commits every change
    /// itself, so this member must have lost the change that added another voter.
    fn detect_lost_entry(&self, message: &Message) -> Option<LogIndex> {
        let is_heartbeat = message.msg_type == MessageType::MsgHeartbeat;
        if is_heartbeat && message.commit > self.last_index().0 {
            return Some(LogIndex(message.commit));
        }
        let is_from_leader = is_heartbeat || message.msg_type == MessageType::MsgAppend;
        (is_from_leader && self.membership.voter_ids() == [self.identity.id]).then(|| LogIndex(self.last_index().0 + 1))
    }

    /// An entry that this member once confirmed but no longer has, because its files were rolled back. Such a member
    /// has also lost its votes, so it stops taking part in the group.
    #[must_use]
    pub fn lost_entry(&self) -> Option<LogIndex> {
        self.lost_entry
    }

    /// Forgets a disconnected leader, so that this member can vote at once. If the leader is still alive, its next
    /// heartbeat undoes this.
    pub fn clear_leader(&mut self) {
        if !self.is_leader() {
            self.node.raft.leader_id = INVALID_ID;
        }
    }

    pub fn report_unreachable(&mut self, id: MemberId) {
        self.node.report_unreachable(id.0);
    }

    /// Hands over leadership to the voter with the longest log. Proposals are refused meanwhile. Returns false if this
    /// member does not lead, or if no other member responds.
    pub fn transfer_leadership(&mut self) -> bool {
        let me = self.identity.id;
        let recent_contact =
            |id: &MemberId| self.progress(*id)?.silent_ticks.filter(|ticks| *ticks <= limits::SILENT_TICKS_MAX);
        let others = self.membership.voter_ids().into_iter().filter(|id| *id != me && recent_contact(id).is_some());
        let best = others.max_by_key(|id| self.progress(*id).map(|progress| progress.matched));
        let Some(best) = best.filter(|_| self.is_leader()) else { return false };
        self.node.transfer_leader(best.0);
        true
    }

    /// Does everything that Raft has ready: sends messages, writes and syncs proposals in one batch, and returns what
    /// is committed.
    ///
    /// Errors: the disk failed. Stop using this member and end the process. A restart restores the state from the log.
    pub fn process_ready(&mut self, net: &mut dyn Net) -> Result<GroupOutput, LogError> {
        let mut done = GroupOutput::default();
        self.append_due_proposals();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            self.persist_membership_commit(ready.committed_entries())?;
            // Send a leader's messages before the write. A follower's messages confirm the write, so they go later.
            self.send_messages(ready.take_messages(), net)?;
            if !ready.snapshot().is_empty() {
                self.restore_snapshot(ready.snapshot().get_metadata().clone(), &mut done)?;
            }
            for read in ready.take_read_states() {
                done.reads
                    .extend(self.parse_read_context(&read.request_ctx).map(|context| (context, LogIndex(read.index))));
            }
            self.collect_committed(ready.take_committed_entries(), &mut done.committed);
            let entries = ready.take_entries();
            if let Some(hard) = ready.hs() {
                self.node.mut_store().hard = hard.clone();
            }
            if ready.must_sync() || !entries.is_empty() {
                let records: Vec<Entry> = entries.iter().map(entry_from_raft).collect();
                self.log.append(self.hard_state(), &records)?;
            }
            self.node.mut_store().append(entries);
            self.send_messages(ready.take_persisted_messages(), net)?;
            let mut light = self.node.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.node.mut_store().hard.commit = commit;
            }
            self.persist_membership_commit(light.committed_entries())?;
            self.send_messages(light.take_messages(), net)?;
            self.collect_committed(light.take_committed_entries(), &mut done.committed);
            self.node.advance_apply();
            self.apply_membership_changes();
        }
        self.randomize_election_timeout();
        self.trim_entry_cache();
        self.log_election();
        Ok(done)
    }

    /// Persists the commit index of a membership change before others learn of the commit. Otherwise, after a restart,
    /// this member could wait forever for the vote of a removed member, because removed members stop at once.
    fn persist_membership_commit(&mut self, committed: &[RaftEntry]) -> Result<(), LogError> {
        let change = committed.iter().rfind(|entry| entry.entry_type != EntryType::EntryNormal);
        match change.filter(|change| change.index > self.log.hard.commit) {
            Some(change) => Ok(self.log.append(StoredHardState { commit: change.index, ..self.hard_state() }, &[])?),
            None => Ok(()),
        }
    }

    fn send_messages(&mut self, messages: Vec<Message>, net: &mut dyn Net) -> Result<(), LogError> {
        if messages.is_empty() {
            return Ok(());
        }
        for message in messages {
            match message.msg_type {
                MessageType::MsgSnapshot => self.send_snapshot(message, net)?,
                _ => net.send(MemberId(message.to), message::encode(message, None)),
            }
        }
        net.flush();
        Ok(())
    }

    /// Adopts a snapshot that Raft has accepted. Power may be lost after any step: see [`Group::open`].
    fn restore_snapshot(&mut self, snapshot: SnapshotMetadata, done: &mut GroupOutput) -> Result<(), LogError> {
        let Some(received) = self.received.take().filter(|received| received.loaded.snapshot.index.0 == snapshot.index)
        else {
            panic!("Raft restores a snapshot that nobody received");
        };
        let loaded = install_snapshot(&*self.disk, received)?;
        self.log.restart_after_snapshot();
        self.node.mut_store().reset_to_snapshot(snapshot);
        self.applied = loaded.snapshot.index;
        self.applied_term = loaded.snapshot.term;
        self.membership = loaded.snapshot.membership.clone();
        self.newest_snapshot = Some(loaded.snapshot.clone());
        done.committed.clear();
        done.restored = Some((loaded.snapshot, loaded.pages, loaded.bytes));
        Ok(())
    }

    fn collect_committed(&mut self, entries: Vec<RaftEntry>, committed: &mut Vec<CommittedEntry>) {
        for entry in entries {
            assert_eq!(entry.index, self.applied.0 + 1, "committed entries come in order");
            self.applied = LogIndex(entry.index);
            self.applied_term = Term(entry.term);
            let data = if entry.entry_type == EntryType::EntryNormal {
                entry.data
            } else {
                // Skip a membership change that is no longer valid. Every member makes the same decision.
                let change = Change::decode(&entry.data).ok();
                if let Some(change) = change.filter(|change| self.membership.apply(change)) {
                    self.log_membership_change(&change);
                    self.changes.push(change);
                }
                Bytes::new()
            };
            committed.push(CommittedEntry { index: self.applied, term: self.applied_term, data });
        }
    }

    /// Passes the committed membership changes to Raft, once Raft has no pending work. A leader that is removed steps
    /// down, because Raft would otherwise panic.
    fn apply_membership_changes(&mut self) {
        for change in std::mem::take(&mut self.changes) {
            match self.node.apply_conf_change(&change.to_raft()) {
                Ok(conf) => self.node.mut_store().conf = conf,
                Err(error) => panic!("Raft refuses a change of members that makes sense: {error}"),
            }
            if let Change::Remove(id) = change {
                self.last_contact.remove(&id);
                if id == self.identity.id && self.is_leader() {
                    self.node.raft.become_follower(self.node.raft.term, INVALID_ID);
                }
            }
        }
    }

    /// All unapplied entries, committed or not. Used to recover a group that has permanently lost its majority.
    #[must_use]
    pub fn unapplied_entries(&self) -> Vec<CommittedEntry> {
        let data = |entry: &RaftEntry| match entry.entry_type {
            EntryType::EntryNormal => entry.data.clone(),
            _ => Bytes::new(),
        };
        let after = self.node.store().entries.iter().filter(|entry| entry.index > self.applied.0);
        after
            .map(|entry| CommittedEntry { index: LogIndex(entry.index), term: Term(entry.term), data: data(entry) })
            .collect()
    }
}
