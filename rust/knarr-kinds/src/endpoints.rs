//! Endpoints and EndpointSlice: validation of their addresses, and table cells.

use std::net::IpAddr;

use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::table::Row;
use knarr_schema::table::cells::{join_truncated, number};
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::Value;

use crate::addresses::parse_unambiguous_ip;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("endpointAddress", Rule::Plain(validate_endpoint_ip)),
        ("sliceEndpoints", Rule::Plain(validate_slice_addresses)),
    ],
    cells: &[
        ("endpoints.endpoints", endpoints_cell),
        ("endpointslice.ports", slice_ports_cell),
        ("endpointslice.endpoints", slice_endpoints_cell),
    ],
    ..Natives::NONE
};

/// Checks that an endpoint's IP address is valid and not unspecified, loopback or link-local.
fn validate_endpoint_ip(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let text = scope.value.as_str().unwrap_or("");
    let path = scope.path.text();
    match parse_unambiguous_ip(text) {
        Some(ip) => reject_special_ip(ip, text, &path, errors),
        None => check_format(formats::validate_unambiguous_ip, text, scope.path, errors),
    }
}

fn reject_special_ip(ip: IpAddr, text: &str, path: &str, errors: &mut Vec<FieldError>) {
    let mut fail = |what: &str| errors.push(FieldError::invalid(path, text, what));
    if ip.is_unspecified() {
        fail(&format!("may not be unspecified ({text})"));
    }
    if ip.is_loopback() {
        fail("may not be in the loopback range (127.0.0.0/8, ::1/128)");
    }
    let (link_local, link_multicast) = match ip {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => ((v6.segments()[0] & 0xffc0) == 0xfe80, (v6.segments()[0] & 0xff0f) == 0xff02),
    };
    if link_local {
        fail("may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    }
    if link_multicast {
        fail("may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)");
    }
}

/// Checks an EndpointSlice: all addresses must have the slice's address type.
fn validate_slice_addresses(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let kind = scope.text("addressType");
    let list = scope.path.field("endpoints");
    for (index, one) in scope.get("endpoints").items().iter().enumerate() {
        let place = list.index(index);
        let path = place.field("addresses");
        let addresses = one.get("addresses").and_then(Value::as_list).unwrap_or(&[]);
        if addresses.is_empty() {
            errors.push(FieldError::required(path.text(), ""));
        } else if addresses.len() > 100 {
            errors.push(FieldError::too_many(path.text(), addresses.len(), 100));
        }
        for (index, address) in addresses.iter().enumerate() {
            let text = address.as_str().unwrap_or("");
            let place = path.index(index).text();
            match kind {
                "FQDN" => validate_fqdn(text, &place, errors),
                "IPv4" | "IPv6" => {
                    let Some(ip) = parse_unambiguous_ip(text) else {
                        check_format(formats::validate_unambiguous_ip, text, &path.index(index), errors);
                        continue;
                    };
                    if ip.is_ipv4() != (kind == "IPv4") {
                        errors.push(FieldError::invalid(path.text(), text, format!("must be an {kind} address")));
                    }
                    reject_special_ip(ip, text, &place, errors);
                }
                _ => {}
            }
        }
    }
}

fn validate_fqdn(text: &str, path: &str, errors: &mut Vec<FieldError>) {
    if text.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let name = text.trim_suffix('.');
    let messages = formats::validate_dns1123_subdomain(name);
    if !messages.is_empty() {
        errors.push(FieldError::invalid(path, text, messages.join(",")));
    } else if name.split('.').count() < 2 {
        let detail = "should be a domain with at least two segments separated by dots";
        errors.push(FieldError::invalid(path, text, detail));
    }
}

fn endpoints_cell(row: &Row<'_>) -> Value {
    let subsets = row.object.list_at(&["subsets"]);
    if subsets.is_empty() {
        return "<none>".into();
    }
    let mut all = Vec::new();
    for subset in subsets {
        let addresses = || subset.list_at(&["addresses"]).iter().map(|a| a.str_at(&["ip"]));
        let ports = subset.list_at(&["ports"]);
        if ports.is_empty() {
            all.extend(addresses().map(str::to_owned));
        }
        for port in ports {
            let port = number(port, &["port"]);
            all.extend(
                addresses().map(|ip| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }),
            );
        }
    }
    let count = all.len();
    // Subsets without ready addresses are not shown.
    if count == 0 { "".into() } else { join_truncated(all, count) }
}

fn slice_ports_cell(row: &Row<'_>) -> Value {
    let ports = row.object.list_at(&["ports"]);
    let shown = ports
        .iter()
        .map(|p| match (p.get("port").and_then(Value::as_i64), p.get("name").and_then(Value::as_str)) {
            (Some(port), _) => port.to_string(),
            (None, Some(name)) => name.to_owned(),
            (None, None) => "*".into(),
        })
        .collect();
    // Kubernetes shows <unset> for a slice without ports.
    if ports.is_empty() { "<unset>".into() } else { join_truncated(shown, ports.len()) }
}

fn slice_endpoints_cell(row: &Row<'_>) -> Value {
    let all: Vec<String> = row
        .object
        .list_at(&["endpoints"])
        .iter()
        .flat_map(|e| e.list_at(&["addresses"]))
        .filter_map(|a| a.as_str().map(str::to_owned))
        .collect();
    let count = all.len();
    if count == 0 { "<unset>".into() } else { join_truncated(all, count) }
}
