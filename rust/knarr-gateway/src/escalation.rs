//! Nobody grants what he does not hold: writes of roles and bindings are asked about before they are stored, and so are decisions on
//! certificates.
//!
//! Source: Kubernetes' `pkg/registry/rbac/{role,clusterrole,rolebinding,clusterrolebinding}/policybased/storage.go`,
//! `plugin/pkg/admission/certificates`.

use std::sync::Arc;

use knarr_admission::{Access, Verdict};
use knarr_authz::{Attributes, Authorizer, Decision, EscalationError, RoleRef, Rule, Target};
use knarr_base::User;
use knarr_machinery::{Guard, Request, Resource, Status};
use knarr_schema::rules::immutable::same_except;
use knarr_value::Value;

use crate::{access, audit, node_restriction};

const GROUP: &str = "rbac.authorization.k8s.io";
const CERTIFICATES: &str = "certificates.k8s.io";
/// The garbage collector changes these without holding a role's rules. Any other change is checked: a label, for example,
/// can add a role to an aggregated one.
const UNCHECKED_FIELDS: [[&str; 2]; 3] =
    [["metadata", "ownerReferences"], ["metadata", "finalizers"], ["metadata", "managedFields"]];

/// Checks with RBAC whether a user may write RBAC's own kinds, and approve or sign certificates.
pub(crate) struct EscalationGuard(pub Arc<Authorizer>);

impl Guard for EscalationGuard {
    fn may_write(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), Status> {
        let (user, kind) = (&request.user, &request.kind.compiled);
        let forbidden = |why: String| {
            Status::forbidden(
                Resource { group: &kind.group, plural: &kind.plural },
                new.str_at(&["metadata", "name"]),
                why,
            )
        };
        if kind.group == CERTIFICATES {
            return match old {
                Some(old) => self.may_decide(request, new, old).map_err(forbidden),
                None => node_restriction::check_signing_request(user, new).map_err(forbidden),
            };
        }
        if kind.group != GROUP || old.is_some_and(|old| same_except(new, old, &UNCHECKED_FIELDS)) {
            return Ok(());
        }
        let checked = match kind.kind.as_str() {
            "Role" | "ClusterRole" => self.may_write_role(request, new, old),
            "RoleBinding" | "ClusterRoleBinding" => {
                let cluster = new.str_at(&["roleRef", "kind"]) == "ClusterRole";
                let role = RoleRef { cluster, name: new.str_at(&["roleRef", "name"]).to_owned() };
                self.0.check_binding(user, &request.namespace, &role)
            }
            _ => return Ok(()),
        };
        checked.map_err(|error| forbidden(error.0))
    }

    fn may_create(&self, request: &Request) -> Result<(), Status> {
        access::require(&self.0, &request.user, &Attributes { verb: "create", target: access::target(request, None) })
    }

    fn annotate(&self, annotations: Vec<(String, String)>) {
        audit::annotate(annotations);
    }

    fn authorize(&self, user: &User, access: &Access<'_>) -> Verdict {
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
        match self.0.authorize(user, &Attributes { verb: access.verb, target }) {
            Decision::Denied(reason) => Verdict { allowed: false, reason },
            _ => Verdict { allowed: true, reason: String::new() },
        }
    }
}

impl EscalationGuard {
    fn may_write_role(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), EscalationError> {
        // The verb `escalate` applies to the name in the URL, so a POST needs it for all names.
        let check = |rules: &[Rule]| self.0.check_role(&request.user, &request.namespace, &request.name, rules);
        check(&Rule::list_from_role(new))?;
        let aggregates =
            |role: &Value| role.path(&["aggregationRule", "clusterRoleSelectors"]).is_some_and(|all| !all.is_empty());
        // An aggregated role may include any current or future rule.
        if (aggregates(new) || old.is_some_and(aggregates)) && check(&everything()).is_err() {
            return Err(EscalationError("must have cluster-admin privileges to use the aggregationRule".to_owned()));
        }
        Ok(())
    }

    /// Approving and denying requires the verb `approve` on the requested signer, and issuing requires `sign`.
    fn may_decide(&self, request: &Request, new: &Value, old: &Value) -> Result<(), String> {
        let verb = match request.subresource.as_str() {
            "approval" => "approve",
            "status" if new.get("status") != old.get("status") => "sign",
            _ => return Ok(()),
        };
        let signer = old.str_at(&["spec", "signerName"]);
        if self.may_use_signer(&request.user, verb, signer) {
            return Ok(());
        }
        Err(format!("user not permitted to {verb} requests with signerName \"{signer}\""))
    }

    /// A role names one signer, or all of a domain: `example.com/*`.
    fn may_use_signer(&self, user: &User, verb: &str, signer: &str) -> bool {
        let all = format!("{}/*", signer.split('/').next().unwrap_or(""));
        [signer, all.as_str()].into_iter().any(|name| {
            let (group, resource) = (CERTIFICATES, "signers");
            let target = Target::Resource { group, resource, subresource: "", namespace: "", name, node_name: None };
            matches!(self.0.authorize(user, &Attributes { verb, target }), Decision::Allowed)
        })
    }
}

/// All verbs on everything.
fn everything() -> [Rule; 2] {
    let paths = Rule { verbs: vec!["*".into()], urls: vec!["*".into()], ..Rule::default() };
    [Rule::resources(&["*"], "*", &["*"]), paths]
}
