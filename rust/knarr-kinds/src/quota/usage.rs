//! How much of a quota an object uses, and which objects a quota applies to. Source: kubernetes
//! `pkg/quota/v1/evaluator/core`.

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::WallTime;
use knarr_pod::Resources;
use knarr_pod::qos::class;
use knarr_pod::resources::{pod_limits, pod_requests, quantity_to_i64, resource_quantities};
use knarr_schema::admission::{AdmissionRequest, Operation};
use knarr_schema::rules::{NULL, is_unset};
use knarr_value::Value;
use knarr_value::time::Timestamp;

use crate::{list, text};

/// Usage by quota resource name: cpu in millicores, everything else in whole units.
pub type Usage = BTreeMap<String, i64>;

/// The number of devices charged for a request with allocation mode `All`.
const DEVICES_MAX: i64 = 32;
const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";
const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";

/// Whether a write can change what quotas count. Most writes of pods only change their status.
pub fn may_change_usage(request: &AdmissionRequest<'_>, object: &Value) -> bool {
    match (request.operation, request.old) {
        (Operation::Create, _) => request.subresource.is_empty(),
        (Operation::Delete, _) => true,
        (Operation::Update, None) => false,
        (Operation::Update, Some(old)) => match request.resource {
            "pods" => {
                request.subresource == "resize"
                    || has_ended(old) != has_ended(object)
                    || has_deadline(old) != has_deadline(object)
            }
            "persistentvolumeclaims" if attributes_classes(old) != attributes_classes(object) => true,
            "services" | "persistentvolumeclaims" => compute_usage(request, old) != compute_usage(request, object),
            _ => false,
        },
    }
}

pub fn compute_usage(request: &AdmissionRequest<'_>, object: &Value) -> Usage {
    let mut usage = Usage::new();
    let count = match request.group {
        "" => format!("count/{}", request.resource),
        group => format!("count/{}.{group}", request.resource),
    };
    usage.insert(count, 1);
    let spec = object.get("spec").unwrap_or(&NULL);
    match (request.group, request.resource) {
        ("", "pods") if has_ended(object) => {}
        ("", "pods") => add_pod_usage(spec, &mut usage),
        ("", "services") => add_service_usage(spec, &mut usage),
        ("", "persistentvolumeclaims") => add_claim_usage(object, spec, &mut usage),
        ("", name @ ("configmaps" | "secrets" | "replicationcontrollers" | "resourcequotas")) => {
            usage.insert(name.to_owned(), 1);
        }
        ("resource.k8s.io", "resourceclaims") => {
            for (class, devices) in devices_by_class(object) {
                usage.insert(format!("{class}{DEVICE_CLASS_SUFFIX}"), devices);
            }
        }
        _ => {}
    }
    usage
}

/// Whether a resource of a quota belongs to one StorageClass or DeviceClass.
pub fn is_limit_of_class(resource: &str) -> bool {
    resource.contains(STORAGE_CLASS_INFIX) || resource.ends_with(DEVICE_CLASS_SUFFIX)
}

/// A pod's quota usage, except for the object count.
pub fn pod_usage(pod: &Value) -> Usage {
    let mut usage = Usage::new();
    if !has_ended(pod) {
        add_pod_usage(pod.get("spec").unwrap_or(&NULL), &mut usage);
    }
    usage
}

/// Returns the usage to discount for a pod that is stuck terminating, for example on a lost node. As in Kubernetes, the
/// pod's usage expires one grace period after its deletionTimestamp. Only its object count remains.
pub fn expired_usage(pod_object: &Value, now: WallTime) -> Usage {
    let deleted = Timestamp::parse(pod_object.str_at(&["metadata", "deletionTimestamp"]));
    let grace = pod_object.path(&["metadata", "deletionGracePeriodSeconds"]).and_then(Value::as_i64);
    let end = deleted.into_iter().zip(grace).map(|(at, grace)| at.seconds.saturating_add(grace)).next();
    if end.is_some_and(|end| now.0 > end.saturating_mul(1_000_000)) { pod_usage(pod_object) } else { Usage::new() }
}

/// Whether to check that a pod specifies the resources that its quotas require. True if the pod is new, is resized, or
/// moves to another quota scope.
pub fn must_specify_resources(request: &AdmissionRequest<'_>, object: &Value) -> bool {
    (request.group, request.resource) == ("", "pods")
        && match (request.operation, request.subresource) {
            (Operation::Create, "") | (Operation::Update, "resize") => true,
            (Operation::Update, "") => request.old.is_some_and(|old| has_deadline(old) != has_deadline(object)),
            _ => false,
        }
}

fn has_ended(pod: &Value) -> bool {
    matches!(pod.str_at(&["status", "phase"]), "Succeeded" | "Failed")
}

fn has_deadline(pod: &Value) -> bool {
    pod.path(&["spec", "activeDeadlineSeconds"]).and_then(Value::as_i64).is_some()
}

fn add_pod_usage(spec: &Value, usage: &mut Usage) {
    usage.insert("pods".into(), 1);
    let requests = pod_requests(spec, (0, 0));
    let basic = |of: &Resources| [("cpu", of.milli_cpu), ("memory", of.memory), ("ephemeral-storage", of.storage)];
    for (name, amount) in basic(&requests) {
        usage.insert(name.into(), amount);
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in basic(&pod_limits(spec)) {
        usage.insert(format!("limits.{name}"), amount);
    }
    for (name, amount) in &requests.scalar {
        if name.starts_with("hugepages-") {
            usage.insert(name.to_string(), *amount);
        }
        usage.insert(format!("requests.{name}"), *amount);
    }
}

fn add_service_usage(spec: &Value, usage: &mut Usage) {
    let ports = list(spec, "ports");
    let is_load_balancer = text(spec, "type") == "LoadBalancer";
    let given = || ports.iter().filter(|port| port.get("nodePort").and_then(Value::as_i64).unwrap_or(0) != 0).count();
    let node_ports = match spec.get("allocateLoadBalancerNodePorts").and_then(Value::as_bool) {
        Some(false) if is_load_balancer => given(),
        _ if is_load_balancer || text(spec, "type") == "NodePort" => ports.len(),
        _ => 0,
    };
    usage.insert("services".into(), 1);
    usage.insert("services.loadbalancers".into(), i64::from(is_load_balancer));
    usage.insert("services.nodeports".into(), node_ports as i64);
}

fn add_claim_usage(object: &Value, spec: &Value, usage: &mut Usage) {
    let storage = |place: Option<&Value>| place.map_or(0, |value| quantity_to_i64(value, false));
    let asked = storage(spec.path(&["resources", "requests", "storage"]));
    let size = asked.max(storage(object.path(&["status", "allocatedResources", "storage"])));
    let class = match object.str_at(&["metadata", "annotations", "volume.beta.kubernetes.io/storage-class"]) {
        "" => text(spec, "storageClassName"),
        old => old,
    };
    for (name, amount) in [("persistentvolumeclaims", 1), ("requests.storage", size)] {
        usage.insert(name.into(), amount);
        if !class.is_empty() {
            usage.insert(format!("{class}{STORAGE_CLASS_INFIX}{name}"), amount);
        }
    }
}

/// A claim's device counts by class. Among alternative requests, the largest count is charged.
pub fn devices_by_class(claim: &Value) -> BTreeMap<&str, i64> {
    let mut usage = BTreeMap::<&str, i64>::new();
    let count = |request: &Value| match text(request, "allocationMode") {
        "All" => DEVICES_MAX,
        _ => request.get("count").and_then(Value::as_i64).unwrap_or(0),
    };
    for request in claim.list_at(&["spec", "devices", "requests"]) {
        let mut most = BTreeMap::<&str, i64>::new();
        let exactly = request.get("exactly").into_iter();
        for one in exactly.chain(list(request, "firstAvailable")) {
            let devices = most.entry(text(one, "deviceClassName")).or_default();
            *devices = count(one).max(*devices);
        }
        for (class, devices) in most {
            let sum = usage.entry(class).or_default();
            *sum = sum.saturating_add(devices);
        }
    }
    usage
}

/// Whether a quota applies to an object; one without scopes applies to all.
pub fn quota_applies_to(quota: &Value, request: &AdmissionRequest<'_>, object: &Value) -> bool {
    let spec = quota.get("spec").unwrap_or(&NULL);
    let scopes = list(spec, "scopes").iter().filter_map(Value::as_str);
    let expressions = list(spec.get("scopeSelector").unwrap_or(&NULL), "matchExpressions");
    let is_in = |scope: &str, expression: &Value| match request.resource {
        "pods" => pod_matches_scope(scope, expression, object.get("spec").unwrap_or(&NULL)),
        "persistentvolumeclaims" => scope == "VolumeAttributesClass" && claim_matches_scope(expression, object),
        _ => false,
    };
    scopes.into_iter().all(|scope| is_in(scope, &NULL))
        && expressions.iter().all(|expression| is_in(text(expression, "scopeName"), expression))
}

fn pod_matches_scope(scope: &str, expression: &Value, spec: &Value) -> bool {
    let deadline = spec.get("activeDeadlineSeconds").and_then(Value::as_i64).is_some();
    match scope {
        "Terminating" => deadline,
        "NotTerminating" => !deadline,
        "BestEffort" => class(spec) == "BestEffort",
        "NotBestEffort" => class(spec) != "BestEffort",
        "PriorityClass" => expression_matches_class(expression, text(spec, "priorityClassName")),
        "CrossNamespacePodAffinity" => has_cross_namespace_affinity(spec),
        _ => false,
    }
}

/// Whether a scope expression matches a class name ("" if unset). A missing operator means Exists.
fn expression_matches_class(expression: &Value, name: &str) -> bool {
    let listed = list(expression, "values").iter().any(|value| value.as_str() == Some(name));
    match text(expression, "operator") {
        "In" => !name.is_empty() && listed,
        "NotIn" => name.is_empty() || !listed,
        "DoesNotExist" => name.is_empty(),
        _ => !name.is_empty(),
    }
}

/// The VolumeAttributesClasses that a claim has or asks for.
fn attributes_classes(claim: &Value) -> BTreeSet<&str> {
    let places = [
        &["spec", "volumeAttributesClassName"][..],
        &["status", "currentVolumeAttributesClassName"],
        &["status", "modifyVolumeStatus", "targetVolumeAttributesClassName"],
    ];
    places.map(|place| claim.str_at(place)).into_iter().filter(|name| !name.is_empty()).collect()
}

fn claim_matches_scope(expression: &Value, claim: &Value) -> bool {
    let names = attributes_classes(claim);
    if names.is_empty() {
        expression_matches_class(expression, "")
    } else {
        names.into_iter().any(|name| expression_matches_class(expression, name))
    }
}

/// Whether a pod has affinity terms that refer to other namespaces.
fn has_cross_namespace_affinity(spec: &Value) -> bool {
    let affinity = spec.get("affinity").unwrap_or(&NULL);
    let crosses_namespaces =
        |term: &Value| !list(term, "namespaces").is_empty() || term.get("namespaceSelector").is_some();
    ["podAffinity", "podAntiAffinity"].iter().filter_map(|kind| affinity.get(kind)).any(|terms| {
        list(terms, "requiredDuringSchedulingIgnoredDuringExecution").iter().any(crosses_namespaces)
            || list(terms, "preferredDuringSchedulingIgnoredDuringExecution")
                .iter()
                .any(|term| crosses_namespaces(term.get("podAffinityTerm").unwrap_or(&NULL)))
    })
}

/// For each CPU or memory resource in a quota, lists the containers that do not specify it:
/// `limits.cpu for: a,b; memory for: b`. Containers may omit these values if the pod has pod-level resources.
pub fn describe_missing_resources<'q>(pod: &Value, bounded: impl Iterator<Item = &'q str>) -> String {
    let spec = pod.get("spec").unwrap_or(&NULL);
    if ["requests", "limits"].iter().any(|which| resource_quantities(spec, which).next().is_some()) {
        return String::new();
    }
    let containers = || list(spec, "containers").iter().chain(list(spec, "initContainers"));
    let mut lines = BTreeSet::new();
    for name in bounded {
        let (which, resource) = name.split_once('.').unwrap_or(("requests", name));
        if !matches!(resource, "cpu" | "memory") || !matches!(which, "requests" | "limits") {
            continue;
        }
        let omits = |container: &&Value| is_unset(container.path(&["resources", which, resource]).unwrap_or(&NULL));
        let omitting: BTreeSet<&str> = containers().filter(omits).map(|container| text(container, "name")).collect();
        if !omitting.is_empty() {
            lines.insert(format!("{name} for: {}", omitting.into_iter().collect::<Vec<_>>().join(",")));
        }
    }
    lines.into_iter().collect::<Vec<_>>().join("; ")
}
