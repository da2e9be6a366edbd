//! Goal: no text makes the compiler panic, and no expression can cost more than its limit.
//!
//! Method: random texts, and random expressions put together from parts that mostly fit.

use knarr_cel::activation::{Activation, CompiledExpression, Inputs, Variables};
use knarr_cel::admission::Environment;
use knarr_cel::schema::{Decl, ListType, Property};
use knarr_cel::{AccessAttributes, Decision, EvalError, Expression, Val, Variable};
use knarr_value::{Value, value};
use proptest::prelude::*;
use std::sync::Arc;

static NULL: Value = Value::Null;

fn root() -> Arc<Decl> {
    let property = |name, decl: Decl| Property { name, decl: Arc::new(decl), always_present: true };
    let names = Decl::list(Arc::new(Decl::string("", None, None)), None, ListType::Set);
    let numbers = Decl::list(Arc::new(Decl::int()), None, ListType::Atomic);
    Arc::new(Decl::object([
        property("n", Decl::int()),
        property("s", Decl::string("", None, None)),
        property("names", names),
        property("numbers", numbers),
        property("map", Decl::map(Arc::new(Decl::int()), None)),
        property("any", Decl::int_or_string(None)),
    ]))
}

fn object() -> Value {
    value!({"n": 3, "s": "abc", "names": ["a", "b"], "numbers": [1, 2, 3], "map": {"a": 1}, "any": 5})
}

/// Generates random expressions, most of which pass the type check.
fn expression() -> impl Strategy<Value = String> {
    let leaf = prop::sample::select(vec![
        "1",
        "-7",
        "2.5",
        "3u",
        "'a'",
        "'%s'",
        "true",
        "null",
        "[]",
        "{}",
        "self.n",
        "self.s",
        "self.names",
        "self.numbers",
        "self.map",
        "self.any",
        "x",
        "self",
        "optional.none()",
        "b'a'",
        "duration('1h')",
        "dyn(1)",
    ]);
    leaf.prop_map(str::to_owned).prop_recursive(6, 40, 3, |inner| {
        let binary = prop::sample::select(vec!["+", "-", "*", "/", "%", "<", "<=", "==", "!=", ">", "&&", "||", "in"]);
        let method = prop::sample::select(vec![
            "size",
            "all",
            "exists",
            "exists_one",
            "map",
            "filter",
            "contains",
            "startsWith",
            "split",
            "join",
            "sum",
            "max",
            "indexOf",
            "matches",
            "format",
            "orValue",
            "optMap",
            "transformMap",
            "findAll",
            "replace",
            "substring",
        ]);
        prop_oneof![
            (inner.clone(), binary, inner.clone()).prop_map(|(a, op, b)| format!("({a} {op} {b})")),
            (inner.clone(), inner.clone(), inner.clone()).prop_map(|(a, b, c)| format!("({a} ? {b} : {c})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("{a}[{b}]")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("[{a}, {b}]")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("{{{a}: {b}}}")),
            (inner.clone(), method.clone()).prop_map(|(a, m)| format!("{a}.{m}()")),
            (inner.clone(), method.clone(), inner.clone()).prop_map(|(a, m, b)| format!("{a}.{m}({b})")),
            (inner.clone(), method, inner.clone()).prop_map(|(a, m, b)| format!("{a}.{m}(x, {b})")),
            inner.prop_map(|a| format!("!{a}")),
        ]
    })
}

fn compile(source: &str) -> Result<Expression, knarr_cel::Error> {
    Expression::compile(source, &[Variable { name: "self", decl: root(), optional: false }])
}

proptest! {
    #[test]
    fn no_text_makes_the_compiler_panic(text in ".*", close in "[a-z0-9_.'\"\\\\\\[\\](){}?:&|=<>!+*/%, -]{0,60}") {
        let _ = (compile(&text), compile(&close));
    }

    #[test]
    fn the_same_expression_has_the_same_value_and_price(source in expression(), limit in 0u64..500) {
        let Ok(expression) = compile(&source) else { return Ok(()) };
        let (root, object) = (root(), object());
        let run = || {
            let outcome = expression.evaluate(vec![Val::from_typed_json(&object, &root).unwrap()], limit);
            (outcome.value.map(|value| format!("{value:?}")), outcome.cost)
        };
        let (value, cost) = run();
        prop_assert_eq!(&run(), &(value.clone(), cost));
        prop_assert_eq!(cost > limit, value == Err(EvalError::Limit), "{} cost {}", source, cost);
    }

    /// A policy's expression may get data of any type, and a variable may refer to itself. Neither causes a panic.
    #[test]
    fn dynamic_data_causes_no_panic(source in expression(), limit in 0u64..500) {
        let source = source.replace("self", "object").replace("x", "variables.a");
        let mut environment = Environment::new(false).with_variables();
        let mut variables = Variables::default();
        variables.add("a", &source.replace("variables.a", "dyn(variables).a"), &mut environment);
        let compiled = CompiledExpression::new(&source, &environment, &[]);
        let (object, refuse) = (object(), |_: &AccessAttributes, _: &str| Decision::default());
        let given = Inputs {
            object: &object,
            old_object: &NULL,
            request: &object,
            namespace_object: &NULL,
            params: &NULL,
            resource: None,
        };
        let run = || {
            let mut activation = Activation::new(&given, &variables, limit, &refuse);
            (activation.evaluate_and_charge(&compiled).map(|result| result.map(|value| format!("{value:?}"))), activation.remaining_budget())
        };
        let (result, left) = run();
        prop_assert!(left <= limit);
        prop_assert_eq!(run(), (result, left));
    }

    /// The cost estimate is an upper bound, so that an accepted rule is never unexpectedly expensive. The test allows a
    /// margin, because the estimate ignores a few small costs.
    #[test]
    fn no_evaluation_costs_much_more_than_its_estimate(source in expression()) {
        let Ok(expression) = compile(&source) else { return Ok(()) };
        let (root, object) = (root(), object());
        let outcome = expression.evaluate(vec![Val::from_typed_json(&object, &root).unwrap()], 1_000_000);
        let allowed = expression.cost_max().saturating_mul(3).saturating_add(50);
        prop_assert!(outcome.cost <= allowed, "{source}: {} > {}", outcome.cost, expression.cost_max());
    }
}
