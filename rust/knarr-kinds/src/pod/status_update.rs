//! Rules for status updates of a pod: a terminated container stays terminated unless the restart policy allows a
//! restart, and the QoS class does not change.

use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::{index_by_field, list, text};

pub fn validate_status_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let old = scope.old.unwrap_or(&NULL);
    let path = scope.path.field("status");
    let (now, was) = (scope.get("status"), old.get("status").unwrap_or(&NULL));
    let spec = old.get("spec").unwrap_or(&NULL);
    let node = text(now, "nominatedNodeName");
    if node != text(was, "nominatedNodeName") && !node.is_empty() {
        check_format(formats::validate_dns1123_subdomain, node, &path.field("nominatedNodeName"), errors);
        if !text(spec, "nodeName").is_empty() {
            let detail = "may not be set on pods that are already bound to a node";
            errors.push(FieldError::forbidden(path.child("nominatedNodeName"), detail));
        }
    }
    if now.get("observedGeneration").and_then(Value::as_i64).is_some_and(|n| n < 0) {
        let value = now.get("observedGeneration").cloned().unwrap_or_default();
        errors.push(FieldError::invalid(path.child("observedGeneration"), value, "must be a non-negative integer"));
    }
    if text(now, "qosClass") != text(was, "qosClass") {
        errors.push(FieldError::invalid(path.child("qosClass"), text(now, "qosClass"), "field is immutable"));
    }
    let mut containers = index_by_field(list(spec, "initContainers"), "name");
    containers.extend(index_by_field(list(spec, "containers"), "name"));
    let mut rules = containers.values().flat_map(|container| list(container, "restartPolicyRules"));
    let all_may_restart = rules.any(|rule| text(rule, "action") == "RestartAllContainers");
    for field in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
        let place = path.field(field);
        let current = index_by_field(list(now, field), "name");
        for (index, was) in list(was, field).iter().enumerate() {
            let Some(ended) = was.path(&["state", "terminated"]) else { continue };
            let code = ended.get("exitCode").and_then(Value::as_i64).unwrap_or(0);
            let name = text(was, "name");
            let next = current.get(name);
            let revived = next.is_some_and(|s| s.path(&["state", "terminated"]).is_none());
            let is_allowed =
                || all_may_restart || containers.get(name).is_some_and(|container| may_restart(spec, container, code));
            if revived && (field == "ephemeralContainerStatuses" || !is_allowed()) {
                let detail = "may not be transitioned to non-terminated state";
                errors.push(FieldError::forbidden(place.index(index).child("state"), detail));
            }
        }
    }
    validate_claim_statuses(now, was, spec, &path, errors);
    validate_addresses(now, was, "podIPs", "podIP", &path, errors);
    if let Some(ips) = now.get("podIPs").filter(|_| text(now, "podIP").is_empty()) {
        let detail = "podIP and podIPs must either both be set or both be unset";
        errors.push(FieldError::invalid(path.child("podIPs"), ips.clone(), detail));
    }
    validate_addresses(now, was, "hostIPs", "hostIP", &path, errors);
}

/// Requires each new claim status to match a claim in the spec, because a node is allowed to read every claim that the
/// pod's status lists.
fn validate_claim_statuses(now: &Value, was: &Value, spec: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    const FIELD: &str = "resourceClaimStatuses";
    let (declared, stored) =
        (index_by_field(list(spec, "resourceClaims"), "name"), index_by_field(list(was, FIELD), "name"));
    for (index, status) in list(now, FIELD).iter().enumerate() {
        let name = text(status, "name");
        if !declared.contains_key(name) && stored.get(name) != Some(&status) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            errors.push(FieldError::invalid(path.field(FIELD).index(index).child("name"), name, detail));
        }
    }
}

/// Whether a container restarts after this exit code: by a rule, by its own policy, or else by the pod's policy.
fn may_restart(spec: &Value, container: &Value, code: i64) -> bool {
    let matches = |rule: &Value| {
        let is_listed = rule.list_at(&["exitCodes", "values"]).contains(&Value::Int(code));
        is_listed == (rule.str_at(&["exitCodes", "operator"]) == "In")
    };
    let by_policy = match container.get("restartPolicy").or(spec.get("restartPolicy")).and_then(Value::as_str) {
        Some("Never") => false,
        Some("OnFailure") => code != 0,
        _ => true,
    };
    by_policy || list(container, "restartPolicyRules").iter().any(matches)
}

/// Checks that there is at most one address per family, and that the first equals the field `single`.
fn validate_addresses(
    status: &Value,
    old: &Value,
    list_field: &str,
    single: &str,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let ips: Vec<&str> = list(status, list_field).iter().map(|ip| text(ip, "ip")).collect();
    let place = path.field(list_field);
    if ips.first().is_some_and(|first| *first != text(status, single)) {
        errors.push(FieldError::invalid(place.index(0).child("ip"), ips[0], format!("must be equal to `{single}`")));
    }
    let before = errors.len();
    for (index, ip) in ips.iter().enumerate() {
        if !list(old, list_field).iter().any(|stored| text(stored, "ip") == *ip) {
            check_format(formats::validate_unambiguous_ip, ip, &place.index(index), errors);
        }
    }
    if errors.len() > before {
        return;
    }
    let ipv6_count = ips.iter().filter(|ip| ip.contains(':')).count();
    if ips.len() > 2 || (ips.len() == 2 && ipv6_count != 1) {
        let value = status.get(list_field).cloned().unwrap_or_default();
        errors.push(FieldError::invalid(place.text(), value, "may specify no more than one IP for each IP family"));
    }
}
