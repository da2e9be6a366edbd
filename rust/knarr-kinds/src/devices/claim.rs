//! The requests, configuration and status of a ResourceClaim.

use std::collections::BTreeSet;

use knarr_schema::rules::scope::Frame;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, check_format, formats, metadata};
use knarr_value::{Value, json, value};

use crate::{list, text};

/// Maximum size of a driver's raw parameters, as JSON, in bytes.
const PARAMETERS_MAX: usize = 10 * 1024;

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
pub fn validate_request_reference(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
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

/// Checks that a driver's opaque parameters are a JSON object of limited size.
pub fn validate_parameters(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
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

fn device_id(device: &Value) -> [String; 4] {
    ["driver", "pool", "device", "shareID"].map(|field| text(device, field).to_owned())
}

fn allocated_devices(status: &Value) -> BTreeSet<[String; 4]> {
    status.list_at(&["allocation", "devices", "results"]).iter().map(device_id).collect()
}

/// Checks the status of a claim: a driver may report only devices that are allocated to the claim, and each only once.
pub fn validate_allocated_devices(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (allocated, path) = (allocated_devices(scope.value), scope.path.field("devices"));
    let mut seen = BTreeSet::new();
    for (index, device) in list(scope.value, "devices").iter().enumerate() {
        if !allocated.contains(&device_id(device)) {
            let [driver, pool, name, share] = device_id(device);
            let shown = value!({"Driver": driver, "Pool": pool, "Device": name, "ShareID": share});
            errors.push(FieldError::invalid(
                path.index(index).text(),
                shown,
                "must be an allocated device in the claim",
            ));
        }
        if !seen.insert(device_id(device)) {
            errors.push(FieldError::duplicate(path.index(index).text(), device.clone()));
        }
    }
}

/// Drops the status of the devices that this update deallocates.
pub fn drop_deallocated_devices(claim: &mut Value, old: Option<&Value>) {
    let (Some(status), Some(old)) = (claim.get_mut("status"), old.and_then(|old| old.get("status"))) else { return };
    let deallocated = &allocated_devices(old) - &allocated_devices(status);
    let Some(Value::List(devices)) = status.get_mut("devices") else { return };
    devices.retain(|device| !deallocated.contains(&device_id(device)));
    if devices.is_empty() {
        status.remove_path(&["devices"]);
    }
}

/// Checks the address of a network interface, such as `10.9.8.7/24`.
pub fn validate_interface_address(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let given = scope.value.as_str().unwrap_or("");
    let canonical = given.split_once('/').and_then(|(text, length)| {
        let (address, length) = (formats::parse_ip_sloppy(text)?, length.parse::<u8>().ok()?);
        let is_mapped = address.to_canonical().is_ipv4() && length > 32;
        let shown = if is_mapped { length.checked_sub(96)? } else { length };
        (length <= if text.contains(':') { 128 } else { 32 })
            .then(|| format!("{}/{shown}", formats::canonical_ip(address)))
    });
    let detail = match canonical {
        Some(canonical) if canonical == given => return,
        Some(canonical) => format!("must be in canonical form ({canonical:?})"),
        None => "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned(),
    };
    errors.push(FieldError::invalid(scope.path.text(), given, detail));
}

pub fn state_cell(row: &Row<'_>) -> Value {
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
