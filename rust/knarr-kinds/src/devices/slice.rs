//! The devices of a ResourceSlice, and the nodes that have them.

use std::collections::BTreeSet;

use knarr_schema::FieldError;
use knarr_schema::rules::Scope;
use knarr_value::Value;

use crate::{format_as_go_struct, list, text};

const VALUE_MAX: usize = 64;
const DEVICES_MAX: usize = 128;
/// The maximum number of devices in a slice if any of them has taints or consumes counters.
const ADVANCED_DEVICES_MAX: usize = 64;
const ATTRIBUTES_MAX: usize = 32;

pub fn validate_device_count(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let devices = scope.value.items();
    let is_advanced =
        |device: &Value| !list(device, "taints").is_empty() || !list(device, "consumesCounters").is_empty();
    let max = if devices.iter().any(is_advanced) { ADVANCED_DEVICES_MAX } else { DEVICES_MAX };
    if devices.len() > max {
        errors.push(FieldError::too_many(scope.path.text(), devices.len(), max));
    }
}

pub fn validate_attribute_count(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let count = scope.get("attributes").entries().count() + scope.get("capacity").entries().count();
    if count > ATTRIBUTES_MAX {
        let detail = format!("the total number of attributes and capacities must not exceed {ATTRIBUTES_MAX}");
        errors.push(FieldError::invalid(scope.path.text(), count as i64, detail));
    }
}

/// Checks that no condition is in both a device's `bindingConditions` and its `bindingFailureConditions`.
pub fn validate_distinct_conditions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let successes: BTreeSet<_> = list(scope.value, "bindingConditions").iter().map(Value::as_str).collect();
    let path = scope.path.field("bindingFailureConditions");
    for (index, failure) in list(scope.value, "bindingFailureConditions").iter().enumerate() {
        if successes.contains(&failure.as_str()) {
            let detail = "bindingFailureConditions must not overlap with bindingConditions";
            errors.push(FieldError::invalid(path.index(index).text(), failure.clone(), detail));
        }
    }
}

/// Checks the attributes of a device: each has exactly one value.
pub fn validate_attributes(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const ALL: &str = "`int`, `bool`, `string`, `version`, `ints`, `bools`, `strings`, `versions`";
    for (name, attribute) in scope.value.entries() {
        let path = scope.path.key(name);
        let set: Vec<_> =
            ["int", "bool", "string", "version"].into_iter().filter(|kind| attribute.get(kind).is_some()).collect();
        match set.len() {
            0 => errors.push(FieldError::invalid(path.text(), "", format!("must specify one of: {ALL}"))),
            1 => {}
            _ => errors.push(FieldError::invalid(
                path.text(),
                in_braces(&set),
                format!("must specify exactly one of: {ALL}"),
            )),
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

fn in_braces(names: &[&str]) -> String {
    format!("{{{}}}", names.join(", "))
}

/// Returns the names of the node selection fields that are set. A field that is "" or false is reported as an error.
fn node_selection_fields(scope: &Scope<'_>, empty_name: &str, errors: &mut Vec<FieldError>) -> Vec<&'static str> {
    let mut set = Vec::new();
    for quoted in ["`nodeName`", "`nodeSelector`", "`allNodes`", "`perDeviceNodeSelection`"] {
        let field = quoted.trim_matches('`');
        let value = scope.get(field);
        if value.as_str() == Some("") {
            errors.push(FieldError::invalid(scope.path.child(field), "", empty_name));
        } else if value.as_bool() == Some(false) {
            errors.push(FieldError::invalid(scope.path.child(field), false, "must be either unset or set to true"));
        } else if !value.is_null() {
            set.push(quoted);
        }
    }
    set
}

/// Checks the spec of a slice: exactly one field selects the nodes that have its devices.
pub fn validate_slice_node_selection(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let set = node_selection_fields(scope, "must be either unset or set to a non-empty string", errors);
    if !scope.get("nodeSelector").is_null() {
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
    let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match set.len() {
        0 => errors.push(FieldError::required(scope.path.text(), detail)),
        1 => {}
        _ => {
            let shown = in_braces(&set);
            let detail = format!("{detail}, but multiple fields are set");
            errors.push(FieldError::invalid(scope.path.text(), shown, detail));
        }
    }
}

/// Checks a device of a slice with `perDeviceNodeSelection`: exactly one field selects its nodes.
pub fn validate_device_node_selection(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is \
                  set to true in the ResourceSlice spec";
    let set = node_selection_fields(scope, "must not be empty", errors);
    match set.len() {
        0 => errors.push(FieldError::required(scope.path.text(), detail)),
        1 => {}
        _ => errors.push(FieldError::invalid(scope.path.text(), in_braces(&set), detail)),
    }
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
