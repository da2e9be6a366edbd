//! Two admission plugins that isolate the routes of different namespaces from each other. Kubernetes has neither.
//!
//! - IngressNames rejects an Ingress that Traefik would confuse with another one.
//! - TenantHosts applies if a namespace has the annotation `knarr.dev/hosts`. The namespace may then use only the host
//!   names listed there. It cannot take host names from other namespaces, and they cannot take host names from it.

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
