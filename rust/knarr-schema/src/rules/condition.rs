//! The conditions of `when`, and references to other values in the object.
//!
//! A reference is a dotted path from the current value. `$` starts at the root of the current group, `$$` at the root
//! of its caller, and so on. The prefix `old:` refers to the old object. `.` is the value itself. A key with dots is
//! written in brackets: `labels[example.com/a]`.

use super::at::Step;
use super::immutable::semantic_eq;
use super::scope::{Frame, NULL, Scope, is_unset};
use crate::doc::to_value;
use crate::error::CompileError;
use knarr_value::{Str, Value};
use serde_json::Value as Json;

#[derive(Clone, Debug)]
pub struct ValueRef {
    old: bool,
    /// Where the path starts. None: the current value; 0: the current group's root; 1: its caller's root, and so on.
    up: Option<usize>,
    steps: Vec<Str>,
}

impl ValueRef {
    pub fn parse(at: &str, text: &str) -> Result<Self, CompileError> {
        let (old, text) = match text.strip_prefix("old:") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let path = text.trim_start_matches('$');
        let dollars = text.len() - path.len();
        let path = path.trim_prefix('.');
        let named = |step| match step {
            Step::Field(name) | Step::Key(name) => Ok(name),
            _ => Err(CompileError::new(at, format!("{text:?} names more than one value"))),
        };
        let steps = if path.is_empty() { Vec::new() } else { Step::parse_all(at, path)? };
        let steps = steps.into_iter().map(named).collect::<Result<_, _>>()?;
        Ok(Self { old, up: dollars.checked_sub(1), steps })
    }

    /// Resolves the reference. Returns null if the value is absent.
    pub fn resolve<'a>(&self, scope: &Scope<'a>) -> &'a Value {
        let root = match self.up {
            None => (Some(scope.value), scope.old),
            Some(up) => {
                let mut frame: Option<&Frame<'a>> = Some(scope.frame);
                for _ in 0..up {
                    frame = frame.and_then(|f| f.parent);
                }
                frame.map_or((None, None), |f| (Some(f.value), f.old))
            }
        };
        let start = if self.old { root.1 } else { root.0 };
        start.and_then(|value| self.steps.iter().try_fold(value, |v, step| v.get(step))).unwrap_or(&NULL)
    }
}

#[derive(Debug)]
pub enum Condition {
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
    /// The value is not null, "", [] or {}. If the flag (`pointer`) is set, only null counts as unset.
    Set(ValueRef, bool),
    In(ValueRef, Vec<Value>),
    /// Counts how many of the listed fields are not null. The count must be between a minimum and a maximum.
    Count(Vec<Str>, usize, usize),
    /// The list or map has at least this many entries.
    Entries(ValueRef, usize),
    Less(ValueRef, i64),
    Same(ValueRef, ValueRef),
    /// The first number (0 if absent) is greater than the second.
    Greater(ValueRef, ValueRef),
    Prefix(ValueRef, Str),
    Suffix(ValueRef, Str),
    Contains(ValueRef, Str),
    /// Some item of the list has a field that equals one of these values.
    Some(ValueRef, Str, Vec<Value>),
    /// The request is an update.
    Update,
    /// The value is a JSON object.
    Object(ValueRef),
}

impl Condition {
    pub fn build(at: &str, doc: &Json) -> Result<Self, CompileError> {
        let bad = |what: &str| CompileError::new(at, format!("condition {doc}: {what}"));
        let map = doc.as_object().ok_or_else(|| bad("is no object"))?;
        let target = || {
            let text = map.get("at").and_then(Json::as_str).unwrap_or(".");
            ValueRef::parse(at, text)
        };
        let many = |list: &Json| -> Result<Vec<Condition>, CompileError> {
            list.as_array().ok_or_else(|| bad("needs a list"))?.iter().map(|one| Condition::build(at, one)).collect()
        };
        let text = |json: &Json| json.as_str().map(Str::from).ok_or_else(|| bad("needs a string"));
        let texts = |json: &Json| -> Result<Vec<Str>, CompileError> {
            json.as_array().ok_or_else(|| bad("needs a list"))?.iter().map(text).collect()
        };
        let number = |json: &Json| json.as_u64().map(|n| n as usize).ok_or_else(|| bad("needs a number"));
        let values = |json: &Json| -> Result<Vec<Value>, CompileError> {
            Ok(json.as_array().ok_or_else(|| bad("needs a list"))?.iter().map(to_value).collect())
        };
        let (key, value) = map
            .iter()
            .find(|(key, _)| !matches!(key.as_str(), "at" | "pointer" | "min" | "max" | "field"))
            .ok_or_else(|| bad("says nothing"))?;
        Ok(match key.as_str() {
            "all" => Condition::All(many(value)?),
            "any" => Condition::Any(many(value)?),
            "not" => Condition::Not(Box::new(Condition::build(at, value)?)),
            "set" => {
                let set = Condition::Set(target()?, map.get("pointer").and_then(Json::as_bool).unwrap_or(false));
                if value.as_bool() == Some(false) { Condition::Not(Box::new(set)) } else { set }
            }
            "is" => Condition::In(target()?, vec![to_value(value)]),
            "in" => Condition::In(target()?, values(value)?),
            "count" => {
                let min = map.get("min").map_or(Ok(1), number)?;
                let max = map.get("max").map_or(Ok(usize::MAX), number)?;
                Condition::Count(texts(value)?, min, max)
            }
            "entries" => Condition::Entries(target()?, number(value)?),
            "less" => Condition::Less(target()?, value.as_i64().ok_or_else(|| bad("needs a number"))?),
            "same" => Condition::Same(target()?, ValueRef::parse(at, &text(value)?)?),
            "over" => Condition::Greater(target()?, ValueRef::parse(at, &text(value)?)?),
            "prefix" => Condition::Prefix(target()?, text(value)?),
            "suffix" => Condition::Suffix(target()?, text(value)?),
            "contains" => Condition::Contains(target()?, text(value)?),
            "some" => {
                let field = map.get("field").map(text).ok_or_else(|| bad("needs a field"))??;
                Condition::Some(target()?, field, values(value)?)
            }
            "update" => Condition::Update,
            "object" => Condition::Object(target()?),
            other => return Err(bad(&format!("nothing is called {other}"))),
        })
    }

    /// Whether the condition holds for a null value. None if that cannot be told without the rest of the object.
    pub(super) fn holds_for_null(&self) -> Option<bool> {
        let is_local = |target: &ValueRef| !target.old && target.up.is_none();
        match self {
            Condition::All(all) => all.iter().any(|one| one.holds_for_null() == Some(false)).then_some(false),
            Condition::Not(not) => not.holds_for_null().map(|holds| !holds),
            Condition::Set(target, _) | Condition::Object(target) if is_local(target) => Some(false),
            Condition::In(target, values) if is_local(target) => Some(values.contains(&NULL)),
            _ => None,
        }
    }

    pub fn holds(&self, scope: &Scope<'_>) -> bool {
        match self {
            Condition::All(all) => all.iter().all(|c| c.holds(scope)),
            Condition::Any(any) => any.iter().any(|c| c.holds(scope)),
            Condition::Not(not) => !not.holds(scope),
            Condition::Set(target, false) => !is_unset(target.resolve(scope)),
            Condition::Set(target, true) => !target.resolve(scope).is_null(),
            Condition::In(target, values) => values.contains(target.resolve(scope)),
            Condition::Count(fields, min, max) => {
                let n = fields.iter().filter(|f| !scope.get(f).is_null()).count();
                (*min..=*max).contains(&n)
            }
            Condition::Entries(target, n) => match target.resolve(scope) {
                Value::List(l) => l.len() >= *n,
                Value::Map(m) => m.len() >= *n,
                _ => *n == 0,
            },
            Condition::Less(target, n) => target.resolve(scope).as_i64().unwrap_or(0) < *n,
            Condition::Same(a, b) => semantic_eq(a.resolve(scope), b.resolve(scope)),
            Condition::Greater(a, b) => a.resolve(scope).as_i64().unwrap_or(0) > b.resolve(scope).as_i64().unwrap_or(0),
            Condition::Prefix(target, text) => target.resolve(scope).as_str().unwrap_or("").starts_with(text.as_str()),
            Condition::Suffix(target, text) => target.resolve(scope).as_str().unwrap_or("").ends_with(text.as_str()),
            Condition::Contains(target, text) => target.resolve(scope).as_str().unwrap_or("").contains(text.as_str()),
            Condition::Some(target, field, values) => {
                target.resolve(scope).items().iter().any(|item| values.contains(item.get(field).unwrap_or(&NULL)))
            }
            Condition::Update => scope.old.is_some(),
            Condition::Object(target) => target.resolve(scope).as_map().is_some(),
        }
    }
}
