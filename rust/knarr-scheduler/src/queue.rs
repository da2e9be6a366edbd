//! The queue of pods that wait to be scheduled.
//!
//! ```text
//!                 ready now                      no node fits
//!   (active) ----------------> schedule() ----------------------> (parked)
//!      ^                                                             |
//!      |  back-off over                        something changed, or five minutes passed
//!      +-------------------- (backing off) <-------------------------+
//! ```
//!
//! Pods of higher priority come first. Within a priority, namespaces take turns in rounds, and older pods come first
//! in a round. The back-off is 1 s, and doubles with each failure up to 10 s. Source, except for the rounds:
//! kube-scheduler, `backend/queue`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_base::Instant;
use knarr_value::Str;

use crate::HashMap;

const SECOND: u64 = 1_000_000_000;
const BACKOFF_INITIAL: u64 = SECOND;
const BACKOFF_MAX: u64 = 10 * SECOND;
const PARKED_MAX: u64 = 300 * SECOND;
/// Maximum pods per namespace in one round.
const ROUND_PODS: u64 = 16;

/// `namespace/name`, shared by all references to the pod.
pub type Key = Arc<str>;

/// The position in the active queue: lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    priority: Reverse<i64>,
    round: u64,
    sequence: u64,
}

#[derive(Clone, Debug)]
enum State {
    Active(Position),
    BackingOff { until: Instant },
    Parked { since: Instant },
}

#[derive(Clone, Debug)]
struct QueuedPod {
    uid: Str,
    priority: i64,
    sequence: u64,
    attempts: u32,
    failed_at: Instant,
    state: State,
}

/// The waiting pods, and what they wait for.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    waiting: HashMap<Key, QueuedPod>,
    active: BTreeMap<Position, Key>,
    /// The pods in back-off, ordered by the time at which the back-off ends, then by sequence number.
    backing_off: BTreeMap<(Instant, u64), Key>,
    parked: BTreeMap<(Instant, u64), Key>,
    /// The next ticket number for each priority and namespace. A pod takes a ticket when it becomes active, and its
    /// round is that number divided by [`ROUND_PODS`].
    tickets: HashMap<(i64, Str), u64>,
    /// Disables the round-robin between namespaces.
    pub is_fifo: bool,
    sequence: u64,
}

impl Queue {
    pub fn has_ready_pods(&self) -> bool {
        !self.active.is_empty()
    }

    /// How many pods are ready, backing off, and parked.
    pub fn lengths(&self) -> [usize; 3] {
        [self.active.len(), self.backing_off.len(), self.parked.len()]
    }

    /// Adds or updates a pod. `changed` says whether a field that affects scheduling has changed.
    pub fn put(&mut self, key: &Key, uid: &Str, priority: i64, changed: bool) {
        if let Some(waiting) = self.waiting.get(key) {
            if waiting.uid == *uid {
                if changed || waiting.priority != priority {
                    let (attempts, sequence) = (waiting.attempts, waiting.sequence);
                    self.remove(key);
                    self.insert_active(key.clone(), uid.clone(), priority, sequence, attempts);
                }
                return;
            }
            self.remove(key);
        }
        self.sequence += 1;
        self.insert_active(key.clone(), uid.clone(), priority, self.sequence, 0);
    }

    pub fn remove(&mut self, key: &Key) {
        let Some(waiting) = self.waiting.remove(key) else { return };
        match waiting.state {
            State::Active(position) => drop(self.active.remove(&position)),
            State::BackingOff { until } => drop(self.backing_off.remove(&(until, waiting.sequence))),
            State::Parked { since } => drop(self.parked.remove(&(since, waiting.sequence))),
        }
    }

    /// Returns the next pod to try, and parks it. The pod stays parked until the caller assigns and removes it.
    pub fn next(&mut self, now: Instant) -> Option<Key> {
        self.activate_due(now);
        let (_, key) = self.active.pop_first()?;
        // Reset the ticket counters when there are more counters than active pods. Such a short backlog needs no
        // round-robin between namespaces.
        if self.tickets.len() > self.active.len() {
            self.tickets.clear();
        }
        if let Some(waiting) = self.waiting.get_mut(&key) {
            waiting.attempts = waiting.attempts.saturating_add(1);
            waiting.state = State::Parked { since: now };
            self.parked.insert((now, waiting.sequence), key.clone());
        }
        Some(key)
    }

    /// Parks a pod that was tried along with its gang, and counts the attempt as `next` does.
    pub fn park_gang_member(&mut self, key: &Key, now: Instant) {
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        match std::mem::replace(&mut waiting.state, State::Parked { since: now }) {
            State::Active(position) => drop(self.active.remove(&position)),
            State::BackingOff { until } => drop(self.backing_off.remove(&(until, waiting.sequence))),
            State::Parked { since } => drop(self.parked.remove(&(since, waiting.sequence))),
        }
        waiting.attempts = waiting.attempts.saturating_add(1);
        self.parked.insert((now, waiting.sequence), key.clone());
    }

    /// Records when a parked pod failed to fit. Its back-off counts from then.
    pub fn record_failure(&mut self, key: &Key, now: Instant) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.failed_at = now;
        }
    }

    /// Requeues a pod whose binding failed, with a back-off.
    pub fn requeue(&mut self, key: &Key, uid: &Str, priority: i64, now: Instant) {
        self.remove(key);
        self.sequence += 1;
        let state = State::Parked { since: now };
        self.parked.insert((now, self.sequence), key.clone());
        let waiting =
            QueuedPod { uid: uid.clone(), priority, sequence: self.sequence, attempts: 1, failed_at: now, state };
        self.waiting.insert(key.clone(), waiting);
        self.move_to_backoff(key);
    }

    /// Moves all parked pods to the back-off queue, after a change that may make them schedulable.
    pub fn unpark_all(&mut self) {
        for key in std::mem::take(&mut self.parked).into_values() {
            self.move_to_backoff(&key);
        }
    }

    /// Moves each parked pod to the back-off queue if `concerns` returns true for it.
    pub fn unpark_matching(&mut self, concerns: impl Fn(&Key) -> bool) {
        let keys: Vec<Key> = self.parked.values().filter(|key| concerns(key)).cloned().collect();
        keys.iter().for_each(|key| self.move_to_backoff(key));
    }

    /// Moves one pod to the back-off queue, if it is parked.
    pub fn unpark(&mut self, key: &Key) {
        if self.waiting.get(key).is_some_and(|waiting| matches!(waiting.state, State::Parked { .. })) {
            self.move_to_backoff(key);
        }
    }

    pub fn contains(&self, key: &Key, uid: &str) -> bool {
        self.waiting.get(key).is_some_and(|waiting| waiting.uid == uid)
    }

    /// Schedules a pod's next attempt for `time`, replacing its back-off. Does nothing if the pod is already active.
    pub fn retry_at(&mut self, key: &Key, time: Instant) {
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        match waiting.state {
            State::Active(_) => return,
            State::BackingOff { until } => drop(self.backing_off.remove(&(until, waiting.sequence))),
            State::Parked { since } => drop(self.parked.remove(&(since, waiting.sequence))),
        }
        waiting.state = State::BackingOff { until: time };
        self.backing_off.insert((time, waiting.sequence), key.clone());
    }

    pub fn attempts(&self, key: &Key) -> u32 {
        self.waiting.get(key).map_or(0, |waiting| waiting.attempts)
    }

    /// Restores a requeued pod's attempt count, and recomputes its back-off from that count.
    pub fn restore_attempts(&mut self, key: &Key, attempts: u32) {
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        waiting.attempts = attempts;
        let until = Instant(waiting.failed_at.0.saturating_add(backoff(attempts)));
        self.retry_at(key, until);
    }

    /// Subtracts the attempt that `next` has counted, for a pod that was not tried after all.
    pub fn discount_attempt(&mut self, key: &Key) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.attempts = waiting.attempts.saturating_sub(1);
        }
    }

    /// The time at which `next` may return another pod.
    pub fn wakes_at(&self) -> Option<Instant> {
        let backing_off = self.backing_off.keys().next().map(|(until, _)| *until);
        let parked = self.parked.keys().next().map(|(since, _)| Instant(since.0.saturating_add(PARKED_MAX)));
        [backing_off, parked].into_iter().flatten().min()
    }

    fn activate_due(&mut self, now: Instant) {
        while let Some(due) =
            self.parked.first_entry().filter(|first| first.key().0.0.saturating_add(PARKED_MAX) <= now.0)
        {
            let key = due.remove();
            self.move_to_backoff(&key);
        }
        while let Some(due) = self.backing_off.first_entry().filter(|first| first.key().0 <= now) {
            let key = due.remove();
            let Some(&QueuedPod { priority, sequence, .. }) = self.waiting.get(&key) else { continue };
            let position = self.activate(&key, priority, sequence);
            self.waiting.entry(key).and_modify(|waiting| waiting.state = State::Active(position));
        }
    }

    /// Moves a parked pod to the back-off queue.
    fn move_to_backoff(&mut self, key: &Key) {
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        if let State::Parked { since } = waiting.state {
            self.parked.remove(&(since, waiting.sequence));
        }
        let until = Instant(waiting.failed_at.0.saturating_add(backoff(waiting.attempts)));
        waiting.state = State::BackingOff { until };
        self.backing_off.insert((until, waiting.sequence), key.clone());
    }

    /// Adds a pod to the active queue, in the current round of its priority. If the pod's namespace has used up its
    /// share of that round, the pod goes into the first later round that has room.
    fn activate(&mut self, key: &Key, priority: i64, sequence: u64) -> Position {
        let mut position = Position { priority: Reverse(priority), round: 0, sequence };
        if !self.is_fifo {
            let head = self.active.range(Position { sequence: 0, ..position }..).next();
            let current_round =
                head.filter(|(head, _)| head.priority == position.priority).map_or(0, |(head, _)| head.round);
            let namespace = key.split('/').next().unwrap_or_default();
            let ticket = self.tickets.entry((priority, namespace.into())).or_default();
            *ticket = (*ticket).max(current_round * ROUND_PODS);
            position.round = *ticket / ROUND_PODS;
            *ticket += 1;
        }
        self.active.insert(position, key.clone());
        position
    }

    fn insert_active(&mut self, key: Key, uid: Str, priority: i64, sequence: u64, attempts: u32) {
        let state = State::Active(self.activate(&key, priority, sequence));
        self.waiting.insert(key, QueuedPod { uid, priority, sequence, attempts, failed_at: Instant(0), state });
    }
}

/// The back-off of a pod after `attempts` failures, in ns.
fn backoff(attempts: u32) -> u64 {
    // Cap the shift so that it cannot overflow. The fifth attempt already reaches the maximum.
    (BACKOFF_INITIAL << attempts.saturating_sub(1).min(4)).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key::from(name)
    }

    #[test]
    fn higher_priority_first_then_who_came_first() {
        let mut queue = Queue::default();
        for (name, priority) in [("a", 0), ("b", 10), ("c", 0), ("d", 10)] {
            queue.put(&key(name), &Str::from(name), priority, false);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.next(Instant(0))).map(|k| k.to_string()).collect();
        assert_eq!(order, ["b", "d", "a", "c"]);
    }

    #[test]
    fn a_parked_pod_waits_for_a_change_and_for_its_back_off() {
        let mut queue = Queue::default();
        let pod = key("a");
        queue.put(&pod, &Str::from("u"), 0, false);
        assert_eq!(queue.next(Instant(0)), Some(pod.clone()));
        queue.record_failure(&pod, Instant(0));
        assert_eq!(queue.next(Instant(200 * SECOND)), None, "nothing changed");
        queue.unpark_all();
        assert_eq!(queue.next(Instant(200 * SECOND)), Some(pod.clone()));
        queue.record_failure(&pod, Instant(200 * SECOND));
        queue.unpark_all();
        assert_eq!(queue.wakes_at(), Some(Instant(202 * SECOND)), "the second back-off is two seconds");
        assert_eq!(queue.next(Instant(201 * SECOND)), None);
        assert_eq!(queue.next(Instant(202 * SECOND)), Some(pod));
    }

    #[test]
    fn a_parked_pod_is_tried_again_after_five_minutes() {
        let mut queue = Queue::default();
        let pod = key("a");
        queue.put(&pod, &Str::from("u"), 0, false);
        queue.next(Instant(0));
        queue.record_failure(&pod, Instant(0));
        assert_eq!(queue.wakes_at(), Some(Instant(PARKED_MAX)));
        assert_eq!(queue.next(Instant(PARKED_MAX)), Some(pod));
    }

    #[test]
    fn a_pod_made_again_under_its_name_starts_anew() {
        let mut queue = Queue::default();
        let pod = key("a");
        queue.put(&pod, &Str::from("u1"), 0, false);
        queue.next(Instant(0));
        queue.record_failure(&pod, Instant(0));
        queue.put(&pod, &Str::from("u2"), 0, false);
        assert_eq!(queue.next(Instant(0)), Some(pod.clone()));
        queue.remove(&pod);
        assert!(queue.waiting.is_empty() && queue.wakes_at().is_none());
    }

    #[test]
    fn back_off_doubles_to_ten_seconds() {
        let seconds: Vec<_> = (1..=7).map(|n| backoff(n) / SECOND).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 10, 10, 10]);
        assert!((5..200).chain([u32::MAX]).all(|n| backoff(n) == BACKOFF_MAX));
    }
}
