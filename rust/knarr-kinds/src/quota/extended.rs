//! Charges ResourceClaims to the quotas for extended resources. A device of the class `gpu` counts as
//! `requests.deviceclass.resource.kubernetes.io/gpu`, and as a request for the class's `extendedResourceName`.
//!
//! The scheduler creates a claim for a pod's extended resources. The pod has already been charged for its requests, so
//! that claim is charged only for the amount beyond them.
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

/// A claim's owner reference to its pod. None unless an annotation says that the claim is for extended resources.
pub fn owner(claim: &Value) -> Option<&Value> {
    if claim.str_at(&["metadata", "annotations", ANNOTATION]) != "true" {
        return None;
    }
    let is_controller = |owner: &&Value| owner.get("controller").and_then(Value::as_bool) == Some(true);
    let controller = claim.list_at(&["metadata", "ownerReferences"]).iter().find(is_controller)?;
    (text(controller, "apiVersion") == "v1" && text(controller, "kind") == "Pod").then_some(controller)
}

/// Lists the objects that [`add_usage`] needs to read. If a class or the pod changes, a recount corrects the usage.
pub fn reads(request: &AdmissionRequest<'_>, claim: &Value, reads: &mut Vec<ObjectQuery>) {
    reads.extend(devices_by_class(claim).keys().map(|class| ObjectQuery::new(GROUP, CLASSES, "", class).unguarded()));
    let Some(owner) = owner(claim) else { return };
    reads.push(ObjectQuery::new("", "pods", request.namespace, text(owner, "name")).unguarded());
    // List the namespace's claims to see whether the pod already has one. Skip this for requests from the scheduler,
    // which creates thousands of claims, but never two for one pod.
    if is_new(request) && request.user.name != "system:kube-scheduler" {
        reads.push(ObjectQuery::new(GROUP, CLAIMS, request.namespace, ""));
    }
}

pub fn add_usage(request: &AdmissionRequest<'_>, claim: &Value, reads: Reads<'_>, usage: &mut Usage) {
    // Report no usage for the stored version of a pod's claim. Its charge depended on the pod, which may be gone. The
    // next recount corrects the counter.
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
    let charged = verified_pod(request, claim, reads).map_or_default(pod_usage);
    for (name, devices) in requested {
        let rest = devices.saturating_sub(charged.get(&name).copied().unwrap_or(0));
        usage.insert(name, rest.max(0));
    }
}

/// Whether the request is a client's creation of the claim. A recount also looks like a creation, but has no user.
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
