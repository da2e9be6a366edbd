//! The QoS class of a pod. It decides which pods are throttled and killed first when a node runs out of resources.

use std::collections::BTreeMap;

use knarr_value::{Quantity, Str, Value};

use crate::list_field;
use crate::resources::{Quantities, resource_quantities};

/// Returns Guaranteed if all cpu and memory limits are set and equal the requests, BestEffort if nothing is set, else
/// Burstable. A missing request equals the limit. If pod-level resources are set, the containers' resources are
/// ignored. Source: component-helpers' `ComputePodQOS`.
pub fn class(spec: &Value) -> &'static str {
    let has_pod_resources =
        resource_quantities(spec, "requests").chain(resource_quantities(spec, "limits")).next().is_some();
    let containers = || list_field(spec, "containers").iter().chain(list_field(spec, "initContainers"));
    let holders: Vec<&Value> = if has_pod_resources { vec![spec] } else { containers().collect() };
    let (mut used, mut guaranteed) = (false, true);
    for holder in holders {
        for name in ["cpu", "memory"] {
            let given = |which: &str| Quantity::parse(holder.str_at(&["resources", which, name])).ok();
            let limit = given("limits").filter(|limit| limit.as_milli() != 0);
            let request = given("requests").or(limit).filter(|request| request.as_milli() != 0);
            used |= limit.is_some() || request.is_some();
            guaranteed &= limit.is_some() && request == limit;
        }
    }
    match (used, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// The exact total requests of the containers, by resource.
pub fn sum_of_requests(spec: &Value) -> BTreeMap<Str, Quantity> {
    Quantities::sum_containers(spec, "requests").0
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn equal_limits_everywhere_are_guaranteed() {
        let class = |resources: Value| class(&value!({ "containers": [{ "resources": resources }] }));
        assert_eq!(class(value!({})), "BestEffort");
        assert_eq!(class(value!({ "requests": { "cpu": "0", "gpu": "1" } })), "BestEffort");
        assert_eq!(class(value!({ "limits": { "cpu": "1" }, "requests": { "cpu": "1" } })), "Burstable");
        let both = || value!({ "cpu": "1", "memory": "1Gi" });
        assert_eq!(
            class(value!({ "limits": (both()), "requests": { "cpu": "1000m", "memory": "1024Mi" } })),
            "Guaranteed"
        );
        assert_eq!(class(value!({ "limits": (both()) })), "Guaranteed");
        assert_eq!(class(value!({ "limits": (both()), "requests": { "cpu": "1", "memory": "1" } })), "Burstable");
        assert_eq!(class(value!({ "limits": (both()), "requests": { "cpu": "0" } })), "Burstable");
    }
}
