//! Finds well-typed expressions that always fail, such as `duration('x')`, `matches('(')` or `'%d'.format(['a'])`.
//! Also rejects literals with mixed element types. The checker accepts such literals if one type is dynamic.

use crate::Dialect;
use crate::compiler::check::TypeInfo;
use crate::compiler::plan;
use crate::compiler::types::Type;
use crate::library::printf::{self, FormatClause};
use crate::syntax::ast::{Ast, ListElement, Literal, Node, NodeId};
use crate::syntax::issues::Issue;
use knarr_value::pattern::{COMPILED_BYTES_MAX, compile};

struct Linter<'a> {
    ast: &'a Ast,
    checked: &'a TypeInfo,
    dialect: Dialect,
    issues: &'a mut Vec<Issue>,
    seen: Vec<bool>,
}

pub fn lint(ast: &Ast, root: NodeId, checked: &TypeInfo, dialect: Dialect, issues: &mut Vec<Issue>) {
    Linter { ast, checked, dialect, issues, seen: vec![false; ast.len()] }.visit(root, false);
}

impl Linter<'_> {
    fn report(&mut self, id: NodeId, message: String) {
        self.issues.push(Issue::new(self.ast.offset(id), message));
    }

    /// Lints a subtree. `mixed` is set inside the arguments of format(), where literals may mix types.
    fn visit(&mut self, id: NodeId, mut mixed: bool) {
        if std::mem::replace(&mut self.seen[id.index()], true) {
            return;
        }
        match self.ast.node(id) {
            Node::Call { function, target, args } => {
                mixed |= function == "format";
                if let Some(Node::Literal(literal)) = args.first().map(|arg| self.ast.node(*arg))
                    && !accepts_literal(function, literal, self.dialect)
                {
                    self.report(args[0], format!("invalid {function} argument"));
                }
                if function == "format"
                    && let Some(Node::Literal(Literal::Str(text))) = target.map(|target| self.ast.node(target))
                    && let Some(Node::List(elements)) = args.first().map(|arg| self.ast.node(*arg))
                {
                    self.check_format(id, text, elements);
                }
            }
            Node::List(elements) if !mixed => {
                self.check_same_type(elements.iter().map(|e| (e.value, e.optional)), true);
            }
            Node::Map(entries) if !mixed => {
                self.check_same_type(entries.iter().map(|e| (e.key, false)), false);
                self.check_same_type(entries.iter().map(|e| (e.value, e.optional)), false);
            }
            _ => {}
        }
        for child in self.ast.children(id) {
            self.visit(child, mixed);
        }
    }

    /// Checks that all elements have the type of the first.
    fn check_same_type(&mut self, elements: impl Iterator<Item = (NodeId, bool)>, only_once: bool) {
        let mut expected: Option<Type> = None;
        for (id, optional) in elements {
            let t = match self.checked.type_of(id) {
                Type::Optional(inner) if optional => Type::clone(inner),
                t => t.clone(),
            };
            match &expected {
                None => expected = Some(t),
                Some(first) if first.equals(&t, true) => {}
                Some(first) => {
                    self.report(id, format!("expected type '{first}' but found '{t}'"));
                    if only_once {
                        return;
                    }
                }
            }
        }
    }

    fn check_format(&mut self, id: NodeId, text: &str, elements: &[ListElement]) {
        let mut used = 0;
        let mut wrong = None;
        let checked = printf::expand_clauses(text, elements.len(), |i, clause| {
            used = i + 1;
            match self.find_unformattable(elements[i].value, clause) {
                None => Ok(String::new()),
                Some(at) => {
                    wrong = Some(at);
                    Err(printf::type_error(clause, self.checked.type_of(at).name()))
                }
            }
        });
        match checked {
            Err(why) => self.report(wrong.unwrap_or(id), why),
            Ok(_) if elements.len() > used => {
                let n = elements.len();
                self.report(id, format!("too many arguments supplied to string.format (expected {used}, got {n})"));
            }
            Ok(_) => {}
        }
    }

    /// Finds a node whose type the clause cannot format.
    fn find_unformattable(&self, id: NodeId, clause: FormatClause) -> Option<NodeId> {
        let t = self.checked.type_of(id);
        let fits = match (clause, t) {
            (_, Type::Dyn) => true,
            (FormatClause::Text, t) => !matches!(
                t,
                Type::Library(_)
                    | Type::Optional(_)
                    | Type::Object(..)
                    | Type::Struct(_)
                    | Type::Message(_)
                    | Type::Error
            ),
            (FormatClause::Fixed(_) | FormatClause::Scientific(_), t) => matches!(t, Type::Double | Type::Str),
            (FormatClause::Binary, Type::Bool) | (FormatClause::Hex { .. }, Type::Str | Type::Bytes) => true,
            (_, t) => matches!(t, Type::Int | Type::Uint),
        };
        if !fits {
            return Some(id);
        }
        if clause != FormatClause::Text || !matches!(self.ast.node(id), Node::List(_) | Node::Map(_)) {
            return None;
        }
        self.ast.children(id).into_iter().find_map(|child| self.find_unformattable(child, clause))
    }
}

/// Whether the function accepts this literal as its first argument.
fn accepts_literal(function: &str, literal: &Literal, dialect: Dialect) -> bool {
    match (function, literal) {
        ("duration" | "timestamp", _) => {
            crate::library::numbers::convert(function, &plan::literal_value(literal)).is_ok()
        }
        // Skip a device selector's patterns. The planner compiles them, within a cost limit for the whole expression.
        ("matches", _) if dialect == Dialect::Device => true,
        ("matches", Literal::Str(pattern)) => compile(pattern, COMPILED_BYTES_MAX).is_ok(),
        _ => true,
    }
}
