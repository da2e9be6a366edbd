//! Tracks the claims in use and the attached volumes of each node, and the node's attach limits.
//!
//! If a pod needs a volume that is already attached but unused, the volume counts once against the limit.
//! kube-scheduler counts it twice.

use knarr_value::{Str, Value};

use crate::multiset::{self, Multiset};
use crate::pod::Pod;
use crate::{HashMap, HashSet};

/// The namespace and name of a PersistentVolumeClaim.
pub type ClaimName = (Str, Str);
/// The CSI driver of a volume, and the name by which that driver knows the volume.
pub type Attachment = (Str, Str);

#[derive(Clone, Debug, Default)]
pub struct Attachments {
    /// For each node: the claims that its pods use, and how many of its pods use each claim.
    claims: HashMap<Str, Multiset<ClaimName>>,
    /// The number of placed pods that use each claim.
    users: Multiset<ClaimName>,
    /// Each node's attach limit per CSI driver, from its CSINode.
    limits: HashMap<Str, Vec<(Str, i64)>>,
    /// The CSI drivers of each node, from its CSINode.
    installed: HashMap<Str, Vec<Str>>,
    /// The CSI drivers that set `preventPodSchedulingIfMissing`.
    required: HashSet<Str>,
    /// VolumeAttachments by name: (node, volume).
    attached: HashMap<Str, (Str, Str)>,
    by_node: HashMap<Str, Vec<Str>>,
}

impl Attachments {
    /// Counts the claims of a pod that was added to a node (`sign` 1) or removed (-1).
    pub fn count_pod_claims(&mut self, node: &Str, pod: &Pod, sign: i64) {
        for used in &pod.claims {
            let claim = (pod.namespace.clone(), used.name.clone());
            let there = self.claims.entry(node.clone()).or_default();
            multiset::add(there, &claim, sign);
            if there.is_empty() {
                self.claims.remove(node);
            }
            multiset::add(&mut self.users, &claim, sign);
        }
    }

    /// Whether a pod that has a node uses the claim.
    pub fn is_used(&self, claim: &ClaimName) -> bool {
        self.users.contains_key(claim)
    }

    /// Updates a node's drivers and attach limits from its CSINode, or removes them if `object` is None.
    pub fn put_limits(&mut self, node: &str, object: Option<&Value>) {
        let drivers = object.and_then(|object| object.path(&["spec", "drivers"])).and_then(Value::as_list);
        match drivers {
            Some(all) => {
                self.installed.insert(node.into(), all.iter().map(|each| each.str_at(&["name"]).into()).collect())
            }
            None => self.installed.remove(node),
        };
        let limit = |driver: &Value| {
            let count = driver.path(&["allocatable", "count"])?.as_i64()?;
            Some((Str::from(driver.str_at(&["name"])), count))
        };
        let limits: Vec<_> = drivers.unwrap_or_default().iter().filter_map(limit).collect();
        if limits.is_empty() {
            self.limits.remove(node);
        } else {
            self.limits.insert(Str::from(node), limits);
        }
    }

    /// Sets whether a driver's volumes need a node that has the driver. Returns whether that changed.
    pub fn set_driver_required(&mut self, driver: &str, required: bool) -> bool {
        if required { self.required.insert(driver.into()) } else { self.required.remove(driver) }
    }

    /// Finds a driver that is missing on the node, although one of the `wanted` volumes requires it there.
    pub fn find_missing_driver<'w>(&self, node: &str, wanted: &'w [Attachment]) -> Option<&'w Str> {
        let mut required = wanted.iter().map(|(driver, _)| driver).filter(|driver| self.required.contains(*driver));
        required.find(|driver| self.installed.get(node).is_none_or(|installed| !installed.contains(driver)))
    }

    /// Adds or updates a VolumeAttachment, or removes it if `object` is None.
    pub fn put_attachment(&mut self, name: &str, object: Option<&Value>) {
        if let Some((node, volume)) = self.attached.remove(name) {
            let there = self.by_node.entry(node.clone()).or_default();
            there.retain(|each| *each != volume);
            if there.is_empty() {
                self.by_node.remove(&node);
            }
        }
        let Some(spec) = object.and_then(|object| object.get("spec")) else { return };
        let (node, volume) = (spec.str_at(&["nodeName"]), spec.str_at(&["source", "persistentVolumeName"]));
        if !volume.is_empty() {
            self.by_node.entry(Str::from(node)).or_default().push(Str::from(volume));
            self.attached.insert(Str::from(name), (Str::from(node), Str::from(volume)));
        }
    }

    /// Whether attaching `wanted` keeps the node within its drivers' limits. `of_claim` and `of_volume` look up the
    /// attachment of a claim and of a PersistentVolume.
    pub fn is_within_limits(
        &self,
        node: &str,
        wanted: &[Attachment],
        of_claim: impl Fn(&ClaimName) -> Option<Attachment>,
        of_volume: impl Fn(&str) -> Option<Attachment>,
    ) -> bool {
        let Some(limits) = self.limits.get(node).filter(|_| !wanted.is_empty()) else { return true };
        let claims = self.claims.get(node).into_iter().flatten().filter_map(|(claim, _)| of_claim(claim));
        let volumes = self.by_node.get(node).into_iter().flatten().filter_map(|volume| of_volume(volume));
        let mut there: Vec<Attachment> = claims.chain(volumes).collect();
        there.sort_unstable();
        there.dedup();
        let mut new: Vec<&Attachment> = wanted.iter().filter(|each| there.binary_search(each).is_err()).collect();
        new.sort_unstable();
        new.dedup();
        limits.iter().all(|(driver, limit)| {
            let of_driver = |each: &&Attachment| each.0 == *driver;
            let new = new.iter().copied().filter(of_driver).count();
            new == 0 || (there.iter().filter(of_driver).count() + new) as i64 <= *limit
        })
    }
}
