//! Goal: a short expression cannot exhaust the stack or the memory. Method: compile and evaluate expressions whose
//! syntax trees, types or values grow very large. A test's thread has the same stack size as the server's threads.

use std::sync::Arc;

use knarr_cel::schema::Decl;
use knarr_cel::{EvalError, Expression, Val, Variable};
use knarr_value::Value;

/// The value, or the error of compiling or evaluating.
fn evaluate(source: &str) -> Result<String, String> {
    let expression = Expression::compile(source, &[]).map_err(|error| error.to_string())?;
    let outcome = expression.evaluate(Vec::new(), 1_000_000);
    outcome.value.map(|value| value.to_string()).map_err(|fault| fault.to_string())
}

#[test]
fn chains_inside_of_parentheses_count_as_depth() {
    for (first, link) in [("1", "+1"), ("dyn(1)", ".a"), ("dyn(1)", "[0]"), ("''", ".trim()")] {
        let source = "(".repeat(60) + first + &(link.repeat(100) + ")").repeat(60);
        assert_eq!(
            evaluate(&source),
            Err("compilation failed: ERROR: <input>:-1:0: max recursion depth exceeded".into())
        );
    }
}

#[test]
fn flattening_cannot_multiply_borrowed_lists_without_limit() {
    let variable = Variable { name: "self", decl: Arc::new(Decl::unknown()), optional: false };
    let expression = Expression::compile("lists.range(900).map(n, self).flatten(2)", &[variable]).expect("valid");
    let lists = Value::List(vec![Value::List(Vec::new()); 100_000]);
    let outcome = expression.evaluate(vec![Val::from_untyped_json(&lists)], 1_000_000);
    assert_eq!(outcome.value.err(), Some(EvalError::Limit));
}

#[test]
fn types_cannot_grow_without_limit() {
    let too_large = Err("compilation failed: ERROR: <input>:-1:0: the types of the expression are too large".into());
    assert_eq!(evaluate(&format!("[1]{}", ".map(x, {x: x})".repeat(60))), too_large);
    let wrap = format!(".map(x, {}x{})", "[".repeat(30), "]".repeat(30));
    assert_eq!(evaluate(&format!("[1]{}", wrap.repeat(50))), too_large);
    assert_eq!(evaluate(&vec!["[1] == [1]"; 5000].join(" && ")), Ok("true".into()));
}

#[test]
fn values_cannot_grow_without_limit() {
    let text = format!("'{}'", "a".repeat(20_000));
    let wrap = format!(".map(x, dyn({}x{}))", "[".repeat(20), "]".repeat(20));
    for source in [
        format!("[[1]]{}", ".map(x, x + x)".repeat(70)),
        format!("[dyn('a')]{}", ".map(x, dyn(x + x))".repeat(60)),
        format!("[dyn(1)]{}", ".map(x, dyn([x, x]))".repeat(60)),
        format!("[dyn(1)]{}", wrap.repeat(40)),
        "lists.range(500000).distinct().size() == 500000".to_owned(),
        format!("{text}.replace('', {text})"),
        format!("{text}.split('').join({text})"),
        format!("'%s'.format([{text}.substring(19000).split('').map(x, {text})])"),
    ] {
        assert_eq!(evaluate(&source), Err(EvalError::Limit.to_string()), "{}", &source[..40]);
    }
    assert_eq!(evaluate(&format!("{text}.replace('a', '0123456789').size()")), Ok("200000".into()));
}

#[test]
fn calls_that_kubernetes_has_made_more_expensive_have_a_limit_of_their_own() {
    let (text, pattern) = ("a".repeat(20_000), format!("[{}]", "a".repeat(4000)));
    let repeat = |times: u32, call: &str| evaluate(&format!("lists.range({times}).all(n, {call})"));
    let global = format!("matches('{text}', '{pattern}')");
    assert_eq!(repeat(10, &global), Ok("true".into()));
    assert_eq!(repeat(600, &format!("!'a'.startsWith('{text}')")), Ok("true".into()));
    assert_eq!(repeat(600, &global), Err(EvalError::Limit.to_string()));
    assert_eq!(repeat(1, &format!("'{text}'.matches('{pattern}')")), Err(EvalError::Limit.to_string()));
}
