//! NodeVolumeLimits: enforces the per-driver attach limits in a node's CSINode. `attachments.rs` tracks the attached
//! volumes.

use crate::nodes::Ordinal;
use crate::state::{Request, State};

pub fn passes(state: &State, at: Ordinal, request: &Request) -> bool {
    request.to_attach.is_empty() || state.volumes.may_attach(&state.nodes.name[at.index()], &request.to_attach)
}
