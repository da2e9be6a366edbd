//! Counts matching pods per topology domain, and marks the nodes in domains that exceed a bound.
//!
//! ```text
//!   zone     a  b  c          bound 1: zone b has more
//!   pods     1  2  0          over   0 0 1 1 0 0 ...    one bit per node
//! ```
//! Adding or removing a pod changes one count. The bitmap changes only where a count crosses the bound. For topology
//! spread the bound follows the emptiest domain: `pods + 1 - lowest <= maxSkew`.

use fixedbitset::FixedBitSet;

use crate::nodes::Nodes;
use crate::pod::find_label;
use crate::pod::spread::NodeFilter;
use crate::queue::Key;
use crate::topology::{NO_DOMAIN, TopologyColumn};
use crate::{HashMap, HashSet};

impl NodeFilter {
    fn matches_all_nodes(&self) -> bool {
        self.selected.is_none() && self.tolerated.is_none() && self.keys.is_empty()
    }

    fn contains(&self, nodes: &Nodes, at: usize) -> bool {
        let labels = &nodes.labels[at];
        self.keys.iter().all(|key| find_label(labels, key).is_some())
            && self.selected.as_ref().is_none_or(|placement| placement.selects(&nodes.name[at], labels))
            && (self.tolerated.as_ref())
                .is_none_or(|placement| placement.tolerates_all(&nodes.taints[at], &["NoSchedule", "NoExecute"]))
    }
}

/// The skew limit of a topology spread constraint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Skew {
    pub max: i64,
    /// Whether the incoming pod matches the constraint's own selector.
    pub own: bool,
    /// `minDomains`: with fewer eligible domains, the lowest count is treated as 0.
    pub domains_min: i64,
}

/// The number of matching pods in each topology domain.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub column: usize,
    node_filter: NodeFilter,
    skew: Option<Skew>,
    pub skips_terminating: bool,
    /// The nodes whose pods are counted; None means all nodes.
    eligible: Option<FixedBitSet>,
    counts: Vec<i64>,
    pub total: i64,
    bound: i64,
    /// Nodes in domains with more pods than the bound.
    pub over: FixedBitSet,
    /// Maps a pod count to the number of domains with that count. `lowest` is the smallest count. Both are used only
    /// with a skew limit.
    domains_with: HashMap<i64, usize>,
    lowest: i64,
    domains: usize,
    version: u64,
    /// A counter that is incremented whenever the counts change.
    pub changes: u64,
    /// Unschedulable pods that may fit after a count has grown.
    pub waiting: HashSet<Key>,
}

impl Tally {
    pub fn new(column: usize, node_filter: NodeFilter, skew: Option<Skew>, skips_terminating: bool) -> Self {
        Tally { column, node_filter, skew, skips_terminating, version: u64::MAX, ..Tally::default() }
    }

    /// Whether the nodes are unchanged since the last rebuild.
    pub fn is_current(&self, nodes: &Nodes) -> bool {
        self.version == nodes.version()
    }

    /// Recounts from scratch. `column` must be current, and `pods` yields (node, pod count).
    pub fn rebuild(&mut self, nodes: &Nodes, column: &TopologyColumn, pods: impl Iterator<Item = (u32, i64)>) {
        self.counts.clear();
        self.counts.resize(column.members.len(), 0);
        self.eligible = (!self.node_filter.matches_all_nodes()).then(|| {
            let mut eligible = FixedBitSet::with_capacity(nodes.column_len());
            eligible.extend(nodes.live.ones().filter(|at| self.node_filter.contains(nodes, *at)));
            eligible
        });
        self.total = 0;
        for (node, count) in pods {
            if let Some(domain) = self.domain(column, node as usize) {
                self.counts[domain] += count;
                self.total += count;
            }
        }
        self.domains_with.clear();
        if self.skew.is_some() {
            let eligible = self.eligible.as_ref();
            let counted = |members: &[u32]| {
                eligible.is_none_or(|nodes| members.iter().any(|node| nodes.contains(*node as usize)))
            };
            for (count, _) in self.counts.iter().zip(&column.members).filter(|(_, members)| counted(members)) {
                *self.domains_with.entry(*count).or_default() += 1;
            }
        }
        self.domains = self.domains_with.values().sum();
        self.lowest = self.domains_with.keys().copied().min().unwrap_or(0);
        self.bound = self.compute_bound();
        self.over.clear();
        self.over.grow(nodes.column_len());
        for (domain, members) in column.members.iter().enumerate() {
            if self.counts[domain] > self.bound {
                self.over.extend(members.iter().map(|node| *node as usize));
            }
        }
        self.version = nodes.version();
        self.changes += 1;
    }

    /// Adds `pods`, which may be negative, to a node's domain. `column` must be unchanged since the last rebuild.
    pub fn add(&mut self, column: &TopologyColumn, node: usize, pods: i64) {
        let Some(domain) = self.domain(column, node) else { return };
        let before = self.counts[domain];
        let now = before + pods;
        self.counts[domain] = now;
        self.total += pods;
        self.changes += 1;
        let old = self.bound;
        if self.skew.is_some() {
            self.update_histogram(before, now);
            self.bound = self.compute_bound();
        }
        if old == self.bound {
            self.update_nodes_over_bound(column, domain, before > old);
        } else {
            for each in 0..self.counts.len() {
                let count = if each == domain { before } else { self.counts[each] };
                self.update_nodes_over_bound(column, each, count > old);
            }
        }
    }

    /// The number of pods in the node's domain.
    pub fn count_in_domain_of(&self, column: &TopologyColumn, node: usize) -> i64 {
        let domain = column.domain[node];
        if domain == NO_DOMAIN { 0 } else { self.counts[domain as usize] }
    }

    fn domain(&self, column: &TopologyColumn, node: usize) -> Option<usize> {
        let eligible = self.eligible.as_ref().is_none_or(|nodes| nodes.contains(node));
        column.domain.get(node).filter(|domain| eligible && **domain != NO_DOMAIN).map(|domain| *domain as usize)
    }

    fn update_histogram(&mut self, before: i64, now: i64) {
        *self.domains_with.entry(now).or_default() += 1;
        if let Some(left) = self.domains_with.get_mut(&before) {
            *left -= 1;
            if *left == 0 {
                self.domains_with.remove(&before);
            }
        }
        if now < self.lowest {
            self.lowest = now;
        }
        // The loop stops when `lowest` reaches `now`, if not earlier, because the changed domain has `now` pods.
        while !self.domains_with.contains_key(&self.lowest) {
            self.lowest += 1;
        }
    }

    fn compute_bound(&self) -> i64 {
        self.skew.as_ref().map_or(0, |skew| {
            let lowest = if (self.domains as i64) < skew.domains_min { 0 } else { self.lowest };
            skew.max + lowest - i64::from(skew.own)
        })
    }

    /// Updates `over` for a domain's nodes. `was` says whether the domain exceeded the bound before.
    fn update_nodes_over_bound(&mut self, column: &TopologyColumn, domain: usize, was: bool) {
        let over = self.counts[domain] > self.bound;
        if over != was {
            column.members[domain].iter().for_each(|node| self.over.set(*node as usize, over));
        }
    }
}
