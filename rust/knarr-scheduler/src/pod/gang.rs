//! Reads a pod's gang from its labels and annotations.

use knarr_value::{Str, Value};

use super::controller_reference;

/// The label that names a pod's group, in its namespace.
pub const GROUP: &str = "scheduling.x-k8s.io/pod-group";
/// The annotation with the number of pods that must get nodes together.
pub const MIN_AVAILABLE: &str = "scheduling.x-k8s.io/min-available";
/// The annotation that says how long an incomplete group may hold nodes.
pub const TIMEOUT: &str = "scheduling.x-k8s.io/schedule-timeout-seconds";
/// The timeout for groups without the annotation. Long enough for waiting pods to be retried at least once.
const TIMEOUT_DEFAULT_SECONDS: u64 = 300;

/// The group of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gang {
    pub group: Str,
    /// The minimum number of members. None if the annotation is missing or not a positive number.
    pub min: Option<usize>,
    pub timeout_seconds: u64,
    /// The uid of the pod's controller, such as a Job; empty if none.
    pub controller: Str,
}

impl Gang {
    pub fn from_pod(object: &Value) -> Option<Gang> {
        let group = object.str_at(&["metadata", "labels", GROUP]);
        let annotation = |name: &str| object.str_at(&["metadata", "annotations", name]);
        let min = annotation(MIN_AVAILABLE).parse().ok().filter(|min| *min > 0);
        let timeout = annotation(TIMEOUT).parse().ok().filter(|seconds| *seconds > 0);
        let timeout_seconds = timeout.unwrap_or(TIMEOUT_DEFAULT_SECONDS);
        let controller = Str::from(controller_reference(object).map_or("", |owner| owner.str_at(&["uid"])));
        (!group.is_empty()).then(|| Gang { group: Str::from(group), min, timeout_seconds, controller })
    }
}
