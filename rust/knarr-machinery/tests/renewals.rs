//! Renewals of Leases. Goal: an update that changes only the time takes the fast path, with the same result as on the
//! normal path. Method: a dry run takes the normal path, so it gives the expected result of each update.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::User;
use knarr_machinery::Response;
use knarr_value::{Value, json};

use crate::common::{World, brief, frames};

const SECOND: i64 = 1_000_000;

fn world() -> World {
    let world = World::new();
    world.add_built_in("coordination.k8s.io/v1/Lease", "NodeRestriction", &[]);
    world.ok("POST namespaces", r#"{"metadata":{"name":"kube-node-lease"}}"#);
    world
}

/// A Lease as a node sends it. `extra` holds additional metadata fields.
fn lease(name: &str, revision: &str, renewed: &str, extra: &str) -> String {
    format!(
        r#"{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{{"name":"{name}","resourceVersion":"{revision}"{extra}}},"spec":{{"holderIdentity":"h","leaseDurationSeconds":40,"renewTime":"{renewed}"}}}}"#
    )
}

const LEASES: &str = "kube-node-lease:leases.coordination.k8s.io";

fn revision(object: &Value) -> String {
    object.str_at(&["metadata", "resourceVersion"]).to_owned()
}

/// The object without its resourceVersion, which every write changes.
fn rest(mut object: Value) -> Value {
    object.remove_path(&["metadata", "resourceVersion"]);
    object
}

fn time(second: u32) -> String {
    format!("2026-12-19T10:00:{second:02}.000001Z")
}

#[test]
fn a_renewal_comes_to_what_the_long_way_says() {
    let world = world();
    let path = format!("{LEASES}/a");
    let mut last = revision(&world.ok(&format!("POST {LEASES}"), &lease("a", "", &time(0), "")));
    let mut watcher = world.watch(&format!("GET {LEASES}?watch=1&resourceVersion={last}"));
    for second in 1..9 {
        world.clock.0.fetch_add(SECOND, Ordering::Relaxed);
        let body = lease("a", &last, &time(second), "");
        let said = world.ok(&format!("PUT {path}?dryRun=All"), &body);
        let done = world.ok(&format!("PUT {path}"), &body);
        last = revision(&done);
        assert_eq!(rest(done.clone()), rest(said));
        assert_eq!(world.ok(&format!("GET {path}"), ""), done);
        assert_eq!(frames(&mut watcher).iter().map(brief).collect::<Vec<_>>(), [format!("MODIFIED a@{last}")]);
    }
    assert_eq!(world.machinery.fast_renewal_count(), 7, "all but the first");
}

#[test]
fn what_differs_in_anything_else_goes_the_long_way() {
    let world = world();
    let path = format!("{LEASES}/a");
    let put = |revision: &str, second: u32, extra: &str| {
        let body = lease("a", revision, &time(second), extra);
        (format!("PUT {path}"), body)
    };
    let ok = |(line, body): (String, String)| revision(&world.ok(&line, &body));
    let first = revision(&world.ok(&format!("POST {LEASES}"), &lease("a", "", &time(0), "")));
    let second = ok(put(&first, 1, ""));
    let third = ok(put(&second, 2, ""));
    assert_eq!(world.machinery.fast_renewal_count(), 1);

    let (line, body) = put(&second, 3, "");
    assert!(world.fails(&line, &body).starts_with("409 Conflict: Operation cannot be fulfilled"), "an old revision");
    let (line, body) = (format!("PUT {path}"), lease("a", &third, "2026-13-40T10:00:00.000000Z", ""));
    assert!(world.fails(&line, &body).starts_with("400 BadRequest"), "no time");
    assert_eq!(ok(put(&third, 2, "")), third, "the same again writes nothing");
    assert_eq!(world.machinery.fast_renewal_count(), 1);

    // Another writer adds a label. The next renewal omits the label and so removes it, as any update would. The other
    // writer then owns no fields.
    let labelled =
        revision(&world.ok(&format!("PATCH {path}?fieldManager=other"), r#"{"metadata":{"labels":{"l":"v"}}}"#));
    let done = world.ok(&format!("PUT {path}"), &lease("a", &labelled, &time(4), ""));
    assert_eq!(done.path(&["metadata", "labels"]), None);
    assert_eq!(world.machinery.fast_renewal_count(), 1);
    let with_label =
        world.ok(&format!("PUT {path}"), &lease("a", &revision(&done), &time(5), r#","labels":{"m":"n"}"#));
    assert_eq!(with_label.str_at(&["metadata", "labels", "m"]), "n");
    assert_eq!(world.machinery.fast_renewal_count(), 1);
}

#[test]
fn another_user_is_judged_anew() {
    let world = world();
    let path = format!("{LEASES}/a");
    let mut last = revision(&world.ok(&format!("POST {LEASES}"), &lease("a", "", &time(0), "")));
    for second in 1..4 {
        last = revision(&world.ok(&format!("PUT {path}"), &lease("a", &last, &time(second), "")));
    }
    let mut request = world.request(&format!("PUT {path}"), &lease("a", &last, &time(5), ""), "application/json");
    request.user =
        Arc::new(User { name: "system:node:b".into(), groups: vec!["system:nodes".into()], ..User::default() });
    let Response::Whole { code, chunks, .. } = world.send(request) else { panic!("a watch") };
    let status = json::from_slice(&chunks.concat()).expect("a status");
    assert_eq!(code, 403, "{status}");
    assert!(status.str_at(&["message"]).contains("can only access node lease with the same name"), "{status}");
}
