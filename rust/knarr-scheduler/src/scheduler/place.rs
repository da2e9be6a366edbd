//! Chooses a node by filtering and scoring, or explains why no node fits.

use std::sync::Arc;

use fixedbitset::FixedBitSet;
use knarr_value::{Str, Value};

use super::Scheduler;
use crate::HashMap;
use crate::class::{Class, FilterFailure, StateVersion};
use crate::nodes::{Nodes, Ordinal};
use crate::plugins::{
    self, RejectionReason, allocated, balanced_allocation, image_locality, inter_pod_affinity, node_affinity,
    node_resources_fit, pod_topology_spread, taint_toleration, volume_binding,
};
use crate::pod::{Pod, SchedulingConstraints};
use crate::profile::{Plugin, Profile};
use crate::state::{ClusterState, SchedulingRequest};

/// With fewer nodes than this, all feasible ones are scored (`minFeasibleNodesToFind`).
const FEASIBLE_MIN: usize = 100;
/// With very many nodes, at least this percentage is checked (`minFeasibleNodesPercentageToFind`).
const FEASIBLE_PERCENT_MIN: usize = 5;

/// Buffers that are reused between decisions.
#[derive(Debug, Default)]
pub(super) struct ScratchBuffers {
    pub open: FixedBitSet,
    /// The nodes that were found to fit.
    pub feasible: Vec<Ordinal>,
    pub scores: Vec<i64>,
    column: Vec<i64>,
}

impl Scheduler {
    /// Selects the best node for a pod, or returns why no node fits.
    ///
    /// `first` is the pod's nominated node, which is tried first. `is_cacheable` allows caching a failure for the whole
    /// class. Set it only if the pod has no nomination or volumes of its own, and no nominated pod has a lower
    /// priority than this pod.
    pub(super) fn select_node(
        &mut self,
        request: &SchedulingRequest,
        priority: i64,
        first: Option<Ordinal>,
        is_cacheable: bool,
    ) -> Result<Ordinal, String> {
        if request.candidates.is_some() {
            return self.select_candidate(request, priority, first, is_cacheable);
        }
        let current_version = self.state_version(request);
        let ClusterState { profile, nodes, .. } = &self.state;
        let class = self.profiles[request.profile].1.get(profile, nodes, &request.constraints);
        if let Some(failure) = class.filter_failures.get(current_version, i64::MAX).filter(|_| is_cacheable) {
            self.scratch.feasible.clear();
            return Err(add_shortage(&self.state, request, failure));
        }
        self.scratch.open.clone_from(&class.admitted);
        if !request.rules.is_empty() {
            self.filter_by_relations(request, &self.nominations_at_least(priority));
        }
        let Scheduler { state, profiles, scratch: ScratchBuffers { open, feasible, scores, .. }, start, .. } = self;
        let takes = |at: &Ordinal| open.contains(at.index()) && plugins::passes_load_filters(state, *at, request);
        if let Some(at) = first.filter(takes) {
            feasible.clear();
            return Ok(at);
        }
        let wanted = feasible_nodes_to_find(state.nodes.len(), state.profile.nodes_percent.unwrap_or(0));
        let class = profiles[request.profile].1.get(&state.profile, &state.nodes, &request.constraints);
        let needs_only_resources = !request.has_pod_specific_constraints()
            && request.constraints.ports.is_empty()
            && request.constraints.features.is_empty()
            && request.constraints.disks.is_empty();
        // Resize first: writing by index is twice as fast as pushing.
        feasible.resize(wanted, Ordinal(0));
        scores.resize(wanted, 0);
        let mut found = 0;
        let mut last = *start;
        for index in iter_set_bits_from(open, *start) {
            let at = Ordinal(index as u32);
            let score = load_score(class, &state.profile, &state.nodes, at);
            if score != FULL && (needs_only_resources || plugins::passes_load_filters(state, at, request)) {
                feasible[found] = at;
                scores[found] = i64::from(score);
                found += 1;
                last = index;
                if found == wanted {
                    break;
                }
            }
        }
        feasible.truncate(found);
        scores.truncate(found);
        if feasible.is_empty() {
            let failure = unschedulable_message(state, request);
            let message = add_shortage(state, request, &failure);
            if is_cacheable && request.shares_failures() {
                class.filter_failures.put(current_version, i64::MAX, failure);
            }
            return Err(message);
        }
        if feasible.len() == wanted {
            *start = (last + 1) % state.nodes.column_len().max(1);
        }
        if let [only] = feasible[..] {
            return Ok(only);
        }
        self.add_scores(request);
        Ok(self.pick_best_node())
    }

    pub(super) fn state_version(&self, request: &SchedulingRequest) -> StateVersion {
        let rules = request.rules.serial;
        let changes = self.state.relations.change_count(&request.rules);
        let devices = request.devices.as_ref().map_or(0, |devices| devices.serial);
        StateVersion { openings: self.openings, rules, changes, devices }
    }

    /// Sets `scratch.open` to the nodes that pass the static filters.
    pub(super) fn open_admitted_nodes(&mut self, request: &SchedulingRequest) {
        let ClusterState { profile, nodes, .. } = &self.state;
        let open = &mut self.scratch.open;
        let Some(candidates) = &request.candidates else {
            return open
                .clone_from(&self.profiles[request.profile].1.get(profile, nodes, &request.constraints).admitted);
        };
        let passes = |at: &&Ordinal| plugins::passes_static_filters(profile, nodes, **at, &request.constraints);
        open.clear();
        open.grow(nodes.column_len());
        candidates.iter().filter(passes).for_each(|at| open.insert(at.index()));
    }

    /// Applies the inter-pod filters. A node must pass both with and without the pods nominated for it.
    pub(super) fn filter_by_relations(&mut self, request: &SchedulingRequest, nominations: &[(Ordinal, Arc<Pod>)]) {
        let ClusterState { nodes, relations, .. } = &mut self.state;
        let open = &mut self.scratch.open;
        relations.filter_nodes(&request.rules, open);
        relations.is_simulating = true;
        for (at, _) in nominations {
            if open.contains(at.index()) {
                let there = || nominations.iter().filter(|(node, _)| node == at);
                there().for_each(|(_, pod)| relations.count_pod(nodes, pod.family, *at, false, 1));
                open.set(at.index(), relations.allows_node(&request.rules, at.index()));
                there().for_each(|(_, pod)| relations.count_pod(nodes, pod.family, *at, false, -1));
            }
        }
        relations.is_simulating = false;
    }

    /// Writes the weighted scores of the feasible nodes.
    pub(super) fn score(&mut self, request: &SchedulingRequest) {
        let ClusterState { profile, nodes, .. } = &self.state;
        let ScratchBuffers { feasible, scores, .. } = &mut self.scratch;
        scores.clear();
        if request.candidates.is_some() {
            let score = |at: &Ordinal| i64::from(compute_load_score(profile, nodes, *at, &request.constraints));
            scores.extend(feasible.iter().map(score));
        } else {
            let class = self.profiles[request.profile].1.get(profile, nodes, &request.constraints);
            scores.extend(feasible.iter().map(|at| i64::from(load_score(class, profile, nodes, *at))));
        }
        self.add_scores(request);
    }

    /// Adds the scores that do not depend on the load of the nodes.
    fn add_scores(&mut self, request: &SchedulingRequest) {
        let ClusterState { profile, nodes, relations, volumes, devices } = &mut self.state;
        let ScratchBuffers { feasible, scores, column, .. } = &mut self.scratch;
        let constraints = &*request.constraints;
        for result in request.plugin_results.iter().flat_map(|all| all.iter()) {
            scores.iter_mut().zip(&*feasible).for_each(|(score, at)| *score += result.score(*at));
        }
        let mut add = |weight: i64, column: &[i64]| {
            scores.iter_mut().zip(column).for_each(|(score, each)| *score += weight * each);
        };
        let mut normalized =
            |plugin: Plugin, reverse: bool, score: fn(&Nodes, Ordinal, &SchedulingConstraints) -> i64| {
                let weight = profile.weight(plugin);
                if weight > 0 {
                    column.clear();
                    column.extend(feasible.iter().map(|at| score(nodes, *at, constraints)));
                    plugins::normalize_scores(column, reverse);
                    add(weight, column);
                }
            };
        // If no node has a PreferNoSchedule taint, all nodes get the full score.
        let prefer_no_schedule = !nodes.prefer_no_schedule.is_clear();
        if prefer_no_schedule {
            normalized(Plugin::TaintToleration, true, taint_toleration::score);
        }
        if !constraints.preferred.is_empty() {
            normalized(Plugin::NodeAffinity, false, node_affinity::score);
        }
        if !prefer_no_schedule {
            let all = profile.weight(Plugin::TaintToleration) * plugins::SCORE_MAX;
            scores.iter_mut().for_each(|score| *score = score.wrapping_add(all)); // no overflow: both fit into 32 bits
        }
        let mut add = |weight: i64, column: &[i64]| {
            scores.iter_mut().zip(column).for_each(|(score, each)| *score += weight * each);
        };
        let weight = profile.weight(Plugin::ImageLocality);
        if weight > 0 && image_locality::score(nodes, &request.images, feasible, column) {
            add(weight, column);
        }
        let weight = profile.weight(Plugin::VolumeBinding);
        if weight > 0 && !request.unbound.is_empty() {
            let score = |at: &Ordinal| {
                volume_binding::score(&profile.storage_shape, volumes, &request.unbound, nodes.host(*at))
            };
            column.clear();
            column.extend(feasible.iter().map(score));
            add(weight, column);
        }
        if let Some(needs) = &request.devices {
            column.clear();
            column.extend(feasible.iter().map(|at| devices.evaluate(needs, nodes, *at).unwrap_or(0)));
            plugins::normalize_scores(column, false);
            add(profile.weight(Plugin::DynamicResources), column);
        }
        let spread = profile.weight(Plugin::PodTopologySpread);
        let affinity = profile.weight(Plugin::InterPodAffinity);
        if spread == 0 && affinity == 0 {
            return;
        }
        let preferences = relations.preferences(profile, nodes, request.family);
        if spread > 0 && !preferences.soft_spread.is_empty() {
            pod_topology_spread::score(relations, &preferences, feasible, column);
            add(spread, column);
        }
        if affinity > 0 && !preferences.weighted.is_empty() {
            inter_pod_affinity::score(relations, &preferences, feasible, column);
            add(affinity, column);
        }
    }

    /// Picks the node with the highest score, and breaks ties randomly.
    pub(super) fn pick_best_node(&mut self) -> Ordinal {
        let ScratchBuffers { feasible, scores, .. } = &self.scratch;
        let highest = scores.iter().copied().max().unwrap_or(0);
        let ties = scores.iter().filter(|score| **score == highest).count() as u64;
        let chosen = if ties > 1 { self.rng.below(ties) } else { 0 };
        let mut of_highest = feasible.iter().zip(scores).filter(|(_, score)| **score == highest);
        of_highest.nth(chosen as usize).map_or(feasible[0], |(at, _)| *at)
    }

    /// Returns all feasible nodes for a pod, with their scores. Used for explanations, and by tests that compare the
    /// scheduler with a reference implementation.
    pub fn feasible_and_scores(&mut self, object: &Value) -> Vec<(Str, i64)> {
        let mut pod = Pod::from_object(object);
        if !pod.node.is_empty() {
            Arc::make_mut(&mut pod.constraints).placement.node_name = pod.node.clone();
        }
        pod.family = self.state.relations.join_family(&pod);
        let profile = self.profile_of(&pod).unwrap_or(0);
        self.state.profile = self.profiles[profile].0.clone();
        let found = self.build_request(&pod).map(|request| {
            self.open_admitted_nodes(&request);
            self.filter_by_relations(&request, &[]);
            let state = &self.state;
            let ScratchBuffers { open, feasible, .. } = &mut self.scratch;
            feasible.clear();
            let open = open.ones().map(|index| Ordinal(index as u32));
            feasible.extend(open.filter(|at| plugins::passes_load_filters(state, *at, &request)));
            self.score(&request);
            let names = self.scratch.feasible.iter().map(|at| self.state.nodes.name[at.index()].clone());
            names.zip(self.scratch.scores.iter().copied()).collect()
        });
        self.state.relations.leave_family(pod.family);
        found.unwrap_or_default()
    }
}

/// The sentinel score of a node that has no room.
const FULL: i32 = i32::MIN;

/// Returns the cached score of a node's load for a class, or `FULL`.
#[inline(always)]
fn load_score(class: &mut Class, profile: &Profile, nodes: &Nodes, at: Ordinal) -> i32 {
    let (known, score) = class.scores[at.index()];
    if known == nodes.generation[at.index()] { score } else { refresh_load_score(class, profile, nodes, at) }
}

#[cold]
fn refresh_load_score(class: &mut Class, profile: &Profile, nodes: &Nodes, at: Ordinal) -> i32 {
    let fits =
        !profile.is_enabled(Plugin::NodeResourcesFit) || node_resources_fit::passes(nodes, at, &class.constraints);
    let score = if fits { compute_load_score(profile, nodes, at, &class.constraints) } else { FULL };
    class.scores[at.index()] = (nodes.generation[at.index()], score);
    score
}

/// The weighted scores of the plugins that depend on the load of the node.
fn compute_load_score(profile: &Profile, nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> i32 {
    let fit = profile.weight(Plugin::NodeResourcesFit);
    let balanced = profile.weight(Plugin::NodeResourcesBalancedAllocation);
    let mut score = fit * allocated::score(&profile.fit, nodes, at, constraints);
    if balanced > 0 && balanced_allocation::applies(constraints) {
        score += balanced * balanced_allocation::score(nodes, at, constraints);
    }
    score as i32
}

const BITS: usize = usize::BITS as usize;

/// Iterates over the set bits from `start`, and wraps around. A decision spends most of its time here.
pub(super) fn iter_set_bits_from(set: &FixedBitSet, start: usize) -> WrappingOnes<'_> {
    let words = set.as_slice();
    let start = if start / BITS < words.len() { start } else { 0 };
    let at = start / BITS;
    let mask = usize::MAX << (start % BITS);
    WrappingOnes { words, at, word: words.get(at).map_or(0, |word| word & mask), left: words.len(), last: !mask }
}

pub(super) struct WrappingOnes<'s> {
    words: &'s [usize],
    /// The current word, and the bits of it that are left.
    at: usize,
    word: usize,
    /// The number of words left to visit. The first word is revisited last, for the bits before `start`.
    left: usize,
    last: usize,
}

impl Iterator for WrappingOnes<'_> {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        while self.word == 0 {
            self.left = self.left.checked_sub(1)?;
            self.at = if self.at + 1 < self.words.len() { self.at + 1 } else { 0 };
            self.word = self.words[self.at] & if self.left == 0 { self.last } else { usize::MAX };
        }
        let bit = self.word.trailing_zeros() as usize;
        self.word &= self.word - 1;
        Some(self.at * BITS + bit)
    }
}

/// Builds kube-scheduler's message for an unschedulable pod: the number of nodes, and how many were excluded for each
/// reason. Also returns the node that came closest to satisfying the pod's device requests.
pub(super) fn unschedulable_message(state: &ClusterState, request: &SchedulingRequest) -> FilterFailure {
    if state.nodes.is_empty() {
        return ("no nodes available to schedule pods".into(), None);
    }
    let mut counts: HashMap<RejectionReason, usize> = HashMap::default();
    let mut without_devices = Vec::new();
    let filtered = request.filtered_nodes(&state.nodes);
    if filtered.len() < state.nodes.len() {
        counts.insert(RejectionReason::NotNamed, state.nodes.len() - filtered.len());
    }
    for at in filtered {
        for reason in plugins::rejection_reasons(state, at, request) {
            if matches!(reason, RejectionReason::Devices | RejectionReason::InvalidDevicePool) {
                without_devices.push(at);
            }
            *counts.entry(reason).or_default() += 1;
        }
    }
    let message =
        format_reasons(state.nodes.len(), counts.into_iter().map(|(reason, count)| (reason.to_string(), count)));
    let devices = request.devices.as_ref();
    (message, devices.and_then(|needs| state.devices.closest_node(needs, &state.nodes, &without_devices)))
}

/// Extends a failure message with the devices that are missing. The added text names the pod's claim, so it is not
/// cached.
pub(super) fn add_shortage(state: &ClusterState, request: &SchedulingRequest, failure: &FilterFailure) -> String {
    let (message, closest) = failure;
    let Some((needs, at)) = request.devices.as_ref().zip(*closest) else { return message.clone() };
    let shortages: Vec<_> = state.devices.shortages(needs, &state.nodes, at).iter().map(ToString::to_string).collect();
    if shortages.is_empty() { message.clone() } else { format!("{message} devices: {}.", shortages.join("; ")) }
}

/// A message with the number of nodes for each reason.
pub(super) fn format_reasons(nodes: usize, reasons: impl IntoIterator<Item = (String, usize)>) -> String {
    let mut parts: Vec<String> = reasons.into_iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort_unstable();
    format!("0/{nodes} nodes are available: {}.", parts.join(", "))
}

/// The number of feasible nodes at which the search stops. `percent` is the configured value, or 0 if unset. Source:
/// `numFeasibleNodesToFind`.
fn feasible_nodes_to_find(nodes: usize, percent: usize) -> usize {
    if nodes < FEASIBLE_MIN {
        return nodes.max(1);
    }
    let by_size = || 50usize.saturating_sub(nodes / 125).max(FEASIBLE_PERCENT_MIN);
    let percent = if percent == 0 { by_size() } else { percent };
    (nodes * percent / 100).max(FEASIBLE_MIN)
}

#[cfg(test)]
mod tests {
    use knarr_base::{Instant, SeededRng};
    use knarr_value::{Value, json};

    use super::super::{Options, Outcome, Scheduler, pod_key};

    fn value(text: &str) -> Value {
        json::parse(text.as_bytes()).expect("JSON").value
    }

    fn add_small_node(scheduler: &mut Scheduler, name: &str) {
        let status = r#"{"allocatable":{"cpu":"1","pods":"9"}}"#;
        scheduler.put_node(&value(&format!(r#"{{"metadata":{{"name":"{name}"}},"status":{status}}}"#)));
    }

    /// Adds a pod that is too large for every node, and returns the pod's failure message.
    fn reject_large_pod(scheduler: &mut Scheduler, name: &str) -> String {
        scheduler.put_pod(&value(&format!(
            r#"{{"metadata":{{"namespace":"d","name":"{name}","uid":"{name}"}},"spec":{{
                "schedulerName":"default-scheduler",
                "containers":[{{"name":"c","resources":{{"requests":{{"cpu":"2"}}}}}}]}}}}"#
        )));
        match &scheduler.schedule(Instant(0), 1)[..] {
            [Outcome::Unschedulable(why)] => why.message.clone(),
            outcomes => panic!("{outcomes:?}"),
        }
    }

    #[test]
    fn an_equal_pod_is_rejected_without_a_search_until_a_node_changes() {
        let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        add_small_node(&mut scheduler, "n1");
        reject_large_pod(&mut scheduler, "first");

        // Replace the cached reasons with markers to detect cache hits. A new search would return the real reasons.
        let pod = scheduler.pods[&pod_key("d", "first")].pod.clone();
        let request = scheduler.build_request(&pod).expect("a request");
        let version = scheduler.state_version(&request);
        let class = scheduler.profiles[0].1.get(&scheduler.state.profile, &scheduler.state.nodes, &request.constraints);
        assert!(class.filter_failures.get(version, i64::MAX).is_some());
        assert!(class.preemption_failures.get(version, pod.priority).is_some());
        class.filter_failures.put(version, i64::MAX, ("cached filter".into(), None));
        class.preemption_failures.put(version, pod.priority, "cached preemption".into());

        let reason = reject_large_pod(&mut scheduler, "second");
        assert!(reason.contains("cached filter") && reason.contains("cached preemption"), "{reason}");
        add_small_node(&mut scheduler, "n2");
        let reason = reject_large_pod(&mut scheduler, "third");
        assert!(reason.starts_with("0/2 nodes") && !reason.contains("cached"), "{reason}");
    }
}
