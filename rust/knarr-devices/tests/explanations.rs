//! An explanation names the request that lacks devices, and what is wrong with the other devices.

use knarr_devices::{Budget, Inventory};
use knarr_value::{Value, value};

use crate::support::*;

#[track_caller]
fn check(inventory: &Inventory, spec: Value, endings: &[&str]) {
    let shortages = inventory.explain(NODE, &demand(inventory, spec), &mut Budget::default());
    assert_eq!(shortages.len(), endings.len(), "{shortages:?}");
    for (shortage, ending) in shortages.iter().zip(endings) {
        assert!(shortage.to_string().ends_with(ending), "{shortage}");
    }
}

#[test]
fn a_claim_that_fits_has_no_shortage() {
    check(&inventory(devices(1, value!({}))), requests([count(1)]), &[]);
}

#[test]
fn a_node_without_devices_has_no_causes() {
    check(&inventory(value!([])), requests([count(1)]), &["claim c, request r0: needs 1 device of class gpu, found 0"]);
}

#[test]
fn devices_are_counted_by_cause() {
    let mut inventory = inventory(devices(4, value!({})));
    take(&mut inventory, count(2));
    let request = merged(count(2), selectors("device.attributes['gpu.io'].bus\n  == 1"));
    check(
        &inventory,
        requests([request]),
        &["found 1: 2 not matching `device.attributes['gpu.io'].bus == 1`, 1 in use"],
    );
    check(&inventory, requests([value!({"allocationMode": "All"})]), &["4 devices of class gpu, found 2: 2 in use"]);
    check(&inventory, requests([count(2), count(1)]), &["2 in use, 2 needed for the pod's other requests"]);
}

#[test]
fn taints_capacity_counters_and_constraints_are_named() {
    let tainted = inventory(devices(2, value!({"taints": [{"key": "hot", "effect": "NoSchedule"}]})));
    check(&tainted, requests([count(1)]), &["2 with the untolerated taint hot"]);
    let small = inventory(devices(2, value!({"capacity": {"memory": {"value": "1Gi"}}})));
    check(&small, requests([value!({"capacity": {"requests": {"memory": "2Gi"}}})]), &["2 without enough memory"]);
    let on_one_bus = merged(requests([count(2)]), value!({"constraints": [{"matchAttribute": "gpu.io/bus"}]}));
    check(&small, on_one_bus, &["found 1: 1 breaking the constraint on gpu.io/bus"]);
    let partitioned = partitioned_inventory(devices(2, consumes_cores(2)), 3);
    check(&partitioned, requests([count(2)]), &["found 1: 1 without enough shared counters"]);
}

#[test]
fn unusable_pools_are_named() {
    let mut inventory = partitioned_inventory(devices(1, value!({})), 1);
    inventory.set_slice("counters", None);
    check(&inventory, requests([count(1)]), &["1 incomplete pool"]);
    inventory.set_slice("again", slice(2, value!({"devices": devices(1, value!({}))})));
    check(&inventory, requests([count(1)]), &["1 invalid pool (duplicate device name gpu-0)"]);
}

#[test]
fn each_alternative_has_its_shortage() {
    let entry = |name: &str, fields| merged(value!({"name": name, "deviceClassName": "gpu"}), fields);
    let request = value!({"name": "r", "firstAvailable": [entry("a", count(33)), entry("b", selectors("false"))]});
    let endings =
        ["1 over the limit of 32 for a claim", "r/b: needs 1 device of class gpu, found 0: 33 not matching `false`"];
    check(&inventory(devices(33, value!({}))), value!({"requests": [request]}), &endings);
}

#[test]
fn a_request_that_fits_after_backtracking_is_not_blamed() {
    let first_bus = merged(count(4), selectors("device.attributes['gpu.io'].bus == 0"));
    let spec = requests([count(3), first_bus, selectors("false")]);
    check(
        &inventory(devices(8, value!({}))),
        spec,
        &["r2: needs 1 device of class gpu, found 0: 8 not matching `false`"],
    );
}
