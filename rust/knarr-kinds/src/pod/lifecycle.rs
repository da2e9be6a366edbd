//! Graceful deletion of pods, and Bindings, which set a pod's node.

use knarr_base::WallTime;
use knarr_schema::behavior::{Behavior, Cluster, Refusal};
use knarr_schema::error::quote;
use knarr_schema::path::Path;
use knarr_schema::rules::NULL;
use knarr_schema::rules::meta::{validate_annotations, validate_annotations_size};
use knarr_schema::rules::selector::validate_labels;
use knarr_schema::{FieldError, metadata};
use knarr_value::{Map, Str, TypeTable, Value, value};

use super::annotations::validate_annotations_at;

/// The labels that a pod gets from its node.
const TOPOLOGY_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];
const SPEC: &str = "io.k8s.api.core.v1.PodSpec";
const STATUS: &str = "io.k8s.api.core.v1.PodStatus";

pub struct PodBehavior;

impl Behavior for PodBehavior {
    /// Copies the node's topology labels to a Binding, or to a new pod that names its node (PodTopologyLabels).
    fn mutate(&self, cluster: &dyn Cluster, new: &mut Value, old: Option<&Value>, subresource: &str, _: WallTime) {
        let node = match subresource {
            "" if old.is_none() => new.str_at(&["spec", "nodeName"]),
            "binding" if new.str_at(&["target", "kind"]) == "Node" => new.str_at(&["target", "name"]),
            _ => "",
        };
        if !node.is_empty() {
            let labels = cluster.labels("nodes", node, &TOPOLOGY_LABELS);
            merge_metadata(new, "labels", labels.into_iter().map(|(key, value)| (key, value.into())));
        }
    }

    /// Chooses the grace period, like CheckGracefulDelete. An unscheduled or finished pod gets none.
    fn grace_seconds(&self, pod: &Value, asked: Option<i64>) -> Option<i64> {
        let unscheduled = pod.str_at(&["spec", "nodeName"]).is_empty();
        let ended = matches!(pod.str_at(&["status", "phase"]), "Failed" | "Succeeded");
        if unscheduled || ended {
            return Some(0);
        }
        let own = || pod.path(&["spec", "terminationGracePeriodSeconds"]).and_then(Value::as_i64).unwrap_or(0);
        let seconds = asked.unwrap_or_else(own);
        Some(if seconds < 0 { 1 } else { seconds })
    }

    /// Binds a pod: sets its node and PodScheduled, copies the Binding's labels and annotations to it, and clears its
    /// nominated node (BindingREST.setPodNodeAndMetadata). The pod's managedFields do not change.
    fn create_subresource(
        &self,
        subresource: &str,
        binding: &Value,
        pod: &mut Value,
        types: &TypeTable,
        now: WallTime,
    ) -> Result<(), Refusal> {
        if subresource != "binding" {
            return Err(Refusal::Failed(format!("a pod has no {subresource} to create")));
        }
        validate_binding(binding)?;
        let node = binding.str_at(&["target", "name"]);
        let name = metadata::name(pod);
        for (field, called) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
            let (given, stored) = (metadata::text(binding, field), metadata::text(pod, field));
            if !given.is_empty() && given != stored {
                return Err(Refusal::Precondition(format!(
                    "StorageError: invalid object, Code: 4, Key: /registry/pods/{}/{name}, ResourceVersion: 0, \
                     AdditionalErrorMsg: Precondition failed: {called} in precondition: {given}, {called} in object \
                     meta: {stored}",
                    metadata::text(pod, "namespace")
                )));
            }
        }
        let refused = if metadata::is_deleting(pod) {
            Some(format!("pod {name} is being deleted, cannot be assigned to a host"))
        } else if !pod.str_at(&["spec", "nodeName"]).is_empty() {
            Some(format!("pod {name} is already assigned to node {}", quote(pod.str_at(&["spec", "nodeName"]))))
        } else if pod.path(&["spec", "schedulingGates"]).is_some_and(|gates| !gates.is_empty()) {
            Some(format!("pod {name} has non-empty .spec.schedulingGates"))
        } else {
            None
        };
        if let Some(why) = refused {
            return Err(Refusal::Conflict(why));
        }
        metadata::insert_in_order(types, SPEC, pod.make_map().entry("spec").make_map(), "nodeName", node);
        let is_annotated = !metadata_field(binding, "annotations").is_empty();
        let before = is_annotated.then(|| pod.clone());
        for field in ["labels", "annotations"] {
            let entries = binding.path(&["metadata", field]).and_then(Value::as_map);
            let entries = entries.into_iter().flat_map(Map::iter);
            merge_metadata(pod, field, entries.map(|(key, value)| (key.clone(), value.clone())));
        }
        pod.remove_path(&["status", "nominatedNodeName"]);
        mark_scheduled(types, pod.make_map().entry("status").make_map(), now);
        before.map_or(Ok(()), |before| validate_merged_annotations(pod, &before))
    }
}

fn metadata_field<'v>(object: &'v Value, field: &str) -> &'v Value {
    object.path(&["metadata", field]).unwrap_or(&NULL)
}

/// Validates a Binding's target, annotations and labels. As in Kubernetes, failures are reported as an internal error.
fn validate_binding(binding: &Value) -> Result<(), Refusal> {
    let mut errors = Vec::new();
    let kind = binding.str_at(&["target", "kind"]);
    if !matches!(kind, "" | "Node") {
        errors.push(FieldError::not_supported("target.kind", kind, &["Node", "<empty>"]));
    }
    if binding.str_at(&["target", "name"]).is_empty() {
        errors.push(FieldError::required("target.name", ""));
    }
    let path = Path::ROOT.field("metadata");
    validate_annotations(metadata_field(binding, "annotations"), &path.field("annotations"), &mut errors);
    validate_labels(metadata_field(binding, "labels"), &path.field("labels"), &mut errors);
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    match &messages[..] {
        [] => Ok(()),
        [only] => Err(Refusal::Internal(only.clone())),
        all => Err(Refusal::Internal(format!("[{}]", all.join(", ")))),
    }
}

/// Checks the pod's annotations after the Binding's annotations were added. The rules are those for a pod update.
fn validate_merged_annotations(pod: &Value, before: &Value) -> Result<(), Refusal> {
    let parent = Path::ROOT.field("metadata");
    let path = parent.field("annotations");
    let mut errors = Vec::new();
    validate_annotations_at(pod, Some(before), &path, &mut errors);
    validate_annotations_size(metadata_field(pod, "annotations"), &path, &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(Refusal::Invalid(errors)) }
}

/// Sets labels or annotations, and keeps them sorted, so that a later no-op update does not look like a change.
fn merge_metadata(object: &mut Value, field: &str, entries: impl Iterator<Item = (Str, Value)>) {
    let mut entries = entries.peekable();
    if entries.peek().is_some() {
        let map = metadata::metadata(object).entry(field).make_map();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map.sort_keys();
    }
}

/// Sets the condition PodScheduled to True. If it is already True, it keeps its transition time, but loses all other
/// fields.
fn mark_scheduled(types: &TypeTable, status: &mut Map, now: WallTime) {
    let mut conditions = match status.remove("conditions") {
        Some(Value::List(conditions)) => conditions,
        _ => Vec::new(),
    };
    let old = conditions.iter_mut().find(|condition| condition.str_at(&["type"]) == "PodScheduled");
    let since = old
        .as_ref()
        .filter(|condition| condition.str_at(&["status"]) == "True")
        .and_then(|condition| condition.get("lastTransitionTime").cloned());
    let condition = value!({
        "type": "PodScheduled",
        "status": "True",
        "lastProbeTime": null,
        "lastTransitionTime": (since.unwrap_or_else(|| Value::from(metadata::timestamp(now)))),
    });
    match old {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
    metadata::insert_in_order(types, STATUS, status, "conditions", Value::List(conditions));
}
