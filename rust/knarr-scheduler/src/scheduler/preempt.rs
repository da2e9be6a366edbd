//! Preemption for a pod that fits on no node. Chooses the pods to evict, and reserves resources for the pod until the
//! victims are gone.
//!
//! ```text
//!   no node fits --> victims chosen, node nominated --> parked --> they are gone --> tried there first
//!                                     '--> counted on that node for all pods of no higher priority
//! ```

use std::sync::Arc;

use knarr_value::Str;

use super::place::{format_reasons, iter_set_bits_from};
use super::{Assignment, PodEntry, Scheduler, Unschedulable};
use crate::HashMap;
use crate::nodes::{Nodes, Ordinal};
use crate::plugins::default_preemption::{self as preemption, PreemptionCost};
use crate::plugins::{
    self, RejectionReason, node_declared_features, node_ports, node_resources_fit, passes_load_filters, volume_binding,
};
use crate::pod::Pod;
use crate::profile::Plugin;
use crate::queue::Key;
use crate::state::SchedulingRequest;

const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";
const NO_VICTIMS: &str = "No preemption victims found for incoming pod";

/// Resources that are reserved for a pod. They count as used, except when a pod of higher priority is being scheduled.
#[derive(Clone)]
pub(super) struct Nomination {
    pub node: Str,
    /// The node's ordinal; None while the node does not exist.
    pub at: Option<Ordinal>,
    pub pod: Arc<Pod>,
}

impl Scheduler {
    /// Syncs the pod's nomination with `status.nominatedNodeName`. Keeps a nomination that has not been written to the
    /// status yet.
    pub(super) fn sync_nomination(&mut self, key: &Key, pod: &Arc<Pod>, waits: bool, was_nominated: bool) {
        if waits && !pod.nominated.is_empty() {
            self.take_nomination(key);
            self.add_nomination(key, pod.nominated.clone(), pod.clone());
        } else if !waits || was_nominated {
            self.clear_nomination(key);
        }
    }

    /// Removes a pod's nomination, and retries the pods that may fit now.
    pub(super) fn clear_nomination(&mut self, key: &Key) {
        if self.take_nomination(key).is_some() {
            self.retry_unschedulable();
        }
    }

    /// Nominates a node for a pod, and counts the pod's resources as used there.
    pub(super) fn add_nomination(&mut self, key: &Key, node: Str, pod: Arc<Pod>) {
        let at = self.state.nodes.ordinal(&node);
        if let Some(at) = at {
            self.state.nodes.add_load(at, &pod.constraints, 1);
        }
        self.nominated_by_priority.insert((pod.priority, key.clone()));
        self.nominated.insert(key.clone(), Nomination { node, at, pod });
    }

    pub(super) fn take_nomination(&mut self, key: &Key) -> Option<Nomination> {
        let nomination = self.nominated.remove(key)?;
        self.nominated_by_priority.remove(&(nomination.pod.priority, key.clone()));
        if let Some(at) = nomination.at {
            self.state.nodes.add_load(at, &nomination.pod.constraints, -1);
        }
        Some(nomination)
    }

    /// Reapplies the nominations on a node that has just appeared.
    pub(super) fn reapply_nominations(&mut self, node: &str) {
        let there: Vec<Key> =
            self.nominated.iter().filter(|(_, each)| each.node == node).map(|(key, _)| key.clone()).collect();
        for key in there {
            if let Some(Nomination { node, pod, .. }) = self.take_nomination(&key) {
                self.add_nomination(&key, node, pod);
            }
        }
    }

    /// Returns the nominated pods whose priority is below `priority`, each with its node. A pod with `priority` may use
    /// the resources reserved for those pods.
    pub(super) fn nominations_below(&self, priority: i64) -> Vec<(Ordinal, Arc<Pod>)> {
        let lower = self.nominated_by_priority.range(..(priority, Key::from("")));
        let found = lower.filter_map(|(_, key)| self.nominated.get(key));
        found.filter_map(|each| Some((each.at?, each.pod.clone()))).collect()
    }

    /// Returns the nominated pods whose priority is at least `priority`, each with its node.
    pub(super) fn nominations_at_least(&self, priority: i64) -> Vec<(Ordinal, Arc<Pod>)> {
        let others = self.nominated.values().filter(|each| each.pod.priority >= priority);
        others.filter_map(|each| Some((each.at?, each.pod.clone()))).collect()
    }

    pub(super) fn add_nominated_load(&mut self, reserved: &[(Ordinal, Arc<Pod>)], sign: i64) {
        reserved.iter().for_each(|(at, pod)| self.state.nodes.add_load(*at, &pod.constraints, sign));
    }

    /// Decides which pods to evict for a pod that fits on no node.
    ///
    /// `own` is the pod's nomination. `request` is None if no node could help. For `is_cacheable`, see `select_node`.
    pub(super) fn preempt(
        &mut self,
        own: Option<&Nomination>,
        pod: &Pod,
        request: Option<&SchedulingRequest>,
        why: String,
        is_cacheable: bool,
    ) -> Unschedulable {
        let without_preemption = |message| Unschedulable::new(pod, message);
        let without_nomination =
            |message| Unschedulable { nominated: own.map(|_| Str::default()), ..without_preemption(message) };
        if self.state.nodes.is_empty() || !self.state.profile.is_enabled(Plugin::DefaultPreemption) {
            return without_nomination(why);
        }
        let add = |detail: &str| format!("{why} preemption: {detail}");
        if !pod.preempts {
            return without_preemption(add("not eligible due to preemptionPolicy=Never."));
        }
        if own.and_then(|own| own.at).is_some_and(|at| self.has_terminating_victims(at, pod.priority)) {
            return without_preemption(add("not eligible due to a terminating pod on the nominated node."));
        }
        match self.best_victims(request, pod.priority, is_cacheable) {
            Ok((at, victims)) => {
                let node = self.state.nodes.name[at.index()].clone();
                let count = victims.len();
                let detail = format!("found a potential placement for pod on node {node}, preempting {count} victims");
                Unschedulable { nominated: Some(node), victims, ..without_preemption(add(&detail)) }
            }
            Err(detail) => without_nomination(add(&detail)),
        }
    }

    /// Whether preempted pods of lower priority are still terminating on the node.
    fn has_terminating_victims(&self, at: Ordinal, priority: i64) -> bool {
        let lower = self.state.nodes.pods_on_node[at.index()].iter().filter(|(theirs, _)| *theirs < priority);
        lower.filter_map(|(_, key)| self.pods.get(key)).any(|entry| entry.pod.preempted)
    }

    /// Returns the node with the lowest preemption cost, and its victims. Fails with a summary of why preemption helps
    /// on no node.
    fn best_victims(
        &mut self,
        request: Option<&SchedulingRequest>,
        priority: i64,
        is_cacheable: bool,
    ) -> Result<(Ordinal, Vec<Assignment>), String> {
        let current_version = request.map_or_default(|request| self.state_version(request));
        if let Some(request) = request {
            self.open_admitted_nodes(request);
        }
        let Scheduler { state, profiles, pods, budgets, start, scratch, .. } = self;
        let mut class = request
            .filter(|request| request.candidates.is_none())
            .map(|request| profiles[request.profile].1.get(&state.profile, &state.nodes, &request.constraints));
        let mut reasons: HashMap<String, usize> = HashMap::default();
        let mut found: Vec<(Ordinal, PreemptionCost)> = Vec::new();
        let mut examined = 0;
        if let Some(request) = request {
            let failure = class.as_ref().and_then(|class| class.preemption_failures.get(current_version, priority));
            if let Some(message) = failure.filter(|_| is_cacheable) {
                return Err(message.to_owned());
            }
            // Cache the cost only if it depends on nothing but the class and the node.
            let caches_cost = request.rules.is_empty() && !request.has_pod_specific_constraints();
            let mut costs = class.as_mut().filter(|_| caches_cost).map(|class| &mut class.preemption_costs);
            if let Some(costs) = &mut costs {
                costs.clear_if_stale((priority, budgets.version), &state.nodes);
            }
            let wanted = preemption::candidate_nodes_to_find(&state.profile, state.nodes.len());
            for at in iter_set_bits_from(&scratch.open, *start).map(|index| Ordinal(index as u32)) {
                if let Some(cost) = costs.as_ref().and_then(|costs| costs.get(&state.nodes, at)) {
                    examined += 1;
                    found.push((at, cost));
                    if has_enough_candidates(&found, wanted) {
                        break;
                    }
                    continue;
                }
                // The first filter that rejects the node decides whether preemption can help. Ports are checked before
                // resources, so a port conflict makes the node a candidate even if the pod is too large for it.
                let port_taken = state.profile.is_enabled(Plugin::NodePorts)
                    && !node_ports::passes(&state.nodes, at, &request.constraints);
                let helps = port_taken
                    || node_resources_fit::fits_empty_node(&state.nodes, at, &request.constraints)
                        && (request.rules.is_empty()
                            || !passes_load_filters(state, at, request)
                            || state.relations.may_allow_after_preemption(&request.rules, at.index()));
                // Skip nodes that lack a volume, a feature or devices, because preemption does not free those.
                let is_unresolvable = (volume_binding::unbound_claims_rejection(state, at, request).is_some()
                    || request.devices.is_some()
                    || !node_declared_features::passes(&state.nodes, at, &request.constraints))
                    && !plugins::rejection_reasons(state, at, request).iter().all(RejectionReason::is_resolvable);
                if !helps || is_unresolvable {
                    continue;
                }
                examined += 1;
                let lower = lower_priority_pods(&state.nodes, pods, at, priority);
                if lower.is_empty() {
                    *reasons.entry(NO_VICTIMS.into()).or_default() += 1;
                    continue;
                }
                match preemption::select_victims(state, at, request, lower, budgets) {
                    Ok(victims) => {
                        found.push((at, victims.cost()));
                        if let Some(costs) = &mut costs {
                            costs.put(&state.nodes, at, victims.cost());
                        }
                    }
                    Err(lacks) => {
                        lacks.iter().for_each(|reason| *reasons.entry(reason.to_string()).or_default() += 1);
                    }
                }
                if has_enough_candidates(&found, wanted) {
                    break;
                }
            }
        }
        let best = found.into_iter().min_by_key(|(_, cost)| *cost).map(|(at, _)| at);
        if let Some((at, request)) = best.zip(request) {
            let lower = lower_priority_pods(&state.nodes, pods, at, priority);
            if let Ok(victims) = preemption::select_victims(state, at, request, lower, budgets) {
                let node = &state.nodes.name[at.index()];
                return Ok((at, victims.pods.iter().map(|pod| Assignment::new(pod, node)).collect()));
            }
        }
        let nodes = &state.nodes;
        if nodes.len() > examined {
            reasons.insert(NOT_HELPFUL.into(), nodes.len() - examined);
        }
        let message = format_reasons(nodes.len(), reasons);
        if let Some(class) = class.filter(|_| is_cacheable && request.is_some_and(SchedulingRequest::shares_failures)) {
            class.preemption_failures.put(current_version, priority, message.clone());
        }
        Err(message)
    }
}

/// Whether there are at least `wanted` candidates, including one that violates no budget.
fn has_enough_candidates(found: &[(Ordinal, PreemptionCost)], wanted: usize) -> bool {
    found.len() >= wanted && found.iter().any(|(_, cost)| cost.0 == 0)
}

/// Returns the node's pods whose priority is lower than the given priority.
fn lower_priority_pods<'p>(
    nodes: &Nodes,
    pods: &'p HashMap<Key, PodEntry>,
    at: Ordinal,
    priority: i64,
) -> Vec<&'p Pod> {
    let lower = nodes.pods_on_node[at.index()].iter().filter(|(theirs, _)| *theirs < priority);
    lower.filter_map(|(_, key)| Some(&*pods.get(key)?.pod)).collect()
}
