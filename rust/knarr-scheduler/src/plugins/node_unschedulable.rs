//! NodeUnschedulable: a cordoned node accepts only pods that tolerate its taint.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

/// The taint that corresponds to cordoning.
const KEY: &str = "node.kubernetes.io/unschedulable";

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    !nodes.unschedulable[at.index()] || constraints.placement.tolerates(KEY, "", "NoSchedule")
}
