//! Finds mistakes in an object before it is sent: fields that its kind does not have, and values of the wrong type.
//!
//! The author of the object gets one line with the first mistake and the field that was probably meant. The server
//! checks more, and reports errors in Kubernetes' words. Kinds that are not in the type table are left to the server.

use knarr_value::types::{Shape, TypeId, TypeTable};
use knarr_value::{Quantity, Value};

/// Returns the first mistake in an object, which must have `apiVersion` and `kind`.
pub fn check(types: &TypeTable, value: &Value) -> Option<String> {
    let api_version = value.str_at(&["apiVersion"]);
    let kind = value.str_at(&["kind"]);
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let id = types.id_of_kind(group, version, kind)?;
    check_struct(types, id, value, "").map(|why| {
        let name = value.str_at(&["metadata", "name"]);
        format!("{kind}{}{name}: {why}", if name.is_empty() { "" } else { " " })
    })
}

fn check_struct(types: &TypeTable, id: TypeId, value: &Value, path: &str) -> Option<String> {
    let Some(map) = value.as_map() else { return type_mismatch(path, "an object", value) };
    let known = types.get(id);
    map.iter().find_map(|(key, value)| {
        let path = if path.is_empty() { key.to_string() } else { format!("{path}.{key}") };
        let Some(field) = known.field(key) else {
            let near = closest_match(key, known.fields.iter().map(|field| field.name.as_str()));
            let hint = near.map_or_default(|near| format!("; did you mean {near:?}?"));
            return Some(format!("there is no field {path}{hint}"));
        };
        check_shape(types, &field.shape, value, &path)
    })
}

fn check_shape(types: &TypeTable, shape: &Shape, value: &Value, path: &str) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let unless = |good: bool, what: &str| if good { None } else { type_mismatch(path, what, value) };
    match shape {
        Shape::Str | Shape::Bytes | Shape::Time | Shape::MicroTime => unless(value.as_str().is_some(), "a string"),
        Shape::Int32 | Shape::Int64 => unless(matches!(value, Value::Int(_)), "an integer"),
        Shape::Bool => unless(value.as_bool().is_some(), "true or false"),
        Shape::Double => unless(matches!(value, Value::Int(_) | Value::Float(_)), "a number"),
        Shape::IntOrString => unless(matches!(value, Value::Int(_) | Value::Str(_)), "an integer or a string"),
        Shape::Quantity => match value {
            Value::Int(_) | Value::Float(_) => None,
            Value::Str(text) => unless(Quantity::parse(text).is_ok(), "a quantity such as 500m or 2Gi"),
            _ => unless(false, "a quantity such as 500m or 2Gi"),
        },
        Shape::Struct(id) => check_struct(types, *id, value, path),
        Shape::List(inner) => {
            let Some(items) = value.as_list() else { return type_mismatch(path, "a list", value) };
            items.iter().enumerate().find_map(|(i, item)| check_shape(types, inner, item, &format!("{path}[{i}]")))
        }
        Shape::Map(inner) => {
            let Some(map) = value.as_map() else { return type_mismatch(path, "an object", value) };
            map.iter().find_map(|(key, item)| check_shape(types, inner, item, &format!("{path}[{key:?}]")))
        }
        Shape::Fields | Shape::Raw | Shape::Any | Shape::OrBool(_) | Shape::OrList(_) | Shape::OrStrings(_) => None,
    }
}

fn type_mismatch(path: &str, what: &str, value: &Value) -> Option<String> {
    let (found, hint) = match value {
        Value::Null => ("null".to_owned(), String::new()),
        Value::Bool(b) => (b.to_string(), format!(": write \"{b}\" in quotes")),
        Value::Int(i) => (i.to_string(), format!(": write \"{i}\" in quotes")),
        Value::Float(f) => (f.to_string(), format!(": write \"{f}\" in quotes")),
        Value::Str(text) => {
            let short: String = text.chars().take(40).collect();
            (format!("the string {short:?}"), String::new())
        }
        Value::List(_) => ("a list".to_owned(), String::new()),
        Value::Map(_) => ("an object".to_owned(), String::new()),
    };
    let hint = if what == "a string" { hint } else { String::new() };
    Some(format!("{path} must be {what}, not {found}{hint}"))
}

/// The closest known word, if it differs in at most a third of the letters.
fn closest_match<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let near = known.map(|each| (edit_distance(&word, &each.to_lowercase()), each)).min()?;
    (near.0 * 3 <= word.chars().count().max(3)).then_some(near.1)
}

/// The number of letters to insert, delete or replace (Levenshtein distance).
fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut corner = std::mem::replace(&mut row[0], i + 1);
        for (j, y) in b.iter().enumerate() {
            let above = row[j + 1];
            row[j + 1] = (corner + usize::from(x != *y)).min(above + 1).min(row[j] + 1);
            corner = above;
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(text: &str) -> Option<String> {
        let types =
            TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).expect("the table");
        check(&types, &knarr_value::yaml::parse_all(text.as_bytes()).expect("YAML")[0].value)
    }

    #[test]
    fn the_first_mistake_is_told_with_what_was_meant() {
        let pod = |spec: &str| verdict(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {spec}}}"));
        assert_eq!(pod("{containers: [{name: c, image: i, ports: [{containerPort: 80}]}]}"), None);
        let cases = [
            ("{containres: []}", "Pod a: there is no field spec.containres; did you mean \"containers\"?"),
            ("{containers: {name: c}}", "Pod a: spec.containers must be a list, not an object"),
            (
                "{containers: [{env: [{name: A, value: 1}]}]}",
                "Pod a: spec.containers[0].env[0].value must be a string, not 1: write \"1\" in quotes",
            ),
            ("{xyzzy: 1}", "Pod a: there is no field spec.xyzzy"),
            (
                "{containers: [{resources: {limits: {memory: 1 GB}}}]}",
                "Pod a: spec.containers[0].resources.limits[\"memory\"] must be a quantity such as 500m or 2Gi, not the string \
                 \"1 GB\"",
            ),
        ];
        for (spec, wanted) in cases {
            assert_eq!(pod(spec).as_deref(), Some(wanted));
        }
        assert_eq!(verdict("{apiVersion: example.com/v1, kind: Mine, spec: {x: 1}}"), None);
    }
}
