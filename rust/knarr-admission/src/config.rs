//! All webhooks and policies of a cluster, ready to be applied.

use std::sync::Arc;

use knarr_value::Value;

use crate::matching::is_from_manifest;
use crate::policies::Policies;
use crate::webhook::Webhook;

/// The compiled objects of the group admissionregistration.k8s.io.
#[derive(Debug, Default)]
pub struct AdmissionConfig {
    /// The webhooks in call order. Webhooks from manifests come first, and the rest is sorted by configuration name.
    pub mutating: Vec<Webhook>,
    pub validating: Vec<Webhook>,
    pub policies: Policies,
    pub mutating_policies: Policies,
}

impl AdmissionConfig {
    /// Rebuilds the configuration. `all` returns the objects of a resource, in the order in which their webhooks or
    /// policies run.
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

    /// Whether requests for a resource may evaluate CEL expressions. If `subresource` is None, all subresources count.
    pub fn may_evaluate_cel(&self, group: &str, plural: &str, subresource: Option<&str>) -> bool {
        let webhooks = self.mutating.iter().chain(&self.validating);
        let conditional = webhooks.filter(|webhook| webhook.has_conditions() && webhook.may_match(group, plural));
        let policies = self.policies.candidates(group, plural).chain(self.mutating_policies.candidates(group, plural));
        let mut matchers =
            conditional.map(|webhook| &webhook.matching).chain(policies.map(|(policy, _)| &policy.matching));
        matchers.any(|matcher| subresource.is_none_or(|name| matcher.may_match_subresource(name)))
    }

    /// Whether any webhook or policy may match requests for a resource.
    pub fn may_match(&self, group: &str, plural: &str) -> bool {
        self.may_mutate(group, plural)
            || self.validating.iter().any(|webhook| webhook.may_match(group, plural))
            || self.policies.may_match(group, plural)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::json;

    fn with_policy_on(resource: &str) -> AdmissionConfig {
        let rule = format!(r#"{{"operations":["*"],"apiGroups":[""],"apiVersions":["*"],"resources":["{resource}"]}}"#);
        let spec = format!(r#"{{"matchConstraints":{{"resourceRules":[{rule}]}}}}"#);
        let policy = Arc::new(json(&format!(r#"{{"metadata":{{"name":"a"}},"spec":{spec}}}"#)));
        let binding = Arc::new(json(r#"{"metadata":{"name":"a"},"spec":{"policyName":"a"}}"#));
        AdmissionConfig::default().rebuild(|plural| match plural {
            "validatingadmissionpolicies" => vec![policy.clone()],
            "validatingadmissionpolicybindings" => vec![binding.clone()],
            _ => Vec::new(),
        })
    }

    #[test]
    fn a_policy_makes_only_the_subresources_that_it_names_expensive() {
        let expensive = |resource: &str| {
            let config = with_policy_on(resource);
            [Some(""), Some("status"), None].map(|subresource| config.may_evaluate_cel("", "pods", subresource))
        };
        assert_eq!(expensive("pods"), [true, false, true]);
        assert_eq!(expensive("pods/status"), [false, true, true]);
        assert_eq!(expensive("*/*"), [true, true, true]);
        assert_eq!(expensive("services"), [false, false, false]);
    }
}
