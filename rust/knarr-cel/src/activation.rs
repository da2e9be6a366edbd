//! Evaluates the expressions of one policy, or a list of match conditions, for one request. A policy's variables are
//! computed on first use. All evaluations share one cost budget.
//!
//! Source: apiserver `pkg/admission/plugin/cel/activation.go` and `composition.go`.

use crate::admission::Environment;
use crate::library::authz_values::{AccessAttributes, AuthzValue, Decision};
use crate::runtime::host::Host;
use crate::runtime::val::{EvalError, LibraryValue, Result, Val};
use crate::{Error, EvalOutcome, Expression, Type};
use knarr_value::{Value, quote};
use std::cell::{Cell, RefCell};

/// The cost limit of one evaluation.
const CALL_COST_MAX: u64 = 1_000_000;
/// The maximum nesting of variable evaluations. This limit protects the stack. The variables that a variable names are
/// computed beforehand, in a loop. So evaluations nest only for indirect access, such as `dyn(variables).a`.
const DEPTH_MAX: usize = 3;

/// A compiled expression and its source. If compilation failed, each evaluation returns the compile error.
#[derive(Debug)]
pub struct CompiledExpression {
    pub source: String,
    pub expression: std::result::Result<Expression, Error>,
}

impl CompiledExpression {
    pub fn new(source: &str, environment: &Environment, wanted: &[Type]) -> Self {
        Self { source: source.to_owned(), expression: environment.compile(source, wanted) }
    }
}

/// The variables that a policy declares, by their names. A variable may use those before it.
#[derive(Debug, Default)]
pub struct Variables(Vec<(String, CompiledExpression)>);

impl Variables {
    /// Compiles the next variable, and declares it for the expressions after it.
    pub fn add(&mut self, name: &str, source: &str, environment: &mut Environment) -> &CompiledExpression {
        let compiled = CompiledExpression::new(source, environment, &[]);
        environment.add_variable(name, compiled.expression.as_ref().ok());
        self.0.push((name.to_owned(), compiled));
        &self.0[self.0.len() - 1].1
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The values of the admission variables. Absent objects are null.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    pub object: &'a Value,
    pub old_object: &'a Value,
    pub request: &'a Value,
    pub namespace_object: &'a Value,
    pub params: &'a Value,
    /// The attributes of `authorizer.requestResource`; None if there is no authorizer.
    pub resource: Option<AccessAttributes>,
}

#[derive(Debug)]
enum VariableState<'a> {
    Unevaluated,
    /// The variable is being computed, so reading it now would be a cycle.
    InProgress,
    Evaluated(Result<Val<'a>>),
}

/// The cost budget is used up, so no further expression is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("validation failed due to running out of cost budget, no further validation rules will be run")]
pub struct BudgetExhausted;

pub struct Activation<'a, 'q> {
    given: Vec<Val<'a>>,
    variables: &'a Variables,
    values: RefCell<Vec<VariableState<'a>>>,
    /// The cost of the variables that were computed since the last evaluation.
    variables_cost: Cell<u64>,
    depth: Cell<usize>,
    budget: u64,
    authorize: &'q dyn Fn(&AccessAttributes, &str) -> Decision,
}

impl<'a, 'q> Activation<'a, 'q> {
    pub fn new(
        given: &Inputs<'a>,
        variables: &'a Variables,
        budget: u64,
        authorize: &'q dyn Fn(&AccessAttributes, &str) -> Decision,
    ) -> Self {
        let authz_value = |authz_value| Val::library(LibraryValue::Authz(authz_value));
        let (authorizer, resource) = match &given.resource {
            Some(resource) => {
                (AuthzValue::Authorizer(AccessAttributes::default()), AuthzValue::Resource(resource.clone()))
            }
            None => (AuthzValue::Missing("authorizer"), AuthzValue::Missing("authorizer.requestResource")),
        };
        // The values must be in the order of `admission::VARIABLES`.
        let objects = [given.object, given.old_object, given.request, given.namespace_object, given.params];
        let mut values: Vec<Val<'a>> = objects.into_iter().map(Val::from_untyped_json).collect();
        values.extend([authz_value(authorizer), authz_value(resource), Val::Variables]);
        Self {
            given: values,
            variables,
            values: RefCell::new(variables.0.iter().map(|_| VariableState::Unevaluated).collect()),
            variables_cost: Cell::new(0),
            depth: Cell::new(0),
            budget,
            authorize,
        }
    }

    pub fn remaining_budget(&self) -> u64 {
        self.budget
    }

    /// Evaluates an expression and charges its cost to the budget.
    pub fn evaluate_and_charge(
        &mut self,
        compiled: &'a CompiledExpression,
    ) -> std::result::Result<std::result::Result<Val<'a>, String>, BudgetExhausted> {
        let expression = match &compiled.expression {
            Ok(expression) => expression,
            Err(why) => return Ok(Err(format!("compilation error: {why}"))),
        };
        let (outcome, composed) = self.evaluate(expression);
        let left = self.budget.checked_sub(composed).and_then(|left| left.checked_sub(outcome.cost));
        self.budget = left.ok_or(BudgetExhausted)?;
        let source = &compiled.source;
        Ok(outcome.value.map_err(|fault| format!("expression '{source}' resulted in error: {fault}")))
    }

    /// Evaluates without charging the budget. Also returns the cost of variables that were computed for the first time.
    pub fn evaluate(&self, expression: &'a Expression) -> (EvalOutcome<'a>, u64) {
        let outcome = expression.evaluate_with(self.given.clone(), CALL_COST_MAX, self);
        (outcome, self.variables_cost.take())
    }

    fn is_unevaluated(&self, at: usize) -> bool {
        matches!(self.values.borrow().get(at), Some(VariableState::Unevaluated))
    }

    /// Returns a variable and the variables that it depends on, in declaration order.
    fn dependencies(&self, last: usize) -> Vec<usize> {
        let mut needed = vec![false; last + 1];
        needed[last] = true;
        for at in (0..=last).rev().filter(|at| self.is_unevaluated(*at)) {
            let expression = self.variables.0[at].1.expression.as_ref().ok().filter(|_| needed[at]);
            for name in expression.map_or(&[][..], |expression| &expression.selected_variables) {
                if let Some(before) = self.variables.0[..at].iter().rposition(|(known, _)| known == name) {
                    needed[before] = true;
                }
            }
        }
        (0..=last).filter(|at| needed[*at]).collect()
    }

    fn ensure_computed(&self, at: usize) {
        let set = |value| self.values.borrow_mut()[at] = value;
        if !self.is_unevaluated(at) {
            return;
        }
        set(VariableState::InProgress);
        let (name, compiled) = &self.variables.0[at];
        set(VariableState::Evaluated(self.evaluate_variable(name, compiled)));
    }

    fn evaluate_variable(&self, name: &str, compiled: &'a CompiledExpression) -> Result<Val<'a>> {
        let failed = |how: &str, why: String| {
            EvalError::Error(format!("composited variable {} fails to {how}: {why}", quote(name)).into())
        };
        let expression = compiled.expression.as_ref().map_err(|why| failed("compile", why.to_string()))?;
        let outcome = expression.evaluate_with(self.given.clone(), CALL_COST_MAX, self);
        self.variables_cost.set(self.variables_cost.get().saturating_add(outcome.cost));
        outcome.value.map_err(|fault| failed("evaluate", fault.to_string()))
    }
}

impl<'a> Host<'a> for Activation<'a, '_> {
    fn variable(&self, name: &str) -> Option<Result<Val<'a>>> {
        let at = self.variables.0.iter().rposition(|(known, _)| known == name)?;
        if self.is_unevaluated(at) {
            if self.depth.get() >= DEPTH_MAX {
                return None;
            }
            self.depth.set(self.depth.get() + 1);
            self.dependencies(at).into_iter().for_each(|at| self.ensure_computed(at));
            self.depth.set(self.depth.get() - 1);
        }
        match self.values.borrow().get(at)? {
            VariableState::Evaluated(value) => Some(value.clone()),
            VariableState::Unevaluated | VariableState::InProgress => None,
        }
    }

    fn authorize(&self, access: &AccessAttributes, verb: &str) -> Decision {
        (self.authorize)(access, verb)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    static NULL: Value = Value::Null;

    fn given(object: &Value) -> Inputs<'_> {
        Inputs { object, old_object: &NULL, request: &NULL, namespace_object: &NULL, params: &NULL, resource: None }
    }

    #[test]
    fn the_authorizer_decides_on_the_attributes_that_an_expression_names() {
        let authorize = |access: &AccessAttributes, verb: &str| {
            let attributes = [&access.group, &access.resource, &access.subresource, &access.namespace, &access.name];
            let allowed = verb == "update"
                && access.account == Some(("ci".into(), "robot".into()))
                && attributes == ["apps", "deployments", "scale", "shop", "web"];
            Decision { allowed, ..Decision::default() }
        };
        let inputs = Inputs { resource: Some(AccessAttributes::default()), ..given(&NULL) };
        let variables = Variables::default();
        let robot = "authorizer.serviceAccount('ci', 'robot')";
        let scale = "group('apps').resource('deployments').subresource('scale').namespace('shop').name('web')";
        for (user, verb, expected) in [(robot, "update", true), (robot, "get", false), ("authorizer", "update", false)]
        {
            let source = format!("{user}.{scale}.check('{verb}').allowed()");
            let compiled = CompiledExpression::new(&source, &Environment::new(false), &[Type::Bool]);
            let result = Activation::new(&inputs, &variables, u64::MAX, &authorize).evaluate_and_charge(&compiled);
            assert!(matches!(result, Ok(Ok(Val::Bool(allowed))) if allowed == expected), "{source}");
        }
    }

    #[test]
    fn a_variable_is_computed_once() {
        let mut environment = Environment::new(false).with_variables();
        let mut variables = Variables::default();
        variables.add("sum", "object.numbers.map(n, n + 1).size()", &mut environment);
        let object = value!({"numbers": [1, 2, 3]});
        let refuse = |_: &AccessAttributes, _: &str| Decision::default();
        let activation = Activation::new(&given(&object), &variables, 1000, &refuse);
        let twice = environment.compile("variables.sum + variables.sum == 6", &[Type::Bool]).expect("it is right");
        let (first, composed) = activation.evaluate(&twice);
        assert!(matches!(first.value, Ok(Val::Bool(true))) && composed > 0);
        assert_eq!(activation.evaluate(&twice).1, 0);
    }

    #[test]
    fn a_long_chain_of_variables_needs_no_deep_stack() {
        let mut environment = Environment::new(false).with_variables();
        let mut variables = Variables::default();
        let nested = |inner: &str| format!("{}{inner}{}", "-(".repeat(40), ")".repeat(40));
        variables.add("v0", "1", &mut environment);
        for n in 1..2000 {
            variables.add(&format!("v{n}"), &nested(&format!("variables.v{}", n - 1)), &mut environment);
        }
        let refuse = |_: &AccessAttributes, _: &str| Decision::default();
        let mut activation = Activation::new(&given(&NULL), &variables, u64::MAX, &refuse);
        let compiled = CompiledExpression::new("variables.v1999 == 1", &environment, &[]);
        assert!(matches!(activation.evaluate_and_charge(&compiled), Ok(Ok(Val::Bool(true)))));
    }

    #[test]
    fn a_variable_cannot_refer_to_itself() {
        let mut environment = Environment::new(false).with_variables();
        let mut variables = Variables::default();
        variables.add("a", "dyn(variables).a", &mut environment);
        let refuse = |_: &AccessAttributes, _: &str| Decision::default();
        let mut activation = Activation::new(&given(&NULL), &variables, 1000, &refuse);
        let compiled = CompiledExpression::new("variables.a", &environment, &[]);
        let why = activation.evaluate_and_charge(&compiled).expect("it is cheap").expect_err("it has no value");
        assert!(why.ends_with("composited variable \"a\" fails to evaluate: no such key: a"), "{why}");
    }

    #[test]
    fn the_budget_is_for_all_expressions() {
        let environment = Environment::new(false);
        let (object, variables) = (value!({"a": 1}), Variables::default());
        let refuse = |_: &AccessAttributes, _: &str| Decision::default();
        let mut activation = Activation::new(&given(&object), &variables, 5, &refuse);
        let compiled = CompiledExpression::new("object.a == 1", &environment, &[Type::Bool]);
        assert!(activation.evaluate_and_charge(&compiled).is_ok());
        assert_eq!(activation.evaluate_and_charge(&compiled).err(), Some(BudgetExhausted));
    }
}
