//! What ResourceClaims use of the quotas for extended resources. A device of the class `gpu` counts as
//! `requests.deviceclass.resource.kubernetes.io/gpu`, and as a request for the class's `extendedResourceName`. The claim
//! that the scheduler creates for a pod's extended resources counts only what the pod has not been charged for.
//!
//! Source: kubernetes `pkg/quota/v1/evaluator/core/resource_claims.go`.

use knarr_schema::admission::{AdmissionRequest, ObjectQuery, Reads, find_object, find_objects};
use knarr_schema::metadata;
use knarr_value::Value;

use super::usage::{Usage, devices_by_class, is_limit_of_class, pod_usage};
use crate::text;

pub const GROUP: &str = "resource.k8s.io";
pub const CLAIMS: &str = "resourceclaims";
const CLASSES: &str = "deviceclasses";
const CLASS_PREFIX: &str = "requests.deviceclass.resource.kubernetes.io/";
const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// Whether both pods and claims can use this resource of a quota.
pub fn is_extended(resource: &str) -> bool {
    resource.starts_with("requests.") && resource.contains('/') && !is_limit_of_class(resource)
}

/// The reference to the pod, if a claim says that it was created for that pod's extended resources.
pub fn owner(claim: &Value) -> Option<&Value> {
    if claim.str_at(&["metadata", "annotations", ANNOTATION]) != "true" {
        return None;
    }
    let is_controller = |owner: &&Value| owner.get("controller").and_then(Value::as_bool) == Some(true);
    let controller = claim.list_at(&["metadata", "ownerReferences"]).iter().find(is_controller)?;
    (text(controller, "apiVersion") == "v1" && text(controller, "kind") == "Pod").then_some(controller)
}

/// Lists what [`add_usage`] needs. A recount corrects the result if a class or the pod changes.
pub fn reads(request: &AdmissionRequest<'_>, claim: &Value, reads: &mut Vec<ObjectQuery>) {
    reads.extend(devices_by_class(claim).keys().map(|class| ObjectQuery::new(GROUP, CLASSES, "", class).unguarded()));
    let Some(owner) = owner(claim) else { return };
    reads.push(ObjectQuery::new("", "pods", request.namespace, text(owner, "name")).unguarded());
    // Skip listing all claims for the scheduler: it creates thousands of claims, but never two for one pod.
    if is_new(request) && request.user.name != "system:kube-scheduler" {
        reads.push(ObjectQuery::new(GROUP, CLAIMS, request.namespace, ""));
    }
}

pub fn add_usage(request: &AdmissionRequest<'_>, claim: &Value, reads: Reads<'_>, usage: &mut Usage) {
    // The pod may be gone, so it is unknown what the stored claim was charged. The next recount corrects the charge.
    if owner(claim).is_some() && request.old.is_some_and(|old| std::ptr::eq(old, claim)) {
        return;
    }
    let mut requested = Usage::new();
    for (class, devices) in devices_by_class(claim) {
        requested.insert(format!("{CLASS_PREFIX}{class}"), devices);
        let name = find_object(reads, CLASSES, class).map_or("", |one| one.str_at(&["spec", "extendedResourceName"]));
        if !name.is_empty() {
            let sum = requested.entry(format!("requests.{name}")).or_default();
            *sum = sum.saturating_add(devices);
        }
    }
    let charged = verified_pod(request, claim, reads).map(pod_usage).unwrap_or_default();
    for (name, devices) in requested {
        let rest = devices.saturating_sub(charged.get(&name).copied().unwrap_or(0));
        usage.insert(name, rest.max(0));
    }
}

/// Whether a client creates the claim. A recount has no user.
fn is_new(request: &AdmissionRequest<'_>) -> bool {
    request.creates_object() && !request.user.name.is_empty()
}

/// Returns the pod that owns the claim, if the pod's status names the claim or this is the pod's first claim.
fn verified_pod<'r>(request: &AdmissionRequest<'_>, claim: &Value, reads: Reads<'r>) -> Option<&'r Value> {
    let reference = owner(claim)?;
    let uid = text(reference, "uid");
    let pod = find_object(reads, "pods", text(reference, "name")).filter(|pod| metadata::text(pod, "uid") == uid)?;
    let is_verified = match pod.str_at(&["status", "extendedResourceClaimStatus", "resourceClaimName"]) {
        "" if is_new(request) => find_objects(reads, CLAIMS).filter_map(owner).all(|other| text(other, "uid") != uid),
        "" => find_object(reads, CLAIMS, metadata::name(claim)).is_some(), // see `Plugin::shared_discount`
        name => name == metadata::name(claim),
    };
    is_verified.then_some(pod)
}
