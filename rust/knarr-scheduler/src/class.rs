//! Equivalence classes: pods with equal constraints share one bitmap of the nodes that pass the static filters.
//!
//! ```text
//!   class 7:  admitted  1 1 0 1 1 1 0 1 ...     static filters passed, one bit a node
//!             version   4711                    of the node changes it has seen
//! ```
//!
//! Before a class is used, it is brought up to date: each node that has changed since the class's version is checked
//! again. If there are too many changes, the bitmap is built anew. Classes that have not been used for a while are
//! dropped, oldest first.

use std::sync::Arc;

use fixedbitset::FixedBitSet;

use crate::HashMap;
use crate::nodes::{Nodes, Ordinal};
use crate::plugins;
use crate::plugins::default_preemption::PreemptionCost;
use crate::pod::SchedulingConstraints;
use crate::profile::Profile;

/// Number of cached classes.
const CLASSES_MAX: usize = 1024;
/// Maximum number of cached node scores across all classes: 128 MB at 8 bytes each.
const SCORES_MAX: usize = 16 << 20;
/// The cache has room for at least this many classes, regardless of the number of nodes.
const CLASSES_MIN: usize = 64;

/// The cached state of one class.
#[derive(Debug, Default)]
pub struct Class {
    pub constraints: Arc<SchedulingConstraints>,
    /// Nodes that pass the static filters.
    pub admitted: FixedBitSet,
    /// For each node: the generation at which it was scored, and its load-dependent score or `place::FULL`.
    pub scores: Vec<(u32, i32)>,
    pub preemption_costs: PreemptionCosts,
    version: u64,
    used: u64,
    pub filter_failures: FailureCache<FilterFailure>,
    /// Why preemption failed. An entry also applies to pods of lower priority.
    pub preemption_failures: FailureCache<String>,
}

/// The reason why no node was feasible, and the node that came closest to having the devices.
pub type FilterFailure = (String, Option<Ordinal>);

/// The version of the state that a cached failure depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateVersion {
    /// Counts changes that may make room for any pod.
    pub openings: u64,
    /// The `InterPodRules::serial` of the pod's inter-pod rules.
    pub rules: u64,
    /// Incremented when a pod count that the inter-pod rules depend on changes.
    pub changes: u64,
    /// The `DeviceRequest::serial` of the pod's devices, or 0.
    pub devices: u64,
}

/// The cached cost of preemption on each node, for the pods of one class with one priority.
#[derive(Debug, Default)]
pub struct PreemptionCosts {
    /// The pod priority and the version of the budgets for which the costs were computed.
    cache_key: (i64, u64),
    /// For each node: the generation at which the cost was computed, and the cost.
    by_node: Vec<(u32, Option<PreemptionCost>)>,
}

impl PreemptionCosts {
    /// Clears the cache if the priority or the budgets have changed.
    pub fn clear_if_stale(&mut self, made_for: (i64, u64), nodes: &Nodes) {
        if self.cache_key != made_for {
            self.by_node.clear();
        }
        self.cache_key = made_for;
        self.by_node.resize(nodes.column_len(), (0, None));
    }

    pub fn get(&self, nodes: &Nodes, at: Ordinal) -> Option<PreemptionCost> {
        let (generation, cost) = self.by_node[at.index()];
        cost.filter(|_| generation == nodes.generation[at.index()])
    }

    pub fn put(&mut self, nodes: &Nodes, at: Ordinal, cost: PreemptionCost) {
        self.by_node[at.index()] = (nodes.generation[at.index()], Some(cost));
    }
}

/// Maximum entries in a `FailureCache`. Each set of inter-pod rules and device claims takes one entry.
const CACHED_FAILURES_MAX: usize = 256;

/// Caches why pods were unschedulable, so that equivalent pods skip the search.
#[derive(Debug, Default)]
pub struct FailureCache<T>(HashMap<(u64, u64), (StateVersion, i64, T)>);

impl<T> FailureCache<T> {
    /// Returns the cached failure message, if it is still valid and applies to this priority.
    pub fn get(&self, current_version: StateVersion, priority: i64) -> Option<&T> {
        let (at, highest, message) = self.0.get(&(current_version.rules, current_version.devices))?;
        (*at == current_version && priority <= *highest).then_some(message)
    }

    pub fn put(&mut self, current_version: StateVersion, priority: i64, message: T) {
        if self.0.len() >= CACHED_FAILURES_MAX {
            self.0.clear();
        }
        self.0.insert((current_version.rules, current_version.devices), (current_version, priority, message));
    }
}

/// The classes in use.
#[derive(Debug, Default)]
pub struct ClassCache {
    by_constraints: HashMap<Arc<SchedulingConstraints>, Class>,
    /// Why pinned pods, which have no class, were unschedulable.
    pinned_failures: HashMap<Arc<SchedulingConstraints>, FailureCache<FilterFailure>>,
    uses: u64,
}

impl ClassCache {
    /// Returns the class for these constraints, after applying recent node changes to it.
    pub fn get(&mut self, profile: &Profile, nodes: &Nodes, constraints: &Arc<SchedulingConstraints>) -> &mut Class {
        self.uses += 1;
        let most = (SCORES_MAX / nodes.column_len().max(1)).clamp(CLASSES_MIN, CLASSES_MAX);
        if self.by_constraints.len() >= most && !self.by_constraints.contains_key(constraints) {
            self.evict_oldest();
        }
        let class = self.by_constraints.entry(constraints.clone()).or_insert_with(|| Class {
            constraints: constraints.clone(),
            version: u64::MAX,
            ..Class::default()
        });
        class.used = self.uses;
        class.sync_with_nodes(profile, nodes);
        class
    }

    /// The cached failures of the pinned pods with these constraints.
    pub fn pinned_failures(&mut self, constraints: &Arc<SchedulingConstraints>) -> &mut FailureCache<FilterFailure> {
        if self.pinned_failures.len() >= CLASSES_MAX && !self.pinned_failures.contains_key(constraints) {
            self.pinned_failures.clear();
        }
        self.pinned_failures.entry(constraints.clone()).or_default()
    }

    #[cfg(test)]
    pub(crate) fn class_count(&self) -> usize {
        self.by_constraints.len()
    }

    fn evict_oldest(&mut self) {
        let mut ages: Vec<u64> = self.by_constraints.values().map(|class| class.used).collect();
        ages.sort_unstable();
        let keep_from = ages[ages.len() / 2];
        self.by_constraints.retain(|_, class| class.used >= keep_from);
    }
}

impl Class {
    fn sync_with_nodes(&mut self, profile: &Profile, nodes: &Nodes) {
        let now = nodes.version();
        if self.version == now {
            return;
        }
        self.admitted.grow(nodes.column_len());
        self.scores.resize(nodes.column_len(), (0, 0));
        match nodes.changed_since(self.version) {
            Some(changed) => changed.iter().for_each(|at| self.filter_node(profile, nodes, *at)),
            None => (0..nodes.column_len()).for_each(|at| self.filter_node(profile, nodes, Ordinal(at as u32))),
        }
        self.version = now;
    }

    fn filter_node(&mut self, profile: &Profile, nodes: &Nodes, at: Ordinal) {
        let live = nodes.live.contains(at.index());
        self.admitted.set(at.index(), live && plugins::passes_static_filters(profile, nodes, at, &self.constraints));
    }
}
