//! Drops the fields of a PodSpec whose feature gates are off in Kubernetes 1.34, unless the stored object has them.
//!
//! Source: kubernetes `pkg/api/pod/util.go`, DropDisabledPodFields.

use knarr_value::Value;

use super::CONTAINER_LISTS;

/// The paths of feature-gated PodSpec fields. A path through a list applies to each item.
const GATED_SPEC_FIELDS: [&[&str]; 5] = [
    &["ephemeralContainers", "restartPolicy"],
    &["ephemeralContainers", "restartPolicyRules"],
    &["hostnameOverride"],
    &["volumes", "projected", "sources", "clusterTrustBundle"],
    &["volumes", "projected", "sources", "podCertificate"],
];
const GATED_CONTAINER_FIELDS: [&[&str]; 2] = [&["env", "valueFrom", "fileKeyRef"], &["lifecycle", "stopSignal"]];

/// The paths of the PodSpec in a CronJob, other workloads, a PodTemplate and a Pod.
const POD_SPEC_PATHS: [&[&str]; 4] = [
    &["spec", "jobTemplate", "spec", "template", "spec"],
    &["spec", "template", "spec"],
    &["template", "spec"],
    &["spec"],
];

/// Drops the gated fields of a Pod's status.
pub fn drop_gated_status_fields(status: &mut Value) {
    for field in ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"] {
        remove_nested_field(status, &[field, "allocatedResourcesStatus"]);
    }
}

/// Drops the gated fields of a Pod or a pod template.
pub fn drop_gated_fields(object: &mut Value, old: Option<&Value>) {
    let Some(place) = POD_SPEC_PATHS.into_iter().find(|place| object.path(place).is_some()) else { return };
    // Leave owned templates unchanged, because a controller finds its objects by comparing them with its own template.
    if place.contains(&"template") && object.path(&["metadata", "ownerReferences"]).is_some() {
        return;
    }
    let Some(spec) = object.path_mut(place) else { return };
    let old = old.and_then(|old| old.path(place));
    drop_unless_stored(spec, old, &GATED_SPEC_FIELDS);
    sync_service_account_alias(spec, old);
    for field in CONTAINER_LISTS {
        if let Some(containers) = spec.get_mut(field) {
            drop_unless_stored(containers, old.and_then(|old| old.get(field)), &GATED_CONTAINER_FIELDS);
        }
    }
}

/// Copies `serviceAccountName` to its deprecated alias `serviceAccount`, unless an update changes neither.
fn sync_service_account_alias(spec: &mut Value, old: Option<&Value>) {
    const FIELDS: [&str; 2] = ["serviceAccountName", "serviceAccount"];
    let unchanged = old.is_some_and(|old| FIELDS.iter().all(|field| old.get(field) == spec.get(field)));
    if let Some(name) = spec.get(FIELDS[0]).filter(|name| !unchanged && spec.get(FIELDS[1]) != Some(name)).cloned() {
        spec.set_path(&FIELDS[1..], name);
    }
}

fn drop_unless_stored(value: &mut Value, old: Option<&Value>, paths: &[&[&str]]) {
    for path in paths.iter().filter(|path| !old.is_some_and(|old| has_nested_field(old, path))) {
        remove_nested_field(value, path);
    }
}

fn has_nested_field(value: &Value, path: &[&str]) -> bool {
    match (value, path) {
        (_, []) => true,
        (Value::List(items), _) => items.iter().any(|item| has_nested_field(item, path)),
        (_, [field, rest @ ..]) => value.get(field).is_some_and(|child| has_nested_field(child, rest)),
    }
}

fn remove_nested_field(value: &mut Value, path: &[&str]) {
    match (value, path) {
        (Value::List(items), _) => items.iter_mut().for_each(|item| remove_nested_field(item, path)),
        // Drop the lifecycle too if it becomes empty.
        (Value::Map(map), ["lifecycle", field])
            if map
                .get("lifecycle")
                .and_then(Value::as_map)
                .is_some_and(|all| all.len() == 1 && all.contains_key(field)) =>
        {
            map.remove("lifecycle");
        }
        (Value::Map(map), [field]) => drop(map.remove(field)),
        (Value::Map(map), [field, rest @ ..]) => {
            map.get_mut(field).into_iter().for_each(|child| remove_nested_field(child, rest))
        }
        _ => {}
    }
}
