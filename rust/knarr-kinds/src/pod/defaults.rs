//! Defaults of a pod that depend on an image's tag or on sums over the containers.

use knarr_pod::resources::{Quantities, resource_quantities};
use knarr_schema::rules::NULL;
use knarr_value::{Map, Str, Value};

use super::CONTAINER_LISTS;
use crate::{list, list_at_mut};

/// Defaults each container's missing requests to its limits.
pub fn default_container_requests(pod: &mut Value) {
    for_each_container(pod, |container| {
        if let Some(resources) = container.get_mut("resources") {
            requests_from_limits(resources);
        }
    });
}

/// Defaults each hostPort to its containerPort if the pod uses the host network.
pub fn default_host_ports(pod: &mut Value) {
    if pod.path(&["spec", "hostNetwork"]).and_then(Value::as_bool) == Some(true) {
        for_each_container(pod, default_host_network_ports);
    }
}

fn for_each_container(pod: &mut Value, mut f: impl FnMut(&mut Value)) {
    for list in ["containers", "initContainers"] {
        let containers = pod.path_mut(&["spec", list]).and_then(Value::as_list_mut);
        containers.into_iter().flatten().for_each(&mut f);
    }
}

/// Defaults the pull policy of a container or image volume: Always for `:latest` or no tag, else IfNotPresent.
pub fn default_image_pull_policy(value: &mut Value) {
    let Some(map) = value.as_map_mut() else { return };
    let (policy, image) = match map.contains_key("reference") || map.contains_key("pullPolicy") {
        true => ("pullPolicy", "reference"),
        false => ("imagePullPolicy", "image"),
    };
    if map.get(policy).is_some_and(|v| !v.is_empty()) {
        return;
    }
    let latest = tag_is_latest(map.get(image).and_then(Value::as_str).unwrap_or(""));
    map.insert(policy, if latest { "Always" } else { "IfNotPresent" });
}

/// Whether an image's tag is `latest`, explicitly or by default. False for a digest without a tag, and for an invalid
/// reference.
fn tag_is_latest(image: &str) -> bool {
    if image.is_empty() || image.bytes().any(|b| b.is_ascii_whitespace()) {
        return false;
    }
    let (name, digest) = match image.split_once('@') {
        Some((name, _)) => (name, true),
        None => (image, false),
    };
    let last = name.rsplit('/').next().unwrap_or("");
    let path = match last.rsplit_once(':') {
        Some((path, "latest")) => path,
        None if !digest => last,
        _ => return false,
    };
    // An empty or uppercase repository name makes the reference invalid.
    !path.is_empty() && !path.bytes().any(|b| b.is_ascii_uppercase())
}

fn requests_from_limits(resources: &mut Value) {
    let Some(limits) = resources.get("limits").and_then(Value::as_map).cloned() else { return };
    let Some(resources) = resources.as_map_mut() else { return };
    if resources.get("requests").is_none_or(Value::is_null) {
        resources.insert("requests", Value::Map(Map::new()));
    }
    let Some(requests) = resources.get_mut("requests").and_then(Value::as_map_mut) else { return };
    let before = requests.len();
    for (key, limit) in limits.iter() {
        if !requests.contains_key(key) {
            requests.insert(Str::from(&key[..]), limit.clone());
        }
    }
    if requests.is_empty() {
        resources.remove("requests");
    } else if requests.len() != before {
        requests.sort_keys();
    }
    // Move `claims` to the end to keep the canonical field order.
    if let Some(claims) = resources.remove("claims") {
        resources.insert("claims", claims);
    }
}

/// Defaults `optional` in each `fileKeyRef` of a PodSpec. Does nothing if the stored spec has a reference without
/// `optional`: an earlier release stored that spec, and it must not change.
pub fn default_env_file_refs(spec: &mut Value, old: Option<&Value>) {
    const OPTIONAL: [&str; 3] = ["valueFrom", "fileKeyRef", "optional"];
    let is_missing = |variable: &Value| variable.path(&OPTIONAL[..2]).is_some() && variable.path(&OPTIONAL).is_none();
    let is_any_missing = |spec: &Value| {
        CONTAINER_LISTS
            .iter()
            .flat_map(|field| list(spec, field))
            .flat_map(|container| list(container, "env"))
            .any(is_missing)
    };
    if !is_any_missing(spec) || old.is_some_and(is_any_missing) {
        return;
    }
    for field in CONTAINER_LISTS {
        let variables = list_at_mut(spec, &[field]).iter_mut().flat_map(|container| list_at_mut(container, &["env"]));
        variables.filter(|variable| is_missing(variable)).for_each(|variable| variable.set_path(&OPTIONAL, false));
    }
}

fn is_pod_level_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Completes the pod-level requests and limits of a new or resized pod, if it sets any. This runs after admission,
/// which may add containers.
pub fn complete_pod_level_resources(pod: &mut Value) {
    let Some(resources) = pod.path(&["spec", "resources"]) else { return };
    if ["requests", "limits"].iter().any(|which| resources.get(which).is_some_and(|amounts| !amounts.is_empty())) {
        set_pod_level_huge_pages(pod, None);
        add_pod_level_requests(pod);
        add_pod_level_limits(pod);
    }
}

/// Adds missing pod-level limits. A resource gets one if the pod requests it at the pod level and every container
/// limits it. The new limit is the sum of the containers' limits, or the pod-level request if that is larger.
fn add_pod_level_limits(pod: &mut Value) {
    let spec = pod.get("spec").unwrap_or(&NULL);
    let mut limits = spec.path(&["resources", "limits"]).and_then(Value::as_map).cloned().unwrap_or_default();
    let Quantities(sums) = Quantities::sum_containers(spec, "limits");
    for (name, request) in resource_quantities(spec, "requests") {
        let Some(sum) = sums.get(name).filter(|_| is_pod_level_resource(name) && !limits.contains_key(name)) else {
            continue;
        };
        let mut containers = CONTAINER_LISTS.iter().flat_map(|field| list(spec, field));
        if containers.all(|container| container.path(&["resources", "limits", name]).is_some()) {
            limits.insert(name, request.max(*sum).canonical());
        }
    }
    if !limits.is_empty() {
        limits.sort_keys();
        pod.set_path(&["spec", "resources", "limits"], Value::Map(limits));
    }
}

/// Defaults the pod-level requests of a pod that has pod-level limits.
pub fn default_pod_level_requests(pod: &mut Value) {
    if pod.path(&["spec", "resources", "limits"]).is_some_and(|limits| !limits.is_empty()) {
        add_pod_level_requests(pod);
    }
}

/// Takes missing pod-level requests from the containers' requests, or else from the pod's limits.
fn add_pod_level_requests(pod: &mut Value) {
    let limits = pod.path(&["spec", "resources", "limits"]).and_then(Value::as_map).cloned().unwrap_or_default();
    let mut requests =
        pod.path(&["spec", "resources", "requests"]).and_then(Value::as_map).cloned().unwrap_or_default();
    for (key, sum) in knarr_pod::qos::sum_of_requests(pod.get("spec").unwrap_or(&NULL)) {
        if matches!(key.as_str(), "cpu" | "memory") && !requests.contains_key(&key) {
            requests.insert(key, Value::from(sum.canonical()));
        }
    }
    for (key, limit) in limits.iter() {
        if is_pod_level_resource(key) && !requests.contains_key(key) {
            requests.insert(Str::from(&key[..]), limit.clone());
        }
    }
    if requests.is_empty() {
        return;
    }
    requests.sort_keys();
    pod.set_path(&["spec", "resources", "requests"], Value::Map(requests));
}

fn default_host_network_ports(container: &mut Value) {
    for port in container.get_mut("ports").and_then(Value::as_list_mut).into_iter().flatten() {
        let number = port.get("containerPort").unwrap_or(&NULL).clone();
        let Some(port) = port.as_map_mut() else { continue };
        if port.get("hostPort").is_none_or(Value::is_zero) && !number.is_zero() {
            port.remove("hostPort");
            let position = port.keys().position(|key| key != "name").unwrap_or(port.len());
            port.insert_at(position, "hostPort", number);
        }
    }
}

/// Copies the containers' huge pages to the pod-level resources of a new pod. This step is separate from
/// defaulting, because defaults also apply to stored pods, whose spec must not change.
pub fn set_pod_level_huge_pages(pod: &mut Value, _old: Option<&Value>) {
    let Some(resources) = pod.path(&["spec", "resources"]).filter(|resources| !resources.is_empty()) else { return };
    let is_given = |name: &str| ["requests", "limits"].iter().any(|which| resources.path(&[which, name]).is_some());
    let mut sums = Quantities::sum_containers(pod.get("spec").unwrap_or(&NULL), "limits").0;
    sums.retain(|name, _| name.starts_with("hugepages-") && !is_given(name));
    for (name, sum) in &sums {
        pod.set_path(&["spec", "resources", "limits", name], sum.canonical());
    }
    if !sums.is_empty() {
        default_pod_level_requests(pod);
    }
}

#[cfg(test)]
mod tests {
    use super::tag_is_latest;

    #[test]
    fn a_missing_tag_means_latest() {
        for image in ["nginx", "nginx:latest", "reg:5000/a/nginx", "reg:5000/a/nginx:latest"] {
            assert!(tag_is_latest(image), "{image}");
        }
        for image in ["nginx:1", "nginx@sha256:00", "", "reg:5000/nginx:v1", "Nginx"] {
            assert!(!tag_is_latest(image), "{image}");
        }
    }
}
