//! A simulated group in virtual time: hosts, the network between them, clients at every member, and all possible
//! faults.
//!
//! There is one queue of events, each at a given millisecond, and the seed determines everything. In the first phase
//! faults occur, and the invariants are checked at every step. In the second phase there are no faults, and the group
//! must recover within [`HEALING_MS`].

mod checks;
mod clients;
mod faults;
mod host;
mod network;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use knarr_base::rng::mix;
use knarr_base::{MemberId, Rng, SeededRng, Term, panic_message};
use knarr_raft::{Identity, LogOptions, Member, Membership};
use knarr_replica::Options;
use knarr_store::KeySpace;

use crate::invariants::Verdict;
use crate::invariants::agreement::AgreementChecker;
use crate::invariants::leaders::LeadersByTerm;
use crate::invariants::order::LinearizabilityChecker;
use crate::invariants::outcomes::WriteOutcomes;
use crate::model::Model;
use clients::{Call, Client, Watcher};
use host::{Host, ProcessExit, ProcessInput, StepOutput};
use network::{Network, SnapshotTransfer};
use upgrade::Upgrade;
pub use upgrade::run_upgrade;

/// All members must serve again within this time after the last fault.
const HEALING_MS: u64 = 8_000;
/// The time for the members to reach the same state after the clients have stopped.
const SETTLING_MS: u64 = 2_000;
/// The maximum duration of a call. A caller must get a result within five seconds. A pause of the process can add up to
/// five more seconds.
const CALL_TIMEOUT_MS: u64 = 12_000;

/// A bug that is injected to check that the group simulation finds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupBug {
    #[default]
    None,
    /// One member's disk reports a sync that it did not do.
    LyingSync,
    /// Writers get their response before the write is committed.
    EarlyAnswer,
    /// Followers sometimes propose the same write a second time, under a new id.
    SecondProposal,
}

/// The result of a run. Equal seeds give equal reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupReport {
    /// Hash of everything that happened.
    pub trace: u64,
    /// The next random number of the simulation.
    pub next_random: u64,
    /// The number of processes that ended.
    pub ends: u64,
    /// The number of terms with a leader.
    pub terms: u64,
    /// The number of snapshots received from other members.
    pub snapshots: u64,
    /// The number of membership changes.
    pub changes: u64,
    /// The number of acknowledged writes.
    pub writes: u64,
    pub reads: u64,
    pub watched_revisions: u64,
    /// How often a host went back to the previous release.
    pub downgrades: u64,
}

impl std::ops::AddAssign for GroupReport {
    fn add_assign(&mut self, other: Self) {
        self.trace = mix(self.trace ^ other.trace);
        self.next_random ^= other.next_random;
        self.ends += other.ends;
        self.terms += other.terms;
        self.snapshots += other.snapshots;
        self.changes += other.changes;
        self.writes += other.writes;
        self.reads += other.reads;
        self.watched_revisions += other.watched_revisions;
        self.downgrades += other.downgrades;
    }
}

enum Event {
    Tick(MemberId, u64),
    /// A process reads its inbox.
    Wake(MemberId, u64),
    /// Delivers an input to whichever process runs on the host at that time.
    Arrive(MemberId, ProcessInput),
    /// Delivers an input only if the given incarnation is still running.
    ArriveAtIncarnation(MemberId, u64, ProcessInput),
    /// The next piece of a snapshot's file arrives.
    Piece(u64),
    /// A received snapshot was not processed in time, so its transfer fails.
    TransferTimeout(u64),
    WriteSnapshot(MemberId, u64),
    Maintain(MemberId, u64),
    Start(MemberId),
    Client(usize),
    Watcher(usize),
    CallTimeout(u64),
    Fault,
    /// A disk has space and is fast again.
    RepairDisk(MemberId),
    Heal,
    FinishUpgrade,
    StopClients,
}

#[derive(Default)]
struct GroupSimulation {
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    root: SeededRng,
    rng: SeededRng,
    bug: GroupBug,
    upgrade: Option<Upgrade>,
    hosts: BTreeMap<MemberId, Host>,
    options: Options,
    founders: Membership,
    /// The members as of the newest applied entry.
    members: Membership,
    members_at: knarr_base::LogIndex,
    network: Network,
    transfers: BTreeMap<u64, SnapshotTransfer>,
    clients: Vec<Client>,
    watchers: Vec<Watcher>,
    calls: BTreeMap<u64, Call>,
    /// The last id that was assigned to a call, write or transfer.
    numbers: u64,
    keys: u64,
    value_bytes_max: u64,
    /// The average time between two faults, and the maximum time between two calls of a client, in milliseconds.
    fault_ms: u64,
    pause_ms: u64,
    healed_at: Option<u64>,
    /// Clients start no new calls.
    clients_stopped: bool,
    over: bool,
    /// Whether to print each step, and the last printed state of each member.
    verbose: bool,
    shown: BTreeMap<MemberId, String>,
    model: Model,
    leaders: LeadersByTerm,
    agreement: AgreementChecker,
    order: LinearizabilityChecker,
    outcomes: WriteOutcomes,
    report: GroupReport,
}

/// Runs the group simulation for `seed`. `members` is the initial size of the group; with 0, the seed chooses the size.
/// Errors: an invariant is violated, or something panicked; the message says what.
pub fn run_group(seed: u64, members: u64, bug: GroupBug) -> Result<GroupReport, String> {
    simulate(GroupSimulation::new(seed, members, bug), seed, members)
}

/// Like [`run_group`], and prints each step.
pub fn run_group_verbose(seed: u64, members: u64) -> Result<GroupReport, String> {
    simulate(GroupSimulation { verbose: true, ..GroupSimulation::new(seed, members, GroupBug::None) }, seed, members)
}

fn simulate(mut world: GroupSimulation, seed: u64, members: u64) -> Result<GroupReport, String> {
    let run = std::panic::AssertUnwindSafe(|| {
        let ended = world.run();
        ended.map(|()| world.report.clone()).map_err(|description| format!("at {} ms: {description}", world.now))
    });
    let ended = std::panic::catch_unwind(run).unwrap_or_else(|panic| Err(panic_message(&*panic).to_owned()));
    ended.map_err(|description| format!("seed {seed}, members {members}: {description}"))
}

/// Measures the write outage after the loss of the leader, in milliseconds. If `silently`, the leader's host is cut off
/// from the network. Otherwise the leader's process is killed. Errors: an invariant is violated.
pub fn run_fail_over(seed: u64, members: u64, silently: bool) -> Result<u64, String> {
    GroupSimulation::new(seed, members, GroupBug::None).measure_failover_ms(silently)
}

impl GroupSimulation {
    fn new(seed: u64, members: u64, bug: GroupBug) -> Self {
        let root = SeededRng::new(mix(seed ^ 0x6772_6f75_7000_0000));
        let mut rng = root.child("world");
        let count = if members == 0 { [1, 3, 3, 5][rng.below(4) as usize] } else { members };
        let member = |id| Member { id: MemberId(id), name: format!("m{id}"), address: format!("m{id}"), voter: true };
        let founders = Membership { cluster: seed, members: (1..=count).map(member).collect(), last: MemberId(count) };
        let mut options = Options::default();
        options.raft.log = LogOptions { segment_bytes: 4_096 << rng.below(5), fsync: true };
        options.raft.entry_cache_bytes_max = [0, 2_000, 50_000][rng.below(3) as usize];
        options.snapshot_log_bytes_min = 2_000 << rng.below(7);
        let network = Network::new(root.child("network"));
        let (keys, value_bytes_max) = (1 + rng.below(20), 1 + rng.below(1_000));
        let (fault_ms, pause_ms) = (50 << rng.below(6), 40 << rng.below(5));
        let mut world = Self {
            root,
            bug,
            options,
            members: founders.clone(),
            founders,
            network,
            clients: (0..2 + rng.below(5)).map(|_| Client::default()).collect(),
            watchers: (0..1 + rng.below(3)).map(|_| Watcher::default()).collect(),
            keys,
            value_bytes_max,
            fault_ms,
            pause_ms,
            rng,
            ..Self::default()
        };
        for id in 1..=count {
            world.add_host(MemberId(id));
        }
        if bug == GroupBug::LyingSync {
            world.hosts[&MemberId(1)].disk.lie_about_syncs();
        }
        for client in 0..world.clients.len() {
            world.schedule_within(500, Event::Client(client));
        }
        for watcher in 0..world.watchers.len() {
            world.schedule_within(500, Event::Watcher(watcher));
        }
        world.schedule_within(2_000, Event::Fault);
        let length = 3_000 + world.rng.below(20_000);
        world.schedule_at(length, Event::Heal);
        world
    }

    fn schedule_at(&mut self, time: u64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((time.max(self.now), self.scheduled), event);
    }

    /// Schedules an event at a random time within the next `most` milliseconds.
    fn schedule_within(&mut self, most: u64, event: Event) {
        let time = self.now + 1 + self.rng.below(most);
        self.schedule_at(time, event);
    }

    fn next_id(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn add_host(&mut self, id: MemberId) {
        let tick_ms = 45 + self.rng.below(11);
        let identity = Identity { id, founders: self.founders.clone() };
        self.hosts.insert(id, Host::new(identity, self.options.clone(), tick_ms, &self.root));
        self.schedule_within(50, Event::Start(id));
    }

    fn run(&mut self) -> Verdict {
        while !self.over {
            self.step()?;
        }
        self.check_final_state()
    }

    /// Advances the time to the next event and handles it.
    fn step(&mut self) -> Verdict {
        let ((time, _), event) = self.queue.pop_first().ok_or("time ended")?;
        self.now = time;
        self.handle(event)
    }

    /// Kills the leader's process, or cuts off its host if `silently`. Returns the time until a write succeeds again.
    fn measure_failover_ms(&mut self, silently: bool) -> Result<u64, String> {
        self.network.heal();
        self.healed_at = Some(0);
        // Use ten clients, so that some calls wait at a surviving member.
        while self.clients.len() < 10 {
            self.clients.push(Client::default());
            self.schedule_within(500, Event::Client(self.clients.len() - 1));
        }
        let leads = |host: &&Host| host.process.as_ref().is_some_and(|process| process.replica.standing().leads);
        let begins = 4_000 + self.rng.below(1_000);
        while self.now < begins {
            self.step()?;
        }
        let leader = self.hosts.values().find(leads).map(|host| host.id).ok_or("nobody leads")?;
        let lost = self.now;
        if let Some(host) = self.hosts.get_mut(&leader) {
            host.gone = true;
        }
        if silently {
            for other in self.hosts.keys() {
                self.network.cut(leader, *other, u64::MAX);
                self.network.cut(*other, leader, u64::MAX);
            }
        } else {
            self.stop_process(leader);
        }
        while !self.hosts.values().any(|host| host.id != leader && host.wrote_at > lost + 20) {
            self.step()?;
        }
        Ok(self.now - lost)
    }

    fn handle(&mut self, event: Event) -> Verdict {
        match event {
            Event::Tick(id, incarnation) => {
                if let Some(tick_ms) = self.running_host(id, incarnation).map(|host| host.tick_ms) {
                    self.deliver(id, ProcessInput::Tick(1));
                    self.schedule_at(self.now + tick_ms, Event::Tick(id, incarnation));
                }
            }
            Event::Wake(id, incarnation) => {
                let now = self.now;
                if let Some(host) = self.running_host(id, incarnation) {
                    // Postpone the wake-up while the process is paused or waits for a slow disk.
                    if let Some(until) =
                        host.process.as_ref().map(|process| process.busy_until).filter(|until| *until > now)
                    {
                        self.schedule_at(until, Event::Wake(id, incarnation));
                        return Ok(());
                    }
                    let step_output = host.process_inbox();
                    return self.handle_output(id, step_output);
                }
            }
            Event::Arrive(id, input) => self.deliver(id, input),
            Event::ArriveAtIncarnation(id, incarnation, input) => {
                if self.running_host(id, incarnation).is_some() {
                    self.deliver(id, input);
                }
            }
            Event::Piece(transfer) => return self.deliver_piece(transfer),
            Event::TransferTimeout(transfer) => self.finish_transfer(transfer, false),
            Event::WriteSnapshot(id, incarnation) => {
                if let Some(host) = self.running_host(id, incarnation) {
                    let written = host.write_snapshot();
                    self.handle_exit(id, written.err())?;
                    self.schedule_wake(id);
                }
            }
            Event::Maintain(id, incarnation) => {
                if let Some(host) = self.running_host(id, incarnation) {
                    let done = host.maintain();
                    self.handle_exit(id, done.err())?;
                    self.schedule_within(3_000, Event::Maintain(id, incarnation));
                }
            }
            Event::Start(id) => return self.start_process(id),
            Event::Client(client) => self.step_client(client),
            Event::Watcher(watcher) => return self.step_watcher(watcher),
            Event::CallTimeout(call) => {
                if let Some(call) = self.calls.get(&call) {
                    return Err(format!("member {} has forgotten a call: {call:?}", call.member));
                }
            }
            Event::Fault => self.inject_fault(),
            Event::RepairDisk(id) => {
                if let Some(host) = self.hosts.get(&id) {
                    host.disk.set_full(false);
                    host.disk.set_sync_ms(0);
                }
            }
            Event::Heal => self.heal(),
            Event::FinishUpgrade => self.finish_upgrade(),
            Event::StopClients if self.clients_stopped => self.over = true,
            Event::StopClients => {
                self.clients_stopped = true;
                self.repeat_handshakes();
                self.schedule_at(self.now + SETTLING_MS, Event::StopClients);
            }
        }
        Ok(())
    }

    /// Returns the host if the process with this incarnation number is still running on it.
    fn running_host(&mut self, id: MemberId, incarnation: u64) -> Option<&mut Host> {
        self.hosts.get_mut(&id).filter(|host| host.incarnation == incarnation && host.process.is_some())
    }

    /// Adds an input to the inbox of the host's process. Does nothing if the host is down.
    fn deliver(&mut self, id: MemberId, input: ProcessInput) {
        if let Some(process) = self.hosts.get_mut(&id).and_then(|host| host.process.as_mut()) {
            // Ticks pile up while the process is busy. Merge them into one input.
            match (process.inbox.iter_mut().find(|known| matches!(known, ProcessInput::Tick(_))), &input) {
                (Some(ProcessInput::Tick(passed)), ProcessInput::Tick(more)) => *passed += more,
                _ => process.inbox.push(input),
            }
            self.schedule_wake(id);
        }
    }

    /// Schedules a process to read its inbox as soon as it is no longer busy.
    fn schedule_wake(&mut self, id: MemberId) {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if let Some(process) = host.process.as_mut().filter(|process| !process.woken && !process.inbox.is_empty()) {
            process.woken = true;
            let (time, incarnation) = (process.busy_until.max(now), host.incarnation);
            self.schedule_at(time, Event::Wake(id, incarnation));
        }
    }

    /// Starts a new process on a host that is down.
    fn start_process(&mut self, id: MemberId) -> Verdict {
        self.install_release(id);
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.process.is_none() && !host.gone) else {
            return Ok(());
        };
        if std::mem::take(&mut host.loses_power) {
            host.disk.power_cycle()
        } else {
            host.disk.restart_process()
        }
        host.incarnation += 1;
        let (incarnation, tick_ms) = (host.incarnation, host.tick_ms);
        if let Err(end) = host.start() {
            return self.handle_exit(id, Some(end));
        }
        let _ = host.disk.take_spent_ms();
        // Record the revisions that were replayed during the start, because no sink saw them.
        if let Some(process) = &host.process {
            let missed = process.replica.machine().history(KeySpace::Cluster, self.model.revision().next());
            let missed = missed.map_err(|error| format!("member {id} starts and has no history: {error}"))?;
            for of_one in missed.chunk_by(|one, next| one.revision == next.revision) {
                self.record_revision(of_one[0].revision, of_one)?;
            }
        }
        self.schedule_within(tick_ms, Event::Tick(id, incarnation));
        self.schedule_within(1_000, Event::Maintain(id, incarnation));
        // Simulate the handshakes, in which both sides report their feature level.
        let others: Vec<MemberId> = self.hosts.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.schedule_within(100, Event::Arrive(other, self.handshake_of(id)));
            self.schedule_within(100, Event::ArriveAtIncarnation(id, incarnation, self.handshake_of(other)));
        }
        self.check_member(id)
    }

    /// Stops the host after an expected exit, and fails the run after an unexpected exit.
    fn handle_exit(&mut self, id: MemberId, end: Option<ProcessExit>) -> Verdict {
        match end {
            None => Ok(()),
            Some(ProcessExit::Broken(description)) => Err(format!("member {id}: {description}")),
            Some(ProcessExit::Planned) => {
                self.stop_process(id);
                Ok(())
            }
        }
    }

    /// Ends the process of a host. A new process starts on that host later.
    fn stop_process(&mut self, id: MemberId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        self.report.ends += 1;
        if self.verbose {
            println!("{} ms: member {id}: ends", self.now);
        }
        host.disk.kill_process();
        host.process = None;
        let gone = host.gone;
        // The others notice the closed connections: at once after a kill, or within 4 s after a power loss.
        let others: Vec<MemberId> = self.hosts.keys().copied().filter(|other| *other != id).collect();
        let within = if self.hosts[&id].loses_power { 4_000 } else { 20 };
        for other in others {
            if !self.network.is_cut(id, other, self.now) {
                self.schedule_within(within, Event::Arrive(other, ProcessInput::Disconnected(id)));
                self.schedule_within(within, Event::Arrive(other, ProcessInput::Unreachable(id)));
            }
        }
        let broken =
            self.transfers.iter().filter(|(_, transfer)| transfer.to == id && transfer.to_incarnation.is_some());
        for transfer in broken.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.finish_transfer(transfer, false);
        }
        self.abort_calls(id);
        if !gone {
            let pause = if self.rng.chance(0.3) { 8_000 } else { 500 };
            let pause = if self.healed_at.is_some() { 50 } else { pause };
            self.schedule_within(pause, Event::Start(id));
        }
    }

    fn handle_output(&mut self, id: MemberId, step_output: Result<StepOutput, ProcessExit>) -> Verdict {
        let step_output = match step_output {
            Ok(step_output) => step_output,
            // The output of the last step is lost. The entries applied in that step are checked after the restart.
            Err(end) => return self.handle_exit(id, Some(end)),
        };
        self.check_member(id)?;
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        let (spent, incarnation) = (host.disk.take_spent_ms(), host.incarnation);
        let Some(process) = &mut host.process else { return Ok(()) }; // the host was removed and switched off
        process.busy_until = self.now + spent;
        if step_output.started_snapshot {
            self.schedule_within(300, Event::WriteSnapshot(id, incarnation));
        }
        for post in step_output.outgoing {
            let sent = self.now + post.after_ms;
            let Some(file) = post.file else {
                for time in self.network.arrival_times(id, post.to, sent) {
                    self.schedule_at(time, Event::Arrive(post.to, ProcessInput::Message(post.message.clone())));
                }
                continue;
            };
            let transfer = SnapshotTransfer {
                from: id,
                from_incarnation: incarnation,
                to: post.to,
                to_incarnation: None,
                message: post.message,
                file: file.into(),
                offset: 0,
                incoming: None,
            };
            let number = self.next_id();
            self.transfers.insert(number, transfer);
            self.schedule_within(20, Event::Piece(number));
        }
        for transfer in step_output.processed_transfers {
            self.report.snapshots += 1;
            self.finish_transfer(transfer, true);
        }
        for (call, answer) in step_output.answers {
            self.handle_response(call, answer)?;
        }
        Ok(())
    }

    /// Creates hosts for new members, and stops a removed member once another member knows of the removal.
    fn sync_hosts_with_membership(&mut self) {
        let new: Vec<MemberId> =
            self.members.members.iter().map(|member| member.id).filter(|id| !self.hosts.contains_key(id)).collect();
        for id in new {
            self.add_host(id);
        }
        let reported = |id: MemberId| {
            let knows = |(other, host): (&MemberId, &Host)| {
                let process = host.process.as_ref();
                *other != id
                    && process.is_some_and(|process| {
                        process.replica.membership().was_removed(id) && !self.members.was_removed(*other)
                    })
            };
            self.hosts.iter().any(knows)
        };
        let removed: BTreeSet<MemberId> = self
            .hosts
            .iter()
            .filter(|(id, host)| !host.gone && self.members.was_removed(**id) && reported(**id))
            .map(|(id, _)| *id)
            .collect();
        for id in removed {
            // Stop the host after a random delay, during which the removed member still sends messages.
            if self.rng.chance(0.05) || self.healed_at.is_some() {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.gone = true;
                }
                self.stop_process(id);
            }
        }
    }

    fn add_to_trace(&mut self, what: u64) {
        self.report.trace = mix(self.report.trace ^ what ^ self.now);
    }

    /// A random host with a running process; None if there is none.
    fn random_running_host(&mut self) -> Option<MemberId> {
        let alive = |host: &&Host| host.process.is_some() && !host.gone && !self.members.was_removed(host.id);
        let alive: Vec<MemberId> = self.hosts.values().filter(alive).map(|host| host.id).collect();
        let at = self.rng.below(alive.len() as u64) as usize;
        alive.get(at).copied()
    }

    /// The member's term if it is the leader; otherwise None.
    fn leader_term_of(&self, id: MemberId) -> Option<Term> {
        let standing = self.hosts.get(&id)?.process.as_ref()?.replica.standing();
        standing.leads.then_some(standing.term)
    }
}

/// Builds a value that consists of the write's id and `length` bytes of padding.
fn value_for_write(write: u64, length: u64) -> Bytes {
    let mut value = write.to_le_bytes().to_vec();
    value.resize(8 + length as usize, write as u8);
    value.into()
}
