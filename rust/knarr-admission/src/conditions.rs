//! `matchConditions` of webhooks and policies: expressions that must all be true for a request.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/matchconditions/matcher.go`.

use std::collections::BTreeSet;

use knarr_cel::activation::{Activation, CompiledExpression, Variables};
use knarr_cel::admission::Environment;
use knarr_cel::{Type, Val};
use knarr_value::Value;

use crate::attributes::{Attributes, Cluster};
use crate::matching::MatchedVersion;
use crate::variables::{NULL, RequestVariables, authorize};

/// The cost budget of all conditions per request, in CEL's units.
const COST_BUDGET: u64 = 2_500_000;

#[derive(Debug, Default)]
pub struct Conditions {
    all: Vec<CompiledExpression>,
    /// Always empty, because conditions cannot use a policy's variables.
    no_variables: Variables,
}

impl Conditions {
    /// Compiles a webhook's `matchConditions`.
    pub fn compile(match_conditions: &Value) -> Self {
        Self::compile_with(match_conditions, &Environment::new(false))
    }

    pub(crate) fn compile_with(match_conditions: &Value, environment: &Environment) -> Self {
        let list = match_conditions.as_list().unwrap_or_default().iter();
        let compile = |one: &Value| CompiledExpression::new(one.str_at(&["expression"]), environment, &[Type::Bool]);
        Self { all: list.map(compile).collect(), no_variables: Variables::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether all conditions are true for a request. `equivalent` is the version in which the webhook gets the object.
    ///
    /// Fails if a condition cannot be evaluated, unless another condition is false. With `failurePolicy: Ignore`, the
    /// caller treats the failure as a non-match.
    pub fn matches(
        &self,
        request: &Attributes<'_>,
        equivalent: &MatchedVersion,
        cluster: &dyn Cluster,
    ) -> Result<bool, String> {
        if self.all.is_empty() {
            return Ok(true);
        }
        self.matches_with_params(
            request,
            &RequestVariables::new(request, equivalent, &request.resource, cluster),
            &NULL,
            cluster,
        )
    }

    /// Like `matches`, for a policy with parameters.
    pub(crate) fn matches_with_params(
        &self,
        request: &Attributes<'_>,
        variables: &RequestVariables<'_>,
        params: &Value,
        cluster: &dyn Cluster,
    ) -> Result<bool, String> {
        let ask = |question: &knarr_cel::AccessAttributes, verb: &str| authorize(request, cluster, question, verb);
        let mut activation =
            Activation::new(&variables.inputs(&NULL, params, true), &self.no_variables, COST_BUDGET, &ask);
        let (mut errors, mut all) = (Vec::new(), true);
        for condition in &self.all {
            match activation.evaluate_and_charge(condition).map_err(|exhausted| exhausted.to_string())? {
                Ok(value) => all &= !matches!(value, Val::Bool(false)),
                Err(why) => errors.push(why),
            }
        }
        if all && !errors.is_empty() { Err(join_errors(&errors)) } else { Ok(all) }
    }
}

/// Joins errors into one message, without duplicates.
fn join_errors(errors: &[String]) -> String {
    let mut seen = BTreeSet::new();
    let different: Vec<&str> = errors.iter().map(String::as_str).filter(|error| seen.insert(*error)).collect();
    match &different[..] {
        [one] => (*one).to_owned(),
        all => format!("[{}]", all.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, attributes, json};

    fn matches(conditions: &[&str]) -> Result<bool, String> {
        let list = conditions.iter().map(|source| knarr_value::value!({"name": "a", "expression": (*source)}));
        let conditions = Conditions::compile(&list.collect());
        let pod = json(r#"{"metadata":{"name":"a","labels":{"app":"web"}}}"#);
        let request = attributes(&pod);
        let equivalent = MatchedVersion { resource: request.resource.clone(), kind: request.kind.clone() };
        conditions.matches(&request, &equivalent, &FakeCluster::default())
    }

    #[test]
    fn all_conditions_must_hold() {
        assert_eq!(matches(&[]), Ok(true));
        assert_eq!(matches(&["object.metadata.labels.app == 'web'", "request.userInfo.username == 'anna'"]), Ok(true));
        assert_eq!(matches(&["object.metadata.labels.app == 'web'", "request.operation == 'DELETE'"]), Ok(false));
        assert_eq!(matches(&["namespaceObject == null && oldObject == null"]), Ok(true));
    }

    #[test]
    fn false_wins_over_errors() {
        assert_eq!(matches(&["object.nope == 1", "false"]), Ok(false));
        let why = "expression 'object.nope == 1' resulted in error: no such key: nope";
        assert_eq!(matches(&["object.nope == 1", "true"]), Err(why.to_owned()));
        assert_eq!(matches(&["object.nope == 1", "object.nope == 1"]), Err(why.to_owned()));
        let other = "expression 'object.none == 1' resulted in error: no such key: none";
        assert_eq!(matches(&["object.nope == 1", "object.none == 1"]), Err(format!("[{why}, {other}]")));
    }

    #[test]
    fn conditions_may_ask_about_permissions() {
        assert_eq!(matches(&["authorizer.requestResource.check('get').allowed()"]), Ok(true));
        assert_eq!(matches(&["authorizer.group('').resource('pods').check('delete').allowed()"]), Ok(false));
    }

    #[test]
    fn conditions_share_a_cost_budget() {
        let costly =
            "authorizer.requestResource.check('get').allowed() && authorizer.requestResource.check('get').allowed()";
        let why = matches(&[costly; 4]).expect_err("it is too costly");
        assert!(why.starts_with("validation failed due to running out of cost budget"), "{why}");
    }
}
