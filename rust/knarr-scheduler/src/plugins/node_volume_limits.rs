//! NodeVolumeLimits: enforces the per-driver attach limits in a node's CSINode, and a CSIDriver's
//! `preventPodSchedulingIfMissing`. `attachments.rs` tracks the attached volumes.

use super::RejectionReason;
use crate::nodes::Ordinal;
use crate::state::{ClusterState, SchedulingRequest};

/// Why the pod's volumes cannot be attached to a node.
pub fn rejection_reason(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> Option<RejectionReason> {
    if request.to_attach.is_empty() {
        return None;
    }
    let node = &state.nodes.name[at.index()];
    if let Some(driver) = state.volumes.attachments.find_missing_driver(node, &request.to_attach) {
        return Some(RejectionReason::DriverMissing(driver.clone()));
    }
    (!state.volumes.may_attach(node, &request.to_attach)).then_some(RejectionReason::TooManyVolumes)
}
