//! NodeRestriction: a kubelet may change only its own Node, its own Lease and the pods bound to it, and request tokens
//! and certificates only for these pods. The rules that need the authorizer are in the gateway.

use std::collections::BTreeSet;

use knarr_pod::{MIRROR, ReferenceKind, refers_to};
use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object, not_found,
};
use knarr_schema::error::quote;
use knarr_schema::rules::NULL;
use knarr_schema::rules::immutable::{semantic_eq, semantic_eq_except};
use knarr_value::Value;

use crate::list;

pub struct NodeRestriction;

/// The claim fields that a kubelet changes when it expands a volume, and those that the server changes on every write.
const EXPANSION_FIELDS: [[&str; 2]; 6] = [
    ["status", "capacity"],
    ["status", "conditions"],
    ["status", "allocatedResources"],
    ["status", "allocatedResourceStatuses"],
    ["metadata", "resourceVersion"],
    ["metadata", "managedFields"],
];

/// The volume and projection types that read API objects, each with the resource name to show in errors.
const API_SOURCES: [(&str, &str); 10] = [
    ("configMap", "configmaps"),
    ("secret", "secrets"),
    ("azureFile", "secrets (via azureFile volumes)"),
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ("serviceAccountToken", "serviceaccounts (via projected volumes)"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificates"),
];

/// Kubernetes' own labels that a kubelet may set.
const KUBELET_LABELS: &[&str] = &[
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// The name of the requesting node, which may be empty, or None if the user is not a node.
fn requesting_node<'u>(request: &'u AdmissionRequest<'_>) -> Option<&'u str> {
    let name = request.user.name.strip_prefix("system:node:")?;
    request.user.groups.iter().any(|group| group == "system:nodes").then_some(name)
}

impl Plugin for NodeRestriction {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, value: &Value, reads: &mut Vec<ObjectQuery>) {
        let Some(node) = requesting_node(request).filter(|_| pass == Pass::Mutate) else { return };
        match (request.resource, request.subresource, request.operation) {
            ("pods", "", Operation::Create) => reads.push(ObjectQuery::new("", "nodes", "", node)),
            ("pods", "eviction", _) => reads.push(ObjectQuery::new("", "pods", request.namespace, request.name)),
            ("serviceaccounts", "token", _) => {
                let pod = value.str_at(&["spec", "boundObjectRef", "name"]);
                if !pod.is_empty() {
                    reads.push(ObjectQuery::new("", "pods", request.namespace, pod));
                }
            }
            ("podcertificaterequests", "", Operation::Create) => {
                reads.push(ObjectQuery::new("", "nodes", "", node));
                for (resource, field) in [("pods", "podName"), ("serviceaccounts", "serviceAccountName")] {
                    let name = value.str_at(&["spec", field]);
                    if !name.is_empty() {
                        reads.push(ObjectQuery::new("", resource, request.namespace, name));
                    }
                }
            }
            _ => {}
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, value: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        let Some(node) = requesting_node(request) else { return Ok(()) };
        if node.is_empty() {
            let why = format!("could not determine node from user {}", quote(&request.user.name));
            return Err(request.forbidden(value, why));
        }
        match (request.group, request.resource) {
            ("", "pods") => admit_pod(request, node, value, reads),
            ("", "nodes") => admit_node(request, node, value),
            ("", "serviceaccounts") => admit_token(request, node, value, reads),
            ("coordination.k8s.io", "leases") => admit_lease(request, node, value),
            ("", "persistentvolumeclaims") => admit_claim(request, node, value),
            ("storage.k8s.io", "csinodes") if object_name(request, value) != node => {
                Err(request.forbidden(value, "can only access CSINode with the same name as the requesting node"))
            }
            ("resource.k8s.io", "resourceslices") => admit_resource_slice(request, node, value),
            ("certificates.k8s.io", "podcertificaterequests") => admit_pod_certificate(request, node, value, reads),
            _ => Ok(()),
        }
    }
}

fn admit_pod(request: &AdmissionRequest<'_>, node: &str, value: &Value, reads: Reads<'_>) -> Result<(), Denial> {
    let old_node = request.old.map_or("", |old| old.str_at(&["spec", "nodeName"]));
    let deny = |why: String| Err(request.forbidden(value, why));
    match (request.subresource, request.operation) {
        ("", Operation::Create) => admit_mirror_pod(request, node, value, reads),
        ("", Operation::Delete) if old_node == node => Ok(()),
        ("", Operation::Delete) => {
            deny(format!("node \"{node}\" can only delete pods with spec.nodeName set to itself"))
        }
        ("", Operation::Update) => {
            deny(format!("unexpected operation \"UPDATE\", node \"{node}\" can only create and delete mirror pods"))
        }
        ("status", Operation::Update) => {
            if old_node != node {
                return deny(format!(
                    "node \"{node}\" can only update pod status for pods with spec.nodeName set to itself"
                ));
            }
            for (path, what) in [
                (["metadata", "labels"], "labels through pod status"),
                (["status", "resourceClaimStatuses"], "resource claim statuses"),
                (["status", "extendedResourceClaimStatus"], "extended resource claim status"),
            ] {
                if changes_field(request, value, &path) {
                    return deny(format!("node \"{node}\" cannot update {what}"));
                }
            }
            Ok(())
        }
        ("eviction", _) => match find_object(reads, "pods", request.name) {
            None => Err(not_found("pods", request.name)),
            Some(pod) if pod.str_at(&["spec", "nodeName"]) == node => Ok(()),
            Some(_) => deny(format!("node {node} can only evict pods with spec.nodeName set to itself")),
        },
        (other, _) => {
            deny(format!("unexpected pod subresource {}, only 'status' and 'eviction' are allowed", quote(other)))
        }
    }
}

fn admit_mirror_pod(request: &AdmissionRequest<'_>, node: &str, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
    let deny = |why: String| Err(request.forbidden(pod, why));
    if pod.path(&["metadata", "annotations", MIRROR]).is_none() {
        return deny(format!("pod does not have \"{MIRROR}\" annotation, node \"{node}\" can only create mirror pods"));
    }
    if pod.str_at(&["spec", "nodeName"]) != node {
        return deny(format!("node \"{node}\" can only create pods with spec.nodeName set to itself"));
    }
    let owners = pod.list_at(&["metadata", "ownerReferences"]);
    let [owner] = owners else {
        let word = if owners.is_empty() { "an" } else { "a single" };
        return deny(format!("node \"{node}\" can only create pods with {word} owner reference set to itself"));
    };
    let text = |field: &str| owner.get(field).and_then(Value::as_str).unwrap_or("");
    if text("apiVersion") != "v1" || text("kind") != "Node" || text("name") != node {
        return deny(format!("node \"{node}\" can only create pods with an owner reference set to itself"));
    }
    if owner.get("controller").and_then(Value::as_bool) != Some(true) {
        return deny(format!("node \"{node}\" can only create pods with a controller owner reference set to itself"));
    }
    if owner.get("blockOwnerDeletion").and_then(Value::as_bool) == Some(true) {
        return deny(format!("node \"{node}\" must not set blockOwnerDeletion on an owner reference"));
    }
    let Some(object) = find_object(reads, "nodes", node) else { return Err(not_found("nodes", node)) };
    let uid = object.str_at(&["metadata", "uid"]);
    if text("uid") != uid {
        return deny(format!("node {node} UID mismatch: expected {} got {uid}", text("uid")));
    }
    match referenced_resource(pod) {
        Some(resource) => deny(format!("node \"{node}\" can not create pods that reference {resource}")),
        None => Ok(()),
    }
}

/// Returns a resource type that the pod refers to, if there is any.
fn referenced_resource(pod: &Value) -> Option<&'static str> {
    let named = [
        (ReferenceKind::ServiceAccount, "serviceaccounts"),
        (ReferenceKind::Secret, "secrets"),
        (ReferenceKind::ConfigMap, "configmaps"),
    ];
    if let Some((_, resource)) = named.into_iter().find(|(kind, _)| refers_to(pod, *kind)) {
        return Some(resource);
    }
    let spec = pod.get("spec")?;
    if !list(spec, "resourceClaims").is_empty() {
        return Some("resourceclaims");
    }
    let volumes = list(spec, "volumes");
    let projections = volumes.iter().filter_map(|volume| volume.get("projected")).flat_map(|one| list(one, "sources"));
    let of = |source: &Value| API_SOURCES.into_iter().find(|(field, _)| source.get(field).is_some());
    let unknown = projections.clone().any(|source| source.get("downwardAPI").is_none());
    let known = volumes.iter().chain(projections).find_map(of).map(|(_, resource)| resource);
    known.or(unknown.then_some("an unknown source of a projected volume"))
}

fn admit_claim(request: &AdmissionRequest<'_>, node: &str, value: &Value) -> Result<(), Denial> {
    let Some(old) = request.old.filter(|_| request.subresource == "status") else {
        return Err(request.forbidden(value, "may only update PVC status"));
    };
    if semantic_eq_except(value, old, &EXPANSION_FIELDS) {
        return Ok(());
    }
    let why =
        format!("node \"{node}\" is not allowed to update fields other than status.capacity and status.conditions");
    Err(request.forbidden(value, why))
}

fn admit_resource_slice(request: &AdmissionRequest<'_>, node: &str, value: &Value) -> Result<(), Denial> {
    let verb = match request.operation {
        Operation::Create => "create",
        Operation::Delete => "delete",
        // Allow updates: the authorizer has checked `nodeName`, which is immutable.
        Operation::Update => return Ok(()),
    };
    if request.old.unwrap_or(value).str_at(&["spec", "nodeName"]) == node {
        return Ok(());
    }
    Err(request
        .forbidden(value, format!("can only {verb} ResourceSlice with the same NodeName as the requesting node")))
}

fn object_name<'a>(request: &AdmissionRequest<'a>, value: &'a Value) -> &'a str {
    if request.name.is_empty() { value.str_at(&["metadata", "name"]) } else { request.name }
}

fn changes_field(request: &AdmissionRequest<'_>, value: &Value, path: &[&str]) -> bool {
    !semantic_eq(value.path(path).unwrap_or(&NULL), request.old.and_then(|old| old.path(path)).unwrap_or(&NULL))
}

fn admit_node(request: &AdmissionRequest<'_>, node: &str, value: &Value) -> Result<(), Denial> {
    let deny = |why: String| Err(request.forbidden(value, why));
    let requested = object_name(request, value);
    if requested != node {
        return deny(format!("node \"{node}\" is not allowed to modify node \"{requested}\""));
    }
    let source = ["spec", "configSource"];
    if value.path(&source).is_some_and(|new| Some(new) != request.old.and_then(|old| old.path(&source))) {
        return deny(format!("node \"{node}\" is not allowed to set a new configSource"));
    }
    let Some(old) = request.old else {
        if request.operation == Operation::Create {
            let bad = forbidden_labels(value, &NULL);
            if !bad.is_empty() {
                return deny(format!("node \"{node}\" is not allowed to set the following labels: {bad}"));
            }
        }
        return Ok(());
    };
    if request.operation != Operation::Update {
        return Ok(());
    }
    if changes_field(request, value, &["spec", "taints"]) {
        return deny(format!("node \"{node}\" is not allowed to modify taints"));
    }
    if changes_field(request, value, &["metadata", "ownerReferences"]) {
        return deny(format!("node \"{node}\" is not allowed to modify ownerReferences"));
    }
    let bad = forbidden_labels(value, old);
    if !bad.is_empty() {
        return deny(format!("is not allowed to modify labels: {bad}"));
    }
    Ok(())
}

/// Lists the changed labels that a kubelet may not modify, for an error message.
fn forbidden_labels(new: &Value, old: &Value) -> String {
    let labels =
        |value: &'_ Value| value.path(&["metadata", "labels"]).and_then(Value::as_map).cloned().unwrap_or_default();
    let (new, old) = (labels(new), labels(old));
    let mut bad = BTreeSet::new();
    for (key, _) in new.iter().chain(old.iter()) {
        if new.get(key) != old.get(key) && !is_allowed_label(key) {
            bad.insert(key.to_string());
        }
    }
    bad.into_iter().collect::<Vec<_>>().join(", ")
}

fn is_allowed_label(key: &str) -> bool {
    let space = key.split_once('/').map_or("", |(space, _)| space);
    let under = |domain: &str| space == domain || space.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    if under("node-restriction.kubernetes.io") {
        return false;
    }
    let kubernetes = under("kubernetes.io") || under("k8s.io");
    !kubernetes || KUBELET_LABELS.contains(&key) || under("kubelet.kubernetes.io") || under("node.kubernetes.io")
}

fn admit_token(request: &AdmissionRequest<'_>, node: &str, value: &Value, reads: Reads<'_>) -> Result<(), Denial> {
    if request.subresource != "token" || request.operation != Operation::Create {
        return Ok(());
    }
    let deny = |why: String| Err(request.forbidden(value, why));
    let text = |field: &str| value.str_at(&["spec", "boundObjectRef", field]);
    if text("apiVersion") != "v1" || text("kind") != "Pod" || text("name").is_empty() {
        return deny("node requested token not bound to a pod".into());
    }
    if text("uid").is_empty() {
        return deny("node requested token with a pod binding without a uid".into());
    }
    let Some(pod) = find_object(reads, "pods", text("name")) else { return Err(not_found("pods", text("name"))) };
    if pod.str_at(&["metadata", "uid"]) != text("uid") {
        return deny(format!(
            "the UID in the bound object reference ({}) does not match the UID in record. The object might have been deleted and then recreated",
            text("uid")
        ));
    }
    if pod.str_at(&["spec", "nodeName"]) != node {
        return deny("node requested token bound to a pod scheduled on a different node".into());
    }
    Ok(())
}

/// Checks that a PodCertificateRequest names the requesting node, one of its pods, and that pod's ServiceAccount.
fn admit_pod_certificate(
    request: &AdmissionRequest<'_>,
    node: &str,
    value: &Value,
    reads: Reads<'_>,
) -> Result<(), Denial> {
    let deny = |why: String| Err(request.forbidden(value, why));
    match request.operation {
        Operation::Create => {}
        Operation::Update => return deny("unexpected operation UPDATE".into()),
        Operation::Delete => return deny("unexpected operation DELETE".into()),
    }
    let spec = |field: &str| value.str_at(&["spec", field]);
    let qualified = |field: &str| quote(&format!("{}/{}", request.namespace, spec(field)));
    let pod_name = qualified("podName");
    let subject = format!("PodCertificateRequest for pod {pod_name}");
    // A missing or replaced object gives 500 instead of 403, because a 500 tells a kubelet that a retry may succeed.
    let outdated = |message: String| Denial { code: 500, reason: "", message, ..not_found("", "") };
    let find = |singular: &str, field: &str, shown: String| {
        find_object(reads, &format!("{singular}s"), spec(field)).ok_or_else(|| {
            let missing = not_found(singular, spec(field));
            outdated(format!("while retrieving {shown} named in the PodCertificateRequest: {missing}"))
        })
    };
    let differing_uids = |field: &str, object: &Value| {
        let uid = object.str_at(&["metadata", "uid"]);
        (spec(field) != uid).then(|| (quote(spec(field)), quote(uid)))
    };
    if spec("nodeName") != node {
        let named = quote(spec("nodeName"));
        return deny(format!("PodCertificateRequest.Spec.NodeName={named}, which is not the requesting node {node:?}"));
    }
    if let Some((named, uid)) = differing_uids("nodeUID", find("node", "nodeName", format!("node {node:?}"))?) {
        return Err(outdated(format!("{subject} names node UID {named}, inconsistent with the running node ({uid})")));
    }
    let pod = find("pod", "podName", format!("pod {pod_name}"))?;
    if let Some((named, uid)) = differing_uids("podUID", pod) {
        return Err(outdated(format!("{subject} contains pod UID ({named}) which differs from running pod {uid}")));
    }
    if pod.str_at(&["spec", "nodeName"]) != node {
        return deny(format!("pod {pod_name} is not running on node {node:?} named in the PodCertificateRequest"));
    }
    if pod.path(&["metadata", "annotations", MIRROR]).is_some() {
        return deny(format!("pod {pod_name} is a mirror pod"));
    }
    let (named, used) = (quote(spec("serviceAccountName")), quote(pod.str_at(&["spec", "serviceAccountName"])));
    if named != used {
        return deny(format!("{subject} contains serviceAccountName ({named}) that differs from running pod ({used})"));
    }
    let shown = format!("service account {}", qualified("serviceAccountName"));
    match differing_uids("serviceAccountUID", find("serviceaccount", "serviceAccountName", shown)?) {
        Some((named, uid)) => Err(outdated(format!(
            "{subject} names service account UID {named}, which differs from the running service account ({uid})"
        ))),
        None => Ok(()),
    }
}

fn admit_lease(request: &AdmissionRequest<'_>, node: &str, value: &Value) -> Result<(), Denial> {
    const NAMESPACE: &str = "kube-node-lease";
    let deny = |why: String| Err(request.forbidden(value, why));
    let name = object_name(request, value);
    if request.namespace != NAMESPACE {
        return deny(format!("can only access leases in the \"{NAMESPACE}\" system namespace"));
    }
    if name != node {
        return deny("can only access node lease with the same name as the requesting node".into());
    }
    Ok(())
}
