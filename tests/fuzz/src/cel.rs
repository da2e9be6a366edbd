//! An expression is compiled and evaluated as a rule of a custom resource, and as one of an admission policy. Evaluating
//! it twice has the same cost and the same error.

use std::sync::{Arc, LazyLock};

use knarr_cel::activation::{Activation, Inputs, Variables};
use knarr_cel::admission::Environment;
use knarr_cel::schema::Decl;
use knarr_cel::{AccessAttributes, Decision, Expression, Val, Variable};
use knarr_value::{Value, json};

use crate::objects::list;

/// A tenth of the server's limit, so that more inputs are tried.
const COST_MAX: u64 = 100_000;

static RULE_DATA: LazyLock<Value> =
    LazyLock::new(|| json::from_slice(include_bytes!("../../../rust/knarr-cel/testdata/data.json")).unwrap());
static ROOT: LazyLock<Arc<Decl>> =
    LazyLock::new(|| knarr_schema::custom::cel_types::schema_to_decl(RULE_DATA.get("schema").unwrap(), true));
static POLICY_DATA: LazyLock<Value> =
    LazyLock::new(|| json::from_slice(include_bytes!("../../../rust/knarr-cel/testdata/admission.json")).unwrap());
static POLICY: LazyLock<(Environment, Variables)> = LazyLock::new(|| {
    let (mut environment, mut variables) = (Environment::new(true).with_variables(), Variables::default());
    for variable in list(&POLICY_DATA, "variables") {
        variables.add(variable.str_at(&["name"]), variable.str_at(&["expression"]), &mut environment);
    }
    (environment, variables)
});

pub fn run(data: &[u8]) {
    let Ok(source) = std::str::from_utf8(data) else { return };
    as_rule(source);
    as_policy(source);
}

fn as_rule(source: &str) {
    let variable = |name, optional| Variable { name, decl: ROOT.clone(), optional };
    let variables = [variable("self", false), variable("oldSelf", true)];
    let Ok(expression) = Expression::compile(source, &variables) else { return };
    let read = |name| Val::from_typed_json(RULE_DATA.get(name).unwrap(), &ROOT).unwrap();
    let evaluate = || {
        let outcome = expression.evaluate(vec![read("object"), Val::some(read("old"))], COST_MAX);
        (outcome.cost, outcome.value.err())
    };
    assert_eq!(evaluate(), evaluate());
}

fn as_policy(source: &str) {
    let (environment, variables) = &*POLICY;
    let Ok(expression) = environment.compile(source, &[]) else { return };
    let of = |name| POLICY_DATA.get(name).unwrap();
    let given = Inputs {
        object: of("object"),
        old_object: of("oldObject"),
        request: of("request"),
        namespace_object: of("namespaceObject"),
        params: of("params"),
        resource: Some(AccessAttributes::default()),
    };
    let authorize = |_: &AccessAttributes, verb: &str| Decision { allowed: verb == "get", reason: String::new() };
    Activation::new(&given, variables, COST_MAX, &authorize).evaluate(&expression);
}

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../rust/knarr-cel/testdata/expressions.txt"),
        include_str!("../../../rust/knarr-cel/testdata/admission.txt"),
    ];
    files.into_iter().flat_map(str::lines).filter(|line| !line.starts_with('#')).map(Vec::from).collect()
}
