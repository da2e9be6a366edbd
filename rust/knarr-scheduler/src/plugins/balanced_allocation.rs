//! NodeResourcesBalancedAllocation: prefers nodes where the pod brings the used fractions of cpu and memory closer
//! together. Pods that request neither are not scored, because otherwise they would all end up on one node.

use crate::nodes::{Nodes, Ordinal};
use crate::plugins::SCORE_MAX;
use crate::pod::SchedulingConstraints;

pub fn applies(constraints: &SchedulingConstraints) -> bool {
    constraints.requests.milli_cpu != 0 || constraints.requests.memory != 0
}

/// The score is from 50 to 100, and 75 if the pod does not change the balance.
pub fn score(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> i64 {
    let requests = &constraints.requests;
    let gain = balance(nodes, at, requests.milli_cpu, requests.memory) - balance(nodes, at, 0, 0);
    SCORE_MAX / 2 + (SCORE_MAX / 2 + gain) / 2
}

/// How balanced the node would be with these additional requests.
fn balance(nodes: &Nodes, at: Ordinal, milli_cpu: i64, memory: i64) -> i64 {
    let i = at.index();
    let cpu = fraction(nodes.milli_cpu[i], nodes.used_milli_cpu[i].saturating_add(milli_cpu));
    let memory = fraction(nodes.memory[i], nodes.used_memory[i].saturating_add(memory));
    // The standard deviation of two values is half of their difference. For a single value it is 0.
    let deviation = match (cpu, memory) {
        (Some(cpu), Some(memory)) => ((cpu - memory) / 2.0).abs(),
        _ => 0.0,
    };
    ((1.0 - deviation) * SCORE_MAX as f64) as i64
}

fn fraction(total: i64, requested: i64) -> Option<f64> {
    (total != 0).then(|| (requested as f64 / total as f64).clamp(0.0, 1.0))
}
