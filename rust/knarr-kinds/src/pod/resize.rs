//! Rules for the in-place resize of a pod. It changes CPU and memory of the pod and its containers, and nothing else.
//!
//! Source: kubernetes `pkg/registry/core/pod/strategy.go` (podResizeStrategy), `ValidatePodResize`.

use knarr_pod::{MIRROR, is_sidecar};
use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_value::Value;

use super::defaults::complete_pod_level_resources;
use super::update::set_or_remove;
use crate::{list, text};

const RESIZABLE_LISTS: [&str; 2] = ["initContainers", "containers"];
const RESOURCE_LISTS: [&str; 2] = ["requests", "limits"];
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Reverts all changes in a resize request, except those to resources and resize policies. Adding, removing or renaming
/// a container is not reverted either, so that validation rejects the request.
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
    set_or_remove(&mut spec, "resources", now.get("resources").or(was.get("resources")));
    set_or_remove(pod, "spec", Some(&spec));
    complete_pod_level_resources(pod);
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
    if let Some(why) = unsupported_reason(before, old) {
        errors.clear();
        errors.push(FieldError::forbidden("[]", why));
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
    validate_no_resources_removed(&path, "pod-level resource", new, old, errors);
    if !only_resizable_resources_differ(new, old) {
        errors.push(FieldError::forbidden(path.text(), "only cpu and memory resources are mutable at pod-level"));
    }
    if !validate_containers_unchanged(&path, new, old, errors) {
        return;
    }
    for field in RESIZABLE_LISTS {
        let place = path.field(field);
        for (index, (now, was)) in list(new, field).iter().zip(list(old, field)).enumerate() {
            validate_no_resources_removed(&place.index(index), "resource", now, was, errors);
        }
    }
    let adds_empty_resources = old.get("resources").is_none() && new.get("resources").is_some_and(Value::is_empty);
    let mut containers = list(new, "containers").iter().zip(list(old, "containers"));
    if adds_empty_resources || containers.any(|(now, was)| !differs_only_in_resizable(now, was)) {
        errors.push(FieldError::forbidden(path.text(), "only cpu and memory resources are mutable"));
    }
    for (index, (now, was)) in list(new, "initContainers").iter().zip(list(old, "initContainers")).enumerate() {
        validate_init_container(&path.field("initContainers").index(index), now, was, errors);
    }
}

fn validate_init_container(path: &Path<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    if !differs_only_in_resizable(new, old) {
        let detail = "only cpu and memory resources for init or sidecar containers are mutable";
        errors.push(FieldError::forbidden(path.text(), detail));
    }
    let restarts = list(new, "resizePolicy").iter().any(|policy| text(policy, "restartPolicy") == "RestartContainer");
    if restarts && !is_sidecar(new) && !semantic_eq(new, old) {
        let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
        errors.push(FieldError::forbidden(path.text(), detail));
    }
}

/// Returns why the pod does not support resizing, or None if it does.
fn unsupported_reason(pod: &Value, old: &Value) -> Option<&'static str> {
    if pod.path(&["metadata", "annotations", MIRROR]).is_some() {
        return Some("static pods cannot be resized");
    }
    (old.str_at(&["os", "name"]) == "windows").then_some("windows pods cannot be resized")
}

/// Checks that the list of containers is unchanged. Returns false if the old and new lists cannot be compared further.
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

/// Rejects a resize that removes a request or limit of a container or a PodSpec. `what` begins the message.
fn validate_no_resources_removed(path: &Path<'_>, what: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    for amounts in RESOURCE_LISTS {
        let now = new.path(&["resources", amounts]).unwrap_or(&NULL);
        let mut was = old.path(&["resources", amounts]).and_then(Value::as_map).into_iter().flat_map(|map| map.iter());
        if was.any(|(name, _)| now.get(name).is_none()) {
            let detail = format!("{what} {amounts} cannot be removed");
            errors.push(FieldError::forbidden(path.field("resources").child(amounts), detail));
        }
    }
}

/// Whether a container changed only in CPU and memory.
fn differs_only_in_resizable(new: &Value, old: &Value) -> bool {
    let rest = |container: &Value| {
        let mut rest = container.clone();
        set_or_remove(&mut rest, "resources", None);
        rest
    };
    semantic_eq(&rest(new), &rest(old)) && only_resizable_resources_differ(new, old)
}

/// Whether the `resources` of a container or a PodSpec changed only in CPU and memory.
fn only_resizable_resources_differ(new: &Value, old: &Value) -> bool {
    let fixed = |holder: &Value| {
        let mut resources = holder.get("resources").cloned().unwrap_or_default();
        for amounts in RESOURCE_LISTS {
            for name in RESIZABLE {
                resources.remove_path(&[amounts, name]);
            }
            if resources.get(amounts).is_some_and(Value::is_empty) {
                resources.remove_path(&[amounts]);
            }
        }
        resources
    };
    semantic_eq(&fixed(new), &fixed(old))
}
