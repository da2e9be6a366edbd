//! The built-in kinds, recorded objects of each, and what must hold for every object that a kind decodes.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use knarr_base::WallTime;
use knarr_schema::ownership::{self, Manager, Schema};
use knarr_schema::{CompiledKind, Subresource};
use knarr_value::{TypeTable, Value, json, protobuf, stored};

pub const NOW: WallTime = WallTime(1_800_000_000_000_000);

pub static TYPES: LazyLock<Arc<TypeTable>> = LazyLock::new(|| {
    Arc::new(TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap())
});

/// By `apps/v1/Deployment`.
static KINDS: LazyLock<BTreeMap<String, CompiledKind>> = LazyLock::new(|| {
    let library = knarr_kinds::library();
    let documents = json::from_slice(include_bytes!("../../../rust/knarr-kinds/testdata/kinds.json")).unwrap();
    let compile = |document| CompiledKind::compile(&json::to_vec(document), &TYPES, &library).unwrap();
    documents.as_map().unwrap().iter().map(|(name, document)| (name.to_string(), compile(document))).collect()
});

/// Requests to a real kube-apiserver, with its responses.
pub static VERDICTS: LazyLock<Value> =
    LazyLock::new(|| json::from_slice(include_bytes!("../../../rust/knarr-kinds/testdata/verdicts.json")).unwrap());

pub fn kind(api_version: &str, name: &str) -> Option<&'static CompiledKind> {
    KINDS.get(&format!("{api_version}/{name}"))
}

pub fn kind_of(object: &Value) -> Option<&'static CompiledKind> {
    kind(object.str_at(&["apiVersion"]), object.str_at(&["kind"]))
}

pub fn list<'a>(value: &'a Value, name: &str) -> &'a [Value] {
    value.get(name).and_then(Value::as_list).unwrap_or_default()
}

/// The recorded bodies of creates, valid and invalid ones.
pub fn recorded() -> impl Iterator<Item = &'static Value> {
    list(&VERDICTS, "create").iter().filter_map(|case| case.get("given"))
}

/// Equality, but 1.0 equals 1, because it is written as 1.
pub fn equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::List(a), Value::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal(a, b)),
        (Value::Map(a), Value::Map(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| equal(a, b)))
        }
        (Value::Float(float), other) | (other, Value::Float(float)) => other.as_f64() == Some(*float),
        _ => a == b,
    }
}

/// Runs the steps of a create, or of an update of `old`. Returns the object if it is valid. manager: None if the body
/// has its owners already.
pub fn write(kind: &CompiledKind, mut body: Value, old: Option<&Value>, manager: Option<&Manager>) -> Option<Value> {
    body.remove_path(&["apiVersion"]);
    body.remove_path(&["kind"]);
    let mut object = kind.decode(body).ok()?.value;
    kind.apply_defaults(&mut object);
    if let Some(manager) = manager {
        object = ownership::update(Schema::new(&TYPES, kind.type_id), old, object, manager, NOW);
    }
    object.set_path(&["metadata", "uid"], "00000000-0000-4000-8000-000000000000");
    object.set_path(&["metadata", "resourceVersion"], "7");
    let errors = match old {
        Some(old) => {
            kind.prepare_update(&mut object, old, Subresource::None);
            kind.validate_update(&object, old, Subresource::None)
        }
        None => {
            kind.prepare_create(&mut object);
            kind.validate_create(&object)
        }
    };
    if !errors.is_empty() {
        return None;
    }
    kind.warnings(&object, old);
    assert_readable(kind, &object);
    Some(object)
}

/// An object that can be stored but not read would make every list of its kind fail.
fn assert_readable(kind: &CompiledKind, object: &Value) {
    let record = stored::from_value("v1", object, &kind.selectable_values(object));
    let read = stored::to_value(&record, 7).unwrap();
    assert!(equal(&read, object), "stored as {read}, but was {object}");
    json::parse(format!(r#"{{"items":[{object}]}}"#).as_bytes()).unwrap();
    kind.columns.cells(&read, NOW);
    if kind.protobuf {
        let message = protobuf::encode(&TYPES, kind.type_id, &read).unwrap();
        protobuf::decode(&TYPES, kind.type_id, &message).unwrap();
    }
    kind.decode(read).unwrap();
}
