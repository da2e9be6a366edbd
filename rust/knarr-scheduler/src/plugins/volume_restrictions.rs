//! VolumeRestrictions: two pods on a node must not write to the same disk, and a claim with the access mode
//! ReadWriteOncePod serves one pod at a time.

use super::RejectionReason;
use crate::nodes::Ordinal;
use crate::state::{ClusterState, SchedulingRequest};

/// Why the pod's volumes cannot be used on a node now.
pub fn rejection_reason(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> Option<RejectionReason> {
    let taken = &state.nodes.disks[at.index()];
    if request.constraints.disks.iter().any(|wanted| taken.keys().any(|disk| disk.conflicts_with(wanted))) {
        return Some(RejectionReason::DiskInUse);
    }
    let is_used = |claim| state.volumes.attachments.is_used(claim);
    request.exclusive.iter().any(is_used).then_some(RejectionReason::ClaimInUse)
}
