//! Looks up a pod's claims before the nodes are filtered.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use knarr_devices::{Allocation, Claim, Failure};
use knarr_value::Str;

use super::claim::{ClaimState, Readiness};
use super::extended::ServedResource;
use super::search::{DemandKey, Search};
use super::{Consumer, Devices};
use crate::attachments::ClaimName;
use crate::nodes::{Host, Nodes};
use crate::pod::devices::ClaimReference;
use crate::pod::{LIST_MAX, Pod};

/// The devices that a pod needs, during one attempt to place it.
#[derive(Debug, Default)]
pub struct DeviceRequest {
    pub(super) allocated: Vec<AllocatedClaim>,
    pub(super) unallocated: Vec<Arc<Claim>>,
    pub(super) served: Vec<ServedResource>,
    /// The score of the allocated claims, which is the same on all nodes.
    pub(super) base_score: i64,
    /// The position of the nodes' verdicts in the cache. None if there is nothing to allocate.
    pub(super) slot: Option<usize>,
    /// A number that identifies the specs of the unallocated claims. The same specs get a new number after devices are
    /// freed or changed.
    pub(crate) serial: u64,
    pub(super) search: RefCell<Search>,
    /// Whether to assume that a node still fits if it fitted before the latest allocations.
    pub(crate) is_optimistic: Cell<bool>,
}

#[derive(Debug)]
pub(super) struct AllocatedClaim {
    pub key: ClaimName,
    pub allocation: Arc<Allocation>,
    /// False if the claim's binding conditions have failed or timed out, or if it is being deallocated.
    is_usable: bool,
}

impl DeviceRequest {
    pub(crate) fn has_allocated_claims(&self) -> bool {
        !self.allocated.is_empty()
    }

    /// The allocated claims that the pod cannot use on a node.
    pub(crate) fn unavailable_claims(&self, host: Host<'_>) -> impl Iterator<Item = &ClaimName> {
        let is_available =
            move |claim: &AllocatedClaim| claim.is_usable && claim.allocation.is_available_on(host.into());
        self.allocated.iter().filter(move |claim| !is_available(claim)).map(|claim| &claim.key)
    }

    /// The extended resources that a device class serves, in order.
    pub(crate) fn served_resources(&self) -> Vec<Str> {
        self.served.iter().map(|resource| resource.name.clone()).collect()
    }
}

impl<'a> From<Host<'a>> for knarr_devices::Node<'a> {
    fn from(host: Host<'a>) -> Self {
        Self { name: host.name, labels: host.labels }
    }
}

impl Devices {
    /// Whether a claim of the pod still has to be created from its template.
    pub(crate) fn awaits_template(&self, pod: &Pod) -> bool {
        let mut generated = pod.device_claims().iter().filter(|claim| !claim.template.is_empty());
        generated.any(|claim| !self.has_claim(&(pod.namespace.clone(), claim.name.clone())))
    }

    /// Builds a pod's device request. Returns None if the pod needs no devices. Fails with the reason if the pod cannot
    /// run on any node yet.
    pub(crate) fn build_request(
        &mut self,
        pod: &Pod,
        nodes: &Nodes,
        binding_timeout: Duration,
    ) -> Result<Option<DeviceRequest>, String> {
        let mut request = DeviceRequest { served: self.served_resources(pod)?, ..DeviceRequest::default() };
        let mut specs = Vec::new();
        let mut names = BTreeSet::new();
        for reference in pod.device_claims() {
            let key = (pod.namespace.clone(), reference.name.clone());
            let claim = self.find_claim(pod, reference, &key)?;
            if !names.insert(&reference.name) {
                continue;
            }
            if let Some(allocation) = claim.allocation().cloned() {
                request.base_score += claim.stored.parsed.score(&allocation);
                let is_usable = !claim.intent.releases && !self.time_to_bind(claim, binding_timeout).is_zero();
                request.allocated.push(AllocatedClaim { key, allocation, is_usable });
            } else {
                request.unallocated.push(claim.stored.parsed.clone());
                specs.push(claim.stored.spec.clone());
            }
        }
        if specs.is_empty() && request.served.is_empty() {
            return Ok(Some(request).filter(|request| !request.allocated.is_empty()));
        }
        if self.writes.is_taking_over() {
            return Err("waiting for the last allocations of the previous scheduler".into());
        }
        if let Err(missing @ Failure::MissingClass { .. }) = self.prepare(&request, Vec::new()) {
            return Err(missing.to_string());
        }
        let slot = self.verdicts.slot(DemandKey { specs, served: request.served.clone() }, nodes);
        request.slot = Some(slot);
        request.serial = self.verdicts.serial(slot);
        Ok(Some(request))
    }

    fn find_claim(&self, pod: &Pod, reference: &ClaimReference, key: &ClaimName) -> Result<&ClaimState, String> {
        let (namespace, name) = key;
        if name.is_empty() {
            return Err(format!("pod \"{namespace}/{}\": ResourceClaim not created yet", pod.name));
        }
        let claim = self.claims.get(key).ok_or_else(|| format!("resourceclaim {name:?} not found"))?;
        if claim.stored.is_deleting {
            return Err(format!("resourceclaim {name:?} is being deleted"));
        }
        if !reference.template.is_empty() && claim.stored.owner.as_ref().is_none_or(|owner| owner.uid != pod.uid) {
            let pod = &pod.name;
            return Err(format!(
                "ResourceClaim {namespace}/{name} was not created for Pod {namespace}/{pod} (Pod is not owner)"
            ));
        }
        if !claim.has_room_for(&Consumer::of(pod)) {
            return Err("resourceclaim in use".into());
        }
        Ok(claim)
    }

    fn served_resources(&self, pod: &Pod) -> Result<Vec<ServedResource>, String> {
        if !self.generated_claims(pod).is_empty() {
            // The pod still has a generated claim from an earlier attempt, made for the node that was chosen then.
            return Err("cannot schedule extended resource claim".into());
        }
        let mut served = BTreeMap::new();
        for request in pod.devices.iter().flat_map(|devices| &devices.extended) {
            let Some(class) = self.inventory.class_for_resource(&request.resource) else { continue };
            let new =
                || ServedResource { name: request.resource.clone(), class: class.name.clone(), requests: Vec::new() };
            let requests = &mut served.entry(&request.resource).or_insert_with(new).requests;
            if requests.len() == LIST_MAX {
                return Err(format!("the pod has more than {LIST_MAX} containers with {}", request.resource));
            }
            requests.push(request.clone());
        }
        Ok(served.into_values().collect())
    }

    /// How much of `timeout` is left for the claim's binding conditions.
    pub(super) fn time_to_bind(&self, claim: &ClaimState, timeout: Duration) -> Duration {
        match claim.stored.readiness {
            Readiness::Failed(_) => Duration::ZERO,
            Readiness::Pending { allocated_at: Some(seconds) } => {
                let age_micros = self.wall_time.0.saturating_sub(seconds.saturating_mul(1_000_000));
                timeout.saturating_sub(Duration::from_micros(age_micros.try_into().unwrap_or(0)))
            }
            _ => timeout,
        }
    }
}
