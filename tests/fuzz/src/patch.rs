//! The three types of patches and server-side apply, on built-in kinds and on a custom one. A valid result can be stored
//! and read, and a manager can repeat its apply without a conflict.

use std::sync::LazyLock;

use knarr_schema::doc::CustomDoc;
use knarr_schema::ownership::{self, ApplyError, Manager, Schema};
use knarr_schema::{CompiledKind, CustomKind, Subresource, patch};
use knarr_value::{Value, json, value};

use crate::objects::{self, NOW, TYPES, VERDICTS, list};

const CUSTOM_DATA: &[u8] = include_bytes!("../../../rust/knarr-cel/testdata/data.json");

static CUSTOM: LazyLock<CustomKind> = LazyLock::new(|| {
    let schema = serde_json::from_slice::<serde_json::Value>(CUSTOM_DATA).unwrap()["schema"].take();
    CustomKind::build(&CustomDoc { schema, stored: true, served: true, webhook: None }, "v1", &TYPES, false, None)
        .unwrap()
});

/// The input is a list of steps in JSON, as in knarr-schema's transcripts: `op`, `manager`, `force`, `body`.
pub fn run(data: &[u8]) {
    let Ok(Value::List(steps)) = json::from_slice(data) else { return };
    let Some(first) = steps.first().and_then(|step| step.get("body")) else { return };
    let kind = objects::kind_of(first);
    let schema = match kind {
        Some(kind) => Schema::new(&TYPES, kind.type_id),
        None => Schema::custom(&TYPES, &CUSTOM, "Thing"),
    };
    let mut live: Option<Value> = None;
    for step in &steps {
        let manager = Manager::new(step.str_at(&["manager"]), "", first.str_at(&["apiVersion"]));
        let body = step.get("body").cloned().unwrap_or_default();
        let force = step.get("force") == Some(&Value::Bool(true));
        let applies = step.str_at(&["op"]) == "apply";
        let patched = match (step.str_at(&["op"]), live.clone(), kind) {
            ("apply", old, _) => apply(schema, &old.unwrap_or_default(), &body, &manager, force),
            ("json", Some(old), _) => patch::json_patch(old, &body).ok(),
            ("merge", Some(old), _) => patch::merge_patch_checked(old, body).ok(),
            ("strategic", Some(old), Some(kind)) => patch::strategic(&TYPES, kind.type_id, old, body).ok(),
            _ => Some(body),
        };
        let written = patched.and_then(|new| write(kind, schema, new, live.as_ref(), (!applies).then_some(&manager)));
        live = written.or(live);
    }
}

fn apply(schema: Schema<'_>, live: &Value, config: &Value, manager: &Manager, force: bool) -> Option<Value> {
    let applied = ownership::apply(schema, live, config, manager, force, NOW).ok()?;
    let again = ownership::apply(schema, &applied, config, manager, true, NOW);
    assert!(!matches!(again, Err(ApplyError::Conflicts { .. })), "{again:?}");
    Some(applied)
}

fn write(
    kind: Option<&CompiledKind>,
    schema: Schema<'_>,
    body: Value,
    old: Option<&Value>,
    manager: Option<&Manager>,
) -> Option<Value> {
    if let Some(kind) = kind {
        return objects::write(kind, body, old, manager);
    }
    let mut object = CUSTOM.decode(&TYPES, "Thing", body).ok()?.value;
    CUSTOM.apply_schema_defaults(&mut object);
    if let Some(manager) = manager {
        object = ownership::update(schema, old, object, manager, NOW);
    }
    CUSTOM.validate(&object, old, &Subresource::None).is_empty().then_some(object)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let step = |op: &str, manager: &str, body: &Value| value!({"op": op, "manager": manager, "body": body.clone()});
    let mut seeds: Vec<Value> = objects::recorded().map(|body| value!([step("create", "a", body)])).collect();
    let transcripts = json::from_slice(include_bytes!("../../../rust/knarr-schema/testdata/transcripts.json")).unwrap();
    for transcript in transcripts.as_list().unwrap() {
        let mut steps = list(transcript, "steps").to_vec();
        for step in &mut steps {
            step.remove_path(&["answer"]);
            step.set_path(&["force"], step.get("force") == Some(&Value::Bool(true)));
        }
        steps[0].set_path(&["body", "metadata", "namespace"], "default");
        seeds.extend(steps[1..].chunks(2).map(|later| Value::List([&steps[..1], later].concat())));
    }
    let custom = json::from_slice(CUSTOM_DATA).unwrap();
    let updates = list(&VERDICTS, "update").iter().filter_map(|case| Some((case.get("given")?, case.get("new")?)));
    let custom_updates = [(custom.get("old").unwrap(), custom.get("object").unwrap()); 4];
    let ops = ["apply", "strategic", "merge", "update"].into_iter().cycle();
    for ((old, new), op) in custom_updates.into_iter().chain(updates).zip(ops) {
        seeds.push(value!([step("apply", "a", old), step(op, "b", new)]));
    }
    seeds.iter().map(json::to_vec).collect()
}
