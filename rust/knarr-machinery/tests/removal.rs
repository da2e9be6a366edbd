//! Goal: kinds can be added, changed and removed while the server runs. Watches of a removed kind end, other watches
//! are unaffected, and stored objects can be selected by fields that were declared later. Method: requests to an
//! in-memory store.

use std::task::{Context, Poll, Waker};

use knarr_value::{Value, json, value};
use knarr_watch::Watcher;

use crate::common::{World, frames};

fn config_map(version: &str) -> Value {
    let all = json::from_slice(include_bytes!("../testdata/kinds.json")).expect("kinds");
    let mut kind = all.as_list().and_then(|all| all.iter().find(|kind| kind.str_at(&["kind"]) == "ConfigMap")).cloned();
    let kind = kind.as_mut().expect("declared");
    for (field, text) in [("group", "example.com"), ("version", version), ("plural", "notes"), ("kind", "Note")] {
        kind.set_path(&[field], text);
    }
    kind.clone()
}

fn over(watcher: &mut Watcher) -> bool {
    matches!(watcher.poll_next(&mut Context::from_waker(Waker::noop())), Poll::Ready(None))
}

#[test]
fn a_kind_goes_and_comes_back() {
    let world = World::new();
    world.add(&config_map("v1"));
    world.ok("POST notes.example.com", r#"{"metadata":{"name":"a"}}"#);
    let mut notes = world.watch("GET notes.example.com?watch=1");
    let mut others = world.watch("GET configmaps?watch=1");
    let late = world.request("GET notes.example.com?watch=1", "", "");
    assert_eq!(frames(&mut notes).len(), 1);

    assert!(world.machinery.remove_kind("example.com", "v1", "notes"));
    assert!(!world.machinery.remove_kind("example.com", "v1", "notes"), "it is gone already");
    assert!(world.machinery.registry().find("example.com", "v1", "notes").is_none());
    assert!(over(&mut notes));
    // This request was built while the kind still existed. The kind is gone, so the watch ends at once.
    let knarr_machinery::Response::Watch { mut watcher, .. } = world.send(late) else { panic!("a watch") };
    assert!(over(&mut watcher));
    world.ok("POST configmaps", r#"{"metadata":{"name":"b"}}"#);
    assert_eq!(frames(&mut others).len(), 1, "other kinds are watched on");

    world.add(&config_map("v1"));
    assert_eq!(world.ok("GET notes.example.com/a", "").str_at(&["metadata", "name"]), "a");
    let mut notes = world.watch("GET notes.example.com?watch=1");
    world.ok("DELETE notes.example.com/a", "");
    let seen: Vec<String> = frames(&mut notes).iter().map(|frame| frame.str_at(&["type"]).to_owned()).collect();
    assert_eq!(seen, ["ADDED", "DELETED"]);
}

#[test]
fn one_version_goes_and_the_other_stays() {
    let world = World::new();
    let mut second = config_map("v2");
    second
        .set_path(&["storage"], value!({ "group": "example.com", "version": "v1", "plural": "notes", "kind": "Note" }));
    world.add(&config_map("v1"));
    world.add(&second);
    assert!(world.machinery.remove_kind("example.com", "v2", "notes"));
    let mut notes = world.watch("GET notes.example.com?watch=1");
    world.ok("POST notes.example.com", r#"{"metadata":{"name":"a"}}"#);
    assert_eq!(frames(&mut notes).len(), 1);
}

#[test]
fn a_field_that_is_selectable_later_finds_what_is_stored() {
    let world = World::new();
    world.add(&config_map("v1"));
    for (name, color) in [("a", "red"), ("b", "blue")] {
        world.ok(
            "POST notes.example.com",
            &format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"color":"{color}"}}}}"#),
        );
    }
    let mut before = world.watch("GET notes.example.com?watch=1");
    let mut changed = config_map("v1");
    changed.set_path(&["selectable"], value!([{ "field": "data.color" }]));
    world.add(&changed);
    frames(&mut before);
    assert!(over(&mut before), "its clients come back to the new declaration");
    let found = world.ok("GET notes.example.com?fieldSelector=data.color%3Dred", "");
    let items = found.get("items").and_then(Value::as_list).expect("items");
    assert_eq!(items.iter().map(|item| item.str_at(&["metadata", "name"])).collect::<Vec<_>>(), ["a"]);
    let mut red = world.watch("GET notes.example.com?watch=1&fieldSelector=data.color%3Dred");
    world.ok("PATCH notes.example.com/a", r#"{"data":{"color":"blue"}}"#);
    world.ok("PATCH notes.example.com/b", r#"{"data":{"color":"red"}}"#);
    let seen: Vec<String> = frames(&mut red)
        .iter()
        .map(|frame| format!("{} {}", frame.str_at(&["type"]), frame.str_at(&["object", "metadata", "name"])))
        .collect();
    assert_eq!(seen, ["ADDED a", "DELETED a", "ADDED b"]);
}
