//! Pods that have a node, and wait there until their claims have volumes.

use std::time::Duration;

use knarr_base::Instant;

use super::gang::GangBinding;
use super::{Assignment, BindingFailure, Outcome, PendingAssignment, Scheduler, pod_key};
use crate::HashMap;
use crate::attachments::ClaimName;
use crate::gang::GangKey;
use crate::nodes::Ordinal;
use crate::pod::Pod;
use crate::queue::Key;
use crate::volumes::{Reservation, Volumes};

#[derive(Clone)]
pub(super) struct PendingBinding {
    choice: PendingAssignment,
    /// When the pod stops waiting for its volumes.
    deadline: Instant,
    /// The gang with which the pod must be bound, if any.
    pub gang_binding: Option<GangBinding>,
}

/// How many members of a gang wait to be bound, and whether their volumes are ready.
struct GangReadiness {
    members: usize,
    /// Whether the claims of all waiting members are bound.
    ready: bool,
}

impl BindingFailure {
    /// Creates the failure for a pod whose volumes could not be bound.
    pub fn from_volume_error(assignment: Assignment, why: &str) -> Self {
        BindingFailure { assignment, message: format!("running PreBind plugin \"VolumeBinding\": {why}") }
    }
}

impl Scheduler {
    /// Reserves volumes for the unbound claims, so that later pods cannot choose the same volumes.
    pub(super) fn reserve_volumes(&mut self, unbound: &[ClaimName], at: Ordinal) -> Vec<Reservation> {
        if unbound.is_empty() {
            return Vec::new();
        }
        self.state.volumes.reserve(unbound, self.state.nodes.host(at))
    }

    /// Takes an assigned pod out of the queue. With `gang_binding`, it is bound only when its gang is.
    pub(super) fn assign(
        &mut self,
        key: Key,
        pod: &Pod,
        at: Ordinal,
        reservations: Vec<Reservation>,
        gang_binding: Option<GangBinding>,
        now: Instant,
    ) -> Outcome {
        self.queue.remove(&key);
        let assignment = Assignment::new(pod, &self.state.nodes.name[at.index()]);
        if reservations.is_empty() && gang_binding.is_none() {
            return Outcome::Assigned(assignment);
        }
        let profile = &self.profiles[self.profile_of(pod).unwrap_or(0)].0;
        let deadline = now + Duration::from_secs(profile.bind_timeout_seconds);
        if !reservations.is_empty() {
            self.binding_due = Some(self.binding_due.map_or(deadline, |due| due.min(deadline)));
        }
        let choice = PendingAssignment { assignment, reservations };
        self.binding.insert(key, PendingBinding { choice: choice.clone(), deadline, gang_binding });
        Outcome::Chosen(choice)
    }

    /// Whether the pod still waits for its volumes. One failed gang member ends the wait of all members.
    pub fn is_binding(&self, assignment: &Assignment) -> bool {
        self.binding.contains_key(&pod_key(&assignment.namespace, &assignment.name))
    }

    /// Whether the pod waits for its volumes, and not as a member of a gang.
    pub fn is_binding_alone(&self, assignment: &Assignment) -> bool {
        let binding = self.binding.get(&pod_key(&assignment.namespace, &assignment.name));
        binding.is_some_and(|binding| binding.gang_binding.is_none())
    }

    /// Takes the pods that still wait for their volumes out of `victims`. They are scheduled again, not deleted.
    pub(super) fn requeue_unbound_victims(&mut self, victims: &mut Vec<Assignment>, now: Instant) -> Vec<Outcome> {
        let waiting: Vec<_> = victims.extract_if(.., |victim| self.is_binding(victim)).collect();
        let requeue = |victim: Assignment| {
            if self.is_binding(&victim) {
                self.forget(&victim, now);
            }
            Outcome::Failed(BindingFailure::from_volume_error(
                victim,
                "binding volumes: preempted by DefaultPreemption",
            ))
        };
        waiting.into_iter().map(requeue).collect()
    }

    /// Ends a pod's wait but keeps its reserved volumes. Used in snapshots, which have no volume binder.
    pub(crate) fn keep_volumes(&mut self, assignment: &Assignment) {
        self.binding.remove(&pod_key(&assignment.namespace, &assignment.name));
    }

    /// Ends the wait of a pod, and frees the volumes that are only reserved for it.
    pub(super) fn cancel_binding(&mut self, key: &Key) -> Option<PendingBinding> {
        let binding = self.binding.remove(key)?;
        self.state.volumes.cancel(&binding.choice.reservations);
        // Recheck the other bindings: the pod's gang may be too small now, or pods may share its claims.
        self.claims_changed = true;
        Some(binding)
    }

    /// Applies a change of CSI drivers or capacities. `change` returns whether more volumes can be created. Capacities
    /// change often, so only pods with claims are retried.
    pub fn change_capacity(&mut self, change: impl FnOnce(&mut Volumes) -> bool) {
        self.capacity_grew |= change(&mut self.state.volumes);
    }

    pub(super) fn retry_if_capacity_grew(&mut self) {
        if std::mem::take(&mut self.capacity_grew) {
            let pods = &self.pods;
            self.queue.unpark_matching(|key| pods.get(key).is_some_and(|entry| !entry.pod.claims.is_empty()));
        }
    }

    /// Assigns the pods whose claims are now bound, and requeues those whose binding failed or timed out.
    pub(super) fn poll_bindings(&mut self, now: Instant) -> Vec<Outcome> {
        if !std::mem::take(&mut self.claims_changed) && self.binding_due.is_none_or(|due| now < due) {
            return Vec::new();
        }
        let checked: Vec<_> =
            self.binding.iter().map(|(key, each)| (key, each, self.check_binding(each, now))).collect();
        let mut gathered: HashMap<&GangKey, GangReadiness> = HashMap::default();
        for (_, binding, verdict) in &checked {
            let Some(gang_binding) = &binding.gang_binding else { continue };
            let gang = gathered.entry(&gang_binding.name).or_insert(GangReadiness { members: 0, ready: true });
            gang.members += 1;
            gang.ready &= *verdict == Ok(true);
        }
        let (mut outcomes, mut bound, mut refused, mut due) = (Vec::new(), Vec::new(), Vec::new(), None);
        for (key, PendingBinding { choice: PendingAssignment { assignment, .. }, deadline, gang_binding }, verdict) in
            checked
        {
            let with = gang_binding.as_ref().and_then(|each| Some((each, gathered.get(&each.name)?)));
            let enough = with.is_none_or(|(each, gang)| gang.members + self.gangs.bound_count(&each.name) >= each.min);
            match verdict {
                Err(why) => {
                    let why = format!("binding volumes: {why}");
                    outcomes.push(Outcome::Failed(BindingFailure::from_volume_error(assignment.clone(), &why)));
                    refused.push(assignment.clone());
                }
                Ok(_) if !enough => refused.push(assignment.clone()),
                Ok(true) if with.is_none_or(|(_, gang)| gang.ready) => {
                    outcomes.push(Outcome::Assigned(assignment.clone()));
                    bound.push(key.clone());
                }
                Ok(true) => {}
                Ok(false) => due = Some(due.map_or(*deadline, |due: Instant| due.min(*deadline))),
            }
        }
        drop(gathered);
        self.binding_due = due;
        for key in &bound {
            self.binding.remove(key);
        }
        for assignment in &refused {
            if self.is_binding(assignment) {
                self.forget(assignment, now);
            }
        }
        outcomes
    }

    /// Whether the pod's own volumes are ready. Errors: why it cannot be bound to its node.
    fn check_binding(&self, binding: &PendingBinding, now: Instant) -> Result<bool, String> {
        let PendingAssignment { assignment: Assignment { node, .. }, reservations } = &binding.choice;
        let at = self.state.nodes.ordinal(node);
        let at = at.ok_or_else(|| format!("failed to get node {node:?}: node {node:?} not found"))?;
        let ready = self.state.volumes.check_bindings(reservations, self.state.nodes.host(at))?;
        if !ready && binding.deadline <= now {
            return Err("context deadline exceeded".into());
        }
        Ok(ready)
    }
}
