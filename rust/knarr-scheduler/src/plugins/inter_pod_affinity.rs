//! InterPodAffinity: a pod can require or prefer to run in the same topology domain as certain other pods (affinity),
//! or in a different domain (anti-affinity).
//!
//! Anti-affinity works in both directions: a new pod must also respect the terms of existing pods. Preferences count in
//! both directions, too.

use std::sync::Arc;

use fixedbitset::FixedBitSet;

use super::{RejectionReason, SCORE_MAX};
use crate::nodes::Ordinal;
use crate::pod::affinity::{PodSelector, TermKind};
use crate::profile::InterPodSettings;
use crate::relations::{CountedPods, FamilyKey, InterPodRules, Preferences, Relations, TallyDefinition};

/// Adds the tallies for the pod's required terms, and for other pods' anti-affinity terms that select this pod.
pub fn add_rules(relations: &mut Relations, pod: &FamilyKey, rules: &mut InterPodRules) {
    let of = |role: TermKind| pod.inter_pod.terms.iter().filter(move |term| term.role == role);
    let near: Arc<[PodSelector]> = of(TermKind::RequiredAffinity).map(|term| term.pod_selector.clone()).collect();
    let namespace = relations.namespace_labels(&pod.namespace);
    rules.matches_own_terms =
        near.iter().all(|pod_selector| pod_selector.selects(&pod.namespace, namespace, &pod.labels));
    for term in of(TermKind::RequiredAffinity) {
        let pods = CountedPods::Selected(near.clone());
        rules.affinity.push(relations.ensure_tally(TallyDefinition::by_topology(term.topology.clone(), pods)));
    }
    for term in of(TermKind::RequiredAntiAffinity) {
        let pods = CountedPods::Selected(Arc::new([term.pod_selector.clone()]));
        rules.anti_affinity.push(relations.ensure_tally(TallyDefinition::by_topology(term.topology.clone(), pods)));
    }
    let excluding = relations.matching_terms(pod, |role| role == TermKind::RequiredAntiAffinity);
    rules.existing_anti_affinity.extend(excluding.into_iter().map(|(_, tally)| tally));
}

/// Adds the tallies for preferred terms.
pub fn add_preferences(
    relations: &mut Relations,
    settings: &InterPodSettings,
    pod: &FamilyKey,
    preferences: &mut Preferences,
) {
    for term in &pod.inter_pod.terms {
        if let TermKind::Preferred(weight) = term.role {
            let pods = CountedPods::Selected(Arc::new([term.pod_selector.clone()]));
            let tally = relations.ensure_tally(TallyDefinition::by_topology(term.topology.clone(), pods));
            preferences.weighted.push((weight, tally));
        }
    }
    if settings.ignore_preferences_of_others && preferences.weighted.is_empty() {
        return;
    }
    for (role, tally) in relations.matching_terms(pod, |role| role != TermKind::RequiredAntiAffinity) {
        let weight = if let TermKind::Preferred(weight) = role { weight } else { settings.hard_affinity_weight };
        if weight != 0 {
            preferences.weighted.push((weight, tally));
        }
    }
}

/// Whether this pod would be the first to match its own affinity terms.
fn is_first_matching_pod(relations: &Relations, rules: &InterPodRules) -> bool {
    rules.matches_own_terms && rules.affinity.iter().all(|id| relations.tally(*id).0.total == 0)
}

/// Removes the nodes that do not fit.
pub fn filter_nodes(relations: &Relations, rules: &InterPodRules, nodes: &mut FixedBitSet) {
    let first = is_first_matching_pod(relations, rules);
    for id in &rules.affinity {
        let (tally, column) = relations.tally(*id);
        nodes.intersect_with(if first { &column.labelled } else { &tally.over });
    }
    for id in rules.anti_affinity.iter().chain(&rules.existing_anti_affinity) {
        nodes.difference_with(&relations.tally(*id).0.over);
    }
}

/// Returns the affinity rule that rejects the node, if any.
pub fn rejection_reason(relations: &Relations, rules: &InterPodRules, at: usize) -> Option<RejectionReason> {
    let over = |id: &usize| relations.tally(*id).0.over.contains(at);
    let labelled = |id: &usize| relations.tally(*id).1.labelled.contains(at);
    let first = || is_first_matching_pod(relations, rules) && rules.affinity.iter().all(labelled);
    if !(rules.affinity.iter().all(over) || first()) {
        return Some(RejectionReason::PodAffinity);
    }
    if rules.anti_affinity.iter().any(over) {
        return Some(RejectionReason::PodAntiAffinity);
    }
    rules.existing_anti_affinity.iter().any(over).then_some(RejectionReason::ExistingAntiAffinity)
}

/// Scores each node by the summed weights of the matching pods in its domains, normalized to 0..100.
pub fn score(relations: &Relations, preferences: &Preferences, nodes: &[Ordinal], scores: &mut Vec<i64>) {
    scores.clear();
    scores.resize(nodes.len(), 0);
    for (weight, id) in &preferences.weighted {
        let (tally, column) = relations.tally(*id);
        if tally.total != 0 {
            for (score, at) in scores.iter_mut().zip(nodes) {
                *score += weight * tally.count_in_domain_of(column, at.index());
            }
        }
    }
    let lowest = scores.iter().copied().min().unwrap_or(0);
    let range = scores.iter().copied().max().unwrap_or(0) - lowest;
    for score in scores {
        *score = if range > 0 { (SCORE_MAX as f64 * ((*score - lowest) as f64 / range as f64)) as i64 } else { 0 };
    }
}
