//! VolumeBinding: every volume of the pod must be reachable from the node, or it must be possible to create it there.
//! `volumes.rs` keeps the volumes.

use super::RejectionReason;
use crate::nodes::{Nodes, Ordinal};
use crate::pod::{SchedulingConstraints, VolumeAffinity};
use crate::profile::Plugin;
use crate::state::{ClusterState, SchedulingRequest};

/// Why a node cannot access the volumes of the bound claims.
pub fn bound_claims_rejection(
    nodes: &Nodes,
    at: Ordinal,
    constraints: &SchedulingConstraints,
) -> Option<RejectionReason> {
    constraints.volumes.iter().find_map(|reach| match reach {
        VolumeAffinity::Terms(terms) => {
            (!nodes.host(at).matches(Some(terms))).then_some(RejectionReason::VolumeElsewhere)
        }
        VolumeAffinity::Missing => Some(RejectionReason::VolumeMissing),
    })
}

/// Why the unbound claims cannot get volumes on a node. Not cached, because every reservation affects it.
pub fn unbound_claims_rejection(
    state: &ClusterState,
    at: Ordinal,
    request: &SchedulingRequest,
) -> Option<RejectionReason> {
    if request.unbound.is_empty() || !state.profile.is_enabled(Plugin::VolumeBinding) {
        return None;
    }
    state.volumes.choose_volumes(&request.unbound, state.nodes.host(at)).err()
}
