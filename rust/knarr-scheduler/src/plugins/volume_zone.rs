//! VolumeZone: a volume with a zone or region label can be used only on nodes in that zone or region.
//!
//! A node without any zone or region label passes the filter, on the assumption that its cluster has no zones.

use knarr_value::{Str, Value};

use crate::nodes::{Nodes, Ordinal};
use crate::pod::spread::ZONE;
use crate::pod::{SchedulingConstraints, find_label};

const REGION: &str = "topology.kubernetes.io/region";
/// Maps each zone or region label, including the deprecated beta labels, to its current name.
const LABELS: [(&str, &str); 4] = [
    ("failure-domain.beta.kubernetes.io/zone", ZONE),
    ("failure-domain.beta.kubernetes.io/region", REGION),
    (ZONE, ZONE),
    (REGION, REGION),
];

/// The zones and regions of a PersistentVolume: (label, values).
pub fn parse_zone_labels(labels: &Value) -> Vec<(Str, Vec<Str>)> {
    let zone = |(key, _): &(&str, &str)| {
        let value = labels.get(key)?.as_str()?;
        // The label of a replicated volume lists several zones, separated by `__`.
        let zones: Vec<Str> = value.split("__").map(|zone| Str::from(zone.trim())).collect();
        // A label with an empty zone is malformed, and restricts nothing.
        zones.iter().all(|zone| !zone.is_empty()).then(|| (Str::from(*key), zones))
    };
    LABELS.iter().filter_map(zone).collect()
}

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    let labels = &nodes.labels[at.index()];
    if constraints.zones.is_empty() || LABELS.iter().all(|(key, _)| find_label(labels, key).is_none()) {
        return true;
    }
    constraints.zones.iter().all(|(key, zones)| {
        let today = LABELS.iter().find(|(each, _)| each == key).map_or(key.as_str(), |(_, today)| today);
        let zone = find_label(labels, key).or_else(|| find_label(labels, today));
        zone.is_some_and(|zone| zones.iter().any(|each| each == zone))
    })
}
