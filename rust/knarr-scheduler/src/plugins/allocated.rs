//! The score of NodeResourcesFit, for the strategies LeastAllocated (the default: prefers nodes with more free cpu and
//! memory) and MostAllocated (prefers nodes with less).

use crate::nodes::{Nodes, Ordinal};
use crate::plugins::SCORE_MAX;
use crate::pod::SchedulingConstraints;
use crate::profile::ScoringStrategy;

pub fn score(fit: &ScoringStrategy, nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> i64 {
    let i = at.index();
    let cpu = (nodes.milli_cpu[i], nodes.nonzero_milli_cpu[i].saturating_add(constraints.nonzero.0), fit.cpu);
    let memory = (nodes.memory[i], nodes.nonzero_memory[i].saturating_add(constraints.nonzero.1), fit.memory);
    let (mut sum, mut weights) = (0, 0);
    for (total, requested, weight) in [cpu, memory] {
        if total == 0 {
            continue;
        }
        weights += weight;
        let counted = match fit.most {
            true => requested.min(total),
            // Check the lower bound too, because `requested` may be negative after an overflow.
            false if (0..=total).contains(&requested) => total - requested,
            false => 0,
        };
        sum += weight * percent(counted.max(0), total);
    }
    if weights == 0 { 0 } else { sum / weights }
}

/// Returns `part` as a percentage of `total`. Requires `0 <= part <= total`.
fn percent(part: i64, total: i64) -> i64 {
    match part.checked_mul(SCORE_MAX) {
        Some(scaled) => scaled / total,
        None => (i128::from(part) * i128::from(SCORE_MAX) / i128::from(total)) as i64,
    }
}
