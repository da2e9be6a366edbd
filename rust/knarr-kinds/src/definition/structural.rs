//! Checks that a schema is structural: every field has one type, declared outside `allOf`, `anyOf`, `oneOf` and `not`.
//! These four combinators may only constrain fields that are already declared.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/{validation,complete}.go`.

use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::is_unset;
use knarr_value::{Value, pattern};

use super::is_true;
use crate::{list, required_or_invalid, text};

#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaLevel {
    Root,
    Item,
    Field,
}

/// Returns the reasons why a schema is not structural, in Kubernetes' order.
pub fn structural_errors(schema: &Value, path: &Path<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_invariants(schema, SchemaLevel::Root, path, &mut errors);
    // As in Kubernetes, check completeness only for the root's combinators.
    validate_completeness(schema, schema, path, path, &mut errors);
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

/// Iterates over the names and schemas in a schema's `properties`.
pub fn properties(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    schema.get("properties").and_then(Value::as_map).into_iter().flatten().map(|(name, inner)| (name.as_str(), inner))
}

/// Returns the named field if it is a schema object, not a boolean or a list.
pub fn subschema<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    schema.get(name).filter(|inner| inner.as_map().is_some())
}

fn validate_invariants(schema: &Value, level: SchemaLevel, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let kind = text(schema, "type");
    match subschema(schema, "items") {
        Some(items) => validate_invariants(items, SchemaLevel::Item, &path.field("items"), errors),
        None if kind == "array" => errors.push(FieldError::required(path.child("items"), "must be specified")),
        None => {}
    }
    for (name, inner) in properties(schema) {
        validate_invariants(inner, SchemaLevel::Field, &path.field("properties").key(name), errors);
    }
    let additional = schema.get("additionalProperties").filter(|inner| !inner.is_null());
    if let Some(additional) = additional {
        if level == SchemaLevel::Root {
            errors.push(FieldError::forbidden(path.child("additionalProperties"), "must not be used at the root"));
        }
        if additional.as_map().is_some() {
            validate_invariants(additional, SchemaLevel::Field, &path.field("additionalProperties"), errors);
        }
    }
    let [preserve, embedded, int_or_string] =
        ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource", "x-kubernetes-int-or-string"]
            .map(|name| is_true(schema, name));
    for (name, given) in [("preserve-unknown-fields", preserve), ("embedded-resource", embedded)] {
        if int_or_string && given {
            let detail = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(path.child(&format!("x-kubernetes-{name}")), true, detail));
        }
    }
    let first = list(schema, "allOf").first();
    let skip_nested = first.is_some_and(|one| is_int_or_string(list(one, "anyOf")));
    validate_combinators(schema, is_int_or_string(list(schema, "anyOf")), skip_nested, path, errors);
    let type_path = path.child("type");
    if embedded && kind != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(required_or_invalid(type_path.clone(), kind, detail));
    } else if kind.is_empty() && !int_or_string && !preserve {
        let detail = match level {
            SchemaLevel::Root => "must not be empty at the root",
            SchemaLevel::Item => "must not be empty for specified array items",
            SchemaLevel::Field => "must not be empty for specified object fields",
        };
        errors.push(FieldError::required(type_path.as_str(), detail));
    }
    if embedded && additional.is_some() {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.push(FieldError::forbidden(path.child("additionalProperties"), detail));
    }
    if level == SchemaLevel::Root && !kind.is_empty() && kind != "object" {
        errors.push(FieldError::invalid(type_path, kind, "must be object at the root"));
    }
    validate_resource_fields(schema, level, level == SchemaLevel::Root || embedded, path, errors);
    if embedded && !preserve && properties(schema).next().is_none() {
        let detail =
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(path.child("properties"), detail));
    }
}

/// Validates the schemas of apiVersion, kind and metadata.
fn validate_resource_fields(
    schema: &Value,
    level: SchemaLevel,
    object: bool,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let at = path.field("properties");
    for name in ["kind", "apiVersion"] {
        let Some(inner) = schema.path(&["properties", name]).filter(|_| object) else { continue };
        if text(inner, "type") != "string" {
            errors.push(FieldError::invalid(at.key(name).child("type"), text(inner, "type"), "must be string"));
        }
    }
    let Some(metadata) = schema.path(&["properties", "metadata"]) else { return };
    let here = at.key("metadata");
    if object && text(metadata, "type") != "object" {
        errors.push(FieldError::invalid(here.child("type"), text(metadata, "type"), "must be object"));
    }
    let harmless = |name: &str, inner: &Value| match name {
        "type" | "default" | "example" | "externalDocs" => true,
        "properties" => properties(metadata).all(|(name, _)| matches!(name, "name" | "generateName")),
        _ => is_unset(inner) || *inner == Value::Bool(false),
    };
    if level == SchemaLevel::Root && !metadata.entries().all(|(name, inner)| harmless(name, inner)) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.push(FieldError::forbidden(here.text(), detail));
    }
}

/// Whether the alternatives are exactly `[{type: integer}, {type: string}]`.
fn is_int_or_string(alternatives: &[Value]) -> bool {
    let only = |one: &Value, kind: &str| text(one, "type") == kind && one.as_map().is_some_and(|map| map.len() == 1);
    matches!(alternatives, [first, second] if only(first, "integer") && only(second, "string"))
}

/// Validates the combinators and the pattern of a schema. `skip` exempts an `anyOf` that only expresses int-or-string.
/// `skip_nested` exempts such an `anyOf` within the first `allOf`.
fn validate_combinators(schema: &Value, skip: bool, skip_nested: bool, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for name in ["anyOf", "allOf", "oneOf"] {
        for (index, one) in list(schema, name).iter().enumerate() {
            if name != "anyOf" || !skip {
                let skip = name == "allOf" && index == 0 && skip_nested;
                validate_combinator_subschema(one, skip, &path.field(name).index(index), errors);
            }
        }
    }
    if let Some(not) = subschema(schema, "not") {
        validate_combinator_subschema(not, false, &path.field("not"), errors);
    }
    let given = text(schema, "pattern");
    let too_large = |given| pattern::compile(given, pattern::COMPILED_BYTES_MAX).err();
    if let Some(why) = Some(given)
        .filter(|given| !given.is_empty())
        .and_then(|given| pattern::syntax_error(given).or_else(|| too_large(given)))
    {
        let detail = format!("must be a valid regular expression, but isn't: {why}");
        errors.push(FieldError::invalid(path.child("pattern"), given, detail));
    }
}

/// Validates a schema inside a combinator, which may only constrain values.
fn validate_combinator_subschema(schema: &Value, skip: bool, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    const EMPTY: &str = "must be empty to be structural";
    const UNDEFINED: &str = "must be undefined to be structural";
    const FALSE: &str = "must be false to be structural";
    validate_combinators(schema, skip, false, path, errors);
    if let Some(items) = subschema(schema, "items") {
        validate_combinator_subschema(items, false, &path.field("items"), errors);
    }
    for (name, inner) in properties(schema) {
        validate_combinator_subschema(inner, false, &path.field("properties").key(name), errors);
    }
    let forbidden = [
        ("type", EMPTY),
        ("additionalProperties", UNDEFINED),
        ("default", UNDEFINED),
        ("title", EMPTY),
        ("description", EMPTY),
        ("nullable", FALSE),
        ("x-kubernetes-preserve-unknown-fields", FALSE),
        ("x-kubernetes-embedded-resource", FALSE),
        ("x-kubernetes-int-or-string", FALSE),
        ("x-kubernetes-list-map-keys", EMPTY),
        ("x-kubernetes-list-type", UNDEFINED),
        ("x-kubernetes-map-type", UNDEFINED),
        ("x-kubernetes-validations", EMPTY),
    ];
    for (name, why) in forbidden {
        let given = schema.get(name).unwrap_or(&Value::Null);
        if !given.is_null() && *given != Value::Bool(false) && (why != EMPTY || !is_unset(given)) {
            errors.push(FieldError::forbidden(path.child(name), why));
        }
    }
    if schema.path(&["properties", "metadata"]).is_some() {
        let here = path.field("properties").key("metadata").text();
        errors.push(FieldError::forbidden(here, "must not be specified in a nested context"));
    }
}

/// Checks that every field mentioned in a combinator is also declared in `structure`. `at` is the path in the
/// structure, and `by` is the path in the combinator.
fn validate_completeness(
    schema: &Value,
    structure: &Value,
    at: &Path<'_>,
    by: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    for name in ["allOf", "anyOf", "oneOf"] {
        for (index, one) in list(schema, name).iter().enumerate() {
            validate_fields_declared(one, Some(structure), at, &by.field(name).index(index), errors);
        }
    }
    if let Some(not) = subschema(schema, "not") {
        validate_fields_declared(not, Some(structure), at, &by.field("not"), errors);
    }
}

fn validate_fields_declared(
    schema: &Value,
    structure: Option<&Value>,
    at: &Path<'_>,
    by: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let Some(structure) = structure else {
        errors.push(FieldError::required(at.text(), format!("because it is defined in {}", by.text())));
        return;
    };
    validate_completeness(schema, structure, at, by, errors);
    if let Some(items) = subschema(schema, "items") {
        validate_fields_declared(items, subschema(structure, "items"), &at.field("items"), &by.field("items"), errors);
    }
    for (name, inner) in properties(schema) {
        let below = structure.path(&["properties", name]);
        let (at, by) = (at.field("properties"), by.field("properties"));
        validate_fields_declared(inner, below, &at.key(name), &by.key(name), errors);
    }
}
