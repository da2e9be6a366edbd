//! Goal: a kind may have several served versions, and its storage version may change. Field ownership is tracked in the
//! version that each manager used. Method: a note with one text in v1 and two parts in v2, over an in-memory store.

use std::sync::Arc;

use knarr_schema::library::Conversion;
use knarr_schema::{Library, Natives};
use knarr_store::{KeySpace, Store};
use knarr_value::{Value, json, stored, value};

use crate::common::World;

fn split(note: &mut Value) {
    if let Some(Value::Str(text)) = note.remove_path(&["data", "text"]) {
        let (greeting, name) = text.split_once(' ').unwrap_or((text.as_str(), ""));
        note.set_path(&["data"], value!({ "greeting": greeting, "name": name }));
    }
}

fn join(note: &mut Value) {
    if note.path(&["data", "greeting"]).is_some() {
        let text = format!("{} {}", note.str_at(&["data", "greeting"]), note.str_at(&["data", "name"]));
        note.set_path(&["data"], value!({ "text": text }));
    }
}

const CONVERSIONS: &[(&str, Conversion)] = &[
    ("v1", Conversion { to_stored: split, from_stored: join }),
    ("v2", Conversion { to_stored: join, from_stored: split }),
];

/// Serves both versions of the note. `stored` is the storage version.
fn serve(world: &World, stored: &str) {
    let library = Library::from_natives(&[&Natives { conversions: CONVERSIONS, ..Natives::NONE }]);
    world.add_together(&[declared("v1", stored), declared("v2", stored)], &library);
}

fn declared(version: &str, stored: &str) -> Value {
    let mut document = value!({
        "group": "example.com",
        "version": version,
        "kind": "ConfigMap",
        "plural": "notes",
        "singular": "note",
        "namespaced": true,
        "verbs": ["create", "get", "list", "patch", "update", "watch"],
        "unconditionalUpdate": true,
        "type": "io.k8s.api.core.v1.ConfigMap"
    });
    if version != stored {
        let storage = value!({
            "group": "example.com", "version": stored, "plural": "notes", "kind": "ConfigMap", "conversion": version
        });
        document.set_path(&["storage"], storage);
    }
    document
}

/// Sends a request for one version of the note, and returns the response's code and body.
fn ask(world: &World, version: &str, line: &str, body: &Value) -> (u16, Value) {
    let content_type = if line.starts_with("PATCH") { "application/apply-patch+yaml" } else { "application/json" };
    let mut request = world.request(line, &body.to_string(), content_type);
    let registry = world.machinery.registry();
    request.kind = Arc::clone(registry.find("example.com", version, "notes").expect("served"));
    let answer = world.send(request);
    (answer.code(), json::from_slice(&answer.body()).expect("JSON"))
}

fn note(version: &str, data: Value) -> Value {
    value!({ "apiVersion": (format!("example.com/{version}")), "kind": "ConfigMap", "metadata": { "name": "a" }, "data": data })
}

fn written_in(world: &World) -> String {
    let record =
        world.store.get(KeySpace::Cluster, b"example.com/notes/default/a", None).expect("read").expect("there");
    stored::decode(&record.value).expect("a record").version().to_owned()
}

#[test]
fn another_version_becomes_the_stored_one() {
    let world = World::new();
    serve(&world, "v1");
    let old = note("v1", value!({ "text": "hello you" }));
    assert_eq!(ask(&world, "v1", "POST notes.example.com", &old).0, 201);
    assert_eq!(written_in(&world), "v1");

    serve(&world, "v2");
    let (_, new) = ask(&world, "v2", "GET notes.example.com/a", &Value::Null);
    assert_eq!(new.get("data"), Some(&value!({ "greeting": "hello", "name": "you" })));
    let (_, old) = ask(&world, "v1", "GET notes.example.com/a", &Value::Null);
    assert_eq!(old.get("data"), Some(&value!({ "text": "hello you" })));
    let (_, list) = ask(&world, "v2", "GET notes.example.com", &Value::Null);
    assert_eq!(list.get("items").and_then(Value::as_list).expect("items")[0].str_at(&["data", "greeting"]), "hello");

    // The next write stores the object in the new version, even if it changes nothing. So no-op writes can migrate all
    // objects.
    assert_eq!(written_in(&world), "v1");
    assert_eq!(ask(&world, "v2", "PUT notes.example.com/a", &new).0, 200);
    assert_eq!(written_in(&world), "v2");
    let (_, again) = ask(&world, "v1", "GET notes.example.com/a", &Value::Null);
    assert_eq!(again.get("data"), old.get("data"));
}

fn owners(object: &Value) -> Vec<String> {
    let entries = object.path(&["metadata", "managedFields"]).and_then(Value::as_list).unwrap_or_default();
    let shown = |entry: &Value| {
        let fields = entry.path(&["fieldsV1", "f:data"]).and_then(Value::as_map);
        let fields: Vec<&str> = fields.into_iter().flat_map(|fields| fields.keys()).map(|key| key.as_str()).collect();
        format!("{} {} {}", entry.str_at(&["manager"]), entry.str_at(&["apiVersion"]), fields.join(" "))
    };
    entries.iter().map(shown).collect()
}

#[test]
fn owners_are_told_by_the_version_they_spoke_of() {
    let world = World::new();
    serve(&world, "v2");
    let apply = |who: &str| format!("PATCH notes.example.com/a?fieldManager={who}");
    let (code, made) = ask(&world, "v1", &apply("one"), &note("v1", value!({ "text": "hello you" })));
    assert_eq!((code, owners(&made)), (201, vec!["one example.com/v1 f:text".to_owned()]));

    let other = note("v2", value!({ "name": "me" }));
    let (code, refused) = ask(&world, "v2", &apply("two"), &other);
    assert_eq!(code, 409, "{refused}");
    assert!(refused.str_at(&["message"]).contains("conflict with \"one\": .data.text"), "{refused}");
    let (code, same) = ask(&world, "v2", &apply("two"), &note("v2", value!({ "name": "you" })));
    assert_eq!(code, 200, "what is as it was conflicts with nobody: {same}");
    let (code, forced) = ask(&world, "v2", &format!("{}&force=true", apply("two")), &other);
    assert_eq!((code, forced.get("data")), (200, Some(&value!({ "greeting": "hello", "name": "me" }))));
    assert_eq!(owners(&forced), ["two example.com/v2 f:name"], "the text is no longer what the first has applied");
}

#[test]
fn what_was_applied_in_one_version_is_given_up_in_another() {
    let world = World::new();
    serve(&world, "v2");
    let apply = "PATCH notes.example.com/a?fieldManager=one";
    assert_eq!(ask(&world, "v1", apply, &note("v1", value!({ "text": "hello you" }))).0, 201);
    let (code, left) = ask(&world, "v2", apply, &note("v2", value!({ "greeting": "hello", "name": "you" })));
    assert_eq!((code, left.get("data")), (200, Some(&value!({ "greeting": "hello", "name": "you" }))));
    assert_eq!(owners(&left), ["one example.com/v2 f:greeting f:name"]);
    let (code, left) = ask(&world, "v2", apply, &note("v2", value!({ "greeting": "hello" })));
    assert_eq!((code, left.get("data")), (200, Some(&value!({ "greeting": "hello" }))));
}
