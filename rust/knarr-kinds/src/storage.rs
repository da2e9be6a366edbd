//! The kinds in which storage drivers describe themselves: CSIDriver, CSINode, CSIStorageCapacity, VolumeAttachment,
//! VolumeAttributesClass.

use std::collections::BTreeSet;

use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::{Map, Value};
use serde::Deserialize;

use crate::pod::deprecated_label_warning;
use crate::{format_as_go_struct, list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("driverName", Rule::Plain(validate_driver_name)),
        ("provisioner", Rule::Plain(validate_provisioner)),
        ("storageParameters", Rule::With(|given| rule_with_args(given, validate_parameters))),
        ("lifecycleModes", Rule::Plain(validate_lifecycle_modes)),
        ("csiNodeDrivers", Rule::Plain(validate_node_drivers)),
        ("attachedMetadata", Rule::Plain(validate_attachment_metadata)),
        ("attachmentError", Rule::Plain(validate_attachment_error)),
        ("attacherName", Rule::Plain(validate_attacher_name)),
        ("topologyWarnings", Rule::Plain(warn_about_topology)),
    ],
    steps: &[("noDrivers", clear_empty_drivers)],
    cells: &[("csidriver.tokens", tokens_cell)],
    ..Natives::NONE
};

/// The maximum total size of a map's keys and values, in bytes.
const MAP_BYTES_MAX: usize = 256 * 1024;
const ERROR_BYTES_MAX: usize = 1024;
const PARAMETERS_MAX: usize = 512;
const NODE_ID_MAX: usize = 256;

/// Checks that a driver name is a DNS subdomain of at most 63 bytes, ignoring case.
pub fn validate_driver_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.value.as_str().unwrap_or(""), scope.path.text());
    if name.is_empty() {
        return errors.push(FieldError::required(path, ""));
    }
    if name.len() > 63 {
        errors.push(FieldError::too_long(path.clone(), 63));
    }
    for message in formats::validate_dns1123_subdomain(&name.to_lowercase()) {
        errors.push(FieldError::invalid(path.clone(), name, message));
    }
}

/// Validates a VolumeAttachment's driver name. Kubernetes words these errors differently than for other driver names.
fn validate_attacher_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    check_format(formats::validate_caseless_long_name, name, scope.path, errors);
    if name.chars().count() > 63 {
        let detail = "may not be more than 63 characters".to_owned();
        errors.push(FieldError { detail, ..FieldError::too_long(scope.path.text(), 63) });
    }
}

/// Checks that a provisioner is a qualified name, ignoring case.
fn validate_provisioner(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("").to_lowercase();
    if name.is_empty() {
        return errors.push(FieldError::required(scope.path.text(), ""));
    }
    check_format(formats::validate_qualified_name, &name, scope.path, errors);
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ParameterOptions {
    /// Require at least one parameter.
    #[serde(default)]
    pub required: bool,
}

fn map_size_bytes(value: &Value) -> usize {
    value.entries().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum()
}

/// Validates the count, keys and total size of a class's driver parameters.
pub(crate) fn validate_parameters(given: &ParameterOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = || scope.path.text();
    let count = scope.value.as_map().map_or(0, Map::len);
    if count > PARAMETERS_MAX {
        return errors.push(FieldError::too_long(path(), PARAMETERS_MAX));
    }
    if scope.value.get("").is_some() {
        errors.push(FieldError::invalid(path(), "", "field can not be empty."));
    }
    if map_size_bytes(scope.value) > MAP_BYTES_MAX {
        errors.push(FieldError::too_long(path(), MAP_BYTES_MAX));
    }
    if given.required && count == 0 {
        errors.push(FieldError::required(path(), "must contain at least one key/value pair"));
    }
}

/// Validates a CSIDriver's lifecycle modes. Errors are reported on the list.
fn validate_lifecycle_modes(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const MODES: [&str; 2] = ["Persistent", "Ephemeral"];
    for mode in scope.value.items().iter().filter_map(Value::as_str).filter(|m| !MODES.contains(m)) {
        errors.push(FieldError::not_supported(scope.path.text(), mode, &MODES));
    }
}

/// Replaces an empty list of drivers with null, because Kubernetes returns null in that case.
fn clear_empty_drivers(node: &mut Value, _: Option<&Value>) {
    if node.path(&["spec", "drivers"]).and_then(Value::as_list).is_some_and(<[Value]>::is_empty) {
        node.set_path(&["spec", "drivers"], Value::Null);
    }
}

/// Checks that a CSINode's drivers are well formed and unique, and that existing entries change only in `allocatable`.
fn validate_node_drivers(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let drivers = scope.value.items();
    let mut seen = BTreeSet::new();
    for (index, driver) in drivers.iter().enumerate() {
        let place = scope.path.index(index);
        let name = driver.get("name").cloned().unwrap_or_default();
        validate_driver_name(&Scope { value: &name, path: &place.field("name"), ..*scope }, errors);
        validate_node_driver(driver, &place, errors);
        if !seen.insert(text(driver, "name")) {
            errors.push(FieldError::duplicate(place.child("name"), text(driver, "name")));
        }
        let mut seen = BTreeSet::new();
        for key in list(driver, "topologyKeys").iter().filter_map(Value::as_str) {
            if key.is_empty() {
                errors.push(FieldError::required(place.text(), ""));
            }
            if !seen.insert(key) {
                errors.push(FieldError::duplicate(place.text(), key));
            }
            check_format(formats::validate_qualified_name, key, &place, errors);
        }
    }
    let olds = crate::index_by_field(scope.old.and_then(Value::as_list).unwrap_or(&[]), "name");
    for new in drivers {
        if olds.get(text(new, "name")).is_some_and(|old| !semantic_eq(&format_driver(new), &format_driver(old))) {
            errors.push(FieldError::invalid(scope.path.text(), format_driver(new), "field is immutable"));
        }
    }
}

fn validate_node_driver(driver: &Value, place: &Path<'_>, errors: &mut Vec<FieldError>) {
    let id = text(driver, "nodeID");
    if id.is_empty() {
        errors.push(FieldError::required(place.child("nodeID"), ""));
    }
    if id.len() > NODE_ID_MAX {
        let detail = format!("must be {NODE_ID_MAX} characters or less");
        errors.push(FieldError::invalid(place.child("nodeID"), id, detail));
    }
    if let Some(count) = driver.path(&["allocatable", "count"]).and_then(Value::as_i64).filter(|count| *count < 0) {
        let allocatable = place.field("allocatable");
        errors.push(FieldError::invalid(allocatable.child("count"), count, "must be greater than or equal to 0"));
    }
}

/// Formats the immutable fields of a driver like Go's internal struct.
fn format_driver(driver: &Value) -> Value {
    let fields =
        [("Name", "name", "".into()), ("NodeID", "nodeID", "".into()), ("TopologyKeys", "topologyKeys", Value::Null)];
    let mut shown = format_as_go_struct(driver, &fields);
    shown.set_path(&["Allocatable"], Value::Null);
    shown
}

/// Checks the total size of a VolumeAttachment's `attachmentMetadata`.
fn validate_attachment_metadata(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if map_size_bytes(scope.value) > MAP_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.text(), MAP_BYTES_MAX));
    }
}

/// Checks the length of an attachment's error.
fn validate_attachment_error(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.text("message").len() > ERROR_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.child("message"), ERROR_BYTES_MAX));
    }
}

/// Warns about deprecated node labels in a topology selector.
fn warn_about_topology(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let mut warn = |path: String, words: String| warnings.push(FieldError::invalid(path, Value::Null, words));
    let expressions = scope.path.field("matchExpressions");
    for (index, expression) in list(scope.value, "matchExpressions").iter().enumerate() {
        let key = text(expression, "key");
        if let Some(words) = deprecated_label_warning(key) {
            warn(expressions.index(index).child("key"), format!("{key} is {words}"));
        }
    }
    let labels = scope.path.field("matchLabels");
    for (key, _) in scope.get("matchLabels").entries() {
        if let Some(words) = deprecated_label_warning(key) {
            warn(labels.child(key), words.to_owned());
        }
    }
}

fn tokens_cell(row: &Row<'_>) -> Value {
    match row.object.path(&["spec", "tokenRequests"]).and_then(Value::as_list) {
        None => "<unset>".into(),
        Some(requests) => requests.iter().map(|one| text(one, "audience")).collect::<Vec<_>>().join(",").into(),
    }
}
