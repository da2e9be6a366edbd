//! Decides the next write to each claim.
//!
//! ```text
//!   assumed --add the finalizer--> new version --allocation, reservedFor--> new version: the pod is bound
//!                                                    '--no pod waits any more--> remove the finalizer --> devices free
//! ```
//!
//! Each write is valid for one version of the claim. A failed request may still take effect, so only the claim's next
//! version shows the outcome. After sending an allocation, the scheduler therefore keeps the devices reserved until the
//! version changes. To get the devices back, the scheduler forces a new version by removing the finalizer.
//!
//! Removing the finalizer also fences a former leader. That leader can have allocations in flight only for claims that
//! have the finalizer and no allocation. So a new leader removes the finalizer from those claims, and allocates nothing
//! until it has seen a new version of each.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use knarr_base::Instant;
use knarr_value::{Str, Value, value};

use super::claim::{ClaimState, FINALIZER, Intent};
use super::{Consumer, Devices};
use crate::HashSet;
use crate::attachments::ClaimName;

/// The pause before a write is repeated, if the claim still has the same version.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The longest time that a new leader waits for its fencing writes to succeed: twice an API server's request timeout.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimVersion {
    pub key: ClaimName,
    version: Str,
}

#[derive(Clone, Debug)]
pub struct ClaimWrite {
    pub target: ClaimVersion,
    /// A pod and a patch of its status. The patch must succeed before the claim is written.
    pub pod_status: Option<(Consumer, Value)>,
    pub action: ClaimAction,
}

#[derive(Clone, Debug)]
pub enum ClaimAction {
    Create(Value),
    MergePatch(Value),
    /// A strategic merge patch.
    PatchStatus(Value),
    /// Deletes the claim with this uid.
    Delete(Str),
}

#[derive(Clone, Debug, Default)]
pub(super) struct WriteQueue {
    /// Claims that may need a write.
    pub due: VecDeque<ClaimName>,
    /// Claims with a write whose result has not been seen.
    sent: HashSet<ClaimName>,
    /// Writes whose requests have finished, each with the time of its retry. Sorted by that time.
    retries: VecDeque<(Instant, ClaimVersion)>,
    /// Claims that a former leader may still allocate.
    inherited: BTreeSet<ClaimName>,
    takeover_deadline: Option<Instant>,
}

impl WriteQueue {
    pub fn is_taking_over(&self) -> bool {
        !self.inherited.is_empty()
    }

    /// Records that a claim has changed. Returns whether this was the last claim that a new leader had to fence.
    pub fn close_version(&mut self, key: &ClaimName) -> bool {
        self.sent.remove(key);
        self.inherited.remove(key) && self.inherited.is_empty()
    }
}

impl Devices {
    /// Forgets all decisions that are not stored, and fences the writes of former leaders.
    pub(crate) fn take_over(&mut self, now: Instant) {
        self.writes = WriteQueue { takeover_deadline: Some(now + TAKEOVER_TIMEOUT), ..WriteQueue::default() };
        for (key, claim) in &mut self.claims {
            if let Some(assumed) = claim.intent.assumed.take() {
                self.inventory.remove_allocation(&assumed.parsed);
            }
            claim.intent = Intent::default();
            if claim.stored.has_finalizer() && claim.stored.allocation.is_none() {
                self.writes.inherited.insert(key.clone());
            }
        }
        self.writes.due.extend(self.writes.inherited.iter().cloned());
        self.clear_verdicts();
        self.has_grown = true;
    }

    pub(crate) fn unfinished_write_count(&self) -> usize {
        self.writes.due.len() + self.writes.sent.len()
    }

    pub(crate) fn next_retry(&self) -> Option<Instant> {
        self.writes.retries.front().map(|(time, _)| *time)
    }

    /// Returns up to `limit` writes. `is_queued` tells whether a pod of a namespace still needs a node.
    pub(crate) fn take_writes(
        &mut self,
        now: Instant,
        limit: usize,
        is_queued: impl Fn(&str, &Consumer) -> bool,
    ) -> Vec<ClaimWrite> {
        self.expire_timers(now);
        let mut writes = Vec::new();
        while writes.len() < limit
            && let Some(key) = self.writes.due.pop_front()
        {
            let Some(claim) = self.claims.get_mut(&key).filter(|_| !self.writes.sent.contains(&key)) else { continue };
            claim.intent.releases = claim.intent.releases && claim.is_unused(|pod| is_queued(&key.0, pod));
            let Some(action) = claim.next_action(self.writes.inherited.contains(&key)) else { continue };
            self.writes.sent.insert(key.clone());
            let target = ClaimVersion { key, version: claim.stored.version.clone() };
            writes.push(ClaimWrite { target, pod_status: claim.pod_status_before(&action), action });
        }
        writes
    }

    fn expire_timers(&mut self, now: Instant) {
        let writes = &mut self.writes;
        if writes.takeover_deadline.take_if(|deadline| *deadline <= now).is_some() && writes.is_taking_over() {
            writes.inherited.clear();
            self.has_grown = true;
        }
        let expired = writes.retries.partition_point(|(time, _)| *time <= now);
        for (_, ClaimVersion { key, version }) in writes.retries.drain(..expired) {
            if self.claims.get(&key).is_some_and(|claim| claim.stored.version == version) {
                writes.sent.remove(&key);
                writes.due.push_back(key);
            }
        }
    }

    /// Records that a write request has finished. With a `refusal`, the pods that wait for the claim stop waiting.
    pub(crate) fn finish_write(&mut self, target: ClaimVersion, refusal: Option<&str>, now: Instant) {
        let claim = self.claims.get_mut(&target.key).filter(|claim| claim.stored.version == target.version);
        let Some(claim) = claim else { return };
        let Some(refusal) = refusal.filter(|_| !claim.intent.waiting.is_empty()) else {
            return self.writes.retries.push_back((now + RETRY_PAUSE, target));
        };
        let (namespace, name) = &target.key;
        claim.intent.refusal = Some(match claim.intent {
            Intent { to_create: Some(_), .. } => format!("create claim for extended resources: {refusal}"),
            Intent { assumed: None, .. } => format!("add reservation to claim {namespace}/{name}: {refusal}"),
            _ => format!("add allocation and reservation to claim {namespace}/{name}: {refusal}"),
        });
        self.writes.sent.remove(&target.key);
    }
}

impl ClaimState {
    fn next_action(&mut self, is_inherited: bool) -> Option<ClaimAction> {
        if is_inherited || self.intent.assumed.is_some() && self.intent.waiting.is_empty() {
            return Some(self.set_finalizer(false));
        }
        if self.intent.releases {
            return self.next_release_action();
        }
        let reference = |Consumer { name, uid }: &Consumer| value!({"resource": "pods", "name": name, "uid": uid});
        let consumers: Value = self.unreserved().map(reference).collect();
        if consumers.is_empty() || self.allocation().is_none() || self.intent.refusal.is_some() {
            return None;
        }
        if let Some(object) = &self.intent.to_create {
            return Some(ClaimAction::Create(object.clone()));
        }
        let mut status = value!({"reservedFor": consumers});
        if let Some(assumed) = &mut self.intent.assumed {
            if !self.stored.has_finalizer() {
                return Some(self.set_finalizer(true));
            }
            assumed.may_be_stored = true;
            status.set_path(&["allocation"], assumed.value.clone());
        }
        Some(self.patch_status(status))
    }

    fn next_release_action(&self) -> Option<ClaimAction> {
        if self.stored.allocation.is_some() {
            Some(self.patch_status(value!({"allocation": null, "reservedFor": null, "devices": null})))
        } else if self.stored.has_finalizer() {
            Some(self.set_finalizer(false))
        } else {
            (!self.stored.is_deleting).then(|| ClaimAction::Delete(self.stored.parsed.uid.clone()))
        }
    }

    /// If this claim was generated for a pod, returns the pod status patch to send before `action`. The status must
    /// name the claim before the claim is allocated, and must stop naming it before the claim is deleted.
    fn pod_status_before(&self, action: &ClaimAction) -> Option<(Consumer, Value)> {
        let pod = self.stored.generated_for()?;
        let status = match action {
            _ if self.intent.releases => Value::Null,
            ClaimAction::PatchStatus(_) => self.intent.pod_status.clone()?,
            _ => return None,
        };
        Some((pod.clone(), value!({"extendedResourceClaimStatus": status})))
    }

    fn set_finalizer(&self, is_present: bool) -> ClaimAction {
        let others = self.stored.finalizers.iter().map(Str::as_str).filter(|each| *each != FINALIZER);
        let finalizers: Value = others.chain(is_present.then_some(FINALIZER)).collect();
        let version = &self.stored.version;
        ClaimAction::MergePatch(value!({"metadata": {"resourceVersion": version, "finalizers": finalizers}}))
    }

    fn patch_status(&self, status: Value) -> ClaimAction {
        let version = &self.stored.version;
        ClaimAction::PatchStatus(value!({"metadata": {"resourceVersion": version}, "status": status}))
    }
}
