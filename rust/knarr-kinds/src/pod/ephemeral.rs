//! Ephemeral containers: they can be added to a running pod for debugging, but not changed or removed.

use std::collections::BTreeSet;

use knarr_pod::MIRROR;
use knarr_schema::FieldError;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};

use super::update::format_spec_diff;
use crate::{index_by_field, list, text};

/// Checks a PodSpec on an update through the subresource. Container names must be unique within the pod, and each
/// target container must exist. Existing ephemeral containers must not change.
pub fn validate_containers_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let containers = ["containers", "initContainers"].into_iter().flat_map(|field| list(scope.value, field));
    let others: BTreeSet<&str> = containers.map(|container| text(container, "name")).collect();
    let path = scope.path.field("ephemeralContainers");
    let new = list(scope.value, "ephemeralContainers");
    let mut seen = BTreeSet::new();
    for (index, container) in new.iter().enumerate() {
        let (place, name) = (path.index(index), text(container, "name"));
        if others.contains(name) || !seen.insert(name) {
            errors.push(FieldError::duplicate(place.child("name"), name));
        }
        let target = text(container, "targetContainerName");
        if !target.is_empty() && !others.contains(target) {
            errors.push(FieldError::not_found(place.child("targetContainerName"), target));
        }
    }
    let new = index_by_field(new, "name");
    for old in list(scope.old.unwrap_or(&NULL), "ephemeralContainers") {
        let name = text(old, "name");
        let why = match new.get(name) {
            None => "may not be removed\n".to_owned(),
            Some(new) if !semantic_eq(new, old) => format!("may not be changed\n{}", format_spec_diff(old, new)),
            Some(_) => continue,
        };
        errors.push(FieldError::forbidden(path.text(), format!("existing ephemeral containers {name:?} {why}")));
    }
}

/// Rejects ephemeral containers in a mirror pod. The node runs that pod from a file and would ignore them.
pub fn validate_not_mirror_pod(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = ["spec", "ephemeralContainers"];
    let changed = scope.value.path(&path) != scope.old.and_then(|old| old.path(&path));
    if changed && scope.value.path(&["metadata", "annotations", MIRROR]).is_some() {
        errors.push(FieldError::forbidden("[]", "static pods do not support ephemeral containers"));
    }
}
