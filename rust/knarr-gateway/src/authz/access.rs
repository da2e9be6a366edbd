//! Turns the authorizer's decisions into responses.

use knarr_authz::{Attributes, Authorizer, Decision, Target, forbidden_message};
use knarr_base::User;
use knarr_machinery::{Request, Resource, Status};

/// Authorizes a request. Errors: 403 with Kubernetes' message.
pub fn require_permission(authorizer: &Authorizer, user: &User, attributes: &Attributes<'_>) -> Result<(), Status> {
    match authorizer.authorize(user, attributes) {
        Decision::Allowed => Ok(()),
        Decision::Denied(reason) => Err(forbidden(user, attributes, &reason)),
    }
}

/// The 403 response to a request. The reason may be empty.
pub fn forbidden(user: &User, attributes: &Attributes<'_>, reason: &str) -> Status {
    let mut why = forbidden_message(user, attributes);
    if !reason.is_empty() {
        why.push_str(": ");
        why.push_str(reason);
    }
    let (resource, name) = match attributes.target {
        Target::Resource { group, resource, name, .. } => (Resource { group, plural: resource }, name),
        Target::Path(_) => (Resource { group: "", plural: "" }, ""),
    };
    Status::forbidden(resource, name, why)
}

/// Returns the target to authorize. `node_name` is the node to which the field selector restricts the request.
pub fn target<'a>(request: &'a Request, node_name: Option<&'a str>) -> Target<'a> {
    Target::Resource {
        group: &request.kind.compiled.group,
        resource: &request.kind.compiled.plural,
        subresource: &request.subresource,
        namespace: &request.namespace,
        name: &request.name,
        node_name,
    }
}
