//! Goal: one namespace leaves room for others in the store, its history, and the ranges of Services. Method: a tenant
//! writes to an in-memory store until it is refused.

use knarr_value::{Value, json, value};

use crate::common::{World, run};

fn world() -> World {
    let world = World::new();
    world.ok("POST namespaces", r#"{"metadata":{"name":"other"}}"#);
    world
}

/// Returns the number of accepted requests, and the message of the first refusal.
fn until_refused(world: &World, tries: usize, line: &str, body: impl Fn(usize) -> String) -> (usize, String) {
    let refusal = |number| {
        let (code, status) = world.call(line, &body(number));
        (code >= 400).then(|| (number, format!("{code} {}", status.str_at(&["message"]))))
    };
    (0..tries).find_map(refusal).expect("a refusal")
}

#[test]
fn marking_all_objects_of_a_namespace_for_deletion_does_not_fill_the_store() {
    let world = world();
    world.machinery.set_quota(200_000);
    let small = |number| format!(r#"{{"metadata":{{"name":"m{number}"}}}}"#);
    let (_, refusal) = until_refused(&world, 1000, "POST configmaps", small);
    assert!(refusal.contains("the store is full for the namespace default"), "{refusal}");
    world.ok("DELETE configmaps?propagationPolicy=Foreground", "");
    world.ok("POST other:configmaps", &small(0));
    world.ok("PATCH configmaps/m0", r#"{"metadata":{"labels":{"cleanup":"started"}}}"#);
}

#[test]
fn a_namespace_that_floods_the_history_is_slowed_down_alone() {
    let world = world();
    world.machinery.set_quota(64 << 20);
    let large = |number| format!(r#"{{"metadata":{{"name":"m"}},"data":{{"a":"{number}{}"}}}}"#, "x".repeat(500_000));
    world.ok("POST configmaps", &large(99));
    let (_, refusal) = until_refused(&world, 30, "PUT configmaps/m", large);
    assert!(refusal.starts_with("429 the namespace default writes more than"), "{refusal}");
    world.ok("POST other:configmaps", &large(0));
    world.ok("POST leases.coordination.k8s.io", r#"{"metadata":{"name":"leader"}}"#);
    run(world.machinery.tick());
    world.ok("PUT configmaps/m", &large(0));
}

#[test]
fn others_still_write_after_one_namespace_has_overfilled_the_history_by_deleting() {
    let world = world();
    world.machinery.set_quota(64 << 20);
    let sized =
        |number, bytes| format!(r#"{{"metadata":{{"name":"m{number}"}},"data":{{"a":"{}"}}}}"#, "x".repeat(bytes));
    for number in 0..54 {
        world.ok("POST configmaps", &sized(number, 1_000_000));
    }
    world.ok("DELETE configmaps?propagationPolicy=Foreground", "");
    let (count, refusal) = until_refused(&world, 10, "POST other:configmaps", |number| sized(number, 50_000));
    assert_eq!((count, refusal.as_str()), (5, "429 the store is compacting its history; try again"));
    run(world.machinery.tick());
    world.ok("POST other:configmaps", &sized(count, 50_000));
}

fn world_with_ranges(ranges: Value) -> World {
    let world = world();
    let kinds = json::from_slice(include_bytes!("../testdata/kinds.json")).expect("kinds");
    let is_service = |kind: &&Value| kind.str_at(&["kind"]) == "Service";
    let mut services = kinds.as_list().expect("a list").iter().find(is_service).expect("services").clone();
    services.set_path(&["behavior", "settings"], ranges);
    world.add(&services);
    world
}

#[test]
fn only_kube_system_gets_the_dns_address() {
    let world = world_with_ranges(value!({ "serviceCidr": "10.96.0.0/28" }));
    let dns = r#"{"metadata":{"name":"dns"},"spec":{"clusterIP":"10.96.0.10","ports":[{"port":53}]}}"#;
    assert!(world.fails("POST services", dns).contains("reserved for a DNS Service"));
    let service = |number| format!(r#"{{"metadata":{{"name":"s{number}"}},"spec":{{"ports":[{{"port":80}}]}}}}"#);
    assert_eq!(until_refused(&world, 16, "POST services", service).0, 13);
    world.ok("POST namespaces", r#"{"metadata":{"name":"kube-system"}}"#);
    world.ok("POST kube-system:services", dns);
}

#[test]
fn a_namespace_does_not_get_the_last_addresses_or_node_ports() {
    for (kind, share) in [("ClusterIP", 254 * 16 / 17), ("NodePort", 100 * 16 / 17)] {
        let world = world_with_ranges(value!({ "serviceCidr": "10.96.0.0/24", "nodePorts": [30000, 30099] }));
        let spec = format!(r#""spec":{{"type":"{kind}","ports":[{{"port":80}}]}}"#);
        let service = |number| format!(r#"{{"metadata":{{"name":"s{number}"}},{spec}}}"#);

        let (count, refusal) = until_refused(&world, 300, "POST services", service);
        assert!(refusal.contains("range is full for the namespace default"), "{refusal}");
        assert_eq!(count, share);
        world.ok("POST other:services", &service(0));
        world.ok("PATCH services/s0", r#"{"metadata":{"labels":{"a":"b"}}}"#);
    }
}

#[test]
fn a_node_port_does_not_displace_the_port_of_a_load_balancer() {
    let world = world();
    world.ok("POST services", r#"{"metadata":{"name":"a"},"spec":{"type":"LoadBalancer","ports":[{"port":32400}]}}"#);
    let rival = r#"{"metadata":{"name":"b"},"spec":{"type":"NodePort","ports":[{"port":80,"nodePort":32400}]}}"#;
    assert!(world.fails("POST other:services", rival).contains("already allocated"));
}

#[test]
fn a_master_that_lags_behind_does_not_exceed_a_share_of_node_ports() {
    let (first, second, _) = World::two();
    let service = |start: usize, count: usize| {
        let port = |port| format!(r#"{{"name":"p{port}","port":{port},"nodePort":{port}}}"#);
        let ports = (start..start + count).map(port).collect::<Vec<_>>().join(",");
        format!(r#"{{"metadata":{{"name":"s{start}"}},"spec":{{"type":"NodePort","ports":[{ports}]}}}}"#)
    };
    second.ok("POST services", &service(30000, 900));
    first.ok("POST services", &service(30900, 900));
    let refusal = second.fails("POST services", &service(31800, 900));
    assert!(refusal.contains("range is full for the namespace default"), "{refusal}");
    second.ok("POST services", &service(31800, 800));
}
