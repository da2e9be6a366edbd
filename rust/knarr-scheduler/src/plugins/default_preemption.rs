//! DefaultPreemption: which pods of lower priority are evicted for a pod that fits on no node.
//!
//! For each node, the plugin removes all lower-priority pods, and then puts back those that fit next to the new pod.
//! Pods that a PodDisruptionBudget protects are put back first, and more important pods before others. The node with
//! the lowest preemption cost wins. Source: kube-scheduler, `defaultpreemption` and `framework/preemption`.

use std::cmp::Reverse;

use crate::budgets::Budgets;
use crate::nodes::Ordinal;
use crate::plugins::{RejectionReason, passes_load_filters, rejection_reasons};
use crate::pod::Pod;
use crate::profile::Profile;
use crate::state::{ClusterState, SchedulingRequest};

/// The pods to evict from a node, sorted by descending importance.
pub struct Victims<'p> {
    pub pods: Vec<&'p Pod>,
    /// The number of victims whose eviction violates a budget.
    pub violations: usize,
}

/// How many candidate nodes are compared.
pub fn candidate_nodes_to_find(profile: &Profile, nodes: usize) -> usize {
    (nodes * profile.candidates_percent / 100).max(profile.candidates_min)
}

/// Picks a minimal set of pods in `lower` to evict. Fails with the filters' reasons if evicting all would not help.
pub fn select_victims<'p>(
    state: &mut ClusterState,
    at: Ordinal,
    request: &SchedulingRequest,
    mut lower: Vec<&'p Pod>,
    budgets: &Budgets,
) -> Result<Victims<'p>, Vec<RejectionReason>> {
    // Restore the node's generation at the end, so that its cached scores stay valid. This is safe because all pods
    // are put back.
    let generation = state.nodes.generation[at.index()];
    state.relations.is_simulating = true;
    lower.iter().for_each(|pod| state.add_pod_load(at, pod, -1));
    if !fits(state, at, request) {
        let reasons = rejection_reasons(state, at, request);
        lower.iter().for_each(|pod| state.add_pod_load(at, pod, 1));
        state.relations.is_simulating = false;
        state.nodes.generation[at.index()] = generation;
        return Err(reasons);
    }
    sort_by_importance(&mut lower);
    let (protected, others) = budgets.partition(lower);
    let mut stays = |pod: &&Pod| {
        state.add_pod_load(at, pod, 1);
        let fits = fits(state, at, request);
        if !fits {
            state.add_pod_load(at, pod, -1);
        }
        fits
    };
    let mut pods: Vec<&Pod> = protected.into_iter().filter(|pod| !stays(pod)).collect();
    let violations = pods.len();
    pods.extend(others.into_iter().filter(|pod| !stays(pod)));
    pods.iter().for_each(|pod| state.add_pod_load(at, pod, 1));
    state.relations.is_simulating = false;
    state.nodes.generation[at.index()] = generation;
    sort_by_importance(&mut pods);
    Ok(Victims { pods, violations })
}

fn fits(state: &ClusterState, at: Ordinal, request: &SchedulingRequest) -> bool {
    passes_load_filters(state, at, request) && state.relations.allows_node(&request.rules, at.index())
}

/// Puts the most important pods first: by priority, then by running time.
fn sort_by_importance(pods: &mut [&Pod]) {
    pods.sort_by_key(|pod| (Reverse(pod.priority), pod.started));
}

/// The cost of a preemption; lower is better. Costs are compared by, in order: violated budgets, the highest victim
/// priority, the sum of priorities, the number of victims, and the running time of the most important victims.
pub type PreemptionCost = (usize, i64, i64, usize, Reverse<Option<i64>>);

impl Victims<'_> {
    pub fn cost(&self) -> PreemptionCost {
        let highest = self.pods.first().map_or(i64::MIN, |pod| pod.priority);
        // Offset the priorities, which may be negative, so that an extra victim never lowers the cost.
        let sum: i64 = self.pods.iter().map(|pod| pod.priority + (1 << 31)).sum();
        let started = self.pods.iter().take_while(|pod| pod.priority == highest).map(|pod| pod.started).min();
        (self.violations, highest, sum, self.pods.len(), Reverse(started))
    }
}
