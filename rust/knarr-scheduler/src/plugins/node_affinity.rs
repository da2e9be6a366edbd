//! NodeAffinity: nodeSelector and required terms must match; preferred terms add their weights.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.placement.selects(&nodes.name[at.index()], &nodes.labels[at.index()])
}

/// The sum of the weights of the matching preferred terms. The caller normalizes it.
pub fn score(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> i64 {
    let (labels, name) = (&nodes.labels[at.index()], &nodes.name[at.index()]);
    let prefers = constraints.preferred.iter().filter(|(_, term)| term.matches(name, labels));
    prefers.map(|(weight, _)| *weight).sum()
}
