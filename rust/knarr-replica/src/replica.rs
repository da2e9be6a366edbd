//! [`Replica`]: how a member reacts to commands, messages and time.
//!
//! ```text
//! submit ---> proposals --\                          /--> Machine --> answers
//! read -----> reads ------- Group (Raft, the log) --<
//! messages, ticks --------/                          \--> messages to the others
//! ```
//!
//! Its driver calls [`Replica::process_ready`] after each batch of inputs, and carries out the [`ReplicaOutput`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::limits::{
    ENTRY_BYTES_MAX, PROMOTION_LAG_MAX, SILENT_TICKS_MAX, SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_LOG_RATIO, STAGGER_TICKS,
    SYNC_BYTES_MAX,
};
use knarr_base::{Disk, DiskError, LogIndex, MemberId, Net, Rng};
use knarr_raft::{Change, Group, LogError, Malformed, Member, Membership, ReceivedSnapshot, Snapshot, SnapshotWriter};
use knarr_store::{
    Command, CommandOutcome, JobRunner, Machine, SnapshotPin, Standing, StoreError, encode_command, run_sequentially,
};
use tracing::info;

use crate::LEVEL;
use crate::proposals::ProposalTracker;
use crate::reads::ReadIndexQueue;

/// The percentage by which each member lowers the log size that triggers a snapshot. The resulting intervals
/// (100, 89, 79, ...) have no common divisor, so the members' snapshots rarely coincide.
const SNAPSHOT_EARLY_PERCENTS: [u64; 5] = [0, 11, 21, 27, 33];

/// The options for opening a member.
#[derive(Clone, Debug)]
pub struct Options {
    pub raft: knarr_raft::Options,
    /// The minimum growth of the log between snapshots, in bytes.
    pub snapshot_log_bytes_min: u64,
    /// The highest feature level that this build supports.
    pub level: u32,
    /// Runs the jobs that unpack a snapshot's pages.
    pub run_jobs: JobRunner,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            raft: knarr_raft::Options::single_member(),
            snapshot_log_bytes_min: SNAPSHOT_LOG_BYTES_MIN,
            level: LEVEL,
            run_jobs: run_sequentially,
        }
    }
}

/// Why a member cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The files are damaged, or there was a disk error.
    #[error(transparent)]
    Log(#[from] knarr_raft::OpenError),
    /// The checksums are right, but the contents are invalid.
    #[error("{0}: was it written by a newer version?")]
    Malformed(knarr_store::Malformed),
    /// The members have agreed on a feature level that this build does not support.
    #[error("the data is of feature level {level}, this version supports up to {known}: start the newer version again")]
    Newer { level: u32, known: u32 },
}

/// The member must stop; opening it again restores it from its log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    /// The disk failed.
    #[error(transparent)]
    Disk(LogError),
    /// An entry or a snapshot is invalid.
    #[error("the log is inconsistent: {0}")]
    Malformed(knarr_store::Malformed),
    /// The other members have agreed on a level that this build does not support.
    #[error("{}", OpenError::Newer { level: *.level, known: *.known })]
    Newer { level: u32, known: u32 },
}

/// The results of [`Replica::process_ready`] for its driver.
pub struct ReplicaOutput<R> {
    /// Callers and their results. A successful read yields [`CommandOutcome::Done`].
    pub answers: Vec<(R, Result<CommandOutcome, StoreError>)>,
    /// How many commands completed, and their total size in bytes. They no longer count against the queue's limit.
    pub completed: (usize, usize),
    /// Whether entries were applied.
    pub applied: bool,
    /// Whether a snapshot replaced the state, and the sinks missed changes that are not in the snapshot's history. The
    /// sinks must then start over.
    pub gap: bool,
}

/// The state of one member, as the local member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub member: Member,
    pub leads: bool,
    /// Whether the member has been heard from recently. Followers know this only of the leader.
    pub is_active: bool,
    /// How many entries the member lags behind. None unless the local member is the leader.
    pub lag: Option<u64>,
    /// The highest feature level that it supports; None while it is not connected.
    pub level: Option<u32>,
}

/// The highest feature level that all of these members support. None while any member is disconnected, because that
/// member may come back with an older release.
#[must_use]
pub fn supported_level(members: &[MemberStatus]) -> Option<u32> {
    members.iter().map(|member| member.level).min().flatten()
}

/// The progress of catching up after a start or a long time without a leader. A member does not serve until it has
/// caught up, so that clients use another member instead of waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUpState {
    Due,
    Requested,
    Done,
}

/// One member of a replicated store. `R` is a caller that waits for a result.
pub struct Replica<R> {
    group: Group,
    machine: Arc<Machine>,
    options: Options,
    proposals: ProposalTracker<R>,
    /// Pending reads. A read without a caller is internal, and completes when this member has caught up.
    reads: ReadIndexQueue<Option<R>>,
    catching_up: CatchUpState,
    /// The last tick with a known leader.
    leader_seen_at: u64,
    ticks: u64,
    /// When this member starts an election, after the leader has closed its connection.
    campaign_at: Option<u64>,
    /// The feature levels that the connected members have reported.
    levels: BTreeMap<MemberId, u32>,
    /// Whether a snapshot is being written.
    writing: bool,
    /// The size of the last snapshot.
    snapshot_bytes: u64,
    /// Bytes proposed since the last call of `process_ready`.
    unsynced: usize,
}

/// Restores the state from a snapshot's pages. Fails if they are invalid or do not end at `index`.
pub(crate) fn restore_machine(
    pages: &[Bytes],
    index: LogIndex,
    run_jobs: JobRunner,
) -> Result<Machine, knarr_store::Malformed> {
    let machine = Machine::restore(pages, run_jobs)?;
    if machine.applied() == index { Ok(machine) } else { Err(knarr_store::Malformed("snapshot: index")) }
}

/// Writes the pinned state as a snapshot file. Returns its size in bytes.
pub fn write_snapshot(disk: &dyn Disk, state: &Machine, head: &Snapshot, pin: &SnapshotPin) -> Result<u64, DiskError> {
    let mut writer = SnapshotWriter::new(disk, head)?;
    state.write_pages(pin, |page| writer.write_page(&page))?;
    writer.finish()
}

impl<R> Replica<R> {
    /// Opens a member's directory and reads its log. If the member is the only voter, it is the leader on return.
    ///
    /// Errors: [`OpenError`]; nothing has been changed then, except that a torn batch at the end of the log is cleared.
    pub fn open(disk: Arc<dyn Disk>, options: Options, rng: Box<dyn Rng>) -> Result<Self, OpenError> {
        let mut started = Group::open(disk, options.raft.clone(), rng)?;
        let machine = match started.pages.take() {
            Some(pages) => {
                restore_machine(&pages, started.group.applied(), options.run_jobs).map_err(OpenError::Malformed)?
            }
            None => Machine::new(),
        };
        let known = options.level;
        if machine.level() > known {
            return Err(OpenError::Newer { level: machine.level(), known });
        }
        let member = started.group.identity().id;
        let mut replica = Self {
            group: started.group,
            machine: Arc::new(machine),
            options,
            proposals: ProposalTracker::new(member, 0),
            reads: ReadIndexQueue::new(),
            catching_up: CatchUpState::Due,
            leader_seen_at: 0,
            ticks: 0,
            campaign_at: None,
            levels: BTreeMap::new(),
            writing: false,
            snapshot_bytes: started.snapshot_bytes,
            unsynced: 0,
        };
        let opened = |fatal| match fatal {
            FatalError::Disk(error) => OpenError::Log(error.0.into()),
            FatalError::Malformed(error) => OpenError::Malformed(error),
            FatalError::Newer { level, known } => OpenError::Newer { level, known },
        };
        // First apply what is known to be committed, because it determines who may vote.
        replica.run_round(&mut knarr_base::net::NullNet).map_err(opened)?;
        if replica.group.membership().voter_ids() == [member] {
            replica.group.campaign();
            replica.run_round(&mut knarr_base::net::NullNet).map_err(opened)?;
        }
        let known = replica.machine.incarnation(member);
        let incarnation = replica.group.begin_incarnation(known).map_err(|error| OpenError::Log(error.0.into()))?;
        replica.proposals = ProposalTracker::new(member, incarnation);
        Ok(replica)
    }

    /// Persists the commit index before a shutdown, so that the next start need not learn it from the others.
    pub fn close(&mut self) -> Result<(), FatalError> {
        self.group.begin_incarnation(0).map(|_| ()).map_err(FatalError::Disk)
    }

    /// The state, for readers in other threads.
    #[must_use]
    pub fn machine(&self) -> &Arc<Machine> {
        &self.machine
    }

    /// The underlying Raft member.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The membership as of the last applied entry.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.group.membership()
    }

    /// How many log entries with commands this incarnation has proposed.
    #[must_use]
    pub fn proposed_entry_count(&self) -> u64 {
        self.proposals.entries
    }

    /// Queues an encoded command. Returns true if the batch is full, so that [`Replica::process_ready`] should be
    /// called before adding more.
    #[must_use]
    pub fn submit(&mut self, command: Vec<u8>, reply: Option<R>) -> bool {
        self.unsynced += command.len();
        self.proposals.submit(&mut self.group, self.ticks, command, reply);
        self.unsynced >= SYNC_BYTES_MAX.max(ENTRY_BYTES_MAX)
    }

    /// Proposes the commands that were queued since the last [`Replica::process_ready`], and marks them as deferrable.
    /// The leader may hold them until its next tick.
    pub fn flush_deferrable(&mut self) {
        self.proposals.flush_with(&mut self.group, Group::propose_deferrable);
    }

    /// Queues a linearizable read. The read completes once this member has applied all previously acknowledged writes.
    pub fn read(&mut self, reply: R) {
        self.reads.add(self.ticks, Some(reply));
    }

    /// Processes a message of another member.
    pub fn step(&mut self, message: Bytes) -> Result<(), Malformed> {
        self.group.step(message)
    }

    /// Processes the message that offers a snapshot, together with the received snapshot.
    pub fn receive_snapshot(&mut self, message: Bytes, received: ReceivedSnapshot) -> Result<(), Malformed> {
        self.group.receive_snapshot(message, received)
    }

    /// Records the highest feature level that a member supports.
    pub fn record_level(&mut self, member: MemberId, level: u32) {
        self.levels.insert(member, level);
    }

    /// Handles a closed connection. If it was the connection to the leader, schedules an early election. Each voter
    /// waits for a different time, to avoid split votes.
    pub fn report_disconnect(&mut self, member: MemberId) {
        self.levels.remove(&member);
        if self.group.leader() != Some(member) || self.group.is_leader() {
            return;
        }
        self.group.clear_leader();
        self.schedule_campaign(1 + self.campaign_rank(member) * STAGGER_TICKS);
    }

    /// This member's position among the voters other than `lost`, which determines when it starts an election.
    fn campaign_rank(&self, lost: MemberId) -> u64 {
        let me = self.group.identity().id;
        let before = self.membership().members.iter().filter(|member| member.voter && member.id != lost);
        before.take_while(|member| member.id < me).count() as u64
    }

    fn schedule_campaign(&mut self, ticks: u64) {
        let votes = self.membership().get(self.group.identity().id).is_some_and(|me| me.voter);
        self.campaign_at = votes.then_some(self.ticks + ticks);
    }

    pub fn report_unreachable(&mut self, member: MemberId) {
        self.group.report_unreachable(member);
    }

    /// Reports whether a snapshot file reached a member.
    pub fn report_snapshot(&mut self, member: MemberId, delivered: bool) {
        self.group.report_snapshot(member, delivered);
    }

    /// Proposes a change of members; [`Replica::membership`] shows whether it has happened. False: there is no leader.
    #[must_use]
    pub fn propose_change(&mut self, change: &Change) -> bool {
        self.group.propose_change(change)
    }

    /// Hands over leadership to the voter with the longest log. Returns false if this member does not lead, or if no
    /// other member responds.
    pub fn transfer_leadership(&mut self) -> bool {
        self.group.transfer_leadership()
    }

    /// Advances the time by `passed` ticks. That is more than one if the process was paused or waited for a slow disk.
    /// Callers' timeouts advance by all these ticks. Raft advances by only one tick, because this member could not
    /// receive messages meanwhile. A single idle member needs no ticks.
    pub fn tick(&mut self, passed: u64) {
        self.ticks += passed;
        self.group.tick();
        if self.group.leader().is_some() {
            self.leader_seen_at = self.ticks;
        } else if self.ticks - self.leader_seen_at > SILENT_TICKS_MAX && self.catching_up == CatchUpState::Done {
            self.catching_up = CatchUpState::Due;
        }
        if self.group.leader().is_some() {
            self.campaign_at = None;
        } else if self.campaign_at.is_some_and(|at| at <= self.ticks) {
            self.group.campaign();
            self.schedule_campaign(STAGGER_TICKS * self.membership().members.len() as u64);
        }
        if self.group.is_established_leader() {
            self.promote_learner();
        }
    }

    /// Promotes a learner to voter once it has caught up.
    fn promote_learner(&mut self) {
        // A learner without any entry has not caught up, however short the log: it may need a large snapshot.
        let last = self.group.last_index().0;
        let caught_up = |lag: u64| lag <= PROMOTION_LAG_MAX && lag < last;
        let near = |other: &MemberStatus| {
            other.is_active && other.lag.is_some_and(caught_up) && !self.group.is_installing_snapshot(other.member.id)
        };
        let learner = self.members().into_iter().find(|other| !other.member.voter && near(other));
        if let Some(learner) = learner {
            // Raft drops the proposal while another change is in progress; the next tick retries it.
            let _ = self.group.propose_change(&Change::Promote(learner.member.id));
        }
    }

    /// The command that gives a new store its first feature level. The level rises further only on request (see
    /// `finish_upgrade`), because older releases cannot open the data afterwards.
    fn first_level_command(&self) -> Option<Command> {
        if self.machine.level() > 0 {
            return None;
        }
        supported_level(&self.members()).filter(|level| *level > 0).map(|level| Command::Level { level })
    }

    /// Does all pending work: sends, writes, syncs, applies.
    ///
    /// Errors: [`FatalError`]: this member must not be used any more.
    pub fn process_ready(&mut self, net: &mut dyn Net) -> Result<ReplicaOutput<R>, FatalError> {
        let mut output = self.run_round(net)?;
        // Set the feature level here and not in `tick`, because an idle single member gets no ticks.
        if self.group.is_established_leader()
            && self.proposals.is_empty()
            && let Some(raise) = self.first_level_command()
            && let Ok(command) = encode_command(&raise)
        {
            self.proposals.submit_internal(&mut self.group, self.ticks, command);
            let raised = self.run_round(net)?;
            output.answers.extend(raised.answers);
            output.applied |= raised.applied;
            output.gap |= raised.gap;
        }
        let completed = self.proposals.take_completions(self.ticks);
        output.answers.extend(completed.answers.into_iter().map(|(reply, error)| (reply, Err(error))));
        output.completed = (completed.count, completed.bytes);
        Ok(output)
    }

    fn run_round(&mut self, net: &mut dyn Net) -> Result<ReplicaOutput<R>, FatalError> {
        let mut output = ReplicaOutput { answers: Vec::new(), completed: (0, 0), applied: false, gap: false };
        self.unsynced = 0;
        // Keep entries for absent members, as long as replaying the entries is faster than sending a snapshot.
        self.group.set_retention_bytes(self.snapshot_bytes * SNAPSHOT_LOG_RATIO);
        loop {
            if self.catching_up == CatchUpState::Due && self.group.leader().is_some() && !self.group.is_leader() {
                self.catching_up = CatchUpState::Requested;
                self.reads.add(self.ticks, None);
            }
            self.proposals.flush(&mut self.group);
            self.proposals.resend(&mut self.group, self.ticks);
            self.reads.send_request(&mut self.group, self.ticks);
            let leader = self.group.leader();
            let done = self.group.process_ready(net).map_err(FatalError::Disk)?;
            if let Some((snapshot, pages, bytes)) = done.restored {
                let newer =
                    restore_machine(&pages, snapshot.index, self.options.run_jobs).map_err(FatalError::Malformed)?;
                output.gap |= !self.machine.replace(newer);
                self.snapshot_bytes = bytes;
                info!(member = self.group.identity().id.0, index = snapshot.index.0, bytes, "snapshot installed");
                self.check_level()?;
                let id = |sequence| self.proposals.id(sequence);
                let passed: Vec<u64> = self
                    .proposals
                    .pending_sequences()
                    .filter(|sequence| self.machine.has_applied(id(*sequence)))
                    .collect();
                let callers = passed.into_iter().filter_map(|sequence| self.proposals.complete(self.ticks, sequence));
                output.answers.extend(callers.map(|reply| (reply, Err(StoreError::OutcomeUnknown))));
            }
            for entry in done.committed {
                output.applied = true;
                for (id, answer) in
                    self.machine.apply(entry.index, entry.term, entry.data).map_err(FatalError::Malformed)?
                {
                    if self.proposals.is_own_incarnation(id.member, id.incarnation)
                        && let Some(reply) = self.proposals.complete(self.ticks, id.sequence)
                    {
                        output.answers.push((reply, answer));
                    }
                }
            }
            self.check_level()?;
            for (context, index) in done.reads {
                self.reads.confirm(context, index);
            }
            // If a new leader was elected, loop again to send it the waiting requests at once.
            if leader == self.group.leader() || self.group.leader().is_none() {
                break;
            }
        }
        for (reply, answer) in self.reads.take_finished(self.group.applied(), self.ticks) {
            match reply {
                Some(reply) => output.answers.push((reply, answer.map(|()| CommandOutcome::Done))),
                None if answer.is_ok() => self.catching_up = CatchUpState::Done,
                None => self.catching_up = CatchUpState::Due,
            }
        }
        if self.group.is_established_leader() {
            self.catching_up = CatchUpState::Done;
        }
        Ok(output)
    }

    fn check_level(&self) -> Result<(), FatalError> {
        let (level, known) = (self.machine.level(), self.options.level);
        if level > known { Err(FatalError::Newer { level, known }) } else { Ok(()) }
    }

    /// Whether the driver must call [`Replica::tick`]; false for an idle single member.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        !self.membership().is_only_member(self.group.identity().id)
            || !self.proposals.is_empty()
            || !self.reads.is_empty()
    }

    /// Returns this member's term and leader, and whether it leads and serves requests.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let member = self.group.identity().id;
        let removed = self.membership().was_removed(member) || self.group.lost_entry().is_some();
        let leader = self.group.leader().filter(|_| !removed);
        Standing {
            member,
            term: self.group.term(),
            leader,
            leads: self.group.is_established_leader() && !removed,
            serves: leader.is_some() && self.catching_up == CatchUpState::Done,
            alone: !removed && self.group.is_established_leader() && self.membership().is_only_member(member),
            level: self.machine.level(),
        }
    }

    /// All members, as far as this member knows.
    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        let (me, leader, last) = (self.group.identity().id, self.group.leader(), self.group.last_index());
        let status = |member: &Member| {
            let progress = self.group.progress(member.id);
            let silent = progress.and_then(|progress| progress.silent_ticks);
            let is_active = member.id == me || silent.is_some_and(|ticks| ticks <= SILENT_TICKS_MAX);
            let lag =
                progress.filter(|_| self.group.is_leader()).map(|progress| last.0 - progress.matched.0.min(last.0));
            let level = if member.id == me { Some(self.options.level) } else { self.levels.get(&member.id).copied() };
            MemberStatus { member: member.clone(), leads: leader == Some(member.id), is_active, lag, level }
        };
        self.membership().members.iter().map(status).collect()
    }

    /// Continues the log in a new segment, so that the next snapshot releases all earlier segments. Returns the new
    /// segment's number, or None if the disk has no space for it.
    pub fn roll_log(&mut self) -> Result<Option<u32>, FatalError> {
        self.group.roll_log().map_err(FatalError::Disk)
    }

    /// Whether the log has reached this member's threshold for a snapshot. Each member uses a different fraction of
    /// `bytes` as its threshold. All logs grow at the same rate, so the members would otherwise write their snapshots
    /// at the same moment.
    #[must_use]
    pub fn has_log_reached(&self, bytes: u64) -> bool {
        let me = self.group.identity().id;
        let rank = self.membership().members.iter().take_while(|member| member.id < me).count();
        self.group.log_bytes() >= bytes - bytes / 100 * SNAPSHOT_EARLY_PERCENTS[rank % SNAPSHOT_EARLY_PERCENTS.len()]
    }

    /// Starts a snapshot if one is due, or if `wanted` is set. Returns the snapshot's metadata and the pinned state.
    /// Only one snapshot is written at a time; [`Replica::end_snapshot`] ends it.
    pub fn begin_snapshot(&mut self, wanted: bool) -> Option<(Snapshot, SnapshotPin)> {
        let grown = (self.snapshot_bytes * SNAPSHOT_LOG_RATIO).max(self.options.snapshot_log_bytes_min);
        let due = self.has_log_reached(grown);
        if self.writing || !(due || wanted || self.group.wants_snapshot()) || self.group.applied().0 == 0 {
            return None;
        }
        let snapshot = self.group.begin_snapshot();
        let pin = self.machine.pin();
        assert_eq!(pin.index, snapshot.index, "a snapshot is of what was applied");
        self.writing = true;
        Some((snapshot, pin))
    }

    /// Ends the snapshot in progress. `bytes` is the size of its durable file, or None if the disk was full. In that
    /// case the log keeps growing, and the next snapshot is due as usual.
    pub fn end_snapshot(
        &mut self,
        snapshot: &Snapshot,
        pin: SnapshotPin,
        bytes: Option<u64>,
    ) -> Result<(), FatalError> {
        self.machine.unpin(pin);
        self.group.end_snapshot(bytes.map(|_| snapshot)).map_err(FatalError::Disk)?;
        self.writing = false;
        if let Some(bytes) = bytes {
            self.snapshot_bytes = bytes;
            info!(member = self.group.identity().id.0, index = snapshot.index.0, bytes, "snapshot written");
        }
        Ok(())
    }
}
