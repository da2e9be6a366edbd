//! Goal: a watch with `changedFields` omits a modification if and only if none of these fields changed. Method: live
//! watchers and resumed watchers, over an in-memory store.

use knarr_watch::Watcher;

use crate::common::{World, frames};

/// Formats each frame as `TYPE A B`, where A and B are the values of the keys a and b.
fn seen(watcher: &mut Watcher) -> Vec<String> {
    let frames = frames(watcher);
    let data = |at: usize, key| frames[at].str_at(&["object", "data", key]);
    (0..frames.len()).map(|at| format!("{} {}{}", frames[at].str_at(&["type"]), data(at, "a"), data(at, "b"))).collect()
}

#[test]
fn only_changes_of_the_named_fields_are_delivered() {
    let world = World::new();
    let from = world.ok("GET configmaps", "").str_at(&["metadata", "resourceVersion"]).to_owned();
    let watch = |query: &str| world.watch(&format!("GET configmaps?watch=1&resourceVersion={from}&{query}"));
    let expected: [(&str, &[&str]); 4] = [
        ("changedFields=data.a", &["ADDED 11", "MODIFIED 22", "MODIFIED 2", "DELETED 2"]),
        ("changedFields=data.c,data.b", &["ADDED 11", "MODIFIED 12", "DELETED 2"]),
        ("changedFields=data.c&labelSelector=x", &["ADDED 22", "DELETED 2"]),
        ("", &["ADDED 11", "MODIFIED 12", "MODIFIED 22", "MODIFIED 22", "MODIFIED 2", "DELETED 2"]),
    ];
    let live = expected.map(|(query, _)| watch(query));
    world.ok("POST configmaps", r#"{"metadata":{"name":"m"},"data":{"a":"1","b":"1"}}"#);
    world.ok("PATCH configmaps/m", r#"{"data":{"b":"2"}}"#);
    world.ok("PATCH configmaps/m", r#"{"data":{"a":"2"}}"#);
    world.ok("PATCH configmaps/m", r#"{"metadata":{"labels":{"x":"y"}}}"#);
    world.ok("PATCH configmaps/m", r#"{"data":{"a":null}}"#);
    world.ok("DELETE configmaps/m", "");
    for (mut live, (query, expected)) in live.into_iter().zip(expected) {
        assert_eq!(seen(&mut live), expected, "{query}");
        assert_eq!(seen(&mut watch(query)), expected, "resumed: {query}");
    }
}

#[test]
fn every_change_of_a_large_object_is_delivered() {
    let world = World::new();
    let mut watcher = world.watch("GET configmaps?watch=1&changedFields=data.a");
    world.ok("POST configmaps", &format!(r#"{{"metadata":{{"name":"m"}},"data":{{"c":"{}"}}}}"#, "x".repeat(40_000)));
    world.ok("PATCH configmaps/m", r#"{"data":{"b":"2"}}"#);
    assert_eq!(seen(&mut watcher), ["ADDED ", "MODIFIED 2"]);
}

#[test]
fn invalid_paths_are_rejected() {
    let world = World::new();
    for fields in ["data..a", "data[0]", "a,", "a,b,c,d,e,f,g,h,i", &format!("{}a", "a.".repeat(64))] {
        let said = world.fails(&format!("GET configmaps?watch=1&changedFields={fields}"), "");
        assert!(said.contains("changedFields: "), "{said}");
    }
}
