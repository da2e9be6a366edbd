//! All webhooks and policies of a cluster, ready to be applied.

use std::sync::Arc;

use knarr_value::Value;

use crate::matching::is_from_manifest;
use crate::policies::Policies;
use crate::webhook::Webhook;

/// The compiled objects of the group admissionregistration.k8s.io.
#[derive(Debug, Default)]
pub struct AdmissionConfig {
    /// The webhooks in call order, those from manifests first, then by the name of their configuration.
    pub mutating: Vec<Webhook>,
    pub validating: Vec<Webhook>,
    pub policies: Policies,
    pub mutating_policies: Policies,
}

impl AdmissionConfig {
    /// Rebuilds the configuration. `all` returns the objects of a resource, in the order in which they run.
    pub fn rebuild(&self, all: impl Fn(&str) -> Vec<Arc<Value>>) -> Self {
        let webhooks = |plural: &str| {
            let mut found = Vec::new();
            for configuration in all(plural) {
                for given in configuration.get("webhooks").and_then(Value::as_list).unwrap_or_default() {
                    let mut webhook = Webhook::new(given);
                    webhook.configuration = configuration.str_at(&["metadata", "name"]).to_owned();
                    webhook.is_from_manifest = is_from_manifest(&configuration);
                    found.push(webhook);
                }
            }
            found
        };
        let (policies, bindings) = (all("validatingadmissionpolicies"), all("validatingadmissionpolicybindings"));
        Self {
            mutating: webhooks("mutatingwebhookconfigurations"),
            validating: webhooks("validatingwebhookconfigurations"),
            policies: self.policies.rebuild(&policies, &bindings),
            mutating_policies: self
                .mutating_policies
                .rebuild(&all("mutatingadmissionpolicies"), &all("mutatingadmissionpolicybindings")),
        }
    }

    /// Whether any mutating webhook or policy may match requests for a resource.
    pub fn may_mutate(&self, group: &str, plural: &str) -> bool {
        self.mutating.iter().any(|webhook| webhook.may_match(group, plural))
            || self.mutating_policies.may_match(group, plural)
    }

    /// Whether requests for a resource may evaluate CEL expressions.
    pub fn may_evaluate_cel(&self, group: &str, plural: &str) -> bool {
        let mut webhooks = self.mutating.iter().chain(&self.validating);
        webhooks.any(|webhook| webhook.has_conditions() && webhook.may_match(group, plural))
            || self.policies.may_match(group, plural)
            || self.mutating_policies.may_match(group, plural)
    }

    /// Whether any webhook or policy may match requests for a resource.
    pub fn may_match(&self, group: &str, plural: &str) -> bool {
        self.may_mutate(group, plural)
            || self.validating.iter().any(|webhook| webhook.may_match(group, plural))
            || self.policies.may_match(group, plural)
    }
}
