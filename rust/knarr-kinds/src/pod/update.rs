//! Rules for updates of a pod's spec. An update may only change images and deadlines, add tolerations, and remove
//! scheduling gates.

use std::collections::BTreeSet;

use knarr_schema::FieldError;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_value::Value;

use crate::list;

const UPDATABLE_FIELDS_MESSAGE: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of `spec`.
pub fn validate_spec_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (new, old) = (scope.value, scope.old.unwrap_or(&NULL));
    for field in ["containers", "initContainers"] {
        if !validate_images(scope, field, list(new, field), list(old, field), errors) {
            return;
        }
    }
    if !validate_deadline(scope, new, old, errors) {
        return;
    }
    validate_tolerations(scope, new, old, errors);
    validate_no_new_scheduling_gates(scope, new, old, errors);
    if semantic_eq(new, old) {
        return;
    }
    let reverted = revert_allowed_changes(new, old, scope, errors);
    if !semantic_eq(&reverted, old) {
        let detail = format!("{UPDATABLE_FIELDS_MESSAGE}\n{}", format_spec_diff(old, &reverted));
        errors.push(FieldError::forbidden(scope.path.text(), detail));
    }
}

/// Validates changed images. Returns false if the specs cannot be compared further.
fn validate_images(scope: &Scope<'_>, field: &str, new: &[Value], old: &[Value], errors: &mut Vec<FieldError>) -> bool {
    let path = scope.path.field(field);
    if new.len() != old.len() {
        errors.push(FieldError::forbidden(path.text(), "pod updates may not add or remove containers"));
        return false;
    }
    for (index, container) in new.iter().enumerate() {
        let image = container.get("image").and_then(Value::as_str).unwrap_or("");
        let place = path.index(index);
        if image.is_empty() {
            errors.push(FieldError::required(place.child("image"), ""));
        }
        if image.trim() != image {
            let detail = "must not have leading or trailing whitespace";
            errors.push(FieldError::invalid(place.child("image"), image, detail));
        }
    }
    true
}

fn validate_deadline(scope: &Scope<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) -> bool {
    const FIELD: &str = "activeDeadlineSeconds";
    let seconds = |spec: &Value| spec.get(FIELD).and_then(Value::as_i64);
    let detail = match (seconds(new), seconds(old)) {
        (Some(now), _) if now < 0 || now > i64::from(i32::MAX) => "must be between 0 and 2147483647, inclusive",
        (Some(now), Some(was)) if was < now => "must be less than or equal to previous value",
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.push(FieldError::invalid(scope.path.child(FIELD), Value::Null, detail));
            return true;
        }
        _ => return true,
    };
    let value = new.get(FIELD).cloned().unwrap_or_default();
    errors.push(FieldError::invalid(scope.path.child(FIELD), value, detail));
    false
}

/// Checks that existing tolerations are kept. Only their `tolerationSeconds` may change.
fn validate_tolerations(scope: &Scope<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    let comparable = |one: &Value| ["key", "operator", "value", "effect"].map(|field| one.str_at(&[field]).to_owned());
    let now: BTreeSet<_> = list(new, "tolerations").iter().map(comparable).collect();
    for was in list(old, "tolerations") {
        if !now.contains(&comparable(was)) {
            let detail = "existing toleration can not be modified except its tolerationSeconds";
            errors.push(FieldError::forbidden(scope.path.child("tolerations"), detail));
            return;
        }
    }
}

fn validate_no_new_scheduling_gates(scope: &Scope<'_>, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    let known = crate::index_by_field(list(old, "schedulingGates"), "name");
    for (index, gate) in list(new, "schedulingGates").iter().enumerate() {
        if !known.contains_key(gate.str_at(&["name"])) {
            let path = scope.path.field("schedulingGates").index(index).child("name");
            let detail =
                format!("only deletion is allowed, but found new scheduling gate '{}'", gate.str_at(&["name"]));
            errors.push(FieldError::forbidden(path, detail));
        }
    }
}

/// The new spec with all allowed changes reverted, so that every remaining difference is forbidden.
fn revert_allowed_changes(new: &Value, old: &Value, scope: &Scope<'_>, errors: &mut Vec<FieldError>) -> Value {
    let mut out = new.clone();
    for field in ["containers", "initContainers"] {
        let olds = list(old, field);
        let containers = out.get_mut(field).and_then(Value::as_list_mut);
        for (container, was) in containers.into_iter().flatten().zip(olds) {
            set_or_remove(container, "image", was.get("image"));
        }
    }
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        set_or_remove(&mut out, field, old.get(field));
    }
    let grace = |spec: &Value| spec.get("terminationGracePeriodSeconds").and_then(Value::as_i64);
    if grace(old).is_some_and(|was| was < 0) && grace(new) == Some(1) {
        set_or_remove(&mut out, "terminationGracePeriodSeconds", old.get("terminationGracePeriodSeconds"));
    }
    if !list(old, "schedulingGates").is_empty() {
        validate_gated_selector(&mut out, old, scope, errors);
        validate_gated_affinity(&mut out, old, scope, errors);
    }
    out
}

/// Checks that a gated pod's node selector only gained entries, then reverts it in `out`.
fn validate_gated_selector(out: &mut Value, old: &Value, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (now, was) = (out.get("nodeSelector").unwrap_or(&NULL), old.get("nodeSelector").unwrap_or(&NULL));
    if semantic_eq(now, was) {
        return;
    }
    let kept = was.as_map().is_none_or(|was| was.iter().all(|(key, value)| now.get(key) == Some(value)));
    if !kept {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.push(FieldError::invalid(scope.path.child("nodeSelector"), now.clone(), detail));
    }
    set_or_remove(out, "nodeSelector", old.get("nodeSelector"));
}

/// Checks that a gated pod's node affinity allows no more nodes than before, then reverts it in `out`.
fn validate_gated_affinity(out: &mut Value, old: &Value, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const TERMS: [&str; 4] =
        ["affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", "nodeSelectorTerms"];
    let stored = old.path(&TERMS[..2]);
    if out.path(&TERMS[..2]) == stored {
        return;
    }
    let [now, was] = [&*out, old].map(|spec| spec.list_at(&TERMS));
    let name = TERMS.join(".");
    let path = scope.path.field(&name);
    if !was.is_empty() && now.len() != was.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.push(FieldError::invalid(path.text(), out.path(&TERMS).cloned().unwrap_or_default(), detail));
    } else {
        for (index, (now, _)) in
            now.iter().zip(was).enumerate().filter(|(_, (now, was))| !only_adds_requirements(now, was))
        {
            let detail = "only additions are allowed (no mutations or deletions)";
            errors.push(FieldError::invalid(path.index(index).text(), now.clone(), detail));
        }
    }
    match stored {
        Some(stored) => out.set_path(&TERMS[..2], stored.clone()),
        None => drop(out.remove_path(&TERMS[..2])),
    }
    if old.get("affinity").is_none() && out.get("affinity").is_some_and(Value::is_empty) {
        set_or_remove(out, "affinity", None);
    }
}

/// Whether the new term only appends requirements to the old one. An empty term matches no node, so it must stay empty.
fn only_adds_requirements(new: &Value, old: &Value) -> bool {
    let lists = ["matchExpressions", "matchFields"].map(|field| (list(new, field), list(old, field)));
    let was_empty = lists.iter().all(|(_, old)| old.is_empty());
    lists.iter().all(|(new, old)| new.starts_with(old) && (!was_empty || new.is_empty()))
}

pub fn set_or_remove(value: &mut Value, field: &str, new: Option<&Value>) {
    let Some(map) = value.as_map_mut() else { return };
    match new {
        Some(new) => map.insert(field, new.clone()),
        None => map.remove(field),
    };
}

/// Formats the differing fields as a diff. Kubernetes prints Go structs here, which cannot be reproduced exactly.
pub fn format_spec_diff(old: &Value, new: &Value) -> String {
    let mut lines = vec!["  core.PodSpec{".to_string()];
    let added = new.entries().filter(|(name, _)| old.get(name).is_none());
    for (field, _) in old.entries().chain(added) {
        let (was, is) = (old.get(field).unwrap_or(&NULL), new.get(field).unwrap_or(&NULL));
        if semantic_eq(was, is) {
            continue;
        }
        lines.push(format!("- \t{field}: {was},"));
        lines.push(format!("+ \t{field}: {is},"));
    }
    lines.push("  }".into());
    lines.join("\n") + "\n"
}
