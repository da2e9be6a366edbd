//! The kinds of resource.k8s.io: claims for devices, device classes, and the slices in which drivers list their
//! devices.

use std::collections::BTreeSet;

use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::rules::scope::Frame;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, check_format, formats, metadata};
use knarr_value::{Value, json};
use serde::Deserialize;

use crate::{format_as_go_struct, list, list_at_mut, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("deviceRequestRef", Rule::Plain(validate_request_reference)),
        ("deviceAttributeName", Rule::With(|given| rule_with_args(given, validate_attribute_name))),
        ("deviceParameters", Rule::Plain(validate_parameters)),
        ("deviceAttributes", Rule::Plain(validate_attributes)),
        ("devicePool", Rule::Plain(validate_pool_name)),
        ("sliceNodes", Rule::Plain(validate_slice_node_selection)),
        ("allocatedDevices", Rule::Plain(validate_allocated_devices)),
    ],
    steps: &[("disabledDeviceFields", drop_disabled_fields)],
    cells: &[("resourceclaim.state", state_cell)],
    ..Natives::NONE
};

/// Maximum size of a driver's raw parameters, as JSON, in bytes.
const PARAMETERS_MAX: usize = 10 * 1024;
const ID_MAX: usize = 32;
const VALUE_MAX: usize = 64;

/// Drops the device fields whose feature gates are off in Kubernetes 1.34.
fn drop_disabled_fields(object: &mut Value, _: Option<&Value>) {
    for device in list_at_mut(object, &["spec", "devices"]) {
        remove_fields(device, &["taints", "consumesCounters", "nodeName", "nodeSelector", "allNodes"]);
        remove_fields(
            device,
            &["allowMultipleAllocations", "bindingConditions", "bindingFailureConditions", "bindsToNode"],
        );
        if let Some(Value::Map(capacities)) = device.get_mut("capacity") {
            capacities.values_mut().for_each(|capacity| remove_fields(capacity, &["requestPolicy"]));
        }
    }
    for requests in [&["spec", "devices", "requests"][..], &["spec", "spec", "devices", "requests"]] {
        for request in list_at_mut(object, requests) {
            request.remove_path(&["exactly", "capacity"]);
            list_at_mut(request, &["firstAvailable"]).iter_mut().for_each(|one| remove_fields(one, &["capacity"]));
        }
    }
    for result in list_at_mut(object, &["status", "allocation", "devices", "results"]) {
        remove_fields(result, &["shareID", "consumedCapacity", "bindingConditions", "bindingFailureConditions"]);
    }
    list_at_mut(object, &["status", "devices"]).iter_mut().for_each(|device| remove_fields(device, &["shareID"]));
    object.remove_path(&["status", "allocation", "allocationTimestamp"]);
    for field in ["extendedResourceName", "sharedCounters", "perDeviceNodeSelection"] {
        object.remove_path(&["spec", field]);
    }
}

fn remove_fields(value: &mut Value, fields: &[&str]) {
    if let Some(map) = value.as_map_mut() {
        map.retain(|name, _| !fields.contains(&name));
    }
}

/// Finds a request by name in the claim that is being validated.
fn find_request<'v>(scope: &Scope<'v>, name: &str) -> Option<&'v Value> {
    const REQUEST_PATHS: [&[&str]; 2] = [&["requests"], &["spec", "devices", "requests"]];
    let with_requests = |frame: &'v Frame<'v>| {
        let (place, found) = REQUEST_PATHS.into_iter().find_map(|place| Some((place, frame.value.path(place)?)))?;
        // Skip constraints and configurations, whose `requests` are only lists of names.
        found.as_list()?.first().is_none_or(|one| one.as_map().is_some()).then_some((frame, place))
    };
    let (frame, place) = std::iter::successors(Some(scope.frame), |frame| frame.parent).find_map(with_requests)?;
    frame.find_by_name(place, name)
}

/// Checks that a name refers to a request or subrequest of the claim: `gpu`, `gpu/large`.
fn validate_request_reference(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.value.as_str().unwrap_or(""), scope.path.text());
    let detail =
        "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
    let parts: Vec<&str> = name.split('/').collect();
    if parts.len() > 2 {
        return errors.push(FieldError::invalid(path, name, detail));
    }
    for part in &parts {
        check_format(formats::validate_dns1123_label, part, scope.path, errors);
    }
    let known = find_request(scope, parts[0]).is_some_and(|request| {
        let has = |part| list(request, "firstAvailable").iter().any(|one| text(one, "name") == part);
        parts.get(1).is_none_or(|part| has(*part))
    });
    if !known {
        errors.push(FieldError::invalid(path, name, detail));
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AttributeNameOptions {
    /// The name requires a domain.
    #[serde(default)]
    full: bool,
}

/// Validates the name of a device attribute or capacity: `model`, `gpu.example.com/model`.
fn validate_attribute_name(given: &AttributeNameOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.value.as_str().unwrap_or(""), || scope.path.text());
    if name.is_empty() {
        return errors.push(FieldError::required(path(), "name required"));
    }
    let id = match name.split_once('/') {
        None => {
            if given.full {
                errors.push(FieldError::invalid(path(), name, "must include a domain"));
            }
            name
        }
        Some((domain, id)) => {
            if domain.is_empty() {
                errors.push(FieldError::required(path(), "the domain must not be empty"));
            } else {
                let domain = Value::from(domain);
                crate::storage::validate_driver_name(&Scope { value: &domain, ..*scope }, errors);
            }
            if id.is_empty() {
                return errors.push(FieldError::required(path(), "the name must not be empty"));
            }
            id
        }
    };
    if id.len() > ID_MAX {
        errors.push(FieldError::too_long(path(), ID_MAX));
    }
    check_format(formats::validate_c_identifier, id, scope.path, errors);
}

/// Checks that a pool name consists of DNS subdomains separated by slashes.
fn validate_pool_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.value.as_str().unwrap_or(""), || scope.path.text());
    if name.is_empty() {
        return errors.push(FieldError::required(path(), ""));
    }
    if name.len() > 253 {
        errors.push(FieldError::too_long(path(), 253));
    }
    for part in name.split('/') {
        check_format(formats::validate_dns1123_subdomain, part, scope.path, errors);
    }
}

/// Checks that a driver's opaque parameters are a JSON object of limited size.
fn validate_parameters(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = || scope.path.text();
    match scope.value {
        Value::Null => errors.push(FieldError::required(path(), "")),
        Value::Map(_) if json::to_vec(scope.value).len() > PARAMETERS_MAX => {
            errors.push(FieldError::too_long(path(), PARAMETERS_MAX));
        }
        Value::Map(_) => {}
        _ => errors.push(FieldError::invalid(path(), "<value omitted>", "must be a valid JSON object")),
    }
}

/// Checks the attributes of a device: each has exactly one value.
fn validate_attributes(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for (name, attribute) in scope.value.entries() {
        let path = scope.path.key(name);
        let set = ["bool", "int", "string", "version"].into_iter().filter(|kind| attribute.get(kind).is_some());
        match set.count() {
            0 => errors.push(FieldError::required(path.text(), "exactly one value must be specified")),
            1 => {}
            _ => {
                let fields = [
                    ("IntValue", "int"),
                    ("BoolValue", "bool"),
                    ("StringValue", "string"),
                    ("VersionValue", "version"),
                ];
                let shown = format_as_go_struct(attribute, &fields.map(|(go, json)| (go, json, Value::Null)));
                errors.push(FieldError::invalid(path.text(), shown, "exactly one value must be specified"));
            }
        }
        if let Some(version) = attribute.get("version").and_then(Value::as_str).filter(|version| !is_semver(version)) {
            let detail = "must be a string compatible with semver.org spec 2.0.0";
            errors.push(FieldError::invalid(path.child("version"), version, detail));
        }
        for kind in ["string", "version"].into_iter().filter(|kind| text(attribute, kind).len() > VALUE_MAX) {
            errors.push(FieldError::too_long(path.child(kind), VALUE_MAX));
        }
    }
}

/// Whether the text is a version as semver.org defines it, such as `1.2.3-rc.1+build.5`.
fn is_semver(version: &str) -> bool {
    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    let number = |part: &str| !part.is_empty() && digits(part) && (part == "0" || !part.starts_with('0'));
    let (rest, build) = version.split_once('+').map_or((version, None), |(rest, build)| (rest, Some(build)));
    let (core, pre) = rest.split_once('-').map_or((rest, None), |(core, pre)| (core, Some(pre)));
    core.split('.').count() == 3
        && core.split('.').all(number)
        && pre.is_none_or(|pre| pre.split('.').all(|part| word(part) && (!digits(part) || number(part))))
        && build.is_none_or(|build| build.split('.').all(word))
}

/// Checks the spec of a slice: exactly one field selects the nodes that have its devices.
fn validate_slice_node_selection(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut set = Vec::new();
    match scope.get("nodeName").as_str() {
        None => {}
        Some("") => {
            let detail = "must be either unset or set to a non-empty string";
            errors.push(FieldError::invalid(scope.path.child("nodeName"), "", detail));
        }
        Some(_) => set.push("`nodeName`"),
    }
    if !scope.get("nodeSelector").is_null() {
        set.push("`nodeSelector`");
        let path = scope.path.field("nodeSelector");
        let terms = list(scope.get("nodeSelector"), "nodeSelectorTerms");
        if terms.len() != 1 {
            let fields = [("MatchExpressions", "matchExpressions"), ("MatchFields", "matchFields")];
            let fields = fields.map(|(shown, name)| (shown, name, Value::Null));
            let terms = Value::List(terms.iter().map(|term| format_as_go_struct(term, &fields)).collect());
            let detail = "must have exactly one node selector term";
            errors.push(FieldError::invalid(path.child("nodeSelectorTerms"), terms, detail));
        }
    }
    match scope.get("allNodes").as_bool() {
        None => {}
        Some(true) => set.push("`allNodes`"),
        Some(false) => {
            let detail = "must be either unset or set to true";
            errors.push(FieldError::invalid(scope.path.child("allNodes"), false, detail));
        }
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match set.len() {
        0 => errors.push(FieldError::required(scope.path.text(), detail)),
        1 => {}
        _ => {
            let shown = format!("{{{}}}", set.join(", "));
            let detail = format!("{detail}, but multiple fields are set");
            errors.push(FieldError::invalid(scope.path.text(), shown, detail));
        }
    }
}

/// Checks the status of a claim: a driver may report only devices that are allocated to the claim.
fn validate_allocated_devices(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let key = |device: &Value| ["driver", "pool", "device"].map(|field| text(device, field).to_owned());
    let results = scope.value.list_at(&["allocation", "devices", "results"]);
    let allocated: BTreeSet<_> = results.iter().map(key).collect();
    let path = scope.path.field("devices");
    let devices = list(scope.value, "devices");
    let mut seen = BTreeSet::new();
    for (index, device) in devices.iter().enumerate() {
        if !allocated.contains(&key(device)) {
            let shown = key(device).join("/");
            let detail = "must be an allocated device in the claim";
            errors.push(FieldError::invalid(path.index(index).text(), shown, detail));
        }
        if !seen.insert(key(device)) {
            errors.push(FieldError::duplicate(path.index(index).child("deviceID"), key(device).join("/")));
        }
    }
}

fn state_cell(row: &Row<'_>) -> Value {
    let status = row.object.get("status").unwrap_or(&NULL);
    let gone = metadata::is_deleting(row.object);
    let allocated = status.get("allocation").is_some_and(|allocation| !allocation.is_null());
    let states = [
        ("deleted", gone),
        ("pending", !gone && !allocated),
        ("allocated", allocated),
        ("reserved", allocated && !list(status, "reservedFor").is_empty()),
    ];
    states.into_iter().filter(|(_, holds)| *holds).map(|(state, _)| state).collect::<Vec<_>>().join(",").into()
}

#[cfg(test)]
mod tests {
    use super::is_semver;

    #[test]
    fn versions_are_semantic() {
        assert!(["1.2.3", "0.0.0", "1.0.0-rc.1+build.05", "1.0.0-0a"].into_iter().all(is_semver));
        assert!(!["1.2", "01.2.3", "1.2.3-01", "1.2.3-", "1.2.3+", "v1.2.3", ""].into_iter().any(is_semver));
    }
}
