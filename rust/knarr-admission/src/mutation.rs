//! Selects the MutatingAdmissionPolicies of a request, and computes their patches. The caller applies them.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating/dispatcher.go`, `.../policy/generic/policy_dispatcher.go`.

use std::sync::Arc;

use knarr_cel::AccessAttributes;
use knarr_cel::activation::Activation;
pub use knarr_cel::patch::PatchType;
use knarr_schema::admission::Denial;
use knarr_schema::metadata;
use knarr_value::{Value, quote};

use crate::attributes::{Attributes, Cluster};
use crate::matching::MatchedVersion;
use crate::policies::{Policies, build_denial, match_policy};
pub use crate::policy::Mutation;
use crate::policy::{COST_BUDGET, Policy};
use crate::variables::{RequestVariables, authorize};

/// One run of a policy: through one binding, with one parameter object.
#[derive(Debug)]
pub struct Invocation<'p> {
    policy: &'p Policy,
    pub binding: &'p str,
    params: Arc<Value>,
    /// The version in which the policy sees and changes the object.
    pub version: MatchedVersion,
}

/// Why a mutation's patch could not be computed or applied.
#[derive(Debug)]
pub struct MutationError {
    /// The label `error_type` of the metrics.
    pub label: &'static str,
    pub message: String,
}

impl MutationError {
    pub fn invalid(why: impl ToString) -> Self {
        Self { label: "invalid_error", message: why.to_string() }
    }
}

/// The errors of policies with `failurePolicy: Fail`, each with its Status reason.
#[derive(Debug, Default)]
pub struct Failures(Vec<(&'static str, String)>);

impl Failures {
    fn add(&mut self, policy: &Policy, binding: Option<&str>, reason: &'static str, why: &str) {
        if policy.ignores_errors {
            return;
        }
        let source = match binding {
            Some(binding) => format!("'{}' with binding '{binding}'", policy.name),
            None => quote(&policy.name),
        };
        self.0.push((reason, format!("policy {source} denied request: {why}")));
    }

    pub fn report(&mut self, invocation: &Invocation<'_>, why: &str) {
        self.add(invocation.policy, Some(invocation.binding), "Invalid", why);
    }

    /// The denial of the request, or None if nothing has failed. The denial has the first error's message, and lists
    /// all errors as causes.
    pub fn into_denial(self, request: &Attributes<'_>) -> Option<Denial> {
        let (reason, message) = self.0.first().cloned()?;
        let causes = self.0.into_iter().map(|(_, message)| (String::new(), message, String::new())).collect();
        Some(Denial { reason, message, causes, ..build_denial(request, String::new(), "Forbidden") })
    }
}

/// Returns what to run for a request, in order, and the errors of misconfigured policies and bindings.
pub fn select<'p>(
    policies: &'p Policies,
    request: &Attributes<'_>,
    cluster: &dyn Cluster,
) -> (Vec<Invocation<'p>>, Failures) {
    let (mut invocations, mut failures) = (Vec::new(), Failures::default());
    for (policy, bindings) in policies.candidates(&request.resource.group, &request.resource.plural) {
        let version = match match_policy(policy, request, cluster) {
            Ok(Some(version)) => version,
            Ok(None) => continue,
            Err(why) => {
                failures.add(policy, None, "Forbidden", &format!("failed to configure policy: {why}"));
                continue;
            }
        };
        for binding in bindings {
            let name = binding.name.as_str();
            match binding.params_for(policy, request, cluster) {
                Ok(all) => {
                    let invoke = |params| Invocation { policy, binding: name, params, version: version.clone() };
                    invocations.extend(all.into_iter().map(invoke));
                }
                Err(why) => {
                    failures.add(policy, Some(name), "Forbidden", &format!("failed to configure binding: {why}"))
                }
            }
        }
    }
    (invocations, failures)
}

impl Invocation<'_> {
    pub fn policy_name(&self) -> &str {
        &self.policy.name
    }

    pub fn mutations(&self) -> &[Mutation] {
        &self.policy.mutations
    }

    /// Identifies this run in the reinvocation pass. None if the policy has `reinvocationPolicy: Never`.
    pub fn reinvocation_key(&self) -> Option<String> {
        let names = [self.policy_name(), self.binding, metadata::name(&self.params)];
        self.policy.reinvoke_if_needed.then(|| names.join("/"))
    }

    /// Evaluates the policy's `matchConditions`.
    pub fn conditions_hold(&self, request: &Attributes<'_>, cluster: &dyn Cluster) -> Result<bool, String> {
        if self.policy.conditions.is_empty() {
            return Ok(true);
        }
        let variables = RequestVariables::new(request, &self.version, &request.resource, cluster);
        self.policy.conditions.matches_with_params(request, &variables, &self.params, cluster)
    }

    /// Evaluates one mutation. The policy's variables are computed anew, because the object may have changed.
    pub fn compute_patch(
        &self,
        mutation: &Mutation,
        request: &Attributes<'_>,
        namespace: &Value,
        cluster: &dyn Cluster,
    ) -> Result<Value, MutationError> {
        if let Err(why) = &mutation.expression.expression {
            return Err(MutationError { label: "compile_error", message: why.to_string() });
        }
        let variables = RequestVariables::new(request, &self.version, &self.version.resource, cluster);
        let authorizer = |access: &AccessAttributes, verb: &str| authorize(request, cluster, access, verb);
        let inputs = variables.inputs(namespace, &self.params, true);
        let mut activation = Activation::new(&inputs, &self.policy.variables, COST_BUDGET, &authorizer);
        match activation.evaluate_and_charge(&mutation.expression) {
            Ok(Ok(result)) => mutation.patch_type.to_json(&result).map_err(MutationError::invalid),
            Ok(Err(why)) => Err(MutationError::invalid(why)),
            Err(exhausted) => Err(MutationError { label: "out_of_budget", message: exhausted.to_string() }),
        }
    }
}
