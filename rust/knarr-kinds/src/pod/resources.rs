//! Validates ResourceRequirements (names, quantities, huge pages and claims) and ResourceLists, such as a node's
//! capacity.

use std::collections::BTreeSet;

use knarr_pod::resources::Quantities;
use knarr_schema::path::Path;
use knarr_schema::rules::{Frame, NULL, Scope};
use knarr_schema::{FieldError, Reason, formats};
use knarr_value::{Quantity, Str, Value};
use serde::Deserialize;

use crate::parse_quantity;

const HUGE_PAGES_PREFIX: &str = "hugepages-";

fn is_native_resource(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether a container's limit for this resource may exceed its request.
pub fn allows_overcommit(name: &str) -> bool {
    is_native_resource(name) && !name.starts_with(HUGE_PAGES_PREFIX)
}

fn is_standard_container_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with(HUGE_PAGES_PREFIX)
}

/// Whether the name is one of a quota's built-in object counts.
fn is_object_count(name: &str) -> bool {
    matches!(
        name,
        "pods"
            | "services"
            | "services.nodeports"
            | "services.loadbalancers"
            | "replicationcontrollers"
            | "resourcequotas"
            | "secrets"
            | "configmaps"
            | "persistentvolumeclaims"
    )
}

/// Whether the name is a built-in quota resource, which needs no domain prefix.
pub fn is_standard_quota_resource(name: &str) -> bool {
    let of_containers = |name: &str| matches!(name, "cpu" | "memory" | "ephemeral-storage");
    let asked = name.strip_prefix("requests.");
    of_containers(name)
        || asked.or(name.strip_prefix("limits.")).is_some_and(of_containers)
        || name == "requests.storage"
        || asked.unwrap_or(name).starts_with(HUGE_PAGES_PREFIX)
        || is_object_count(name)
}

/// Whether the resource is counted in whole units, as object counts and extended resources are.
fn is_integer_resource(name: &str) -> bool {
    is_object_count(name) || is_extended_resource(name)
}

fn is_extended_resource(name: &str) -> bool {
    if is_native_resource(name) || name.starts_with("requests.") {
        return false;
    }
    formats::validate_qualified_name(&format!("requests.{name}")).is_empty()
}

/// Checks that a quantity is not negative, and is an integer for countable resources.
pub fn validate_amount(name: &str, value: &Value, path: String, errors: &mut Vec<FieldError>) {
    let Some(quantity) = parse_quantity(value) else { return };
    if quantity.is_negative() {
        errors.push(FieldError::invalid(path.clone(), quantity.canonical(), "must be greater than or equal to 0"));
    }
    if is_integer_resource(name) && !quantity.is_integer() {
        errors.push(FieldError::invalid(path, quantity.canonical(), "must be an integer"));
    }
}

/// Validates a resource name, and returns whether it is valid.
pub fn validate_resource_name(name: &str, path: &str, errors: &mut Vec<FieldError>) -> bool {
    let before = errors.len();
    for message in formats::validate_qualified_name(name) {
        errors.push(FieldError::invalid(path, name, message));
    }
    if errors.len() > before {
        return false;
    }
    if !name.contains('/') && !is_standard_quota_resource(name) && name != "storage" {
        errors.push(FieldError::invalid(path, name, "must be a standard resource type or fully qualified"));
    }
    errors.len() == before
}

pub fn validate_container_resource_name(name: &str, path: &str, errors: &mut Vec<FieldError>) {
    validate_resource_name(name, path, errors);
    if !name.contains('/') {
        if !is_standard_container_resource(name) {
            errors.push(FieldError::invalid(path, name, "must be a standard resource for containers"));
        }
    } else if !is_native_resource(name) && !is_extended_resource(name) {
        errors.push(FieldError::invalid(path, name, "doesn't follow extended resource name standard"));
    }
}

fn validate_pod_resource_name(name: &str, path: &str, errors: &mut Vec<FieldError>) {
    if validate_resource_name(name, path, errors)
        && !matches!(name, "cpu" | "memory")
        && !name.starts_with(HUGE_PAGES_PREFIX)
    {
        errors.push(FieldError::not_supported(path, name, &["cpu", "hugepages-", "memory"]));
    }
}

/// Validates a standalone ResourceList, such as a node's capacity. As in Kubernetes, error paths include its keys.
pub fn validate_amounts(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for (name, value) in scope.value.entries() {
        validate_amount(name, value, scope.path.child(name), errors);
    }
}

/// Options of the rule for ResourceRequirements.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequirementsOptions {
    /// The requirements belong to the pod rather than a container.
    #[serde(default)]
    pod: bool,
}

fn validate_huge_pages(name: &str, value: &Value, path: String, errors: &mut Vec<FieldError>) {
    let Some(amount) = parse_quantity(value) else { return };
    let size =
        name.strip_prefix(HUGE_PAGES_PREFIX).and_then(|size| Quantity::parse(size).ok()).filter(Quantity::is_integer);
    let (size, total) = (size.map_or(0, |size| size.as_bytes_ceil()), amount.as_bytes_ceil());
    if size <= 0 || total % size != 0 {
        let text = amount.canonical();
        errors.push(FieldError::invalid(path, &text, format!("{text} is not positive integer multiple of {name}")));
    }
}

pub fn validate_requirements(of: &RequirementsOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let check_name = if of.pod { validate_pod_resource_name } else { validate_container_resource_name };
    let (limits, requests) = (scope.get("limits"), scope.get("requests"));
    let (limit_path, request_path) = (scope.path.field("limits"), scope.path.field("requests"));
    let (mut has_cpu_or_memory, mut huge_pages) = (false, false);
    let mut one = |name: &str, value: &Value, list: &Path<'_>, errors: &mut Vec<FieldError>| {
        // Common names are accepted without building an error path.
        let is_valid = matches!(name, "cpu" | "memory") && parse_quantity(value).is_some_and(|q| !q.is_negative());
        has_cpu_or_memory |= matches!(name, "cpu" | "memory");
        if is_valid {
            return;
        }
        let path = list.key(name).text();
        check_name(name, &path, errors);
        validate_amount(name, value, path.clone(), errors);
        if name.starts_with(HUGE_PAGES_PREFIX) {
            huge_pages = true;
            validate_huge_pages(name, value, path, errors);
        }
    };
    for (name, value) in limits.entries() {
        one(name, value, &limit_path, errors);
    }
    for (name, value) in requests.entries() {
        one(name, value, &request_path, errors);
        let Some(request) = parse_quantity(value) else { continue };
        match limits.get(name).and_then(parse_quantity) {
            Some(limit) => {
                let words = match (allows_overcommit(name), request.cmp(&limit)) {
                    (false, order) if order.is_ne() => "must be equal to",
                    (true, order) if order.is_gt() => "must be less than or equal to",
                    _ => continue,
                };
                let detail = format!("{words} {name} limit of {}", limit.canonical());
                errors.push(FieldError::invalid(request_path.text(), request.canonical(), detail));
            }
            None if !allows_overcommit(name) => {
                let detail = "Limit must be set for non overcommitable resources";
                errors.push(FieldError::required(limit_path.text(), detail));
            }
            None => {}
        }
    }
    if huge_pages && !has_cpu_or_memory {
        errors.push(FieldError::forbidden(scope.path.text(), "HugePages require cpu or memory"));
    }
    validate_claims(if of.pod { Some(scope.frame) } else { scope.frame.parent }, scope, errors);
}

/// Validates resources, such as a pod's overhead, by the rules for containers.
pub fn validate_as_container_resources(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_requirements(&RequirementsOptions { pod: false }, scope, errors);
}

/// Checks that a container's claims are unique and declared in the pod's `resourceClaims`.
fn validate_claims(spec: Option<&Frame<'_>>, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.get("claims").items();
    if list.is_empty() {
        return;
    }
    let all = spec.map_or(&NULL, |spec| spec.value).get("resourceClaims").and_then(Value::as_list).unwrap_or(&[]);
    // List at most 32 names, because every error repeats them.
    let shown: BTreeSet<&str> =
        all.iter().take(32).map(|claim| crate::text(claim, "name")).filter(|name| !name.is_empty()).collect();
    let mut with_request = BTreeSet::new();
    let path = scope.path.field("claims");
    let mut seen: BTreeSet<String> = BTreeSet::new();
    for (index, claim) in list.iter().enumerate() {
        let place = path.index(index).text();
        let text = |field: &str| claim.get(field).and_then(Value::as_str).unwrap_or("");
        let (name, request) = (text("name"), text("request"));
        if name.is_empty() {
            errors.push(FieldError::required(place.clone(), ""));
            continue;
        }
        for why in formats::validate_dns1123_label(request).into_iter().filter(|_| !request.is_empty()) {
            errors.push(FieldError::invalid(path.index(index).child("request"), request, why));
        }
        let key = if request.is_empty() { name.to_string() } else { format!("{name}/{request}") };
        let overlaps = request.is_empty() && with_request.contains(name);
        if seen.contains(name) || overlaps {
            errors.push(FieldError::duplicate(place.clone(), name));
        } else if !seen.insert(key.clone()) {
            errors.push(FieldError::duplicate(place.clone(), key));
        } else if !request.is_empty() {
            with_request.insert(name);
        }
        if spec
            .and_then(|spec| spec.find_by_name(&["resourceClaims"], name))
            .is_none_or(|claim| claim.get("name").is_none())
        {
            let mut detail = String::from("must be one of the names in pod.spec.resourceClaims");
            match shown.is_empty() {
                true => detail.push_str(" which is empty"),
                false => detail.push_str(&format!(": {}", shown.iter().copied().collect::<Vec<_>>().join(", "))),
            }
            if all.len() > 32 {
                detail.push_str(", ...");
            }
            let value = Some(Value::Str(Str::from(name)));
            errors.push(FieldError { path: place, reason: Reason::NotFound, value, detail });
        }
    }
}

/// Checks a pod's `overhead`, which is validated like the limits of a container.
pub fn validate_overhead(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let limits = knarr_value::value!({"limits": (scope.value.clone())});
    validate_as_container_resources(&Scope { value: &limits, old: None, ..*scope }, errors);
}

/// Checks that the containers fit within the pod-level resources. Use this rule only in a rule group whose root is the
/// PodSpec.
pub fn validate_containers_fit_pod(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let spec = scope.frame.value;
    let of_pod = |which: &str, name: &str| scope.get(which).get(name).and_then(parse_quantity);
    for which in ["requests", "limits"] {
        // The containers' limits may add up to more than the pod's, except for huge pages.
        let Quantities(sums) = Quantities::sum_containers(spec, which);
        let sums = sums.into_iter().filter(|(name, _)| which == "requests" || name.starts_with(HUGE_PAGES_PREFIX));
        for (name, sum) in sums {
            let Some(total) = of_pod(which, &name).filter(|total| sum > *total) else { continue };
            let detail = format!("must be greater than or equal to aggregate container {which} of {}", sum.canonical());
            errors.push(FieldError::invalid(scope.path.field(which).key(&name).text(), total.canonical(), detail));
        }
    }
    let containers = scope.path.field("containers");
    for (index, container) in crate::list(spec, "containers").iter().enumerate() {
        for (name, limit) in knarr_pod::resources::resource_quantities(container, "limits") {
            let Some(total) = of_pod("limits", name).filter(|total| limit > *total) else { continue };
            let detail = format!("must be less than or equal to pod limits of {}", total.canonical());
            let path = containers.index(index).key(name).child("limits");
            errors.push(FieldError::invalid(path, limit.canonical(), detail));
        }
    }
}
