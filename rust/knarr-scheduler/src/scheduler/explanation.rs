//! Explains a decision by the filter results and scores of each node.

use std::sync::Arc;

use knarr_value::Str;

use super::{Scheduler, pod_key};
use crate::class::ClassCache;
use crate::nodes::Ordinal;
use crate::plugins;
use crate::profile::PLUGINS;
use crate::state::SchedulingRequest;

/// The plugins' results for one node. Reasons and scores are both empty if the search ended before this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeResult {
    pub node: Str,
    /// Why the filters rejected the node.
    pub reasons: Vec<String>,
    /// The weighted scores by plugin.
    pub scores: Vec<(Str, i64)>,
}

/// A decision, and what it was based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The chosen node, or why there is none.
    pub chosen: Result<Str, String>,
    pub nodes: Vec<NodeResult>,
}

impl Scheduler {
    /// Requests an explanation of the next decision about this pod.
    pub fn explain_next(&mut self, namespace: &str, name: &str) {
        (self.pod_to_explain, self.explanation) = (Some(pod_key(namespace, name)), None);
    }

    /// Takes the explanation that `explain_next` requested.
    pub fn take_explanation(&mut self) -> Option<Explanation> {
        self.explanation.take()
    }

    /// Records each node's filter results and scores. Call it right after `select_node`, before the state changes.
    pub(super) fn record_explanation(&mut self, request: &SchedulingRequest, found: &Result<Ordinal, String>) {
        let mut feasible = self.scratch.feasible.clone();
        if let (Ok(at), true) = (found, feasible.is_empty()) {
            feasible.push(*at); // the nominated node was chosen, and no other node was checked
        }
        let columns = self.scores_by_plugin(request, &feasible);
        let nodes = &self.state.nodes;
        let mut positions = vec![None; nodes.column_len()];
        feasible.iter().enumerate().for_each(|(position, at)| positions[at.index()] = Some(position));
        let seen = nodes.live.ones().map(|index| {
            let at = Ordinal(index as u32);
            let scores = positions[index].map_or_default(|position| {
                columns.iter().map(|(plugin, column)| (plugin.clone(), column[position])).collect()
            });
            let reasons = match positions[index] {
                Some(_) => Vec::new(),
                None => plugins::rejection_reasons(&self.state, at, request).iter().map(ToString::to_string).collect(),
            };
            NodeResult { node: nodes.name[index].clone(), reasons, scores }
        });
        let chosen = found.clone().map(|at| nodes.name[at.index()].clone());
        self.explanation = Some(Explanation { chosen, nodes: seen.collect() });
    }

    /// Scores the nodes once for each plugin, with all others switched off.
    fn scores_by_plugin(&mut self, request: &SchedulingRequest, feasible: &[Ordinal]) -> Vec<(Str, Vec<i64>)> {
        let mut columns = Vec::new();
        self.scratch.feasible = feasible.to_vec();
        let (profile, plain) =
            (self.state.profile.clone(), SchedulingRequest { plugin_results: None, ..request.clone() });
        for (plugin, name, _) in PLUGINS.iter().filter(|(plugin, ..)| profile.weight(*plugin) > 0) {
            let mut only = (*profile).clone();
            PLUGINS.iter().filter(|(each, ..)| each != plugin).for_each(|(each, ..)| only.set_weight(*each, 0));
            self.state.profile = Arc::new(only);
            let alone = (self.state.profile.clone(), ClassCache::default());
            let kept = std::mem::replace(&mut self.profiles[request.profile], alone);
            self.score(&plain);
            self.profiles[request.profile] = kept;
            columns.push((Str::from(*name), self.scratch.scores.clone()));
        }
        self.state.profile = profile;
        for result in request.plugin_results.iter().flat_map(|all| all.iter()).filter(|each| !each.scores.is_empty()) {
            let scores = feasible.iter().map(|at| result.score(*at)).collect();
            columns.push((result.plugin.clone(), scores));
        }
        columns
    }
}
