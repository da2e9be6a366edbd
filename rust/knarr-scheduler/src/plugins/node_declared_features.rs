//! NodeDeclaredFeatures: the node must have the features that the pod uses.
//!
//! This filter runs with the load filters, not the static ones, because kube-scheduler runs it after the load filters.
//! The order matters because it determines the message of a failed preemption.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.features.intersection(nodes.missing_features[at.index()]).is_empty()
}
