//! Finds the few nodes to which a pod is pinned: by `metadata.name` as a DaemonSet's pod, by the label
//! `kubernetes.io/hostname`, or by a local volume.
//!
//! Each such pod has other constraints, so it would need a class of its own, which checks all nodes. Instead, it is
//! checked against its candidates only (`scheduler/pinned.rs`).

use knarr_pod::NodeSelectorTerm;
use knarr_value::Str;

use crate::nodes::{Nodes, Ordinal};
use crate::pod::spread::HOSTNAME;
use crate::pod::{SchedulingConstraints, VolumeAffinity, find_label};
use crate::profile::{Plugin, Profile};

/// A pod with more candidates uses a class, which checks each node once for all equal pods.
const CANDIDATES_MAX: usize = 16;

/// The node names that a pod's required affinity allows; None if a term allows any name. The list is empty if the
/// names in each term contradict each other. Source: the PreFilter of kube-scheduler's NodeAffinity.
pub fn required_names<'c>(profile: &Profile, constraints: &'c SchedulingConstraints) -> Option<Vec<&'c Str>> {
    let terms = constraints.placement.required.as_deref();
    let terms = terms.filter(|terms| !terms.is_empty() && profile.is_enabled(Plugin::NodeAffinity))?;
    terms.iter().try_fold(Vec::new(), |mut names, term| {
        names.extend(names_in(term)?);
        Some(names)
    })
}

fn names_in(term: &NodeSelectorTerm) -> Option<Vec<&Str>> {
    let mut lists = term.fields.iter().filter(|each| each.key == "metadata.name" && each.operator == "In");
    let mut names: Vec<&Str> = lists.next()?.values.iter().collect();
    lists.for_each(|other| names.retain(|name| other.values.contains(name)));
    Some(names)
}

/// The existing nodes with these names, in ascending order.
pub fn ordinals_of(nodes: &Nodes, names: &[&Str]) -> Vec<Ordinal> {
    sorted(names.iter().filter_map(|name| nodes.ordinal(name)).collect())
}

/// A few nodes, in ascending order, which include all that pass the static filters. None if the pod is not pinned.
pub fn candidates(profile: &Profile, nodes: &Nodes, constraints: &SchedulingConstraints) -> Option<Vec<Ordinal>> {
    let placement = &constraints.placement;
    let by_selector = || {
        let found = nodes.with_hostname(find_label(&placement.selector, HOSTNAME)?);
        (found.len() <= CANDIDATES_MAX).then(|| found.to_vec())
    };
    let by_affinity = || by_selector().or_else(|| of_terms(nodes, placement.required.as_deref()?));
    let by_volume = || {
        constraints.volumes.iter().find_map(|volume| match volume {
            VolumeAffinity::Terms(terms) => of_terms(nodes, terms),
            VolumeAffinity::Missing => None,
        })
    };
    let found = profile.is_enabled(Plugin::NodeAffinity).then(by_affinity).flatten();
    found.or_else(|| profile.is_enabled(Plugin::VolumeBinding).then(by_volume).flatten()).map(sorted)
}

/// The nodes that may match one of the terms; None unless each term lists names or host names, and few in all.
fn of_terms(nodes: &Nodes, terms: &[NodeSelectorTerm]) -> Option<Vec<Ordinal>> {
    let mut found = Vec::new();
    for term in terms {
        if let Some(names) = names_in(term) {
            found.extend(ordinals_of(nodes, &names));
        } else {
            let hostnames = term.labels.iter().find(|each| each.key == HOSTNAME && each.operator == "In")?;
            let labelled = hostnames.values.iter().flat_map(|hostname| nodes.with_hostname(hostname));
            found.extend(labelled.copied().take(CANDIDATES_MAX + 1));
        }
        if found.len() > CANDIDATES_MAX {
            return None;
        }
    }
    Some(found)
}

fn sorted(mut ordinals: Vec<Ordinal>) -> Vec<Ordinal> {
    ordinals.sort_unstable();
    ordinals.dedup();
    ordinals
}
