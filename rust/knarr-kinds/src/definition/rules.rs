//! Checks that a CustomResourceDefinition's CEL rules compile and stay within the cost limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_cel::schema::{Decl, DeclKind};
use knarr_schema::FieldError;
use knarr_schema::custom::cel_types::schema_to_decl;
use knarr_schema::custom::rules::{Rule, format_rule_field_path, has_rules};
use knarr_schema::path::Path;
use knarr_value::{Value, value};

use super::structural::{properties, subschema};
use crate::{list, text};

const RULES: &str = "x-kubernetes-validations";
/// The limit on one rule's estimated cost, summed over all values that it can apply to.
const RULE_COST_MAX: u64 = 10_000_000;
/// The limit on the estimated cost of all rules in a schema.
const SCHEMA_COST_MAX: u64 = 100_000_000;
const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;
const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Validates the string fields of a schema's CEL rules, without compiling them.
pub fn validate_rule_fields(schema: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let here = path.field(RULES);
    for (index, rule) in list(schema, RULES).iter().enumerate() {
        let at = here.index(index);
        let breaks = |text: &str| text.contains(['\n', '\r']);
        let (message, source) = (text(rule, "message"), text(rule, "rule").trim());
        let broken = "must not contain line breaks";
        let empty = "must be non-empty if specified";
        if source.is_empty() {
            errors.push(FieldError::required(at.child("rule"), "rule is not specified"));
        } else if !message.is_empty() && message.trim().is_empty() {
            errors.push(FieldError::invalid(at.child("message"), message, empty));
        } else if breaks(message.trim()) {
            errors.push(FieldError::invalid(at.child("message"), message, broken));
        } else if breaks(source) && message.trim().is_empty() {
            let detail = "message must be specified if rule contains line breaks";
            errors.push(FieldError::required(at.child("message"), detail));
        }
        let expression = text(rule, "messageExpression");
        if !expression.is_empty() && expression.trim().is_empty() {
            let detail = "messageExpression must be non-empty if specified";
            errors.push(FieldError::required(at.child("messageExpression"), detail));
        }
        if let Some(reason) = rule.get("reason").and_then(Value::as_str).filter(|reason| !REASONS.contains(reason)) {
            errors.push(FieldError::not_supported(at.child("reason"), reason, &REASONS));
        }
        let field = text(rule, "fieldPath");
        let invalid = |detail: &str| FieldError::invalid(at.child("fieldPath"), field, detail);
        if !field.is_empty() && field.trim().is_empty() {
            errors.push(invalid(empty));
        }
        if breaks(field) {
            errors.push(invalid(broken));
        }
        if !field.is_empty() && format_rule_field_path(field, schema).is_err() {
            errors.push(invalid("must be a valid path"));
        }
    }
}

/// Compiles all rules of a structural schema. Parts that already have `errors` are skipped, because their types are
/// uncertain.
pub fn compile_schema_rules(schema: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let wrong: BTreeSet<String> = errors.iter().map(|error| error.path.clone()).collect();
    let mut walk = RuleCompiler { invalid_paths: wrong, errors, total: 0, costly: Vec::new() };
    let root = SchemaContext { decl: None, count: Some(1), uncorrelated: None };
    walk.visit_schema(schema, path, true, root);
    let RuleCompiler { total, mut costly, .. } = walk;
    if total <= SCHEMA_COST_MAX {
        return;
    }
    costly.sort_by(|(_, a), (_, b)| b.cmp(a));
    for (path, _) in costly.into_iter().take(4) {
        let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        errors.push(FieldError::forbidden(path, detail));
    }
    let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
    errors.push(FieldError::forbidden(path.text(), cost_limit_message(what, total, SCHEMA_COST_MAX)));
}

/// The type and cardinality of the values that a schema describes.
struct SchemaContext {
    /// The CEL declaration, if it has been built yet.
    decl: Option<Arc<Decl>>,
    /// The most values that this schema can apply to within one object. None if unbounded.
    count: Option<u64>,
    /// The path below which old and new values cannot be correlated.
    uncorrelated: Option<String>,
}

struct RuleCompiler<'a> {
    invalid_paths: BTreeSet<String>,
    errors: &'a mut Vec<FieldError>,
    total: u64,
    costly: Vec<(String, u64)>,
}

impl RuleCompiler<'_> {
    fn visit_schema(&mut self, schema: &Value, path: &Path<'_>, object: bool, mut context: SchemaContext) {
        if !has_rules(schema) {
            return;
        }
        let object = object || schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true));
        let decl = context.decl.take().unwrap_or_else(|| schema_to_decl(schema, object));
        let limit = |name: &str| schema.get(name).and_then(Value::as_i64).map(|n| n.max(0) as u64);
        let is_map = schema.get("additionalProperties").is_some_and(|inner| !inner.is_null());
        let each = match text(schema, "type") {
            "object" if is_map => limit("maxProperties"),
            "array" => limit("maxItems"),
            _ => Some(1),
        };
        let below = |decl: Option<&Arc<Decl>>, uncorrelated| SchemaContext {
            decl: decl.cloned(),
            count: context.count.zip(each).map(|(a, b)| a.saturating_mul(b)),
            uncorrelated,
        };
        if let Some(values) = subschema(schema, "additionalProperties") {
            let inner = match &decl.kind {
                DeclKind::Map(inner) => Some(inner),
                _ => None,
            };
            let next = below(inner, context.uncorrelated.clone());
            self.visit_schema(values, &path.field("additionalProperties"), false, next);
        }
        let here = path.field("properties");
        for (name, inner) in properties(schema) {
            let field = decl.json_field(name).filter(|field| field.name.is_some()).map(|field| &field.decl);
            self.visit_schema(inner, &here.key(name), false, below(field, context.uncorrelated.clone()));
        }
        if let Some(items) = subschema(schema, "items") {
            let inner = match &decl.kind {
                DeclKind::List(inner, _) => Some(inner),
                _ => None,
            };
            let keyed = text(schema, "x-kubernetes-list-type") == "map";
            let uncorrelated = context.uncorrelated.clone().or_else(|| (!keyed).then(|| path.text()));
            self.visit_schema(items, &path.field("items"), false, below(inner, uncorrelated));
        }
        let own = path.text();
        let clean = !self.invalid_paths.range(own.clone()..).next().is_some_and(|wrong| wrong.starts_with(&own));
        if clean && !list(schema, RULES).is_empty() {
            self.compile_rules(schema, &path.field(RULES), &decl, &context);
        }
    }

    fn compile_rules(&mut self, schema: &Value, path: &Path<'_>, decl: &Arc<Decl>, context: &SchemaContext) {
        if !decl.has_known_type() {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to \
                          convert structural schema to CEL declarations";
            self.errors.push(FieldError::invalid(path.text(), Value::Null, detail));
            return;
        }
        // If the schema sets no limit, assume as many values as fit into a request.
        let count = context.count.unwrap_or(REQUEST_BYTES_MAX / (decl.bytes_min + 1));
        for (index, given) in list(schema, RULES).iter().enumerate() {
            let at = path.index(index);
            let rule = Rule::compile(given, schema, decl);
            let shown = || {
                value!({
                    "Rule": text(given, "rule"),
                    "Message": text(given, "message"),
                    "MessageExpression": text(given, "messageExpression"),
                    "Reason": given.get("reason").cloned().unwrap_or_default(),
                    "FieldPath": text(given, "fieldPath"),
                    "OptionalOldSelf": given.get("optionalOldSelf").cloned().unwrap_or_default(),
                })
            };
            match &rule.expression {
                Ok(expression) => {
                    self.add_cost(at.child("rule"), "estimated rule cost", expression.cost_max().saturating_mul(count))
                }
                Err(why) => self.errors.push(FieldError::invalid(at.child("rule"), shown(), why.as_str())),
            }
            match &rule.message {
                Some(Ok(expression)) => {
                    let cost = expression.cost_max();
                    self.add_cost(at.child("messageExpression"), "estimated messageExpression cost", cost);
                }
                Some(Err(why)) => {
                    self.errors.push(FieldError::invalid(at.child("messageExpression"), shown(), why.as_str()));
                }
                None => {}
            }
            if rule.is_transition_rule() {
                if let Some(within) = &context.uncorrelated {
                    let detail =
                        format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {within}");
                    self.errors.push(FieldError::invalid(at.child("rule"), text(given, "rule"), detail));
                }
            } else if let Some(optional) = given.get("optionalOldSelf").filter(|optional| !optional.is_null()) {
                let detail = "may not be set if oldSelf is not used in rule";
                self.errors.push(FieldError::invalid(at.child("optionalOldSelf"), optional.clone(), detail));
            }
        }
    }

    fn add_cost(&mut self, path: String, what: &str, cost: u64) {
        if cost > RULE_COST_MAX {
            self.errors.push(FieldError::forbidden(path.as_str(), cost_limit_message(what, cost, RULE_COST_MAX)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_MAX / 100 {
            self.costly.push((path, cost));
        }
    }
}

fn cost_limit_message(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        f if f > 100.0 => "more than 100x".to_owned(),
        f if f < 1.5 => format!("{f:.6}x"),
        f => format!("{f:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength \
         where arrays, maps, and strings are declared)"
    )
}
