//! The audit annotations of PodSecurity.
//!
//! Source: pod-security-admission `admission/admission.go`, ValidatePod and ValidatePodController.

use knarr_schema::admission::{AdmissionRequest, Reads, find_object};
use knarr_value::Value;

use super::checks::violations;
use super::policy::Level;
use super::{PodSecurity, describe_violations, needs_check, pod_or_template};

impl PodSecurity {
    /// Returns the audit annotations, without the prefix of their keys.
    pub(super) fn audit_annotations(
        &self,
        request: &AdmissionRequest<'_>,
        object: &Value,
        reads: Reads<'_>,
    ) -> Vec<(&'static str, String)> {
        let is_pod = request.resource == "pods";
        let is_checked = if is_pod { request.subresource != "status" } else { request.subresource.is_empty() };
        let namespace = find_object(reads, "namespaces", request.namespace).filter(|_| is_checked);
        let (Some(namespace), Some(pod)) = (namespace, pod_or_template(request, object)) else { return Vec::new() };
        let exemption = self.exemption_reason(request, pod);
        if let Some(reason @ ("namespace" | "user")) = exemption {
            return vec![("exempt", reason.to_owned())];
        }
        let (policy, errors) = self.namespace_policy(namespace);
        let checks_nothing = errors.is_empty()
            && (policy.audit.level, policy.warn.level) == (Level::Privileged, Level::Privileged)
            && (!is_pod || policy.enforce.level == Level::Privileged);
        if checks_nothing && is_pod {
            return vec![("enforce-policy", "privileged:latest".to_owned())];
        }
        if checks_nothing || !needs_check(request, object) {
            return Vec::new();
        }
        if let Some(reason) = exemption {
            return vec![("exempt", reason.to_owned())];
        }
        let mut notes = Vec::new();
        if !errors.is_empty() {
            notes.push(("error", format!("Failed to parse policy: {}", super::join_errors(&errors))));
        }
        if is_pod {
            notes.push(("enforce-policy", policy.enforce.to_string()));
        }
        let violations = violations(pod, policy.audit.level, policy.audit.version);
        if !violations.is_empty() {
            notes.push((
                "audit-violations",
                format!("would violate PodSecurity \"{}\": {}", policy.audit, describe_violations(&violations)),
            ));
        }
        notes
    }
}
