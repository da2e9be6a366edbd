//! Goal: concurrent writers never exceed a limit that they share, and none of them fails because of the concurrency.
//! Method: a plugin limits the total size of all ConfigMaps to the size of the Secret `bound`. There are two masters,
//! and one has not yet seen the writes of the other.

use knarr_schema::admission::{AdmissionRequest, CounterContribution, ObjectQuery, Pass, Plugin, Reads, find_object};
use knarr_schema::{Library, Natives};
use knarr_value::{Value, value};

use crate::common::World;

struct Sizes;

fn size(object: &Value) -> i64 {
    object.str_at(&["metadata", "annotations", "size"]).parse().unwrap_or(0)
}

impl Plugin for Sizes {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, _: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Count {
            reads.push(ObjectQuery::new("", "secrets", request.namespace, "bound"));
        }
    }

    fn counts(&self, _: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Vec<CounterContribution> {
        let Some(bound) = find_object(reads, "secrets", "bound") else { return Vec::new() };
        vec![CounterContribution { counter: "sizes".to_owned(), amount: size(object), max: size(bound) }]
    }
}

const NATIVES: Natives = Natives { plugins: &[("Sizes", |_| Ok(Box::new(Sizes)))], ..Natives::NONE };

fn add_kinds(world: &World) {
    let library = Library::from_natives(&[&NATIVES]);
    for (kind, singular, plugins) in
        [("ConfigMap", "configmap", value!([{ "plugin": "Sizes" }])), ("Secret", "secret", value!([]))]
    {
        let document = value!({
            "version": "v1",
            "kind": kind,
            "plural": (format!("{singular}s")),
            "singular": singular,
            "namespaced": true,
            "verbs": ["create", "delete", "get", "list", "patch", "update"],
            "unconditionalUpdate": true,
            "type": (format!("io.k8s.api.core.v1.{kind}")),
            "admission": plugins
        });
        world.add_with(&document, &library);
    }
}

fn sized(name: &str, size: i64) -> String {
    value!({ "metadata": { "name": name, "annotations": { "size": (size.to_string()) } } }).to_string()
}

fn full(name: &str) -> String {
    format!("403 Forbidden: configmaps \"{name}\" is forbidden: no room left: sizes")
}

#[test]
fn what_is_there_counts_and_what_goes_gives_back() {
    let world = World::new();
    add_kinds(&world);
    world.ok("POST configmaps", &sized("before", 4));
    world.ok("POST secrets", &sized("bound", 10));
    world.ok("POST configmaps", &sized("a", 5));
    assert_eq!(world.fails("POST configmaps", &sized("b", 2)), full("b"));
    world.ok("POST configmaps", &sized("b", 1));
    assert_eq!(world.fails("PUT configmaps/b", &sized("b", 2)), full("b"));
    world.ok("DELETE configmaps/before", "");
    world.ok("PUT configmaps/b", &sized("b", 5));
    assert_eq!(world.fails("PUT configmaps/b", &sized("b", 6)), full("b"));
}

#[test]
fn writers_that_race_share_the_room() {
    let (first, second, _member) = World::two();
    for world in [&first, &second] {
        add_kinds(world);
    }
    first.ok("POST secrets", &sized("bound", 10));
    second.ok("POST configmaps", &sized("a", 1));
    first.ok("POST configmaps", &sized("b", 4));
    second.ok("POST configmaps", &sized("c", 2));
    first.ok("POST configmaps", &sized("d", 2));
    // In the second master's stale state this object still fits, but it must be refused.
    assert_eq!(second.fails("POST configmaps", &sized("e", 2)), full("e"));
    second.ok("POST configmaps", &sized("e", 1));
    assert_eq!(first.fails("POST configmaps", &sized("f", 1)), full("f"));
}
