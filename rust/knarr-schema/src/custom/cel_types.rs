//! Translates the schema of a custom kind into CEL type declarations.

use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_cel::schema::{Decl, ListType, Property};
use knarr_value::{Map, Value, value};

/// Translates a schema. `object` is set if it describes a whole resource, with a kind and metadata.
pub fn schema_to_decl(schema: &Value, object: bool) -> Arc<Decl> {
    let flag = |name: &str| schema.get(name) == Some(&Value::Bool(true));
    let limit = |name: &str| schema.get(name).and_then(Value::as_i64).map(|n| n.max(0) as u64);
    let declared = match schema.str_at(&["type"]) {
        _ if flag("x-kubernetes-int-or-string") => Decl::int_or_string(limit("maxLength")),
        "boolean" => Decl::bool(),
        "integer" => Decl::int(),
        "number" => Decl::double(),
        "string" => {
            let values = schema.list_at(&["enum"]).iter().filter_map(Value::as_str);
            Decl::string(schema.str_at(&["format"]), limit("maxLength"), values.map(|s| s.len() as u64).max())
        }
        "array" => match schema.get("items") {
            Some(items) => Decl::list(child_decl(items), limit("maxItems"), list_type(schema)),
            None => Decl::unknown(),
        },
        "object" => match schema.get("additionalProperties").filter(|inner| inner.as_map().is_some()) {
            Some(values) => Decl::map(child_decl(values), limit("maxProperties")),
            None => object_decl(schema, object),
        },
        _ => Decl::unknown(),
    };
    Arc::new(declared.nullable(flag("nullable")))
}

fn child_decl(schema: &Value) -> Arc<Decl> {
    schema_to_decl(schema, schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)))
}

fn list_type(schema: &Value) -> ListType {
    match schema.str_at(&["x-kubernetes-list-type"]) {
        "set" => ListType::Set,
        "map" => {
            let keys = schema.list_at(&["x-kubernetes-list-map-keys"]).iter().filter_map(Value::as_str);
            ListType::Keys(keys.map(Into::into).collect())
        }
        _ => ListType::Atomic,
    }
}

fn object_decl(schema: &Value, object: bool) -> Decl {
    let mut properties = schema.get("properties").and_then(Value::as_map).cloned().unwrap_or_default();
    if object {
        add_resource_fields(&mut properties);
    }
    let required: BTreeSet<&str> = schema.list_at(&["required"]).iter().filter_map(Value::as_str).collect();
    Decl::object(properties.iter().map(|(name, inner)| Property {
        name,
        decl: child_decl(inner),
        always_present: required.contains(name.as_str()) && inner.get("default").is_none_or(Value::is_null),
    }))
}

/// Declares `apiVersion`, `kind`, `metadata.name` and `metadata.generateName`, unless the schema declares all four. The
/// added declaration hides all other metadata from rules.
fn add_resource_fields(properties: &mut Map) {
    let is = |path: &[&str], kind: &str| {
        let (first, rest) = path.split_first()?;
        (properties.get(first)?.path(rest)?.str_at(&["type"]) == kind).then_some(())
    };
    let declared = is(&["kind"], "string")
        .and(is(&["apiVersion"], "string"))
        .and(is(&["metadata"], "object"))
        .and(is(&["metadata", "properties", "name"], "string"))
        .and(is(&["metadata", "properties", "generateName"], "string"));
    if declared.is_some() {
        return;
    }
    let text = value!({"type": "string"});
    let bounded = |field: &str, max: i64| {
        let own =
            properties.get("metadata").and_then(|schema| schema.path(&["properties", field, "maxLength"])?.as_i64());
        value!({"type": "string", "maxLength": (own.unwrap_or(max).min(max))})
    };
    // A name has at most 253 characters, of which a generated suffix takes at least one.
    let names = value!({"name": (bounded("name", 253)), "generateName": (bounded("generateName", 252))});
    properties.insert("metadata", value!({"type": "object", "properties": names}));
    properties.insert("kind", text.clone());
    properties.insert("apiVersion", text);
}
