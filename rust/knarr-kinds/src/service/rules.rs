//! Rules for the addresses of a Service: clusterIP and clusterIPs agree, the IP families differ, and assigned addresses
//! do not change.

use std::collections::BTreeSet;

use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope, is_unset};
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::text;

pub fn string_list<'v>(value: &'v Value, field: &str) -> Vec<&'v str> {
    let list = value.get(field).and_then(Value::as_list).unwrap_or(&[]);
    list.iter().map(|v| v.as_str().unwrap_or("")).collect()
}

fn is_headless(ips: &[&str]) -> bool {
    ips == ["None"]
}

/// Validates the addresses and IP families in `spec`.
pub fn validate_addresses(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    check_addresses(scope.value, scope.old.unwrap_or(&NULL), scope.path, errors);
}

pub fn check_addresses(spec: &Value, old: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if text(spec, "type") == "ExternalName" {
        return;
    }
    let (ips, families) = (string_list(spec, "clusterIPs"), string_list(spec, "ipFamilies"));
    let shown = spec.get("clusterIPs").cloned().unwrap_or_default();
    let list = path.field("clusterIPs");
    let single = text(spec, "clusterIP");
    match (single.is_empty(), ips.first()) {
        (false, None) => errors.push(FieldError::required(list.text(), "")),
        (false, Some(first)) if *first != single => {
            errors.push(FieldError::invalid(list.text(), shown.clone(), "first value must match `clusterIP`"));
        }
        (true, Some(_)) => {
            let detail = "must be empty when `clusterIP` is not specified";
            errors.push(FieldError::invalid(list.text(), shown.clone(), detail));
        }
        _ => {}
    }
    let family_path = path.field("ipFamilies");
    let mut seen_families = BTreeSet::new();
    for (index, family) in families.iter().enumerate() {
        let item_path = family_path.index(index).text();
        if !matches!(*family, "IPv4" | "IPv6") {
            errors.push(FieldError::not_supported(item_path.clone(), *family, &["IPv4", "IPv6"]));
        }
        if !seen_families.insert(family) {
            errors.push(FieldError::duplicate(item_path, *family));
        }
    }
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    if let Some(policy) = spec.get("ipFamilyPolicy").and_then(Value::as_str)
        && !policies.contains(&policy)
    {
        errors.push(FieldError::not_supported(path.child("ipFamilyPolicy"), policy, &policies));
    }
    let known = string_list(old, "clusterIPs");
    let mut bad = false;
    for (index, ip) in ips.iter().enumerate() {
        if index == 0 && *ip == "None" {
            if ips.len() > 1 {
                bad = true;
                errors.push(FieldError::invalid(list.text(), shown.clone(), "'None' must be the first and only value"));
            }
            continue;
        }
        if !known.contains(ip) && !crate::addresses::is_unambiguous_ip(ip) {
            bad = true;
            check_format(formats::validate_unambiguous_ip, ip, &list.index(index), errors);
        }
    }
    if ips.len() > 2 {
        errors.push(FieldError::invalid(list.text(), shown.clone(), "may only hold up to 2 values"));
    }
    if bad {
        return;
    }
    let ipv6_count = ips.iter().filter(|ip| ip.contains(':')).count();
    if ips.len() > 1 && !(ips.len() == 2 && ipv6_count == 1) {
        let detail = "may specify no more than one IP for each IP family";
        errors.push(FieldError::invalid(list.text(), shown, detail));
    }
    if is_headless(&ips) {
        return;
    }
    for (index, (ip, family)) in ips.iter().zip(&families).enumerate() {
        if *family == (if ip.contains(':') { "IPv4" } else { "IPv6" }) {
            let detail = format!("expected an {family} value as indicated by `ipFamilies[{index}]`");
            errors.push(FieldError::invalid(list.index(index).text(), *ip, detail));
        }
    }
}

/// Validates an update of `spec`. Only the secondary address and IP family may be added or removed.
pub fn validate_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (new, old) = (scope.value, scope.old.unwrap_or(&NULL));
    if text(new, "type") == "ExternalName" || text(old, "type") == "ExternalName" {
        return;
    }
    let (new_ips, old_ips) = (string_list(new, "clusterIPs"), string_list(old, "clusterIPs"));
    let was_headless = is_headless(&old_ips);
    if !(was_headless && is_headless(&new_ips)) {
        check_unchanged(scope, "clusterIPs", "clusterIP", errors);
    }
    if was_headless == is_headless(&new_ips) && !was_headless {
        check_unchanged(scope, "ipFamilies", "ipFamily", errors);
    }
    let class = |spec: &Value| spec.get("loadBalancerClass").cloned().unwrap_or_default();
    let balanced = text(new, "type") == "LoadBalancer" && text(old, "type") == "LoadBalancer";
    if balanced && class(new) != class(old) {
        let path = scope.path.child("loadBalancerClass");
        errors.push(FieldError::invalid(path, class(new), "may not change once set"));
    }
    let checked = |spec: &Value| text(spec, "externalTrafficPolicy") == "Local";
    if balanced && checked(new) && checked(old) && new.get("healthCheckNodePort") != old.get("healthCheckNodePort") {
        errors.push(FieldError::forbidden(scope.path.child("healthCheckNodePort"), "field is immutable"));
    }
}

/// Validates the load balancer addresses in a Service's status, like Kubernetes' ValidateLoadBalancerStatus.
pub fn validate_status(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let points = scope.value.path(&["status", "loadBalancer", "ingress"]).and_then(Value::as_list).unwrap_or(&[]);
    let status = scope.path.field("status");
    let balancer = status.field("loadBalancer");
    let path = balancer.field("ingress");
    if !points.is_empty() && scope.value.str_at(&["spec", "type"]) != "LoadBalancer" {
        errors.push(FieldError::forbidden(path.text(), "may only be used when `spec.type` is 'LoadBalancer'"));
        return;
    }
    for (index, point) in points.iter().enumerate() {
        let item_path = path.index(index);
        let (ip, mode, host) = (text(point, "ip"), text(point, "ipMode"), text(point, "hostname"));
        if !ip.is_empty() {
            check_format(formats::validate_unambiguous_ip, ip, &item_path.field("ip"), errors);
        }
        let has_mode = point.get("ipMode").is_some();
        if has_mode && ip.is_empty() {
            errors.push(FieldError::forbidden(item_path.child("ipMode"), "may not be specified when `ip` is not set"));
        } else if has_mode && !matches!(mode, "Proxy" | "VIP") {
            errors.push(FieldError::not_supported(item_path.child("ipMode"), mode, &["Proxy", "VIP"]));
        }
        if host.is_empty() {
            continue;
        }
        for message in formats::validate_dns1123_subdomain(host) {
            errors.push(FieldError::invalid(item_path.child("hostname"), host, message));
        }
        if formats::parse_ip_sloppy(host).is_some() {
            let detail = "must be a DNS name, not an IP address";
            errors.push(FieldError::invalid(item_path.child("hostname"), host, detail));
        }
    }
}

fn check_unchanged(scope: &Scope<'_>, field: &str, singular: &str, errors: &mut Vec<FieldError>) {
    let (new, old) = (string_list(scope.value, field), string_list(scope.old.unwrap_or(&NULL), field));
    let path = scope.path.field(field);
    let shown = scope.value.get(field).cloned().unwrap_or(Value::List(Vec::new()));
    let mut fail = |index: usize, detail: String| {
        errors.push(FieldError::invalid(path.index(index).text(), shown.clone(), detail));
    };
    if new.len() == old.len() {
        for index in (0..old.len()).filter(|i| old[*i] != new[*i]) {
            // As in Kubernetes, always report an ipFamilies error at index 0.
            fail(if field == "ipFamilies" { 0 } else { index }, "may not change once set".into());
        }
        return;
    }
    if new.is_empty() {
        fail(0, format!("primary {singular} can not be unset"));
    } else if old.first().is_some_and(|first| *first != new[0]) {
        fail(0, "may not change once set".into());
    }
    if new.len() == 1 && old.len() > 1 && text(scope.value, "ipFamilyPolicy") != "SingleStack" {
        let value = scope.value.get("ipFamilyPolicy").cloned().unwrap_or_default();
        let detail = format!("must be set to 'SingleStack' when releasing the secondary {singular}");
        errors.push(FieldError::invalid(scope.path.child("ipFamilyPolicy"), value, detail));
    }
}

/// Checks that `externalName` is a DNS name, with an optional trailing dot.
pub fn validate_external_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    let name = name.trim_suffix('.');
    for message in formats::validate_dns1123_subdomain(name) {
        errors.push(FieldError::invalid(scope.path.text(), name, message));
    }
}

/// Rejects ports with the same protocol and number. The error prints Go's internal struct with only these fields set.
pub fn validate_unique_ports(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let ports = scope.value.as_list().unwrap_or(&[]);
    let key =
        |port: &Value| (text(port, "protocol").to_string(), port.get("port").and_then(Value::as_i64).unwrap_or(0));
    let mut seen = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        if seen.insert(key(port)) {
            continue;
        }
        let (protocol, number) = key(port);
        let mut shown = knarr_value::Map::new();
        shown.insert("Name", "");
        shown.insert("Protocol", protocol);
        shown.insert("AppProtocol", Value::Null);
        shown.insert("Port", number);
        shown.insert("TargetPort", 0i64);
        shown.insert("NodePort", 0i64);
        errors.push(FieldError::duplicate(scope.path.index(index).text(), Value::Map(shown)));
    }
}

/// Validates `loadBalancerSourceRanges`, ignoring spaces around each range. As in Kubernetes, errors capitalize the
/// field's name.
pub fn validate_source_ranges(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = scope.path.field("LoadBalancerSourceRanges");
    for (index, range) in string_list(scope.value, "loadBalancerSourceRanges").iter().enumerate() {
        check_format(formats::validate_unambiguous_cidr, range.trim(), &path.index(index), errors);
    }
}

/// Validates the comma-separated ranges in the legacy annotation for `loadBalancerSourceRanges`.
pub fn validate_source_ranges_annotation(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let ranges = scope.value.as_str().unwrap_or("").trim();
    for range in ranges.split(',').map(str::trim).filter(|_| !ranges.is_empty()) {
        check_format(formats::validate_unambiguous_cidr, range, scope.path, errors);
    }
}

/// Warns about deprecated or ignored settings of a Service. Source: kubernetes `pkg/api/service/warnings.go`.
pub fn collect_warnings(scope: &Scope<'_>, lines: &mut Vec<FieldError>) {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let spec = scope.get("spec");
    let external = spec.get("externalIPs").is_some_and(|list| !is_unset(list));
    let mut warn = |message: String| lines.push(FieldError::invalid("<nil>", Value::Null, message));
    if scope.value.path(&["metadata", "annotations", HINTS]).is_some() {
        warn(format!("annotation {HINTS} is deprecated, please use service.kubernetes.io/topology-mode instead"));
    }
    let headless = text(spec, "type") == "ClusterIP" && text(spec, "clusterIP") == "None";
    if headless {
        for (is_set, field) in [
            (!text(spec, "loadBalancerIP").is_empty(), "loadBalancerIP"),
            (external, "externalIPs"),
            (text(spec, "sessionAffinity") != "None", "SessionAffinity"),
        ] {
            if is_set {
                warn(format!("spec.{field} is ignored for headless services"));
            }
        }
    }
    let named = text(spec, "type") == "ExternalName";
    if external && !headless && !named {
        warn("spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned());
    }
    if named && external {
        warn("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    }
    if !named && !text(spec, "externalName").is_empty() {
        warn("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }
    if text(spec, "trafficDistribution") == "PreferClose" {
        warn("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"".to_owned());
    }
}
