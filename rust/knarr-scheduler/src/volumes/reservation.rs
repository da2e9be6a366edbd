//! Tracks the volumes chosen for a pod, until the pod's claims are bound.
//!
//! ```text
//!   reserve --> assumed here --patch--> a newer version arrives --> check --> bound, and the node can access it
//!                    |                                                '--> failed: the pod is scheduled again
//!                    '--> cancel: the patch failed, or the pod is gone
//! ```
//!
//! A patch succeeds only on the version that the decision was based on. So any later version shows the outcome: either
//! it contains the patch, or the patch failed or was undone. A later version therefore replaces the assumption, even if
//! the scheduler never sees the versions in between.
//! Source: kube-scheduler's `AssumePodVolumes` and `checkBindings`.

use knarr_value::{Str, Value, value};

use super::objects::{ClaimRef, ObjectVersion, SELECTED_NODE, Volume};
use super::{Host, Volumes};
use crate::attachments::ClaimName;

const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// How a claim gets its volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub namespace: Str,
    pub claim: ObjectVersion,
    /// The chosen volume; None if a volume must be provisioned.
    pub volume: Option<ObjectVersion>,
    /// Whether a patch is needed. False if the API server already has this choice, or if the choice is being written
    /// for another pod that uses the claim.
    writes: bool,
    /// True if the scheduler chose the volume, false if the volume was pre-bound to the claim.
    by_controller: bool,
}

impl Reservation {
    /// Returns the merge patch for the chosen volume, or for the claim if a volume must be provisioned. Returns None if
    /// there is nothing to write.
    pub fn patch(&self, node: &str) -> Option<Value> {
        if !self.writes {
            return None;
        }
        let (claim, target) = (&self.claim, self.volume.as_ref().unwrap_or(&self.claim));
        let mut patch = value!({ "metadata": { "resourceVersion": (target.version.as_str()) } });
        if self.volume.is_none() {
            patch.set_path(&["metadata", "annotations", SELECTED_NODE], node);
            return Some(patch);
        }
        let reference = value!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "namespace": (self.namespace.as_str()),
            "name": (claim.name.as_str()),
            "uid": (claim.uid.as_str()),
            "resourceVersion": (claim.version.as_str())
        });
        patch.set_path(&["spec", "claimRef"], reference);
        if self.by_controller {
            patch.set_path(&["metadata", "annotations", BOUND_BY_CONTROLLER], "yes");
        }
        Some(patch)
    }

    fn key(&self) -> ClaimName {
        (self.namespace.clone(), self.claim.name.clone())
    }

    fn to_claim_ref(&self) -> ClaimRef {
        ClaimRef { claim: self.key(), uid: self.claim.uid.clone() }
    }
}

impl Volumes {
    /// Reserves volumes on a node for the unbound claims. The result lists existing volumes first, then the volumes to
    /// provision. The result is empty if the node does not fit, which can happen only if VolumeBinding is disabled.
    pub(crate) fn reserve(&mut self, unbound: &[ClaimName], host: Host<'_>) -> Vec<Reservation> {
        let chosen = self.choose_volumes(unbound, host).unwrap_or_default();
        let reservation = |(key, volume): (&ClaimName, Option<&Str>)| {
            let (claim, volume) = (self.claims.get(key)?, volume.and_then(|name| self.volumes.get(name)));
            let writes = match volume {
                Some(volume) => volume.effective_claim_ref().is_none_or(|holder| holder.uid != claim.id.uid),
                None => self.selected_node(claim).is_none(),
            };
            Some(Reservation {
                namespace: key.0.clone(),
                claim: claim.id.clone(),
                volume: volume.map(|volume| volume.id.clone()),
                writes,
                by_controller: volume.is_some_and(|volume| volume.effective_claim_ref().is_none()),
            })
        };
        let all = unbound.iter().zip(chosen).filter_map(reservation);
        let (mut reservations, to_provision): (Vec<_>, Vec<_>) = all.partition(|each| each.volume.is_some());
        reservations.extend(to_provision);
        reservations.iter().for_each(|each| self.assume(each, Some(host.name)));
        reservations
    }

    /// Undoes the reservations in memory. Those already written to the API stay.
    pub(crate) fn cancel(&mut self, reservations: &[Reservation]) {
        reservations.iter().for_each(|each| self.assume(each, None));
    }

    /// Applies a reservation in memory, or undoes it if `node` is None.
    fn assume(&mut self, reservation: &Reservation, node: Option<&Str>) {
        if !reservation.writes {
            return;
        }
        if let Some(id) = &reservation.volume {
            if let Some(mut volume) = self.take_volume(&id.name) {
                if volume.id == *id {
                    volume.assumed = node.map(|_| reservation.to_claim_ref());
                }
                self.add_volume(volume);
            }
        } else if let Some(claim) = self.claims.get_mut(&reservation.key()).filter(|c| c.id == reservation.claim) {
            claim.assumed = node.cloned();
        }
    }

    /// Whether all claims are bound to volumes that the node can access. Fails if the binding cannot succeed.
    pub(crate) fn check_bindings(&self, reservations: &[Reservation], host: Host<'_>) -> Result<bool, String> {
        reservations.iter().try_fold(true, |all, each| Ok(self.check_binding(each, host)? && all))
    }

    fn check_binding(&self, reservation: &Reservation, host: Host<'_>) -> Result<bool, String> {
        let name = &reservation.claim.name;
        let Some(claim) = self.claims.get(&reservation.key()).filter(|c| c.id.uid == reservation.claim.uid) else {
            let what = if reservation.volume.is_some() { "binding" } else { "provisioning pvc" };
            return Err(format!("failed to check {what}: persistentvolumeclaim {name:?} not found"));
        };
        if let Some(why) = claim.unusable_reason() {
            return Err(why);
        }
        // The claim's actual volume may differ from the chosen volume, and might not be in the cache yet.
        if !claim.volume.is_empty() {
            let Some(volume) = self.volumes.get(&claim.volume) else { return Ok(false) };
            check_affinity(volume, host)?;
            // Wait for the phase Bound, because a node does not mount the claim earlier.
            return Ok(claim.phase == "Bound");
        }
        let Some(ObjectVersion { name: chosen, .. }) = &reservation.volume else {
            let selected = claim.assumed.as_ref().or(claim.selected_node.as_ref());
            return if selected == Some(host.name) {
                Ok(false)
            } else {
                Err(format!("provisioning failed for PVC {name:?}"))
            };
        };
        let volume = self.volumes.get(chosen);
        let volume = volume.ok_or_else(|| format!("failed to check binding: persistentvolume {chosen:?} not found"))?;
        check_affinity(volume, host)?;
        if volume.effective_claim_ref() != Some(&reservation.to_claim_ref()) {
            return Err(format!("ClaimRef got reset for pv {chosen:?}"));
        }
        Ok(false)
    }
}

fn check_affinity(volume: &Volume, host: Host<'_>) -> Result<(), String> {
    if host.matches(volume.terms.as_deref()) {
        return Ok(());
    }
    let (name, node) = (&volume.id.name, host.name);
    Err(format!("pv {name:?} node affinity doesn't match node {node:?}: no matching NodeSelectorTerms"))
}
