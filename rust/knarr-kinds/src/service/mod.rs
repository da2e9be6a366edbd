//! Service: preparation, rules, table cells, and allocation of its addresses and ports.

mod allocation;
mod external_ips;
mod families;
mod prepare;
mod rules;

use knarr_schema::Natives;
use knarr_schema::library::Rule;
use knarr_schema::table::Row;
use knarr_schema::table::cells::{list, none_if_empty, number};
use knarr_value::Value;

use crate::build_behavior;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("serviceAddresses", Rule::Plain(rules::validate_addresses)),
        ("serviceAddressesUpdate", Rule::Plain(rules::validate_update)),
        ("serviceStatus", Rule::Plain(rules::validate_status)),
        ("externalName", Rule::Plain(rules::validate_external_name)),
        ("servicePortTwice", Rule::Plain(rules::validate_unique_ports)),
        ("sourceRanges", Rule::Plain(rules::validate_source_ranges)),
        ("sourceRangeList", Rule::Plain(rules::validate_source_ranges_annotation)),
        ("ipWarnings", Rule::Plain(crate::addresses::warn_about_ip_field)),
        ("serviceWarnings", Rule::Plain(rules::collect_warnings)),
    ],
    steps: &[("serviceType", prepare::drop_old_type_fields), ("serviceClusterIPs", prepare::sync_cluster_ips)],
    cells: &[
        ("service.clusterIP", cluster_ip_cell),
        ("service.externalIP", external_ip_cell),
        ("service.ports", ports_cell),
    ],
    plugins: &[("DenyServiceExternalIPs", crate::build_plugin::<external_ips::DenyExternalIps>)],
    behaviors: &[("service", build_behavior::<allocation::ServiceAllocator>)],
    ..Natives::NONE
};

fn cluster_ip_cell(row: &Row<'_>) -> Value {
    let first = list(row.object, &["spec", "clusterIPs"]).first().and_then(Value::as_str);
    first.unwrap_or("<none>").into()
}

fn external_ip_cell(row: &Row<'_>) -> Value {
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

fn ports_cell(row: &Row<'_>) -> Value {
    let shown = |port: &Value| {
        let (number_, protocol) = (number(port, &["port"]), port.str_at(&["protocol"]));
        match number(port, &["nodePort"]) {
            n if n > 0 => format!("{number_}:{n}/{protocol}"),
            _ => format!("{number_}/{protocol}"),
        }
    };
    none_if_empty(list(row.object, &["spec", "ports"]).iter().map(shown).collect::<Vec<_>>().join(","))
}
