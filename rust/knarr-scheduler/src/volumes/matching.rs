//! Which volume each claim of a pod would get on a node.
//!
//! A claim gets its pre-bound volume if it has one. Otherwise it gets the smallest free volume that fits, or a new one.
//! Source: kube-scheduler's `FindPodVolumes`, and `FindMatchingVolume` of component-helpers.

use std::collections::BTreeMap;

use knarr_value::Str;

use super::objects::{Capacity, Claim, Class, Volume};
use super::{Host, Volumes};
use crate::attachments::ClaimName;
use crate::reason::RejectionReason;

impl Volumes {
    /// Chooses a distinct volume for each claim, or None to provision a volume. Fails if the node does not fit.
    pub fn choose_volumes(&self, unbound: &[ClaimName], host: Host<'_>) -> Result<Vec<Option<&Str>>, RejectionReason> {
        let mut chosen = Vec::with_capacity(unbound.len());
        for key in unbound {
            let claim = self.claims.get(key).ok_or(RejectionReason::NoVolume)?;
            let volume = match self.selected_node(claim) {
                Some(node) if node != host.name => return Err(RejectionReason::NoVolume),
                Some(_) => None,
                None => self.find_existing_volume(key, claim, host, &chosen)?,
            };
            if volume.is_none() {
                self.check_provisioning(claim, host)?;
            }
            chosen.push(volume);
        }
        Ok(chosen)
    }

    /// Returns, for each storage class, the claims' requested size as a percentage of the storage available on a node.
    /// The available storage is the total size of the existing volumes that the claims would get. If all claims need
    /// new volumes, the driver's published capacity is used instead.
    pub fn utilization_by_class(&self, unbound: &[ClaimName], host: Host<'_>) -> Vec<i64> {
        let chosen = self.choose_volumes(unbound, host).unwrap_or_default();
        let provisions_all = chosen.iter().all(Option::is_none);
        let mut bytes: BTreeMap<&Str, (i128, i128)> = BTreeMap::new();
        for (claim, volume) in unbound.iter().filter_map(|key| self.claims.get(key)).zip(chosen) {
            let size = if provisions_all {
                self.check_provisioning(claim, host).ok().flatten().map(|found| found.total.unwrap_or(found.limit))
            } else {
                volume.and_then(|name| self.volumes.get(name)).map(|volume| volume.storage)
            };
            let Some(size) = size.map(|size| i128::from(size.as_i64_ceil())) else { continue };
            let (requested, available) = bytes.entry(&claim.class).or_default();
            *requested += i128::from(claim.size().as_i64_ceil());
            *available = if provisions_all { size } else { *available + size };
        }
        let percent = |(requested, available): (i128, i128)| (requested * 100).checked_div(available).unwrap_or(100);
        bytes.into_values().map(|each| percent(each).clamp(0, 100) as i64).collect()
    }

    /// The node for which the claim's volume is being provisioned. If the claim's class has no provisioner, this
    /// ignores the `selected-node` annotation and returns None. Earlier releases set the annotation on these claims
    /// too, and nothing would ever clear it.
    pub(super) fn selected_node<'c>(&self, claim: &'c Claim) -> Option<&'c Str> {
        let node = claim.assumed.as_ref().or(claim.selected_node.as_ref())?;
        self.classes.get(&claim.class).is_some_and(Class::has_provisioner).then_some(node)
    }

    /// Finds an existing volume for a claim. `taken` are the volumes chosen for the pod's other claims.
    fn find_existing_volume(
        &self,
        key: &ClaimName,
        claim: &Claim,
        host: Host<'_>,
        taken: &[Option<&Str>],
    ) -> Result<Option<&Str>, RejectionReason> {
        let is_prebound = |volume: &&Volume| {
            volume.satisfies(claim)
                && volume.effective_claim_ref().is_some_and(|to| to.uid.is_empty() || to.uid == claim.id.uid)
        };
        let prebound = self.prebound.get(key).into_iter().flatten();
        let mut own = prebound.filter_map(|name| self.volumes.get(name)).filter(is_prebound).peekable();
        if own.peek().is_some() {
            // Consider only pre-bound volumes, because the binder will choose one of them anyway.
            let here = own.find(|volume| host.matches(volume.terms.as_deref()));
            return here.map(|volume| Some(&volume.id.name)).ok_or(RejectionReason::NoVolume);
        }
        if self.isolated.contains(&key.0) {
            return Ok(None); // A free volume may hold somebody else's data.
        }
        let fits = |volume: &Volume| {
            volume.satisfies(claim)
                && claim.selector.as_ref().is_none_or(|selector| selector.matches(&volume.labels))
                && host.matches(volume.terms.as_deref())
        };
        let is_left = |name: &Str| !taken.contains(&Some(name)) && self.volumes.get(name).is_some_and(fits);
        Ok(self.free.find_smallest_fit(&claim.class, host, claim.size(), is_left))
    }

    /// Checks that the claim's class can provision a volume for this node. Returns the capacity that fits the claim, if
    /// the driver publishes any. Each claim is checked separately, because only the driver knows how volumes add up.
    fn check_provisioning(&self, claim: &Claim, host: Host<'_>) -> Result<Option<&Capacity>, RejectionReason> {
        let can = |class: &&Class| class.has_provisioner() && host.matches(class.topologies.as_deref());
        let class = self.classes.get(&claim.class).filter(can).ok_or(RejectionReason::NoVolume)?;
        let Some(size) = claim.storage.filter(|_| self.publishing.contains(&class.provisioner)) else {
            return Ok(None);
        };
        let is_here = |name: &Str| self.capacities.get(name).is_some_and(|each| host.matches(each.terms.as_deref()));
        self.capacity_index
            .find_smallest_fit(&claim.class, host, size, is_here)
            .map(|name| self.capacities.get(name))
            .ok_or(RejectionReason::NoStorage)
    }
}
