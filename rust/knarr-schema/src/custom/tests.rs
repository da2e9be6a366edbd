//! Goal: objects are pruned, defaulted and converted as in Kubernetes. Method: small table tests, and property tests on
//! generated objects.

use proptest::prelude::*;

use knarr_value::{Value, value};

use super::*;

const TYPES: &[u8] = include_bytes!("../../../../python/knarr/api/_tables/types.json.zz");

fn types() -> TypeTable {
    TypeTable::load(TYPES).expect("a sound table")
}

fn custom(schema: serde_json::Value, version: &str, stored: bool) -> CustomKind {
    CustomKind::build(&CustomDoc { schema, stored, served: true, webhook: None }, version, &types(), true, None)
        .expect("compiles")
}

fn schema() -> serde_json::Value {
    serde_json::json!({"type": "object", "properties": {
        "spec": {"type": "object", "properties": {
            "size": {"type": "integer", "default": 3},
            "name": {"type": "string", "nullable": true},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
                "known": {"type": "object", "properties": {"a": {"type": "string"}}}}},
            "tags": {"type": "object", "additionalProperties": {"type": "string"}},
            "items": {"type": "array", "items": {"type": "object", "properties": {"n": {"type": "integer", "default": 1}}}},
            "pod": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
        }},
        "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    }})
}

#[test]
fn unknown_fields_are_removed_and_named() {
    let given = value!({
        "apiVersion": "a/v1", "kind": "A", "metadata": {"name": "x", "colour": 1}, "more": 1,
        "spec": {"x": 1, "free": {"any": {"b": 1}, "known": {"a": "1", "b": 2}}, "items": [{"y": 1, "n": 2}],
                 "tags": {"k": "v"}, "name": null, "size": null,
                 "pod": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "strange": 1}, "spec": {"z": 1}}}
    });
    let decoded = custom(schema(), "v1", true).decode(&types(), "A", given).expect("decodes");
    assert_eq!(
        decoded.unknown,
        ["metadata.colour", "more", "spec.free.known.b", "spec.items[0].y", "spec.x", "spec.pod.metadata.strange"]
            .map(|path| format!("unknown field \"{path}\""))
    );
    let mut value = decoded.value;
    custom(schema(), "v1", true).apply_schema_defaults(&mut value);
    let expected = value!({
        "size": 3, "name": null, "free": {"any": {"b": 1}, "known": {"a": "1"}}, "items": [{"n": 2}], "tags": {"k": "v"},
        "pod": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"z": 1}}
    });
    assert_eq!(value.get("spec"), Some(&expected));
}

#[test]
fn records_follow_their_schema() {
    let mut changed = schema();
    changed["properties"]["spec"]["properties"]["added"] = serde_json::json!({"type": "string", "default": "x"});
    let (old, new) = (custom(schema(), "v1", true), custom(changed, "v1", true));
    let fields = || value!({"metadata": {"name": "a"}, "spec": {"size": 1}}).as_map().expect("a map").clone();
    assert!(old.can_serve_unchanged(old.schema_tag()) && !new.can_serve_unchanged(old.schema_tag()));
    let read = Value::Map(new.convert_record(old.schema_tag(), fields()));
    assert_eq!(read.get("spec"), Some(&value!({"added": "x", "size": 1})));
    assert_eq!(new.convert_record(new.schema_tag(), fields()), fields());
}

#[test]
fn versions_are_linked() {
    let mut narrow = schema();
    narrow["properties"]["spec"]["properties"].as_object_mut().expect("an object").remove("size");
    let (mut one, mut two) = (custom(schema(), "v1", false), custom(narrow, "v2", true));
    assert_eq!(CustomKind::link_versions(&mut [&mut one, &mut two]).expect("one is stored"), [true, true]);
    let object = value!({"metadata": {}, "spec": {"size": 1, "tags": {"a": "b"}}});
    assert_eq!(one.to_stored(&object).get("spec"), Some(&value!({"tags": {"a": "b"}})));
    let stored = one.to_stored(&object).into_owned();
    assert!(!one.can_serve_unchanged(one.schema_tag()) && two.can_serve_unchanged(one.schema_tag()));
    let read = Value::Map(one.convert_record(one.schema_tag(), stored.as_map().expect("a map").clone()));
    assert_eq!(read.get("spec"), Some(&value!({"tags": {"a": "b"}})), "defaults are those of the stored version");
    assert!(CustomKind::link_versions(&mut [&mut custom(schema(), "v1", false)]).is_err());
}

#[test]
fn a_webhook_converts_between_versions() {
    let schema = |field: &str| {
        let fields = serde_json::json!({field: {"type": "string"}, "size": {"type": "integer", "default": 1}});
        serde_json::json!({"type": "object", "properties": fields})
    };
    let version = |name: &str, field: &str, stored: bool| {
        let webhook = Some(serde_json::json!({"conversionReviewVersions": ["v1"]}));
        let doc = CustomDoc { schema: schema(field), stored, served: true, webhook };
        CustomKind::build(&doc, name, &types(), false, None).expect("compiles")
    };
    let (mut one, mut two) = (version("v1", "address", true), version("v2", "host", false));
    CustomKind::link_versions(&mut [&mut one, &mut two]).expect("one is stored");
    let form = one.schema_tag().clone();
    assert_eq!((one.conversion_source(&form), two.conversion_source(&form)), (None, Some("v1")));
    assert_eq!(
        (one.conversion_source(""), two.conversion_source("")),
        (None, Some("v1")),
        "an older record has no version"
    );
    assert_eq!(one.conversion_source("v1@0"), None, "only its schema has changed");
    let written =
        two.read_in_written_version(&form, value!({"address": "a", "gone": 1}).as_map().expect("a map").clone());
    assert_eq!(
        Value::Map(written),
        value!({"address": "a", "size": 1}),
        "the webhook sees the defaults of the stored version"
    );
    let answer = value!({"host": "a", "address": "a"});
    assert_eq!(two.prune_converted("v2", answer.clone()), value!({"host": "a"}));
    assert_eq!(two.prepare_converted_for_storage(answer), value!({"address": "a", "size": 1}));
    assert!(two.can_serve_unchanged(two.own_schema_tag()) && !one.can_serve_unchanged(two.own_schema_tag()));
}

fn anything() -> impl Strategy<Value = Value> {
    let name =
        prop::sample::select(vec!["spec", "status", "size", "name", "free", "known", "a", "tags", "items", "n", "x"]);
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (0..9i64).prop_map(Value::from),
        Just(Value::from("s"))
    ];
    leaf.prop_recursive(5, 40, 5, move |inner| {
        let entry = (name.clone(), inner.clone());
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(Value::List),
            prop::collection::vec(entry, 0..5).prop_map(|entries| {
                Value::Map(entries.into_iter().map(|(name, value)| (Str::from(name), value)).collect())
            }),
        ]
    })
}

proptest! {
    /// A second pass changes nothing and finds no unknown fields. No input causes a panic.
    #[test]
    fn pruning_is_idempotent(spec in anything(), status in anything()) {
        let kind = custom(schema(), "v1", true);
        let types = types();
        let object = value!({"apiVersion": "a/v1", "kind": "A", "metadata": {"name": "x"}, "spec": (spec), "status": (status)});
        let once = kind.decode(&types, "A", object).expect("metadata is sound");
        let mut value = once.value;
        kind.apply_schema_defaults(&mut value);
        let twice = kind.decode(&types, "A", value.clone()).expect("still sound");
        prop_assert!(twice.unknown.is_empty(), "{:?}", twice.unknown);
        let mut again = twice.value;
        kind.apply_schema_defaults(&mut again);
        prop_assert_eq!(&again, &value);
        let errors = kind.validate(&value, None, &Subresource::None);
        prop_assert!(kind.validate(&value, Some(&value), &Subresource::None).is_empty(), "unchanged, so forgiven: {errors:?}");
    }
}
