//! Warns about the parts of a definition's schemas that have no effect.

use std::collections::BTreeSet;

use knarr_schema::FieldError;
use knarr_schema::custom::formats::Format;
use knarr_schema::rules::Scope;
use knarr_value::{Value, quote};

use super::structural::{properties, subschema};
use super::versions;
use crate::{list, text};

/// Reports each distinct warning about the schemas. An update omits the warnings that the old definition already had.
pub fn warn_about_schemas(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let known = scope.old.map_or_default(warnings_of);
    warnings.extend(warnings_of(scope.value).difference(&known).map(|text| FieldError::forbidden("<nil>", text)));
}

fn warnings_of(definition: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut pending: Vec<&Value> =
        versions(definition).iter().filter_map(|version| version.path(&["schema", "openAPIV3Schema"])).collect();
    while let Some(schema) = pending.pop() {
        let (format, item_type) = (text(schema, "format"), schema.str_at(&["items", "type"]));
        if !format.is_empty() && Format::find(text(schema, "type"), format).is_none() {
            found.insert(format!("unrecognized format {}", quote(format)));
        }
        if text(schema, "x-kubernetes-list-type") == "set" && matches!(item_type, "object" | "array") {
            found.insert(format!(
                "x-kubernetes-list-type: set for items of type \"{item_type}\" is not supported by server-side apply or \
                 CEL validation rules"
            ));
        }
        pending.extend(properties(schema).map(|(_, inner)| inner));
        pending.extend(["items", "additionalProperties", "not"].into_iter().filter_map(|name| subschema(schema, name)));
        pending.extend(["allOf", "anyOf", "oneOf"].into_iter().flat_map(|name| list(schema, name)));
    }
    found
}
