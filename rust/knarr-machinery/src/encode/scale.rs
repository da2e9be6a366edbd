//! The Scale that shows an object's number of replicas.

use knarr_schema::doc::ScaleDoc;
use knarr_value::{LabelSelector, Map, Value, value};

/// The autoscaling/v1 Scale of an object.
pub(crate) fn scale_of(scale: &ScaleDoc, object: &Value) -> Value {
    let at = |path: &str| object.path(&path.split('.').collect::<Vec<_>>());
    let replicas = |path: &str| at(path).and_then(Value::as_i64).unwrap_or(0);
    let mut metadata = Map::new();
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object.path(&["metadata", field]) {
            metadata.insert(field, value.clone());
        }
    }
    let mut spec = Map::new();
    let wanted = replicas(&scale.spec_replicas);
    if wanted != 0 {
        spec.insert("replicas", wanted);
    }
    let mut status = Map::new();
    status.insert("replicas", replicas(&scale.status_replicas));
    let selector = at(&scale.selector).and_then(|selector| match selector {
        Value::Map(labels) if scale.labels => Some(LabelSelector::from_labels(labels).to_string()),
        // Custom objects store the selector as a string.
        Value::Str(text) => Some(text.to_string()),
        selector => LabelSelector::from_value(selector).ok().map(|selector| selector.to_string()),
    });
    if let Some(selector) = selector.filter(|text| !text.is_empty()) {
        status.insert("selector", selector);
    }
    value!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": (Value::Map(metadata)),
        "spec": (Value::Map(spec)),
        "status": (Value::Map(status)),
    })
}
