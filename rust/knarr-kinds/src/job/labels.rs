//! Generates a Job's selector and pod labels from its uid, so that the Job matches only its own pods. Source:
//! kubernetes `pkg/registry/batch/job/strategy.go`.

use knarr_schema::prepare::set_or_remove;
use knarr_schema::rules::{NULL, is_unset};
use knarr_value::Value;

pub const UID_LABEL: &str = "batch.kubernetes.io/controller-uid";
pub const NAME_LABEL: &str = "batch.kubernetes.io/job-name";
/// The legacy Job labels without a domain prefix, which clients still use in selectors.
pub const OLD_UID_LABEL: &str = "controller-uid";
pub const OLD_NAME_LABEL: &str = "job-name";

/// Generates the selector and labels of a new Job, unless `manualSelector` is set. Values from the user are kept, and
/// validation rejects them if they are wrong.
pub fn generate_selector(job: &mut Value, _: Option<&Value>) {
    if job.path(&["spec", "manualSelector"]).and_then(Value::as_bool) == Some(true) {
        return;
    }
    let (uid, name) = (job.str_at(&["metadata", "uid"]).to_owned(), job.str_at(&["metadata", "name"]).to_owned());
    let labels = [(OLD_NAME_LABEL, &name), (NAME_LABEL, &name), (OLD_UID_LABEL, &uid), (UID_LABEL, &uid)];
    add_labels(job, &["spec", "template", "metadata", "labels"], &labels);
    add_labels(job, &["spec", "selector", "matchLabels"], &[(UID_LABEL, &uid)]);
}

fn add_labels(job: &mut Value, path: &[&str], labels: &[(&str, &String)]) {
    let mut map = job.path(path).and_then(Value::as_map).cloned().unwrap_or_default();
    for (key, value) in labels {
        if !map.contains_key(key) {
            map.insert(*key, value.as_str());
        }
    }
    map.sort_keys();
    let path: Vec<_> = path.iter().map(|step| (*step).into()).collect();
    set_or_remove(job, &path, Value::Map(map));
}

/// Copies the pod template's labels to a Job that has none.
pub fn default_labels(job: &mut Value, _: Option<&Value>) {
    if is_unset(job.path(&["metadata", "labels"]).unwrap_or(&NULL)) {
        let labels = job.path(&["spec", "template", "metadata", "labels"]).unwrap_or(&NULL).clone();
        if !is_unset(&labels) {
            set_or_remove(job, &["metadata".into(), "labels".into()], labels);
        }
    }
}
