//! NodeResourcesFit, as a filter: the resources that the pod requests must be free, and the node must have room for one
//! more pod.

use knarr_value::Str;

use crate::nodes::{Nodes, Ordinal};
use crate::plugins::RejectionReason;
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    let (i, requests) = (at.index(), &constraints.requests);
    let fits = |request: i64, total: i64, used: i64| request == 0 || request <= total.saturating_sub(used);
    nodes.pods[i] < nodes.pods_max[i]
        && fits(requests.milli_cpu, nodes.milli_cpu[i], nodes.used_milli_cpu[i])
        && fits(requests.memory, nodes.memory[i], nodes.used_memory[i])
        && fits(requests.storage, nodes.storage[i], nodes.used_storage[i])
        && requests.scalar.iter().all(|(name, request)| {
            let (total, used) = nodes.scalar_resource(at, name);
            fits(*request, total, used) || is_left_to_claim(constraints, name, total)
        })
}

/// Whether DynamicResources checks the resource instead of this plugin. That is the case if a device class provides the
/// resource and the node has no allocatable amount of it.
fn is_left_to_claim(constraints: &SchedulingConstraints, resource: &Str, allocatable: i64) -> bool {
    allocatable == 0 && constraints.served.binary_search(resource).is_ok()
}

/// Whether the pod would fit on the node if no other pods ran there.
pub fn fits_empty_node(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    let (i, requests) = (at.index(), &constraints.requests);
    requests.milli_cpu <= nodes.milli_cpu[i]
        && requests.memory <= nodes.memory[i]
        && requests.storage <= nodes.storage[i]
        && requests.scalar.iter().all(|(name, request)| {
            let (total, _) = nodes.scalar_resource(at, name);
            *request <= total || is_left_to_claim(constraints, name, total)
        })
}

/// Limits the reasons collected per node, because a pod can request 100,000 resources.
const REASONS_MAX: usize = 64;

/// Returns up to `REASONS_MAX` resources of which the node has too little, in kube-scheduler's order.
pub fn insufficient_resources(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> Vec<RejectionReason> {
    let (i, requests) = (at.index(), &constraints.requests);
    let mut found = Vec::new();
    if nodes.pods[i] >= nodes.pods_max[i] {
        found.push(RejectionReason::TooManyPods);
    }
    for (name, request, total, used) in [
        ("cpu", requests.milli_cpu, nodes.milli_cpu[i], nodes.used_milli_cpu[i]),
        ("memory", requests.memory, nodes.memory[i], nodes.used_memory[i]),
        ("ephemeral-storage", requests.storage, nodes.storage[i], nodes.used_storage[i]),
    ] {
        if request > 0 && request > total.saturating_sub(used) {
            found.push(RejectionReason::Insufficient(Str::from(name)));
        }
    }
    for (name, request) in &requests.scalar {
        if found.len() == REASONS_MAX {
            break;
        }
        let (total, used) = nodes.scalar_resource(at, name);
        if *request > total.saturating_sub(used) && !is_left_to_claim(constraints, name, total) {
            found.push(RejectionReason::Insufficient(name.clone()));
        }
    }
    found
}
