//! A master's holds: whom it tells what, and whom it calls when.
//!
//! A master calls only while it serves, and at most once on each hold. It calls in this order:
//!
//! 1. nodes whose primary is lost or leaves, and whose pods have changed lately;
//! 2. the other nodes of that primary;
//! 3. nodes that cannot reach a primary which works for this master;
//! 4. nodes that prefer this master, slowly.
//!
//! Within each class the oldest hold comes first, and a node has only a few holds. So a node that opens holds in a loop
//! delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::pace::{CREDIT_MAX, Pace};
use crate::peer::Verdict;
use crate::protocol::{Member, Role, State, Status};

/// The interval of ticks while there is something to send.
const TICK: Duration = Duration::from_millis(20);
/// A node has two holds while it changes the role, and may have left one on a dead connection. A further hold ends the
/// oldest.
const HOLDS_PER_NODE_MAX: usize = 4;
/// The number of holds of clients that are not nodes, such as an administrator's forwarder.
const GUESTS_MAX: usize = 256;
/// How many holds get a new status in a second. Each costs a write of about 20 microseconds.
const STATUSES_PER_SECOND: f64 = 20_000.0;
/// A change of a pod counts as recent for this long. That covers the time between a loss and its detection.
const RECENT: Duration = Duration::from_secs(10);
/// A master says that it is not ready only after this time, in a small and in a large cluster. An election makes all
/// masters unready for a moment, which is not worth a message to each node.
const UNREADY_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// A master calls the nodes that prefer it only after it has served for this long. One that keeps crashing gets none.
const PROVEN_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldId(u64);

/// What to send on a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// The current [`Roster::status`].
    Status,
    Call,
    /// The hold must end, because its node has opened too many.
    End,
}

#[derive(Debug)]
struct Hold<T> {
    node: Option<Arc<str>>,
    role: Role,
    recipient: T,
}

#[derive(Debug, Default)]
struct Node {
    /// The oldest first.
    holds: Vec<HoldId>,
    pods_changed_at: Option<Duration>,
    called_at: Option<Duration>,
}

/// The holds of one master. `T` says where a hold's messages go.
#[derive(Debug)]
pub struct Roster<T> {
    holds: BTreeMap<HoldId, Hold<T>>,
    nodes: BTreeMap<Arc<str>, Node>,
    holds_opened: u64,
    guests: usize,
    primaries: usize,
    status: Status,
    /// The spread that all holds have been told, roughly.
    told_spread: Duration,
    verdicts: Vec<(Member, Verdict)>,
    is_serving: bool,
    /// When `is_serving` last changed.
    serving_changed_at: Duration,
    is_leaving: bool,
    /// The holds that lack the current status.
    untold: BTreeSet<HoldId>,
    /// The standbys that have not been called, by the node's primary. The three sets below are parts of this one.
    waiting: BTreeSet<(Member, HoldId)>,
    urgent: BTreeSet<HoldId>,
    needed: BTreeSet<HoldId>,
    preferred: BTreeSet<HoldId>,
    pace: Pace,
    ticked_at: Duration,
    outbox: Vec<(T, Message)>,
}

impl<T> Default for Roster<T> {
    fn default() -> Self {
        Self {
            holds: BTreeMap::new(),
            nodes: BTreeMap::new(),
            holds_opened: 0,
            guests: 0,
            primaries: 0,
            status: Status::default(),
            told_spread: Duration::ZERO,
            verdicts: Vec::new(),
            is_serving: false,
            serving_changed_at: Duration::ZERO,
            is_leaving: false,
            untold: BTreeSet::new(),
            waiting: BTreeSet::new(),
            urgent: BTreeSet::new(),
            needed: BTreeSet::new(),
            preferred: BTreeSet::new(),
            pace: Pace::default(),
            ticked_at: Duration::ZERO,
            outbox: Vec::new(),
        }
    }
}

impl<T: Clone> Roster<T> {
    /// What the master tells its nodes. A new hold must get it at once.
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// The number of holds with this master as the primary, and as the standby.
    pub fn counts(&self) -> (usize, usize) {
        (self.primaries, self.holds.len() - self.primaries)
    }

    /// Adds a hold. `node` is None for a client that is no node. Returns None if there are too many of those.
    pub fn open(&mut self, node: Option<&str>, role: Role, recipient: T, now: Duration) -> Option<HoldId> {
        if node.is_none() && self.guests >= GUESTS_MAX {
            return None;
        }
        self.holds_opened += 1;
        let (id, node) = (HoldId(self.holds_opened), node.map(Arc::<str>::from));
        self.holds.insert(id, Hold { node: node.clone(), role, recipient });
        self.guests += usize::from(node.is_none());
        self.primaries += usize::from(role == Role::Primary);
        self.waiting.extend(role.peer().map(|peer| (peer, id)));
        match role {
            Role::Needed(_) => self.needed.insert(id),
            Role::Preferred(_) => self.preferred.insert(id),
            Role::Primary | Role::Standby(_) => false,
        };
        if let Some(node) = node {
            let record = self.nodes.entry(node).or_default();
            record.holds.push(id);
            if let Some(called_at) = record.called_at.take().filter(|_| role == Role::Primary) {
                self.pace.record_arrival(now.saturating_sub(called_at));
            }
            if record.holds.len() > HOLDS_PER_NODE_MAX {
                let oldest = record.holds[0];
                self.send(oldest, Message::End);
                self.close(oldest);
            }
        }
        self.check_urgency(id, now);
        Some(id)
    }

    /// Removes a hold, if it still exists.
    pub fn close(&mut self, id: HoldId) {
        self.dequeue(id);
        self.untold.remove(&id);
        let Some(hold) = self.holds.remove(&id) else { return };
        self.primaries -= usize::from(hold.role == Role::Primary);
        let Some(node) = hold.node else {
            self.guests -= 1;
            return;
        };
        if let Some(record) = self.nodes.get_mut(&node) {
            record.holds.retain(|other| *other != id);
            if record.holds.is_empty() {
                self.nodes.remove(&node);
            }
        }
    }

    /// The recipients of all holds.
    pub fn recipients(&self) -> impl Iterator<Item = &T> {
        self.holds.values().map(|hold| &hold.recipient)
    }

    /// Records that a pod of this node is new, or has changed in a way that the node must act on.
    pub fn record_pod_change(&mut self, node: &str, now: Duration) {
        let Some(record) = self.nodes.get_mut(node) else { return };
        record.pods_changed_at = Some(now);
        if let Some(&newest) = record.holds.last() {
            self.check_urgency(newest, now);
        }
    }

    /// Sets whether this master is ready.
    pub fn set_serving(&mut self, is_serving: bool, now: Duration) {
        if std::mem::replace(&mut self.is_serving, is_serving) != is_serving {
            self.serving_changed_at = now;
            self.update_status(now);
        }
    }

    /// Tells all nodes that this master is about to stop. That cannot be undone.
    pub fn leave(&mut self, now: Duration) {
        self.is_leaving = true;
        self.update_status(now);
    }

    /// Sets what this master thinks of the other masters.
    pub fn set_verdicts(&mut self, verdicts: Vec<(Member, Verdict)>, now: Duration) {
        self.verdicts = verdicts;
        self.update_status(now);
    }

    /// Sets the announced settings. The spread changes with each new node, so only a large change is sent to all.
    pub fn announce(&mut self, lease_interval_seconds: Option<u32>, spread: Duration) {
        let has_new_spread = spread.max(self.told_spread) * 2 > spread.min(self.told_spread) * 3;
        if has_new_spread || lease_interval_seconds != self.status.lease_interval_seconds {
            self.told_spread = spread;
            self.untold.extend(self.holds.keys());
        }
        self.status.lease_interval_seconds = lease_interval_seconds;
        self.status.spread = spread;
    }

    /// When [`Roster::tick`] is due. None while there is nothing to do.
    pub fn next_tick(&self) -> Option<Duration> {
        let has_work = !self.outbox.is_empty() || !self.untold.is_empty() || self.next_pressing().is_some();
        let leisure_at = self.leisure_at().filter(|_| !self.preferred.is_empty());
        let due = [has_work.then_some(Duration::ZERO), leisure_at, self.unready_at()].into_iter().flatten().min()?;
        Some(due.max(self.ticked_at + TICK))
    }

    /// Returns what to send now. `lateness` is how much later than planned this call comes.
    pub fn tick(&mut self, now: Duration, lateness: Duration) -> Vec<(T, Message)> {
        self.update_status(now);
        let is_pressing = self.next_pressing().is_some();
        let has_leisure = self.leisure_at().is_some_and(|at| at <= now);
        for _ in 0..self.pace.tick(now, lateness, is_pressing) {
            let preferred = || self.preferred.first().copied().filter(|_| !is_pressing && has_leisure);
            let Some(id) = self.next_pressing().or_else(preferred) else { break };
            self.call(id, now);
        }
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.ticked_at, now)).min(CREDIT_MAX);
        for _ in 0..(STATUSES_PER_SECOND * elapsed.as_secs_f64()) as usize {
            let Some(id) = self.untold.pop_first() else { break };
            self.send(id, Message::Status);
        }
        std::mem::take(&mut self.outbox)
    }

    fn may_call(&self) -> bool {
        self.is_serving && !self.is_leaving
    }

    fn leisure_at(&self) -> Option<Duration> {
        self.may_call().then(|| self.serving_changed_at + PROVEN_AFTER)
    }

    /// When the master must say that it is not ready.
    fn unready_at(&self) -> Option<Duration> {
        let after = if self.status.spread.is_zero() { UNREADY_AFTER.0 } else { UNREADY_AFTER.1 };
        (!self.is_serving && self.status.state != State::Unready).then(|| self.serving_changed_at + after)
    }

    fn standbys_of(&self, peer: Member) -> impl Iterator<Item = HoldId> {
        self.waiting.range((peer, HoldId(0))..=(peer, HoldId(u64::MAX))).map(|(_, id)| *id)
    }

    /// The next node that has no working primary.
    fn next_pressing(&self) -> Option<HoldId> {
        let failed_peers = self.status.lost.iter().chain(&self.status.leaving);
        let oldest = || failed_peers.filter_map(|peer| self.standbys_of(*peer).next()).min();
        let next = self.urgent.first().copied().or_else(oldest).or_else(|| self.needed.first().copied());
        next.filter(|_| self.may_call())
    }

    fn check_urgency(&mut self, id: HoldId, now: Duration) {
        let Some(hold) = self.holds.get(&id) else { return };
        let Some(peer) = hold.role.peer() else { return };
        if !self.status.warns_of(peer) && !self.needed.contains(&id) || !self.waiting.contains(&(peer, id)) {
            return;
        }
        let changed_at = hold.node.as_ref().and_then(|node| self.nodes.get(node)?.pods_changed_at);
        if changed_at.is_some_and(|at| now <= at + RECENT) {
            self.urgent.insert(id);
        }
    }

    fn call(&mut self, id: HoldId, now: Duration) {
        self.dequeue(id);
        // The node follows a call only if it knows the reason.
        if self.untold.remove(&id) {
            self.send(id, Message::Status);
        }
        self.send(id, Message::Call);
        if let Some(record) = self.holds.get(&id).and_then(|hold| self.nodes.get_mut(hold.node.as_ref()?)) {
            record.called_at = Some(now);
            record.pods_changed_at = None;
        }
    }

    fn dequeue(&mut self, id: HoldId) {
        if let Some(peer) = self.holds.get(&id).and_then(|hold| hold.role.peer()) {
            self.waiting.remove(&(peer, id));
            for queue in [&mut self.urgent, &mut self.needed, &mut self.preferred] {
                queue.remove(&id);
            }
        }
    }

    fn send(&mut self, id: HoldId, message: Message) {
        self.outbox.extend(self.holds.get(&id).map(|hold| (hold.recipient.clone(), message)));
    }

    fn update_status(&mut self, now: Duration) {
        let mut next = self.status.clone();
        if self.is_serving {
            let peers = |wanted| self.verdicts.iter().filter(move |(_, verdict)| *verdict == wanted).map(|peer| peer.0);
            next.state = if self.is_leaving { State::Leaving } else { State::Ready };
            next.lost = peers(Verdict::Lost).collect();
            next.leaving = peers(Verdict::Leaving).collect();
        } else if self.unready_at().is_some_and(|at| at <= now) {
            next = Status { state: State::Unready, lost: Vec::new(), leaving: Vec::new(), ..next };
        }
        if next == self.status {
            return;
        }
        let before = std::mem::replace(&mut self.status, next);
        let view = |status: &Status, peer| (status.lost.contains(&peer), status.leaving.contains(&peer));
        // A node needs its standby's opinion only about its primary.
        let is_concerned = |hold: &Hold<T>| {
            before.state != self.status.state
                || hold.role.peer().is_none_or(|peer| view(&before, peer) != view(&self.status, peer))
        };
        self.untold.extend(self.holds.iter().filter(|(_, hold)| is_concerned(hold)).map(|(id, _)| *id));
        self.urgent.retain(|id| {
            let peer = self.holds.get(id).and_then(|hold| hold.role.peer());
            self.needed.contains(id) || peer.is_some_and(|peer| self.status.warns_of(peer))
        });
        let newly_failed = self.status.lost.iter().chain(&self.status.leaving).filter(|peer| !before.warns_of(**peer));
        for id in newly_failed.flat_map(|peer| self.standbys_of(*peer)).collect::<Vec<_>>() {
            self.check_urgency(id, now);
        }
    }
}
