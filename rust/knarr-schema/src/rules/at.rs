//! `at`: applies rules to children: `spec.containers[*].name`, `data{*}` (each value), `data{key}` (each key),
//! `labels[example.com/a]` (the value of one key).

use super::{Builder, Node, Scope};
use crate::error::{CompileError, FieldError};
use knarr_value::{Str, Value};
use serde_json::Value as Json;

#[derive(Debug)]
pub struct AtPathRule {
    steps: Vec<Step>,
    then: Vec<Node>,
    /// Whether the rule can be skipped when the object lacks the first field of the rule's path.
    pub(super) accepts_null: bool,
}

/// One segment of a rule's path.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Field(Str),
    /// A field that Kubernetes reports under another name in errors: (actual name, reported name).
    Named(Str, Str),
    /// The value of one key of a map.
    Key(Str),
    /// Each item of a list.
    Each,
    /// Each value of a map.
    Values,
    /// Each key of a map, as a string.
    Keys,
}

impl Step {
    /// Parses `a.b[*].c{*}`. Errors: an empty name, an unknown bracket.
    pub fn parse_all(at: &str, path: &str) -> Result<Vec<Step>, CompileError> {
        let mut steps = Vec::with_capacity(1);
        for part in split_path(path) {
            let end = part.find(['[', '{']).unwrap_or(part.len());
            let (name, mut rest) = part.split_at(end);
            if !name.is_empty() {
                steps.push(Step::Field(Str::from(name)));
            } else if rest.is_empty() {
                return Err(CompileError::new(at, format!("{path:?} has an empty step")));
            }
            while !rest.is_empty() {
                let (step, len) = if rest.starts_with("[*]") {
                    (Step::Each, 3)
                } else if rest.starts_with("{*}") {
                    (Step::Values, 3)
                } else if rest.starts_with("{key}") {
                    (Step::Keys, 5)
                } else if let Some((key, _)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                    (Step::Key(Str::from(key)), key.len() + 2)
                } else {
                    return Err(CompileError::new(at, format!("{path:?}: what is {rest:?}?")));
                };
                steps.push(step);
                rest = &rest[len..];
            }
        }
        Ok(steps)
    }
}

/// Splits a path at the dots that are not within brackets.
fn split_path(path: &str) -> impl Iterator<Item = &str> {
    let mut inside = false;
    path.split(move |c| {
        inside = (inside || c == '[') && c != ']';
        c == '.' && !inside
    })
}

impl AtPathRule {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            path: String,
            rules: Vec<Json>,
            report: Option<Str>,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        let mut steps = Step::parse_all(at, &doc.path)?;
        if let Some(name) = doc.report {
            match steps.pop() {
                Some(Step::Field(field)) => steps.push(Step::Named(field, name)),
                _ => return Err(CompileError::new(at, format!("{:?} does not end in a field", doc.path))),
            }
        }
        let then = builder.build_nodes(at, &doc.rules)?;
        let iterates = steps.iter().any(|step| matches!(step, Step::Each | Step::Values | Step::Keys));
        Ok(Self { accepts_null: iterates || then.iter().all(Node::accepts_null), steps, then })
    }

    #[inline(always)]
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let [Step::Field(name), rest @ ..] = &self.steps[..] else {
            return run_at_path(&self.steps, &self.then, scope, errors);
        };
        let value = scope.value.get(name);
        if value.is_some() || !self.accepts_null {
            let (value, path) = (value.unwrap_or(&super::NULL), scope.path.field(name));
            let old = scope.old.map(|old| old.get(name).unwrap_or(&super::NULL));
            run_at_path(rest, &self.then, &Scope { value, old, path: &path, ..*scope }, errors);
        }
    }
}

fn run_at_path(steps: &[Step], then: &[Node], scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some((step, rest)) = steps.split_first() else { return scope.run(then, errors) };
    match step {
        Step::Field(name) | Step::Named(name, _) => {
            let shown = if let Step::Named(_, shown) = step { shown } else { name };
            let path = scope.path.field(shown);
            let old = scope.old.map(|old| old.get(name).unwrap_or(&super::NULL));
            run_at_path(rest, then, &Scope { value: scope.get(name), old, path: &path, ..*scope }, errors);
        }
        Step::Key(key) => {
            let path = scope.path.key(key);
            let old = scope.old.map(|old| old.get(key).unwrap_or(&super::NULL));
            run_at_path(rest, then, &Scope { value: scope.get(key), old, path: &path, ..*scope }, errors);
        }
        Step::Each => {
            for (index, value) in scope.value.items().iter().enumerate() {
                let path = scope.path.index(index);
                let old = scope.old.and_then(|old| old.as_list()?.get(index));
                run_at_path(rest, then, &Scope { value, old, path: &path, ..*scope }, errors);
            }
        }
        Step::Values => {
            for (key, value) in scope.value.entries() {
                let path = scope.path.key(key);
                let old = scope.old.and_then(|old| old.get(key));
                run_at_path(rest, then, &Scope { value, old, path: &path, ..*scope }, errors);
            }
        }
        Step::Keys => {
            for (key, _) in scope.value.entries() {
                let value = Value::Str(Str::from(&key[..]));
                let path = scope.path.key(key);
                run_at_path(rest, then, &Scope { value: &value, old: None, path: &path, ..*scope }, errors);
            }
        }
    }
}
