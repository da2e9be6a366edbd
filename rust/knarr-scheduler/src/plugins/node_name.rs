//! NodeName: a pod that names a node runs only there.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.placement.allows_node_name(&nodes.name[at.index()])
}
