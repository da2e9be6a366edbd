//! Validates the access modes, requested size and status of a PersistentVolumeClaim.

use std::collections::BTreeSet;

use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::{Quantity, Value};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("accessModes", Rule::Plain(validate_access_modes)),
        ("claimedStorage", Rule::Plain(validate_storage_request)),
    ],
    ..Natives::NONE
};

const MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// Validates access modes. Errors are reported on the list, not on its items.
fn validate_access_modes(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let modes: Vec<&str> = scope.value.items().iter().filter_map(Value::as_str).collect();
    for mode in modes.iter().filter(|mode| !MODES.contains(mode)) {
        errors.push(FieldError::not_supported(scope.path.text(), *mode, &MODES));
    }
    let known: BTreeSet<&str> = modes.into_iter().filter(|mode| MODES.contains(mode)).collect();
    if known.contains("ReadWriteOncePod") && known.len() > 1 {
        errors.push(FieldError::forbidden(scope.path.text(), "may not use ReadWriteOncePod with other access modes"));
    }
}

/// Checks that a claim's spec requests a positive amount of storage.
fn validate_storage_request(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let resources = scope.path.field("resources");
    let path = resources.key("storage").text();
    match storage_quantity(scope.value, "requests") {
        None => errors.push(FieldError::required(path, "")),
        Some(amount) if amount.is_negative() || amount.is_zero() => {
            errors.push(FieldError::invalid(path, amount.canonical(), "must be greater than zero"));
        }
        Some(_) => {}
    }
}

fn storage_quantity(spec: &Value, list: &str) -> Option<Quantity> {
    Quantity::parse(spec.path(&["resources", list, "storage"])?.as_str()?).ok()
}

/// Warns about fractional byte values in a claim's spec.
pub fn collect_warnings(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    warn_about_fractions(scope.value, scope.path, warnings);
}

pub fn warn_about_fractions(spec: &Value, path: &Path<'_>, warnings: &mut Vec<FieldError>) {
    let resources = path.field("resources");
    for list in ["requests", "limits"] {
        if let Some(amount) = storage_quantity(spec, list).filter(|amount| !amount.is_integer()) {
            let detail = format!("fractional byte value {:?} is invalid, must be an integer", amount.canonical());
            warnings.push(FieldError::invalid(resources.field(list).key("storage").text(), Value::Null, detail));
        }
    }
}

/// Validates the quantities and resize states in a claim's status.
pub fn validate_status(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let entries = |field: &str| scope.get(field).entries();
    for (name, amount) in entries("capacity") {
        validate_not_negative(amount, &scope.path.field("capacity").key(name), errors);
    }
    let path = scope.path.field("allocatedResourceStatuses");
    for (name, state) in entries("allocatedResourceStatuses") {
        validate_resource_name(name, &path, errors);
        if !RESIZE_STATES.contains(&state.as_str().unwrap_or("")) {
            errors.push(FieldError::not_supported(path.text(), name.as_str(), &RESIZE_STATES));
        }
    }
    let path = scope.path.field("allocatedResources");
    for (name, amount) in entries("allocatedResources") {
        if validate_resource_name(name, &path, errors) {
            validate_not_negative(amount, &path.key(name), errors);
        }
    }
}

/// Checks that the name is `storage` or a driver's own resource, and returns whether it is valid.
fn validate_resource_name(name: &str, path: &Path<'_>, errors: &mut Vec<FieldError>) -> bool {
    let before = errors.len();
    check_format(formats::validate_qualified_name, name, path, errors);
    if errors.len() == before && name != "storage" && (!name.contains('/') || name.contains("kubernetes.io/")) {
        errors.push(FieldError::not_supported(path.text(), name, &["storage"]));
    }
    errors.len() == before
}

pub fn validate_not_negative(amount: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(amount) = amount.as_str().and_then(|text| Quantity::parse(text).ok()).filter(Quantity::is_negative) {
        errors.push(FieldError::invalid(path.text(), amount.as_i64_ceil(), "must be a valid resource quantity"));
    }
}
