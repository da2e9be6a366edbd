//! The parts of a definition's spec: names, versions, subresources, columns, selectable fields.
//!
//! If a field is the same in all versions, Kubernetes moves it to the top of the spec before validation. So Kubernetes'
//! errors name `spec.validation` or `spec.subresources`, although users never see these fields. knarr's errors name the
//! same fields.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::custom::Node;
use knarr_schema::path::Path;
use knarr_schema::rules::{Scope, is_unset};
use knarr_schema::{FieldError, formats};
use knarr_value::{Map, Value, value};

use super::{dns_label_error, is_established, is_true, openapi};
use crate::{check_enum, list, required_or_invalid, text};

const NULL: &Value = &Value::Null;

/// Whether a field is the same in all versions.
fn is_same_in_all_versions(versions: &[Value], field: &str) -> bool {
    let of = |version: &Value| version.get(field).filter(|value| !is_unset(value)).cloned();
    versions.array_windows().all(|[one, next]| of(one) == of(next))
}

pub fn validate_spec(spec: &Value, old_versions: &[Value], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let group = text(spec, "group");
    let invalid = formats::validate_dns1123_subdomain(group);
    if group.is_empty() {
        errors.push(FieldError::required(path.child("group"), ""));
    } else if !invalid.is_empty() {
        errors.push(FieldError::invalid(path.child("group"), group, invalid.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(path.child("group"), group, "should be a domain with at least one dot"));
    }
    check_enum(text(spec, "scope"), &["Cluster", "Namespaced"], &path.field("scope"), errors);
    validate_versions(spec, old_versions, path, errors);
    let given = spec.get("names").unwrap_or(NULL);
    let here = path.field("names");
    for field in ["plural", "singular", "kind", "listKind"] {
        if text(given, field).is_empty() {
            errors.push(FieldError::required(here.child(field), ""));
        }
    }
    check_names(given, &here, errors);
}

fn validate_versions(spec: &Value, old_versions: &[Value], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let all = list(spec, "versions");
    let at = path.field("versions");
    let [schemas, columns, subresources, fields] =
        ["schema", "additionalPrinterColumns", "subresources", "selectableFields"]
            .map(|field| is_same_in_all_versions(all, field));
    let with_status =
        |version: &Value| version.path(&["subresources", "status"]).is_some_and(|status| !status.is_null());
    // Do not revalidate an unchanged schema. Stricter rules or higher costs could reject it, and then its CRD could not
    // even be deleted.
    let stored: BTreeMap<&str, &Value> = old_versions.iter().map(|old| (text(old, "name"), old)).collect();
    let is_stored = |version: &Value| {
        let old = stored.get(text(version, "name"));
        old.is_some_and(|old| old.get("schema") == version.get("schema") && with_status(old) == with_status(version))
    };
    for (index, version) in all.iter().enumerate() {
        if version.path(&["schema", "openAPIV3Schema"]).is_none_or(Value::is_null) {
            errors.push(FieldError::required(at.index(index).child("schema.openAPIV3Schema"), ""));
        }
    }
    for (index, version) in all.iter().enumerate() {
        let here = at.index(index);
        if let Some(why) = dns_label_error(text(version, "name")) {
            errors.push(FieldError::invalid(here.child("name"), text(version, "name"), why));
        }
        validate_deprecation(version, &here, errors);
        if !schemas && !is_stored(version) {
            let schema = version.get("schema").unwrap_or(NULL);
            openapi::validate_version_schema(schema, with_status(version), &here.field("schema"), errors);
        }
        if !subresources {
            check_subresources(version, &here.field("subresources"), errors);
        }
        if !columns {
            check_printer_columns(version, &here.field("additionalPrinterColumns"), errors);
        }
        if !fields {
            validate_selectable_fields(version, &here.field("selectableFields"), errors);
        }
    }
    let shown = || match all {
        [] => Value::Null,
        _ => Value::List(all.iter().map(|one| format_version(one, [schemas, subresources, columns, fields])).collect()),
    };
    let names: BTreeSet<&str> = all.iter().map(|version| text(version, "name")).collect();
    if names.len() < all.len() {
        errors.push(FieldError::invalid(at.text(), shown(), "must contain unique version names"));
    }
    if all.iter().filter(|version| is_true(version, "storage")).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(FieldError::invalid(at.text(), shown(), detail));
    }
    let Some(first) = all.first() else { return };
    if let Some(why) = dns_label_error(text(first, "name")) {
        errors.push(FieldError::invalid(path.child("version"), text(first, "name"), why));
    }
    if schemas && !all.iter().all(is_stored) {
        let schema = first.get("schema").unwrap_or(NULL);
        openapi::validate_version_schema(schema, all.iter().any(with_status), &path.field("validation"), errors);
    }
    if subresources {
        check_subresources(first, &path.field("subresources"), errors);
    }
    if columns {
        check_printer_columns(first, &path.field("additionalPrinterColumns"), errors);
    }
    if fields {
        validate_selectable_fields(first, &path.field("selectableFields"), errors);
    }
}

/// Formats a version like Go's internal struct, for errors. `moved` lists the fields hoisted to the top of the spec.
fn format_version(version: &Value, moved: [bool; 4]) -> Value {
    let mut out = Map::new();
    let or = |field: &str, missing: Value| version.get(field).cloned().unwrap_or(missing);
    out.insert("Name", or("name", "".into()));
    out.insert("Served", or("served", false.into()));
    out.insert("Storage", or("storage", false.into()));
    out.insert("Deprecated", or("deprecated", false.into()));
    out.insert("DeprecationWarning", or("deprecationWarning", Value::Null));
    let fields = [
        ("Schema", "schema"),
        ("Subresources", "subresources"),
        ("AdditionalPrinterColumns", "additionalPrinterColumns"),
        ("SelectableFields", "selectableFields"),
    ];
    for ((go, field), moved) in fields.into_iter().zip(moved) {
        out.insert(go, if moved { Value::Null } else { or(field, Value::Null) });
    }
    if let Some(schema) = out.get_mut("Schema").filter(|schema| !schema.is_null()) {
        *schema = value!({ "OpenAPIV3Schema": (schema.get("openAPIV3Schema").cloned().unwrap_or_default()) });
    }
    Value::Map(out)
}

fn validate_deprecation(version: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(warning) = version.get("deprecationWarning").and_then(Value::as_str) else { return };
    let here = || path.child("deprecationWarning");
    if !is_true(version, "deprecated") {
        errors.push(FieldError::invalid(here(), warning, "can only be set for deprecated versions"));
        return;
    }
    if warning.len() > 256 {
        errors.push(FieldError::invalid(here(), warning, "must be <= 256 characters long"));
    }
    if warning.is_empty() {
        errors.push(FieldError::invalid(here(), warning, "must not be an empty string"));
    }
    if let Some((at, _)) = warning.char_indices().find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' ')) {
        let detail =
            format!("must only contain printable UTF-8 characters; non-printable character found at index {at}");
        errors.push(FieldError::invalid(here(), warning, detail));
    }
}

/// Validates `spec.names` or `status.acceptedNames`.
pub fn validate_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    check_names(scope.value, scope.path, errors);
}

fn check_names(names: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for field in ["plural", "singular"] {
        let name = text(names, field);
        if let Some(why) = dns_label_error(name).filter(|_| !name.is_empty()) {
            errors.push(FieldError::invalid(path.child(field), name, why));
        }
    }
    for field in ["kind", "listKind"] {
        let name = text(names, field);
        if let Some(why) = dns_label_error(&name.to_lowercase()).filter(|_| !name.is_empty()) {
            let detail = format!("may have mixed case, but should otherwise match: {why}");
            errors.push(FieldError::invalid(path.child(field), name, detail));
        }
    }
    let kind = text(names, "kind");
    for field in ["shortNames", "categories"] {
        if field == "categories" && !kind.is_empty() && kind == text(names, "listKind") {
            errors.push(FieldError::invalid(path.child("listKind"), kind, "kind and listKind may not be the same"));
        }
        for (index, name) in list(names, field).iter().filter_map(Value::as_str).enumerate() {
            if let Some(why) = dns_label_error(name) {
                errors.push(FieldError::invalid(path.field(field).index(index).text(), name, why));
            }
        }
    }
}

pub fn validate_immutable_fields(spec: &Value, old: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let before = old.get("spec").unwrap_or(NULL);
    let fixed: [&[&str]; 4] = [&["scope"], &["names", "kind"], &["group"], &["names", "plural"]];
    for field in fixed.into_iter().skip(if is_established(old) { 0 } else { 2 }) {
        if spec.str_at(field) != before.str_at(field) {
            errors.push(FieldError::invalid(path.child(&field.join(".")), spec.str_at(field), "field is immutable"));
        }
    }
}

/// Checks that a path starts with a dot, like `.spec.replicas`, and returns whether it does.
fn validate_simple_path(given: &str, path: String, errors: &mut Vec<FieldError>) -> bool {
    if given.starts_with('.') {
        return true;
    }
    errors.push(FieldError::invalid(path, given, "must be a simple json path starting with ."));
    false
}

fn check_subresources(version: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(scale) = version.path(&["subresources", "scale"]).filter(|scale| !scale.is_null()) else { return };
    for (field, below) in [("specReplicasPath", "spec"), ("statusReplicasPath", "status")] {
        let (given, here) = (text(scale, field), path.child(&format!("scale.{field}")));
        if given.is_empty() {
            errors.push(FieldError::required(here, ""));
        } else if validate_simple_path(given, here.clone(), errors) && !given.starts_with(&format!(".{below}.")) {
            errors.push(FieldError::invalid(here, given, format!("should be a json path under .{below}")));
        }
    }
    let (given, here) = (text(scale, "labelSelectorPath"), path.child("scale.labelSelectorPath"));
    let known = given.starts_with(".spec.") || given.starts_with(".status.");
    if !given.is_empty() && validate_simple_path(given, here.clone(), errors) && !known {
        errors.push(FieldError::invalid(here, given, "should be a json path under either .spec or .status"));
    }
}

fn check_printer_columns(version: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
    const FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    for (index, column) in list(version, "additionalPrinterColumns").iter().enumerate() {
        let here = path.index(index);
        if text(column, "name").is_empty() {
            errors.push(FieldError::required(here.child("name"), ""));
        }
        let (kind, format, json_path) = (text(column, "type"), text(column, "format"), text(column, "jsonPath"));
        let detail = format!("must be one of {}", TYPES.join(","));
        if !TYPES.contains(&kind) {
            errors.push(required_or_invalid(here.child("type"), kind, &detail));
        }
        if !format.is_empty() && !FORMATS.contains(&format) {
            let detail = format!("must be one of {}", FORMATS.join(","));
            errors.push(FieldError::invalid(here.child("format"), format, detail));
        }
        if json_path.is_empty() {
            errors.push(FieldError::required(here.child("JSONPath"), ""));
        } else {
            validate_simple_path(json_path, here.child("JSONPath"), errors);
        }
    }
}

/// Returns the type of the field at a path such as `.spec.color`, or Kubernetes' error message.
fn type_at_path(root: &Node, json_path: &str) -> Result<knarr_schema::custom::node::SchemaType, String> {
    use knarr_schema::custom::node::ChildSchema;
    let mut rest = json_path;
    let mut node = root;
    while !rest.is_empty() {
        if rest.starts_with('[') {
            return Err("array notation is not allowed".into());
        }
        let Some(after) = rest.strip_prefix('.') else {
            let word = &rest[..rest.find(['.', '[', ']']).unwrap_or(rest.len()).max(1)];
            return Err(format!("expected [ or . but got: {word}"));
        };
        if after.is_empty() {
            return Err("unexpected end of JSON path".into());
        }
        let (name, left) = after.split_at(after.find(['.', '[', ']']).unwrap_or(after.len()));
        node = match node.child(name) {
            ChildSchema::Known(below) => below,
            _ => return Err("does not refer to a valid field".into()),
        };
        rest = left;
    }
    Ok(node.kind)
}

fn validate_selectable_fields(version: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    use knarr_schema::custom::node::SchemaType;
    const MAX: usize = 8;
    let fields = list(version, "selectableFields");
    if fields.is_empty() {
        return;
    }
    let Some(schema) = version.path(&["schema", "openAPIV3Schema"]).filter(|schema| !schema.is_null()) else {
        let detail = "may only be set when `version.schema.openAPIV3Schema` is not included";
        errors.push(FieldError::invalid(path.text(), "", detail));
        return;
    };
    let root = Node::build(schema, true);
    let mut seen = BTreeSet::new();
    for (index, field) in fields.iter().enumerate() {
        let (given, here) = (text(field, "jsonPath"), path.index(index).child("jsonPath"));
        if given.is_empty() {
            errors.push(FieldError::required(here, ""));
            continue;
        }
        let kind = match type_at_path(&root, given) {
            Ok(kind) => kind,
            Err(why) => {
                errors.push(FieldError::invalid(here, given, format!("is an invalid path: {why}")));
                continue;
            }
        };
        if given == ".metadata" || given.starts_with(".metadata.") {
            errors.push(FieldError::invalid(here.as_str(), given, "must not point to fields in metadata"));
        }
        if !matches!(kind, SchemaType::String | SchemaType::Boolean | SchemaType::Integer) {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats \
                          are allowed.";
            errors.push(FieldError::invalid(here.as_str(), given, detail));
        }
        if !seen.insert(given) {
            errors.push(FieldError::duplicate(here, given));
        }
    }
    if seen.len() > MAX {
        errors.push(FieldError::too_many(path.text(), seen.len(), MAX));
    }
}
