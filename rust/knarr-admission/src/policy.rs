//! Compiles one validating or mutating policy, and evaluates its validations.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating/validator.go`.

use knarr_cel::activation::{Activation, CompiledExpression, Variables};
use knarr_cel::admission::Environment;
use knarr_cel::patch::PatchType;
use knarr_cel::{AccessAttributes, Type, Val};
use knarr_value::Value;

use crate::attributes::{Attributes, Cluster, Kind};
use crate::conditions::Conditions;
use crate::matching::{Matcher, is_from_manifest};
use crate::variables::{RequestVariables, authorize};

/// The CEL cost budget of all validations per request. The audit annotations get a separate budget of this size, and so
/// does each mutation.
pub const COST_BUDGET: u64 = 10_000_000;
/// The cost limit of one expression.
const CALL_COST_MAX: u64 = 1_000_000;
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

#[derive(Debug)]
pub struct Policy {
    pub name: String,
    /// The uid of the policy object. The policy is recompiled when this or `resource_version` changes.
    pub uid: String,
    pub resource_version: String,
    pub is_from_manifest: bool,
    pub matching: Matcher,
    /// The policy's `paramKind`.
    pub params: Option<Kind>,
    /// `failurePolicy: Ignore`: evaluation errors are ignored.
    pub ignores_errors: bool,
    /// `reinvocationPolicy: IfNeeded`.
    pub reinvoke_if_needed: bool,
    pub conditions: Conditions,
    pub variables: Variables,
    pub mutations: Vec<Mutation>,
    validations: Vec<Validation>,
    annotations: Vec<(String, CompiledExpression)>,
}

#[derive(Debug)]
pub struct Mutation {
    pub patch_type: PatchType,
    pub(crate) expression: CompiledExpression,
}

#[derive(Debug)]
struct Validation {
    expression: CompiledExpression,
    message: String,
    message_expression: Option<CompiledExpression>,
    reason: &'static str,
}

/// A validation that does not hold, or that cannot be evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The position of the validation.
    pub index: usize,
    pub message: String,
    pub reason: &'static str,
}

/// The result of a policy for one request and one parameter object.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub failures: Vec<Failure>,
    /// Audit annotations, by their keys.
    pub annotations: Vec<(String, String)>,
    /// Errors of audit annotations. They deny the request regardless of the binding's actions.
    pub errors: Vec<String>,
}

/// Maps a validation's `reason` to a Status reason.
fn status_reason(given: &str) -> &'static str {
    match given {
        "Forbidden" => "Forbidden",
        "RequestEntityTooLarge" => "RequestEntityTooLarge",
        "Unauthorized" => "Unauthorized",
        _ => "Invalid",
    }
}

pub fn parse_param_kind(param_kind: &Value) -> Kind {
    let api_version = param_kind.str_at(&["apiVersion"]);
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    Kind { group: group.into(), version: version.into(), kind: param_kind.str_at(&["kind"]).into() }
}

impl Policy {
    pub fn compile(policy: &Value) -> Self {
        let spec = policy.get("spec").unwrap_or(&Value::Null);
        let list = |field: &str| spec.get(field).and_then(Value::as_list).unwrap_or_default().iter();
        let text = |of: &Value, field: &str| of.str_at(&[field]).to_owned();
        let metadata = |field: &str| policy.str_at(&["metadata", field]).to_owned();
        let params = spec.get("paramKind").filter(|kind| !kind.is_null()).map(parse_param_kind);
        let base = Environment::new(params.is_some());
        let mut environment = base.clone().with_variables();
        let mut variables = Variables::default();
        for variable in list("variables") {
            variables.add(variable.str_at(&["name"]), variable.str_at(&["expression"]), &mut environment);
        }
        let message_environment = environment.without_authorizer();
        let validation = |one: &Value| Validation {
            expression: CompiledExpression::new(one.str_at(&["expression"]), &environment, &[Type::Bool]),
            message: text(one, "message"),
            message_expression: Some(one.str_at(&["messageExpression"]))
                .filter(|source| !source.is_empty())
                .map(|source| CompiledExpression::new(source, &message_environment, &[Type::Str])),
            reason: status_reason(one.str_at(&["reason"])),
        };
        let annotation = |one: &Value| {
            let value =
                CompiledExpression::new(one.str_at(&["valueExpression"]), &environment, &[Type::Str, Type::Null]);
            (text(one, "key"), value)
        };
        let mutation = |one: &Value| {
            let patch_type = PatchType::parse(one.str_at(&["patchType"]))?;
            let source = one.str_at(&[patch_type.field(), "expression"]);
            let expression =
                CompiledExpression::new(source, &environment.with_patch_types(), &[patch_type.result_type()]);
            Some(Mutation { patch_type, expression })
        };
        Self {
            name: metadata("name"),
            uid: metadata("uid"),
            resource_version: metadata("resourceVersion"),
            matching: Matcher::from_policy(spec.get("matchConstraints").unwrap_or(&Value::Null)),
            ignores_errors: spec.str_at(&["failurePolicy"]) == "Ignore",
            conditions: Conditions::compile_with(spec.get("matchConditions").unwrap_or(&Value::Null), &base),
            is_from_manifest: is_from_manifest(policy),
            reinvoke_if_needed: spec.str_at(&["reinvocationPolicy"]) == "IfNeeded",
            mutations: list("mutations").filter_map(mutation).collect(),
            validations: list("validations").map(validation).collect(),
            annotations: list("auditAnnotations").map(annotation).collect(),
            params,
            variables,
        }
    }

    /// The result if the policy cannot be evaluated at all.
    fn error_findings(&self, why: impl ToString) -> Findings {
        let failure = Failure { index: 0, message: why.to_string(), reason: "Invalid" };
        Findings { failures: if self.ignores_errors { Vec::new() } else { vec![failure] }, ..Findings::default() }
    }

    /// Evaluates the policy. `namespace` is the value of `namespaceObject`.
    pub fn check(
        &self,
        request: &Attributes<'_>,
        variables: &RequestVariables<'_>,
        namespace: &Value,
        params: &Value,
        cluster: &dyn Cluster,
    ) -> Findings {
        match self.conditions.matches_with_params(request, variables, params, cluster) {
            Err(why) => return self.error_findings(why),
            Ok(false) => return Findings::default(),
            Ok(true) => {}
        }
        let authorizer = |access: &AccessAttributes, verb: &str| authorize(request, cluster, access, verb);
        let mut activation =
            Activation::new(&variables.inputs(namespace, params, true), &self.variables, COST_BUDGET, &authorizer);
        let mut results = Vec::with_capacity(self.validations.len());
        for validation in &self.validations {
            match activation.evaluate_and_charge(&validation.expression) {
                Ok(result) => results.push(result.map(|value| matches!(value, Val::Bool(true)))),
                Err(exhausted) => return self.error_findings(exhausted),
            }
        }
        // Messages and annotations cannot use the authorizer.
        let given = variables.inputs(namespace, params, false);
        let budget = activation.remaining_budget();
        let messages = if results.iter().all(|result| *result == Ok(true)) && self.messages_cost_max() <= budget {
            Ok(Vec::new())
        } else {
            self.eval_messages(&mut Activation::new(&given, &self.variables, budget, &authorizer))
        };
        let mut findings = Findings::default();
        for (index, (result, validation)) in results.into_iter().zip(&self.validations).enumerate() {
            let (message, reason, is_error) = match (result, &messages) {
                (Err(why), _) => (why, "Invalid", true),
                (Ok(_), Err(why)) => (why.clone(), "Invalid", true),
                (Ok(true), _) => continue,
                (Ok(false), Ok(messages)) => {
                    (validation.message_or_default(messages.get(index).cloned().flatten()), validation.reason, false)
                }
            };
            if !is_error || !self.ignores_errors {
                findings.failures.push(Failure { index, message, reason });
            }
        }
        if self.annotations.is_empty() {
            return findings;
        }
        let mut activation = Activation::new(&given, &self.variables, COST_BUDGET, &authorizer);
        for (key, value) in &self.annotations {
            match activation.evaluate_and_charge(value) {
                Err(exhausted) => return self.error_findings(exhausted),
                Ok(Ok(Val::Str(text))) if !text.trim().is_empty() => {
                    findings.annotations.push((key.clone(), text.trim().to_owned()));
                }
                Ok(Err(why)) if !self.ignores_errors => findings.errors.push(why),
                Ok(_) => {}
            }
        }
        findings
    }

    /// The worst-case cost of all message expressions. If the budget covers this cost, the expressions cannot exhaust
    /// the budget. They then need not be evaluated for a valid request.
    fn messages_cost_max(&self) -> u64 {
        let messages = self.validations.iter().filter(|validation| validation.message_expression.is_some()).count();
        if messages == 0 { 0 } else { (messages + self.variables.len()) as u64 * CALL_COST_MAX }
    }

    /// Evaluates the `messageExpression` of each validation.
    fn eval_messages<'a>(&'a self, activation: &mut Activation<'a, '_>) -> Result<Vec<Option<String>>, String> {
        let one = |validation: &'a Validation| {
            let Some(expression) = &validation.message_expression else { return Ok(None) };
            let result =
                activation.evaluate_and_charge(expression).map_err(|why| format!("failed messageExpression: {why}"))?;
            let Ok(Val::Str(message)) = result else { return Ok(None) };
            let message = message.trim();
            let usable = !message.is_empty() && message.len() <= MESSAGE_BYTES_MAX && !message.contains('\n');
            Ok(usable.then(|| message.to_owned()))
        };
        self.validations.iter().map(one).collect()
    }
}

impl Validation {
    fn message_or_default(&self, computed: Option<String>) -> String {
        match (computed, self.message.trim()) {
            (Some(message), _) => message,
            (None, "") => format!("failed expression: {}", self.expression.source.trim()),
            (None, message) => message.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::matching::MatchedVersion;
    use crate::testing::{FakeCluster, attributes, json};
    use crate::variables::NULL;

    fn check(spec: &str) -> Findings {
        let policy = Policy::compile(&json(&format!(r#"{{"metadata":{{"name":"p"}},"spec":{spec}}}"#)));
        let pod = json(r#"{"metadata":{"name":"a","labels":{"app":"web"}},"spec":{"replicas":3}}"#);
        let (request, cluster) = (attributes(&pod), FakeCluster::default());
        let wanted = MatchedVersion { resource: request.resource.clone(), kind: request.kind.clone() };
        let variables = RequestVariables::new(&request, &wanted, &request.resource, &cluster);
        policy.check(&request, &variables, &NULL, &NULL, &cluster)
    }

    fn failure_message(spec: &str) -> Vec<String> {
        check(spec).failures.into_iter().map(|failure| failure.message).collect()
    }

    #[test]
    fn a_failed_validation_has_a_message() {
        let failing = r#""expression":" object.spec.replicas < 3 ""#;
        assert_eq!(
            failure_message(&format!(r#"{{"validations":[{{{failing}}}]}}"#)),
            ["failed expression: object.spec.replicas < 3"]
        );
        assert_eq!(
            failure_message(&format!(r#"{{"validations":[{{{failing},"message":" too many "}}]}}"#)),
            ["too many"]
        );
        let computed = r#""message":"m","messageExpression":"'has ' + string(object.spec.replicas)""#;
        assert_eq!(failure_message(&format!(r#"{{"validations":[{{{failing},{computed}}}]}}"#)), ["has 3"]);
        let useless = r#""message":"m","messageExpression":"object.nope.nope + ''""#;
        assert_eq!(failure_message(&format!(r#"{{"validations":[{{{failing},{useless}}}]}}"#)), ["m"]);
        assert!(failure_message(r#"{"validations":[{"expression":"object.spec.replicas == 3"}]}"#).is_empty());
    }

    #[test]
    fn errors_count_unless_they_are_ignored() {
        let validations = r#""validations":[{"expression":"object.nope"},{"expression":"object.nope == 1"}]"#;
        let errors = failure_message(&format!("{{{validations}}}"));
        assert_eq!(errors[0], "compilation error: must evaluate to bool but got dyn");
        assert_eq!(errors[1], "expression 'object.nope == 1' resulted in error: no such key: nope");
        assert!(failure_message(&format!(r#"{{"failurePolicy":"Ignore",{validations}}}"#)).is_empty());
    }

    #[test]
    fn variables_and_conditions_are_evaluated_first() {
        let variables = r#""variables":[{"name":"n","expression":"object.spec.replicas"}]"#;
        let validations = r#""validations":[{"expression":"int(variables.n) > 3","reason":"Forbidden"}]"#;
        let findings = check(&format!("{{{variables},{validations}}}"));
        assert_eq!(findings.failures[0].reason, "Forbidden");
        let conditions = r#""matchConditions":[{"name":"c","expression":"request.operation == 'DELETE'"}]"#;
        assert_eq!(check(&format!("{{{variables},{validations},{conditions}}}")), Findings::default());
    }

    #[test]
    fn annotations_are_texts_or_nothing() {
        let annotation = |value: &str| {
            let found = check(&format!(r#"{{"auditAnnotations":[{{"key":"k","valueExpression":"{value}"}}]}}"#));
            (found.annotations.into_iter().map(|(_, value)| value).next(), found.errors.len())
        };
        assert_eq!(annotation("' ' + string(object.spec.replicas)"), (Some("3".to_owned()), 0));
        assert_eq!(annotation("''"), (None, 0));
        assert_eq!(annotation("null"), (None, 0));
        assert_eq!(annotation("string(object.nope)"), (None, 1));
        // An annotation that uses the authorizer compiles, but fails when it is evaluated.
        assert_eq!(annotation("string(authorizer.path('/').check('get').allowed())"), (None, 1));
    }
}
