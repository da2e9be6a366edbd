//! No claim can keep the scheduler busy for long, and ordinary claims never reach the search's step limit.

use knarr_devices::{Budget, Failure};
use knarr_value::value;

use crate::support::*;

#[test]
fn too_few_devices_are_noticed_without_trying_all_combinations() {
    let inventory = inventory(devices(31, value!({})));
    for spec in [
        requests([count(32)]),
        requests(vec![count(1); 32]),
        requests([count(15), selectors("false")]),
        merged(requests([count(17)]), value!({"constraints": [{"matchAttribute": "gpu.io/bus"}]})),
    ] {
        let result = inventory.allocate(NODE, &demand(&inventory, spec), &mut Budget::new(40_000));
        assert_eq!(result.err(), Some(Failure::NoFit));
    }
}

#[test]
fn hard_nodes_leave_steps_for_an_easy_one() {
    let hard = partitioned_inventory(devices(32, consumes_cores(1)), 11);
    let easy = partitioned_inventory(devices(32, consumes_cores(1)), 12);
    let demand = demand(&hard, requests([count(12)]));
    let mut budget = Budget::new(100_000);
    for _ in 0..100 {
        assert_eq!(hard.allocate(NODE, &demand, &mut budget).err(), Some(Failure::SearchLimit));
    }
    assert!(easy.allocate(NODE, &demand, &mut budget).is_ok());
    assert!(budget.spent() < 310_000);
}

#[test]
fn a_slow_selector_exhausts_the_budget_but_each_attempt_gets_further() {
    let inventory = inventory(devices(3, value!({})));
    let demand = demand(&inventory, requests([merged(count(3), selectors("lists.range(5000).all(i, i >= 0)"))]));
    for _ in 0..3 {
        let mut budget = Budget::new(10_000);
        assert_eq!(inventory.allocate(NODE, &demand, &mut budget).err(), Some(Failure::SearchLimit));
        assert!(budget.is_exhausted());
    }
    assert!(inventory.allocate(NODE, &demand, &mut Budget::new(10_000)).is_ok());
}

#[test]
fn compiling_is_charged_once() {
    let inventory = inventory(value!([]));
    let claims = [claim(requests([selectors("device.driver.matches('gpu')")]))];
    assert_eq!(inventory.prepare(&claims, &mut Budget::new(2_000)).err(), Some(Failure::SearchLimit));
    assert!(inventory.prepare(&claims, &mut Budget::default()).is_ok());
    assert!(inventory.prepare(&claims, &mut Budget::new(1)).is_ok());
}

#[test]
fn the_devices_of_a_pod_are_limited() {
    let inventory = inventory(devices(32, value!({"allowMultipleAllocations": true})));
    for spec in [requests([count(32)]), requests(vec![count(1); 32])] {
        let claims = vec![claim(spec); 17];
        assert!(allocate(&inventory, NODE, &claims[..16]).is_ok());
        assert!(allocate(&inventory, NODE, &claims).unwrap_err().to_string().contains("at most 512 devices"));
    }
}
