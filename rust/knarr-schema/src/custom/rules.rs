//! Compiles and evaluates the CEL rules in `x-kubernetes-validations`.
//!
//! A rule sees the value as `self`. If it reads `oldSelf`, it runs only on updates, and only where the old value can be
//! found: in objects, maps and keyed lists. All rules of an object share one cost budget. Source:
//! apiextensions-apiserver `pkg/apiserver/schema/cel/validation.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_cel::schema::{Decl, DeclKind, ListType};
use knarr_cel::{EvalError, Expression, Type, Val, Variable};
use knarr_value::{Str, Value};

use super::cel_types::schema_to_decl;
use super::check::ERROR_BYTES_MAX;
use super::old_items::OldItems;
use crate::error::{FieldError, Reason};
use crate::path::Path;

/// The cost limit of one evaluation, in CEL's units.
const CALL_COST_MAX: u64 = 1_000_000;
/// The cost budget for all rules of an object.
const OBJECT_COST_MAX: u64 = 10_000_000;
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// A compiled CEL validation rule.
#[derive(Debug)]
pub struct Rule {
    /// The compiled rule, or Kubernetes' compile error.
    pub expression: Result<Expression, String>,
    /// The compiled `messageExpression`. It is set only if the rule itself compiled.
    pub message: Option<Result<Expression, String>>,
    texts: RuleSource,
}

/// A rule's fields as written in the schema.
#[derive(Debug)]
struct RuleSource {
    rule: String,
    message: String,
    message_expression: String,
    reason: Str,
    /// The field path of errors, relative to the value.
    path: Option<String>,
    optional_old: bool,
}

impl Rule {
    /// Compiles one element of the `x-kubernetes-validations` of `schema`.
    pub fn compile(rule: &Value, schema: &Value, decl: &Arc<Decl>) -> Self {
        let text = |name| rule.str_at(&[name]).to_owned();
        let optional_old = rule.get("optionalOldSelf") == Some(&Value::Bool(true));
        let variables = [("self", false), ("oldSelf", optional_old)].map(|(name, optional)| Variable {
            name,
            decl: Arc::clone(decl),
            optional,
        });
        let said = RuleSource {
            rule: text("rule"),
            message: text("message"),
            message_expression: text("messageExpression"),
            reason: rule.str_at(&["reason"]).into(),
            path: format_rule_field_path(&text("fieldPath"), schema).ok().filter(|path| !path.is_empty()),
            optional_old,
        };
        let expression = match Expression::compile(&said.rule, &variables) {
            Ok(expression) if !matches!(expression.result_type(), Type::Bool) => {
                Err("cel expression must evaluate to a bool".to_owned())
            }
            compiled => compiled.map_err(|why| why.to_string()),
        };
        let wanted = expression.is_ok() && !said.message_expression.is_empty();
        let message = wanted.then(|| match Expression::compile(&said.message_expression, &variables) {
            Ok(expression) if !matches!(expression.result_type(), Type::Str) => {
                Err("messageExpression must evaluate to a string".to_owned())
            }
            Ok(expression) => Ok(expression),
            Err(knarr_cel::Error::Constant(why)) => Err(format!("messageExpression instantiation failed: {why}")),
            Err(why) => Err(format!("messageExpression {why}")),
        });
        Self { expression, message, texts: said }
    }

    /// Whether the rule reads `oldSelf`.
    pub fn is_transition_rule(&self) -> bool {
        self.expression.as_ref().is_ok_and(|expression| expression.uses_variable(1))
    }

    /// The text that identifies the rule in errors: its message, or its expression if it has no message.
    fn display_name(&self) -> &str {
        let message = self.texts.message.trim();
        if self.texts.message.is_empty() { self.texts.rule.trim() } else { message }
    }
}

/// The compiled CEL rules of a schema and its subschemas. Subschemas without rules are omitted.
#[derive(Debug)]
pub struct Rules {
    decl: Arc<Decl>,
    /// The schema's `type`, which evaluation errors show instead of the value.
    kind: Str,
    own: Vec<Rule>,
    properties: BTreeMap<Str, Rules>,
    values: Option<Box<Rules>>,
    items: Option<Box<Rules>>,
}

impl Rules {
    /// Compiles the rules of a top-level schema. Returns None if it has none.
    pub fn build(schema: &Value) -> Option<Self> {
        has_rules(schema).then(|| Self::build_node(schema, &schema_to_decl(schema, true))).flatten()
    }

    fn build_node(schema: &Value, decl: &Arc<Decl>) -> Option<Self> {
        if !has_rules(schema) {
            return None;
        }
        let inner = |name: &str, decl: &Arc<Decl>| {
            let inner = schema.get(name).filter(|inner| inner.as_map().is_some())?;
            Self::build_node(inner, decl).map(Box::new)
        };
        let (mut values, mut items) = (None, None);
        match &decl.kind {
            DeclKind::Map(below) => values = inner("additionalProperties", below),
            DeclKind::List(below, _) => items = inner("items", below),
            _ => {}
        }
        let properties = schema.get("properties").and_then(Value::as_map).into_iter().flatten();
        let properties = properties.filter_map(|(name, inner)| {
            // Rules on a field without a CEL type are skipped.
            let field = decl.json_field(name).filter(|field| field.decl.has_known_type())?;
            Some((name.clone(), Self::build_node(inner, &field.decl)?))
        });
        let rules = schema.get("x-kubernetes-validations").and_then(Value::as_list).unwrap_or_default();
        Some(Self {
            kind: schema.str_at(&["type"]).into(),
            own: rules.iter().map(|rule| Rule::compile(rule, schema, decl)).collect(),
            properties: properties.collect(),
            values,
            items,
            decl: Arc::clone(decl),
        })
    }

    /// Appends rule violations to `errors`. The rules are skipped if `errors` already has structural errors.
    pub fn append_violations(&self, value: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let blocks = |reason| {
            matches!(
                reason,
                Reason::NotSupported | Reason::Required | Reason::TooLong | Reason::TooMany | Reason::TypeInvalid
            )
        };
        if errors.iter().any(|error| blocks(error.reason)) {
            let detail = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                          complete validation";
            errors.push(FieldError::invalid("<nil>", Value::Null, detail));
        } else {
            errors.extend(self.check(value, old).0);
        }
    }

    /// Returns errors and warnings. A violation in a part that is unchanged from `old` is downgraded to a warning.
    pub fn check(&self, value: &Value, old: Option<&Value>) -> (Vec<FieldError>, Vec<FieldError>) {
        let mut run = RuleEvaluation { budget: OBJECT_COST_MAX, ..RuleEvaluation::default() };
        let correlation = Correlation { current: old.map(|old| (value, old, &*self.decl)), parent: None };
        // Ignore `BudgetExhausted`, because its error has already been recorded.
        let _ = run.check_tree(self, value, old, correlation, &Path::ROOT);
        (run.errors, run.warnings)
    }
}

/// Whether a schema or any of its descendants has CEL rules.
pub fn has_rules(schema: &Value) -> bool {
    let parts =
        |name: &str| schema.get(name).and_then(Value::as_map).into_iter().flatten().any(|(_, inner)| has_rules(inner));
    schema.get("x-kubernetes-validations").and_then(Value::as_list).is_some_and(|rules| !rules.is_empty())
        || schema.get("items").is_some_and(has_rules)
        || schema.get("additionalProperties").is_some_and(has_rules)
        || parts("properties")
}

/// A new value, its old value, and their CEL type.
type CorrelatedValues<'a> = (&'a Value, &'a Value, &'a Decl);

/// Pairs a value with its old state, to find out whether an update changed the value.
#[derive(Clone, Copy)]
struct Correlation<'a> {
    current: Option<CorrelatedValues<'a>>,
    /// The nearest ancestor whose old value is known.
    parent: Option<CorrelatedValues<'a>>,
}

impl<'a> Correlation<'a> {
    fn descend(self, current: Option<CorrelatedValues<'a>>) -> Self {
        if self.current.is_none() { self } else { Correlation { current, parent: self.current } }
    }

    /// Whether the value is unchanged. An item of an unkeyed list counts as unchanged only if the whole list is
    /// unchanged. `known` caches the results, so that the list is not compared again for each item.
    fn is_unchanged(self, known: &mut BTreeMap<*const Value, bool>) -> bool {
        let pair = self.current.or(self.parent);
        pair.is_some_and(|(value, old, decl)| *known.entry(value).or_insert_with(|| equals_old(value, old, decl)))
    }
}

/// Whether two values are equal, ignoring the order of keyed lists. Fields unknown to the schema count as changed.
fn equals_old(value: &Value, old: &Value, decl: &Decl) -> bool {
    match (value, old) {
        (Value::Map(a), Value::Map(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, value)| match (b.get(key), child_decl(decl, key)) {
                    (Some(old), Some(decl)) => equals_old(value, old, decl),
                    _ => false,
                })
        }
        (Value::List(a), Value::List(b)) => match &decl.kind {
            DeclKind::List(item, ListType::Keys(keys)) => {
                let olds = OldItems::new(b, keys);
                a.len() == b.len()
                    && a.iter().all(|value| olds.find(value).is_some_and(|old| equals_old(value, old, item)))
            }
            _ => a == b,
        },
        _ => value == old,
    }
}

fn child_decl<'a>(decl: &'a Decl, name: &str) -> Option<&'a Decl> {
    match &decl.kind {
        DeclKind::Map(values) => Some(values),
        _ => decl.json_field(name).map(|field| &*field.decl),
    }
}

/// Stops evaluation when the cost budget or the error size limit is exceeded.
struct BudgetExhausted;

#[derive(Default)]
struct RuleEvaluation {
    budget: u64,
    unchanged: BTreeMap<*const Value, bool>,
    /// The size of the violation messages so far. Errors and warnings are counted separately.
    error_bytes: usize,
    warning_bytes: usize,
    errors: Vec<FieldError>,
    warnings: Vec<FieldError>,
}

fn error_path(path: &Path<'_>, below: Option<&str>) -> String {
    match (path.text(), below) {
        (path, None) => path,
        (path, Some(below)) if path == "<nil>" => below.to_owned(),
        (path, Some(below)) => format!("{path}.{below}"),
    }
}

impl RuleEvaluation {
    fn check_tree<'a>(
        &mut self,
        rules: &'a Rules,
        value: &'a Value,
        old: Option<&'a Value>,
        correlation: Correlation<'a>,
        path: &Path<'_>,
    ) -> Result<(), BudgetExhausted> {
        if value.is_null() {
            return Ok(());
        }
        let old = old.filter(|old| !old.is_null());
        if !rules.own.is_empty() {
            self.check_value(rules, value, old, correlation, path)?;
        }
        match value {
            Value::List(items) => {
                let Some(inner) = &rules.items else { return Ok(()) };
                let (decl, keys) = match &rules.decl.kind {
                    DeclKind::List(item, ListType::Keys(keys)) => (&**item, Some(keys)),
                    _ => (&*inner.decl, None),
                };
                let olds = old.and_then(Value::as_list).zip(keys).map(|(olds, keys)| OldItems::new(olds, keys));
                for (index, item) in items.iter().enumerate() {
                    let old = olds.as_ref().and_then(|olds| olds.find(item));
                    let correlation = correlation.descend(old.map(|old| (item, old, decl)));
                    self.check_tree(inner, item, old, correlation, &path.index(index))?;
                }
            }
            Value::Map(map) => {
                for (name, value) in map {
                    let old = old.and_then(|old| old.get(name));
                    let below = old.zip(child_decl(&rules.decl, name)).map(|(old, decl)| (value, old, decl));
                    // Never ignore (ratchet) errors in kind and apiVersion. These fields always look unchanged,
                    // because the old object was converted.
                    let is_type_meta = correlation.parent.is_none() && matches!(name.as_str(), "apiVersion" | "kind");
                    let correlation = if is_type_meta {
                        Correlation { current: None, parent: None }
                    } else {
                        correlation.descend(below)
                    };
                    if let Some(inner) = &rules.values {
                        self.check_tree(inner, value, old, correlation, &path.key(name))?;
                    } else if let Some(inner) = rules.properties.get(name) {
                        self.check_tree(inner, value, old, correlation, &path.field(name))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Evaluates the rules of one value, without those of its children.
    fn check_value<'a>(
        &mut self,
        rules: &'a Rules,
        value: &'a Value,
        old: Option<&'a Value>,
        correlation: Correlation<'a>,
        path: &Path<'_>,
    ) -> Result<(), BudgetExhausted> {
        const OUT_OF_BUDGET: &str =
            "validation failed due to running out of cost budget, no further validation rules will be run";
        let invalid = |detail: String| FieldError::invalid(error_path(path, None), rules.kind.as_str(), detail);
        if self.budget == 0 {
            self.errors.push(invalid(OUT_OF_BUDGET.to_owned()));
            return Err(BudgetExhausted);
        }
        for rule in &rules.own {
            let expression = match &rule.expression {
                Ok(expression) => expression,
                Err(why) => {
                    self.errors.push(invalid(format!("rule compile error: {why}")));
                    continue;
                }
            };
            if rule.is_transition_rule() && old.is_none() && !rule.texts.optional_old {
                continue;
            }
            let variables = || -> knarr_cel::Result<Vec<Val<'a>>> {
                let value = Val::from_typed_json(value, &rules.decl)?;
                let old = old.map(|old| Val::from_typed_json(old, &rules.decl)).transpose()?;
                let old =
                    if rule.texts.optional_old { Val::Optional(old.map(Arc::new)) } else { old.unwrap_or(Val::Null) };
                Ok(vec![value, old])
            };
            let given = match variables() {
                Ok(given) => given,
                Err(fault) => {
                    self.errors.push(invalid(format!("{fault} evaluating rule: {}", rule.display_name())));
                    continue;
                }
            };
            let outcome = expression.evaluate(given.clone(), CALL_COST_MAX);
            if outcome.cost > self.budget {
                self.errors.push(invalid(OUT_OF_BUDGET.to_owned()));
                return Err(BudgetExhausted);
            }
            self.budget -= outcome.cost;
            match outcome.value {
                Ok(Val::Bool(true)) => {}
                Ok(_) => self.report_violation(rule, given, (&rules.kind, value), correlation, path)?,
                Err(fault @ EvalError::Limit) => {
                    let name = rule.display_name();
                    self.errors.push(invalid(format!(
                        "'{fault}': no further validation rules will be run due to call cost exceeds limit for rule: {name}"
                    )));
                    return Err(BudgetExhausted);
                }
                Err(fault) => {
                    let (said, name) = (fault.to_string(), rule.display_name());
                    self.errors.push(invalid(if said.starts_with("no such overload") {
                        format!(
                            "'{said}': call arguments did not match a supported operator, function or macro signature for \
                             rule: {name}"
                        )
                    } else {
                        format!("{said} evaluating rule: {name}")
                    }));
                }
            }
        }
        Ok(())
    }

    fn report_violation<'a>(
        &mut self,
        rule: &'a Rule,
        given: Vec<Val<'a>>,
        (kind, value): (&Str, &Value),
        correlation: Correlation<'_>,
        path: &Path<'_>,
    ) -> Result<(), BudgetExhausted> {
        let here = error_path(path, rule.texts.path.as_deref());
        let default = || match rule.texts.message.trim() {
            _ if rule.texts.message.is_empty() => format!("failed rule: {}", rule.display_name()),
            message => message.to_owned(),
        };
        let shown = (!matches!(kind.as_str(), "object" | "array")).then(|| value.clone());
        let shown_bytes = value.as_str().map_or(0, str::len);
        let mut outcome = Ok(());
        let error = match &rule.message {
            Some(Ok(expression)) => match self.eval_message(expression, given, &rule.texts.message_expression) {
                Ok(message) => error_for_reason(&rule.texts.reason, &here, shown, message.unwrap_or_else(default)),
                Err(why) => {
                    outcome = Err(BudgetExhausted);
                    FieldError::invalid(here.as_str(), kind.as_str(), why)
                }
            },
            _ => error_for_reason(&rule.texts.reason, &here, shown, default()),
        };
        if !rule.is_transition_rule() && correlation.is_unchanged(&mut self.unchanged) {
            self.warning_bytes += error.detail.len() + shown_bytes;
            self.warnings.extend((self.warning_bytes <= ERROR_BYTES_MAX).then_some(error));
        } else {
            self.error_bytes += error.detail.len() + shown_bytes;
            self.errors.push(error);
        }
        if self.error_bytes > ERROR_BYTES_MAX {
            return Err(BudgetExhausted);
        }
        outcome
    }

    /// Evaluates `messageExpression`. Returns None if its result is unusable, and fails if it exceeds a cost limit.
    fn eval_message<'a>(
        &mut self,
        expression: &'a Expression,
        given: Vec<Val<'a>>,
        source: &str,
    ) -> Result<Option<String>, String> {
        let outcome = expression.evaluate(given, CALL_COST_MAX);
        if outcome.cost > self.budget {
            let why = "messageExpression evaluation failed due to running out of cost budget, no further validation rules will \
                       be run";
            return Err(why.to_owned());
        }
        if let Err(EvalError::Limit) = outcome.value {
            let source = crate::error::quote(source);
            return Err(format!(
                "no further validation rules will be run due to call cost exceeds limit for messageExpression: {source}"
            ));
        }
        self.budget -= outcome.cost;
        let Ok(Val::Str(message)) = outcome.value else { return Ok(None) };
        let message = message.trim();
        let usable = !message.is_empty() && message.len() <= MESSAGE_BYTES_MAX && !message.contains('\n');
        Ok(usable.then(|| message.to_owned()))
    }
}

fn error_for_reason(reason: &str, path: &str, value: Option<Value>, message: String) -> FieldError {
    match reason {
        "FieldValueForbidden" => FieldError::forbidden(path, message),
        "FieldValueRequired" => FieldError::required(path, message),
        "FieldValueDuplicate" => FieldError { value, ..FieldError::duplicate(path, Value::Null) },
        _ => FieldError { value, ..FieldError::invalid(path, Value::Null, message) },
    }
}

/// Formats a rule's `fieldPath` (`.spec.x`, `.labels['a/b']`) for errors. Fails if the schema has no such field.
pub fn format_rule_field_path(path: &str, schema: &Value) -> Result<String, String> {
    const NOT_A_FIELD: &str = "does not refer to a valid field";
    let (mut shown, mut rest, mut at) = (String::new(), path, schema);
    while !rest.is_empty() {
        let name = if let Some(quoted) = rest.strip_prefix("['") {
            let mut name = String::new();
            let mut chars = quoted.char_indices();
            let end = loop {
                match chars.next() {
                    Some((end, '\'')) => break end,
                    Some((_, '\\')) => {
                        name.push(chars.next().and_then(|(_, c)| unescape(c)).ok_or("invalid string literal")?)
                    }
                    Some((_, c)) => name.push(c),
                    None => return Err("unexpected end of JSON path".to_owned()),
                }
            };
            rest = quoted[end + 1..].strip_prefix(']').ok_or("expected ]")?;
            name
        } else {
            let named = rest.strip_prefix('.').ok_or_else(|| format!("expected [ or . but got: {rest}"))?;
            let end = named.find(['.', '[', ']']).unwrap_or(named.len());
            rest = &named[end..];
            named[..end].to_owned()
        };
        if let Some(properties) = at.get("properties") {
            at = properties.get(&name).ok_or(NOT_A_FIELD)?;
            if !shown.is_empty() {
                shown.push('.');
            }
            shown.push_str(&name);
        } else {
            at = at.get("additionalProperties").filter(|inner| inner.as_map().is_some()).ok_or(NOT_A_FIELD)?;
            shown.push_str(&format!("[{name}]"));
        }
    }
    Ok(shown)
}

fn unescape(c: char) -> Option<char> {
    Some(match c {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        '\'' | '\\' => c,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
