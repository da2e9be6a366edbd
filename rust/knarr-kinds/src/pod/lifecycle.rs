//! Graceful deletion of pods, and Bindings, which set a pod's node.

use knarr_base::WallTime;
use knarr_schema::behavior::{Behavior, Refusal};
use knarr_schema::error::quote;
use knarr_schema::metadata;
use knarr_value::{Map, TypeTable, Value, value};

const SPEC: &str = "io.k8s.api.core.v1.PodSpec";
const STATUS: &str = "io.k8s.api.core.v1.PodStatus";

pub struct PodBehavior;

impl Behavior for PodBehavior {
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

    /// Binds a pod: sets its node, the Binding's annotations, and PodScheduled (BindingREST.setPodNodeAndMetadata). The
    /// nominated node and managedFields do not change. The Binding's labels are not copied, because
    /// PodTopologyLabelsAdmission is alpha in 1.34.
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
        let kind = binding.str_at(&["target", "kind"]);
        if !matches!(kind, "" | "Node") {
            let kind = quote(kind);
            let supported = "supported values: \"Node\", \"<empty>\"";
            return Err(Refusal::Internal(format!("target.kind: Unsupported value: {kind}: {supported}")));
        }
        let node = binding.str_at(&["target", "name"]);
        if node.is_empty() {
            return Err(Refusal::Internal("target.name: Required value".to_owned()));
        }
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
        let annotations = binding.path(&["metadata", "annotations"]).and_then(Value::as_map);
        for (key, value) in annotations.into_iter().flat_map(Map::iter) {
            pod.set_path(&["metadata", "annotations", key], value.clone());
        }
        mark_scheduled(types, pod.make_map().entry("status").make_map(), now);
        Ok(())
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
