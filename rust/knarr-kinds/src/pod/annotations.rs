//! Validates the pod annotations that nodes and controllers interpret. Only new and changed values are checked.
//!
//! Source: kubernetes `pkg/apis/core/validation`, ValidatePodSpecificAnnotations.

use std::collections::BTreeSet;

use knarr_pod::MIRROR;
use knarr_schema::error::quote;
use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, formats};
use knarr_value::Value;

use super::CONTAINER_LISTS;
use super::profiles::{APPARMOR, SECCOMP_CONTAINER, SECCOMP_POD};
use crate::{annotation, list, text};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

fn annotations(pod: &Value) -> impl Iterator<Item = (&str, &str)> {
    let map = pod.path(&["metadata", "annotations"]).and_then(Value::as_map);
    map.into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

/// Validates a Pod's annotations. Mirror pod and AppArmor annotations are immutable.
pub fn validate_pod_annotations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_annotations_at(scope.value, scope.old, &scope.path.field("metadata").field("annotations"), errors);
}

pub fn validate_annotations_at(pod: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(old) = old {
        let changed = annotations(old).filter(|(key, value)| annotation(pod, key) != Some(value));
        let added = annotations(pod).filter(|(key, _)| annotation(old, key).is_none());
        for (key, verb) in changed.map(|(key, _)| (key, "remove or update")).chain(added.map(|(key, _)| (key, "add"))) {
            let what = match key {
                MIRROR => "mirror pod annotation",
                _ if key.starts_with(APPARMOR) => "AppArmor annotations",
                _ => continue,
            };
            errors.push(FieldError::forbidden(path.key(key).text(), format!("may not {verb} {what}")));
        }
    }
    validate_annotation_values(pod, old, path, errors);
}

/// Validates a pod template's annotations. As in Kubernetes, error paths omit `metadata`.
pub fn validate_template_annotations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    validate_annotation_values(scope.value, scope.old, &scope.path.field("annotations"), errors);
}

fn validate_annotation_values(pod: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let spec = pod.get("spec").unwrap_or(&NULL);
    let mut containers: Option<BTreeSet<&str>> = None;
    for (key, value) in annotations(pod) {
        if old.and_then(|old| annotation(old, key)) == Some(value) {
            continue;
        }
        let invalid = |shown: &str, detail: &str| FieldError::invalid(path.key(key).text(), shown, detail);
        if key == MIRROR && text(spec, "nodeName").is_empty() {
            errors.push(invalid(value, "must set spec.nodeName if mirror pod annotation is set"));
        } else if key == DELETION_COST && !is_deletion_cost(value) {
            errors.push(invalid(value, "must be a 32bit integer"));
        } else if key == SECCOMP_POD || key.starts_with(SECCOMP_CONTAINER) {
            let shown = value.trim_prefix("localhost/");
            let invalid = |why| FieldError::invalid(path.child(key), shown, why);
            errors.extend(seccomp_errors(value).into_iter().map(invalid));
        } else if let Some(container) = key.strip_prefix(APPARMOR) {
            let names = CONTAINER_LISTS.iter().flat_map(|field| list(spec, field)).map(|one| text(one, "name"));
            if !containers.get_or_insert_with(|| names.collect()).contains(container) {
                errors.push(invalid(container, "container not found"));
            }
            if !matches!(value, "" | "runtime/default" | "unconfined") && !value.starts_with("localhost/") {
                errors.push(invalid(value, &format!("invalid AppArmor profile name: {}", quote(value))));
            }
        }
    }
}

fn is_deletion_cost(text: &str) -> bool {
    text == "0" || (!text.starts_with(['+', '0']) && text.parse::<i32>().is_ok())
}

fn seccomp_errors(profile: &str) -> Vec<String> {
    match profile.strip_prefix("localhost/") {
        Some(file) => formats::validate_local_descending_path(file),
        None if matches!(profile, "runtime/default" | "docker/default" | "unconfined") => Vec::new(),
        None => vec!["must be a valid seccomp profile".to_owned()],
    }
}
