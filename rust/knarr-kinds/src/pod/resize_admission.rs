//! The admission plugin PodResizeValidator, which rejects a resize that the pod's node can never carry out.

use knarr_pod::resources::{Resources, pod_requests};
use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, find_object};
use knarr_schema::error::quote;
use knarr_schema::rules::NULL;
use knarr_value::Value;

pub struct PodResizeValidator;

/// Returns the name of the pod's node if the request resizes a bound pod.
fn node_of_resized_pod<'v>(request: &AdmissionRequest<'_>, pod: &'v Value) -> Option<&'v str> {
    const GENERATION: [&str; 2] = ["metadata", "generation"];
    let old = request.old.filter(|_| request.subresource == "resize")?;
    let name = pod.str_at(&["spec", "nodeName"]);
    (!name.is_empty() && old.path(&GENERATION) != pod.path(&GENERATION)).then_some(name)
}

impl Plugin for PodResizeValidator {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, pod: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Validate {
            reads.extend(node_of_resized_pod(request, pod).map(|name| ObjectQuery::new("", "nodes", "", name)));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        let Some(name) = node_of_resized_pod(request, pod) else { return Ok(()) };
        let Some(node) = find_object(reads, "nodes", name) else {
            return Err(request.forbidden(pod, format!("node {} not found", quote(name))));
        };
        let denial = |cause: &str, why: String| Denial {
            causes: vec![(cause.to_owned(), String::new(), String::new())],
            ..request.forbidden(pod, why)
        };
        let os = node.path(&["metadata", "labels", "kubernetes.io/os"]).and_then(Value::as_str).unwrap_or("linux");
        if os != "linux" {
            let why = format!("pod resize is only supported on linux nodes, node {} is {}", quote(name), quote(os));
            return Err(denial("UnsupportedPlatform", why));
        }
        let requested = pod_requests(pod.get("spec").unwrap_or(&NULL), (0, 0));
        let allocatable = Resources::from_list(node.path(&["status", "allocatable"]));
        let amounts =
            [("cpu", requested.milli_cpu, allocatable.milli_cpu), ("memory", requested.memory, allocatable.memory)];
        let exceeded: Vec<String> = amounts
            .into_iter()
            .filter(|(_, requested, allocatable)| requested > allocatable)
            .map(|(name, requested, allocatable)| format!("{name}, requested: {requested}, allocatable: {allocatable}"))
            .collect();
        if exceeded.is_empty() {
            return Ok(());
        }
        Err(denial("NodeCapacity", format!("node didn't have enough allocatable resources: {}", exceeded.join("; "))))
    }
}
