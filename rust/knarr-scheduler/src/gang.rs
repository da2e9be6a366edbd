//! Tracks the members and deadlines of gangs, which are groups of pods that are scheduled together.
//!
//! ```text
//!   some members get nodes --> (incomplete) --enough are bound--> (complete)
//!                                   '--time is over--> due: all members give their nodes back
//! ```

use std::collections::BTreeSet;

use knarr_base::Instant;
use knarr_value::Str;

use crate::HashMap;
use crate::pod::Pod;
use crate::pod::gang::Gang;
use crate::queue::Key;

const SECOND: u64 = 1_000_000_000;
/// Minimum delay between the releases of two gangs. By default, pods terminate within 30 s and waiting pods are retried
/// within another 10 s, so the second gang can complete on the nodes of the first.
const RELEASE_INTERVAL_NS: u64 = 60 * SECOND;

/// Namespace and group.
pub type GangKey = (Str, Str);

#[derive(Clone, Debug, Default)]
struct Members {
    keys: BTreeSet<Key>,
    /// The number of members that are bound to a node.
    bound: usize,
    /// Pod counts by controller uid.
    by_controller: HashMap<Str, ControllerCounts>,
    /// The deadline at which an incomplete gang releases its nodes.
    deadline: Option<Instant>,
}

/// One controller's pod counts within a gang.
#[derive(Clone, Debug, Default)]
struct ControllerCounts {
    members: usize,
    succeeded: usize,
}

impl Members {
    /// Updates the counts for a pod that joins or leaves the gang.
    fn count_pod(&mut self, key: &Key, pod: &Pod, gang: &Gang, joins: bool) {
        let add = |count: &mut usize| *count = if joins { *count + 1 } else { *count - 1 };
        let run = self.by_controller.entry(gang.controller.clone()).or_default();
        if pod.succeeded {
            add(&mut run.succeeded);
        } else {
            add(&mut run.members);
            if !pod.node.is_empty() {
                add(&mut self.bound);
            }
            if joins {
                self.keys.insert(key.clone());
            } else {
                self.keys.remove(key);
            }
        }
        if run.members + run.succeeded == 0 {
            self.by_controller.remove(&gang.controller);
        }
    }

    fn succeeded_count(&self) -> usize {
        let counts = |(controller, run): &(&Str, &ControllerCounts)| !controller.is_empty() && run.members > 0;
        self.by_controller.iter().filter(counts).map(|(_, run)| run.succeeded).sum()
    }
}

/// The members of all gangs.
///
/// A succeeded pod is not a member, but it counts towards the minimum while its controller still has members. Otherwise
/// a late replacement pod would wait for pods that have already finished. A later Job with the same group is another
/// controller, so its count starts from zero. Failed pods do not count, because they are replaced.
#[derive(Clone, Debug, Default)]
pub struct Gangs {
    by_name: HashMap<GangKey, Members>,
    deadlines: BTreeSet<(Instant, GangKey)>,
}

/// Returns the pod's gang, unless the pod has failed or is being deleted.
fn gang_of(pod: &Pod) -> Option<(GangKey, &Gang)> {
    let gang = pod.gang.as_ref().filter(|_| !pod.deleting && (!pod.ended || pod.succeeded))?;
    Some(((pod.namespace.clone(), gang.group.clone()), gang))
}

impl Gangs {
    /// Updates membership after a pod change. `before` is None for a new pod, `after` for a deleted pod.
    pub fn update_pod(&mut self, key: &Key, before: Option<&Pod>, after: Option<&Pod>) {
        let (left, joined) = (before.and_then(gang_of), after.and_then(gang_of));
        if let (Some((name, gang)), Some(pod)) = (&left, before)
            && let Some(members) = self.by_name.get_mut(name)
        {
            members.count_pod(key, pod, gang, false);
        }
        if let (Some((name, gang)), Some(pod)) = (&joined, after) {
            self.by_name.entry(name.clone()).or_default().count_pod(key, pod, gang, true);
            if gang.min.is_none_or(|min| self.bound_count(name) >= min) {
                self.cancel_timeout(name);
            }
        }
        if let Some((name, _)) = left
            && let Some(members) = self.by_name.get(&name)
            && members.keys.is_empty()
        {
            let forgotten = members.by_controller.is_empty();
            self.cancel_timeout(&name);
            if forgotten {
                self.by_name.remove(&name);
            }
        }
    }

    pub fn members(&self, name: &GangKey) -> Vec<Key> {
        self.by_name.get(name).map_or_default(|members| members.keys.iter().cloned().collect())
    }

    /// How many of the gang's pods are bound to a node or have succeeded.
    pub fn bound_count(&self, name: &GangKey) -> usize {
        self.by_name.get(name).map_or(0, |members| members.bound + members.succeeded_count())
    }

    /// The number of succeeded pods that count towards the gang's minimum.
    pub fn succeeded_count(&self, name: &GangKey) -> usize {
        self.by_name.get(name).map_or(0, Members::succeeded_count)
    }

    /// Starts the timeout of an incomplete gang that holds nodes. A running timeout is reset only if `restart` is set.
    pub fn start_timeout(&mut self, name: &GangKey, gang: &Gang, now: Instant, restart: bool) {
        let Some(members) = self.by_name.get_mut(name).filter(|members| restart || members.deadline.is_none()) else {
            return;
        };
        let until = Instant(now.0.saturating_add(gang.timeout_seconds.saturating_mul(SECOND)));
        if let Some(before) = members.deadline.replace(until) {
            self.deadlines.remove(&(before, name.clone()));
        }
        self.deadlines.insert((until, name.clone()));
    }

    fn cancel_timeout(&mut self, name: &GangKey) {
        if let Some(until) = self.by_name.get_mut(name).and_then(|members| members.deadline.take()) {
            self.deadlines.remove(&(until, name.clone()));
        }
    }

    /// Returns the next gang whose deadline has passed, and clears that deadline.
    pub fn pop_expired(&mut self, now: Instant) -> Option<GangKey> {
        let (_, name) = self.deadlines.first().filter(|(until, _)| *until <= now)?.clone();
        self.cancel_timeout(&name);
        Some(name)
    }

    /// After a gang has released its nodes, gives the other gangs more time to complete.
    pub fn extend_deadlines(&mut self, now: Instant) {
        let later = Instant(now.0.saturating_add(RELEASE_INTERVAL_NS));
        while let Some((until, name)) = self.deadlines.first().filter(|(until, _)| *until < later).cloned() {
            self.deadlines.remove(&(until, name.clone()));
            if let Some(members) = self.by_name.get_mut(&name) {
                members.deadline = Some(later);
                self.deadlines.insert((later, name));
            }
        }
    }

    /// The earliest deadline of any gang.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(until, _)| *until)
    }
}
