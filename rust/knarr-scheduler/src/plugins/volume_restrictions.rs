//! VolumeRestrictions: two pods on a node must not write to the same disk, and a claim with the access mode
//! ReadWriteOncePod serves one pod at a time.

use super::Reason;
use crate::nodes::Ordinal;
use crate::state::{Request, State};

/// Why the pod's volumes cannot be used on a node now.
pub fn rejection_reason(state: &State, at: Ordinal, request: &Request) -> Option<Reason> {
    let taken = &state.nodes.disks[at.index()];
    if request.constraints.disks.iter().any(|wanted| taken.keys().any(|disk| disk.conflicts_with(wanted))) {
        return Some(Reason::DiskInUse);
    }
    let is_used = |claim| state.volumes.attachments.is_used(claim);
    request.exclusive.iter().any(is_used).then_some(Reason::ClaimInUse)
}
