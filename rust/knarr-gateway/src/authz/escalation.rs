//! Some writes need more permissions than their own verb. This module checks such writes before they are stored. The
//! main rule is that users can grant only the permissions that they hold.
//!
//! Source: kubernetes `pkg/registry/rbac/{role,clusterrole,rolebinding,clusterrolebinding}/policybased/storage.go`.

use std::sync::{Arc, Weak};

use knarr_admission::{AuthorizationAttributes, Verdict};
use knarr_authz::{Attributes, Authorizer, Decision, EscalationError, RoleRef, Rule, Target};
use knarr_base::User;
use knarr_machinery::{Guard, Machinery, Request, RequestBody, Resource, Status, to_causes};
use knarr_schema::FieldError;
use knarr_schema::rules::immutable::semantic_eq_except;
use knarr_value::Value;

use crate::audit;
use crate::authz::{access, claim_status, node_restriction, signing_requests};

const GROUP: &str = "rbac.authorization.k8s.io";
/// Fields that need no escalation check, because the garbage collector changes them. Labels are checked, because a
/// label can add a role to an aggregated role.
const UNCHECKED_FIELDS: [[&str; 2]; 3] =
    [["metadata", "ownerReferences"], ["metadata", "finalizers"], ["metadata", "managedFields"]];

/// Checks with RBAC whether a user may write RBAC's own kinds, certificates, and the status of a ResourceClaim.
pub(crate) struct EscalationGuard {
    pub authorizer: Arc<Authorizer>,
    pub machinery: Weak<Machinery>,
}

fn forbidden(request: &Request, new: &Value, why: String) -> Status {
    let kind = &request.kind.compiled;
    Status::forbidden(Resource { group: &kind.group, plural: &kind.plural }, new.str_at(&["metadata", "name"]), why)
}

/// Fails with 422 if there are errors. Kubernetes reports some missing permissions in this way.
fn reject_fields(request: &Request, errors: &[FieldError]) -> Result<(), Status> {
    let kind = &request.kind.compiled;
    match errors {
        [] => Ok(()),
        _ => Err(Status::invalid(&kind.group, &kind.kind, &request.name, to_causes(errors))),
    }
}

impl Guard for EscalationGuard {
    fn may_write(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), Status> {
        let (user, kind) = (&request.user, &request.kind.compiled);
        if kind.group == signing_requests::GROUP {
            return self.may_write_certificate(request, new, old);
        }
        if let Some(old) = old.filter(|_| kind.group == claim_status::GROUP && kind.kind == "ResourceClaim") {
            return reject_fields(request, &claim_status::check_update(&self.authorizer, request, new, old));
        }
        if kind.group != GROUP || old.is_some_and(|old| semantic_eq_except(new, old, &UNCHECKED_FIELDS)) {
            return Ok(());
        }
        let checked = match kind.kind.as_str() {
            "Role" | "ClusterRole" => self.may_write_role(request, new, old),
            "RoleBinding" | "ClusterRoleBinding" => {
                self.authorizer.check_binding(user, &request.namespace, &RoleRef::from_binding(new))
            }
            _ => return Ok(()),
        };
        checked.map_err(|error| match error {
            EscalationError::Forbidden(why) => forbidden(request, new, why),
            // As in Kubernetes, the 404 combines the binding's resource type with the role's name.
            EscalationError::RoleNotFound(role) => Status::not_found(request.kind.name(), &role),
        })
    }

    fn may_create(&self, request: &Request) -> Result<(), Status> {
        access::require_permission(
            &self.authorizer,
            &request.user,
            &Attributes { verb: "create", target: access::target(request, None) },
        )
    }

    fn annotate(&self, annotations: Vec<(String, String)>) {
        audit::with_current(|trail| annotations.into_iter().for_each(|(key, value)| trail.annotate(key, value)));
    }

    fn is_audited(&self) -> bool {
        audit::with_current(|_| ()).is_some()
    }

    fn record_body(&self, body: RequestBody<'_>) {
        audit::with_current(|trail| trail.record_request(body));
    }

    fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict {
        let target = match access.resource {
            "" => Target::Path(access.path),
            resource => Target::Resource {
                group: access.group,
                resource,
                subresource: access.subresource,
                namespace: access.namespace,
                name: access.name,
                node_name: access.node_name,
            },
        };
        match self.authorizer.authorize(user, &Attributes { verb: access.verb, target }) {
            Decision::Denied(reason) => Verdict { allowed: false, reason },
            _ => Verdict { allowed: true, reason: String::new() },
        }
    }
}

impl EscalationGuard {
    fn may_write_certificate(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), Status> {
        let (authorizer, user) = (&self.authorizer, &request.user);
        let checked = match (request.kind.compiled.kind.as_str(), old) {
            ("ClusterTrustBundle", Some(old)) if semantic_eq_except(new, old, &UNCHECKED_FIELDS) => Ok(()),
            ("ClusterTrustBundle", _) => signing_requests::check_attestation(authorizer, user, new),
            ("PodCertificateRequest", None) => {
                let machinery =
                    self.machinery.upgrade().ok_or_else(|| Status::unavailable("the server has stopped"))?;
                node_restriction::check_signer(&machinery, authorizer, request, new)
            }
            ("PodCertificateRequest", Some(old)) => {
                let error = signing_requests::check_pod_signer(authorizer, user, new, old);
                return reject_fields(request, error.as_slice());
            }
            (_, None) => signing_requests::check_subject(user, new),
            (_, Some(old)) => signing_requests::check_signer_permission(authorizer, request, new, old),
        };
        checked.map_err(|why| forbidden(request, new, why))
    }

    fn may_write_role(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), EscalationError> {
        // The verb `escalate` is checked for the name in the URL. A POST has no name there, so it needs `escalate` for
        // all names.
        let check =
            |rules: &[Rule]| self.authorizer.check_role(&request.user, &request.namespace, &request.name, rules);
        check(&Rule::list_from_role(new))?;
        let aggregates =
            |role: &Value| role.path(&["aggregationRule", "clusterRoleSelectors"]).is_some_and(|all| !all.is_empty());
        // An aggregated role may include any current or future rule, so writing it requires all permissions.
        if (aggregates(new) || old.is_some_and(aggregates)) && check(&wildcard_rules()).is_err() {
            return Err(EscalationError::Forbidden(
                "must have cluster-admin privileges to use the aggregationRule".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Rules that allow all verbs on all resources and paths.
fn wildcard_rules() -> [Rule; 2] {
    let paths = Rule { verbs: vec!["*".into()], urls: vec!["*".into()], ..Rule::default() };
    [Rule::for_resources(&["*"], "*", &["*"]), paths]
}
