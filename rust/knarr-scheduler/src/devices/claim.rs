//! A ResourceClaim: what is stored, and what the scheduler has decided but not yet seen stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_devices::{Allocation, Claim};
use knarr_value::time::Timestamp;
use knarr_value::{Str, Value, json};

use crate::interner::Interner;
use crate::pod::{Pod, controller_reference};

pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
pub const EXTENDED_RESOURCE_CLAIM: &str = "resource.kubernetes.io/extended-resource-claim";
/// The API's limit for `status.reservedFor`.
const CONSUMERS_MAX: usize = 256;

/// A pod in the claim's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consumer {
    pub name: Str,
    pub uid: Str,
}

impl Consumer {
    pub fn of(pod: &Pod) -> Self {
        Consumer { name: pod.name.clone(), uid: pod.uid.clone() }
    }

    fn from_reference(reference: &Value) -> Self {
        Consumer { name: reference.str_at(&["name"]).into(), uid: reference.str_at(&["uid"]).into() }
    }
}

/// What the drivers report about the binding conditions of a claim's devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// The devices are not ready yet. The time of the allocation is in seconds since the epoch.
    Pending {
        allocated_at: Option<i64>,
    },
    Failed(String),
}

#[derive(Clone, Debug)]
pub struct StoredClaim {
    pub parsed: Arc<Claim>,
    /// The JSON of the spec. Claims with equal specs fit on the same nodes.
    pub spec: Arc<Vec<u8>>,
    pub version: Str,
    pub owner: Option<Consumer>,
    pub is_deleting: bool,
    pub is_for_extended_resources: bool,
    pub finalizers: Vec<Str>,
    pub allocation: Option<Arc<Allocation>>,
    pub reserved_for: BTreeSet<Consumer>,
    pub readiness: Readiness,
}

impl StoredClaim {
    pub fn from_object(object: &Value, specs: &mut Interner<Vec<u8>>) -> Self {
        let present = |path: &[&str]| object.path(path).filter(|value| !value.is_null());
        let finalizers = object.list_at(&["metadata", "finalizers"]).iter().filter_map(Value::as_str);
        StoredClaim {
            parsed: Arc::new(Claim::from_value(object)),
            spec: specs.intern(Arc::new(object.get("spec").map_or_default(json::to_vec))),
            version: object.str_at(&["metadata", "resourceVersion"]).into(),
            owner: controller_reference(object).map(Consumer::from_reference),
            is_deleting: present(&["metadata", "deletionTimestamp"]).is_some(),
            is_for_extended_resources: object.str_at(&["metadata", "annotations", EXTENDED_RESOURCE_CLAIM]) == "true",
            finalizers: finalizers.map(Str::from).collect(),
            allocation: present(&["status", "allocation"]).map(Allocation::from_value).map(Arc::new),
            reserved_for: object.list_at(&["status", "reservedFor"]).iter().map(Consumer::from_reference).collect(),
            readiness: read_readiness(object),
        }
    }

    pub fn has_finalizer(&self) -> bool {
        self.finalizers.iter().any(|each| each == FINALIZER)
    }

    /// The pod for whose extended resources this claim was generated.
    pub fn generated_for(&self) -> Option<&Consumer> {
        self.owner.as_ref().filter(|_| self.is_for_extended_resources)
    }
}

fn read_readiness(claim: &Value) -> Readiness {
    let mut readiness = Readiness::Ready;
    let results = claim.list_at(&["status", "allocation", "devices", "results"]);
    for result in results.iter().filter(|result| !result.list_at(&["bindingConditions"]).is_empty()) {
        let is_same =
            |status: &&Value| ["driver", "pool", "device"].iter().all(|key| status.get(key) == result.get(key));
        let status = claim.list_at(&["status", "devices"]).iter().find(is_same);
        let find_true = |kind: &Value| {
            let mut conditions = status?.list_at(&["conditions"]).iter();
            conditions.find(|each| each.get("type") == Some(kind) && each.str_at(&["status"]) == "True")
        };
        if let Some(failure) = result.list_at(&["bindingFailureConditions"]).iter().find_map(find_true) {
            return Readiness::Failed(format!(
                "device binding failed: claim={}, reason={}, message={:?}",
                claim.str_at(&["metadata", "name"]),
                failure.str_at(&["reason"]),
                failure.str_at(&["message"])
            ));
        }
        if result.list_at(&["bindingConditions"]).iter().any(|kind| find_true(kind).is_none()) {
            let time = Timestamp::parse(claim.str_at(&["status", "allocation", "allocationTimestamp"]));
            readiness = Readiness::Pending { allocated_at: time.ok().map(|time| time.seconds) };
        }
    }
    readiness
}

/// An allocation that is decided, but not seen in the claim yet.
#[derive(Clone, Debug)]
pub struct AssumedAllocation {
    pub value: Value,
    pub parsed: Arc<Allocation>,
    /// Whether this allocation was sent in a write that is based on the claim's current version.
    pub may_be_stored: bool,
}

/// What the scheduler wants to change in a claim.
#[derive(Clone, Debug, Default)]
pub struct Intent {
    pub assumed: Option<AssumedAllocation>,
    /// The pods that have a node, and wait for this claim before they are bound.
    pub waiting: BTreeSet<Consumer>,
    /// Why the server refused the write that the waiting pods depend on.
    pub refusal: Option<String>,
    /// Whether to deallocate the claim. A generated claim is deleted, too.
    pub releases: bool,
    /// A generated claim to create. It is kept until the scheduler sees the stored claim.
    pub to_create: Option<Value>,
    /// For a generated claim: its pod's `status.extendedResourceClaimStatus`.
    pub pod_status: Option<Value>,
}

#[derive(Clone, Debug)]
pub struct ClaimState {
    pub stored: StoredClaim,
    pub intent: Intent,
}

impl ClaimState {
    pub fn allocation(&self) -> Option<&Arc<Allocation>> {
        self.stored.allocation.as_ref().or(self.intent.assumed.as_ref().map(|assumed| &assumed.parsed))
    }

    /// The waiting pods that are not in `status.reservedFor` yet.
    pub fn unreserved(&self) -> impl Iterator<Item = &Consumer> {
        self.intent.waiting.difference(&self.stored.reserved_for)
    }

    pub fn has_room_for(&self, pod: &Consumer) -> bool {
        let reserved = &self.stored.reserved_for;
        reserved.contains(pod) || reserved.len() + self.unreserved().count() < CONSUMERS_MAX
    }

    /// Whether no pod can be using the devices. `is_queued` tells whether a pod still needs a node.
    pub fn is_unused(&self, is_queued: impl Fn(&Consumer) -> bool) -> bool {
        self.intent.waiting.is_empty()
            && self.stored.reserved_for.iter().chain(self.stored.generated_for()).all(is_queued)
    }
}
