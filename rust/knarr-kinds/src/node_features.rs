//! NodeDeclaredFeatureValidator: a pod may not use a feature that its node lacks.
//!
//! Kubernetes checks only resizes, because a kubelet itself rejects a pod that needs a missing feature. An old knarr
//! agent would instead run such a pod incorrectly. So on a node with an old agent, new pods and ephemeral containers
//! are checked too. Bindings are checked by the Pod kind's `Behavior`.

use knarr_pod::{NodeFeatures, has_old_agent};
use knarr_schema::Natives;
use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, find_object};
use knarr_schema::error::quote;
use knarr_schema::rules::NULL;
use knarr_value::Value;

use crate::{plugin_without_settings, text};

pub const NATIVES: Natives = Natives {
    plugins: &[("NodeDeclaredFeatureValidator", |settings| plugin_without_settings(settings, FeatureValidator))],
    ..Natives::NONE
};

struct FeatureValidator;

/// Returns the pod's node and the features that the request needs there, if it needs any.
fn requirements<'p>(request: &AdmissionRequest<'_>, pod: &'p Value) -> Option<(&'p str, NodeFeatures)> {
    let spec = pod.get("spec")?;
    let node = Some(text(spec, "nodeName")).filter(|node| !node.is_empty())?;
    let features = match request.subresource {
        "resize" => NodeFeatures::required_to_resize(request.old?.get("spec").unwrap_or(&NULL), spec),
        "ephemeralcontainers" => NodeFeatures::required_to_run(spec),
        _ if request.creates_object() => NodeFeatures::required_to_run(spec),
        _ => return None,
    };
    (!features.is_empty()).then_some((node, features))
}

fn describe_missing(subject: &str, required: NodeFeatures, node: &Value) -> Option<String> {
    let missing = required.intersection(NodeFeatures::missing_on(node));
    let name = quote(node.str_at(&["metadata", "name"]));
    let hint = if has_old_agent(node) { "; upgrade that node" } else { "" };
    (!missing.is_empty())
        .then(|| format!("{subject} requires features {missing} which are not available on node {name}{hint}"))
}

/// Returns why a pod with these requirements must not be put on the node. None unless the node runs an old agent.
pub fn old_agent_objection(required: NodeFeatures, node: &Value) -> Option<String> {
    describe_missing("pod", required, node).filter(|_| has_old_agent(node))
}

impl Plugin for FeatureValidator {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, pod: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Validate {
            reads.extend(requirements(request, pod).map(|(node, _)| ObjectQuery::new("", "nodes", "", node)));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        let Some((name, required)) = requirements(request, pod) else { return Ok(()) };
        let objection = match (request.subresource, find_object(reads, "nodes", name)) {
            ("resize", Some(node)) => describe_missing("pod update", required, node),
            ("resize", None) => Some(format!("node {} not found", quote(name))),
            (_, node) => node.and_then(|node| old_agent_objection(required, node)),
        };
        objection.map_or(Ok(()), |why| Err(request.forbidden(pod, why)))
    }
}
