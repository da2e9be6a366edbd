//! Small objects for tests. The class `gpu` has all devices of the driver `gpu.io`.

use std::sync::Arc;

use knarr_devices::{Allocation, Budget, Claim, Class, Demand, Failure, Inventory, Node, Slice};
use knarr_value::{Value, value};

pub const NODE: Node<'static> = Node { name: "node", labels: &[] };

pub fn merged(mut base: Value, fields: Value) -> Value {
    base.make_map().extend(fields.entries().map(|(name, value)| (name.clone(), value.clone())));
    base
}

pub fn selectors(source: &str) -> Value {
    value!({"selectors": [{"cel": {"expression": source}}]})
}

/// Devices named `gpu-0`, `gpu-1` and so on. They alternate between two buses.
pub fn devices(count: i64, fields: Value) -> Value {
    let device = |index| value!({"name": format!("gpu-{index}"), "attributes": {"bus": {"int": index % 2}}});
    (0..count).map(|index| merged(device(index), fields.clone())).collect()
}

/// A slice of [`NODE`], in a pool of `slice_count` slices.
pub fn slice(slice_count: i64, fields: Value) -> Option<Slice> {
    let spec =
        value!({"driver": "gpu.io", "nodeName": "node", "pool": {"name": "pool", "resourceSliceCount": slice_count}});
    Some(Slice::from_value(&value!({"spec": merged(spec, fields)})))
}

pub fn class(spec: Value) -> Option<Class> {
    Some(Class::from_value(&value!({"metadata": {"name": "gpu"}, "spec": spec})))
}

pub fn inventory(devices: Value) -> Inventory {
    let mut inventory = Inventory::default();
    inventory.set_class("gpu", class(selectors("device.driver == 'gpu.io'")));
    inventory.set_slice("slice", slice(1, value!({"devices": devices})));
    inventory
}

/// An inventory whose devices share `total` cores.
pub fn partitioned_inventory(devices: Value, total: i64) -> Inventory {
    let mut inventory = inventory(value!([]));
    let chip = value!({"name": "chip", "counters": {"cores": {"value": total}}});
    inventory.set_slice("slice", slice(2, value!({"devices": devices})));
    inventory.set_slice("counters", slice(2, value!({"sharedCounters": [chip]})));
    inventory
}

pub fn consumes_cores(cores: i64) -> Value {
    value!({"consumesCounters": [{"counterSet": "chip", "counters": {"cores": {"value": cores}}}]})
}

pub fn count(count: i64) -> Value {
    value!({"count": count})
}

/// The `spec.devices` of a claim, with requests named `r0` and so on.
pub fn requests(fields: impl IntoIterator<Item = Value>) -> Value {
    let request = |(index, fields)| value!({"name": format!("r{index}"), "exactly": merged(value!({"deviceClassName": "gpu"}), fields)});
    value!({"requests": fields.into_iter().enumerate().map(request).collect::<Value>()})
}

pub fn claim(devices: Value) -> Arc<Claim> {
    Arc::new(Claim::from_value(&value!({"metadata": {"name": "c"}, "spec": {"devices": devices}})))
}

pub fn demand(inventory: &Inventory, devices: Value) -> Demand {
    inventory.prepare(&[claim(devices)], &mut Budget::default()).unwrap()
}

pub fn allocate(inventory: &Inventory, node: Node<'_>, claims: &[Arc<Claim>]) -> Result<Vec<Value>, Failure> {
    let mut budget = Budget::default();
    let demand = inventory.prepare(claims, &mut budget)?;
    Ok(inventory.allocate(node, &demand, &mut budget)?.render(&demand, node.name, 1))
}

/// Allocates one request, and marks its devices as in use.
pub fn take(inventory: &mut Inventory, request: Value) -> Allocation {
    let allocation = Allocation::from_value(&allocate(inventory, NODE, &[claim(requests([request]))]).unwrap()[0]);
    inventory.add_allocation(&allocation);
    allocation
}
