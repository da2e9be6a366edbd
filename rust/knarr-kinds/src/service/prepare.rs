//! Prepares a Service for validation: syncs `clusterIP` and `clusterIPs`, keeps allocated values, and removes the
//! values that the Service's new type does not use.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::prepare::set_or_remove;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, is_unset};
use knarr_value::Value;

use super::allocation::{may_have_node_ports, needs_health_check, needs_node_ports, node_port, ports};
use crate::text;

fn has_cluster_ip(service: &Value) -> bool {
    service.str_at(&["spec", "type"]) != "ExternalName"
}

fn is_load_balancer(service: &Value) -> bool {
    service.str_at(&["spec", "type"]) == "LoadBalancer"
}

fn is_externally_accessible(service: &Value) -> bool {
    may_have_node_ports(service) || (has_cluster_ip(service) && !is_unset(spec_field(service, "externalIPs")))
}

fn spec_field<'v>(service: &'v Value, name: &str) -> &'v Value {
    service.path(&["spec", name]).unwrap_or(&NULL)
}

/// Sets a field of the spec, or removes it if the value is null.
fn set_spec_field(service: &mut Value, name: &str, value: Value) {
    set_or_remove(service, &["spec".into(), name.into()], value);
}

fn node_ports(service: &Value) -> BTreeSet<i64> {
    ports(service).iter().map(node_port).filter(|number| *number != 0).collect()
}

fn ports_mut(service: &mut Value) -> impl Iterator<Item = &mut Value> {
    service.path_mut(&["spec", "ports"]).and_then(Value::as_list_mut).into_iter().flatten()
}

/// When a Service's type changes, removes the fields that only the old type uses, unless the client changed them.
pub fn drop_old_type_fields(service: &mut Value, old: Option<&Value>) {
    let Some(old) = old else { return };
    // A group of fields, and a test for whether a Service's type uses them.
    type TypeDependentFields = (&'static [&'static str], fn(&Value) -> bool);
    const DEPENDENT: [TypeDependentFields; 7] = [
        (&["clusterIP", "clusterIPs"], has_cluster_ip),
        (&["ipFamilies"], has_cluster_ip),
        (&["ipFamilyPolicy"], has_cluster_ip),
        (&["allocateLoadBalancerNodePorts"], is_load_balancer),
        (&["loadBalancerClass"], is_load_balancer),
        (&["healthCheckNodePort"], needs_health_check),
        (&["externalTrafficPolicy"], is_externally_accessible),
    ];
    for (names, has) in DEPENDENT {
        if has(old)
            && !has(service)
            && names.iter().all(|name| semantic_eq(spec_field(service, name), spec_field(old, name)))
        {
            names.iter().for_each(|name| set_spec_field(service, name, Value::Null));
        }
    }
    if may_have_node_ports(old) && !may_have_node_ports(service) && node_ports(service).is_subset(&node_ports(old)) {
        ports_mut(service).for_each(|port| drop(port.remove_path(&["nodePort"])));
    }
    if !is_load_balancer(service) {
        service.remove_path(&["status", "loadBalancer", "ingress"]);
    }
}

/// Derives `clusterIPs` from `clusterIP`. On an update, first restores the allocated values that the client omitted.
pub fn sync_cluster_ips(service: &mut Value, old: Option<&Value>) {
    if let Some(old) = old {
        restore_allocated_values(service, old);
    }
    let old = old.unwrap_or(&NULL);
    let address = spec_field(service, "clusterIP").clone();
    if address == *spec_field(old, "clusterIP") {
        if is_unset(spec_field(service, "clusterIPs")) {
            set_spec_field(service, "clusterIPs", spec_field(old, "clusterIPs").clone());
        }
    } else if semantic_eq(spec_field(service, "clusterIPs"), spec_field(old, "clusterIPs")) {
        set_spec_field(service, "clusterIPs", if address.is_null() { address } else { Value::List(vec![address]) });
    }
}

fn restore_allocated_values(service: &mut Value, old: &Value) {
    let keep = |service: &mut Value, name: &str| {
        if is_unset(spec_field(service, name)) {
            set_spec_field(service, name, spec_field(old, name).clone());
        }
    };
    if has_cluster_ip(old) && has_cluster_ip(service) {
        ["clusterIP", "clusterIPs"].into_iter().for_each(|name| keep(service, name));
    }
    if needs_node_ports(old) && needs_node_ports(service) {
        // A port is identified by its name, so it keeps its node port when its number changes.
        let stored: BTreeMap<&str, i64> = ports(old).iter().map(|port| (text(port, "name"), node_port(port))).collect();
        let given = node_ports(service);
        for port in ports_mut(service).filter(|port| node_port(port) == 0) {
            let number = stored.get(text(port, "name")).copied();
            if let Some(number) = number.filter(|number| *number != 0 && !given.contains(number)) {
                port.set_path(&["nodePort"], number);
            }
        }
    }
    if needs_health_check(old) && needs_health_check(service) {
        keep(service, "healthCheckNodePort");
    }
}
