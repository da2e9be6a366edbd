//! Rules that exempt the objects which a workload creates from its template. An earlier release may have stored a
//! template that violates these rules. Without the exemption, such a workload could not replace its pods.

use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::text;

const WORKLOADS: [(&str, &str); 7] = [
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "StatefulSet"),
    ("batch/v1", "CronJob"),
    ("batch/v1", "Job"),
    ("v1", "ReplicationController"),
];

/// Whether the first owner of the object under validation is a built-in workload. That is true of objects created from
/// a template.
fn is_created_by_workload(scope: &Scope<'_>) -> bool {
    let mut root = scope.frame;
    while let Some(parent) = root.parent {
        root = parent;
    }
    let is_workload = |owner: &Value| WORKLOADS.contains(&(text(owner, "apiVersion"), text(owner, "kind")));
    let is_owned = |object: &Value| object.list_at(&["metadata", "ownerReferences"]).first().is_some_and(is_workload);
    // The stored owner counts too, or else the update that orphans the object would be rejected.
    is_owned(root.value) || root.old.is_some_and(is_owned)
}

/// Validates the IP address of a name server or a host alias.
pub fn validate_address(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let format =
        if is_created_by_workload(scope) { formats::validate_legacy_ip } else { formats::validate_unambiguous_ip };
    check_format(format, scope.value.as_str().unwrap_or(""), scope.path, errors);
}

/// Validates a resize policy of an init container that is not a sidecar.
pub fn validate_init_resize_policy(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let policy = scope.text("restartPolicy");
    if policy == "RestartContainer" && !is_created_by_workload(scope) {
        let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
        errors.push(FieldError::invalid(scope.path.child("restartPolicy"), policy, detail));
    }
}
