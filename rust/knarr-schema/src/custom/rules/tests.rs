//! Goal: each rule sees the right `self` and `oldSelf`. Method: table tests. Results recorded from Kubernetes itself
//! are in tests/api/exchanges/rules.txt.

use proptest::prelude::*;

use knarr_value::value;

use super::*;

fn schema() -> Value {
    let rule = |rule: &str, message: &str| value!({"rule": rule, "message": message});
    value!({"type": "object", "properties": {"spec": {
        "type": "object",
        "x-kubernetes-validations": [
            {"rule": "self.min <= self.max", "messageExpression": "'max must be at least ' + string(self.min)",
             "fieldPath": ".max", "reason": "FieldValueForbidden"},
        ],
        "properties": {
            "min": {"type": "integer"},
            "max": {"type": "integer"},
            "name": {"type": "string", "x-kubernetes-validations": [rule("self == oldSelf", "is immutable")]},
            "ports": {
                "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "properties": {
                    "name": {"type": "string"},
                    "port": {"type": "integer", "x-kubernetes-validations": [
                        rule("self >= oldSelf", "cannot shrink"), rule("self % 2 == 0", "must be even")]},
                }},
            },
            "labels": {"type": "object", "additionalProperties": {
                "type": "string", "x-kubernetes-validations": [rule("self != 'bad'", "is bad")]}},
        },
    }}})
}

fn check(spec: Value, old: Option<Value>) -> (Vec<String>, Vec<String>) {
    let rules = Rules::build(&schema()).expect("there are rules");
    let (value, old) = (value!({"spec": spec}), old.map(|old| value!({"spec": old})));
    let (errors, warnings) = rules.check(&value, old.as_ref());
    let shown = |errors: Vec<FieldError>| errors.iter().map(ToString::to_string).collect();
    (shown(errors), shown(warnings))
}

#[test]
fn broken_rules_are_reported_at_their_fields() {
    let port = |name: &str, port: i64| value!({"name": name, "port": port});
    let (sound, none) = (value!({"min": 1, "max": 2}), Vec::<&str>::new());
    let table = [
        (sound.clone(), None, none.clone()),
        (value!({"min": 3, "max": 2}), None, vec!["spec.max: Forbidden: max must be at least 3"]),
        (value!({"min": 1, "max": 2, "name": "a"}), Some(sound.clone()), none.clone()),
        (
            value!({"min": 1, "max": 2, "name": "a"}),
            Some(value!({"min": 1, "max": 2, "name": "b"})),
            vec!["spec.name: Invalid value: \"a\": is immutable"],
        ),
        // Old and new items are matched by key, not by position.
        (
            value!({"min": 1, "max": 2, "ports": [port("b", 2), port("a", 4)]}),
            Some(value!({"min": 1, "max": 2, "ports": [port("a", 4), port("b", 4)]})),
            vec!["spec.ports[0].port: Invalid value: 2: cannot shrink"],
        ),
        (
            value!({"min": 1, "max": 2, "labels": {"x": "bad", "y": "good"}}),
            None,
            vec!["spec.labels[x]: Invalid value: \"bad\": is bad"],
        ),
    ];
    for (spec, old, expected) in table {
        assert_eq!(check(spec.clone(), old).0, expected, "{spec:?}");
    }
}

#[test]
fn what_was_broken_before_is_only_a_warning() {
    let old = value!({"min": 1, "max": 2, "labels": {"x": "bad"}});
    let (errors, warnings) = check(value!({"min": 1, "max": 3, "labels": {"x": "bad"}}), Some(old.clone()));
    assert_eq!(errors, Vec::<String>::new());
    assert_eq!(warnings, ["spec.labels[x]: Invalid value: \"bad\": is bad"]);
    let (errors, _) = check(value!({"min": 1, "max": 3, "labels": {"y": "bad"}}), Some(old));
    assert_eq!(errors, ["spec.labels[y]: Invalid value: \"bad\": is bad"]);
}

#[test]
fn the_rules_of_an_object_share_a_budget() {
    let schema = value!({"type": "array", "items": {"type": "array", "items": {"type": "integer"},
        "x-kubernetes-validations": [{"rule": "self.all(a, self.all(b, a == b))"}]}});
    let schema = value!({"type": "object", "properties": {"rows": schema}});
    let check = |rows: usize, cells: usize| {
        let row = Value::List(vec![Value::Int(1); cells]);
        let value = value!({"rows": Value::List(vec![row; rows])});
        let errors = Rules::build(&schema).expect("there are rules").check(&value, None).0;
        errors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(check(2, 300), Vec::<String>::new());
    let [error] = &check(100, 300)[..] else { panic!("one error, then the end") };
    assert!(error.contains("running out of cost budget"), "{error}");
    let [error] = &check(2, 1000)[..] else { panic!("one error, then the end") };
    assert!(error.contains("call cost exceeds limit"), "{error}");
}

proptest! {
    /// An update that changes nothing is accepted, even if the object violates rules.
    #[test]
    fn an_unchanged_object_is_accepted(
        min in 0..4i64, max in 0..4i64, ports in proptest::collection::btree_map("[a-c]", 0..4i64, 0..3),
        label in proptest::option::of("good|bad"),
    ) {
        let ports = ports.into_iter().map(|(name, port)| value!({"name": name, "port": port})).collect();
        let mut spec = value!({"min": min, "max": max, "ports": Value::List(ports)});
        if let (Some(label), Value::Map(spec)) = (label, &mut spec) {
            spec.insert("labels", value!({"x": label}));
        }
        let (created, _) = check(spec.clone(), None);
        let (errors, warnings) = check(spec.clone(), Some(spec));
        prop_assert_eq!(errors, Vec::<String>::new());
        prop_assert_eq!(warnings, created);
    }
}
