//! Rules for the in-place resize of a pod. It changes CPU and memory of containers and sidecars, and nothing else.
//!
//! Source: kubernetes `pkg/registry/core/pod/strategy.go` (podResizeStrategy), `ValidatePodResize`.

use knarr_pod::{MIRROR, is_sidecar};
use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_value::Value;

use super::update::set_or_remove;
use crate::{list, text};

const RESIZABLE_LISTS: [&str; 2] = ["initContainers", "containers"];
const RESOURCE_LISTS: [&str; 2] = ["requests", "limits"];
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Reverts all changes of a resize request except to container resources and resize policies. Added, removed or renamed
/// containers are kept, so that validation rejects them.
pub fn prepare_resize(pod: &mut Value, old: Option<&Value>) {
    let Some(old) = old else { return };
    let was = old.get("spec").unwrap_or(&NULL);
    let now = pod.get("spec").unwrap_or(&NULL);
    if RESIZABLE_LISTS.iter().any(|field| list(now, field).len() != list(was, field).len()) {
        return;
    }
    let mut spec = was.clone();
    for field in RESIZABLE_LISTS {
        let merged = merge_container_resources(list(now, field), list(was, field));
        if !merged.is_empty() {
            set_or_remove(&mut spec, field, Some(&Value::List(merged)));
        }
    }
    set_or_remove(pod, "spec", Some(&spec));
    set_or_remove(pod, "status", old.get("status"));
    if let Some(metadata) = pod.get_mut("metadata") {
        for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
            set_or_remove(metadata, field, old.path(&["metadata", field]));
        }
    }
}

fn merge_container_resources(new: &[Value], old: &[Value]) -> Vec<Value> {
    if new.iter().zip(old).any(|(new, old)| text(new, "name") != text(old, "name")) {
        return new.to_vec();
    }
    let one = |(new, old): (&Value, &Value)| {
        let mut merged = old.clone();
        for field in ["resources", "resizePolicy"] {
            set_or_remove(&mut merged, field, new.get(field));
        }
        merged
    };
    new.iter().zip(old).map(one).collect()
}

/// Validates an update through the `resize` subresource.
pub fn validate_resize(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let before = scope.old.unwrap_or(&NULL);
    let (new, old) = (scope.get("spec"), before.get("spec").unwrap_or(&NULL));
    if let Some(why) = unsupported_reason(before, old, new) {
        errors.clear();
        errors.push(FieldError::forbidden("", why));
        return;
    }
    let path = scope.path.field("spec");
    let class = match before.str_at(&["status", "qosClass"]) {
        "" => knarr_pod::qos::class(old),
        known => known,
    };
    if class != knarr_pod::qos::class(new) {
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid(path.text(), before.str_at(&["status", "qosClass"]), detail));
    }
    let statuses = list(before.get("status").unwrap_or(&NULL), "containerStatuses");
    let running = statuses.iter().find(|status| status.path(&["state", "running"]).is_some());
    if running.is_some_and(|status| status.get("resources").is_none()) {
        errors.push(FieldError::forbidden(path.text(), "Pod running on node without support for resize"));
    }
    if !validate_containers_unchanged(&path, new, old, errors) {
        return;
    }
    for field in RESIZABLE_LISTS {
        let place = path.field(field);
        for (index, (now, was)) in list(new, field).iter().zip(list(old, field)).enumerate() {
            if field == "containers" || is_sidecar(was) {
                validate_no_resources_removed(&place.index(index), now, was, errors);
            }
        }
    }
    for field in ["containers", "initContainers"] {
        for (now, was) in list(new, field).iter().zip(list(old, field)) {
            let (is_valid, why) = match (field, is_sidecar(was)) {
                ("containers", _) => (differs_only_in_resizable(now, was), "only cpu and memory resources are mutable"),
                (_, true) => (
                    differs_only_in_resizable(now, was),
                    "only cpu and memory resources for sidecar containers are mutable",
                ),
                _ => (semantic_eq(now, was), "resources for non-sidecar init containers are immutable"),
            };
            if !is_valid {
                errors.push(FieldError::forbidden(path.text(), why));
            }
        }
    }
}

/// Returns why the pod does not support resizing, or None if it does.
fn unsupported_reason(pod: &Value, old: &Value, new: &Value) -> Option<&'static str> {
    let has_pod_resources = |spec: &Value| {
        RESOURCE_LISTS
            .iter()
            .any(|amounts| spec.path(&["resources", amounts]).is_some_and(|amounts| !amounts.is_empty()))
    };
    if has_pod_resources(old) || has_pod_resources(new) {
        return Some("pods with pod-level resources cannot be resized");
    }
    if pod.path(&["metadata", "annotations", MIRROR]).is_some() {
        return Some("static pods cannot be resized");
    }
    (old.str_at(&["os", "name"]) == "windows").then_some("windows pods cannot be resized")
}

/// Checks that the list of containers is unchanged. Returns false if they cannot be compared further.
fn validate_containers_unchanged(path: &Path<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) -> bool {
    let before = errors.len();
    for field in ["containers", "initContainers"] {
        let (now, was, place) = (list(new, field), list(old, field), path.field(field));
        if now.len() != was.len() {
            errors.push(FieldError::forbidden(place.text(), format!("{field} may not be added or removed on resize")));
            continue;
        }
        for (index, (now, was)) in now.iter().zip(was).enumerate() {
            if text(now, "name") != text(was, "name") {
                let detail = format!("{field} may not be renamed or reordered on resize");
                errors.push(FieldError::forbidden(place.index(index).child("name"), detail));
            }
        }
    }
    errors.len() == before
}

/// Rejects a resize that removes a request or limit.
fn validate_no_resources_removed(path: &Path<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    for amounts in RESOURCE_LISTS {
        let now = new.path(&["resources", amounts]).unwrap_or(&NULL);
        let mut was = old.path(&["resources", amounts]).and_then(Value::as_map).into_iter().flat_map(|map| map.iter());
        if was.any(|(name, _)| now.get(name).is_none()) {
            let detail = format!("resource {amounts} cannot be removed");
            errors.push(FieldError::forbidden(path.field("resources").child(amounts), detail));
        }
    }
}

/// Whether a container changed only in CPU and memory. Newly added requests or limits are left to the QoS class check.
fn differs_only_in_resizable(new: &Value, old: &Value) -> bool {
    let rest = |container: &Value| {
        let mut rest = container.clone();
        set_or_remove(&mut rest, "resources", None);
        rest
    };
    let other = |container: &Value, amounts: &str| {
        let mut amounts = container.path(&["resources", amounts]).cloned().unwrap_or_default();
        for name in RESIZABLE {
            set_or_remove(&mut amounts, name, None);
        }
        if amounts.is_empty() { Value::Null } else { amounts }
    };
    let had = |amounts: &str| old.path(&["resources", amounts]).is_some();
    semantic_eq(&rest(new), &rest(old))
        && old.path(&["resources", "claims"]).is_none()
        && RESOURCE_LISTS.iter().all(|amounts| !had(amounts) || semantic_eq(&other(new, amounts), &other(old, amounts)))
}
