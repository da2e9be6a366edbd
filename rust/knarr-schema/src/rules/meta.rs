//! `meta`: validates ObjectMeta. On create it checks the names and all other fields. On update it checks the fields
//! that must not change. In a template it checks the labels and annotations.

use super::immutable::semantic_eq;
use super::{NULL, Scope, selector};
use crate::error::{CompileError, FieldError, check_format, quote};
use crate::formats::{self, Format};
use crate::path::Path;
use knarr_value::Value;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The maximum total size of all annotations' keys and values, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub enum MetadataRule {
    Create {
        name: Format,
        namespaced: bool,
        finalizers: Finalizers,
    },
    Update(Finalizers),
    /// For templates: validates only the labels and annotations.
    Template,
}

/// Selects which finalizer names a kind accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Finalizers {
    /// A finalizer without a domain must be one of Kubernetes' own.
    #[default]
    Standard,
    /// Any qualified name, as in custom kinds.
    Any,
}

impl MetadataRule {
    pub fn build(at: &str, doc: &Json) -> Result<Self, CompileError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            step: String,
            #[serde(default)]
            name: String,
            #[serde(default)]
            namespaced: bool,
            #[serde(default)]
            finalizers: Finalizers,
        }
        let mut plain = doc.clone();
        if let Some(map) = plain.as_object_mut() {
            map.remove("rule");
        }
        let doc: Doc = serde_json::from_value(plain).map_err(|e| CompileError::new(at, e.to_string()))?;
        Ok(match doc.step.as_str() {
            "create" => MetadataRule::Create {
                name: formats::by_name(&doc.name)
                    .ok_or_else(|| CompileError::new(at, format!("no format is called {:?}", doc.name)))?,
                namespaced: doc.namespaced,
                finalizers: doc.finalizers,
            },
            "update" => MetadataRule::Update(doc.finalizers),
            "template" => MetadataRule::Template,
            other => return Err(CompileError::new(at, format!("meta has no step {other:?}"))),
        })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        match self {
            MetadataRule::Create { name, namespaced, finalizers } => {
                validate_create(*name, *namespaced, scope, errors);
                check_finalizers(*finalizers, scope, errors);
            }
            MetadataRule::Update(finalizers) => {
                validate_update(scope, errors);
                if *finalizers == Finalizers::Standard {
                    validate_standard_finalizers(
                        scope.get("finalizers").items(),
                        &scope.path.field("finalizers"),
                        errors,
                    );
                }
            }
            MetadataRule::Template => {
                selector::validate_labels(scope.get("labels"), &scope.path.field("labels"), errors);
                validate_annotations(scope.get("annotations"), &scope.path.field("annotations"), errors);
            }
        }
    }
}

fn validate_create(format: Format, namespaced: bool, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let generate = scope.text("generateName");
    if !generate.is_empty() {
        for message in format(&formats::mask_trailing_dash(generate)) {
            errors.push(FieldError::invalid(scope.path.child("generateName"), generate, message));
        }
    }
    let name = scope.text("name");
    if name.is_empty() {
        errors.push(FieldError::required(scope.path.child("name"), "name or generateName is required"));
    } else {
        check_format(format, name, &scope.path.field("name"), errors);
    }
    let namespace = scope.text("namespace");
    if namespaced && namespace.is_empty() {
        errors.push(FieldError::required(scope.path.child("namespace"), ""));
    } else if namespaced {
        check_format(formats::validate_dns1123_label, namespace, &scope.path.field("namespace"), errors);
    } else if !namespace.is_empty() {
        errors.push(FieldError::forbidden(scope.path.child("namespace"), "not allowed on this type"));
    }
    let generation = scope.get("generation").as_i64().unwrap_or(0);
    if generation < 0 {
        let path = scope.path.child("generation");
        errors.push(FieldError::invalid(path, generation, "must be greater than or equal to 0"));
    }
    validate_common_metadata(scope, errors);
}

fn validate_common_metadata(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    selector::validate_labels(scope.get("labels"), &scope.path.field("labels"), errors);
    validate_annotations(scope.get("annotations"), &scope.path.field("annotations"), errors);
    validate_owner_references(scope.get("ownerReferences"), &scope.path.field("ownerReferences"), errors);
}

/// Validates the keys and the total size of annotations. Keys are lowercased before the check.
pub fn validate_annotations(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (key, _) in value.entries() {
        for message in formats::validate_qualified_name(&key.to_lowercase()) {
            errors.push(FieldError::invalid(path.text(), &key[..], message));
        }
    }
    validate_annotations_size(value, path, errors);
}

pub fn validate_annotations_size(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut size = 0;
    for (key, value) in value.entries() {
        size += key.len() + value.as_str().map_or(0, str::len);
    }
    if size > ANNOTATIONS_MAX {
        errors.push(FieldError::too_long(path.text(), ANNOTATIONS_MAX));
    }
}

fn validate_owner_references(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut controller: Option<String> = None;
    for (index, owner) in value.items().iter().enumerate() {
        let place = path.index(index);
        let text = |name: &str| owner.get(name).and_then(Value::as_str).unwrap_or("");
        let api_version = text("apiVersion");
        if api_version.ends_with('/') || api_version.matches('/').count() > 1 {
            errors.push(FieldError::invalid(
                place.child("apiVersion"),
                api_version,
                "must be <group>/<version> or <version>",
            ));
        }
        for field in ["apiVersion", "kind", "name", "uid"] {
            if text(field).is_empty() {
                errors.push(FieldError::required(place.child(field), "must not be empty"));
            }
        }
        if api_version == "v1" && text("kind") == "Event" {
            let detail = "/v1, Kind=Event is disallowed from being an owner";
            errors.push(FieldError::invalid(place.text(), owner.clone(), detail));
        }
        if owner.get("controller").and_then(Value::as_bool) == Some(true) {
            let name = format!("{}/{}", text("kind"), text("name"));
            match &controller {
                None => controller = Some(name),
                Some(first) => errors.push(FieldError::invalid(
                    path.text(),
                    value.clone(),
                    format!(
                        "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {name}"
                    ),
                )),
            }
        }
    }
}

fn check_finalizers(valid: Finalizers, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (value, path) = (scope.get("finalizers"), &scope.path.field("finalizers"));
    let list = value.items();
    for finalizer in list {
        let text = finalizer.as_str().unwrap_or("");
        check_format(formats::validate_qualified_name, text, path, errors);
    }
    if valid == Finalizers::Standard {
        validate_standard_finalizers(list, path, errors);
    }
    let has = |name: &str| list.iter().any(|f| f.as_str() == Some(name));
    if has("orphan") && has("foregroundDeletion") {
        let detail = "finalizer foregroundDeletion and orphan cannot be both set";
        errors.push(FieldError::invalid(path.text(), value.clone(), detail));
    }
}

/// Checks that each finalizer without a domain is one of Kubernetes' own.
fn validate_standard_finalizers(list: &[Value], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (index, finalizer) in list.iter().enumerate() {
        let text = finalizer.as_str().unwrap_or("");
        if !text.contains('/') && !matches!(text, "kubernetes" | "orphan" | "foregroundDeletion") {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(path.index(index).text(), text, detail));
        }
    }
}

fn validate_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let old = |name: &str| scope.old.and_then(|old| old.get(name)).unwrap_or(&NULL);
    if !old("deletionTimestamp").is_null() {
        let known: BTreeSet<&str> = old("finalizers").items().iter().filter_map(Value::as_str).collect();
        let current = scope.get("finalizers").items().iter().filter_map(Value::as_str);
        let mut new: Vec<String> = current.filter(|name| !known.contains(name)).map(quote).collect();
        new.sort();
        new.dedup();
        if !new.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                new.join(", ")
            );
            errors.push(FieldError::forbidden(scope.path.child("finalizers"), detail));
        }
    }
    if scope.text("resourceVersion").is_empty() && !old("resourceVersion").is_empty() {
        errors.push(FieldError::invalid(scope.path.child("resourceVersion"), "", "must be specified for an update"));
    }
    let generation = scope.get("generation").as_i64().unwrap_or(0);
    if generation < old("generation").as_i64().unwrap_or(0) {
        errors.push(FieldError::invalid(scope.path.child("generation"), generation, "must not be decremented"));
    }
    let fixed = ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"];
    for field in fixed {
        let value = scope.get(field);
        if semantic_eq(value, old(field)) {
            continue;
        }
        let shown = match (value, field) {
            (Value::Null, "name" | "namespace" | "uid") => Value::from(""),
            (value, _) => value.clone(),
        };
        errors.push(FieldError::invalid(scope.path.child(field), shown, "field is immutable"));
    }
    validate_common_metadata(scope, errors);
}
