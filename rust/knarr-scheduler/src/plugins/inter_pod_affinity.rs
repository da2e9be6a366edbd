//! InterPodAffinity: a pod may have to run in the same topology domain as certain other pods, or in a different one,
//! or may prefer to.
//!
//! Anti-affinity works in both directions: a new pod must also respect the terms of those that are there. Preferences
//! count in both directions, too.

use fixedbitset::FixedBitSet;
use knarr_value::{LabelSelector, Str, Value};

use super::{Reason, SCORE_MAX};
use crate::nodes::Ordinal;
use crate::pod::list;
use crate::relations::{Definition, Identity, Pods, Preferences, Relations, Rules, Settings};
use crate::tally::Among;

/// The pods that a term is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Who {
    namespaces: Vec<Str>,
    /// Selects further namespaces by their labels.
    namespaces_with: LabelSelector,
    labels: LabelSelector,
}

/// What a term means for the pod that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Near,
    Apart,
    /// Negative: it prefers to be apart.
    Prefers(i64),
}

/// A term in the spec of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Carried {
    pub role: Role,
    pub topology: Str,
    pub who: Who,
    /// The number of equal terms before it in the pod's spec. Each of them counts.
    nth: usize,
}

impl Who {
    fn of(term: &Value, namespace: &str) -> Self {
        let given: Vec<Str> = list(term, "namespaces").iter().filter_map(Value::as_str).map(Str::from).collect();
        let selector = |field: &str| {
            let selector = term.get(field).map(LabelSelector::from_value);
            selector.and_then(Result::ok).unwrap_or_else(LabelSelector::nothing)
        };
        let selects_namespaces = term.get("namespaceSelector").is_some_and(|selector| !selector.is_null());
        let mut namespaces = if given.is_empty() && !selects_namespaces { vec![Str::from(namespace)] } else { given };
        namespaces.sort();
        Who { namespaces, namespaces_with: selector("namespaceSelector"), labels: selector("labelSelector") }
    }

    /// The namespace of all the pods, if it is only one.
    pub fn only_namespace(&self) -> Option<&Str> {
        self.namespaces.first().filter(|_| self.namespaces.len() == 1 && self.namespaces_with.is_nothing())
    }

    /// of: the labels of the namespace.
    pub fn selects(&self, namespace: &Str, of: &[(Str, Str)], labels: &[(Str, Str)]) -> bool {
        (self.namespaces.contains(namespace) || self.namespaces_with.matches(&of)) && self.labels.matches(&labels)
    }
}

impl Definition {
    /// Pods with this term, by the term's topology.
    pub fn having(term: Carried) -> Self {
        Definition::by(term.topology.clone(), Pods::Having(term))
    }

    fn by(topology: Str, pods: Pods) -> Self {
        Definition { pods, topology, by_node: false, among: Among::default(), skew: None }
    }
}

/// All terms in a PodSpec.
pub fn terms(spec: &Value, namespace: &str) -> Vec<Carried> {
    let mut found = Vec::new();
    for (field, role, sign) in [("podAffinity", Role::Near, 1), ("podAntiAffinity", Role::Apart, -1)] {
        let Some(affinity) = spec.path(&["affinity", field]) else { continue };
        let carried = |role: Role, term: &Value| Carried {
            role,
            topology: Str::from(term.str_at(&["topologyKey"])),
            who: Who::of(term, namespace),
            nth: 0,
        };
        let required = list(affinity, "requiredDuringSchedulingIgnoredDuringExecution");
        found.extend(required.iter().map(|term| carried(role, term)));
        for each in list(affinity, "preferredDuringSchedulingIgnoredDuringExecution") {
            let weight = each.get("weight").and_then(Value::as_i64).unwrap_or(0);
            found.extend(each.get("podAffinityTerm").map(|term| carried(Role::Prefers(sign * weight), term)));
        }
    }
    for at in 1..found.len() {
        let nth = found[..at].iter().filter(|term| Carried { nth: 0, ..(*term).clone() } == found[at]).count();
        found[at].nth = nth;
    }
    found
}

/// Adds the tallies for the pod's required terms, and for other pods' anti-affinity to it.
pub fn rules(relations: &mut Relations, pod: &Identity, rules: &mut Rules) {
    let of = |role: Role| pod.ties.terms.iter().filter(move |term| term.role == role);
    let near: Vec<Who> = of(Role::Near).map(|term| term.who.clone()).collect();
    let namespace = relations.labels_of(&pod.namespace);
    rules.first = near.iter().all(|who| who.selects(&pod.namespace, namespace, &pod.labels));
    for term in of(Role::Near) {
        rules.near.push(relations.tally_of(Definition::by(term.topology.clone(), Pods::Selected(near.clone()))));
    }
    for term in of(Role::Apart) {
        let pods = Pods::Selected(vec![term.who.clone()]);
        rules.apart.push(relations.tally_of(Definition::by(term.topology.clone(), pods)));
    }
    let excluding = relations.of_others(pod, |role| role == Role::Apart);
    rules.unwelcome.extend(excluding.into_iter().map(|(_, tally)| tally));
}

/// Adds the tallies for preferred terms.
pub fn preferences(relations: &mut Relations, settings: &Settings, pod: &Identity, preferences: &mut Preferences) {
    for term in &pod.ties.terms {
        if let Role::Prefers(weight) = term.role {
            let pods = Pods::Selected(vec![term.who.clone()]);
            let tally = relations.tally_of(Definition::by(term.topology.clone(), pods));
            preferences.weighted.push((weight, tally));
        }
    }
    if settings.ignore_preferences_of_others && preferences.weighted.is_empty() {
        return;
    }
    for (role, tally) in relations.of_others(pod, |role| role != Role::Apart) {
        let weight = if let Role::Prefers(weight) = role { weight } else { settings.hard_affinity_weight };
        if weight != 0 {
            preferences.weighted.push((weight, tally));
        }
    }
}

/// Whether no pod matches the affinity terms yet, and this pod matches them itself.
fn is_first(relations: &Relations, rules: &Rules) -> bool {
    rules.first && rules.near.iter().all(|id| relations.tally(*id).0.total == 0)
}

/// Removes the nodes that do not fit.
pub fn restrict(relations: &Relations, rules: &Rules, nodes: &mut FixedBitSet) {
    let first = is_first(relations, rules);
    for id in &rules.near {
        let (tally, column) = relations.tally(*id);
        nodes.intersect_with(if first { &column.labelled } else { &tally.over });
    }
    for id in rules.apart.iter().chain(&rules.unwelcome) {
        nodes.difference_with(&relations.tally(*id).0.over);
    }
}

/// Why one node does not fit.
pub fn lacks(relations: &Relations, rules: &Rules, at: usize) -> Option<Reason> {
    let over = |id: &usize| relations.tally(*id).0.over.contains(at);
    let labelled = |id: &usize| relations.tally(*id).1.labelled.contains(at);
    let first = || is_first(relations, rules) && rules.near.iter().all(labelled);
    if !(rules.near.iter().all(over) || first()) {
        return Some(Reason::NotNear);
    }
    if rules.apart.iter().any(over) {
        return Some(Reason::NotApart);
    }
    rules.unwelcome.iter().any(over).then_some(Reason::Unwelcome)
}

/// Writes the scores of the nodes: the weights of all pods in their domains, from 0 for the lowest sum to 100.
pub fn score(relations: &Relations, preferences: &Preferences, nodes: &[Ordinal], scores: &mut Vec<i64>) {
    scores.clear();
    scores.resize(nodes.len(), 0);
    for (weight, id) in &preferences.weighted {
        let (tally, column) = relations.tally(*id);
        if tally.total != 0 {
            for (score, at) in scores.iter_mut().zip(nodes) {
                *score += weight * tally.at(column, at.index());
            }
        }
    }
    let lowest = scores.iter().copied().min().unwrap_or(0);
    let range = scores.iter().copied().max().unwrap_or(0) - lowest;
    for score in scores {
        *score = if range > 0 { (SCORE_MAX as f64 * ((*score - lowest) as f64 / range as f64)) as i64 } else { 0 };
    }
}
