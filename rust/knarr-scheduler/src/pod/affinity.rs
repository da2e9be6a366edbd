//! Reads a pod's affinity and anti-affinity to other pods.

use knarr_value::{LabelSelector, Str, Value};

use super::{LIST_MAX, list_field};

/// Selects the pods that an affinity term applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PodSelector {
    namespaces: Vec<Str>,
    /// Selects further namespaces by their labels.
    namespaces_with: LabelSelector,
    labels: LabelSelector,
}

/// Whether a term is required affinity, required anti-affinity or a preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TermKind {
    RequiredAffinity,
    RequiredAntiAffinity,
    /// The weight of a preferred term; negative for anti-affinity.
    Preferred(i64),
}

/// A term in the spec of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AffinityTerm {
    pub role: TermKind,
    pub topology: Str,
    pub pod_selector: PodSelector,
    /// The number of identical earlier terms in the spec. Keeps duplicates distinct, so that each is counted.
    nth: usize,
}

impl PodSelector {
    fn from_term(term: &Value, namespace: &str) -> Self {
        let given: Vec<Str> = list_field(term, "namespaces").iter().filter_map(Value::as_str).map(Str::from).collect();
        let selector = |field: &str| {
            let selector = term.get(field).map(LabelSelector::from_value);
            selector.and_then(Result::ok).unwrap_or_else(LabelSelector::nothing)
        };
        let selects_namespaces = term.get("namespaceSelector").is_some_and(|selector| !selector.is_null());
        let mut namespaces = if given.is_empty() && !selects_namespaces { vec![Str::from(namespace)] } else { given };
        namespaces.sort_unstable();
        PodSelector { namespaces, namespaces_with: selector("namespaceSelector"), labels: selector("labelSelector") }
    }

    /// The selected namespace, if the selector is limited to exactly one.
    pub fn only_namespace(&self) -> Option<&Str> {
        self.namespaces.first().filter(|_| self.namespaces.len() == 1 && self.namespaces_with.is_nothing())
    }

    /// Whether a pod with this namespace and these labels matches. `of` holds the namespace's labels.
    pub fn selects(&self, namespace: &Str, of: &[(Str, Str)], labels: &[(Str, Str)]) -> bool {
        (self.namespaces.contains(namespace) || self.namespaces_with.matches(&of)) && self.labels.matches(&labels)
    }
}

/// All terms in a PodSpec.
pub fn parse_terms(spec: &Value, namespace: &str) -> Vec<AffinityTerm> {
    let mut found = Vec::new();
    for (field, role, sign) in
        [("podAffinity", TermKind::RequiredAffinity, 1), ("podAntiAffinity", TermKind::RequiredAntiAffinity, -1)]
    {
        let Some(affinity) = spec.path(&["affinity", field]) else { continue };
        let to_term = |role: TermKind, term: &Value| AffinityTerm {
            role,
            topology: Str::from(term.str_at(&["topologyKey"])),
            pod_selector: PodSelector::from_term(term, namespace),
            nth: 0,
        };
        let required = list_field(affinity, "requiredDuringSchedulingIgnoredDuringExecution");
        found.extend(required.iter().map(|term| to_term(role, term)));
        for each in list_field(affinity, "preferredDuringSchedulingIgnoredDuringExecution") {
            let weight = each.get("weight").and_then(Value::as_i64).unwrap_or(0);
            found.extend(each.get("podAffinityTerm").map(|term| to_term(TermKind::Preferred(sign * weight), term)));
        }
    }
    found.truncate(LIST_MAX + 1);
    for at in 1..found.len() {
        let AffinityTerm { role, topology, pod_selector, .. } = &found[at];
        let is_equal = |term: &&AffinityTerm| {
            term.role == *role && term.topology == *topology && term.pod_selector == *pod_selector
        };
        found[at].nth = found[..at].iter().filter(is_equal).count();
    }
    found
}
