//! Handles pods whose node has been chosen, but which cannot be bound until their claims have volumes and devices.

use std::time::Duration;

use knarr_base::Instant;

use super::{Assignment, BindingFailure, Outcome, PendingAssignment, Scheduler, pod_key};
use crate::HashMap;
use crate::devices::DeviceReservation;
use crate::gang::GangKey;
use crate::nodes::Ordinal;
use crate::pod::Pod;
use crate::queue::Key;
use crate::state::SchedulingRequest;
use crate::volumes::{Reservation, Volumes};

/// The node chosen for a pod, and the volumes and devices reserved there for the pod's claims.
pub(super) struct Reserved {
    pub at: Ordinal,
    pub volumes: Vec<Reservation>,
    pub devices: Option<DeviceReservation>,
}

impl Reserved {
    pub fn needs_to_wait(&self) -> bool {
        !self.volumes.is_empty() || self.devices.is_some()
    }
}

#[derive(Clone)]
pub(super) struct PendingBinding {
    pub choice: PendingAssignment,
    /// When the pod stops waiting for its volumes.
    deadline: Instant,
    /// The pod's device claims, and when it stops waiting for them.
    pub devices: Option<(DeviceReservation, Instant)>,
    pub attempts: u32,
    /// The gang with which the pod must be bound, if any.
    pub gang_binding: Option<GangBinding>,
}

/// A gang whose members are bound together.
#[derive(Clone, Debug)]
pub(super) struct GangBinding {
    pub name: GangKey,
    pub min: usize,
}

/// How many members of a gang wait to be bound, and whether their volumes are ready.
struct GangReadiness {
    members: usize,
    /// Whether the claims of all waiting members are bound.
    ready: bool,
}

impl BindingFailure {
    fn from_device_error(assignment: Assignment, why: &str) -> Self {
        BindingFailure { assignment, message: format!("running PreBind plugin \"DynamicResources\": {why}") }
    }

    /// Creates the failure for a pod whose volumes could not be bound.
    pub fn from_volume_error(assignment: Assignment, why: &str) -> Self {
        BindingFailure { assignment, message: format!("running PreBind plugin \"VolumeBinding\": {why}") }
    }
}

impl Scheduler {
    /// Reserves volumes and devices for the pod's claims, so that later pods cannot choose the same ones.
    pub(super) fn reserve(&mut self, pod: &Pod, request: &SchedulingRequest, at: Ordinal) -> Result<Reserved, String> {
        let state = &mut self.state;
        let mut reserved = Reserved { at, volumes: Vec::new(), devices: None };
        if let Some(needs) = &request.devices {
            let devices = state.devices.reserve(pod, needs, &state.nodes, at, &mut *self.rng);
            reserved.devices = devices.map_err(|why| format!("running Reserve plugin \"DynamicResources\": {why}"))?;
        }
        if !request.unbound.is_empty() {
            reserved.volumes = state.volumes.reserve(&request.unbound, state.nodes.host(at));
        }
        Ok(reserved)
    }

    /// Takes an assigned pod out of the queue. With `gang_binding`, the pod is bound only together with its gang.
    pub(super) fn assign(
        &mut self,
        key: Key,
        pod: &Pod,
        reserved: Reserved,
        gang_binding: Option<GangBinding>,
        now: Instant,
    ) -> Outcome {
        let assignment = Assignment::new(pod, &self.state.nodes.name[reserved.at.index()]);
        if !reserved.needs_to_wait() && gang_binding.is_none() {
            self.queue.remove(&key);
            return Outcome::Assigned(assignment);
        }
        let attempts = self.queue.attempts(&key);
        self.queue.remove(&key);
        let profile = &self.profiles[self.profile_of(pod).unwrap_or(0)].0;
        let deadline = now + Duration::from_secs(profile.bind_timeout_seconds);
        let devices = reserved.devices.map(|devices| {
            self.bindings_to_check.insert(key.clone()); // the pod's claims may be ready already
            let timeout = self.state.devices.timeout(&devices, profile.device_binding_timeout);
            (devices, now + timeout)
        });
        let reservations = reserved.volumes;
        if !reservations.is_empty() {
            self.binding_due = Some(self.binding_due.map_or(deadline, |due| due.min(deadline)));
        }
        let choice = PendingAssignment { assignment, reservations };
        self.binding.insert(key, PendingBinding { choice: choice.clone(), deadline, devices, attempts, gang_binding });
        Outcome::Chosen(choice)
    }

    /// Whether the pod is still waiting for its volumes. If one member of a gang fails, all members stop waiting.
    pub fn is_binding(&self, assignment: &Assignment) -> bool {
        self.binding.contains_key(&pod_key(&assignment.namespace, &assignment.name))
    }

    /// Whether the pod waits for its volumes and is not bound together with a gang.
    pub fn is_binding_alone(&self, assignment: &Assignment) -> bool {
        let binding = self.binding.get(&pod_key(&assignment.namespace, &assignment.name));
        binding.is_some_and(|binding| binding.gang_binding.is_none())
    }

    /// Whether the pod waits for devices that have binding conditions.
    pub fn has_binding_conditions(&self, assignment: &Assignment) -> bool {
        let binding = self.binding.get(&pod_key(&assignment.namespace, &assignment.name));
        let devices = binding.and_then(|binding| binding.devices.as_ref());
        devices.is_some_and(|(devices, _)| self.state.devices.has_binding_conditions(devices))
    }

    /// Removes from `victims` any pods that are still waiting for volumes. Those pods are requeued instead of deleted.
    pub(super) fn requeue_unbound_victims(&mut self, victims: &mut Vec<Assignment>, now: Instant) -> Vec<Outcome> {
        let waiting: Vec<_> = victims.extract_if(.., |victim| self.is_binding(victim)).collect();
        let requeue = |victim: Assignment| {
            let entry = self.pods.get(&pod_key(&victim.namespace, &victim.name));
            let has_only_devices =
                entry.is_some_and(|entry| entry.pod.devices.is_some() && entry.pod.claims.is_empty());
            if self.is_binding(&victim) {
                self.forget(&victim, now);
            }
            if has_only_devices {
                return Outcome::Failed(BindingFailure::from_device_error(victim, "preempted by DefaultPreemption"));
            }
            Outcome::Failed(BindingFailure::from_volume_error(
                victim,
                "binding volumes: preempted by DefaultPreemption",
            ))
        };
        waiting.into_iter().map(requeue).collect()
    }

    /// Ends a pod's pending binding but keeps its volumes reserved. Used in snapshots, which have no volume binder.
    pub(crate) fn keep_volumes(&mut self, assignment: &Assignment) {
        self.binding.remove(&pod_key(&assignment.namespace, &assignment.name));
    }

    fn remove_binding(&mut self, key: &Key) -> Option<PendingBinding> {
        let binding = self.binding.remove(key)?;
        if let Some((devices, _)) = &binding.devices {
            self.state.devices.end_wait(devices);
        }
        Some(binding)
    }

    /// Cancels a pod's pending binding. Frees the pod's reserved volumes, unless their reservations are already stored.
    pub(super) fn cancel_binding(&mut self, key: &Key) -> Option<PendingBinding> {
        let binding = self.remove_binding(key)?;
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
        let changed = std::mem::take(&mut self.bindings_to_check);
        let mut to_check: Vec<_> = changed.iter().filter_map(|key| self.binding.get_key_value(key)).collect();
        let mut due = self.binding_due;
        if std::mem::take(&mut self.claims_changed)
            || due.is_some_and(|due| due <= now)
            || to_check.iter().any(|(_, binding)| binding.gang_binding.is_some())
        {
            to_check = self.binding.iter().collect();
            due = None;
        } else if to_check.is_empty() {
            return Vec::new();
        }
        let checked: Vec<_> =
            to_check.into_iter().map(|(key, each)| (key, each, self.check_binding(each, now))).collect();
        let mut gathered: HashMap<&GangKey, GangReadiness> = HashMap::default();
        for (_, binding, verdict) in &checked {
            let Some(gang_binding) = &binding.gang_binding else { continue };
            let gang = gathered.entry(&gang_binding.name).or_insert(GangReadiness { members: 0, ready: true });
            gang.members += 1;
            gang.ready &= *verdict == Ok(None);
        }
        let (mut outcomes, mut bound, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for (key, PendingBinding { choice: PendingAssignment { assignment, .. }, gang_binding, .. }, verdict) in checked
        {
            let with = gang_binding.as_ref().and_then(|each| Some((each, gathered.get(&each.name)?)));
            let enough = with.is_none_or(|(each, gang)| gang.members + self.gangs.bound_count(&each.name) >= each.min);
            match verdict {
                Err(failure) => {
                    outcomes.push(Outcome::Failed(*failure));
                    refused.push(assignment.clone());
                }
                Ok(_) if !enough => refused.push(assignment.clone()),
                Ok(None) if with.is_none_or(|(_, gang)| gang.ready) => {
                    outcomes.push(Outcome::Assigned(assignment.clone()));
                    bound.push(key.clone());
                }
                Ok(None) => {}
                Ok(Some(deadline)) => due = Some(due.map_or(deadline, |due| due.min(deadline))),
            }
        }
        drop(gathered);
        self.binding_due = due;
        for key in &bound {
            self.remove_binding(key);
        }
        for assignment in &refused {
            if self.is_binding(assignment) {
                self.forget(assignment, now);
            }
        }
        outcomes
    }

    /// Returns the pod's next deadline, or None if its own claims are ready. Fails if it cannot be bound to its node.
    fn check_binding(&self, binding: &PendingBinding, now: Instant) -> Result<Option<Instant>, Box<BindingFailure>> {
        let PendingAssignment { assignment, reservations } = &binding.choice;
        let volume_error =
            |why: String| BindingFailure::from_volume_error(assignment.clone(), &format!("binding volumes: {why}"));
        let device_error = |why: String| BindingFailure::from_device_error(assignment.clone(), &why);
        let node = &assignment.node;
        let Some(at) = self.state.nodes.ordinal(node) else {
            let why = format!("failed to get node {node:?}: node {node:?} not found");
            return Err(Box::new(if binding.devices.is_some() { device_error(why) } else { volume_error(why) }));
        };
        let host = self.state.nodes.host(at);
        let mut due = None;
        if !self.state.volumes.check_bindings(reservations, host).map_err(volume_error)? {
            if binding.deadline <= now {
                return Err(Box::new(volume_error("context deadline exceeded".into())));
            }
            due = Some(binding.deadline);
        }
        if let Some((devices, deadline)) = &binding.devices
            && !self.state.devices.check(devices, host, *deadline <= now).map_err(device_error)?
        {
            due = Some(due.map_or(*deadline, |due| due.min(*deadline)));
        }
        Ok(due)
    }
}
