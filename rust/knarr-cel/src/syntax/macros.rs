//! `has`, `all`, `map` and the other macros: calls that are replaced by other expressions while parsing.

use crate::Dialect;
use crate::syntax::ast::{ACCUMULATOR, Ast, Fold, ListElement, Literal, MacroForm, Node, NodeId};
use crate::syntax::issues::Issue;
use knarr_value::Str;

/// Expands a macro, or returns None for an ordinary call. All new nodes get the offset `at`, which is that of the
/// macro's opening parenthesis.
pub fn expand(
    ast: &mut Ast,
    dialect: Dialect,
    at: u32,
    function: &str,
    target: Option<NodeId>,
    args: &[NodeId],
) -> Option<Result<NodeId, Issue>> {
    let Some(target) = target else {
        return (function == "has" && args.len() == 1).then(|| expand_has(ast, at, args[0]));
    };
    let expanded = match (function, args.len()) {
        ("optMap" | "optFlatMap", 2) => expand_optional(ast, at, function, target, args[0], args[1]),
        ("bind", 3) if dialect == Dialect::Device && matches!(ast.node(target), Node::Ident(name) if name == "cel") => {
            expand_bind(ast, at, args)
        }
        ("sortBy", 2) => expand_sort_by(ast, at, target, args),
        ("all" | "exists" | "exists_one" | "map" | "filter", 2) | ("map", 3) => {
            expand_one_variable_macro(ast, at, function, target, args[0], args)
        }
        ("all" | "exists" | "exists_one" | "existsOne", 3)
        | ("transformList" | "transformMap" | "transformMapEntry", 3 | 4) => {
            expand_two_variable_macro(ast, at, function, target, args)
        }
        _ => return None,
    };
    Some(expanded)
}

fn expand_has(ast: &mut Ast, at: u32, arg: NodeId) -> Result<NodeId, Issue> {
    match ast.node(arg).clone() {
        Node::Select { operand, field, .. } => Ok(ast.add(at, Node::Select { operand, field, test: true })),
        _ => Err(Issue::new(ast.offset(arg), "invalid argument to has() macro")),
    }
}

/// The name of a variable that the macro declares.
fn variable_name(ast: &Ast, arg: NodeId, otherwise: &str) -> Result<Str, Issue> {
    match ast.node(arg) {
        Node::Ident(name) if name == "__result__" => {
            Err(Issue::new(ast.offset(arg), "iteration variable overwrites accumulator variable"))
        }
        Node::Ident(name) => Ok(name.clone()),
        _ => Err(Issue::new(ast.offset(arg), otherwise)),
    }
}

/// Expands a macro with one variable: a list's element or a map's key.
fn expand_one_variable_macro(
    ast: &mut Ast,
    at: u32,
    function: &str,
    range: NodeId,
    first: NodeId,
    args: &[NodeId],
) -> Result<NodeId, Issue> {
    let otherwise = if matches!(function, "map" | "filter") {
        "argument is not an identifier"
    } else {
        "argument must be a simple name"
    };
    let name = variable_name(ast, first, otherwise)?;
    let form = match function {
        "all" => MacroForm::All(args[1]),
        "exists" => MacroForm::Exists(args[1]),
        "map" if args.len() == 3 => MacroForm::List { filter: Some(args[1]), value: args[2] },
        "map" => MacroForm::List { filter: None, value: args[1] },
        "filter" => MacroForm::List { filter: Some(args[1]), value: first },
        _ => MacroForm::ExistsOne(args[1]),
    };
    Ok(build_fold(ast, at, range, name, None, form))
}

/// Expands a macro with two variables: index and element, or key and value.
fn expand_two_variable_macro(
    ast: &mut Ast,
    at: u32,
    function: &str,
    range: NodeId,
    args: &[NodeId],
) -> Result<NodeId, Issue> {
    let first = variable_name(ast, args[0], "argument must be a simple name")?;
    let second = variable_name(ast, args[1], "argument must be a simple name")?;
    if first == second {
        return Err(Issue::new(ast.offset(args[1]), format!("duplicate variable name: {first}")));
    }
    let (filter, value) = if let [_, _, filter, value] = args { (Some(*filter), *value) } else { (None, args[2]) };
    let form = match function {
        "all" => MacroForm::All(value),
        "exists" => MacroForm::Exists(value),
        "transformList" => MacroForm::List { filter, value },
        "transformMap" => MacroForm::Map { filter, value },
        "transformMapEntry" => MacroForm::Entries { filter, value },
        _ => MacroForm::ExistsOne(value),
    };
    Ok(build_fold(ast, at, range, first, Some(second), form))
}

/// Builds the comprehension ([`Fold`]) of a macro.
fn build_fold(ast: &mut Ast, at: u32, range: NodeId, first: Str, second: Option<Str>, form: MacroForm) -> NodeId {
    let accumulator = |ast: &mut Ast| ast.add(at, Node::Ident(ACCUMULATOR.into()));
    let literal = |ast: &mut Ast, value: Literal| ast.add(at, Node::Literal(value));
    let (init, condition, step) = match form {
        MacroForm::All(body) => {
            let init = literal(ast, Literal::Bool(true));
            let so_far = accumulator(ast);
            let condition = ast.add_call(at, "@not_strictly_false", &[so_far]);
            let so_far = accumulator(ast);
            (init, condition, ast.add_call(at, "_&&_", &[so_far, body]))
        }
        MacroForm::Exists(body) => {
            let init = literal(ast, Literal::Bool(false));
            let so_far = accumulator(ast);
            let not = ast.add_call(at, "!_", &[so_far]);
            let condition = ast.add_call(at, "@not_strictly_false", &[not]);
            let so_far = accumulator(ast);
            (init, condition, ast.add_call(at, "_||_", &[so_far, body]))
        }
        MacroForm::ExistsOne(body) => {
            let (init, condition) = (literal(ast, Literal::Int(0)), literal(ast, Literal::Bool(true)));
            let (so_far, one) = (accumulator(ast), literal(ast, Literal::Int(1)));
            let more = ast.add_call(at, "_+_", &[so_far, one]);
            let so_far = accumulator(ast);
            (init, condition, ast.add_call(at, "_?_:_", &[body, more, so_far]))
        }
        MacroForm::List { filter, value } => {
            let init = ast.add(at, Node::List(Vec::new()));
            let condition = literal(ast, Literal::Bool(true));
            let so_far = accumulator(ast);
            let one = ast.add(at, Node::List(vec![ListElement { value, optional: false }]));
            let step = ast.add_call(at, "_+_", &[so_far, one]);
            (init, condition, apply_filter(ast, at, filter, step))
        }
        MacroForm::Map { filter, value } | MacroForm::Entries { filter, value } => {
            let init = ast.add(at, Node::Map(Vec::new()));
            let condition = literal(ast, Literal::Bool(true));
            let mut args = vec![accumulator(ast)];
            if matches!(form, MacroForm::Map { .. }) {
                args.push(ast.add(at, Node::Ident(first.clone())));
            }
            args.push(value);
            let step = ast.add_call(at, "cel.@mapInsert", &args);
            (init, condition, apply_filter(ast, at, filter, step))
        }
        MacroForm::Bind { .. } | MacroForm::Let => unreachable!("a binding is no loop"),
    };
    let mut result = accumulator(ast);
    if let MacroForm::ExistsOne(_) = form {
        let one = literal(ast, Literal::Int(1));
        result = ast.add_call(at, "_==_", &[result, one]);
    }
    let accumulator = ACCUMULATOR.into();
    ast.add(at, Node::Fold(Box::new(Fold { range, first, second, accumulator, init, condition, step, result, form })))
}

fn apply_filter(ast: &mut Ast, at: u32, filter: Option<NodeId>, step: NodeId) -> NodeId {
    let Some(filter) = filter else { return step };
    let so_far = ast.add(at, Node::Ident(ACCUMULATOR.into()));
    ast.add_call(at, "_?_:_", &[filter, step, so_far])
}

/// Builds a comprehension that does not loop. It only binds `init` to a variable that `result` can read.
fn build_binding(ast: &mut Ast, at: u32, accumulator: Str, init: NodeId, result: NodeId, form: MacroForm) -> NodeId {
    let range = ast.add(at, Node::List(Vec::new()));
    let condition = ast.add(at, Node::Literal(Literal::Bool(false)));
    let step = ast.add(at, Node::Ident(accumulator.clone()));
    let fold = Fold { range, first: "#unused".into(), second: None, accumulator, init, condition, step, result, form };
    ast.add(at, Node::Fold(Box::new(fold)))
}

/// Expands `cel.bind(name, value, body)`.
fn expand_bind(ast: &mut Ast, at: u32, args: &[NodeId]) -> Result<NodeId, Issue> {
    let Node::Ident(name) = ast.node(args[0]).clone() else {
        return Err(Issue::new(ast.offset(args[0]), "cel.bind() variable names must be simple identifiers"));
    };
    Ok(build_binding(ast, at, name, args[1], args[2], MacroForm::Let))
}

/// Expands `t.sortBy(x, key)` to `input.@sortByAssociatedKeys(input.map(x, key))`, with `input` bound to `t`.
fn expand_sort_by(ast: &mut Ast, at: u32, target: NodeId, args: &[NodeId]) -> Result<NodeId, Issue> {
    const INPUT: &str = "@input";
    if matches!(ast.node(target), Node::Literal(_) | Node::Map(_) | Node::Message(..)) {
        let message = "sortBy can only be applied to a list, identifier, comprehension, call or select expression";
        return Err(Issue::new(ast.offset(target), message));
    }
    let range = ast.add(at, Node::Ident(INPUT.into()));
    let keys = expand_one_variable_macro(ast, at, "map", range, args[0], args)?;
    let input = Some(ast.add(at, Node::Ident(INPUT.into())));
    let call = ast.add(at, Node::Call { function: "@sortByAssociatedKeys".into(), target: input, args: vec![keys] });
    Ok(build_binding(ast, at, INPUT.into(), target, call, MacroForm::Let))
}

/// Expands `t.optMap(x, body)` to `t.hasValue() ? optional.of(body) : optional.none()`, with `x` bound to `t.value()`.
/// `optFlatMap` omits `optional.of`, because its body is already optional.
fn expand_optional(
    ast: &mut Ast,
    at: u32,
    function: &str,
    target: NodeId,
    name: NodeId,
    body: NodeId,
) -> Result<NodeId, Issue> {
    let Node::Ident(variable) = ast.node(name).clone() else {
        let message = format!("{function}() variable name must be a simple identifier");
        return Err(Issue::new(ast.offset(name), message));
    };
    let used = ast.has_identifier_between(&variable, name, body);
    let mut member =
        |function: &str| ast.add(at, Node::Call { function: function.into(), target: Some(target), args: Vec::new() });
    let (has_value, init) = (member("hasValue"), member("value"));
    let mut value = build_binding(ast, at, variable, init, body, MacroForm::Bind { used });
    if function == "optMap" {
        value = ast.add_call(at, "optional.of", &[value]);
    }
    let none = ast.add_call(at, "optional.none", &[]);
    Ok(ast.add_call(at, "_?_:_", &[has_value, value, none]))
}
