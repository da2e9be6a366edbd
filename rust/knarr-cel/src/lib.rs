//! CEL, the Common Expression Language, as Kubernetes uses it in custom resources, admission and device selectors.
//!
//! Knows: the language with its types, Kubernetes' libraries, costs and error messages. Does not know: the schemas of
//! custom resources, when a rule or policy is evaluated, clocks. An expression is compiled once, to a tree that is
//! evaluated on [`knarr_value::Value`] without copying data. The same input gives the same output at the same cost.
//!
//! Start reading at [`Expression`], then [`schema`] (the types of data). An expression passes through `syntax/`,
//! `compiler/` and `runtime/`. The functions that it can call are in `library/`.

#![forbid(unsafe_code)]

pub mod activation;
pub mod admission;
mod compiler;
pub mod device;
mod device_costs;
pub mod escape;
pub mod interrupt;
mod library;
pub mod patch;
mod runtime;
pub mod schema;
mod syntax;

use std::sync::Arc;

use knarr_value::Str;

pub use compiler::types::{Struct, Type};
use compiler::{check, estimate, lint, plan};
pub use library::authz_values::{AccessAttributes, Decision};
pub use library::url;
use runtime::host::Host;
pub use runtime::val::{EvalError, Result, Val};
use runtime::{eval, host};
use schema::Decl;
use syntax::{issues, parser};

/// A variable and the type of its value.
#[derive(Clone, Debug)]
pub struct Variable {
    pub name: &'static str,
    pub decl: Arc<Decl>,
    /// Whether the variable has CEL's optional type, because its value may be missing.
    pub optional: bool,
}

/// The variants of the language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Standard,
    /// The dialect of mutations, which has the patch types `Object` and `JSONPatch`.
    Mutation,
    /// The dialect of device selectors, which has `cel.bind`. A slow selector would stall the scheduler, so selectors
    /// are also charged for work that is free in Kubernetes.
    Device,
}

/// A compiled expression.
#[derive(Debug)]
pub struct Expression {
    root: plan::Op,
    result: Type,
    used: Vec<bool>,
    /// The fields of `variables` that the expression selects.
    selected_variables: Vec<Str>,
    cost_max: u64,
    /// The cost of compiling the constant patterns. It is counted only for device selectors.
    patterns_cost: u64,
}

/// Why an expression cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// All syntax and type errors, with their positions.
    #[error("compilation failed: {0}")]
    Source(String),
    /// A constant part cannot be computed.
    #[error("program instantiation failed: {0}")]
    Constant(String),
    /// The result does not have the required type.
    #[error("{0}")]
    Result(String),
}

/// The result and cost of an evaluation. The last step of the evaluation may push the cost over the limit.
#[derive(Debug)]
pub struct EvalOutcome<'a> {
    pub value: Result<Val<'a>>,
    pub cost: u64,
    /// What Kubernetes charges in addition to `cost`. It does not count towards the cost limit or a budget.
    pub surcharge: u64,
}

impl Expression {
    /// Compiles an expression. The cost estimate takes its size limits from the first variable's type.
    pub fn compile(source: &str, variables: &[Variable]) -> std::result::Result<Self, Error> {
        let typed: Vec<(Str, Type)> = variables
            .iter()
            .map(|variable| {
                let t = variable.decl.to_cel_type("selfType");
                (variable.name.into(), if variable.optional { Type::optional(t) } else { t })
            })
            .collect();
        let names = typed.iter().map(|(name, _)| name.clone()).collect();
        let unknown = Decl::unknown();
        let decl = variables.first().map_or(&unknown, |variable| &variable.decl);
        Self::build(source, &typed, names, decl, Dialect::Standard)
    }

    /// Parses, checks and plans an expression. `slots` has the variable names in slot order. `decl` has the size limits
    /// for the cost estimate.
    fn build(
        source: &str,
        declared: &[(Str, Type)],
        slots: Vec<Str>,
        decl: &Decl,
        dialect: Dialect,
    ) -> std::result::Result<Self, Error> {
        let mut issues = Vec::new();
        let failed = |issues: &[issues::Issue]| Error::Source(issues::render(source, issues));
        let Some((mut ast, root)) = parser::parse(source, dialect, &mut issues) else { return Err(failed(&issues)) };
        let checked = check::check(&mut ast, root, declared, dialect == Dialect::Mutation, &mut issues);
        if issues.is_empty() {
            lint::lint(&ast, root, &checked, dialect, &mut issues);
        }
        if !issues.is_empty() {
            return Err(failed(&issues));
        }
        let estimate = estimate::estimate(&ast, root, &checked, decl, dialect);
        let used = slots.iter().map(|name| ast.has_identifier(name)).collect();
        let (plan, patterns_cost) = plan::plan(&ast, root, &checked, slots, dialect).map_err(Error::Constant)?;
        Ok(Self {
            used,
            patterns_cost,
            selected_variables: ast.selected_fields_of("variables"),
            root: plan,
            result: checked.type_of(root).clone(),
            cost_max: estimate.max,
        })
    }

    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// Whether the expression reads the variable with this index.
    pub fn uses_variable(&self, variable: usize) -> bool {
        self.used.get(variable).copied().unwrap_or(false)
    }

    /// The estimated worst-case cost of an evaluation.
    pub fn cost_max(&self) -> u64 {
        self.cost_max
    }

    /// Evaluates the expression, and stops if its cost exceeds `limit`. `variables` are in declaration order.
    pub fn evaluate<'a>(&'a self, variables: Vec<Val<'a>>, limit: u64) -> EvalOutcome<'a> {
        self.evaluate_with(variables, limit, &host::NoHost)
    }

    /// Like [`Self::evaluate`], with a host for `variables` and `authorizer`.
    fn evaluate_with<'a>(&'a self, variables: Vec<Val<'a>>, limit: u64, host: &dyn Host<'a>) -> EvalOutcome<'a> {
        interrupt::check();
        let mut run = eval::Evaluator::new(variables, limit, host);
        let value = run.eval(&self.root);
        EvalOutcome { value, cost: run.cost, surcharge: run.surcharge }
    }
}
