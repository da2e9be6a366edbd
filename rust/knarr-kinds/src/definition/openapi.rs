//! Validates the OpenAPI keywords and Kubernetes extensions in a CustomResourceDefinition's schemas.

use std::collections::BTreeSet;

use knarr_schema::FieldError;
use knarr_schema::custom::Node;
use knarr_schema::path::Path;
use knarr_schema::rules::is_unset;
use knarr_value::Value;

use super::structural::{properties, subschema};
use super::{defaults, is_true, rules, structural};
use crate::{list, required_or_invalid, text};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// Restrictions that depend on a schema's position.
#[derive(Clone, Copy)]
struct SchemaContext<'a> {
    /// If set, defaults are forbidden here, for this reason.
    no_default: Option<&'a str>,
    /// The schema is within apiVersion, kind or metadata.
    in_meta: bool,
}

/// Validates a version's `{openAPIV3Schema: ...}`. `status` says whether it has a status subresource.
pub fn validate_version_schema(given: &Value, status: bool, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(schema) = subschema(given, "openAPIV3Schema") else { return };
    let here = path.field("openAPIV3Schema");
    if status {
        validate_root_keywords(schema, path, errors);
    }
    if is_true(schema, "nullable") {
        errors.push(FieldError::forbidden(here.child("nullable"), "nullable cannot be true at the root"));
    }
    let found = structural::structural_errors(schema, &here);
    if found.is_empty() {
        defaults::validate_schema_defaults(&Node::build(schema, true), &here, errors);
    }
    let structural = found.is_empty();
    errors.extend(found);
    validate_schema(schema, &here, true, SchemaContext { no_default: None, in_meta: false }, errors);
    if structural {
        rules::compile_schema_rules(schema, &here, errors);
    }
}

/// Rejects cross-field constraints at the root, because a status subresource is validated on its own.
fn validate_root_keywords(schema: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    const ALLOWED: [(&str, &str); 22] = [
        ("Description", "description"),
        ("Type", "type"),
        ("Format", "format"),
        ("Title", "title"),
        ("Maximum", "maximum"),
        ("ExclusiveMaximum", "exclusiveMaximum"),
        ("Minimum", "minimum"),
        ("ExclusiveMinimum", "exclusiveMinimum"),
        ("MaxLength", "maxLength"),
        ("MinLength", "minLength"),
        ("Pattern", "pattern"),
        ("MaxItems", "maxItems"),
        ("MinItems", "minItems"),
        ("UniqueItems", "uniqueItems"),
        ("MultipleOf", "multipleOf"),
        ("Required", "required"),
        ("Items", "items"),
        ("Properties", "properties"),
        ("ExternalDocs", "externalDocs"),
        ("Example", "example"),
        ("XPreserveUnknownFields", "x-kubernetes-preserve-unknown-fields"),
        ("XValidations", "x-kubernetes-validations"),
    ];
    let kind = text(schema, "type");
    if !kind.is_empty() && kind != "object" {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        errors.push(FieldError::invalid(path.child("openAPIV3Schema.type"), kind, detail));
        return;
    }
    let allowed = |name: &str| ALLOWED.iter().any(|(_, known)| *known == name);
    let zero = |inner: &Value| is_unset(inner) || *inner == Value::Bool(false);
    if schema.entries().any(|(name, inner)| !allowed(name) && !zero(inner)) {
        let names: Vec<&str> = ALLOWED.iter().map(|(name, _)| *name).collect();
        let detail = format!(
            "only [{}] fields are allowed at the root of the schema if the status subresource is enabled",
            names.join(" ")
        );
        errors.push(FieldError::invalid(path.child("openAPIV3Schema"), schema.clone(), detail));
    }
}

fn validate_schema(
    schema: &Value,
    path: &Path<'_>,
    root: bool,
    context: SchemaContext<'_>,
    errors: &mut Vec<FieldError>,
) {
    reject_unsupported_keywords(schema, path, context, errors);
    let additional = schema.get("additionalProperties").filter(|inner| !inner.is_null());
    if let Some(additional) = additional {
        if properties(schema).next().is_some() && *additional != Value::Bool(true) {
            let detail = "additionalProperties and properties are mutual exclusive";
            errors.push(FieldError::forbidden(path.child("additionalProperties"), detail));
        }
        let below = if context.in_meta {
            SchemaContext { no_default: Some("inside additionalProperties applying to object metadata"), ..context }
        } else {
            context
        };
        if additional.as_map().is_some() {
            validate_schema(additional, &path.field("additionalProperties"), false, below, errors);
        }
    }
    for (name, inner) in properties(schema) {
        let is_resource_field = matches!(name, "metadata" | "kind" | "apiVersion");
        let in_meta =
            context.in_meta || (is_resource_field && (root || is_true(schema, "x-kubernetes-embedded-resource")));
        let why = format!("in top-level {name}");
        let no_default = if root && is_resource_field { Some(why.as_str()) } else { context.no_default };
        let here = path.field("properties");
        validate_schema(inner, &here.key(name), false, SchemaContext { no_default, in_meta }, errors);
    }
    if let Some(not) = subschema(schema, "not") {
        validate_schema(not, &path.field("not"), false, context, errors);
    }
    for name in ["allOf", "oneOf", "anyOf"] {
        for (index, one) in list(schema, name).iter().enumerate() {
            validate_schema(one, &path.field(name).index(index), false, context, errors);
        }
    }
    if let Some(items) = subschema(schema, "items") {
        validate_schema(items, &path.field("items"), false, context, errors);
    }
    validate_extensions(schema, path, errors);
    validate_map_keys(schema, path, errors);
    rules::validate_rule_fields(schema, path, errors);
}

/// Rejects the JSON Schema keywords that Kubernetes does not support.
fn reject_unsupported_keywords(
    schema: &Value,
    path: &Path<'_>,
    context: SchemaContext<'_>,
    errors: &mut Vec<FieldError>,
) {
    let kind = text(schema, "type");
    if !kind.is_empty() && !TYPES.contains(&kind) {
        errors.push(FieldError::not_supported(path.child("type"), kind, &TYPES));
    }
    if let (Some(why), true) = (context.no_default, schema.get("default").is_some_and(|value| !value.is_null())) {
        errors.push(FieldError::forbidden(path.child("default"), format!("must not be set {why}")));
    }
    for name in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
        if schema.get(name).is_some_and(|inner| !is_unset(inner)) {
            errors.push(FieldError::forbidden(path.child(name), format!("{name} is not supported")));
        }
    }
    if kind == "null" {
        let detail = "type cannot be set to null, use nullable as an alternative";
        errors.push(FieldError::forbidden(path.child("type"), detail));
    }
    if !list(schema, "items").is_empty() {
        errors.push(FieldError::forbidden(path.child("items"), "items must be a schema object and not an array"));
    }
    if context.in_meta && is_true(schema, "x-kubernetes-embedded-resource") {
        let detail = "must not be used inside of resource meta";
        errors.push(FieldError::forbidden(path.child("x-kubernetes-embedded-resource"), detail));
    }
    if is_true(schema, "uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(path.child("uniqueItems"), detail));
    }
}

/// Validates the map-type, list-type and preserve-unknown-fields extensions.
fn validate_extensions(schema: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        let here = path.child("x-kubernetes-preserve-unknown-fields");
        errors.push(FieldError::invalid(here, false, "must be true or undefined"));
    }
    let kind = text(schema, "type");
    let extensions: [(&str, &str, &[&str]); 2] = [
        ("x-kubernetes-map-type", "object", &["atomic", "granular"]),
        ("x-kubernetes-list-type", "array", &["atomic", "set", "map"]),
    ];
    for (name, wanted, known) in extensions {
        let Some(given) = schema.get(name).and_then(Value::as_str) else { continue };
        if kind != wanted {
            let detail = format!("must be {wanted} if {name} is specified");
            errors.push(required_or_invalid(path.child("type"), kind, &detail));
        } else if let ("set", Some(items)) = (given, subschema(schema, "items")) {
            let here = path.field("items");
            let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
            let of_items = items.get("x-kubernetes-list-type").cloned().unwrap_or_default();
            match text(items, "type") {
                "array" if !matches!(text(items, "x-kubernetes-list-type"), "" | "atomic") => {
                    errors.push(FieldError::invalid(here.child("x-kubernetes-list-type"), of_items, detail));
                }
                "object" if text(items, "x-kubernetes-map-type") != "atomic" => {
                    errors.push(FieldError::invalid(here.child("x-kubernetes-map-type"), of_items, detail));
                }
                _ => {}
            }
        }
        if !known.contains(&given) {
            errors.push(FieldError::not_supported(path.child(name), given, known));
        }
    }
}

/// Validates `x-kubernetes-list-map-keys` against the schema of the list's items.
fn validate_map_keys(schema: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let keys: Vec<&str> = list(schema, "x-kubernetes-list-map-keys").iter().filter_map(Value::as_str).collect();
    let (kind, type_path) = (text(schema, "x-kubernetes-list-type"), path.child("x-kubernetes-list-type"));
    if !keys.is_empty() && kind != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(required_or_invalid(type_path, kind, detail));
    }
    let here = path.field("items");
    if matches!(kind, "map" | "set") && subschema(schema, "items").is_some_and(|items| is_true(items, "nullable")) {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {kind}");
        errors.push(FieldError::forbidden(here.child("nullable"), detail));
    }
    if kind != "map" {
        return;
    }
    let named = path.child("x-kubernetes-list-map-keys");
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        errors.push(FieldError::required(named.as_str(), detail));
    }
    let Some(items) = subschema(schema, "items") else {
        errors.push(FieldError::required(here.text(), "must have a schema if x-kubernetes-list-type is map"));
        return;
    };
    if text(items, "type") != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(here.child("type"), text(items, "type"), detail));
        return;
    }
    let shown = || keys.iter().copied().collect::<Value>();
    let mut seen = BTreeSet::new();
    let at = here.field("properties");
    for key in &keys {
        if !seen.insert(key) {
            errors.push(FieldError::invalid(named.as_str(), shown(), "must not contain duplicate entries"));
        }
        let Some(property) = items.path(&["properties", key]) else {
            errors.push(FieldError::invalid(named.as_str(), shown(), "entries must all be names of item properties"));
            continue;
        };
        let here = at.key(key);
        if matches!(text(property, "type"), "array" | "object") {
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(FieldError::invalid(here.child("type"), text(items, "type"), detail));
        }
        let required = list(items, "required").iter().any(|name| name.as_str() == Some(key));
        if !required && property.get("default").is_none_or(Value::is_null) {
            let detail =
                "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.push(FieldError::required(here.child("default"), detail));
        }
        if is_true(property, "nullable") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(here.child("nullable"), detail));
        }
    }
}
