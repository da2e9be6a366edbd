//! Finds the container, node and address of a pod.

use std::sync::atomic::{AtomicUsize, Ordering};

use knarr_machinery::{Machinery, Resource, Status};
use knarr_value::Value;

/// The kubelet's port, if the node does not state it.
const KUBELET_PORT: i64 = 10_250;
/// Types of node addresses in the order in which they are tried: those that work without DNS first.
const ADDRESS_TYPES: [&str; 3] = ["InternalIP", "ExternalIP", "Hostname"];

/// The host and port of a kubelet, pod or other backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (host, port) = (&self.host, self.port);
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Rotates through the pods of a Service.
pub fn next_round_robin() -> usize {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    TURN.fetch_add(1, Ordering::Relaxed)
}

/// Picks an endpoint of a webhook's or aggregated API's Service. Any address is allowed: administrators set these.
pub fn service_endpoint(machinery: &Machinery, namespace: &str, name: &str, port: u16) -> Result<Address, String> {
    let service = machinery.read("", "services", namespace, name);
    let service = service.ok_or_else(|| format!("service {name:?} not found"))?;
    if service.str_at(&["spec", "type"]) == "ExternalName" {
        return Ok(Address { host: service.str_at(&["spec", "externalName"]).to_owned(), port });
    }
    if machinery.read("", "endpoints", namespace, name).is_none() {
        let found = slice_addresses(machinery, &service, port);
        let chosen = found.get(next_round_robin() % found.len().max(1)).cloned();
        return chosen.ok_or_else(|| format!("no endpoints available for service {name:?}"));
    }
    let port = port.to_string();
    let found = ready_addresses(machinery, namespace, name, (name, &port));
    let found = found.map_err(|status| status.message)?;
    let (address, port) = &found[next_round_robin() % found.len()];
    Ok(Address { host: address.str_at(&["ip"]).to_owned(), port: *port })
}

/// The ready addresses of a Service whose owner writes EndpointSlices instead of Endpoints.
fn slice_addresses(machinery: &Machinery, service: &Value, port: u16) -> Vec<Address> {
    fn list<'v>(value: &'v Value, path: &[&str]) -> &'v [Value] {
        value.path(path).and_then(Value::as_list).unwrap_or_default()
    }
    let number = |port: &Value| u16::try_from(port.get("port")?.as_i64()?).ok();
    let Some(port) = list(service, &["spec", "ports"]).iter().find(|known| number(known) == Some(port)) else {
        return Vec::new();
    };
    let (namespace, name) = (service.str_at(&["metadata", "namespace"]), service.str_at(&["metadata", "name"]));
    let slices = machinery.read_all("discovery.k8s.io", "endpointslices", namespace).unwrap_or_default();
    let mut found = Vec::new();
    for slice in
        slices.iter().filter(|slice| slice.str_at(&["metadata", "labels", "kubernetes.io/service-name"]) == name)
    {
        let target = list(slice, &["ports"]).iter().find(|known| known.str_at(&["name"]) == port.str_at(&["name"]));
        let Some(port) = target.and_then(number) else { continue };
        let is_ready =
            |endpoint: &&Value| endpoint.path(&["conditions", "ready"]).and_then(Value::as_bool) != Some(false);
        let hosts = list(slice, &["endpoints"]).iter().filter(is_ready);
        let hosts = hosts.filter_map(|endpoint| list(endpoint, &["addresses"]).first()?.as_str());
        found.extend(hosts.map(|host| Address { host: host.to_owned(), port }));
    }
    found
}

/// Returns the ready addresses behind a port of a Service. Errors: 503 if there is none.
pub fn ready_addresses(
    machinery: &Machinery,
    namespace: &str,
    asked: &str,
    (name, port): (&str, &str),
) -> Result<Vec<(Value, u16)>, Status> {
    let port_name = match port.parse::<i64>() {
        Err(_) => port.to_owned(),
        Ok(number) => {
            let service = read_core_object(machinery, "services", namespace, name)?;
            let ports = service.path(&["spec", "ports"]).and_then(Value::as_list).unwrap_or_default();
            let found = ports.iter().find(|port| port.path(&["port"]).and_then(Value::as_i64) == Some(number));
            let missing = || Status::unavailable(format!("no service port {number} found for service {:?}", name));
            found.ok_or_else(missing)?.str_at(&["name"]).to_owned()
        }
    };
    let endpoints = read_core_object(machinery, "endpoints", namespace, name)?;
    let mut found = Vec::new();
    for subset in endpoints.path(&["subsets"]).and_then(Value::as_list).unwrap_or_default() {
        let list = |field| subset.path(&[field]).and_then(Value::as_list).unwrap_or_default();
        let port = list("ports").iter().find(|port| port.str_at(&["name"]) == port_name);
        let port = port.and_then(|port| port.path(&["port"])?.as_i64()?.try_into().ok());
        found.extend(
            port.into_iter().flat_map(|port: u16| list("addresses").iter().map(move |one| (one.clone(), port))),
        );
    }
    if found.is_empty() {
        return Err(Status::unavailable(format!("no endpoints available for service {asked:?}")));
    }
    Ok(found)
}

/// Reads an object of the core group. Errors: 404.
pub fn read_core_object(machinery: &Machinery, plural: &str, namespace: &str, name: &str) -> Result<Value, Status> {
    machinery.read("", plural, namespace, name).ok_or_else(|| Status::not_found(Resource { group: "", plural }, name))
}

/// The names of all containers: init, ordinary, ephemeral.
fn container_names(pod: &Value) -> Vec<&str> {
    let kinds = ["initContainers", "containers", "ephemeralContainers"];
    let lists = kinds.iter().filter_map(|kind| pod.path(&["spec", kind]).and_then(Value::as_list));
    lists.flatten().map(|container| container.str_at(&["name"])).collect()
}

/// The requested container, or the only one. Errors: 400 with Kubernetes' message.
pub fn select_container(pod: &Value, wanted: &str) -> Result<String, Status> {
    let name = pod.str_at(&["metadata", "name"]);
    let all = container_names(pod);
    if !wanted.is_empty() {
        return if all.contains(&wanted) {
            Ok(wanted.to_owned())
        } else {
            Err(Status::bad_request(format!("container {wanted} is not valid for pod {name}")))
        };
    }
    match pod.path(&["spec", "containers"]).and_then(Value::as_list) {
        Some([only]) => Ok(only.str_at(&["name"]).to_owned()),
        _ => Err(Status::bad_request(format!(
            "a container name must be specified for pod {name}, choose one of: [{}]",
            all.join(" ")
        ))),
    }
}

/// The address of the pod's kubelet; None if the pod has no node yet. Errors: the node is gone or has no address.
pub fn pod_kubelet_address(machinery: &Machinery, pod: &Value) -> Result<Option<Address>, Status> {
    match pod.str_at(&["spec", "nodeName"]) {
        "" => Ok(None),
        node => kubelet_address(machinery, node).map(Some),
    }
}

/// The address of a node's kubelet.
pub fn kubelet_address(machinery: &Machinery, name: &str) -> Result<Address, Status> {
    let node = read_core_object(machinery, "nodes", "", name)?;
    address_of(&node).ok_or_else(|| {
        Status::other(500, "", format!("no preferred addresses found; known addresses: [] (node {name})"))
    })
}

fn address_of(node: &Value) -> Option<Address> {
    let known = node.path(&["status", "addresses"]).and_then(Value::as_list)?;
    let of = |kind: &str| known.iter().find(|address| address.str_at(&["type"]) == kind);
    let found = ADDRESS_TYPES.iter().find_map(|kind| of(kind))?;
    let port = node.path(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"]).and_then(Value::as_i64);
    let port = port.filter(|port| *port > 0).unwrap_or(KUBELET_PORT);
    Some(Address { host: found.str_at(&["address"]).to_owned(), port: u16::try_from(port).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Value {
        knarr_value::json::parse(text.as_bytes()).expect("JSON").value
    }

    #[test]
    fn a_container_is_named_or_the_only_one() {
        let one =
            value(r#"{"metadata":{"name":"p"},"spec":{"initContainers":[{"name":"i"}],"containers":[{"name":"c"}]}}"#);
        assert_eq!(select_container(&one, "").expect("the only one"), "c");
        assert_eq!(select_container(&one, "i").expect("an init container"), "i");
        assert_eq!(select_container(&one, "x").expect_err("unknown").message, "container x is not valid for pod p");
        let two = value(r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"a"},{"name":"b"}]}}"#);
        let message = select_container(&two, "").expect_err("which?").message;
        assert_eq!(message, "a container name must be specified for pod p, choose one of: [a b]");
    }

    #[test]
    fn a_nodes_internal_address_and_port_are_used() {
        let node = value(
            r#"{"status":{"addresses":[{"type":"Hostname","address":"n"},{"type":"InternalIP","address":"10.0.0.7"}],
                "daemonEndpoints":{"kubeletEndpoint":{"Port":10260}}}}"#,
        );
        assert_eq!(address_of(&node).expect("an address").to_string(), "10.0.0.7:10260");
        let bare = value(r#"{"status":{"addresses":[{"type":"InternalIP","address":"fd00::7"}]}}"#);
        assert_eq!(address_of(&bare).expect("an address").to_string(), "[fd00::7]:10250");
        assert_eq!(address_of(&value("{}")), None);
    }
}
