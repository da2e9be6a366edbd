//! The JSON reader agrees with serde_json, and reads what the writer wrote. The views' scanner gets the same bytes.

use std::sync::LazyLock;

use knarr_value::{Value, json, value};
use knarr_view::Projection;
use serde_json::Value as Reference;

use crate::objects::{self, equal};

static PROJECTION: LazyLock<Projection> = LazyLock::new(|| {
    let paths = [
        "spec.template",
        "metadata.annotations['a.b/c']",
        "spec.containers[name=c].image",
        "status[phase=Failed].conditions",
        "status.containerStatuses[max].restartCount",
    ];
    Projection::new(&paths).unwrap()
});

pub fn run(data: &[u8]) {
    let _ = (PROJECTION.parse_list(data), PROJECTION.parse_watch(data));
    let _ = (knarr_view::Selector::from_map(data), knarr_view::Selector::from_label_selector(data));
    let ours = json::from_slice(data);
    match (&ours, serde_json::from_slice::<Reference>(data)) {
        (Ok(ours), Ok(reference)) => assert!(agrees(ours, &reference), "{ours} is not {reference}"),
        (Ok(_), Err(error)) => {
            // Like Go, knarr replaces invalid Unicode. serde_json's limits for nesting and numbers are lower.
            let differences = ["unicode", "surrogate", "end of hex escape", "recursion limit", "out of range"];
            assert!(differences.iter().any(|words| error.to_string().contains(words)), "{error}");
        }
        (Err(error), Ok(_)) => assert!(error.to_string().contains("into Go value of type float64"), "{error}"),
        (Err(_), Err(_)) => {}
    }
    let Ok(value) = ours else { return };
    let (compact, mut pretty) = (json::to_vec(&value), Vec::new());
    json::write_pretty(&value, 1, &mut pretty);
    for text in [&compact, &pretty] {
        let read = json::parse(text).unwrap();
        assert!(equal(&read.value, &value) && read.duplicates.is_empty(), "{value} became {}", read.value);
    }
    let object = br#"{"items":[{"metadata":{"name":"a","uid":"b","resourceVersion":"1"},"spec":"#;
    let (_, batch) = PROJECTION.parse_list(&[object, &compact[..], b"}]}"].concat()).unwrap();
    assert_eq!(batch.changes.len(), 1);
}

fn agrees(ours: &Value, reference: &Reference) -> bool {
    match (ours, reference) {
        (Value::Null, Reference::Null) => true,
        (Value::Bool(a), Reference::Bool(b)) => a == b,
        (Value::Str(a), Reference::String(b)) => a == b,
        (Value::Int(a), Reference::Number(b)) => b.as_i64() == Some(*a) || (*a == 0 && b.as_f64() == Some(0.0)),
        // serde_json does not round exactly.
        (Value::Float(a), Reference::Number(b)) => (a - b.as_f64().unwrap()).abs() <= a.abs() * 1e-12 + 1e-300,
        (Value::List(a), Reference::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| agrees(a, b)),
        (Value::Map(a), Reference::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && agrees(a.1, b.1))
        }
        _ => false,
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let stored = objects::list(&objects::VERDICTS, "status").iter().filter_map(|case| case.get("given"));
    let responses = stored.flat_map(|object| {
        let list = value!({"metadata": {"resourceVersion": "1"}, "items": [object.clone()]});
        [list, value!({"type": "ADDED", "object": object.clone()})]
    });
    let mut seeds = crate::string_literals(include_str!("../../../rust/knarr-value/src/json/tests.rs"));
    seeds.extend(objects::recorded().step_by(10).cloned().chain(responses).map(|value| json::to_vec(&value)));
    seeds
}
