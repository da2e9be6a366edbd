//! The plugin DeviceAdminAccess. With admin access, a claim can reach devices that other claims use. So a claim may
//! request admin access only if its namespace has the admin-access label. Kubernetes makes this check during
//! validation, so the refusal is a 422.

use knarr_schema::FieldError;
use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object};
use knarr_schema::error::quote;
use knarr_value::Value;

use crate::resource_claim_consumers::adds_consumer;

const LABEL: &str = "resource.kubernetes.io/admin-access";

pub struct AdminAccess;

/// The index of the first item that has `true` at the path.
fn first_with_flag(items: &[Value], path: &[&str]) -> Option<usize> {
    items.iter().position(|item| item.path(path).and_then(Value::as_bool) == Some(true))
}

/// The path of the field that asks for admin access. None unless the write creates, allocates or reserves the claim.
///
/// Updates are checked too, because the namespace's label may have been removed since the claim was stored, and earlier
/// releases did not check the label. Releasing a claim needs no label.
fn requesting_field(request: &AdmissionRequest<'_>, object: &Value) -> Option<String> {
    let grants = |old| request.operation == Operation::Update && grants_access(object, old);
    if !request.creates_object() && !request.old.is_some_and(grants) {
        return None;
    }
    let results = object.list_at(&["status", "allocation", "devices", "results"]);
    if let Some(index) = first_with_flag(results, &["adminAccess"]) {
        return Some(format!("status.allocation.devices.results[{index}].adminAccess"));
    }
    let spec = object.path(&["spec", "spec"]).or_else(|| object.get("spec"))?;
    let index = first_with_flag(spec.list_at(&["devices", "requests"]), &["exactly", "adminAccess"])?;
    Some(format!("spec.devices.requests[{index}].adminAccess"))
}

/// Whether an update allocates a claim or adds a consumer.
fn grants_access(new: &Value, old: &Value) -> bool {
    let is_allocated = |claim: &Value| claim.path(&["status", "allocation"]).and_then(Value::as_map).is_some();
    (is_allocated(new) && !is_allocated(old)) || adds_consumer(new, old)
}

impl Plugin for AdminAccess {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Validate && requesting_field(request, object).is_some() {
            reads.push(ObjectQuery::new("", "namespaces", "", request.namespace));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        let Some(field) = requesting_field(request, object) else { return Ok(()) };
        let namespace = find_object(reads, "namespaces", request.namespace);
        if namespace.is_some_and(|namespace| namespace.str_at(&["metadata", "labels", LABEL]) == "true") {
            return Ok(());
        }
        let detail = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
        let error = FieldError::forbidden(field, detail);
        let kind = if request.resource == "resourceclaims" { "ResourceClaim" } else { "ResourceClaimTemplate" };
        let name = object.str_at(&["metadata", "name"]);
        let message = error.message();
        Err(Denial {
            code: 422,
            reason: "Invalid",
            message: format!("{kind}.{} {} is invalid: {}: {message}", request.group, quote(name), error.path),
            causes: vec![(error.reason.cause().to_owned(), message, error.path)],
            group: request.group.into(),
            resource: kind.into(),
            name: name.into(),
        })
    }
}
