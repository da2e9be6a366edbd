//! Goal: in a group of several masters, a master never refuses a request because of stale state. The master says when
//! it cannot serve, and tells its controllers whether it leads. Method: requests over real TLS.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use knarr_base::Term;
use knarr_gateway::flow::FlowLimits;
use knarr_gateway::gateway::REQUEST_TIMEOUT;
use knarr_store::{MemoryMember, MemoryStore};

use crate::support::{Client, World, next_piece};

const CONFIGMAPS: &str = "/api/v1/namespaces/default/configmaps";
const LEADERSHIP: &str = "/knarr/v1/leadership";
const JSON: (&str, &str) = ("content-type", "application/json");

/// Returns a leader, a follower, and the store of each. The follower learns of the leader's writes only when it asks.
fn two() -> (World, World, Arc<MemoryStore>, Arc<MemoryMember>) {
    let group = MemoryStore::new();
    let member = MemoryMember::join(&group);
    let over = |store| World::over(store, "127.0.0.1:0", FlowLimits::default(), REQUEST_TIMEOUT);
    (over(group.clone()), over(member.clone()), group, member)
}

fn configmap(name: &str) -> String {
    format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}}}}"#)
}

/// Lets the user bob list and create ConfigMaps.
async fn allow_bob(admin: &Client) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = r#"{"metadata":{"name":"r"},"rules":[{"verbs":["list","create"],"apiGroups":[""],"resources":["configmaps"]}]}"#;
    let binding = r#"{"metadata":{"name":"b"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"r"},
        "subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"User","name":"bob"}]}"#;
    assert_eq!(admin.ask("POST", &format!("{rbac}/clusterroles"), &[JSON], role).await.0, 201);
    assert_eq!(admin.ask("POST", &format!("{rbac}/clusterrolebindings"), &[JSON], binding).await.0, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_right_that_another_master_gave_is_a_right() {
    let (first, second, ..) = two();
    let bob = second.client(Some(&second.pki.client("bob", &[])));
    assert_eq!(bob.ask("GET", CONFIGMAPS, &[], "").await.0, 403);
    allow_bob(&first.admin()).await;
    assert_eq!(bob.ask("GET", CONFIGMAPS, &[], "").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_without_a_leader_responds_with_a_timeout() {
    let (_, second, _, member) = two();
    let admin = second.admin();
    assert_eq!(admin.ask("POST", CONFIGMAPS, &[JSON], &configmap("one")).await.0, 201);
    assert_eq!(admin.ask("GET", "/readyz/etcd", &[], "").await, (200, "ok".to_owned()));
    member.update_status(|standing| standing.serves = false);
    let (code, checks) = admin.ask("GET", "/readyz", &[], "").await;
    assert!(code == 500 && checks.contains("[-]etcd failed: reason withheld\n"), "{checks}");
    assert_eq!(admin.ask("GET", "/livez", &[], "").await.0, 200);
    assert_eq!(admin.ask("GET", &format!("{CONFIGMAPS}?resourceVersion=0"), &[], "").await.0, 200);
    let body = configmap("two");
    let bob = second.client(Some(&second.pki.client("bob", &[])));
    let (write, read, refused) = tokio::join!(
        admin.ask("POST", CONFIGMAPS, &[JSON], &body),
        admin.ask("GET", CONFIGMAPS, &[], ""),
        bob.ask("GET", CONFIGMAPS, &[], ""),
    );
    for (code, text) in [write, read, refused] {
        assert!(code == 504 && text.contains(r#""reason":"Timeout""#), "{code} {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_runs_beside_a_server_hears_whether_it_leads() {
    let (_, second, group, member) = two();
    let admin = second.admin();
    let bob = second.client(Some(&second.pki.client("bob", &[])));
    assert_eq!(bob.ask("GET", LEADERSHIP, &[], "").await.0, 403);
    let asked = |known: u64| format!("{LEADERSHIP}?known={known}");
    assert_eq!(admin.ask("GET", &asked(5), &[], "").await.1, "{\"term\":0,\"revision\":0}\n");
    assert_eq!(admin.ask("GET", &format!("{LEADERSHIP}?known=me"), &[], "").await.0, 400);

    assert_eq!(admin.ask("POST", CONFIGMAPS, &[JSON], &configmap("one")).await.0, 201);
    let watch = format!("{CONFIGMAPS}?watch=1&allowWatchBookmarks=true&resourceVersion=2");
    let mut watch = admin.response("GET", &watch, &[], "").await;
    let waiting = tokio::spawn({
        let (admin, path) = (admin.clone(), asked(0));
        async move { admin.ask("GET", &path, &[], "").await.1 }
    });
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!waiting.is_finished());
    member.update_status(|standing| standing.leads = true);
    let news = tokio::time::timeout(Duration::from_secs(120), waiting).await.expect("a change").expect("an answer");
    assert_eq!(news, "{\"term\":1,\"revision\":2}\n");
    let told = next_piece(&mut watch).await;
    assert!(told.contains("BOOKMARK") && told.contains(r#""resourceVersion":"2""#), "{told}");

    // A controller's writes carry the term, and have no effect once another member leads.
    let term = [JSON, ("knarr-term", "1")];
    assert_eq!(admin.ask("POST", CONFIGMAPS, &term, &configmap("two")).await.0, 201);
    assert_eq!(group.next_term(), Term(2));
    let (code, late) = admin.ask("POST", CONFIGMAPS, &term, &configmap("three")).await;
    assert!(code == 409 && late.contains("an earlier term"), "{code} {late}");
    assert_eq!(admin.ask("GET", &format!("{CONFIGMAPS}/three"), &[], "").await.0, 404);
    allow_bob(&admin).await;
    assert_eq!(bob.ask("POST", CONFIGMAPS, &[JSON], &configmap("four")).await.0, 201);
    let (code, refused) = bob.ask("POST", CONFIGMAPS, &term, &configmap("five")).await;
    assert!(code == 403 && refused.contains(LEADERSHIP), "{code} {refused}");
}
