//! Fields and values that are gated until an upgrade is finished, because older masters drop, reject or do not know
//! them. A gated field is rejected if a user wrote it, and dropped if a component or a default set it.

use knarr_schema::Natives;
use knarr_schema::gates::Action::{self, Drop, Reject, RejectValue};
use knarr_schema::gates::GatedField;
use knarr_value::Value;

pub const NATIVES: Natives = Natives { gates: FIELDS, ..Natives::NONE };

const fn level_6(type_name: &'static str, field: &'static str, action: Action) -> GatedField {
    GatedField::below_level(6, type_name, field, action)
}

const ROLLING_UPDATE: &str = "io.k8s.api.apps.v1.RollingUpdateStatefulSetStrategy";
const DRIVER: &str = "io.k8s.api.storage.v1.CSIDriverSpec";
const DEVICE: &str = "io.k8s.api.resource.v1.Device";
const ALLOCATED: &str = "io.k8s.api.resource.v1.DeviceRequestAllocationResult";
const CRD_STATUS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinitionStatus";
const CRD_CONDITION: &str =
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinitionCondition";
const LEADING_DIGIT: Action = RejectValue("a name that begins with a digit");

const FIELDS: &[GatedField] = &[
    // Pod Security relaxes its checks for a pod with `hostUsers: false`, but release 0.2 would run that pod without a
    // user namespace.
    GatedField::below_level(5, "io.k8s.api.core.v1.Pod", "spec", RejectValue("hostUsers: false"))
        .when(|spec| spec.get("hostUsers").and_then(Value::as_bool) == Some(false)),
    // Pods and nodes
    level_6("io.k8s.api.core.v1.PodSpec", "hostnameOverride", Reject),
    level_6("io.k8s.api.core.v1.PodSpec", "containers", RejectValue("restartPolicy"))
        .when(|all| all.list_at(&[]).iter().any(|one| one.str_at(&["restartPolicy"]) == "Always")),
    level_6("io.k8s.api.core.v1.Container", "restartPolicy", Reject).when(|policy| policy.as_str() != Some("Always")),
    level_6("io.k8s.api.core.v1.Container", "restartPolicyRules", Reject),
    level_6("io.k8s.api.core.v1.PodSecurityContext", "seLinuxChangePolicy", Reject)
        .when(|policy| policy.as_str() == Some("MountOption")),
    level_6("io.k8s.api.core.v1.EnvVarSource", "fileKeyRef", Reject),
    level_6("io.k8s.api.core.v1.VolumeProjection", "clusterTrustBundle", Reject),
    level_6("io.k8s.api.core.v1.VolumeProjection", "podCertificate", Reject),
    level_6("io.k8s.api.core.v1.PodCertificateProjection", "userAnnotations", Reject),
    level_6("io.k8s.api.core.v1.PodStatus", "allocatedResources", Drop),
    level_6("io.k8s.api.core.v1.PodStatus", "resources", Drop),
    level_6("io.k8s.api.core.v1.PodStatus", "extendedResourceClaimStatus", Drop),
    level_6("io.k8s.api.core.v1.ContainerStatus", "allocatedResourcesStatus", Drop),
    level_6("io.k8s.api.core.v1.ResourceHealth", "message", Drop),
    level_6("io.k8s.api.core.v1.NodeStatus", "declaredFeatures", Drop),
    level_6("io.k8s.api.core.v1.NodeSystemInfo", "runningInUserNamespace", Drop),
    // Workloads, Services and definitions
    level_6(ROLLING_UPDATE, "maxUnavailable", Drop).when(|count| count.as_i64() == Some(1)),
    level_6(ROLLING_UPDATE, "maxUnavailable", Reject).when(|count| count.as_i64() != Some(1)),
    level_6("io.k8s.api.autoscaling.v1.HorizontalPodAutoscalerSpec", "minReplicas", RejectValue("0"))
        .when(Value::is_zero),
    level_6("io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerSpec", "minReplicas", RejectValue("0"))
        .when(Value::is_zero),
    level_6("io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerCondition", "observedGeneration", Drop),
    level_6("io.k8s.api.core.v1.Service", "metadata", LEADING_DIGIT).when(has_leading_digit),
    level_6("io.k8s.api.networking.v1.IngressBackend", "service", LEADING_DIGIT).when(has_leading_digit),
    level_6(CRD_STATUS, "observedGeneration", Drop),
    level_6(CRD_CONDITION, "observedGeneration", Drop),
    // Storage
    level_6(DRIVER, "nodeAllocatableUpdatePeriodSeconds", Reject),
    level_6(DRIVER, "serviceAccountTokenInSecrets", Reject),
    level_6(DRIVER, "preventPodSchedulingIfMissing", Drop).when(|flag| flag.as_bool() != Some(true)),
    level_6(DRIVER, "preventPodSchedulingIfMissing", Reject).when(|flag| flag.as_bool() == Some(true)),
    level_6("io.k8s.api.storage.v1.CSINode", "status", Drop),
    level_6("io.k8s.api.storage.v1.VolumeError", "errorCode", Drop),
    // Devices
    level_6("io.k8s.api.resource.v1.DeviceToleration", "effect", RejectValue("None"))
        .when(|effect| effect.as_str() == Some("None")),
    level_6("io.k8s.api.resource.v1.DeviceClassSpec", "extendedResourceName", Reject),
    level_6("io.k8s.api.resource.v1.ResourceSliceSpec", "perDeviceNodeSelection", Reject),
    level_6("io.k8s.api.resource.v1.ResourceSliceSpec", "sharedCounters", Reject),
    level_6(DEVICE, "allNodes", Reject),
    level_6(DEVICE, "allowMultipleAllocations", Reject),
    level_6(DEVICE, "bindingConditions", Reject),
    level_6(DEVICE, "bindingFailureConditions", Reject),
    level_6(DEVICE, "bindsToNode", Reject),
    level_6(DEVICE, "consumesCounters", Reject),
    level_6(DEVICE, "nodeName", Reject),
    level_6(DEVICE, "nodeSelector", Reject),
    level_6(DEVICE, "taints", Reject),
    level_6("io.k8s.api.resource.v1.DeviceCapacity", "requestPolicy", Reject),
    level_6("io.k8s.api.resource.v1.ExactDeviceRequest", "capacity", Reject),
    level_6("io.k8s.api.resource.v1.DeviceSubRequest", "capacity", Reject),
    level_6("io.k8s.api.resource.v1.AllocationResult", "allocationTimestamp", Drop),
    level_6("io.k8s.api.resource.v1.AllocatedDeviceStatus", "shareID", Drop),
    level_6(ALLOCATED, "bindingConditions", Drop),
    level_6(ALLOCATED, "bindingFailureConditions", Drop),
    level_6(ALLOCATED, "consumedCapacity", Drop),
    level_6(ALLOCATED, "shareID", Drop),
];

fn has_leading_digit(named: &Value) -> bool {
    named.str_at(&["name"]).starts_with(|first: char| first.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use knarr_value::TypeTable;

    #[test]
    fn every_held_field_exists() {
        let types = TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap();
        for gate in super::FIELDS {
            assert!(types.id(gate.type_name).is_some_and(|id| types.get(id).field(gate.field).is_some()), "{gate:?}");
        }
    }
}
