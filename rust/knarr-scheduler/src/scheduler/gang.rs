//! Pods of a gang are placed together or not at all.
//!
//! ```text
//!   a member is next --> enough members? --no--> it waits for the others, and uses no resources
//!                              | yes
//!                              v
//!                        all of them are placed, one after another --enough fit--> assigned, once all claims are ready
//!                              | too few fit
//!                              '--> all are taken back, and wait
//! ```
//!
//! Placement takes one call, so other pods never see a partly placed gang. A gang can still lose members later: a
//! binding fails, the scheduler dies between two bindings, or a node is removed. Such a member is retried, on its
//! previous node if possible. If the gang is still incomplete at its deadline, its running pods are evicted, so two
//! gangs cannot deadlock.
//!
//! The group label comes from scheduler-plugins. The minimum is an annotation, because knarr has no PodGroup kind.
//! Gangs never preempt other pods.

use std::sync::Arc;

use knarr_base::Instant;

use super::claims::{GangBinding, Reserved};
use super::{Assignment, GangRelease, Outcome, PendingBinding, PodEntry, Scheduler, Unschedulable, pod_key};
use crate::gang::GangKey;
use crate::pod::Pod;
use crate::pod::gang::{Gang, MIN_AVAILABLE};
use crate::queue::Key;
use crate::reason::RejectionReason;

/// A member that got a node.
struct PlacedMember {
    key: Key,
    pod: Arc<Pod>,
    reserved: Reserved,
}

impl Scheduler {
    /// Places a gang's waiting members. Places none if the gang would stay below its minimum.
    pub(super) fn schedule_gang(&mut self, next: &Key, pod: &Pod, gang: &Gang, now: Instant) -> Vec<Outcome> {
        let (group, name) = (&gang.group, (pod.namespace.clone(), gang.group.clone()));
        let Some(min) = gang.min else {
            let why = format!("pod group {group}: the annotation {MIN_AVAILABLE} must be a positive number");
            return self.park_members(std::slice::from_ref(next), next, &why, now);
        };
        let (with, waiting) = self.members_of(&name);
        let had = with.len() + self.gangs.succeeded_count(&name);
        let there = had + waiting.len();
        if there < min {
            waiting.iter().for_each(|key| self.clear_nomination(key));
            self.release_claims_of(&waiting);
            let why = format!("pod group {group}: {there} of {min} pods exist");
            return self.park_members(std::slice::from_ref(next), next, &why, now);
        }
        let awaits_template = |key: &&Key| self.pods.get(*key).is_some_and(|entry| self.awaits_template(&entry.pod));
        if !self.queue.is_fifo && there - waiting.iter().filter(awaits_template).count() < min {
            self.release_claims_of(&waiting);
            return Vec::new(); // each member is retried when its claim is created
        }
        let (mut placed, mut lacking, mut why) = (Vec::new(), waiting, String::new());
        // Retry the unplaced members while that makes progress, because a member may have affinity to a later member.
        let mut before = usize::MAX;
        while !lacking.is_empty() && lacking.len() < before {
            before = lacking.len();
            for key in std::mem::take(&mut lacking) {
                let Some(pod) = self.pods.get(&key).map(|entry| entry.pod.clone()) else { continue };
                match self.place_member(&key, &pod, now) {
                    Ok(reserved) => {
                        self.assume(&key, &pod, reserved.at);
                        placed.push(PlacedMember { key, pod, reserved });
                    }
                    Err(message) => {
                        why = message;
                        lacking.push(key);
                    }
                }
            }
        }
        if had + placed.len() < min {
            why = format!("pod group {group}: nodes for {} of {min} pods: {why}", had + placed.len());
            for PlacedMember { key, pod, reserved: Reserved { at, volumes, devices } } in placed {
                self.state.volumes.cancel(&volumes);
                if let Some(devices) = &devices {
                    self.state.devices.end_wait(devices);
                }
                self.state.add_pod_load(at, &pod, -1);
                self.state.nodes.remove_pod(at, &key);
                if let Some(entry) = self.pods.get_mut(&key) {
                    entry.placed_on = None;
                }
                lacking.push(key);
            }
            placed = Vec::new();
            self.release_claims_of(&lacking);
            self.openings += 1; // invalidates the failures cached during this attempt
            if !with.is_empty() {
                self.gangs.start_timeout(&name, gang, now, false);
            }
        }
        let mut outcomes: Vec<Outcome> = Vec::new();
        let incomplete = self.gangs.bound_count(&name) < min;
        if incomplete && !placed.is_empty() {
            self.gangs.start_timeout(&name, gang, now, true);
        }
        let waits = incomplete && placed.iter().any(|member| member.reserved.needs_to_wait());
        for PlacedMember { key, pod, reserved } in placed {
            let gang_binding = waits.then(|| GangBinding { name: name.clone(), min });
            outcomes.push(self.assign(key, &pod, reserved, gang_binding, now));
        }
        self.requeue_woken_pods();
        outcomes.extend(self.park_members(&lacking, next, &why, now));
        outcomes
    }

    /// The members that have a node, and the members that wait for a node.
    fn members_of(&self, name: &GangKey) -> (Vec<Key>, Vec<Key>) {
        let is = |key: &Key, test: fn(&PodEntry) -> bool| self.pods.get(key).is_some_and(test);
        let has_node = |entry: &PodEntry| entry.placed_on.is_some() || !entry.pod.node.is_empty();
        let (with, without): (Vec<Key>, Vec<Key>) =
            self.gangs.members(name).into_iter().partition(|key| is(key, has_node));
        (with, without.into_iter().filter(|key| is(key, |entry| !entry.pod.gated)).collect())
    }

    /// Releases the nodes of gangs that are still incomplete at their deadline.
    pub(super) fn release_gangs(&mut self, now: Instant) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        while let Some(name) = self.gangs.pop_expired(now) {
            let (with, waiting) = self.members_of(&name);
            let pods = with.iter().filter_map(|key| self.pods.get(key)).map(|entry| entry.pod.clone());
            let (bound, chosen): (Vec<Arc<Pod>>, Vec<Arc<Pod>>) = pods.partition(|pod| !pod.node.is_empty());
            let Some(gang) = bound.iter().chain(&chosen).find_map(|pod| pod.gang.clone()) else { continue };
            let (placed, succeeded) = (self.gangs.bound_count(&name), self.gangs.succeeded_count(&name));
            let there = succeeded + with.len() + waiting.len();
            let Some(min) = gang.min.filter(|min| placed < *min && *min <= there) else {
                continue; // the gang is complete, or too few of its pods exist
            };
            let message = format!(
                "pod group {}: {} of {min} pods were bound within {} s, so the group gives back its nodes",
                gang.group, placed, gang.timeout_seconds
            );
            for pod in chosen {
                self.requeue(&pod_key(&pod.namespace, &pod.name), now);
                outcomes.push(Outcome::Unschedulable(Unschedulable::new(&pod, message.clone())));
            }
            if !bound.is_empty() {
                let pods = bound.iter().map(|pod| Assignment::new(pod, &pod.node));
                outcomes.push(Outcome::Released(GangRelease { pods: pods.collect(), message }));
            }
            self.gangs.extend_deadlines(now);
        }
        outcomes
    }

    /// Requeues the rest of a gang after one member's binding has failed.
    pub(super) fn requeue_gang(&mut self, gang_binding: &GangBinding, now: Instant) {
        let of_gang =
            |binding: &PendingBinding| binding.gang_binding.as_ref().is_some_and(|each| each.name == gang_binding.name);
        let mut others: Vec<Key> =
            self.binding.iter().filter(|(_, binding)| of_gang(binding)).map(|(key, _)| key.clone()).collect();
        others.sort_unstable();
        others.iter().for_each(|key| self.requeue(key, now));
    }

    /// Parks the pods until something changes. `next` is the pod that was taken from the queue.
    fn park_members(&mut self, keys: &[Key], next: &Key, why: &str, now: Instant) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for key in keys {
            let Some(pod) = self.pods.get(key).map(|entry| entry.pod.clone()) else { continue };
            if key != next {
                self.queue.park_gang_member(key, now);
            }
            self.queue.record_failure(key, now);
            outcomes.push(Outcome::Unschedulable(Unschedulable::new(&pod, why.to_owned())));
        }
        outcomes
    }

    /// Chooses a node and reserves volumes and devices for one member, without preemption.
    fn place_member(&mut self, key: &Key, pod: &Pod, now: Instant) -> Result<Reserved, String> {
        if pod.devices.is_some() && self.throttle.stops_gang(&pod.namespace, now) {
            return Err(RejectionReason::DeviceSearchLimit.to_string());
        }
        let profile = self.profile_of(pod).ok_or_else(|| format!("no profile is named {:?}", pod.scheduler))?;
        let own = self.take_nomination(key);
        self.state.profile = self.profiles[profile].0.clone();
        let request = self.build_request(pod).inspect_err(|_| {
            self.release_obstructing_claim(pod, None);
        })?;
        let lower = self.nominations_below(pod.priority);
        self.add_nominated_load(&lower, -1);
        let is_cacheable = own.is_none() && lower.is_empty() && request.shares_failures();
        let found = self.select_node_and_devices(&request, pod.priority, own.and_then(|own| own.at), is_cacheable);
        if self.pod_to_explain.as_ref() == Some(key) {
            self.record_explanation(&request, &found);
        }
        self.add_nominated_load(&lower, 1);
        if found.is_err() {
            self.state.relations.register_waiting_pod(&request.rules, key);
            self.release_obstructing_claim(pod, Some(&request));
        }
        self.charge_search(key, pod, &request, now);
        self.reserve(pod, &request, found?)
    }
}
