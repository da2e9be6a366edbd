//! A ResourceSlice and its devices.

use std::collections::BTreeSet;
use std::fmt;

use knarr_cel::device::Attribute;
use knarr_pod::Taint;
use knarr_value::{Str, Value};

use crate::capacity::{Amounts, Capacity, quantity};
use crate::known_results::KnownResults;
use crate::nodes::{Node, NodeSelection};
use crate::{field, flag, text, texts};

/// A part of a pool. It holds either devices or the counters that the pool's devices share.
#[derive(Clone, Debug)]
pub struct Slice {
    pub name: Str,
    pub(crate) pool: PoolId,
    pub(crate) generation: i64,
    /// The number of slices in this generation of the pool.
    pub(crate) slice_count: i64,
    /// None if each device selects its own nodes.
    pub(crate) nodes: Option<NodeSelection>,
    pub(crate) devices: Vec<Device>,
    pub(crate) counter_sets: Vec<Str>,
    pub(crate) consumed_counter_sets: BTreeSet<Str>,
    pub(crate) counters: Amounts,
    pub(crate) has_binding_conditions: bool,
    /// The allocator does not check compatibility groups, so it treats a slice that uses them as missing.
    pub(crate) has_compatibility_groups: bool,
}

#[derive(Clone, Debug)]
pub struct Device {
    pub name: Str,
    pub attributes: Vec<(Str, Attribute)>,
    pub capacity: Vec<Capacity>,
    pub is_shareable: bool,
    /// The shared counters that the device consumes while it is in use.
    pub counters: Amounts,
    pub taints: Vec<Taint>,
    pub nodes: Option<NodeSelection>,
    pub binds_to_node: bool,
    pub binding_conditions: Vec<Str>,
    pub binding_failure_conditions: Vec<Str>,
    pub known_results: KnownResults,
}

impl Slice {
    pub fn from_value(slice: &Value) -> Self {
        let spec = field(slice, "spec");
        let pool = field(spec, "pool");
        let counter_sets = spec.list_at(&["sharedCounters"]);
        let devices = if counter_sets.is_empty() { spec.list_at(&["devices"]) } else { &[] };
        let mut consumptions = devices.iter().flat_map(|device| device.list_at(&["consumesCounters"]));
        Self {
            name: text(field(slice, "metadata"), "name"),
            pool: PoolId { driver: text(spec, "driver"), name: text(pool, "name") },
            generation: field(pool, "generation").as_i64().unwrap_or(0),
            slice_count: field(pool, "resourceSliceCount").as_i64().unwrap_or(0),
            nodes: NodeSelection::from_fields(spec),
            devices: devices.iter().map(Device::from_value).collect(),
            counter_sets: counter_sets.iter().map(|set| text(set, "name")).collect(),
            consumed_counter_sets: consumptions.clone().map(|each| text(each, "counterSet")).collect(),
            counters: counters_of(counter_sets, "name"),
            has_binding_conditions: devices.iter().any(|device| !field(device, "bindingConditions").is_empty()),
            has_compatibility_groups: consumptions.any(|each| !field(each, "compatibilityGroups").is_empty()),
        }
    }

    fn selections(&self) -> impl Iterator<Item = &NodeSelection> {
        let devices = if self.nodes.is_none() { &self.devices[..] } else { &[] };
        self.nodes.iter().chain(devices.iter().filter_map(|device| device.nodes.as_ref()))
    }

    /// The nodes of the slice, if it lists them all by name.
    pub(crate) fn node_names(&self) -> Option<BTreeSet<&Str>> {
        self.selections().map(NodeSelection::node_name).collect()
    }

    pub(crate) fn is_available_on(&self, node: Node<'_>) -> bool {
        self.selections().any(|nodes| nodes.includes(node))
    }
}

impl Device {
    fn from_value(device: &Value) -> Self {
        let attributes = field(device, "attributes").entries();
        Self {
            name: text(device, "name"),
            attributes: attributes.map(|(name, value)| (name.clone(), Attribute::from_value(value))).collect(),
            capacity: field(device, "capacity")
                .entries()
                .map(|(name, each)| Capacity::from_value(name, each))
                .collect(),
            is_shareable: flag(device, "allowMultipleAllocations"),
            counters: counters_of(device.list_at(&["consumesCounters"]), "counterSet"),
            taints: device.list_at(&["taints"]).iter().filter_map(blocking_taint).collect(),
            nodes: NodeSelection::from_fields(device),
            binds_to_node: flag(device, "bindsToNode"),
            binding_conditions: texts(device, "bindingConditions"),
            binding_failure_conditions: texts(device, "bindingFailureConditions"),
            known_results: KnownResults::default(),
        }
    }

    /// Looks up the attribute `domain/name`. If the domain is the driver's name, the device may list only `name`.
    pub fn attribute(&self, driver: &str, name: &str) -> Option<&Attribute> {
        let find = |name: &str| self.attributes.iter().find(|(known, _)| known == name).map(|(_, value)| value);
        let value = find(name).or_else(|| find(name.strip_prefix(driver)?.strip_prefix('/')?));
        value.filter(|value| !matches!(value, Attribute::List(_) | Attribute::Unsupported))
    }
}

/// The counters of several sets, named `set/counter`.
fn counters_of(sets: &[Value], name_field: &str) -> Amounts {
    let mut counters = Amounts::default();
    for set in sets {
        for (name, counter) in field(set, "counters").entries() {
            if let Some(amount) = quantity(field(counter, "value")) {
                counters.add(&format!("{}/{name}", text(set, name_field)), amount);
            }
        }
    }
    counters
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PoolId {
    pub driver: Str,
    pub name: Str,
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.driver, self.name)
    }
}

/// Reads a taint; None if its effect does not prevent allocation.
pub fn blocking_taint(taint: &Value) -> Option<Taint> {
    let taint = Taint { key: text(taint, "key"), value: text(taint, "value"), effect: text(taint, "effect") };
    matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute").then_some(taint)
}
