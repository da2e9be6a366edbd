//! Finds the objects in a pod's namespace that the pod refers to.

use knarr_value::Value;

use crate::list_field;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ReferenceKind {
    Secret,
    ConfigMap,
    Claim,
    ResourceClaim,
    ServiceAccount,
}

/// Calls `visit` with the kind and name of each reference. An object may occur several times.
pub fn visit_references(pod: &Value, mut visit: impl FnMut(ReferenceKind, &str)) {
    let Some(spec) = pod.get("spec") else { return };
    let mut add = |kind: ReferenceKind, name: &str| {
        if !name.is_empty() {
            visit(kind, name);
        }
    };
    add(ReferenceKind::ServiceAccount, spec.str_at(&["serviceAccountName"]));
    for secret in list_field(spec, "imagePullSecrets") {
        add(ReferenceKind::Secret, secret.str_at(&["name"]));
    }
    for containers in ["initContainers", "containers", "ephemeralContainers"] {
        for container in list_field(spec, containers) {
            for source in list_field(container, "envFrom") {
                add(ReferenceKind::Secret, source.str_at(&["secretRef", "name"]));
                add(ReferenceKind::ConfigMap, source.str_at(&["configMapRef", "name"]));
            }
            for variable in list_field(container, "env") {
                add(ReferenceKind::Secret, variable.str_at(&["valueFrom", "secretKeyRef", "name"]));
                add(ReferenceKind::ConfigMap, variable.str_at(&["valueFrom", "configMapKeyRef", "name"]));
            }
        }
    }
    for volume in list_field(spec, "volumes") {
        add(ReferenceKind::Secret, volume.str_at(&["secret", "secretName"]));
        add(ReferenceKind::ConfigMap, volume.str_at(&["configMap", "name"]));
        add(ReferenceKind::Claim, volume.str_at(&["persistentVolumeClaim", "claimName"]));
        if volume.get("ephemeral").is_some() {
            let claim = format!("{}-{}", pod.str_at(&["metadata", "name"]), volume.str_at(&["name"]));
            add(ReferenceKind::Claim, &claim);
        }
        for secret in [
            ["azureFile", "secretName"].as_slice(),
            &["cephfs", "secretRef", "name"],
            &["cinder", "secretRef", "name"],
            &["csi", "nodePublishSecretRef", "name"],
            &["flexVolume", "secretRef", "name"],
            &["iscsi", "secretRef", "name"],
            &["rbd", "secretRef", "name"],
            &["scaleIO", "secretRef", "name"],
            &["storageos", "secretRef", "name"],
        ] {
            add(ReferenceKind::Secret, volume.str_at(secret));
        }
        if let Some(projected) = volume.get("projected") {
            for source in list_field(projected, "sources") {
                add(ReferenceKind::Secret, source.str_at(&["secret", "name"]));
                add(ReferenceKind::ConfigMap, source.str_at(&["configMap", "name"]));
            }
        }
    }
    let generated = pod.get("status").map_or_default(|status| list_field(status, "resourceClaimStatuses"));
    for claim in list_field(spec, "resourceClaims").iter().chain(generated) {
        add(ReferenceKind::ResourceClaim, claim.str_at(&["resourceClaimName"]));
    }
}

/// Whether a pod refers to any object of this kind.
pub fn refers_to(pod: &Value, kind: ReferenceKind) -> bool {
    let mut found = false;
    visit_references(pod, |other, _| found |= other == kind);
    found
}
