//! Devices and their claims (dynamic resource allocation). The crate `knarr-devices` chooses the devices.
//!
//! ```text
//!   request.rs: what a pod needs --> search.rs: where it fits --> reservation.rs: assumed --> writes.rs: stored
//! ```
//!
//! Source: kube-scheduler, `plugins/dynamicresources`.

mod claim;
mod extended;
mod request;
mod reservation;
mod search;
mod simulation;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use knarr_base::WallTime;
use knarr_devices::{Allocation, Inventory};
use knarr_value::{Str, Value};

use crate::HashMap;
use crate::attachments::ClaimName;
use crate::interner::Interner;
use crate::pod::Pod;
pub use claim::Consumer;
use claim::{ClaimState, Intent, StoredClaim};
pub use request::DeviceRequest;
pub use reservation::DeviceReservation;
use search::VerdictCache;
use writes::WriteQueue;
pub use writes::{ClaimAction, ClaimVersion, ClaimWrite};

#[derive(Clone, Debug, Default)]
pub struct Devices {
    /// Counts the stored or assumed allocation of every claim.
    inventory: Inventory,
    claims: HashMap<ClaimName, Box<ClaimState>>,
    specs: Interner<Vec<u8>>,
    /// The claims for extended resources, by namespace and pod.
    generated: BTreeMap<(Str, Consumer), BTreeSet<Str>>,
    /// The names of the unbound pods that refer to each claim. The claim need not exist.
    users: HashMap<ClaimName, BTreeSet<Str>>,
    verdicts: VerdictCache,
    writes: WriteQueue,
    /// The specs of ResourceClaimTemplates. Empty unless the scheduler works on a snapshot.
    templates: HashMap<ClaimName, Value>,
    pub(crate) wall_time: WallTime,
    /// Whether more devices may be available than when pods were last tried.
    pub(crate) has_grown: bool,
}

impl Devices {
    /// Applies a change of slices, classes or taint rules.
    pub(crate) fn change_inventory(&mut self, change: impl FnOnce(&mut Inventory)) {
        change(&mut self.inventory);
        self.clear_verdicts();
        self.has_grown = true;
    }

    /// Clears the cached verdicts. Must be called when a node changes.
    pub(crate) fn clear_verdicts(&mut self) {
        self.verdicts.clear();
    }

    pub(crate) fn has_claim(&self, key: &ClaimName) -> bool {
        self.claims.contains_key(key)
    }

    /// Adds or updates a claim, or removes it if `object` is None.
    pub(crate) fn put_claim(&mut self, key: &ClaimName, object: Option<&Value>) {
        let stored = object.map(|object| StoredClaim::from_object(object, &mut self.specs));
        if let (Some(new), Some(known)) = (&stored, self.claims.get(key))
            && !new.version.is_empty()
            && new.version == known.stored.version
            && new.parsed.uid == known.stored.parsed.uid
        {
            return; // A relist returned the same version, so a pending write may still succeed.
        }
        let previous = self.claims.remove(key);
        let held = previous.as_ref().and_then(|claim| claim.allocation().cloned());
        if let Some(pod) = previous.as_ref().and_then(|claim| claim.stored.generated_for()) {
            let owner = (key.0.clone(), pod.clone());
            if self.generated.get_mut(&owner).is_some_and(|names| names.remove(&key.1) && names.is_empty()) {
                self.generated.remove(&owner);
            }
        }
        self.has_grown |= self.writes.close_version(key);
        if let Some(stored) = stored {
            if let Some(pod) = stored.generated_for() {
                self.generated.entry((key.0.clone(), pod.clone())).or_default().insert(key.1.clone());
            }
            let intent = previous.map_or_default(|previous| remaining_intent(*previous, &stored));
            let claim = ClaimState { stored, intent };
            if claim.intent.releases || claim.unreserved().next().is_some() {
                self.writes.due.push_front(key.clone()); // ahead of claims whose writes have not begun
            }
            self.claims.insert(key.clone(), Box::new(claim));
        }
        self.has_grown |= self.recount(key, held);
    }

    /// Changes a claim in memory, and keeps the inventory in step.
    fn update_claim(&mut self, key: &ClaimName, change: impl FnOnce(&mut ClaimState)) {
        let Some(claim) = self.claims.get_mut(key) else { return };
        let held = claim.allocation().cloned();
        change(claim);
        self.recount(key, held);
    }

    /// Updates the inventory: removes the claim's previous allocation, `held`, and adds its current allocation. Returns
    /// whether devices became free.
    fn recount(&mut self, key: &ClaimName, held: Option<Arc<Allocation>>) -> bool {
        let current = self.claims.get(key).and_then(|claim| claim.allocation());
        if current == held.as_ref() {
            return false;
        }
        if let Some(allocation) = current {
            self.inventory.add_allocation(allocation);
            self.verdicts.allocation_count += 1;
        }
        let Some(allocation) = held else { return false };
        self.inventory.remove_allocation(&allocation);
        self.clear_verdicts();
        true
    }

    /// Updates which claims a pod waits for. `before` is None for a new pod, `after` for a deleted pod.
    pub(crate) fn update_pod(&mut self, before: Option<&Pod>, after: Option<&Pod>) {
        let is_user = |pod: &&Pod| pod.devices.is_some() && pod.node.is_empty();
        if let Some(pod) = before.filter(is_user) {
            for key in named_claims(pod) {
                if self.users.get_mut(&key).is_some_and(|names| names.remove(&pod.name) && names.is_empty()) {
                    self.users.remove(&key);
                }
            }
        }
        if let Some(pod) = after.filter(is_user) {
            for key in named_claims(pod) {
                self.users.entry(key).or_default().insert(pod.name.clone());
            }
        }
    }

    /// The names of the pods that are affected when this claim changes.
    pub(crate) fn users_of(&self, key: &ClaimName) -> impl Iterator<Item = &Str> {
        let owner = self.claims.get(key).and_then(|claim| claim.stored.generated_for());
        self.users.get(key).into_iter().flatten().chain(owner.map(|pod| &pod.name))
    }

    /// The claims that exist for a pod's extended resources.
    pub(crate) fn generated_claims(&self, pod: &Pod) -> Vec<ClaimName> {
        let names = self.generated.get(&(pod.namespace.clone(), Consumer::of(pod)));
        names.into_iter().flatten().map(|name| (pod.namespace.clone(), name.clone())).collect()
    }

    /// The pod's claims that are being deleted. Unless they are released, the pod's reservation would keep these claims
    /// and their devices forever.
    pub(crate) fn deleted_claims(&self, pod: &Pod) -> Vec<ClaimName> {
        named_claims(pod).filter(|key| self.claims.get(key).is_some_and(|claim| claim.stored.is_deleting)).collect()
    }

    /// The claims whose `status.reservedFor` names the pod.
    pub(crate) fn reserved_claims(&self, pod: &Pod) -> Vec<ClaimName> {
        let is_reserved = |key: &ClaimName| {
            self.claims.get(key).is_some_and(|claim| claim.stored.reserved_for.contains(&Consumer::of(pod)))
        };
        named_claims(pod).filter(is_reserved).collect()
    }
}

fn named_claims(pod: &Pod) -> impl Iterator<Item = ClaimName> {
    let named = pod.device_claims().iter().filter(|claim| !claim.name.is_empty());
    named.map(|claim| (pod.namespace.clone(), claim.name.clone()))
}

/// Returns the part of the intent that still applies to a new version of the claim. Writes that were based on the
/// previous version can no longer succeed.
fn remaining_intent(previous: ClaimState, stored: &StoredClaim) -> Intent {
    let mut intent = previous.intent;
    let is_same_claim = match intent.to_create.take() {
        Some(_) => stored.generated_for() == previous.stored.generated_for(),
        None => stored.parsed.uid == previous.stored.parsed.uid,
    };
    if !is_same_claim {
        return Intent::default();
    }
    intent.releases &= stored.is_for_extended_resources;
    intent.assumed.take_if(|_| stored.allocation.is_some() || intent.waiting.is_empty());
    if let Some(assumed) = &mut intent.assumed {
        assumed.may_be_stored = false;
    }
    intent
}
