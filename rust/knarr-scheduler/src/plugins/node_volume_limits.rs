//! NodeVolumeLimits: enforces the per-driver attach limits in a node's CSINode. `attachments.rs` tracks the attached
//! volumes.

use crate::nodes::Ordinal;
use crate::state::{ClusterState, SchedulingRequest};

pub fn passes(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> bool {
    request.to_attach.is_empty() || state.volumes.may_attach(&state.nodes.name[at.index()], &request.to_attach)
}
