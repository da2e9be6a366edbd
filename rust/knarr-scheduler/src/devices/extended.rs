//! A device class can serve an extended resource. The scheduler then generates a claim for that resource.

use knarr_base::Rng;
use knarr_base::rng::SUFFIX_ALPHABET;
use knarr_value::{Str, Value, value};

use super::claim::{EXTENDED_RESOURCE_CLAIM, FINALIZER};
use crate::pod::Pod;
use crate::pod::devices::ExtendedRequest;

/// Stands for the claim in messages, until it has a name.
pub const PLACEHOLDER_NAME: &str = "<extended-resources>";
/// The suffix length and the maximum prefix length of a generated name, the same as for `generateName`.
const SUFFIX_LENGTH: usize = 5;
const PREFIX_LENGTH_MAX: usize = 58;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServedResource {
    pub name: Str,
    pub class: Str,
    pub requests: Vec<ExtendedRequest>,
}

#[derive(Clone, Debug, Default)]
pub struct ExtendedClaim {
    requests: Vec<Value>,
    /// The `requestMappings` of the pod's status.
    pub mappings: Vec<Value>,
}

impl ExtendedClaim {
    pub fn new<'a>(resources: impl Iterator<Item = &'a ServedResource>) -> Self {
        let mut claim = Self::default();
        resources.for_each(|resource| claim.add_resource(resource));
        claim.requests.sort_by(|one, other| one.str_at(&["name"]).cmp(other.str_at(&["name"])));
        claim
    }

    /// Adds the requests for one extended resource. Init containers borrow the devices of containers that start later,
    /// and share one extra request for any devices that they still lack.
    fn add_resource(&mut self, resource: &ServedResource) {
        let all = &resource.requests;
        let lenders = |index: usize| all[index..].iter().filter(|each| !each.is_init);
        for request in lenders(0) {
            self.add_request(&request.name, &resource.class, request.count);
            self.add_mapping(request, &request.name);
        }
        let borrowers = || (0..all.len()).filter(|index| all[*index].is_init);
        let shortfall =
            |index: &usize| lenders(*index).fold(all[*index].count, |left, each| (left - each.count).max(0));
        let Some(neediest) = borrowers().rev().max_by_key(shortfall) else { return };
        if shortfall(&neediest) > 0 {
            self.add_request(&all[neediest].name, &resource.class, shortfall(&neediest));
        }
        for index in borrowers() {
            let mut missing = all[index].count;
            for lender in lenders(index).chain([&all[neediest]]) {
                self.add_mapping(&all[index], &lender.name);
                missing -= lender.count;
                if missing <= 0 {
                    break;
                }
            }
        }
    }

    fn add_request(&mut self, name: &str, class: &str, count: i64) {
        let exactly = value!({"deviceClassName": class, "allocationMode": "ExactCount", "count": count});
        self.requests.push(value!({"name": name, "exactly": exactly}));
    }

    fn add_mapping(&mut self, user: &ExtendedRequest, request: &str) {
        let ExtendedRequest { container, resource, .. } = user;
        self.mappings.push(value!({"containerName": container, "resourceName": resource, "requestName": request}));
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn spec(&self) -> Value {
        value!({"devices": {"requests": (Value::List(self.requests.clone()))}})
    }

    pub fn to_object(&self, pod: &Pod, name: &str) -> Value {
        let mut object = owned_claim(pod, name, self.spec());
        object.set_path(&["metadata", "annotations", EXTENDED_RESOURCE_CLAIM], "true");
        object.set_path(&["metadata", "finalizers"], value!([FINALIZER]));
        object
    }
}

/// Builds a ResourceClaim that belongs to a pod.
pub fn owned_claim(pod: &Pod, claim_name: &str, spec: Value) -> Value {
    let Pod { namespace, name, uid, .. } = pod;
    let owner = value!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid, "controller": true});
    value!({
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": {"namespace": namespace, "name": claim_name, "ownerReferences": [owner]},
        "spec": spec,
    })
}

/// Generates the claim's name. The scheduler names the claim itself, so that it can safely retry a create whose outcome
/// is unknown.
pub fn generate_name(pod: &str, rng: &mut dyn Rng) -> Str {
    let prefix = pod.chars().chain("-extended-resources-".chars()).take(PREFIX_LENGTH_MAX);
    let letter = |_| char::from(SUFFIX_ALPHABET[rng.below(SUFFIX_ALPHABET.len() as u64) as usize]);
    prefix.chain((0..SUFFIX_LENGTH).map(letter)).collect::<String>().into()
}
