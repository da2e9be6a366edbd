//! Validation of a value against its [`Node`], with the messages of kube-openapi's `pkg/validation/validate`.
//!
//! If no alternative of `anyOf` or `oneOf` matches, the errors of the closest alternative are reported, as in
//! Kubernetes. To find that alternative, validation counts the checks that a value passes.
//!
//! On an update, errors in parts that have not changed are ignored (ratcheting), so that an object remains writable
//! after its schema has become stricter. Source: apiextensions-apiserver `pkg/apiserver/validation/ratcheting.go`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use knarr_value::{Str, Value};

use super::formats::exceeded_type;
use super::node::{AdditionalProperties, ChildSchema, Constraints, List, Node, SchemaType};
use super::old_items::OldItems;
use crate::error::{FieldError, Reason, quote};

/// Validation stops after this many bytes of errors, because the error for each item of a long list may quote a long
/// part of the schema.
pub(super) const ERROR_BYTES_MAX: usize = 1 << 20;

/// The errors of a value, and the number of checks that it passed.
#[derive(Default)]
struct ValidationResult {
    errors: Vec<SchemaError>,
    /// The texts of `errors`.
    texts: BTreeSet<String>,
    text_bytes: usize,
    matches: usize,
}

/// A validation error and its full text. The text is used to detect duplicate errors.
struct SchemaError {
    error: FieldError,
    text: String,
}

impl ValidationResult {
    fn add(&mut self, found: SchemaError) {
        if !self.is_full() && self.texts.insert(found.text.clone()) {
            self.text_bytes += found.text.len();
            self.errors.push(found);
        }
    }

    fn is_full(&self) -> bool {
        self.text_bytes > ERROR_BYTES_MAX
    }

    fn merge(&mut self, other: ValidationResult) {
        self.matches += other.matches;
        other.errors.into_iter().for_each(|found| self.add(found));
    }
}

/// A value paired with its counterpart in the old object. `node` defines how list items are matched.
#[derive(Clone, Copy)]
struct CorrelatedValue<'a> {
    value: &'a Value,
    old: &'a Value,
    node: &'a Node,
}

impl<'a> CorrelatedValue<'a> {
    fn descend_to_field(self, name: &str) -> Option<CorrelatedValue<'a>> {
        let (value, old) = (self.value.get(name)?, self.old.get(name)?);
        match self.node.child(name) {
            ChildSchema::Known(node) => Some(CorrelatedValue { value, old, node }),
            _ => None,
        }
    }

    /// Indexes the old items. Only lists of type `map` can be correlated.
    fn index_old_items(self) -> Option<OldItems<'a>> {
        let List::Map(keys) = &self.node.list else { return None };
        Some(OldItems::new(self.old.as_list()?, keys))
    }

    fn descend_to_item(self, index: usize, items: &OldItems<'a>) -> Option<CorrelatedValue<'a>> {
        let value = self.value.as_list()?.get(index)?;
        let old = items.find(value)?;
        Some(CorrelatedValue { value, old, node: self.node.items.as_deref()? })
    }
}

/// Validates a value that replaces `old`. `prefix` is added to the field paths of errors, but not to their messages.
pub fn check(node: &Node, value: &Value, prefix: &str, old: Option<&Value>) -> Vec<FieldError> {
    let old = old.map(|old| CorrelatedValue { value, old, node });
    let outcome = Validator { prefix }.check_ratcheted(node, value, &mut String::new(), old);
    outcome.errors.into_iter().map(|found| found.error).collect()
}

struct Validator<'a> {
    prefix: &'a str,
}

impl Validator<'_> {
    /// Builds an error with the text `{path} in body {message}`.
    fn error_at(&self, reason: Reason, path: &str, value: impl Into<Value>, message: &str) -> SchemaError {
        let text = format!("{path} in body {message}");
        let detail = match reason {
            Reason::Required | Reason::TooLong | Reason::TooMany | Reason::NotSupported => String::new(),
            _ => text.clone(),
        };
        SchemaError {
            error: FieldError { path: self.field_path(path), reason, value: Some(value.into()), detail },
            text,
        }
    }

    /// Builds an error for allOf, anyOf, oneOf or not. Kubernetes reports these without a field path.
    fn combinator_error(&self, path: &str, message: &str) -> SchemaError {
        self.error_without_path(format!("{} {message}", quote(path)))
    }

    fn error_without_path(&self, text: String) -> SchemaError {
        let place = if self.prefix.is_empty() { "<nil>" } else { self.prefix };
        SchemaError { error: FieldError::invalid(place, "", text.as_str()), text }
    }

    fn field_path(&self, path: &str) -> String {
        let path = path.trim_prefix('.');
        match (self.prefix, path) {
            ("", "") => "<nil>".to_owned(),
            ("", path) => path.to_owned(),
            (prefix, "") => prefix.to_owned(),
            (prefix, path) => format!("{prefix}.{path}"),
        }
    }

    /// Validates a value, ignoring its errors if it is unchanged.
    fn check_ratcheted(
        &self,
        node: &Node,
        value: &Value,
        path: &mut String,
        old: Option<CorrelatedValue<'_>>,
    ) -> ValidationResult {
        let mut outcome = self.check_value(node, value, path, old);
        if !outcome.errors.is_empty() && old.is_some_and(|old| old.old == old.value) {
            outcome = ValidationResult { matches: outcome.matches, ..ValidationResult::default() };
        }
        outcome
    }

    fn check_value(
        &self,
        node: &Node,
        value: &Value,
        path: &mut String,
        old: Option<CorrelatedValue<'_>>,
    ) -> ValidationResult {
        static NONE: LazyLock<Constraints> = LazyLock::new(Constraints::default);
        knarr_cel::interrupt::check();
        let checks = node.checks.as_deref().unwrap_or(&NONE);
        let mut out = ValidationResult::default();
        let typed = node.int_or_string || node.kind != SchemaType::Any;
        if typed || checks.format.is_some() {
            match self.type_error(node, checks, value, path) {
                Some(error) => out.add(error),
                None => out.matches += 1,
            }
            out.matches += usize::from(!value.is_null());
        }
        if value.is_null() {
            self.check_enum(checks, value, path, &mut out);
            return out;
        }
        self.check_combinators(checks, value, path, old, &mut out);
        out.matches += 3; // One each for the combinators, the enum and the value itself.
        match value {
            Value::Str(text) => self.check_string(checks, text, path, &mut out),
            Value::Int(_) | Value::Float(_) => {
                if let Some(wanted) = exceeded_type(node.kind == SchemaType::Integer, checks.format.as_ref(), value) {
                    out.add(self.error_without_path(format!("Checked value must be of type {wanted} in {path}")));
                }
                self.check_number(checks, value, path, &mut out);
            }
            Value::List(items) => {
                let old_items = old.and_then(CorrelatedValue::index_old_items);
                for (index, item) in items.iter().enumerate() {
                    if let Some(inner) = node.items.as_ref().filter(|_| !out.is_full()) {
                        let end = path.len();
                        path.push_str(&format!("[{index}]"));
                        let old = old.and_then(|old| old.descend_to_item(index, old_items.as_ref()?));
                        out.merge(self.check_ratcheted(inner, item, path, old));
                        path.truncate(end);
                    }
                }
                self.check_size(items.len(), (checks.min_items, checks.max_items), "items", path, &mut out);
                out.matches += 2;
            }
            _ => {}
        }
        self.check_enum(checks, value, path, &mut out);
        if value.as_map().is_some() {
            self.check_object(node, checks, value, path, old, &mut out);
        }
        out
    }

    fn type_error(&self, node: &Node, checks: &Constraints, value: &Value, path: &str) -> Option<SchemaError> {
        let wanted = match node.kind {
            _ if node.int_or_string => "integer,string",
            SchemaType::Any => "",
            SchemaType::Object => "object",
            SchemaType::Array => "array",
            SchemaType::String => "string",
            SchemaType::Integer => "integer",
            SchemaType::Number => "number",
            SchemaType::Boolean => "boolean",
        };
        let (found, format) = match value {
            Value::Null => ("null", ""),
            Value::Bool(_) => ("boolean", ""),
            Value::Int(_) => ("integer", "int64"),
            Value::Float(_) => ("number", "float64"),
            Value::Str(_) => ("string", ""),
            Value::List(_) => ("array", ""),
            Value::Map(_) => ("object", ""),
        };
        let refused = |wanted: &str, found: &str| {
            let message = format!("must be of type {wanted}: {}", quote(found));
            Some(self.error_at(Reason::TypeInvalid, path, found, &message))
        };
        if value.is_null() {
            return if wanted.is_empty() || node.nullable { None } else { refused(wanted, found) };
        }
        let fits = match value {
            Value::Int(_) => wanted.contains("integer") || wanted == "number",
            Value::Float(f) => wanted == "number" || (wanted.contains("integer") && is_integer(*f)),
            _ => wanted.split(',').any(|wanted| wanted == found),
        };
        if let Some(named) = &checks.format {
            let is_numeric = wanted.contains("integer") || wanted == "number";
            match value {
                // As in Kubernetes, report no type error here. A string is checked against the format later.
                Value::Str(_) | Value::List(_) if !is_numeric => return None,
                Value::Str(_) | Value::List(_) => {}
                _ if !fits => return refused(&named.name, format),
                _ => {}
            }
        }
        if fits { None } else { refused(wanted, found) }
    }

    fn check_enum(&self, checks: &Constraints, value: &Value, path: &str, out: &mut ValidationResult) {
        let listed = match value {
            Value::Str(text) => checks.enumerated_texts.contains(text),
            _ => checks.enumeration.iter().any(|one| json_equal(one, value)),
        };
        if listed || checks.enumeration.is_empty() {
            return;
        }
        let shown = |one: &Value| one.as_str().map_or_else(|| one.to_string(), str::to_owned);
        let all: Vec<String> = checks.enumeration.iter().map(shown).collect();
        let mut found = self.error_at(Reason::NotSupported, path, value.clone(), &format!("should be one of {all:?}"));
        found.error = FieldError::not_supported(found.error.path, value.clone(), &all);
        out.add(found);
    }

    fn check_string(&self, checks: &Constraints, text: &Str, path: &str, out: &mut ValidationResult) {
        let length = || text.chars().count() as i64;
        if let Some(max) = checks.max_length.filter(|max| length() > *max) {
            let mut found = self.error_at(Reason::TooLong, path, text, &format!("should be at most {max} chars long"));
            found.error = FieldError::too_long(found.error.path, usize::try_from(max).unwrap_or(0));
            out.add(found);
        } else if let Some(min) = checks.min_length.filter(|min| length() < *min) {
            out.add(self.error_at(Reason::Invalid, path, text, &format!("should be at least {min} chars long")));
        } else if let Some(pattern) = checks.pattern.as_ref().filter(|pattern| !pattern.is_match(text)) {
            out.add(self.error_at(Reason::Invalid, path, text, &format!("should match '{}'", pattern.text())));
        }
        out.matches += 1;
        if let Some(format) = &checks.format {
            if !format.matches(text) {
                let message = format!("must be of type {}: {}", format.name, quote(text));
                out.add(self.error_at(Reason::TypeInvalid, path, text, &message));
            }
            out.matches += 1;
        }
    }

    fn check_number(&self, checks: &Constraints, value: &Value, path: &str, out: &mut ValidationResult) {
        let number = value.as_f64().unwrap_or(0.0);
        // For an integer value, truncate the bound before comparing.
        let bound = |bound: f64| match value {
            Value::Int(_) => (bound.trunc(), (bound as i64).to_string()),
            _ => (bound, format_float(bound)),
        };
        let invalid = |message: String| self.error_at(Reason::Invalid, path, value.clone(), &message);
        if let Some(factor) = checks.multiple_of {
            let (of, text) = bound(factor);
            if of <= 0.0 {
                let text = format!("factor MultipleOf declared for {path} must be positive: {text}");
                out.add(SchemaError { error: FieldError::invalid(self.field_path(path), of as i64, &text), text });
            } else if !is_integer(if of < 1.0 { 1.0 / of * number } else { number / of }) {
                out.add(invalid(format!("should be a multiple of {text}")));
            }
        }
        if let Some((min, text)) = checks.minimum.map(bound) {
            if checks.exclusive_minimum && number <= min {
                out.add(invalid(format!("should be greater than {text}")));
            } else if number < min {
                out.add(invalid(format!("should be greater than or equal to {text}")));
            }
        }
        if let Some((max, text)) = checks.maximum.map(bound) {
            if checks.exclusive_maximum && number >= max {
                out.add(invalid(format!("should be less than {text}")));
            } else if number > max {
                out.add(invalid(format!("should be less than or equal to {text}")));
            }
        }
        out.matches += 2;
    }

    fn check_size(
        &self,
        size: usize,
        (min, max): (Option<i64>, Option<i64>),
        of: &str,
        path: &str,
        out: &mut ValidationResult,
    ) {
        let count = size as i64;
        if let Some(min) = min.filter(|min| count < *min) {
            out.add(self.error_at(Reason::Invalid, path, count, &format!("should have at least {min} {of}")));
        }
        if let Some(max) = max.filter(|max| count > *max) {
            let mut found = self.error_at(Reason::TooMany, path, count, &format!("should have at most {max} {of}"));
            found.error = FieldError::too_many(found.error.path, size, usize::try_from(max).unwrap_or(0));
            out.add(found);
        }
    }

    fn check_object(
        &self,
        node: &Node,
        checks: &Constraints,
        value: &Value,
        path: &mut String,
        old: Option<CorrelatedValue<'_>>,
        out: &mut ValidationResult,
    ) {
        let Some(map) = value.as_map() else { return };
        self.check_size(map.len(), (checks.min_properties, checks.max_properties), "properties", path, out);
        let end = path.len();
        for (name, inner) in map {
            if out.is_full() {
                return;
            }
            let below = match (node.property(name), &node.additional) {
                (Some(below), _) => {
                    if !path.is_empty() {
                        path.push('.');
                    }
                    below
                }
                (None, AdditionalProperties::Schema(below)) => {
                    path.push('.');
                    below
                }
                (None, AdditionalProperties::Allowed(false)) => {
                    let text = format!("{path}.{name} in body is a forbidden property");
                    out.add(SchemaError { error: FieldError::invalid(self.field_path(path), name, &text), text });
                    continue;
                }
                _ => continue,
            };
            path.push_str(name);
            // Never ignore (ratchet) errors in kind and apiVersion. These fields always look unchanged, because the old
            // object was converted.
            let typed = end == 0 && matches!(name.as_str(), "kind" | "apiVersion");
            let old = if typed { None } else { old.and_then(|old| old.descend_to_field(name)) };
            out.merge(self.check_ratcheted(below, inner, path, old));
            path.truncate(end);
        }
        for name in checks.required.iter().filter(|name| !map.contains_key(name)) {
            let at = format!("{path}.{name}");
            let mut found = self.error_at(Reason::Required, &at, Value::Null, "is required");
            found.error.value = None;
            out.add(found);
        }
        out.matches += 1;
    }

    fn check_combinators(
        &self,
        checks: &Constraints,
        value: &Value,
        path: &mut String,
        old: Option<CorrelatedValue<'_>>,
        out: &mut ValidationResult,
    ) {
        out.matches += 1;
        if !checks.any_of.is_empty() {
            let (mut best, mut fits) = (ValidationResult::default(), false);
            for (index, one) in checks.any_of.iter().enumerate() {
                let outcome = self.check_value(one, value, path, old);
                fits = outcome.errors.is_empty();
                if fits || index == 0 || outcome.matches > best.matches {
                    best = outcome;
                }
                if fits {
                    break;
                }
            }
            if !fits {
                out.add(self.combinator_error(path, "must validate at least one schema (anyOf)"));
            }
            out.merge(best);
        }
        if !checks.one_of.is_empty() {
            let (mut best, mut first, mut valid) = (None::<ValidationResult>, None, 0);
            for one in &checks.one_of {
                let outcome = self.check_value(one, value, path, old);
                if outcome.errors.is_empty() {
                    valid += 1;
                    best = None;
                    first.get_or_insert(outcome);
                } else if valid == 0 && best.as_ref().is_none_or(|best| outcome.matches > best.matches) {
                    best = Some(outcome);
                }
            }
            if valid == 1 {
                out.merge(first.unwrap_or_default());
            } else {
                let found =
                    if valid == 0 { "Found none valid".into() } else { format!("Found {valid} valid alternatives") };
                out.add(
                    self.combinator_error(path, &format!("must validate one and only one schema (oneOf). {found}")),
                );
                out.merge(best.unwrap_or_default());
            }
        }
        if !checks.all_of.is_empty() {
            let mut valid = 0;
            for one in &checks.all_of {
                let outcome = self.check_value(one, value, path, old);
                valid += usize::from(outcome.errors.is_empty());
                out.merge(outcome);
            }
            if valid < checks.all_of.len() {
                let more = if valid == 0 { ". None validated" } else { "" };
                out.add(self.combinator_error(path, &format!("must validate all the schemas (allOf){more}")));
            }
        }
        if let Some(not) = &checks.not
            && self.check_value(not, value, path, old).errors.is_empty()
        {
            out.add(self.combinator_error(path, "must not validate the schema (not)"));
        }
    }
}

/// Whether a float is a whole number, within a rounding error (swag's IsFloat64AJSONInteger).
fn is_integer(f: f64) -> bool {
    const MAX: f64 = ((1_u64 << 53) - 1) as f64;
    let off = (f - f.trunc()).abs();
    f.is_finite() && f.abs() <= MAX && (off == 0.0 || (f.trunc() != 0.0 && off / (f.abs() + f.trunc().abs()) < 1e-9))
}

/// Equality of JSON values, for which 1 and 1.0 are the same number.
fn json_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Int(_) | Value::Float(_), Value::Int(_) | Value::Float(_)) => a.as_f64() == b.as_f64(),
        _ => a == b,
    }
}

/// Formats a float like Go's `%v`.
fn format_float(f: f64) -> String {
    let exponent = f.abs().log10().floor();
    if f == 0.0 || (-4.0..6.0).contains(&exponent) {
        return f.to_string();
    }
    let text = format!("{f:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |rest| ('-', rest));
    format!("{digits}e{sign}{exponent:0>2}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    fn errors(schema: Value, given: Value, old: Option<Value>) -> Vec<String> {
        let node = Node::build(&schema, true);
        check(&node, &given, "", old.as_ref()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn messages_are_those_of_kubernetes() {
        let schema = value!({"type": "object", "properties": {
            "n": {"type": "integer", "minimum": 1, "maximum": 10},
            "s": {"type": "string", "pattern": "^a", "maxLength": 3},
            "e": {"type": "string", "enum": ["A", "B"]},
            "l": {"type": "array", "minItems": 1, "items": {"type": "string"}},
            "x": {"x-kubernetes-int-or-string": true},
        }, "required": ["n"]});
        let cases = [
            (value!({"n": 11}), "n: Invalid value: 11: n in body should be less than or equal to 10"),
            (value!({"n": "1"}), "n: Invalid value: \"string\": n in body must be of type integer: \"string\""),
            (value!({"n": 1, "s": "b"}), "s: Invalid value: \"b\": s in body should match '^a'"),
            (value!({"n": 1, "s": "abcd"}), "s: Too long: may not be more than 3 bytes"),
            (value!({"n": 1, "e": "C"}), "e: Unsupported value: \"C\": supported values: \"A\", \"B\""),
            (value!({"n": 1, "l": []}), "l: Invalid value: 0: l in body should have at least 1 items"),
            (
                value!({"n": 1, "l": [1]}),
                "l[0]: Invalid value: \"integer\": l[0] in body must be of type string: \"integer\"",
            ),
            (
                value!({"n": 1, "x": true}),
                "x: Invalid value: \"boolean\": x in body must be of type integer,string: \"boolean\"",
            ),
            (value!({}), "n: Required value"),
        ];
        for (given, expected) in cases {
            assert_eq!(errors(schema.clone(), given, None), [expected]);
        }
        assert!(errors(schema, value!({"n": 1.0, "x": "5%", "s": "ab"}), None).is_empty());
    }

    #[test]
    fn errors_in_unchanged_values_are_ignored() {
        let schema = value!({"type": "object", "properties": {
            "a": {"type": "integer", "maximum": 1}, "b": {"type": "integer", "maximum": 1},
            "l": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
                  "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer", "maximum": 1}}}},
        }});
        let old = value!({"a": 5, "b": 1, "l": [{"k": "x", "v": 5}]});
        assert!(
            errors(schema.clone(), value!({"a": 5, "b": 0, "l": [{"k": "y"}, {"k": "x", "v": 5}]}), Some(old.clone()))
                .is_empty()
        );
        assert_eq!(errors(schema, value!({"a": 5, "b": 5, "l": [{"k": "x", "v": 6}]}), Some(old)).len(), 2);
    }

    #[test]
    fn errors_end_at_their_limit_and_forgiven_ones_do_not_count() {
        let item = value!({"type": "string", "enum": [("x".repeat(ERROR_BYTES_MAX / 4))]});
        let schema = value!({"type": "object", "properties": {"a": {"type": "array", "items": (item)}, "b": {"type": "string"}}});
        let wrong = Value::List(vec!["y".into(); 100]);
        assert_eq!(errors(schema.clone(), value!({"a": (wrong.clone())}), None).len(), 4);
        let (old, new) = (value!({"a": (wrong.clone())}), value!({"a": (wrong), "b": 1}));
        assert!(matches!(&errors(schema, new, Some(old))[..], [only] if only.starts_with("b: ")));
    }

    #[test]
    fn the_best_alternative_is_reported() {
        let schema = value!({"type": "object", "oneOf": [
            {"required": ["a"], "properties": {"a": {"minimum": 5}}}, {"required": ["b"]},
        ], "properties": {"a": {"type": "integer"}, "b": {"type": "integer"}}});
        let found = errors(schema.clone(), value!({"a": 1}), None);
        assert_eq!(
            found[0],
            "<nil>: Invalid value: \"\": \"\" must validate one and only one schema (oneOf). Found none valid"
        );
        assert_eq!(found[1], "a: Invalid value: 1: a in body should be greater than or equal to 5");
        let found = errors(schema, value!({"a": 6, "b": 1}), None);
        assert!(found[0].ends_with("Found 2 valid alternatives"), "{found:?}");
    }
}
