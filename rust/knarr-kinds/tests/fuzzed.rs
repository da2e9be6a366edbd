//! Goal: a kind stores nothing that cannot be read again, and an error stays small whatever the request is. Method:
//! compiled kinds get the sort of input that tests/fuzz searches for.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::{Arc, LazyLock};

use knarr_base::WallTime;
use knarr_schema::decode::OBJECT_DEPTH_MAX;
use knarr_schema::ownership::{self, ApplyError, Manager, Schema};
use knarr_schema::{CompiledKind, patch};
use knarr_value::{Map, TypeTable, Value, json, protobuf, value};

static TYPES: LazyLock<Arc<TypeTable>> = LazyLock::new(|| {
    Arc::new(TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap())
});

fn kind(name: &str) -> CompiledKind {
    let documents = json::from_slice(include_bytes!("../testdata/kinds.json")).unwrap();
    CompiledKind::compile(&json::to_vec(documents.get(name).unwrap()), &TYPES, &knarr_kinds::library()).unwrap()
}

fn apply(pod: &CompiledKind, live: &Value, manager: &str, container: Value) -> Result<Value, ApplyError> {
    let config = value!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container]}});
    ownership::apply(
        Schema::new(&TYPES, pod.type_id),
        live,
        &config,
        &Manager::new(manager, "", "v1"),
        false,
        WallTime(0),
    )
}

#[test]
fn an_object_leaves_room_for_the_list_around_it() {
    let kind = kind("apps/v1/ControllerRevision");
    let nested = |levels| value!({"data": (1..levels).fold(value!(1), |inner, _| value!({"a": inner}))});
    let deepest = kind.decode(nested(OBJECT_DEPTH_MAX)).unwrap().value;
    assert!(json::parse(&json::to_vec(&value!({"items": [deepest]}))).is_ok());
    let error = kind.decode(nested(OBJECT_DEPTH_MAX + 1)).err().unwrap();
    assert_eq!(error.to_string(), "the object exceeds the maximum depth of 500 levels");
}

#[test]
fn a_time_is_accepted_only_if_its_year_in_utc_has_four_digits() {
    let kind = kind("v1/Event");
    for time in ["9999-12-31T23:59:59-01:00", "0000-01-01T00:00:00+01:00"] {
        let error = kind.decode(value!({"lastTimestamp": time})).unwrap_err();
        assert_eq!(error.to_string(), format!("parsing time \"{time}\": year outside of range [0,9999] in UTC"));
    }
    for time in ["9999-12-31T23:59:59Z", "0000-01-01T00:00:00Z"] {
        let event = kind.decode(value!({"lastTimestamp": time})).unwrap().value;
        let message = protobuf::encode(&TYPES, kind.type_id, &event).unwrap();
        assert_eq!(protobuf::decode(&TYPES, kind.type_id, &message).unwrap().str_at(&["lastTimestamp"]), time);
    }
}

#[test]
fn errors_of_an_apply_below_a_long_key_are_listed_up_to_a_limit() {
    let (pod, name) = (kind("v1/Pod"), "n".repeat(100_000));
    let wrong_types = value!({"name": name.as_str(), "args": vec![value!(1); 1000]});
    let message = apply(&pod, &Value::Null, "a", wrong_types).unwrap_err().to_string();
    assert_eq!(message.matches("expected string").count(), 3);

    let container = |text: &str| {
        let env: Value = (0..1000).map(|n| value!({"name": format!("v{n}"), "value": text})).collect();
        value!({"name": name.as_str(), "env": env})
    };
    let live = apply(&pod, &Value::Null, "a", container("a")).unwrap();
    let Err(ApplyError::Conflicts { message, causes }) = apply(&pod, &live, "b", container("b")) else { panic!() };
    assert!(message.starts_with("Apply failed with 1000 conflicts: conflicts with \"a\":\n"));
    assert_eq!(causes.len(), 3);
}

#[test]
fn a_strategic_patch_deletes_many_keys_by_directive() {
    let data = |value: Value| value!({"data": (0..50_000).map(|n| (n.to_string(), value.clone())).collect::<Map>()});
    let patched =
        patch::strategic(&TYPES, kind("v1/ConfigMap").type_id, data(value!("")), data(value!({"$patch": "delete"})));
    assert_eq!(patched, Ok(value!({"data": {}})));
}
