//! The plugins of the default profile, under kube-scheduler's names, one file each.
//!
//! A plugin is *static* if its result depends only on the pod's class and on properties of the node itself. It runs
//! once per class and node, and the results are stored in bitmaps. InterPodAffinity and PodTopologySpread also exclude
//! nodes with bitmaps (`relations.rs`). Plugins that depend on the load of a node run for each pod and node.

pub mod allocated;
pub mod balanced_allocation;
pub mod default_preemption;
pub mod dynamic_resources;
pub mod image_locality;
pub mod inter_pod_affinity;
pub mod node_affinity;
pub mod node_declared_features;
pub mod node_name;
pub mod node_ports;
pub mod node_resources_fit;
pub mod node_unschedulable;
pub mod node_volume_limits;
pub mod pod_topology_spread;
pub mod taint_toleration;
pub mod volume_binding;
pub mod volume_restrictions;
pub mod volume_zone;

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;
use crate::profile::{PLUGINS, Plugin, Profile};
pub use crate::reason::RejectionReason;
use crate::state::{ClusterState, SchedulingRequest};

/// The best score a plugin gives (`MaxNodeScore`).
pub const SCORE_MAX: i64 = 100;

/// Why a node's own properties exclude it, according to one plugin.
fn static_rejection_reason(
    plugin: Plugin,
    nodes: &Nodes,
    at: Ordinal,
    constraints: &SchedulingConstraints,
) -> Option<RejectionReason> {
    let unless = |passes: bool, reason: RejectionReason| (!passes).then_some(reason);
    match plugin {
        Plugin::NodeUnschedulable => {
            unless(node_unschedulable::passes(nodes, at, constraints), RejectionReason::Unschedulable)
        }
        Plugin::NodeName => unless(node_name::passes(nodes, at, constraints), RejectionReason::NodeName),
        Plugin::TaintToleration => unless(taint_toleration::passes(nodes, at, constraints), RejectionReason::Taint),
        Plugin::NodeAffinity => unless(node_affinity::passes(nodes, at, constraints), RejectionReason::Affinity),
        Plugin::VolumeBinding => volume_binding::bound_claims_rejection(nodes, at, constraints),
        Plugin::VolumeZone => unless(volume_zone::passes(nodes, at, constraints), RejectionReason::VolumeZone),
        _ => None,
    }
}

/// Whether a node's own properties allow a class of pods. The results are kept in a bitmap.
pub fn passes_static_filters(
    profile: &Profile,
    nodes: &Nodes,
    at: Ordinal,
    constraints: &SchedulingConstraints,
) -> bool {
    let mut enabled = PLUGINS.iter().filter(|(plugin, ..)| profile.is_enabled(*plugin));
    enabled.all(|(plugin, ..)| static_rejection_reason(*plugin, nodes, at, constraints).is_none())
}

/// Whether a node has room now. Relations between pods are not checked here.
pub fn passes_load_filters(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> bool {
    let ClusterState { profile, nodes, .. } = state;
    let constraints = &*request.constraints;
    (constraints.ports.is_empty()
        || !profile.is_enabled(Plugin::NodePorts)
        || node_ports::passes(nodes, at, constraints))
        && (!profile.is_enabled(Plugin::NodeResourcesFit) || node_resources_fit::passes(nodes, at, constraints))
        && (constraints.disks.is_empty() && request.exclusive.is_empty()
            || !profile.is_enabled(Plugin::VolumeRestrictions)
            || volume_restrictions::rejection_reason(state, at, request).is_none())
        && (!profile.is_enabled(Plugin::NodeVolumeLimits)
            || node_volume_limits::rejection_reason(state, at, request).is_none())
        && (!profile.is_enabled(Plugin::NodeDeclaredFeatures) || node_declared_features::passes(nodes, at, constraints))
        && volume_binding::unbound_claims_rejection(state, at, request).is_none()
        && request.rejecting_plugin(at).is_none()
        && dynamic_resources::rejection_reason(state, at, request).is_none()
}

/// Returns the reasons of the first plugin that rejects the node, or none if it fits.
pub fn rejection_reasons(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> Vec<RejectionReason> {
    if request.named_nodes.as_ref().is_some_and(|named| named.binary_search(&at).is_err()) {
        return vec![RejectionReason::NotNamed];
    }
    let ClusterState { profile, nodes, relations, .. } = state;
    let SchedulingRequest { constraints, rules, .. } = request;
    let of = |plugin: Plugin| -> Vec<RejectionReason> {
        let one = match plugin {
            Plugin::NodePorts => (!node_ports::passes(nodes, at, constraints)).then_some(RejectionReason::Ports),
            Plugin::NodeResourcesFit => return node_resources_fit::insufficient_resources(nodes, at, constraints),
            Plugin::VolumeRestrictions => volume_restrictions::rejection_reason(state, at, request),
            Plugin::NodeVolumeLimits => node_volume_limits::rejection_reason(state, at, request),
            Plugin::NodeDeclaredFeatures => {
                (!node_declared_features::passes(nodes, at, constraints)).then_some(RejectionReason::Features)
            }
            Plugin::VolumeBinding => {
                let bound = volume_binding::bound_claims_rejection(nodes, at, constraints);
                return bound.into_iter().chain(volume_binding::unbound_claims_rejection(state, at, request)).collect();
            }
            Plugin::PodTopologySpread => pod_topology_spread::rejection_reason(relations, rules, at.index()),
            Plugin::InterPodAffinity => inter_pod_affinity::rejection_reason(relations, rules, at.index()),
            Plugin::DynamicResources => dynamic_resources::rejection_reason(state, at, request),
            _ => static_rejection_reason(plugin, nodes, at, constraints),
        };
        one.into_iter().collect()
    };
    let enabled = PLUGINS.iter().filter(|(plugin, ..)| profile.is_enabled(*plugin));
    let others =
        || request.rejecting_plugin(at).map(|result| RejectionReason::Other(result.why.clone())).into_iter().collect();
    enabled.map(|(plugin, ..)| of(*plugin)).find(|reasons| !reasons.is_empty()).unwrap_or_else(others)
}

/// Scales scores to 0..100, and inverts them if `reverse` is set. Source: `DefaultNormalizeScore`.
pub fn normalize_scores(scores: &mut [i64], reverse: bool) {
    let highest = scores.iter().copied().max().unwrap_or(0).max(0);
    if highest == 0 {
        if reverse {
            scores.fill(SCORE_MAX);
        }
        return;
    }
    for score in scores {
        let scaled = SCORE_MAX * *score / highest;
        *score = if reverse { SCORE_MAX - scaled } else { scaled };
    }
}
