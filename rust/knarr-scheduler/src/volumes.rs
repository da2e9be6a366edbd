//! Claims, volumes and storage classes. They determine the nodes from which a pod's volumes are reachable.
//!
//! ```text
//!   claim bound                          the nodes of its volume
//!   not bound, class binds at once       no node: the pod waits until the claim is bound
//!   not bound, class waits for a pod     the nodes that have a free volume for it, or where its class can create one
//!                                        (`matching.rs`). The choice is reserved and written, and the pod is bound once
//!                                        the claim is (`reservation.rs`)
//! ```
//! Source: kube-scheduler's plugins VolumeBinding, VolumeRestrictions, VolumeZone and NodeVolumeLimits.
//!
//! There are four differences from kube-scheduler. A claim gets only one volume, even if a pod lists it twice. The
//! `selected-node` annotation is ignored if the class has no provisioner. Scoring uses the smallest
//! `CSIStorageCapacity` that fits. A tenant's claim gets no free volume.

mod index;
mod matching;
mod objects;
mod reservation;

use std::collections::BTreeSet;

use knarr_value::{Str, Value};

use crate::attachments::{Attachment, Attachments, ClaimName};
use crate::nodes::Host;
use crate::pod::{Pod, PodClaim, VolumeAffinity};
use crate::{HashMap, HashSet};
use index::StorageIndex;
use objects::{Capacity, Claim, Class, Volume};
pub use objects::{ObjectVersion, SELECTED_NODE};
pub use reservation::Reservation;

const READ_WRITE_ONCE_POD: &str = "ReadWriteOncePod";
/// The label of a tenant's Namespace.
const ISOLATED: &str = "knarr.dev/isolated";

/// What a pod's claims require of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeRequirements {
    pub affinities: Vec<VolumeAffinity>,
    /// Unbound claims, in the order in which their volumes are chosen.
    pub unbound: Vec<ClaimName>,
    /// The zones and regions of the volumes: (label, values).
    pub zones: Vec<(Str, Vec<Str>)>,
    /// The volumes that must be attached to the node.
    pub to_attach: Vec<Attachment>,
    /// The claims that only one pod at a time may use.
    pub exclusive: Vec<ClaimName>,
}

/// All known storage objects.
#[derive(Clone, Debug, Default)]
pub struct Volumes {
    claims: HashMap<ClaimName, Claim>,
    volumes: HashMap<Str, Volume>,
    /// The volumes that any claim may take, except a tenant's.
    free: StorageIndex,
    /// The namespaces of tenants.
    isolated: HashSet<Str>,
    /// For each claim, the volumes that are pre-bound to the claim or reserved for it.
    prebound: HashMap<ClaimName, BTreeSet<Str>>,
    classes: HashMap<Str, Class>,
    /// The CSI drivers that publish their capacity.
    publishing: HashSet<Str>,
    /// CSIStorageCapacities by `namespace/name`.
    capacities: HashMap<Str, Capacity>,
    capacity_index: StorageIndex,
    pub attachments: Attachments,
}

impl Volumes {
    /// Adds or updates a PersistentVolumeClaim, or removes it if `object` is None.
    pub fn put_claim(&mut self, namespace: &str, name: &str, object: Option<&Value>) {
        let key = (Str::from(namespace), Str::from(name));
        let before = self.claims.remove(&key);
        let Some(mut claim) = object.map(|object| Claim::from_object(name, object)) else { return };
        claim.assumed = before.filter(|before| before.id.is_unchanged(&claim.id)).and_then(|before| before.assumed);
        self.claims.insert(key, claim);
    }

    /// Adds or updates a PersistentVolume, or removes it if `object` is None.
    pub fn put_volume(&mut self, name: &str, object: Option<&Value>) {
        let before = self.take_volume(name);
        let Some(mut volume) = object.map(|object| Volume::from_object(name, object)) else { return };
        volume.assumed = before.filter(|before| before.id.is_unchanged(&volume.id)).and_then(|before| before.assumed);
        self.add_volume(volume);
    }

    fn add_volume(&mut self, volume: Volume) {
        let name = volume.id.name.clone();
        if let Some(holder) = volume.effective_claim_ref() {
            self.prebound.entry(holder.claim.clone()).or_default().insert(name.clone());
        } else if volume.available {
            self.free.insert(&volume.class, volume.terms.as_deref(), &(volume.storage, name.clone()));
        }
        self.volumes.insert(name, volume);
    }

    fn take_volume(&mut self, name: &str) -> Option<Volume> {
        let (name, volume) = self.volumes.remove_entry(name)?;
        match volume.effective_claim_ref() {
            Some(holder) => {
                if self.prebound.get_mut(&holder.claim).is_some_and(|names| names.remove(&name) && names.is_empty()) {
                    self.prebound.remove(&holder.claim);
                }
            }
            None => self.free.remove(&volume.class, volume.terms.as_deref(), &(volume.storage, name)),
        }
        Some(volume)
    }

    /// Updates a Namespace; None removes it. Returns whether more pods may fit now.
    pub fn put_namespace(&mut self, name: &str, object: Option<&Value>) -> bool {
        if object.is_some_and(|object| object.str_at(&["metadata", "labels", ISOLATED]) == "true") {
            self.isolated.insert(Str::from(name));
            return false;
        }
        self.isolated.remove(name)
    }

    /// Adds or updates a StorageClass, or removes it if `object` is None.
    pub fn put_class(&mut self, name: &str, object: Option<&Value>) {
        match object {
            Some(object) => self.classes.insert(Str::from(name), Class::from_object(object)),
            None => self.classes.remove(name),
        };
    }

    /// Updates a CSIDriver; None removes it. Returns whether more pods may fit now.
    pub fn put_driver(&mut self, name: &str, object: Option<&Value>) -> bool {
        let is_on = |field: &str| object.and_then(|object| object.path(&["spec", field])?.as_bool()) == Some(true);
        let changed = self.attachments.set_driver_required(name, is_on("preventPodSchedulingIfMissing"));
        if is_on("storageCapacity") {
            self.publishing.insert(Str::from(name));
            return changed;
        }
        self.publishing.remove(name) || changed
    }

    /// Updates a CSIStorageCapacity; None removes it. Returns whether more volumes can be created now.
    pub fn put_capacity(&mut self, namespace: &str, name: &str, object: Option<&Value>) -> bool {
        let key = Str::from(format!("{namespace}/{name}"));
        let before = self.capacities.remove(&key);
        if let Some(Capacity { class, terms, limit, .. }) = &before {
            self.capacity_index.remove(class, terms.as_deref(), &(*limit, key.clone()));
        }
        let Some(now) = object.and_then(Capacity::from_object) else { return false };
        self.capacity_index.insert(&now.class, now.terms.as_deref(), &(now.limit, key.clone()));
        let grew = before.is_none_or(|was| was.limit < now.limit || was.class != now.class || was.terms != now.terms);
        self.capacities.insert(key, now);
        grew
    }

    /// Collects what the pod's claims require of a node. Fails with kube-scheduler's message if no node can fit yet.
    pub fn requirements_of(&self, pod: &Pod, checks_zones: bool) -> Result<VolumeRequirements, String> {
        let claims = self.usable_claims(pod)?;
        let waits = |claim: &Claim| claim.volume.is_empty() && self.classes.get(&claim.class).is_some_and(|c| c.waits);
        if claims.iter().any(|claim| !claim.bound && !waits(claim)) {
            return Err("pod has unbound immediate PersistentVolumeClaims".into());
        }
        let mut needs = VolumeRequirements::default();
        for (used, claim) in pod.claims.iter().zip(claims) {
            let key = (pod.namespace.clone(), used.name.clone());
            if claim.modes.iter().any(|mode| mode == READ_WRITE_ONCE_POD) {
                needs.exclusive.push(key.clone());
            }
            needs.to_attach.extend(self.attachment(&key));
            if !claim.bound {
                needs.unbound.push(key);
            } else if let Some(volume) = self.volumes.get(&claim.volume) {
                needs.affinities.extend(volume.terms.clone().map(VolumeAffinity::Terms));
                needs.zones.extend(volume.zones.iter().cloned());
            } else if checks_zones && !used.ephemeral {
                return Err(format!("persistentvolume {:?} not found", claim.volume));
            } else {
                needs.affinities.push(VolumeAffinity::Missing);
            }
        }
        // Claims with a selected node are the most restrictive and come first. Then smaller claims come first, as in
        // kube-scheduler.
        let rank = |claim: &Claim| (self.selected_node(claim).is_none(), claim.size());
        needs.unbound.sort_by_key(|key| self.claims.get(key).map(rank));
        Ok(needs)
    }

    /// Returns the pod's claims in spec order. Fails with the reason if a claim is missing or unusable.
    fn usable_claims(&self, pod: &Pod) -> Result<Vec<&Claim>, String> {
        let find = |used: &PodClaim| self.claims.get(&(pod.namespace.clone(), used.name.clone()));
        if let Some(used) = pod.claims.iter().find(|used| !used.ephemeral && find(used).is_none()) {
            return Err(format!("persistentvolumeclaim {:?} not found", used.name));
        }
        let usable = |used: &PodClaim| {
            let (name, namespace) = (&used.name, &pod.namespace);
            let Some(claim) = find(used) else {
                return Err(format!(
                    "waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"
                ));
            };
            if let Some(why) = claim.unusable_reason() {
                return Err(why);
            }
            // A claim without a uid was written by hand for a snapshot, so skip the owner check.
            if used.ephemeral && !claim.id.uid.is_empty() && claim.controller != pod.uid {
                let pod = &pod.name;
                return Err(format!(
                    "PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)"
                ));
            }
            Ok(claim)
        };
        pod.claims.iter().map(usable).collect()
    }

    /// Returns the driver and name of a claim's volume, if the volume has to be attached. A volume that does not exist
    /// yet counts against the attach limit of the driver that will create it.
    fn attachment(&self, claim: &ClaimName) -> Option<Attachment> {
        let found = self.claims.get(claim)?;
        if let Some(volume) = self.volumes.get(&found.volume) {
            return volume.attachment.clone();
        }
        let provisioner = self.classes.get(&found.class)?.provisioner.clone();
        Some((provisioner, Str::from(format!("{}/{}", claim.0, claim.1))))
    }

    /// Whether the node's attach limits allow these volumes in addition to those already attached.
    pub fn may_attach(&self, node: &str, wanted: &[Attachment]) -> bool {
        self.attachments.is_within_limits(
            node,
            wanted,
            |claim| self.attachment(claim),
            |volume| self.volumes.get(volume).and_then(|volume| volume.attachment.clone()),
        )
    }
}
