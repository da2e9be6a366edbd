//! NodeDeclaredFeatures: the node must have the features that the pod uses.
//!
//! This filter does not depend on a node's load. Even so, it runs with the load filters instead of the static filters,
//! because kube-scheduler runs it after the load filters. The order determines the message of a failed preemption.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.features.intersection(nodes.missing_features[at.index()]).is_empty()
}
