//! Finds the container, node and address of a pod.

use std::hash::{BuildHasher, RandomState};

use knarr_machinery::{Machinery, Resource, Status};
use knarr_value::Value;

/// The kubelet's port, if the node does not state it.
const KUBELET_PORT: i64 = 10_250;
/// Types of node addresses in the order in which they are tried: those that work without DNS first.
const ADDRESS_TYPES: [&str; 3] = ["InternalIP", "ExternalIP", "Hostname"];
/// The annotation with the addresses that the node itself uses. It takes precedence over `status.addresses`, where a
/// cloud controller may list the address of another network interface.
const PROVIDED_ADDRESSES: &str = "alpha.kubernetes.io/provided-node-ip";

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

/// A ready address behind a port of a Service.
pub struct Endpoint<'v> {
    pub host: &'v str,
    port: u16,
    /// The reference to the pod that has this address.
    pub target: Option<&'v Value>,
}

/// Picks an endpoint of the Service behind a webhook or an aggregated API. Any address is allowed, because
/// administrators configure these Services.
pub fn service_endpoint(machinery: &Machinery, namespace: &str, name: &str, port: u16) -> Result<Address, String> {
    let service = machinery.read("", "services", namespace, name);
    let service = service.ok_or_else(|| format!("service {name:?} not found"))?;
    if service.str_at(&["spec", "type"]) == "ExternalName" {
        return Ok(Address { host: service.str_at(&["spec", "externalName"]).to_owned(), port });
    }
    pick_endpoint(machinery, namespace, name, &port.to_string(), |_| true).map_err(|status| status.message)
}

/// Picks an allowed endpoint of a Service at random. `port` is a name or a number. The Endpoints object is tried
/// first, because finding the EndpointSlices means reading all slices of the namespace. Errors: 503 if neither has an
/// allowed endpoint.
pub fn pick_endpoint(
    machinery: &Machinery,
    namespace: &str,
    name: &str,
    port: &str,
    is_allowed: impl Fn(&Endpoint<'_>) -> bool,
) -> Result<Address, Status> {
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
    let pick = |found: Vec<Endpoint<'_>>| {
        let (before, after) = found.split_at(RandomState::new().hash_one(name) as usize % found.len().max(1));
        let chosen = after.iter().chain(before).find(|endpoint| is_allowed(endpoint))?;
        Some(Address { host: chosen.host.to_owned(), port: chosen.port })
    };
    let endpoints = machinery.read("", "endpoints", namespace, name).unwrap_or_default();
    let subsets = endpoints.list_at(&["subsets"]).iter();
    if let Some(address) = pick(subsets.flat_map(|subset| subset_endpoints(subset, &port_name)).collect()) {
        return Ok(address);
    }
    let mut slices = machinery.read_all("discovery.k8s.io", "endpointslices", namespace)?;
    slices.retain(|slice| slice.str_at(&["metadata", "labels", "kubernetes.io/service-name"]) == name);
    // Prefer IPv4, which every master can reach.
    let (ipv6, others): (Vec<_>, Vec<_>) =
        slices.iter().flat_map(|slice| slice_endpoints(slice, &port_name)).partition(|one| one.host.contains(':'));
    pick(others)
        .or_else(|| pick(ipv6))
        .ok_or_else(|| Status::unavailable(format!("no endpoints available for service {name:?}")))
}

/// Looks up a port number by name. `owner` is an EndpointSlice, or a subset in an Endpoints object.
fn port_number(owner: &Value, name: &str) -> Option<u16> {
    let port = owner.list_at(&["ports"]).iter().find(|port| port.str_at(&["name"]) == name)?;
    port.get("port")?.as_i64()?.try_into().ok()
}

fn subset_endpoints<'v>(subset: &'v Value, port_name: &str) -> impl Iterator<Item = Endpoint<'v>> {
    let port = port_number(subset, port_name);
    let ready = subset.list_at(&["addresses"]).iter();
    ready.filter_map(move |one| Some(Endpoint { host: one.str_at(&["ip"]), port: port?, target: one.get("targetRef") }))
}

fn slice_endpoints<'v>(slice: &'v Value, port_name: &str) -> impl Iterator<Item = Endpoint<'v>> {
    let port = port_number(slice, port_name);
    let is_ready = |one: &&Value| one.path(&["conditions", "ready"]).and_then(Value::as_bool) != Some(false);
    slice.list_at(&["endpoints"]).iter().filter(is_ready).filter_map(move |one| {
        let host = one.list_at(&["addresses"]).first()?.as_str()?;
        Some(Endpoint { host, port: port?, target: one.get("targetRef") })
    })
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
    // Reject a hollow node only if it states no port. A real agent can use the hollow runtime too, but has a server and
    // states its port.
    let is_hollow = node.str_at(&["status", "nodeInfo", "containerRuntimeVersion"]).starts_with("hollow:");
    if is_hollow && stated_port(&node).is_none() {
        let lacks = "it runs no containers, so it has no logs, exec, attach, port-forward or proxy";
        return Err(Status::bad_request(format!("{name} is a hollow node: {lacks}")));
    }
    address_of(&node).ok_or_else(|| {
        Status::other(500, "", format!("no preferred addresses found; known addresses: [] (node {name})"))
    })
}

fn stated_port(node: &Value) -> Option<i64> {
    node.path(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"])?.as_i64().filter(|port| *port > 0)
}

fn address_of(node: &Value) -> Option<Address> {
    let mut provided = node.str_at(&["metadata", "annotations", PROVIDED_ADDRESSES]).split(',');
    let known = node.list_at(&["status", "addresses"]);
    let of = |kind: &str| known.iter().find(|address| address.str_at(&["type"]) == kind);
    let listed = || Some(ADDRESS_TYPES.iter().find_map(|kind| of(kind))?.str_at(&["address"]));
    let host = provided.next().filter(|address| !address.is_empty()).or_else(listed)?;
    let port = stated_port(node).unwrap_or(KUBELET_PORT);
    Some(Address { host: host.to_owned(), port: u16::try_from(port).ok()? })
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

    #[test]
    fn the_address_that_a_node_gave_its_cloud_comes_first() {
        let node = value(
            r#"{"metadata":{"annotations":{"alpha.kubernetes.io/provided-node-ip":"10.1.0.7,fd00::7"}},
                "status":{"addresses":[{"type":"InternalIP","address":"10.0.0.7"}]}}"#,
        );
        assert_eq!(address_of(&node).expect("an address").to_string(), "10.1.0.7:10250");
    }
}
