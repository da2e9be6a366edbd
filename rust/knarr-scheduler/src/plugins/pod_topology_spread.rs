//! PodTopologySpread: the pods that a constraint selects are spread evenly over zones, nodes or other domains.
//!
//! Pods without constraints of their own get the profile's constraints if a Service or a controller selects them.

use fixedbitset::FixedBitSet;
use knarr_value::LabelSelector;

use super::{RejectionReason, SCORE_MAX};
use crate::nodes::Ordinal;
use crate::pod::spread::{HOSTNAME, NodeFilter, SpreadConstraint};
use crate::profile::InterPodSettings;
use crate::relations::{
    CountedPods, FamilyKey, InterPodRules, Preferences, Relations, SoftConstraint, TallyDefinition,
};
use crate::tally::Skew;
use crate::topology::NO_DOMAIN;

/// Returns the pod's spread constraints, or the default constraints if the pod has none. The defaults count another pod
/// only if this pod's controller and all of this pod's Services select it.
fn constraints_of(relations: &Relations, settings: &InterPodSettings, pod: &FamilyKey) -> Vec<SpreadConstraint> {
    let own = &pod.inter_pod.spread;
    let defaults = &settings.default_constraints;
    if !own.is_empty() || defaults.is_empty() {
        return own.clone();
    }
    let mut selector = LabelSelector::everything();
    for service in relations.selectors(&pod.namespace, "Service").filter(|selector| selector.matches(&*pod.labels)) {
        selector = selector.and(service);
    }
    if let Some(of_owner) = pod.inter_pod.owner.as_ref().and_then(|owner| relations.selector(&pod.namespace, owner)) {
        selector = selector.and(of_owner);
    }
    if selector.is_everything() {
        return Vec::new();
    }
    let with = |constraint: &SpreadConstraint| {
        let same = defaults.iter().filter(|each| each.soft == constraint.soft);
        let keys = if settings.system_defaults { Vec::new() } else { same.map(|c| c.topology.clone()).collect() };
        let node_filter = NodeFilter { keys, ..pod.inter_pod.node_filter.clone() };
        SpreadConstraint { selector: selector.clone(), node_filter, ..constraint.clone() }
    };
    defaults.iter().map(with).collect()
}

/// Adds the tallies for hard constraints (DoNotSchedule).
pub fn add_rules(relations: &mut Relations, settings: &InterPodSettings, pod: &FamilyKey, rules: &mut InterPodRules) {
    for constraint in constraints_of(relations, settings, pod).into_iter().filter(|constraint| !constraint.soft) {
        let own = constraint.selector.matches(&*pod.labels);
        rules.spread.push(relations.ensure_tally(TallyDefinition {
            pods: CountedPods::NotTerminating(pod.namespace.clone(), constraint.selector),
            topology: constraint.topology,
            by_node: false,
            node_filter: constraint.node_filter,
            skew: Some(Skew { max: constraint.max_skew, own, domains_min: constraint.domains_min }),
        }));
    }
}

/// Adds the tallies for soft constraints (ScheduleAnyway), which affect only the score.
pub fn add_preferences(
    relations: &mut Relations,
    settings: &InterPodSettings,
    pod: &FamilyKey,
    preferences: &mut Preferences,
) {
    preferences.all_labels = !(pod.inter_pod.spread.is_empty() && settings.system_defaults);
    for constraint in constraints_of(relations, settings, pod).into_iter().filter(|constraint| constraint.soft) {
        // As in kube-scheduler, each node is its own domain for the hostname key, even if nodes share a hostname.
        let by_node = constraint.topology == HOSTNAME;
        let tally = relations.ensure_tally(TallyDefinition {
            pods: CountedPods::NotTerminating(pod.namespace.clone(), constraint.selector),
            topology: constraint.topology,
            by_node,
            node_filter: if by_node { NodeFilter::default() } else { constraint.node_filter },
            skew: None,
        });
        preferences.soft_spread.push(SoftConstraint { tally, max_skew: constraint.max_skew, by_node });
    }
}

/// Removes the nodes that do not fit.
pub fn filter_nodes(relations: &Relations, rules: &InterPodRules, nodes: &mut FixedBitSet) {
    for id in &rules.spread {
        let (tally, column) = relations.tally(*id);
        nodes.intersect_with(&column.labelled);
        nodes.difference_with(&tally.over);
    }
}

/// Returns why a spread constraint rejects the node, if any does.
pub fn rejection_reason(relations: &Relations, rules: &InterPodRules, at: usize) -> Option<RejectionReason> {
    rules.spread.iter().find_map(|id| {
        let (tally, column) = relations.tally(*id);
        if !column.labelled.contains(at) {
            return Some(RejectionReason::NoTopology);
        }
        tally.over.contains(at).then_some(RejectionReason::Skewed)
    })
}

/// Gives higher scores to nodes whose domains have fewer matching pods. A topology with many domains gets more weight,
/// because each domain has fewer pods.
pub fn score(relations: &Relations, preferences: &Preferences, nodes: &[Ordinal], scores: &mut Vec<i64>) {
    scores.clear();
    let columns: Vec<_> =
        preferences.soft_spread.iter().map(|soft_spread| (soft_spread, relations.tally(soft_spread.tally))).collect();
    let is_scored = |at: usize| !preferences.all_labels || columns.iter().all(|(_, (_, c))| c.domain[at] != NO_DOMAIN);
    let scored: Vec<bool> = nodes.iter().map(|at| is_scored(at.index())).collect();
    let mut sums = vec![0.0; nodes.len()];
    for (soft_spread, (tally, column)) in columns {
        let domains = if soft_spread.by_node {
            scored.iter().filter(|scored| **scored).count()
        } else {
            let mut seen = FixedBitSet::with_capacity(column.members.len() + 1);
            for (at, _) in nodes.iter().zip(&scored).filter(|(_, scored)| **scored) {
                seen.insert((column.domain[at.index()] as usize).min(column.members.len()));
            }
            seen.count_ones(..)
        };
        let weight = ((domains + 2) as f64).ln();
        for (sum, at) in sums.iter_mut().zip(nodes) {
            if column.domain[at.index()] != NO_DOMAIN {
                *sum +=
                    tally.count_in_domain_of(column, at.index()) as f64 * weight + (soft_spread.max_skew - 1) as f64;
            }
        }
    }
    scores.extend(sums.iter().map(|sum| sum.round() as i64));
    let counted = || scores.iter().zip(&scored).filter(|(_, scored)| **scored).map(|(score, _)| *score);
    let (lowest, highest) = (counted().min().unwrap_or(0), counted().max().unwrap_or(0));
    for (score, scored) in scores.iter_mut().zip(&scored) {
        *score = match highest {
            _ if !scored => 0,
            0 => SCORE_MAX,
            _ => SCORE_MAX * (highest + lowest - *score) / highest,
        };
    }
}
