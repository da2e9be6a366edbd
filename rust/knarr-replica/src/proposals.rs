//! Proposals whose outcome is not known yet. They are sent to the current leader.
//!
//! A proposal keeps its id when it is sent again, and the state machine applies each id only once. So when the leader
//! is lost, all waiting proposals are simply sent again.

use std::collections::VecDeque;

use knarr_base::limits::{ENTRY_BYTES_MAX, REQUEST_TIMEOUT_TICKS, RETRY_TICKS};
use knarr_base::{MemberId, Term};
use knarr_raft::Group;
use knarr_store::{CommandBatch, ProposalId, StoreError};

struct PendingProposal<R> {
    /// The encoded command, for resending. A single member never resends, and leaves it empty.
    command: Vec<u8>,
    /// The bytes that count against the queue's limit; None for the member's own commands.
    bytes: Option<usize>,
    /// The waiting caller; None for compactions and lease expiries.
    reply: Option<R>,
    since: u64,
    /// Whether a leader may have received it.
    sent: bool,
}

/// What has ended since the last [`ProposalTracker::take_completions`]: the callers that timed out, and the count and
/// size of the completed commands.
pub(crate) struct Completions<R> {
    pub answers: Vec<(R, StoreError)>,
    pub count: usize,
    pub bytes: usize,
}

pub(crate) struct ProposalTracker<R> {
    member: MemberId,
    incarnation: u64,
    /// The last assigned sequence number.
    sequence: u64,
    /// One slot per sequence number, in order, up to `sequence`. Completed proposals are None.
    waiting: VecDeque<Option<PendingProposal<R>>>,
    /// The entry that is being filled.
    batch: Option<CommandBatch>,
    /// The term and leader to which the pending proposals were sent.
    leader: Option<(Term, MemberId)>,
    /// The tick of the last progress: the pending proposals were sent, or the oldest of them was applied.
    progressed_at: u64,
    /// The number of log entries proposed so far.
    pub entries: u64,
    /// The number and size of the commands completed since the last [`ProposalTracker::take_completions`].
    count: usize,
    bytes: usize,
}

impl<R> ProposalTracker<R> {
    pub fn new(member: MemberId, incarnation: u64) -> Self {
        Self {
            member,
            incarnation,
            sequence: 0,
            waiting: VecDeque::new(),
            batch: None,
            leader: None,
            progressed_at: 0,
            entries: 0,
            count: 0,
            bytes: 0,
        }
    }

    /// Whether a batch comes from this incarnation of this member.
    pub fn is_own_incarnation(&self, member: MemberId, incarnation: u64) -> bool {
        (member, incarnation) == (self.member, self.incarnation)
    }

    /// The id of a proposal of this incarnation.
    pub fn id(&self, sequence: u64) -> ProposalId {
        ProposalId { member: self.member, incarnation: self.incarnation, sequence }
    }

    /// The sequence numbers from the oldest pending proposal to the newest.
    pub fn pending_sequences(&self) -> impl Iterator<Item = u64> + use<R> {
        self.first_sequence()..=self.sequence
    }

    fn first_sequence(&self) -> u64 {
        self.sequence + 1 - self.waiting.len() as u64
    }

    fn push_to_batch(&mut self, group: &mut Group, sequence: u64, command: &[u8]) -> bool {
        let floor = self.first_sequence();
        let open = self.batch.get_or_insert_with(|| CommandBatch::new(self.member, self.incarnation, floor));
        open.push(sequence, command);
        open.len() < ENTRY_BYTES_MAX || self.flush(group)
    }

    /// Proposes the collected commands as one log entry. Returns false if there is no leader.
    pub fn flush(&mut self, group: &mut Group) -> bool {
        self.flush_with(group, Group::propose)
    }

    /// Like [`ProposalTracker::flush`], but passes the entry to `propose`, a method of the group.
    pub fn flush_with(&mut self, group: &mut Group, propose: fn(&mut Group, Vec<u8>) -> bool) -> bool {
        let Some(batch) = self.batch.take() else { return true };
        self.entries += 1;
        let accepted = propose(group, batch.into_data());
        if !accepted {
            self.leader = None; // everything is proposed again once there is a leader
        }
        accepted
    }

    /// Adds a command to the log entry that is being filled. [`ProposalTracker::flush`] proposes that entry even if it
    /// is not full yet.
    pub fn submit(&mut self, group: &mut Group, now: u64, command: Vec<u8>, reply: Option<R>) {
        let bytes = Some(command.len());
        self.enqueue(group, now, command, bytes, reply);
    }

    /// Adds an internal command, which has no caller and does not count against the queue's limit.
    pub fn submit_internal(&mut self, group: &mut Group, now: u64, command: Vec<u8>) {
        self.enqueue(group, now, command, None, None);
    }

    fn enqueue(&mut self, group: &mut Group, now: u64, command: Vec<u8>, bytes: Option<usize>, reply: Option<R>) {
        self.sequence += 1;
        let sequence = self.sequence;
        let alone = group.membership().is_only_member(self.member);
        if self.waiting.is_empty() {
            self.leader = leader_of(group);
            self.progressed_at = now;
        }
        let known = self.leader.is_some() && self.leader == leader_of(group);
        self.waiting.push_back(Some(PendingProposal { command: Vec::new(), bytes, reply, since: now, sent: known }));
        if known {
            self.push_to_batch(group, sequence, &command);
        }
        if !(alone && known)
            && let Some(Some(waiting)) = self.waiting.back_mut()
        {
            waiting.command = command;
        }
    }

    /// Resends the pending proposals after a change of leader, or after [`RETRY_TICKS`] without progress.
    pub fn resend(&mut self, group: &mut Group, now: u64) {
        let leader = leader_of(group);
        let lost = !group.is_leader() && now - self.progressed_at >= RETRY_TICKS;
        if self.waiting.is_empty() || leader.is_none() || leader == self.leader && !lost {
            return;
        }
        self.batch = None;
        self.leader = leader;
        self.progressed_at = now;
        let mut waiting = std::mem::take(&mut self.waiting);
        // `push_to_batch` reads the queue's length, so the queue is put back before anything is proposed.
        let first = self.sequence + 1 - waiting.len() as u64;
        let commands: Vec<(u64, Vec<u8>)> = waiting
            .iter_mut()
            .enumerate()
            .filter_map(|(at, waiting)| {
                let waiting = waiting.as_mut().filter(|waiting| !waiting.command.is_empty())?;
                waiting.sent = true;
                Some((first + at as u64, std::mem::take(&mut waiting.command)))
            })
            .collect();
        self.waiting = waiting;
        for (sequence, command) in commands {
            if self.leader.is_some() {
                self.push_to_batch(group, sequence, &command);
            }
            if let Some(Some(waiting)) = self.waiting.get_mut((sequence - first) as usize) {
                waiting.command = command;
            }
        }
        self.flush(group);
    }

    /// Marks a proposal as applied. Returns its caller, if it has one.
    pub fn complete(&mut self, now: u64, sequence: u64) -> Option<R> {
        let at = usize::try_from(sequence.checked_sub(self.first_sequence())?).ok()?;
        if at == 0 {
            self.progressed_at = now;
        }
        let waiting = self.waiting.get_mut(at)?.take()?;
        self.record_completion(waiting.bytes);
        waiting.reply
    }

    fn record_completion(&mut self, bytes: Option<usize>) {
        self.count += usize::from(bytes.is_some());
        self.bytes += bytes.unwrap_or(0);
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
        }
    }

    /// Fails the proposals that timed out. Also returns the count and size of commands completed since the last call.
    pub fn take_completions(&mut self, now: u64) -> Completions<R> {
        let mut answers = Vec::new();
        while let Some(Some(oldest)) = self.waiting.front()
            && now - oldest.since >= REQUEST_TIMEOUT_TICKS
            && let Some(Some(given_up)) = self.waiting.pop_front()
        {
            let error = if given_up.sent { StoreError::OutcomeUnknown } else { StoreError::NoLeader };
            answers.extend(given_up.reply.map(|reply| (reply, error)));
            self.record_completion(given_up.bytes);
        }
        Completions { answers, count: std::mem::take(&mut self.count), bytes: std::mem::take(&mut self.bytes) }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

fn leader_of(group: &Group) -> Option<(Term, MemberId)> {
    group.leader().map(|leader| (group.term(), leader))
}
