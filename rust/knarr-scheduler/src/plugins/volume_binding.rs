//! VolumeBinding: every volume of the pod must be reachable from the node, or it must be possible to create it there.
//! By default, nodes with more storage to spare are preferred. `volumes.rs` keeps the volumes.

use super::RejectionReason;
use crate::attachments::ClaimName;
use crate::nodes::{Host, Nodes, Ordinal};
use crate::pod::{SchedulingConstraints, VolumeAffinity};
use crate::profile::Plugin;
use crate::state::{ClusterState, SchedulingRequest};
use crate::volumes::Volumes;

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

/// Why the unbound claims cannot get volumes on a node. The result is not cached, because every reservation affects it.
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

/// Scores a node by how much of its storage the unbound claims would use, averaged over their classes.
pub fn score(shape: &[(i64, i64)], volumes: &Volumes, unbound: &[ClaimName], host: Host<'_>) -> i64 {
    let percents = volumes.utilization_by_class(unbound, host);
    let sum: i64 = percents.iter().map(|percent| interpolate(shape, *percent)).sum();
    (sum as f64 / percents.len().max(1) as f64).round() as i64
}

/// Returns the value at `x` by linear interpolation. The result is constant before the first point and after the last.
fn interpolate(points: &[(i64, i64)], x: i64) -> i64 {
    let (before, after) = points.split_at(points.partition_point(|(each, _)| *each < x));
    match (before.last(), after.first()) {
        (Some((x0, y0)), Some((x1, y1))) => y0 + (y1 - y0) * (x - x0) / (x1 - x0),
        (last, first) => last.or(first).map_or(0, |(_, y)| *y),
    }
}
