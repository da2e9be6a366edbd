//! The Raft thread, which runs a member of the store.
//!
//! While the Raft thread syncs, new commands arrive. It then takes all of them, lets the member combine them into
//! entries of at most a megabyte, and writes these with one sync. So the batches grow with the number of writers. A
//! single member sleeps while there is nothing to do; a member of a group also wakes up for each tick. If the disk
//! fails or the log is inconsistent, the process ends, because only the log can restore its state.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use knarr_base::limits::{DEFERRED_SYNC_MS, TICK_MS};
use knarr_base::net::NullNet;
use knarr_base::{Clock, Disk, LogIndex, Net};
use knarr_raft::{Change, Membership, Snapshot};
use knarr_replica::{MemberStatus, Replica};
use knarr_store::{CommandOutcome, KeySpace, Lessor, Machine, SnapshotPin, Standing, StoreError, StoreLimits};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};

use crate::members::{Transport, TransportEvent};
use crate::system::event_loop::EventLoop;

pub(crate) type Reply = oneshot::Sender<Result<CommandOutcome, StoreError>>;

/// How long a leader that shuts down waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a member's new address is proposed again.
const ADDRESS_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Once this many deferrable commands are queued, they are written without further delay.
const DEFERRABLE_MAX: usize = 32;
/// Like `DEFERRABLE_MAX`, for a group of several members. It is higher, because each entry costs a sync and messages on
/// every member. Flow control gives nodes enough seats for two batches of this size.
const GROUP_DEFERRABLE_MAX: usize = 128;

/// A command on its way to the log.
pub(crate) struct Proposal {
    pub command: Vec<u8>,
    /// The waiting caller; None for compactions and lease expiries.
    pub reply: Option<Reply>,
    /// Whether the command may be delayed to share a sync with others.
    pub deferrable: bool,
}

#[derive(Default)]
pub(crate) struct RaftWorkQueue {
    pub proposals: Vec<Proposal>,
    /// How many of the proposals are deferrable.
    pub deferrable: usize,
    /// Whether the store has several members. Deferrable commands then wait for the next tick.
    pub is_replicated: bool,
    pub reads: Vec<Reply>,
    pub inputs: Vec<TransportEvent>,
    pub changes: Vec<Change>,
    /// This member should hand over the leadership, if it has it.
    pub step_down: bool,
    /// The number and total size of the accepted commands that have no outcome yet.
    pub waiting: usize,
    pub bytes: usize,
    pub closed: bool,
    /// A snapshot was requested.
    pub snapshot_requested: bool,
    /// History was compacted early, and may still be too large.
    pub recheck_history: bool,
    /// A request for a new log segment. The channel receives the segment's number.
    pub roll: Option<std::sync::mpsc::Sender<Option<u32>>>,
    /// A finished snapshot and its file size. The size is None if the disk was full.
    pub finished_snapshot: Option<(Snapshot, SnapshotPin, Option<u64>)>,
}

impl RaftWorkQueue {
    pub fn push(&mut self, proposal: Proposal) {
        self.waiting += 1;
        self.bytes += proposal.command.len();
        self.deferrable += usize::from(proposal.deferrable);
        self.proposals.push(proposal);
    }

    pub fn proposals_can_wait(&self) -> bool {
        let deferrable_max = if self.is_replicated { GROUP_DEFERRABLE_MAX } else { DEFERRABLE_MAX };
        self.proposals.len() == self.deferrable && self.deferrable < deferrable_max && !self.closed
    }

    /// Whether the queue contains only deferrable commands.
    fn has_only_deferrable_work(&self) -> bool {
        self.proposals_can_wait()
            && self.reads.is_empty()
            && self.inputs.is_empty()
            && self.changes.is_empty()
            && self.finished_snapshot.is_none()
            && !self.snapshot_requested
            && !self.step_down
            && !self.recheck_history
            && self.roll.is_none()
    }
}

/// The latest state of the group that the Raft thread has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupStatus {
    pub membership: Membership,
    pub members: Vec<MemberStatus>,
    /// Whether another member has reported that this member was removed from the group.
    pub removed: bool,
    /// See [`knarr_raft::Group::lost_entry`].
    pub lost_entry: Option<LogIndex>,
}

/// The state that callers, the Raft thread and the maintenance thread share.
pub(crate) struct Shared {
    pub machine: Arc<Machine>,
    pub queue: Mutex<RaftWorkQueue>,
    pub wake: Notify,
    /// Signalled when the queue has space again.
    pub has_space: Notify,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub lessor: Mutex<Lessor>,
    pub counters: Counters,
    pub store_limits: Mutex<StoreLimits>,
    /// A [`MaintenanceTask::ShrinkHistory`] is waiting or running.
    pub history_full: AtomicBool,
    pub open: AtomicBool,
    pub standing: watch::Sender<Standing>,
    pub group: Mutex<GroupStatus>,
}

impl Shared {
    /// Updates the queue and wakes the Raft thread.
    pub fn enqueue(&self, put: impl FnOnce(&mut RaftWorkQueue)) {
        put(&mut self.queue.lock());
        self.wake.notify_one();
    }
}

#[derive(Default)]
pub(crate) struct Counters {
    pub proposals: AtomicU64,
    pub entries: AtomicU64,
    pub syncs: AtomicU64,
    pub snapshots: AtomicU64,
    /// The number of finished snapshots, including failed ones.
    pub snapshots_ended: AtomicU64,
    pub log_bytes: AtomicU64,
    pub audits: AtomicU64,
    pub audit_failures: AtomicU64,
}

/// Ends the process, because a member with an inconsistent log or state must not serve requests.
pub(super) fn log_and_abort(message: &str, error: &dyn std::fmt::Display) -> ! {
    tracing::error!(%error, "{message}");
    std::process::abort();
}

/// A job that the Raft thread sends to the maintenance thread.
pub(crate) enum MaintenanceTask {
    Snapshot(Snapshot, SnapshotPin),
    ShrinkHistory,
}

/// The Raft thread.
pub(crate) struct RaftDriver {
    pub shared: Arc<Shared>,
    pub replica: Replica<Reply>,
    /// The connections to other members; None for a standalone store.
    pub members: Option<Transport>,
    /// The event loop in which this thread waits. The loop also runs the connections to other members.
    pub events: Arc<EventLoop>,
    pub tasks: std::sync::mpsc::Sender<MaintenanceTask>,
    /// When the last tick was due.
    pub ticked_at: std::time::Instant,
    /// When commands were last taken from the queue.
    pub drained_at: std::time::Instant,
    /// When a member's new address was last proposed.
    pub address_proposed_at: std::time::Instant,
}

impl RaftDriver {
    pub fn run(mut self) {
        let tick = Duration::from_millis(TICK_MS);
        self.publish_status(true);
        loop {
            let work = self.wait_for_work(tick);
            let can_wait = work.proposals_can_wait();
            let passed = self.ticked_at.elapsed().as_millis() as u64 / TICK_MS;
            if passed > 0 {
                self.ticked_at += Duration::from_millis(passed * TICK_MS);
                self.replica.tick(passed);
                self.propose_address_change();
            }
            let mut acknowledgements = Vec::new();
            for input in work.inputs {
                acknowledgements.extend(self.handle_transport_event(input));
            }
            for change in work.changes {
                // Ignore a failure: the caller polls the membership and retries.
                let _ = self.replica.propose_change(&change);
            }
            for reply in work.reads {
                self.replica.read(reply);
            }
            self.shared.counters.proposals.fetch_add(work.proposals.len() as u64, Ordering::Relaxed);
            for Proposal { command, reply, .. } in work.proposals {
                if self.replica.submit(command, reply) {
                    self.process_ready();
                }
            }
            if can_wait {
                self.replica.flush_deferrable();
            }
            if work.step_down {
                self.replica.transfer_leadership();
            }
            self.process_ready();
            acknowledgements.into_iter().for_each(|answer: oneshot::Sender<()>| {
                let _ = answer.send(()); // the sender may have disconnected
            });
            if let Some((snapshot, pin, bytes)) = work.finished_snapshot {
                if let Err(error) = self.replica.end_snapshot(&snapshot, pin, bytes) {
                    log_and_abort("cannot release the log", &error);
                }
                self.shared.counters.snapshots.fetch_add(u64::from(bytes.is_some()), Ordering::Relaxed);
                self.shared.counters.snapshots_ended.fetch_add(1, Ordering::SeqCst);
            }
            if let Some(reply) = work.roll {
                let number =
                    self.replica.roll_log().unwrap_or_else(|error| log_and_abort("cannot begin a segment", &error));
                let _ = reply.send(number); // the caller may have stopped waiting
            }
            self.dispatch_maintenance_tasks(work.snapshot_requested);
            self.publish_status(passed > 0);
            if work.closed {
                self.transfer_leadership(tick);
                if let Err(error) = self.replica.close() {
                    log_and_abort("cannot close the log", &error);
                }
                return;
            }
        }
    }

    /// Proposes the new address of a member. Raft may drop the change, so this is repeated until it is committed.
    fn propose_address_change(&mut self) {
        if self.address_proposed_at.elapsed() >= ADDRESS_RETRY_INTERVAL
            && self.replica.standing().serves
            && let Some(change) = self.members.as_ref().and_then(Transport::pending_address_change)
        {
            self.address_proposed_at = std::time::Instant::now();
            let _ = self.replica.propose_change(&change);
        }
    }

    /// Sends due tasks to the maintenance thread. Sending cannot fail, because that thread outlives the Raft thread.
    fn dispatch_maintenance_tasks(&mut self, wants_snapshot: bool) {
        let store_limits = *self.shared.store_limits.lock();
        let is_full = |space| self.shared.machine.usage(space).history_bytes > store_limits.history_bytes_max;
        if KeySpace::ALL.into_iter().any(is_full) && !self.shared.history_full.swap(true, Ordering::SeqCst) {
            let _ = self.tasks.send(MaintenanceTask::ShrinkHistory);
        }
        let is_log_full = self.replica.has_log_reached(store_limits.log_bytes_max);
        if let Some((snapshot, pin)) = self.replica.begin_snapshot(wants_snapshot || is_log_full) {
            let _ = self.tasks.send(MaintenanceTask::Snapshot(snapshot, pin));
        }
    }

    /// Waits for work. Deferrable commands stay in the queue until an urgent one arrives or their delay is over.
    fn wait_for_work(&mut self, tick: Duration) -> RaftWorkQueue {
        let next_tick = self.replica.needs_ticks().then(|| self.ticked_at + tick);
        let alone = self.replica.membership().members.len() == 1;
        let due = if alone { self.drained_at + Duration::from_millis(DEFERRED_SYNC_MS) } else { self.ticked_at + tick };
        let mut queue = self.shared.queue.lock();
        queue.is_replicated = !alone;
        // Discard any pending notification, because its work is already in the queue.
        pin!(self.shared.wake.notified()).enable();
        let mut has_slept = false;
        while queue.has_only_deferrable_work() {
            let until = next_tick.into_iter().chain((!queue.proposals.is_empty()).then_some(due)).min();
            has_slept = true;
            if !MutexGuard::unlocked(&mut queue, || self.events.run_until(self.shared.wake.notified(), until)) {
                break;
            }
        }
        if !has_slept && self.members.is_some() {
            MutexGuard::unlocked(&mut queue, || self.events.run_ready_tasks());
        }
        let now = std::time::Instant::now();
        if next_tick.is_none() {
            self.ticked_at = now;
        }
        let mut left = RaftWorkQueue {
            waiting: queue.waiting,
            bytes: queue.bytes,
            closed: queue.closed,
            is_replicated: !alone,
            ..RaftWorkQueue::default()
        };
        if queue.proposals_can_wait() && now < due {
            (left.proposals, left.deferrable) = (std::mem::take(&mut queue.proposals), queue.deferrable);
        } else if !queue.proposals.is_empty() {
            self.drained_at = now;
        }
        std::mem::replace(&mut *queue, left)
    }

    /// Processes an event from a connection. For a snapshot, returns the channel that acknowledges it.
    fn handle_transport_event(&mut self, input: TransportEvent) -> Option<oneshot::Sender<()>> {
        match input {
            // Invalid messages are treated like lost ones.
            TransportEvent::Message(message) => {
                let _ = self.replica.step(message);
            }
            TransportEvent::Snapshot(message, received, answer) => {
                let _ = self.replica.receive_snapshot(message, received);
                return Some(answer);
            }
            TransportEvent::Connected { by, level, address } => {
                self.replica.record_level(by, level);
                if let Some(members) = &mut self.members {
                    members.record_caller(by, &address);
                }
            }
            TransportEvent::Disconnected(member) => self.replica.report_disconnect(member),
            TransportEvent::Unreachable(member) => self.replica.report_unreachable(member),
            TransportEvent::SnapshotSent(member, delivered) => self.replica.report_snapshot(member, delivered),
            TransportEvent::Removed => self.shared.group.lock().removed = true,
        }
        None
    }

    /// Sends Raft's pending messages, syncs new entries, applies committed entries, and replies to their callers.
    fn process_ready(&mut self) {
        let net: &mut dyn Net = match &mut self.members {
            Some(members) => members,
            None => &mut NullNet,
        };
        let output = self
            .replica
            .process_ready(net)
            .unwrap_or_else(|error| log_and_abort("this member cannot continue", &error));
        if output.gap {
            log_and_abort(
                "this member was away for longer than the history goes back",
                &"it has received the other members' state, and restarts with it",
            );
        }
        self.shared.counters.entries.store(self.replica.proposed_entry_count(), Ordering::Relaxed);
        if output.applied {
            self.shared.counters.syncs.fetch_add(1, Ordering::Relaxed);
        }
        let (count, bytes) = output.completed;
        if count > 0 {
            let mut queue = self.shared.queue.lock();
            queue.waiting -= count;
            queue.bytes -= bytes;
            drop(queue);
            self.shared.has_space.notify_waiters();
        }
        for (reply, answer) in output.answers {
            let _ = reply.send(answer); // the caller may have stopped waiting
        }
    }

    /// Publishes this member's state. With `all`, it also refreshes the members' lag and liveness.
    fn publish_status(&mut self, all: bool) {
        let standing = self.replica.standing();
        let leads = standing.leads && !self.shared.standing.borrow().leads;
        if leads {
            // A new leader resets all lease deadlines, because only the previous leader received the keep-alives.
            self.shared.lessor.lock().reset_deadlines(&self.shared.machine.leases(), self.shared.clock.now());
        }
        let changed = self.shared.standing.send_if_modified(|known| std::mem::replace(known, standing) != standing);
        self.shared.counters.log_bytes.store(self.replica.group().log_bytes(), Ordering::Relaxed);
        let membership = self.replica.membership();
        let reconfigured = self.shared.group.lock().membership != *membership;
        if (all || reconfigured)
            && let Some(members) = &mut self.members
        {
            members.update_membership(membership);
        }
        if all || changed || reconfigured {
            let mut group = self.shared.group.lock();
            group.membership.clone_from(membership);
            group.lost_entry = self.replica.group().lost_entry();
            group.members = self.replica.members();
            if let Some(members) = &self.members {
                group.members.iter_mut().for_each(|status| status.member.address = members.address_of(&status.member));
            }
        }
    }

    /// Hands over leadership before a shutdown, so that the others need not wait for an election.
    fn transfer_leadership(&mut self, tick: Duration) {
        let begun = std::time::Instant::now();
        if !self.replica.group().is_leader() || !self.replica.transfer_leadership() {
            return;
        }
        while self.replica.group().is_leader() && begun.elapsed() < TRANSFER_TIMEOUT {
            self.process_ready();
            self.events.run_until(self.shared.wake.notified(), Some(std::time::Instant::now() + tick));
            let inputs = std::mem::take(&mut self.shared.queue.lock().inputs);
            for input in inputs {
                self.handle_transport_event(input);
            }
        }
        self.process_ready();
    }
}
