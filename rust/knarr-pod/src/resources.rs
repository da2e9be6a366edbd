//! Amounts of resources, for pods' requests and nodes' capacity. CPU is in millicores. Memory and ephemeral storage are
//! in bytes. The pod count and all other resources are in whole units.

use std::collections::BTreeMap;

use knarr_value::{Map, Quantity, Str, Value};

use crate::{is_sidecar, list_field};

/// The cpu request that kube-scheduler assumes for scoring if a container has none (`DefaultMilliCPURequest`).
pub const DEFAULT_MILLI_CPU: i64 = 100;
/// The memory request in bytes assumed for scoring if a container has none (`DefaultMemoryRequest`).
pub const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

const REQUESTS: &[&str] = &["resources", "requests"];
const ALLOCATED: &[&str] = &["allocatedResources"];

/// Amounts that can be added over the containers of a pod.
pub trait Amounts: Clone + Default {
    fn add(&mut self, other: &Self);
    /// Like `add`, but it may leave out the resources that only `other` has.
    fn add_common(&mut self, other: &Self) {
        self.add(other);
    }
    /// Raises each amount to at least the amount in `other`.
    fn raise_to(&mut self, other: &Self);
}

/// The total requests of a pod's containers. The regular containers and the sidecars run together, so their requests
/// are summed. Each other init container runs together with the sidecars that started before it. If such a group
/// requests more, its request is the total. Source: k8s.io/component-helpers/resource.
pub fn aggregate_containers<T: Amounts>(spec: &Value, of: impl Fn(&Value) -> T) -> T {
    let mut sum = T::default();
    for container in list_field(spec, "containers") {
        sum.add(&of(container));
    }
    let mut sidecars = T::default();
    let mut floor = T::default();
    for container in list_field(spec, "initContainers") {
        let mut requested = of(container);
        if is_sidecar(container) {
            sum.add(&requested);
            sidecars.add(&requested);
        } else {
            // `add_common` is enough, because resources that only sidecars request are already in `sum`.
            requested.add_common(&sidecars);
            floor.raise_to(&requested);
        }
    }
    sum.raise_to(&floor);
    sum
}

/// Exact amounts by resource, as written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Quantities(pub BTreeMap<Str, Quantity>);

impl Quantities {
    /// Reads the requests or limits (`which`) of a container or a PodSpec.
    pub fn read(holder: &Value, which: &str) -> Self {
        let mut found = Self::default();
        resource_quantities(holder, which).for_each(|(name, quantity)| found.add_one(name, quantity));
        found
    }

    /// Returns the total requests or limits (`which`) of a PodSpec's containers.
    pub fn sum_containers(spec: &Value, which: &str) -> Self {
        aggregate_containers(spec, |container| Self::read(container, which))
    }

    pub fn add_one(&mut self, name: &str, quantity: Quantity) {
        match self.0.get_mut(name) {
            Some(sum) => *sum = sum.add(&quantity),
            None => {
                self.0.insert(Str::from(name), quantity);
            }
        }
    }
}

impl Amounts for Quantities {
    fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(name, quantity)| self.add_one(name, *quantity));
    }

    fn add_common(&mut self, other: &Self) {
        for (name, sum) in &mut self.0 {
            if let Some(quantity) = other.0.get(name) {
                *sum = sum.add(quantity);
            }
        }
    }

    fn raise_to(&mut self, other: &Self) {
        for (name, quantity) in &other.0 {
            if self.0.get(name).is_none_or(|highest| highest < quantity) {
                self.0.insert(name.clone(), *quantity);
            }
        }
    }
}

/// The requests or limits (`which`) of a container or a PodSpec.
pub fn resource_quantities<'v>(holder: &'v Value, which: &str) -> impl Iterator<Item = (&'v str, Quantity)> {
    let map = holder.path(&["resources", which]).and_then(Value::as_map);
    map.into_iter().flat_map(|map| map.iter()).filter_map(|(key, value)| {
        let quantity = Quantity::parse(value.as_str()?).ok()?;
        Some((&key[..], quantity))
    })
}

/// Amounts by resource. `scalar` is sorted by name and holds no zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Resources {
    pub milli_cpu: i64,
    pub memory: i64,
    pub storage: i64,
    pub scalar: Vec<(Str, i64)>,
}

impl Amounts for Resources {
    fn add(&mut self, other: &Resources) {
        self.milli_cpu = self.milli_cpu.saturating_add(other.milli_cpu);
        self.memory = self.memory.saturating_add(other.memory);
        self.storage = self.storage.saturating_add(other.storage);
        for (name, amount) in &other.scalar {
            self.add_scalar(name, *amount);
        }
    }

    fn add_common(&mut self, other: &Resources) {
        self.add(&Resources { scalar: Vec::new(), ..*other });
        for (name, amount) in &mut self.scalar {
            *amount = amount.saturating_add(other.scalar(name));
        }
    }

    fn raise_to(&mut self, other: &Resources) {
        self.milli_cpu = self.milli_cpu.max(other.milli_cpu);
        self.memory = self.memory.max(other.memory);
        self.storage = self.storage.max(other.storage);
        for (name, amount) in &other.scalar {
            let have = self.scalar(name);
            if *amount > have {
                self.add_scalar(name, amount - have);
            }
        }
    }
}

impl Resources {
    /// Parses a ResourceList. Invalid quantities count as absent, because validation has already refused them.
    /// Fractions are rounded up.
    pub fn from_list(list: Option<&Value>) -> Self {
        let mut found = Resources::default();
        // In sorted order, each insertion is an append.
        for (name, value) in list.and_then(Value::as_map).map_or_default(Map::sorted_entries) {
            found.set(name, value);
        }
        found
    }

    /// Sets the amount of the resource `name`.
    fn set(&mut self, name: &str, value: &Value) {
        match name {
            "cpu" => self.milli_cpu = quantity_to_i64(value, true),
            "memory" => self.memory = quantity_to_i64(value, false),
            "ephemeral-storage" => self.storage = quantity_to_i64(value, false),
            "pods" => {}
            _ => {
                if let Ok(at) = self.scalar.binary_search_by(|(n, _)| n.as_str().cmp(name)) {
                    self.scalar.remove(at);
                }
                self.add_scalar(name, quantity_to_i64(value, false));
            }
        }
    }

    pub fn scalar(&self, name: &str) -> i64 {
        self.scalar.binary_search_by(|(n, _)| n.as_str().cmp(name)).map_or(0, |at| self.scalar[at].1)
    }

    fn add_scalar(&mut self, name: &str, amount: i64) {
        if amount == 0 {
            return;
        }
        match self.scalar.binary_search_by(|(n, _)| n.as_str().cmp(name)) {
            Ok(at) => self.scalar[at].1 = self.scalar[at].1.saturating_add(amount),
            Err(at) => self.scalar.insert(at, (Str::from(name), amount)),
        }
    }

    pub fn is_zero(&self) -> bool {
        self.milli_cpu == 0 && self.memory == 0 && self.storage == 0 && self.scalar.is_empty()
    }
}

/// A quantity as an integer, in thousandths or in units, rounded up and limited to the range of i64.
pub fn quantity_to_i64(value: &Value, milli: bool) -> i64 {
    let quantity = match value {
        Value::Str(text) => Quantity::parse(text).ok(),
        Value::Int(number) => return if milli { number.saturating_mul(1000) } else { *number },
        _ => None,
    };
    quantity.map_or(0, |q| if milli { q.as_milli() } else { q.as_i64_ceil() })
}

/// The total requests of a pod, including overhead. A pod-level request replaces the containers' sum for that resource.
///
/// `defaults` is the CPU and memory assumed for a container without a request. Pass (0, 0) for the actual requests.
/// Source: k8s.io/component-helpers/resource, PodRequests.
pub fn pod_requests(spec: &Value, defaults: (i64, i64)) -> Resources {
    pod_total(spec, "requests", |container| with_defaults(container.path(REQUESTS), defaults))
}

/// Like [`pod_requests`], but takes a resize in progress into account. The Pod occupies the largest of three amounts:
/// the requests in its spec, the amount that the node has allocated, and the requests in effect. The spec's requests do
/// not count if the resize is infeasible.
pub fn occupied_resources(pod: &Value, defaults: (i64, i64)) -> Resources {
    let Some(spec) = pod.get("spec") else { return Resources::default() };
    let requested = pod_requests(spec, defaults);
    let was_changed = pod.path(&["metadata", "generation"]).and_then(Value::as_i64) != Some(1);
    let Some(status) = pod.get("status").filter(|_| was_changed) else { return requested };
    let is_infeasible = list_field(status, "conditions")
        .iter()
        .any(|each| each.str_at(&["type"]) == "PodResizePending" && each.str_at(&["reason"]) == "Infeasible");
    let statuses = list_field(status, "containerStatuses").iter().chain(list_field(status, "initContainerStatuses"));
    let statuses: BTreeMap<&str, &Value> = statuses.map(|each| (each.str_at(&["name"]), each)).collect();
    let has_pod_totals = status.path(ALLOCATED).is_some() && status.path(REQUESTS).is_some();
    let mut most = if is_infeasible { Resources::default() } else { requested };
    for path in [ALLOCATED, REQUESTS] {
        let reported = if has_pod_totals {
            Resources::from_list(status.path(path)) // These totals include the overhead.
        } else {
            pod_total(spec, "requests", |container| {
                let status = statuses.get(container.str_at(&["name"]));
                let list = status.and_then(|status| status.path(path).or(status.path(ALLOCATED)));
                with_defaults(list.or(container.path(REQUESTS).filter(|_| !is_infeasible)), defaults)
            })
        };
        most.raise_to(&reported);
    }
    most
}

/// Parses a ResourceList, with default amounts for cpu and memory.
fn with_defaults(list: Option<&Value>, defaults: (i64, i64)) -> Resources {
    let mut found = Resources::from_list(list);
    let has = |name: &str| list.and_then(|l| l.get(name)).is_some();
    if !has("cpu") {
        found.milli_cpu = defaults.0;
    }
    if !has("memory") {
        found.memory = defaults.1;
    }
    found
}

/// The total limits of a pod, computed like [`pod_requests`]. A container without a limit counts as 0. So the sum is a
/// real upper bound only if every container has a limit.
pub fn pod_limits(spec: &Value) -> Resources {
    pod_total(spec, "limits", |container| Resources::from_list(container.path(&["resources", "limits"])))
}

fn pod_total(spec: &Value, which: &str, of: impl Fn(&Value) -> Resources) -> Resources {
    let mut sum = aggregate_containers(spec, of);
    let pod_level = spec.path(&["resources", which]).and_then(Value::as_map);
    for (name, value) in pod_level.into_iter().flat_map(|map| map.iter()) {
        if matches!(name.as_str(), "cpu" | "memory") || name.starts_with("hugepages-") {
            sum.set(name, value);
        }
    }
    let mut overhead = Resources::from_list(spec.get("overhead"));
    if which == "limits" {
        // Overhead increases a limit, but does not create one.
        overhead.milli_cpu *= i64::from(sum.milli_cpu > 0);
        overhead.memory *= i64::from(sum.memory > 0);
        overhead.storage *= i64::from(sum.storage > 0);
        overhead.scalar.retain(|(name, _)| sum.scalar(name) > 0);
    }
    sum.add(&overhead);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    fn asks(cpu: &str) -> Value {
        value!({ "resources": { "requests": { "cpu": cpu, "memory": "1Ki" }, "limits": { "cpu": cpu } } })
    }

    fn sidecar(cpu: &str) -> Value {
        let mut container = asks(cpu);
        container.set_path(&["restartPolicy"], "Always");
        container
    }

    #[test]
    fn init_containers_are_a_floor_and_sidecars_add() {
        let cpu = |spec: &Value| pod_requests(spec, (0, 0)).milli_cpu;
        let spec = |inits: Vec<Value>| value!({ "containers": [(asks("1")), (asks("500m"))], "initContainers": (Value::List(inits)) });
        assert_eq!(cpu(&spec(vec![])), 1500);
        assert_eq!(cpu(&spec(vec![asks("1200m")])), 1500);
        assert_eq!(cpu(&spec(vec![asks("2")])), 2000);
        assert_eq!(cpu(&spec(vec![sidecar("1"), asks("2")])), 3000);
        assert_eq!(cpu(&spec(vec![asks("2"), sidecar("1")])), 2500);
        assert_eq!(pod_requests(&spec(vec![sidecar("1")]), (0, 0)).memory, 3 * 1024);
        assert_eq!(pod_limits(&spec(vec![sidecar("1")])).milli_cpu, 2500);
    }

    #[test]
    fn extended_resources_of_sidecars_count_for_later_init_containers() {
        let sidecar = value!({ "restartPolicy": "Always", "resources": { "requests": { "x/b": "2", "x/a": "1" } } });
        let spec =
            value!({ "initContainers": [(sidecar), { "resources": { "requests": { "x/c": "8", "x/b": "4" } } }] });
        assert_eq!(pod_requests(&spec, (0, 0)).scalar, [("x/a".into(), 1), ("x/b".into(), 6), ("x/c".into(), 8)]);
    }

    #[test]
    fn what_the_pod_asks_for_itself_replaces_the_sum_and_overhead_is_added() {
        let mut spec = value!({ "containers": [(asks("1"))], "overhead": { "cpu": "250m", "memory": "1Ki" } });
        assert_eq!(pod_requests(&spec, (0, 0)).milli_cpu, 1250);
        assert_eq!((pod_limits(&spec).milli_cpu, pod_limits(&spec).memory), (1250, 0));
        spec.set_path(&["resources", "requests"], value!({ "cpu": "3", "ephemeral-storage": "1" }));
        let requested = pod_requests(&spec, (0, 0));
        assert_eq!((requested.milli_cpu, requested.memory, requested.storage), (3250, 2048, 0));
        assert_eq!(pod_requests(&value!({ "containers": [{}, {}] }), (100, 7)).milli_cpu, 200);
    }
}
