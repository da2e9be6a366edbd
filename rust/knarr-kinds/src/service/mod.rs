//! Service: preparation, rules, table cells, and allocation of its addresses and ports.

mod allocation;
mod external_ips;
mod prepare;
mod rules;

use knarr_schema::Natives;
use knarr_schema::library::Rule;
use knarr_schema::table::Row;
use knarr_schema::table::cells::{list, none_if_empty, number};
use knarr_value::Value;

use crate::build_behavior;

pub use allocation::ip_key;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("serviceAddresses", Rule::Plain(rules::addresses)),
        ("serviceAddressesUpdate", Rule::Plain(rules::update)),
        ("serviceStatus", Rule::Plain(rules::status)),
        ("externalName", Rule::Plain(rules::external_name)),
        ("servicePortTwice", Rule::Plain(rules::port_twice)),
        ("sourceRanges", Rule::Plain(rules::source_ranges)),
        ("sourceRangeList", Rule::Plain(rules::source_range_list)),
        ("ipWarnings", Rule::Plain(crate::addresses::warn_about_ip_field)),
        ("serviceWarnings", Rule::Plain(rules::warnings)),
    ],
    steps: &[("serviceType", prepare::changed_type), ("serviceClusterIPs", prepare::cluster_ips)],
    cells: &[
        ("service.clusterIP", service_cluster_ip),
        ("service.externalIP", service_external_ip),
        ("service.ports", service_ports),
    ],
    plugins: &[("DenyServiceExternalIPs", crate::build_plugin::<external_ips::Deny>)],
    behaviors: &[("service", build_behavior::<allocation::Services>)],
    ..Natives::NONE
};

fn service_cluster_ip(row: &Row<'_>) -> Value {
    let first = list(row.object, &["spec", "clusterIPs"]).first().and_then(Value::as_str);
    first.unwrap_or("<none>").into()
}

fn service_external_ip(row: &Row<'_>) -> Value {
    let given: Vec<&str> = list(row.object, &["spec", "externalIPs"]).iter().filter_map(Value::as_str).collect();
    match row.object.str_at(&["spec", "type"]) {
        "ClusterIP" | "NodePort" => none_if_empty(given.join(",")),
        "LoadBalancer" => {
            let mut all: Vec<&str> = list(row.object, &["status", "loadBalancer", "ingress"])
                .iter()
                .map(|i| if i.str_at(&["ip"]).is_empty() { i.str_at(&["hostname"]) } else { i.str_at(&["ip"]) })
                .filter(|s| !s.is_empty())
                .collect();
            all.sort_unstable();
            all.dedup();
            all.extend(given);
            if all.is_empty() { "<pending>".into() } else { all.join(",").into() }
        }
        "ExternalName" => row.object.str_at(&["spec", "externalName"]).into(),
        _ => "<unknown>".into(),
    }
}

fn service_ports(row: &Row<'_>) -> Value {
    let shown = |port: &Value| {
        let (number_, protocol) = (number(port, &["port"]), port.str_at(&["protocol"]));
        match number(port, &["nodePort"]) {
            n if n > 0 => format!("{number_}:{n}/{protocol}"),
            _ => format!("{number_}/{protocol}"),
        }
    };
    none_if_empty(list(row.object, &["spec", "ports"]).iter().map(shown).collect::<Vec<_>>().join(","))
}
