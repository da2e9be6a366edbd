//! Reconciles the seccomp and AppArmor profiles in security contexts with those in legacy annotations.

use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_value::{Value, value};

use super::{CONTAINER_LISTS, visit_containers};
use crate::{list, text};

pub const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
pub const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
pub const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
pub const APPARMOR_FIELD: &str = "appArmorProfile";
const SECCOMP_FIELD: &str = "seccompProfile";
const APPARMOR_NAME_BYTES_MAX: usize = 4095;

/// Returns a profile from the security context of a PodSpec or container.
pub fn find_profile<'v>(holder: &'v Value, field: &str) -> Option<&'v Value> {
    holder.path(&["securityContext", field])
}

/// Converts a legacy annotation's value to a profile.
fn parse_profile_annotation(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(value!({"type": "Unconfined"})),
        "runtime/default" | "docker/default" => Some(value!({"type": "RuntimeDefault"})),
        other => other.strip_prefix("localhost/").map(|name| value!({"type": "Localhost", "localhostProfile": name})),
    }
}

fn is_windows(spec: &Value) -> bool {
    spec.str_at(&["os", "name"]) == "windows"
}

/// The key and profile of a container's AppArmor annotation, unless it only repeats the pod's profile.
pub fn container_apparmor_override(
    annotations: &Value,
    spec: &Value,
    container: &Value,
) -> Option<(String, Option<Value>)> {
    annotations.as_map()?;
    let key = format!("{APPARMOR}{}", text(container, "name"));
    let profile = parse_profile_annotation(annotations.get(&key)?.as_str()?);
    (profile.is_none() || profile.as_ref() != find_profile(spec, APPARMOR_FIELD)).then_some((key, profile))
}

/// Copies the AppArmor profiles from a new Pod's annotations to its containers' fields. Nodes read only the fields.
pub fn apparmor_from_annotations(pod: &mut Value, _old: Option<&Value>) {
    let (Some(annotations), Some(spec)) = (pod.path(&["metadata", "annotations"]), pod.get("spec")) else { return };
    let is_valid = |profile: &Value| {
        let name = profile.get("localhostProfile").and_then(Value::as_str);
        name.is_none_or(|name| !name.is_empty() && name.trim() == name && name.len() <= APPARMOR_NAME_BYTES_MAX)
    };
    let mut missing = Vec::new();
    for field in CONTAINER_LISTS.into_iter().filter(|_| !is_windows(spec)) {
        let containers = list(spec, field).iter().enumerate();
        for (index, container) in containers.filter(|(_, container)| find_profile(container, APPARMOR_FIELD).is_none())
        {
            let profile = container_apparmor_override(annotations, spec, container).and_then(|(_, profile)| profile);
            missing.extend(profile.filter(is_valid).map(|profile| (field, index, profile)));
        }
    }
    for (field, index, profile) in missing {
        if let Some(containers) = pod.path_mut(&["spec", field]).and_then(Value::as_list_mut) {
            containers[index].set_path(&["securityContext", APPARMOR_FIELD], profile);
        }
    }
}

/// Checks that the legacy annotations and the fields of a new Pod or template name the same security profiles.
pub fn validate_annotations_match(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(annotations) = scope.value.path(&["metadata", "annotations"]) else { return };
    let (spec, path) = (scope.get("spec"), scope.path.field("spec"));
    let mut compare = |key: &str, profile: Option<&Value>, holder: &Path<'_>, field: &str, what: &str| {
        let (Some(annotation), Some(profile)) = (annotations.get(key).and_then(Value::as_str), profile) else { return };
        if !matches!(text(profile, "type"), "Localhost" | "RuntimeDefault" | "Unconfined") {
            return;
        }
        let named = parse_profile_annotation(annotation).unwrap_or_else(|| NULL.clone());
        let (part, word) = match text(profile, "type") {
            kind if kind != text(&named, "type") => ("type", "type"),
            "Localhost" if named.get("localhostProfile") != profile.get("localhostProfile") => {
                ("localhostProfile", "profile")
            }
            _ => return,
        };
        let place = holder.child(&format!("securityContext.{field}.{part}"));
        errors.push(FieldError::forbidden(place, format!("{what} {word} in annotation and field must match")));
    };
    compare(SECCOMP_POD, find_profile(spec, SECCOMP_FIELD), &path, SECCOMP_FIELD, "seccomp");
    visit_containers(spec, &path, &mut |container, path| {
        let name = text(container, "name");
        let profile = find_profile(container, SECCOMP_FIELD);
        compare(&format!("{SECCOMP_CONTAINER}{name}"), profile, path, SECCOMP_FIELD, "seccomp");
        let profile = find_profile(container, APPARMOR_FIELD)
            .or(find_profile(spec, APPARMOR_FIELD))
            .filter(|_| !is_windows(spec));
        compare(&format!("{APPARMOR}{name}"), profile, path, APPARMOR_FIELD, "apparmor");
    });
}
