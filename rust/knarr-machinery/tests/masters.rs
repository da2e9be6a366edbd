//! Goal: a follower that has not yet seen the writes of other masters still responds based on current state. For
//! an accepted write, the transaction ensures this. Refusals, reads and no-op writes have no transaction, so they need
//! a read barrier. Method: a store whose member lags behind.

#![allow(clippy::expect_used)]

use knarr_base::Term;
use knarr_store::StoreError;

use crate::common::{self, World, brief, frames};

const ONE: &str = r#"{"metadata":{"name":"one"},"data":{"a":"1"}}"#;

#[test]
fn what_one_master_wrote_the_next_does_not_refuse() {
    let (first, second, _) = World::two();
    let revision = first.ok("POST configmaps", ONE).str_at(&["metadata", "resourceVersion"]).to_owned();
    // No 404 for a patch of an object that the follower has not seen yet.
    second.ok("PATCH configmaps/one", r#"{"data":{"b":"2"}}"#);
    // No 409 for a resourceVersion that is current on the leader, but that the follower has not seen yet.
    let changed = first.ok("PATCH configmaps/one", r#"{"data":{"c":"3"}}"#);
    assert_ne!(changed.str_at(&["metadata", "resourceVersion"]), revision);
    second.ok("PUT configmaps/one", &changed.to_string());
    // No 409 for a name that the leader has freed.
    first.ok("DELETE configmaps/one", "");
    second.ok("POST configmaps", ONE);
    // No 404 from admission for a namespace that the follower has not seen yet.
    first.ok("POST namespaces", r#"{"metadata":{"name":"new"}}"#);
    second.ok("POST new:configmaps", ONE);
    first.ok("POST new:configmaps", r#"{"metadata":{"name":"two"}}"#);
    second.ok("DELETE new:configmaps/two", "");
}

#[test]
fn what_is_still_so_is_refused_in_the_same_words() {
    let (first, second, _) = World::two();
    first.ok("POST configmaps", ONE);
    assert_eq!(second.fails("POST configmaps", ONE), r#"409 AlreadyExists: configmaps "one" already exists"#);
    assert_eq!(second.fails("DELETE configmaps/none", ""), r#"404 NotFound: configmaps "none" not found"#);
}

#[test]
fn a_write_that_changes_nothing_is_compared_with_current_state() {
    let (first, second, _) = World::two();
    first.ok("POST configmaps", ONE);
    second.ok("GET configmaps/one", "");
    first.ok("PATCH configmaps/one", r#"{"data":{"a":"2"}}"#);
    // The follower still believes that a is 1, so setting it to 1 looks like no change.
    let back = second.ok("PATCH configmaps/one", r#"{"data":{"a":"1"}}"#);
    assert_eq!(first.ok("GET configmaps/one", "").to_string(), back.to_string());
    assert_eq!(back.str_at(&["data", "a"]), "1");
    // A dry run also reads the current state.
    first.ok("DELETE configmaps/one", "");
    assert_eq!(second.call("PATCH configmaps/one?dryRun=All", r#"{"data":{"a":"3"}}"#).0, 404);
    first.ok("POST configmaps", ONE);
    assert_eq!(second.call("POST configmaps?dryRun=All", ONE).0, 409);
}

#[test]
fn reads_are_current_unless_older_state_will_do() {
    let (first, second, member) = World::two();
    second.ok("GET configmaps", "");
    let revision = first.ok("POST configmaps", ONE).str_at(&["metadata", "resourceVersion"]).to_owned();
    let names = |line: &str| second.ok(line, "").get("items").and_then(|items| items.as_list()).map_or(0, <[_]>::len);
    assert_eq!(names("GET configmaps?resourceVersion=0"), 0, "any state will do, and this one is at hand");
    assert_eq!(names(&format!("GET configmaps?resourceVersion={revision}")), 1, "at least that old");
    let next = first.ok("PATCH configmaps/one", r#"{"data":{"a":"2"}}"#);
    assert_eq!(second.ok("GET configmaps/one?resourceVersion=0", "").str_at(&["data", "a"]), "1");
    assert_eq!(second.ok("GET configmaps/one", "").to_string(), next.to_string());
    // A paged list that began on one master can continue on another.
    first.ok("POST configmaps", r#"{"metadata":{"name":"two"}}"#);
    let page = first.ok("GET configmaps?limit=1", "");
    let rest = format!("GET configmaps?limit=1&continue={}", page.str_at(&["metadata", "continue"]));
    assert_eq!(names(&rest), 1);
    // Without a leader, the follower can serve objects that it has, but cannot confirm that an object is missing.
    member.fail_next_request(StoreError::NoLeader);
    assert_eq!(second.fails("GET configmaps/one", ""), "503 ServiceUnavailable: etcdserver: no leader");
    assert_eq!(names("GET configmaps?resourceVersion=0"), 2);
    member.fail_next_request(StoreError::NoLeader);
    let ahead = second.fails("GET configmaps?resourceVersion=900", "");
    assert!(ahead.starts_with("504 Timeout: Timeout: Too large resource version: 900, current: "), "{ahead}");
}

#[test]
fn a_write_without_a_known_end_has_not_failed() {
    let (_, second, member) = World::two();
    member.fail_next_request(StoreError::OutcomeUnknown);
    assert_eq!(
        second.fails("POST configmaps", ONE),
        "504 Timeout: Timeout: request did not complete within the allotted timeout"
    );
    member.fail_next_request(StoreError::NoLeader);
    assert_eq!(second.fails("POST configmaps", ONE), "503 ServiceUnavailable: etcdserver: no leader");
    member.fail_next_request(StoreError::External { message: "etcdserver: corrupt cluster".into() });
    assert_eq!(second.fails("POST configmaps", ONE), "503 ServiceUnavailable: etcdserver: corrupt cluster");
    // Without a leader, the follower cannot confirm its 404, so it responds with 503.
    member.fail_next_request(StoreError::NoLeader);
    assert_eq!(second.fails("DELETE configmaps/none", ""), "503 ServiceUnavailable: etcdserver: no leader");
}

#[test]
fn a_watch_goes_on_at_another_master_without_gap_or_repetition() {
    let (first, second, _) = World::two();
    let seen = first.ok("POST configmaps", ONE).str_at(&["metadata", "resourceVersion"]).to_owned();
    // The client has already seen a write that has not reached the follower yet.
    let mut watcher = second.watch(&format!("GET configmaps?watch=1&resourceVersion={seen}"));
    assert!(frames(&mut watcher).is_empty());
    first.ok("POST configmaps", r#"{"metadata":{"name":"two"}}"#);
    second.ok("GET configmaps", "");
    let told: Vec<String> = frames(&mut watcher).iter().map(brief).collect();
    assert_eq!(told, [format!("ADDED two@{}", seen.parse::<u64>().expect("a revision") + 1)]);
}

#[test]
fn watches_end_where_nobody_has_led_for_some_seconds() {
    let (_, second, member) = World::two();
    let mut watcher = second.watch("GET configmaps?watch=1");
    let ended = |watcher: &mut knarr_watch::Watcher| {
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        matches!(watcher.poll_next(&mut cx), std::task::Poll::Ready(None))
    };
    let pass = |seconds: i64| {
        second.clock.0.fetch_add(seconds * 1_000_000, std::sync::atomic::Ordering::Relaxed);
        common::run(second.machinery.tick());
    };
    pass(1);
    member.update_status(|standing| standing.serves = false);
    pass(1);
    assert!(!ended(&mut watcher), "an election is no reason");
    member.update_status(|standing| standing.serves = true);
    pass(2);
    member.update_status(|standing| standing.serves = false);
    pass(2);
    assert!(!ended(&mut watcher));
    pass(1);
    assert!(ended(&mut watcher));
}

#[test]
fn who_leads_no_more_writes_nothing() {
    let (first, second, _) = World::two();
    let pod = r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
    first.ok("POST pods", pod);
    let before = first.store.term();
    let mut request = second.request("POST configmaps", ONE, "application/json");
    request.options.term = Some(before);
    assert_eq!(second.send(request.clone()).code(), 201);
    assert_eq!(first.store.next_term(), Term(before.0 + 1));
    for line in ["PATCH configmaps/one", "DELETE configmaps/one"] {
        let mut late = second.request(line, "{\"data\":{\"a\":\"late\"}}", "application/merge-patch+json");
        if line.starts_with("DELETE") {
            late.body = bytes::Bytes::new();
        }
        late.options.term = Some(before);
        let answer = second.send(late);
        assert_eq!(answer.code(), 409, "{line}: {}", String::from_utf8_lossy(&answer.body()));
    }
    let bind = |term| {
        let bindings = vec![common::binding("p", "n")];
        common::run(second.machinery.create_subresources(term, ("", "pods"), "binding", &Default::default(), bindings))
    };
    let bound = bind(before);
    assert_eq!(bound[0].as_ref().expect_err("superseded").code, 409);
    assert_eq!(bind(first.store.term()), [Ok(())]);
}
