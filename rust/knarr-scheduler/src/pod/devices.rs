//! The devices that a pod requests, by claims and as extended resources.

use knarr_pod::Resources;
use knarr_pod::resources::quantity_to_i64;
use knarr_value::{Map, Str, Value};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodDevices {
    pub claims: Vec<ClaimReference>,
    /// The requests for extended resources, in container order. A device class may provide these resources.
    pub extended: Vec<ExtendedRequest>,
}

/// An entry of `spec.resourceClaims`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReference {
    pub entry: Str,
    /// The claim's name. Empty until the claim has been created from its template.
    pub name: Str,
    /// The name of the claim's template. Empty if the pod refers to a claim directly.
    pub template: Str,
}

/// One container's request for one extended resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ExtendedRequest {
    /// The name of the request in a generated claim.
    pub name: Str,
    pub container: Str,
    pub resource: Str,
    pub count: i64,
    /// Whether this is an init container that exits before the next container starts.
    pub is_init: bool,
}

impl PodDevices {
    /// Reads a pod's device requests. Returns None if the pod has no claims and requests no scalar resources.
    /// `requests` are the pod's total resource requests.
    pub fn from_pod(pod: &Value, spec: &Value, requests: &Resources) -> Option<Self> {
        let entries = spec.list_at(&["resourceClaims"]);
        if entries.is_empty() && requests.scalar.is_empty() {
            return None;
        }
        let statuses = pod.list_at(&["status", "resourceClaimStatuses"]);
        let statuses: crate::HashMap<&str, &str> =
            statuses.iter().map(|status| (status.str_at(&["name"]), status.str_at(&["resourceClaimName"]))).collect();
        let parse = |source: &Value| {
            let entry = source.str_at(&["name"]);
            let template = source.str_at(&["resourceClaimTemplateName"]);
            let name = match statuses.get(entry).copied() {
                _ if template.is_empty() => source.str_at(&["resourceClaimName"]),
                Some("") => return None, // the status says that no claim is needed
                name => name.unwrap_or_default(),
            };
            Some(ClaimReference { entry: entry.into(), name: name.into(), template: template.into() })
        };
        Some(PodDevices { claims: entries.iter().filter_map(parse).collect(), extended: parse_extended(spec) })
    }
}

fn parse_extended(spec: &Value) -> Vec<ExtendedRequest> {
    let init_containers = spec.list_at(&["initContainers"]);
    let mut found = Vec::new();
    for (index, container) in init_containers.iter().chain(spec.list_at(&["containers"])).enumerate() {
        let requests = container.path(&["resources", "requests"]).and_then(Value::as_map).map(Map::sorted_entries);
        for (position, (resource, amount)) in requests.into_iter().flatten().enumerate() {
            let count = quantity_to_i64(amount, false);
            if count > 0 && resource.contains('/') {
                found.push(ExtendedRequest {
                    name: format!("container-{index}-request-{position}").into(),
                    container: container.str_at(&["name"]).into(),
                    resource: resource.clone(),
                    count,
                    is_init: index < init_containers.len() && container.str_at(&["restartPolicy"]) != "Always",
                });
            }
        }
    }
    found
}
