//! The defaults of a PodSpec that earlier releases did not set. Each default checks the stored object first, so
//! that an update does not change a spec that was stored without that default.

use knarr_value::Value;

const FIELDS: [&str; 2] = ["serviceAccountName", "serviceAccount"];

/// The paths of the PodSpec in a CronJob, other workloads, a PodTemplate and a Pod.
const POD_SPEC_PATHS: [&[&str]; 4] = [
    &["spec", "jobTemplate", "spec", "template", "spec"],
    &["spec", "template", "spec"],
    &["template", "spec"],
    &["spec"],
];

/// Sets the late defaults in a Pod or a pod template.
pub fn apply(object: &mut Value, old: Option<&Value>) {
    let Some(place) = POD_SPEC_PATHS.into_iter().find(|place| object.path(place).is_some()) else { return };
    // Leave the template of an owned object unchanged. A controller finds its objects by comparing their templates with
    // the owner's template, so the two must stay equal.
    if place.contains(&"template") && object.path(&["metadata", "ownerReferences"]).is_some() {
        return;
    }
    let Some(spec) = object.path_mut(place) else { return };
    let old = old.and_then(|old| old.path(place));
    super::defaults::default_env_file_refs(spec, old);
    // Copy `serviceAccountName` to its deprecated alias `serviceAccount`, unless an update changes neither field.
    let unchanged = old.is_some_and(|old| FIELDS.iter().all(|field| old.get(field) == spec.get(field)));
    if let Some(name) = spec.get(FIELDS[0]).filter(|name| !unchanged && spec.get(FIELDS[1]) != Some(name)).cloned() {
        spec.set_path(&FIELDS[1..], name);
    }
}
