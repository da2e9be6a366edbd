//! Goal: each Node has its own range of pod addresses, from its creation to its deletion. Method: requests to an
//! in-memory store.

use knarr_value::{Value, json, value};

use crate::common::World;

/// A cluster whose pod network has the prefix length `prefix`. Each node gets a /24.
fn world(prefix: u8) -> World {
    let world = World::new();
    let kinds = json::from_slice(include_bytes!("../testdata/kinds.json")).expect("kinds");
    let of_nodes = |kind: &&Value| kind.str_at(&["kind"]) == "Node";
    let mut node = kinds.as_list().expect("a list").iter().find(of_nodes).expect("nodes").clone();
    node.set_path(&["behavior", "settings"], value!({ "podRanges": [(format!("10.244.0.0/{prefix}")), 24] }));
    world.add(&node);
    world
}

/// The Node that a kubelet registers, with the changes in `rest`.
fn node(name: &str, rest: &str) -> String {
    let reported = r#","status":{"nodeInfo":{"containerRuntimeVersion":"containerd://1"}}"#;
    let status = if rest.contains("status") { "" } else { reported };
    format!(r#"{{"metadata":{{"name":"{name}"}}{status}{rest}}}"#)
}

fn range(node: &Value) -> String {
    let one = node.str_at(&["spec", "podCIDR"]);
    let listed = node.path(&["spec", "podCIDRs"]).and_then(Value::as_list).unwrap_or(&[]);
    assert_eq!(listed.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","), one, "{node}");
    one.to_owned()
}

#[test]
fn each_node_has_its_own_until_it_goes() {
    let world = world(22);
    let make = |name: &str| range(&world.ok("POST nodes", &node(name, "")));
    assert_eq!(make("a"), "10.244.0.0/24");
    assert_eq!(make("b"), "10.244.1.0/24");
    // A node can request a range if it is free and fits.
    let asked = |name: &str, cidr: &str| node(name, &format!(r#","spec":{{"podCIDR":"{cidr}"}}"#));
    assert_eq!(range(&world.ok("POST nodes", &asked("c", "10.244.2.0/24"))), "10.244.2.0/24");
    let said = world.fails("POST nodes", &asked("d", "10.244.2.0/24"));
    assert!(said.contains("provided range is already allocated"), "{said}");
    let said = world.fails("POST nodes", &asked("d", "10.244.3.0/25"));
    assert!(said.contains("not of the size that a node is given, /24"), "{said}");
    assert_eq!(range(&world.ok("POST nodes", &asked("elsewhere", "192.168.0.0/24"))), "192.168.0.0/24");
    // A released range is not reused while others are free.
    world.ok("DELETE nodes/a", "");
    assert_eq!(make("d"), "10.244.3.0/24");
    assert_eq!(make("e"), "10.244.0.0/24");
    // An update keeps the node's range.
    world.ok("PATCH nodes/b", r#"{"metadata":{"labels":{"x":"y"}}}"#);
    assert_eq!(range(&world.ok("GET nodes/b", "")), "10.244.1.0/24");
}

#[test]
fn a_node_registers_where_none_is_left_and_is_given_the_next_free_one() {
    let world = world(24);
    assert_eq!(range(&world.ok("POST nodes", &node("a", ""))), "10.244.0.0/24");
    assert_eq!(range(&world.ok("POST nodes", &node("b", ""))), "");
    assert_eq!(range(&world.ok("PATCH nodes/b/status", r#"{"status":{"phase":"Running"}}"#)), "");
    world.ok("DELETE nodes/a", "");
    assert_eq!(range(&world.ok("PATCH nodes/b/status", r#"{"status":{"phase":"Pending"}}"#)), "10.244.0.0/24");
}

#[test]
fn a_node_without_a_pod_network_takes_none() {
    let world = world(24);
    let hollow = r#","status":{"nodeInfo":{"containerRuntimeVersion":"hollow://1"}}"#;
    assert_eq!(range(&world.ok("POST nodes", &node("hollow", hollow))), "");
    // A user-created Node gets no range either, until a host reports the Node's status.
    assert_eq!(range(&world.ok("POST nodes", r#"{"metadata":{"name":"unknown"}}"#)), "");
    assert_eq!(range(&world.ok("POST nodes", &node("a", ""))), "10.244.0.0/24");
}

#[test]
fn added_networks_are_used_once_the_configured_one_is_full() {
    let world = world(24);
    let make = |name: &str| range(&world.ok("POST nodes", &node(name, "")));
    assert_eq!([make("a"), make("b")], ["10.244.0.0/24", ""]);
    // Only the last range is usable. The others are too large, too small for a node, not canonical, or not a CIDR.
    let listed = "10.0.0.0/7,10.1.0.0/25,10.2.0.1/23,10.3.0.0/+23,x,10.245.0.0/23";
    let annotations = format!(r#"{{"knarr.dev/pod-ranges":"{listed}"}}"#);
    world.ok("POST namespaces", &format!(r#"{{"metadata":{{"name":"kube-system","annotations":{annotations}}}}}"#));
    let waiting = range(&world.ok("PATCH nodes/b/status", r#"{"status":{"phase":"Running"}}"#));
    assert_eq!([waiting, make("c"), make("d")], ["10.245.0.0/24", "10.245.1.0/24", ""]);
    let said = world.fails("POST nodes", &node("e", r#","spec":{"podCIDR":"10.245.1.0/24"}"#));
    assert!(said.contains("provided range is already allocated"), "{said}");
    world.ok("DELETE nodes/c", "");
    assert_eq!(make("e"), "10.245.1.0/24");
}
