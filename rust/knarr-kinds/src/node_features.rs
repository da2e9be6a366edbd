//! NodeDeclaredFeatureValidator: a resize may not need a feature that the pod's node lacks.

use knarr_pod::NodeFeatures;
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
    let spec = pod.get("spec").filter(|_| request.subresource == "resize")?;
    let node = Some(text(spec, "nodeName")).filter(|node| !node.is_empty())?;
    let features = NodeFeatures::required_to_resize(request.old?.get("spec").unwrap_or(&NULL), spec);
    (!features.is_empty()).then_some((node, features))
}

impl Plugin for FeatureValidator {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, pod: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Validate {
            reads.extend(requirements(request, pod).map(|(node, _)| ObjectQuery::new("", "nodes", "", node)));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        let Some((name, required)) = requirements(request, pod) else { return Ok(()) };
        let Some(node) = find_object(reads, "nodes", name) else {
            return Err(request.forbidden(pod, format!("node {} not found", quote(name))));
        };
        let missing = required.intersection(NodeFeatures::missing_on(node));
        missing.is_empty().ok_or_else(|| {
            let why = format!("pod update requires features {missing} which are not available on node {}", quote(name));
            request.forbidden(pod, why)
        })
    }
}
