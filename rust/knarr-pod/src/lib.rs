//! The resources that a pod requests, and the nodes on which it may run.
//!
//! Knows: the spec of a pod; a node's name, labels, taints and features. Does not know: which pods are on a node, the time, the
//! caller. The scheduler, the API's rules for pods, the controllers and the node's agent all use this crate (Python
//! through `_core`), so they always agree.
//!
//! Start reading at [`Placement`], then [`resources::pod_requests`].

#![forbid(unsafe_code)]

mod features;
mod placement;
mod ports;
pub mod qos;
mod references;
pub mod resources;

pub use features::NodeFeatures;
pub use placement::{NodeSelectorTerm, Placement, Requirement, Taint, Toleration, labels_of, taints_of};
pub use ports::{HostPort, host_ports};
pub use references::{ReferenceKind, refers_to, visit_references};
pub use resources::Resources;

use knarr_value::Value;

/// The items of a list field; empty if the field is missing or not a list.
fn list_field<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_list).unwrap_or_default()
}

/// The annotation of a mirror pod, which represents a static pod in the API.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

/// Whether an init container keeps running next to the others.
pub fn is_sidecar(container: &Value) -> bool {
    container.str_at(&["restartPolicy"]) == "Always"
}
