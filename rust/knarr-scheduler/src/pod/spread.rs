//! Reads a pod's topology spread constraints.

use std::sync::Arc;

use knarr_pod::Placement;
use knarr_value::{LabelSelector, Str, Value};

use super::{LIST_MAX, find_label, list_field};

pub const HOSTNAME: &str = "kubernetes.io/hostname";
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// A topology spread constraint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SpreadConstraint {
    pub max_skew: i64,
    pub topology: Str,
    pub selector: LabelSelector,
    pub domains_min: i64,
    pub node_filter: NodeFilter,
    /// True for ScheduleAnyway, which affects only the score.
    pub soft: bool,
}

/// The nodes on which pods are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeFilter {
    /// Node selector and required node affinity must match.
    pub selected: Option<Arc<Placement>>,
    /// NoSchedule and NoExecute taints must be tolerated.
    pub tolerated: Option<Arc<Placement>>,
    /// Labels that the node must have.
    pub keys: Vec<Str>,
}

/// The constraints that pods have by default (`systemDefaultConstraints`).
pub fn system_defaults() -> Vec<SpreadConstraint> {
    let soft = |topology: &str, max_skew: i64| SpreadConstraint {
        max_skew,
        topology: Str::from(topology),
        selector: LabelSelector::nothing(),
        domains_min: 1,
        node_filter: NodeFilter::default(),
        soft: true,
    };
    vec![soft(HOSTNAME, 3), soft(ZONE, 5)]
}

/// Parses the spread constraints of a PodSpec. `labels` are the pod's labels.
pub fn parse_constraints(spec: &Value, labels: &[(Str, Str)]) -> Vec<SpreadConstraint> {
    let all = list_field(spec, "topologySpreadConstraints");
    if all.is_empty() {
        return Vec::new();
    }
    let all = &all[..all.len().min(LIST_MAX + 1)];
    let selected = node_selection(spec);
    let tolerated = Arc::new(Placement { tolerations: Placement::from_spec(spec).tolerations, ..Placement::default() });
    let is_soft = |constraint: &Value| constraint.str_at(&["whenUnsatisfiable"]) == "ScheduleAnyway";
    let one = |constraint: &Value| {
        let soft = is_soft(constraint);
        let number = |field: &str| constraint.get(field).and_then(Value::as_i64).unwrap_or(1);
        let mut selector = constraint.get("labelSelector").map(LabelSelector::from_value);
        for key in list_field(constraint, "matchLabelKeys").iter().filter_map(Value::as_str) {
            let same = find_label(labels, key).map(|value| LabelSelector::from_equality_pairs([(key, value)]));
            if let (Some(Ok(selector)), Some(same)) = (&mut selector, same) {
                *selector = std::mem::take(selector).and(&same);
            }
        }
        let mut keys: Vec<Str> = all
            .iter()
            .filter(|each| is_soft(each) == soft)
            .map(|each| Str::from(each.str_at(&["topologyKey"])))
            .collect();
        keys.sort_unstable();
        let policy = |field: &str, default: &str| match constraint.str_at(&[field]) {
            "" => default == "Honor",
            given => given == "Honor",
        };
        SpreadConstraint {
            max_skew: number("maxSkew"),
            topology: Str::from(constraint.str_at(&["topologyKey"])),
            selector: selector.and_then(Result::ok).unwrap_or_else(LabelSelector::nothing),
            domains_min: number("minDomains"),
            node_filter: NodeFilter {
                selected: selected.clone().filter(|_| policy("nodeAffinityPolicy", "Honor")),
                tolerated: policy("nodeTaintsPolicy", "Ignore").then(|| tolerated.clone()),
                keys,
            },
            soft,
        }
    };
    all.iter().map(one).collect()
}

/// Node selector and required node affinity; None if the pod has neither.
pub fn node_selection(spec: &Value) -> Option<Arc<Placement>> {
    let Placement { selector, required, .. } = Placement::from_spec(spec);
    let selects = !selector.is_empty() || required.is_some();
    selects.then(|| Arc::new(Placement { selector, required, ..Placement::default() }))
}
