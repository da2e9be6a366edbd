//! TaintToleration: excludes nodes with NoSchedule or NoExecute taints that the pod does not tolerate, and prefers
//! nodes with fewer untolerated PreferNoSchedule taints.

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    constraints.placement.tolerates_all(&nodes.taints[at.index()], &["NoSchedule", "NoExecute"])
}

/// The number of untolerated PreferNoSchedule taints. The caller normalizes and inverts it, so fewer is better.
pub fn score(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> i64 {
    let prefer = nodes.taints[at.index()].iter().filter(|taint| taint.effect == "PreferNoSchedule");
    prefer.filter(|taint| !constraints.placement.tolerates(&taint.key, &taint.value, &taint.effect)).count() as i64
}
