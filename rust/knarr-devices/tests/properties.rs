//! Goal: no device, capacity or counter is given out twice, and the search's shortcuts lose no solution. Method: claims
//! come and go, and each result is compared with a model that tries every combination.

use knarr_devices::{Allocation, Budget, Failure};
use knarr_value::{Value, value};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::*;

/// The memory of each device, and the number of cores that all devices share.
const MEMORY: i64 = 4;
const CORES: i64 = 6;

#[derive(Clone, Debug)]
struct Device {
    is_shareable: bool,
    cores: i64,
}

#[derive(Clone, Debug)]
struct Request {
    count: usize,
    memory: i64,
    /// Whether the request accepts each device, by the device's index.
    accepts: Vec<bool>,
}

#[derive(Clone, Debug, PartialEq)]
struct Use {
    device: usize,
    memory: i64,
}

fn is_safe(devices: &[Device], uses: &[Use]) -> bool {
    let uses_of = |index| uses.iter().filter(move |each| each.device == index);
    let mut used = (0..devices.len()).filter(|index| uses_of(*index).count() > 0);
    let cores: i64 = used.clone().map(|index| devices[index].cores).sum();
    cores <= CORES && used.all(|index| uses_of(index).map(|each| each.memory).sum::<i64>() <= MEMORY)
}

/// Appends to `uses` the first combination of devices that satisfies `requests` without overcommitting anything.
/// `taken` is the number of devices that `requests[0]` already has. Its other devices come from `devices[start..]`.
fn solve(devices: &[Device], requests: &[Request], taken: usize, start: usize, uses: &mut Vec<Use>) -> bool {
    let Some(request) = requests.first() else { return true };
    if taken == request.count {
        return solve(devices, &requests[1..], 0, 0, uses);
    }
    for device in (start..devices.len()).filter(|device| request.accepts[*device]) {
        uses.push(Use { device, memory: if devices[device].is_shareable { request.memory } else { MEMORY } });
        if is_safe(devices, uses) && solve(devices, requests, taken + 1, device + 1, uses) {
            return true;
        }
        uses.pop();
    }
    false
}

fn render_device((device, index): (&Device, i64)) -> Value {
    let fields = value!({
        "name": index.to_string(),
        "allowMultipleAllocations": device.is_shareable,
        "attributes": {"index": {"int": index}},
        "capacity": {"memory": {"value": MEMORY}},
    });
    merged(fields, consumes_cores(device.cores))
}

fn render_request(request: &Request) -> Value {
    let fields = value!({"count": request.count as i64, "capacity": {"requests": {"memory": request.memory}}});
    merged(fields, selectors(&format!("{:?}[device.attributes['gpu.io'].index]", request.accepts)))
}

fn uses_in(allocations: &[Value]) -> Vec<Use> {
    let parse = |result: &Value| Use {
        device: result.str_at(&["device"]).parse().unwrap(),
        memory: result.str_at(&["consumedCapacity", "memory"]).parse().unwrap_or(MEMORY),
    };
    allocations.iter().flat_map(|allocation| allocation.list_at(&["devices", "results"])).map(parse).collect()
}

fn any_device() -> impl Strategy<Value = Device> {
    (prop::bool::weighted(0.3), 0..3i64).prop_map(|(is_shareable, cores)| Device { is_shareable, cores })
}

fn any_request() -> impl Strategy<Value = Request> {
    let accepts = vec(prop::bool::weighted(0.6), 8);
    (1..3usize, 1..=MEMORY, accepts).prop_map(|(count, memory, accepts)| Request { count, memory, accepts })
}

proptest! {
    #[test]
    fn each_allocation_is_the_first_safe_combination(
        devices in vec(any_device(), 4..=8),
        pods in vec((vec(any_request(), 1..5), 0..4usize), 1..8),
    ) {
        let mut inventory = partitioned_inventory(devices.iter().zip(0..).map(render_device).collect(), CORES);
        let mut allocations: Vec<Value> = Vec::new();
        for (wanted, released) in pods {
            if released < allocations.len() {
                inventory.remove_allocation(&Allocation::from_value(&allocations.remove(released)));
            }
            let mut expected = uses_in(&allocations);
            let is_possible = solve(&devices, &wanted, 0, 0, &mut expected);
            let claims: Vec<_> = wanted.chunks(2).map(|some| claim(requests(some.iter().map(render_request)))).collect();
            let demand = inventory.prepare(&claims, &mut Budget::default()).unwrap();
            let shortages = inventory.explain(NODE, &demand, &mut Budget::default());
            prop_assert_eq!(shortages.iter().any(|shortage| shortage.found < shortage.needed), !is_possible);
            let result = allocate(&inventory, NODE, &claims);
            prop_assert_eq!(result.as_ref().err(), (!is_possible).then_some(&Failure::NoFit));
            for allocation in result.unwrap_or_default() {
                inventory.add_allocation(&Allocation::from_value(&allocation));
                allocations.push(allocation);
            }
            prop_assert_eq!(uses_in(&allocations), expected);
        }
    }
}
