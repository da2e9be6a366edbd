//! NodeDeclaredFeatures: the node must have the features that the pod uses.
//!
//! It runs with the load filters, because it comes after them in kube-scheduler, and that order shows in the message of
//! a failed preemption.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.features.intersection(nodes.missing_features[at.index()]).is_empty()
}
