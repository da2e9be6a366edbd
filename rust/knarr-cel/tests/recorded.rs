//! Goal: expressions have the same types, values, costs and errors as in Kubernetes.
//!
//! Method: `testdata/record` asked Kubernetes' own code about every expression in `testdata/expressions.txt`. Each answer is
//! compared. `cargo test -p knarr-cel --test main recorded -- --nocapture` prints all differences.

use knarr_cel::schema::{Decl, ListType, Property};
use knarr_cel::{Expression, Val, Variable};
use knarr_value::{Value, value};
use std::sync::Arc;

use crate::support::{compare, list, read, show};

const LIMIT: u64 = 1_000_000;

/// Converts a schema to a CEL type declaration. Supports only the keywords that the test data uses.
fn decl(schema: &Value, root: bool) -> Decl {
    let limit = |name| schema.get(name).and_then(Value::as_i64).map(|n| n as u64);
    let is = |name| schema.get(name) == Some(&Value::Bool(true));
    let declared = match schema.str_at(&["type"]) {
        _ if is("x-kubernetes-int-or-string") => Decl::int_or_string(limit("maxLength")),
        "boolean" => Decl::bool(),
        "integer" => Decl::int(),
        "number" => Decl::double(),
        "string" => {
            let longest = list(schema, "enum").iter().filter_map(Value::as_str).map(|s| s.len() as u64).max();
            Decl::string(schema.str_at(&["format"]), limit("maxLength"), longest)
        }
        "array" => {
            let keys = list(schema, "x-kubernetes-list-map-keys").iter().filter_map(Value::as_str).map(Into::into);
            let merge = match schema.str_at(&["x-kubernetes-list-type"]) {
                "set" => ListType::Set,
                "map" => ListType::Keys(keys.collect()),
                _ => ListType::Atomic,
            };
            Decl::list(
                Arc::new(decl(&schema.get("items").cloned().unwrap_or_default(), false)),
                limit("maxItems"),
                merge,
            )
        }
        "object" if schema.get("additionalProperties").is_some() => {
            let values = schema.get("additionalProperties").cloned().unwrap_or_default();
            Decl::map(Arc::new(decl(&values, false)), limit("maxProperties"))
        }
        "object" => {
            let mut properties = schema.get("properties").and_then(Value::as_map).cloned().unwrap_or_default();
            if root {
                let text = value!({"type": "string"});
                properties.insert("kind", text.clone());
                properties.insert("apiVersion", text);
                let name = |max: i64| value!({"type": "string", "maxLength": max});
                let metadata =
                    value!({"type": "object", "properties": {"name": (name(253)), "generateName": (name(252))}});
                properties.insert("metadata", metadata);
            }
            let required = list(schema, "required");
            Decl::object(properties.iter().map(|(name, schema)| Property {
                name,
                decl: Arc::new(decl(schema, false)),
                always_present: required.contains(&Value::from(name)),
            }))
        }
        _ => Decl::unknown(),
    };
    declared.nullable(is("nullable"))
}

/// Returns knarr's result for an expression, in the format of the recorded answers.
fn answer(source: &str, root: &Arc<Decl>, object: &Value, old: &Value) -> Value {
    let variable = |name, optional| Variable { name, decl: root.clone(), optional };
    let mut answer = value!({"expression": source});
    let compiled = Expression::compile(source, &[variable("self", false), variable("oldSelf", true)]);
    let expression = match compiled {
        Ok(expression) => expression,
        Err(error) => {
            answer.set_path(&["error"], error.to_string());
            return answer;
        }
    };
    answer.set_path(&["type"], expression.result_type().to_string());
    let estimate = expression.cost_max();
    answer.set_path(&["estimate"], i64::try_from(estimate).map_or(Value::Float(estimate as f64), Value::Int));
    let read = |json| Val::from_typed_json(json, root).expect("the data fits its schema");
    let outcome = expression.evaluate(vec![read(object), Val::some(read(old))], LIMIT);
    match &outcome.value {
        Ok(value) => answer.set_path(&["value"], show(value)),
        Err(fault) => answer.set_path(&["fault"], fault.to_string()),
    }
    answer.set_path(&["cost"], (outcome.cost + outcome.surcharge) as i64);
    answer
}

#[test]
fn answers_are_those_of_kubernetes() {
    let data = read(include_str!("../testdata/data.json"));
    let root = Arc::new(decl(data.get("schema").expect("there is a schema"), true));
    let part = |name| data.get(name).expect("there is an object");
    let recorded = read(include_str!("../testdata/recorded.json"));
    let recorded = recorded.as_list().expect("recorded.json is a list");
    compare(recorded, |source| answer(source, &root, part("object"), part("old")));
}

/// Kubernetes has become stricter about these expressions. knarr still returns the old results, because stored rules
/// and policies may rely on them.
#[test]
fn formerly_valid_expressions_keep_their_results() {
    for source in [
        "dyn('a').orValue('b') == 'a'",
        "[1].all(n, n > 0 || duration(n) > duration('1s'))",
        "'a'.indexOf('', -1) == -1",
        "timestamp(0).getHours('+00:60') == 1",
    ] {
        let expression = Expression::compile(source, &[]).expect(source);
        assert!(matches!(expression.evaluate(Vec::new(), LIMIT).value, Ok(Val::Bool(true))), "{source}");
    }
}
