//! The steps of the scheduling cycle that apply only to pods with devices.

use std::collections::BTreeSet;
use std::time::Duration;

use knarr_base::limits::DEVICE_SEARCH_STEPS_MAX;
use knarr_base::{Instant, WallTime};
use knarr_value::{Str, Value};

use super::preempt::Nomination;
use super::{PendingBinding, Scheduler, Unschedulable, pod_key};
use crate::HashMap;
use crate::attachments::ClaimName;
use crate::devices::{ClaimVersion, ClaimWrite, Consumer};
use crate::nodes::Ordinal;
use crate::plugins::{RejectionReason, rejection_reasons};
use crate::pod::Pod;
use crate::profile::Plugin;
use crate::queue::{Key, Queue};
use crate::state::SchedulingRequest;

/// The refill period of a namespace's budget for device searches. In each period, the namespace earns the maximum
/// number of search steps for one pod. Running that many steps takes about a fifth of a period.
const BUDGET_PERIOD: Duration = Duration::from_millis(500);
/// How many search steps a namespace may borrow before its pods are postponed. The amount is given as the time that
/// the namespace needs to earn the steps back.
const CREDIT: Duration = Duration::from_millis(400);
/// The `CREDIT` for a gang. It is larger, because all members of a gang are placed in one call.
const GANG_CREDIT: Duration = Duration::from_secs(5);

/// Limits the share of the scheduler's time that one namespace spends on searching for devices.
#[derive(Clone, Debug, Default)]
pub(super) struct SearchThrottle {
    /// The time at which each namespace will have earned back the search steps that it has used.
    repaid_at: HashMap<Str, Instant>,
    batch_steps: u64,
}

impl SearchThrottle {
    pub fn begin_batch(&mut self, now: Instant) {
        self.batch_steps = 0;
        self.repaid_at.retain(|_, time| *time > now);
    }

    /// Whether the decisions so far should be carried out before more pods are tried.
    pub fn is_batch_full(&self) -> bool {
        self.batch_steps >= DEVICE_SEARCH_STEPS_MAX
    }

    pub fn stops_gang(&self, namespace: &str, now: Instant) -> bool {
        self.repaid_at.get(namespace).is_some_and(|time| *time > now + GANG_CREDIT)
    }
}

fn is_queued(queue: &Queue, namespace: &str, pod: &Consumer) -> bool {
    queue.contains(&pod_key(namespace, &pod.name), &pod.uid)
}

impl Scheduler {
    /// Sets the wall-clock time. It is used for the timestamps of allocations and the timeouts of binding conditions.
    pub fn set_wall_time(&mut self, time: WallTime) {
        self.state.devices.wall_time = time;
    }

    /// Drops pending device decisions, and fences the claim writes of former leaders. Call it when this scheduler
    /// becomes the leader, after it has seen the current state of all claims.
    pub fn take_over(&mut self, now: Instant) {
        let with_devices = self.binding.values().filter(|binding| binding.devices.is_some());
        let assignments: Vec<_> = with_devices.map(|binding| binding.choice.assignment.clone()).collect();
        for assignment in &assignments {
            if self.is_binding(assignment) {
                self.forget(assignment, now);
            }
        }
        self.state.devices.take_over(now);
    }

    /// Returns up to `limit` writes, which may run concurrently. Call `finish_claim_write` for each.
    pub fn take_claim_writes(&mut self, now: Instant, limit: usize) -> Vec<ClaimWrite> {
        self.state.devices.take_writes(now, limit, |namespace, pod| is_queued(&self.queue, namespace, pod))
    }

    /// Records that a write request has finished. With a `refusal`, the claim's pods report the refusal and are
    /// scheduled again. Without a refusal, the write is repeated until the claim changes.
    pub fn finish_claim_write(&mut self, target: ClaimVersion, refusal: Option<&str>, now: Instant) {
        if refusal.is_some() {
            self.wake_users(&target.key);
        }
        self.state.devices.finish_write(target, refusal, now);
    }

    pub fn unfinished_claim_write_count(&self) -> usize {
        self.state.devices.unfinished_write_count()
    }

    pub(crate) fn put_device_claim(&mut self, namespace: &str, name: &str, object: Option<&Value>) {
        let key = (Str::from(namespace), Str::from(name));
        self.wake_users(&key);
        self.state.devices.put_claim(&key, object);
    }

    /// Retries the pods that use a claim. Call it before the claim changes. If the claim is new, the pods skip their
    /// back-off.
    fn wake_users(&mut self, claim: &ClaimName) {
        for name in self.state.devices.users_of(claim) {
            let key = pod_key(&claim.0, name);
            if self.binding.contains_key(&key) {
                self.bindings_to_check.insert(key);
            } else if self.state.devices.has_claim(claim) {
                self.queue.unpark(&key);
            } else {
                self.queue.retry_at(&key, Instant(0));
            }
        }
    }

    /// Restores the attempt count of a requeued pod with devices, so that its back-off keeps growing. This is needed
    /// because a quota or an admission check may reject the pod's claim on every attempt.
    pub(super) fn keep_backoff(&mut self, key: &Key, binding: Option<&PendingBinding>) {
        if let Some(binding) = binding.filter(|binding| binding.devices.is_some()) {
            self.queue.restore_attempts(key, binding.attempts);
        }
    }

    pub(super) fn retry_if_devices_grew(&mut self) {
        if std::mem::take(&mut self.state.devices.has_grown) {
            self.queue.unpark_matching(|key| self.pods.get(key).is_some_and(|entry| entry.pod.devices.is_some()));
        }
    }

    pub(super) fn awaits_template(&self, pod: &Pod) -> bool {
        self.state.devices.awaits_template(pod)
            && self.profile_of(pod).is_some_and(|index| self.profiles[index].0.is_enabled(Plugin::DynamicResources))
    }

    /// Leaves a pod in the queue without trying it in two cases: the pod's namespace is throttled, or one of the pod's
    /// claims has yet to be created from a template. Returns whether the pod was postponed.
    pub(super) fn postpone(&mut self, key: &Key, pod: &Pod, now: Instant) -> bool {
        let repaid_at = self.throttle.repaid_at.get(&pod.namespace).filter(|time| **time > now + CREDIT);
        if let Some(time) = repaid_at {
            self.queue.retry_at(key, *time);
        }
        repaid_at.is_some() || self.awaits_template(pod)
    }

    /// Charges the pod's namespace for the search. A search that was cut short continues later, from the cached
    /// verdicts.
    pub(super) fn charge_search(&mut self, key: &Key, pod: &Pod, request: &SchedulingRequest, now: Instant) {
        let Some(devices) = request.devices.as_ref().filter(|_| !self.queue.is_fifo) else { return };
        let steps = devices.spent_steps();
        self.throttle.batch_steps += steps;
        let repaid_at = self.throttle.repaid_at.entry(pod.namespace.clone()).or_insert(now);
        *repaid_at = *repaid_at + BUDGET_PERIOD.mul_f64(steps as f64 / DEVICE_SEARCH_STEPS_MAX as f64);
        if devices.is_cut_short() {
            self.queue.record_failure(key, now);
            self.queue.unpark(key);
        }
    }

    /// Like `select_node`, but also for a pod with devices. `devices/search.rs` explains the two passes.
    pub(super) fn select_node_and_devices(
        &mut self,
        request: &SchedulingRequest,
        priority: i64,
        first: Option<Ordinal>,
        is_cacheable: bool,
    ) -> Result<Ordinal, String> {
        let Some(devices) = &request.devices else { return self.select_node(request, priority, first, is_cacheable) };
        devices.is_optimistic.set(true);
        let mut found = self.select_node(request, priority, first, is_cacheable);
        let evaluate = || found.as_ref().ok().map(|at| self.state.devices.evaluate(devices, &self.state.nodes, *at));
        let expected = evaluate();
        devices.is_optimistic.set(false);
        if evaluate() != expected {
            found = self.select_node(request, priority, first, is_cacheable);
        }
        devices.error().map_or(found, Err)
    }

    /// Handles a pod that fits on no node: frees a claim that blocks the pod, and looks for pods to preempt.
    pub(super) fn post_filter(
        &mut self,
        own: Option<&Nomination>,
        pod: &Pod,
        request: Option<&SchedulingRequest>,
        mut why: String,
        is_cacheable: bool,
    ) -> Unschedulable {
        if let Some(error) = request.and_then(|request| request.devices.as_ref()?.error()) {
            let nominated = own.map(|_| Str::default());
            return Unschedulable { is_error: true, nominated, ..Unschedulable::new(pod, error) };
        }
        if let Some(done) = self.release_obstructing_claim(pod, request) {
            let separator = if self.state.profile.is_enabled(Plugin::DefaultPreemption) { "," } else { "" };
            why = format!("{why} {done} of ResourceClaim completed{separator}");
        }
        self.preempt(own, pod, request, why, is_cacheable)
    }

    /// Frees a claim if it is the only thing that keeps the pod off a node. Returns how the claim is freed:
    /// "deallocation" or "deletion".
    pub(super) fn release_obstructing_claim(
        &mut self,
        pod: &Pod,
        request: Option<&SchedulingRequest>,
    ) -> Option<&'static str> {
        if self.state.devices.deleted_claims(pod).iter().any(|key| self.release_claim(key)) {
            return Some("deallocation");
        }
        if pod.devices.is_none() || !self.state.profile.deallocates {
            return None;
        }
        if self.state.devices.generated_claims(pod).iter().any(|key| self.release_claim(key)) {
            return Some("deletion");
        }
        let request = request?;
        let devices = request.devices.as_ref().filter(|devices| devices.has_allocated_claims())?;
        let mut obstructing = BTreeSet::new();
        for at in request.candidates.clone().unwrap_or_else(|| request.filtered_nodes(&self.state.nodes)) {
            let mut claims = devices.unavailable_claims(self.state.nodes.host(at)).peekable();
            if claims.peek().is_some()
                && rejection_reasons(&self.state, at, request) == [RejectionReason::DevicesElsewhere]
            {
                obstructing.extend(claims);
            }
        }
        obstructing.into_iter().any(|key| self.release_claim(key)).then_some("deallocation")
    }

    /// Frees the devices that a gang's members got in an earlier attempt, so that two gangs cannot deadlock.
    pub(super) fn release_claims_of(&mut self, members: &[Key]) {
        let pods = members.iter().filter_map(|key| self.pods.get(key)).filter(|entry| entry.pod.devices.is_some());
        let devices = &self.state.devices;
        let claims = pods.flat_map(|entry| [devices.reserved_claims(&entry.pod), devices.generated_claims(&entry.pod)]);
        for key in claims.flatten().collect::<BTreeSet<_>>() {
            self.release_claim(&key);
        }
    }

    fn release_claim(&mut self, key: &ClaimName) -> bool {
        self.state.devices.release(key, |pod| is_queued(&self.queue, &key.0, pod))
    }

    /// Removes a pod and frees its devices. Used in snapshots, which have no claim controller.
    pub(crate) fn remove_pod_and_devices(&mut self, namespace: &str, name: &str) {
        if let Some(entry) = self.pods.get(&pod_key(namespace, name)).filter(|entry| entry.pod.devices.is_some()) {
            self.state.devices.remove_consumer(&entry.pod);
        }
        self.remove_pod(namespace, name);
    }
}
