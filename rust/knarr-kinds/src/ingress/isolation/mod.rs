//! Two admission plugins that keep one namespace's routes from harming another's. Kubernetes has neither.
//!
//! - IngressNames rejects an Ingress that Traefik would confuse with another one.
//! - TenantHosts confines a namespace with the annotation `knarr.dev/hosts` to the host names listed there. It also
//!   keeps that namespace from taking the host names of other namespaces, and the reverse.

mod certificates;
mod granted_hosts;
mod route_rules;
mod route_size;
mod taken_hosts;
mod tenant_hosts;
mod traefik_names;

use knarr_schema::admission::{AdmissionRequest, Operation, Pass};

pub use tenant_hosts::TenantHosts;
pub use traefik_names::IngressNames;

const NETWORKING: &str = "networking.k8s.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io";
const INGRESSES: &str = "ingresses";

/// Whether the request creates or changes an object, as opposed to its status.
fn writes_object(request: &AdmissionRequest<'_>) -> bool {
    request.operation != Operation::Delete && request.subresource.is_empty()
}

fn validates_object(pass: Pass, request: &AdmissionRequest<'_>) -> bool {
    pass == Pass::Validate && writes_object(request)
}
