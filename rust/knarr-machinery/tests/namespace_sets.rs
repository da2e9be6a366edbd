//! Goal: a list or watch with `namespaces` has exactly the objects of those namespaces. Method: lists, live
//! watchers, resumed watchers, and watchers that begin with the existing objects.

use knarr_value::Value;

use crate::common::{World, frames};

fn namespaces_of<'a>(objects: impl Iterator<Item = &'a Value>) -> Vec<&'a str> {
    objects.map(|object| object.str_at(&["metadata", "namespace"])).collect()
}

#[test]
fn only_the_objects_of_the_named_namespaces_are_delivered() {
    let world = World::new();
    let from = world.ok("GET configmaps", "").str_at(&["metadata", "resourceVersion"]).to_owned();
    let watch = |query: &str| world.watch(&format!("GET *:configmaps?watch=1&{query}"));
    let expected: [(&str, &[&str]); 3] = [("c,a", &["a", "c"]), ("b,missing", &["b"]), ("", &["a", "b", "c"])];
    let live = expected.map(|(names, _)| watch(&format!("namespaces={names}")));
    for name in ["a", "b", "c"] {
        world.ok("POST namespaces", &format!(r#"{{"metadata":{{"name":"{name}"}}}}"#));
        world.ok(&format!("POST {name}:configmaps"), r#"{"metadata":{"name":"m"}}"#);
    }
    for (live, (names, expected)) in live.into_iter().zip(expected) {
        let query = format!("namespaces={names}");
        for mut watcher in [live, watch(&format!("{query}&resourceVersion={from}")), watch(&query)] {
            let events = frames(&mut watcher);
            assert_eq!(namespaces_of(events.iter().filter_map(|event| event.get("object"))), expected, "{names}");
        }
        // List several times, because a repeated list could be served from the cache of whole lists.
        for _ in 0..3 {
            let list = world.ok(&format!("GET *:configmaps?{query}"), "");
            assert_eq!(namespaces_of(list.list_at(&["items"]).iter()), expected, "{names}");
        }
    }
    world.ok("DELETE a:configmaps?namespaces=b", "");
    world.ok("GET a:configmaps/m", "");
}

#[test]
fn wrong_names_and_kinds_without_a_namespace_are_rejected() {
    let world = World::new();
    for line in ["GET *:configmaps?namespaces=a,,b", "GET *:configmaps?watch=1&namespaces=A", "GET nodes?namespaces=a"]
    {
        let said = world.fails(line, "");
        assert!(said.starts_with("400 BadRequest: namespaces"), "{said}");
    }
}
