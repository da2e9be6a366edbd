//! The allocator of dynamic resource allocation: it chooses the devices for a pod's claims on one node.
//!
//! Knows: ResourceSlices, DeviceClasses, DeviceTaintRules, and the requests and allocations of ResourceClaims. Does not
//! know: pods, who may use a claim, how allocations are written, clocks (a [`Budget`] of steps limits the search).
//!
//! ```text
//!            prepare            allocate               render                       add_allocation
//!   claims ----------> Demand -----------> Solution -----------> status.allocation ----------------> Inventory
//!          once a pod         once a node           best node
//! ```
//!
//! The search tries devices in Kubernetes' order, so both choose the same devices. Start reading at [`Inventory`], then
//! `search/`. Source: k8s.io/dynamic-resource-allocation 0.37, `structured`, with the default feature gates.

#![forbid(unsafe_code)]

mod allocation;
mod budget;
mod capacity;
mod claim;
mod class;
mod demand;
mod failure;
mod inventory;
mod known_results;
mod nodes;
mod pool;
mod search;
mod selectors;
mod slice;
mod solution;
mod taints;

pub use allocation::Allocation;
pub use budget::Budget;
pub use claim::Claim;
pub use class::Class;
pub use demand::Demand;
pub use failure::{Cause, Failure, Shortage};
pub use inventory::Inventory;
pub use nodes::Node;
pub use slice::Slice;
pub use solution::Solution;
pub use taints::TaintRule;

use knarr_value::{Str, Value};

/// Maps and sets without a random seed: the same changes give the same decisions.
type HashMap<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;
type HashSet<K> = hashbrown::HashSet<K, foldhash::fast::FixedState>;

/// The value of a field; null if it is absent.
fn field<'a>(value: &'a Value, name: &str) -> &'a Value {
    value.get(name).unwrap_or(&Value::Null)
}

fn text(value: &Value, name: &str) -> Str {
    value.str_at(&[name]).into()
}

fn texts(value: &Value, name: &str) -> Vec<Str> {
    value.list_at(&[name]).iter().filter_map(Value::as_str).map(Str::from).collect()
}

fn flag(value: &Value, name: &str) -> bool {
    field(value, name).as_bool() == Some(true)
}
