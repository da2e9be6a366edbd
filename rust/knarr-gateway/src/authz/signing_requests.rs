//! Who may request, approve and sign which certificates, and who may publish a signer's CAs.
//!
//! Source: kubernetes `plugin/pkg/admission/{certificates,noderestriction}`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_authz::{Attributes, Authorizer, Decision, Target, node_of};
use knarr_base::User;
use knarr_machinery::Request;
use knarr_schema::FieldError;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_value::Value;
use x509_parser::pem::Pem;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509CertificationRequest};

use crate::authz::user_names::is_privileged_group;

pub const GROUP: &str = "certificates.k8s.io";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
const NODE_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// Checks the subject of a new, valid CertificateSigningRequest. Errors: the reason for a 403.
pub fn check_subject(user: &User, request: &Value) -> Result<(), String> {
    let signer = request.str_at(&["spec", "signerName"]);
    let subject = || Subject::parse(request.str_at(&["spec", "request"])).ok_or("failed to parse CSR");
    if signer == CLIENT_SIGNER {
        let groups = subject()?.organizations;
        if let Some(group) = groups.iter().find(|group| is_privileged_group(group)) {
            return Err(format!("use of {signer} signer with {group} group is not allowed"));
        }
    }
    // Require exactly one common name, because different signers would pick different names if there were several.
    if node_of(user).is_some() && NODE_SIGNERS.contains(&signer) && subject()?.common_names != [user.name.as_str()] {
        return Err(format!("can only create a node CSR with CN={}", user.name));
    }
    Ok(())
}

/// Checks the user's permission on the signer: the verb `approve` to approve or deny a request, and `sign` to issue a
/// certificate. Errors: the reason for a 403.
pub fn check_signer_permission(
    authorizer: &Authorizer,
    request: &Request,
    new: &Value,
    old: &Value,
) -> Result<(), String> {
    let verb = match request.subresource.as_str() {
        "approval" => "approve",
        "status" if new.get("status") != old.get("status") => "sign",
        _ => return Ok(()),
    };
    let signer = old.str_at(&["spec", "signerName"]);
    if may_use_signer(authorizer, &request.user, verb, signer) {
        return Ok(());
    }
    Err(format!("user not permitted to {verb} requests with signerName {signer:?}"))
}

/// Writing a ClusterTrustBundle of a signer requires the verb `attest` on that signer. Errors: the reason for a 403.
pub fn check_attestation(authorizer: &Authorizer, user: &User, bundle: &Value) -> Result<(), String> {
    let signer = bundle.str_at(&["spec", "signerName"]);
    if signer.is_empty() || may_use_signer(authorizer, user, "attest", signer) {
        return Ok(());
    }
    Err(format!("user not permitted to attest for signerName {signer:?}"))
}

/// Changing the status of a PodCertificateRequest requires the verb `sign` on its signer.
pub fn check_pod_signer(authorizer: &Authorizer, user: &User, new: &Value, old: &Value) -> Option<FieldError> {
    let signer = old.str_at(&["spec", "signerName"]);
    let [now, before] = [new, old].map(|request| request.get("status").unwrap_or(&Value::Null));
    if semantic_eq(now, before) || may_use_signer(authorizer, user, "sign", signer) {
        return None;
    }
    let detail = format!("User {:?} is not permitted to \"sign\" for signer {signer:?}", user.name);
    Some(FieldError::forbidden("spec.signerName", detail))
}

fn may_use_signer(authorizer: &Authorizer, user: &User, verb: &str, signer: &str) -> bool {
    // A role names one signer, or all signers of a domain: `example.com/*`.
    let domain = format!("{}/*", signer.split('/').next().unwrap_or(""));
    [signer, &domain].into_iter().any(|name| {
        let (group, resource) = (GROUP, "signers");
        let target = Target::Resource { group, resource, subresource: "", namespace: "", name, node_name: None };
        authorizer.authorize(user, &Attributes { verb, target }) == Decision::Allowed
    })
}

struct Subject {
    common_names: Vec<String>,
    organizations: Vec<String>,
}

impl Subject {
    /// Parses the subject in `spec.request`. Validation has ensured that there is exactly one PEM block.
    fn parse(encoded: &str) -> Option<Self> {
        let pem = STANDARD.decode(encoded).ok()?;
        let block = Pem::iter_from_buffer(&pem).next()?.ok()?;
        let (_, request) = X509CertificationRequest::from_der(&block.contents).ok()?;
        let subject = &request.certification_request_info.subject;
        Some(Self {
            common_names: subject.iter_common_name().map(attribute_text).collect(),
            organizations: subject.iter_organization().map(attribute_text).collect(),
        })
    }
}

/// Decodes a subject attribute. Signers also accept string types with two or four bytes per character. For those types
/// the zero bytes are dropped, so that an ASCII name decodes to the same text in every type.
fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> String {
    match attribute.as_str() {
        Ok(text) => text.to_owned(),
        Err(_) => attribute.as_slice().iter().filter(|byte| **byte != 0).map(|byte| char::from(*byte)).collect(),
    }
}
