//! Goal: each write records its author, its class and its history entry in the write's own revision. A read from a copy
//! of the records gives the same response as a read from the store. `load` stores objects as they are.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::{User, WallTime};
use knarr_machinery::author::{AUTHORS, Author, Class};
use knarr_store::{KeySpace, Store};
use knarr_value::{json, value};

use crate::common::{World, run};

const OWNED: &str = r#""ownerReferences":[{"apiVersion":"v1","kind":"Pod","name":"p","uid":"1","controller":true}],"#;
const REFERRING: &str = r#""ownerReferences":[{"apiVersion":"v1","kind":"Pod","name":"p","uid":"1"}],"#;
const OPERATOR: &str = "system:serviceaccount:shop:operator";

fn recording_world() -> World {
    let world = World::new();
    world.machinery.write_authors(true);
    world
}

/// The encoded author of the newest revision.
fn last_author(world: &World) -> Option<Vec<u8>> {
    let changes = world.store.history(KeySpace::Cluster, world.machinery.revision()).expect("a history");
    let author = changes.iter().find(|change| change.key.starts_with(AUTHORS))?;
    Some(author.record.as_ref()?.value.to_vec())
}

/// Creates a ConfigMap, and returns the class and the history entry number of that write. `user` is NAME or NAME,GROUP.
fn create(world: &World, user: &str, program: &str, session: &str, metadata: &str) -> (Class, u64) {
    let body = format!(r#"{{"metadata":{{{metadata}"generateName":"a"}}}}"#);
    let mut request = world.request("POST configmaps", &body, "application/json");
    let (name, group) = user.split_once(',').unwrap_or((user, ""));
    request.user = Arc::new(User { name: name.to_owned(), groups: vec![group.to_owned()], ..User::default() });
    request.options.user_agent = program.into();
    request.options.caller.session = session.into();
    assert_eq!(world.send(request).code(), 201);
    let encoded = last_author(world).expect("an author");
    let author = Author::decode(&encoded).expect("a valid author");
    assert_eq!((author.user, author.program, author.verb, author.kind), (name, program, "create", "ConfigMap"));
    (author.class, author.entry)
}

#[test]
fn only_the_clusters_own_parts_and_operators_are_hidden() {
    let world = recording_world();
    for (user, program, session, metadata, expected) in [
        ("ann", "kubectl/1", "s", OWNED, Class::Edit),
        ("ann", "knarr-controllers", "", "", Class::Edit),
        ("ann,system:masters", "helm/3", "", "", Class::Edit),
        ("ann,system:masters", "knarr-controllers/job", "", "", Class::Controller),
        ("system:serviceaccount:kube-system:ann,system:serviceaccounts:kube-system", "curl", "", "", Class::Edit),
        ("system:node:a,system:nodes", "kubelet", "", "", Class::Controller),
        (OPERATOR, "manager", "", "", Class::Edit),
        (OPERATOR, "manager", "", REFERRING, Class::Edit),
        (OPERATOR, "manager", "", OWNED, Class::Controller),
        (OPERATOR, "kubectl/1", "s", OWNED, Class::Edit),
    ] {
        assert_eq!(create(&world, user, program, session, metadata).0, expected, "{user} {program} {metadata}");
    }
}

#[test]
fn a_session_or_a_burst_of_one_user_is_one_entry() {
    let world = recording_world();
    let entry = |user, session, seconds_before: i64| {
        world.clock.0.fetch_add(seconds_before * 1_000_000, Ordering::Relaxed);
        create(&world, user, "curl", session, "").1
    };
    let session = entry("ann", "1", 0);
    assert_eq!(entry("ann", "1", 600), session);
    assert_ne!(entry("ann", "2", 0), session);
    assert_ne!(entry("bob", "1", 0), session);
    let burst = entry("ann", "", 0);
    assert_ne!(entry("bob", "", 0), burst);
    assert_eq!(entry("ann", "", 2), burst);
    let after_pause = entry("ann", "", 3);
    assert_ne!(after_pause, burst);
    assert_eq!((0..40).filter(|_| entry("ann", "", 2) == after_pause).count(), 29);
}

#[test]
fn leases_dry_runs_and_a_machinery_without_history_write_no_author() {
    let world = recording_world();
    world.ok("POST leases.coordination.k8s.io", r#"{"metadata":{"name":"a"}}"#);
    world.ok("POST configmaps?dryRun=All", r#"{"metadata":{"name":"a"}}"#);
    assert_eq!(last_author(&world), None);
    world.machinery.write_authors(false);
    world.ok("POST configmaps", r#"{"metadata":{"name":"a"}}"#);
    assert_eq!(last_author(&world), None);
}

#[test]
fn a_copy_answers_a_list_as_the_machinery_did_then() {
    let world = World::new();
    world.ok("POST configmaps", r#"{"metadata":{"name":"a","labels":{"app":"web"}}}"#);
    world.ok("POST configmaps", r#"{"metadata":{"name":"b"}}"#);
    let list = || world.request("GET configmaps?labelSelector=app", "", "");
    let expected = world.send(list()).body();
    let (page, revision) =
        world.store.range(KeySpace::Cluster, b"core/configmaps/", b"core/configmaps0", None, 0).expect("records");
    world.ok("DELETE configmaps/a", "");
    let records = page.records.into_iter().map(|(key, record)| (key, (*record).clone())).collect();
    assert_eq!(run(world.machinery.read_from(records, revision, WallTime(0), list())).body(), expected);
}

#[test]
fn a_load_keeps_the_uid_and_the_status_and_needs_no_namespace() {
    let world = World::new();
    let pods = world.request("GET pods", "", "").kind;
    let pod = r#"{"metadata":{"name":"p","namespace":"shop","uid":"7"},"status":{"phase":"Running"}}"#;
    run(world.machinery.load(&pods, vec![json::from_slice(pod.as_bytes()).expect("JSON")])).expect("a load");
    let loaded = world.ok("GET shop:pods/p", "");
    assert_eq!((loaded.str_at(&["metadata", "uid"]), loaded.str_at(&["status", "phase"])), ("7", "Running"));
    assert!(run(world.machinery.load(&pods, vec![value!({ "metadata": { "name": "p" } })])).is_err());
}
