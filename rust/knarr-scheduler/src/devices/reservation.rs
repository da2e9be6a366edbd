//! The devices that were chosen for a pod, from the decision until the pod can be bound.

use std::sync::Arc;
use std::time::Duration;

use knarr_base::Rng;
use knarr_devices::{Allocation, Budget, Failure};
use knarr_value::{Value, value};

use super::claim::{AssumedAllocation, Readiness};
use super::extended::{ExtendedClaim, generate_name};
use super::{Consumer, DeviceRequest, Devices};
use crate::attachments::ClaimName;
use crate::nodes::{Host, Nodes, Ordinal};
use crate::pod::Pod;

/// How long a pod waits for its claims to be written, if its devices have no binding conditions.
const WRITE_TIMEOUT: Duration = Duration::from_secs(600);

/// The claims that a pod is waiting for. The pod already has a node, but is not bound yet.
#[derive(Clone, Debug)]
pub struct DeviceReservation {
    pod: Consumer,
    claims: Vec<ClaimName>,
}

impl Devices {
    /// Allocates the pod's claims on a node and reserves them for the pod, in memory. Queues the writes. Returns None
    /// if the pod needs no claim on that node.
    pub(crate) fn reserve(
        &mut self,
        pod: &Pod,
        request: &DeviceRequest,
        nodes: &Nodes,
        at: Ordinal,
        rng: &mut dyn Rng,
    ) -> Result<Option<DeviceReservation>, Failure> {
        let mut claims: Vec<ClaimName> =
            request.unallocated.iter().map(|claim| (pod.namespace.clone(), claim.name.clone())).collect();
        if request.slot.is_some() {
            let host = nodes.host(at);
            let needs = self.demand_on(request, nodes, at)?;
            let solution = self.inventory.allocate(host.into(), &needs.demand, &mut Budget::default())?;
            if !needs.extended.is_empty() {
                claims.push(self.assume_generated_claim(pod, &needs.extended, rng));
            }
            for (key, mut value) in claims.iter().zip(solution.render(&needs.demand, host.name, rng.next_u64())) {
                value.set_path(&["allocationTimestamp"], self.wall_time.rfc3339());
                let parsed = Arc::new(Allocation::from_value(&value));
                let assumed = AssumedAllocation { value, parsed, may_be_stored: false };
                self.update_claim(key, |claim| claim.intent.assumed = Some(assumed));
            }
            self.verdicts.clear_node(at);
        }
        claims.extend(request.allocated.iter().map(|claim| claim.key.clone()));
        for key in &claims {
            self.update_claim(key, |claim| claim.intent.waiting.extend([Consumer::of(pod)]));
            self.writes.due.push_back(key.clone());
        }
        Ok((!claims.is_empty()).then(|| DeviceReservation { pod: Consumer::of(pod), claims }))
    }

    fn assume_generated_claim(&mut self, pod: &Pod, extended: &ExtendedClaim, rng: &mut dyn Rng) -> ClaimName {
        let key = loop {
            let key = (pod.namespace.clone(), generate_name(&pod.name, rng));
            if !self.has_claim(&key) {
                break key;
            }
        };
        let name = &key.1;
        let object = extended.to_object(pod, name);
        let mappings = Value::List(extended.mappings.clone());
        self.put_claim(&key, Some(&object));
        self.update_claim(&key, |claim| {
            claim.intent.to_create = Some(object);
            claim.intent.pod_status = Some(value!({"resourceClaimName": name, "requestMappings": mappings}));
        });
        key
    }

    /// Ends a pod's wait for its claims. Completed writes are not undone, and an allocation is kept if it may have been
    /// written.
    pub(crate) fn end_wait(&mut self, reservation: &DeviceReservation) {
        for key in &reservation.claims {
            self.update_claim(key, |claim| {
                let intent = &mut claim.intent;
                intent.waiting.remove(&reservation.pod);
                if intent.waiting.is_empty() {
                    intent.refusal = None;
                    intent.pod_status = None;
                    intent.assumed.take_if(|assumed| !assumed.may_be_stored);
                }
            });
            let Some(claim) = self.claims.get(key) else { continue };
            if claim.intent.to_create.is_some() {
                self.put_claim(key, None);
            } else if claim.intent.assumed.is_some() {
                self.writes.due.push_back(key.clone());
            }
        }
    }

    pub(crate) fn has_binding_conditions(&self, reservation: &DeviceReservation) -> bool {
        let mut allocations = reservation.claims.iter().filter_map(|key| self.claims.get(key)?.allocation());
        allocations.any(|allocation| allocation.has_binding_conditions())
    }

    /// How long the pod may wait from now on.
    pub(crate) fn timeout(&self, reservation: &DeviceReservation, binding_timeout: Duration) -> Duration {
        if !self.has_binding_conditions(reservation) {
            return WRITE_TIMEOUT;
        }
        let claims = reservation.claims.iter().filter_map(|key| self.claims.get(key));
        claims.map(|claim| self.time_to_bind(claim, binding_timeout)).min().unwrap_or_default()
    }

    /// Whether all claims are reserved for the pod, and their devices are ready. Fails if that will not happen.
    pub(crate) fn check(&self, reservation: &DeviceReservation, host: Host<'_>, is_late: bool) -> Result<bool, String> {
        reservation.claims.iter().try_fold(true, |all, key| match self.check_claim(key, &reservation.pod, host)? {
            false if is_late => Err(format!("device binding timeout: claim={}", key.1)),
            is_ready => Ok(all && is_ready),
        })
    }

    fn check_claim(&self, key: &ClaimName, pod: &Consumer, host: Host<'_>) -> Result<bool, String> {
        let (namespace, name) = key;
        let lost = |how: &str| format!("claim {namespace}/{name} got {how} in the meantime");
        let claim =
            self.claims.get(key).filter(|claim| !claim.stored.is_deleting && claim.intent.waiting.contains(pod));
        let claim = claim.ok_or_else(|| lost("deleted"))?;
        if let Some(refusal) = &claim.intent.refusal {
            return Err(refusal.clone());
        }
        if !claim.allocation().ok_or_else(|| lost("deallocated elsewhere"))?.is_available_on(host.into()) {
            return Err(lost("allocated elsewhere"));
        }
        match &claim.stored.readiness {
            Readiness::Ready => Ok(claim.stored.reserved_for.contains(pod)),
            Readiness::Pending { .. } => Ok(false),
            Readiness::Failed(why) => Err(why.clone()),
        }
    }

    /// Deallocates a claim, unless a pod may be using it. Returns whether the claim is deallocated.
    pub(crate) fn release(&mut self, key: &ClaimName, is_queued: impl Fn(&Consumer) -> bool) -> bool {
        let Some(claim) = self.claims.get_mut(key).filter(|claim| claim.is_unused(is_queued)) else { return false };
        claim.intent.releases = claim.stored.allocation.is_some() || claim.stored.generated_for().is_some();
        self.writes.due.push_back(key.clone());
        claim.intent.releases
    }
}
