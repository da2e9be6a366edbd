//! Goal: a client beyond one of its limits gets a 429 that names the limit, and other clients are served. Method: a
//! gateway with small limits, and users who may use ConfigMaps.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use knarr_gateway::flow::FlowLimits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{Client, World, next_piece, text};

const JSON: (&str, &str) = ("content-type", "application/json");
const PROXY: &str = "system:kube-proxy";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A server and its users `busy` and `other`. The user `root` may do everything.
async fn world(limits: FlowLimits) -> (World, Client, Client) {
    let world = World::start("127.0.0.1:0", FlowLimits { wait: Duration::from_millis(20), ..limits });
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    for (name, resource) in [("busy", "configmaps"), ("other", "configmaps"), (PROXY, "configmaps"), ("root", "*")] {
        let metadata = format!(r#""metadata":{{"name":"{name}"}}"#);
        let role =
            format!(r#"{{{metadata},"rules":[{{"apiGroups":["*"],"resources":["{resource}"],"verbs":["*"]}}]}}"#);
        let binding = format!(
            r#"{{{metadata},"subjects":[{{"kind":"User","name":"{name}"}}],"roleRef":{{"kind":"ClusterRole","name":"{name}"}}}}"#
        );
        for (plural, body) in [("clusterroles", role), ("clusterrolebindings", binding)] {
            assert_eq!(world.admin().ask("POST", &format!("{rbac}/{plural}"), &[JSON], &body).await.0, 201);
        }
    }
    let (busy, other) = (user(&world, "busy"), user(&world, "other"));
    (world, busy, other)
}

fn user(world: &World, name: &str) -> Client {
    world.client(Some(&world.pki.client(name, &[])))
}

/// Repeats a request until it gets this code, because the server notices a closed or stalled request a little later.
pub async fn until(code: u16, request: impl AsyncFn() -> Response<Incoming>) -> Response<Incoming> {
    for _ in 0..3_000 {
        let response = request().await;
        if response.status() == code {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("no response had the code {code}");
}

async fn assert_rejected(response: Response<Incoming>, limit: &str) {
    assert_eq!(response.status(), 429);
    assert_eq!(response.headers()["retry-after"], "1");
    let body = text(response).await;
    assert!(body.contains(&format!("the limit of {limit}")), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_of_a_client_are_limited() {
    let (world, busy, other) = world(FlowLimits { streams: 2, ..FlowLimits::default() }).await;
    let watch =
        async |client: &Client, query: &str| client.response("GET", &format!("{MAPS}?watch=1{query}"), &[], "").await;
    let open = [watch(&busy, "").await, watch(&busy, "").await];
    assert_eq!(open.each_ref().map(Response::status), [200, 200]);
    assert_rejected(watch(&busy, "").await, "2 watches and streams for one client").await;
    assert_eq!(busy.ask("GET", MAPS, &[], "").await.0, 200);
    assert_rejected(watch(&other, "&labelSelector=a,b,c").await, "2 watches").await;
    assert_rejected(watch(&other, "&changedFields=a,b,c").await, "2 watches").await;
    assert_eq!(watch(&other, "&labelSelector=a,b").await.status(), 200);
    for administrator in [world.admin(), user(&world, "root")] {
        assert_eq!(watch(&administrator, "&labelSelector=a,b,c").await.status(), 200);
    }
    drop(open);
    until(200, async || watch(&busy, "&labelSelector=a,b").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_of_a_client_are_limited() {
    let (_world, busy, other) = world(FlowLimits { connections: 1, ..FlowLimits::default() }).await;
    let mut first = busy.h2().await;
    assert_eq!(first.send_request(busy.request("GET", MAPS, &[], "")).await.unwrap().status(), 200);
    assert_rejected(busy.response("GET", MAPS, &[], "").await, "1 connections for one client").await;
    assert_eq!(first.send_request(busy.request("GET", MAPS, &[], "")).await.unwrap().status(), 200);
    assert_eq!(other.ask("GET", MAPS, &[], "").await.0, 200);
    drop(first);
    until(200, async || busy.response("GET", MAPS, &[], "").await).await;
}

/// Binds the ClusterRole `busy` to all users. Returns clients for three ServiceAccounts in one namespace.
async fn service_accounts(world: &World) -> [Client; 3] {
    let binding = r#"{"metadata":{"name":"all"},"subjects":[{"kind":"Group","name":"system:authenticated"}],
        "roleRef":{"kind":"ClusterRole","name":"busy"}}"#;
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    assert_eq!(world.admin().ask("POST", bindings, &[JSON], binding).await.0, 201);
    ["a", "b", "c"].map(|name| user(world, &format!("system:serviceaccount:team:{name}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_a_namespace_grow_with_the_nodes_and_not_with_its_service_accounts() {
    for (limits, limit) in [
        (FlowLimits { streams: 1, ..FlowLimits::default() }, "2 watches and streams for one user"),
        (FlowLimits { connections: 1, ..FlowLimits::default() }, "2 connections for one user"),
    ] {
        let (world, _, other) = world(limits).await;
        let [first, second, third] = service_accounts(&world).await;
        let watch = async |client: &Client| client.response("GET", &format!("{MAPS}?watch=1"), &[], "").await;
        let open = [watch(&first).await, watch(&second).await, watch(&other).await];
        assert_eq!(open.each_ref().map(Response::status), [200; 3]);
        assert_rejected(watch(&third).await, limit).await;
        assert_eq!(world.admin().ask("POST", "/api/v1/nodes", &[JSON], r#"{"metadata":{"name":"n"}}"#).await.0, 201);
        until(200, async || watch(&third).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_of_a_client_is_limited() {
    let (world, busy, other) = world(FlowLimits { rate: 1, burst: 3, ..FlowLimits::default() }).await;
    for _ in 0..3 {
        assert_eq!(busy.ask("GET", MAPS, &[], "").await.0, 200);
    }
    let rejected = until(429, async || busy.response("GET", MAPS, &[], "").await).await;
    assert_rejected(rejected, "1 requests per second for one client").await;
    assert_eq!(other.ask("GET", MAPS, &[], "").await.0, 200);
    for _ in 0..10 {
        assert_eq!(world.admin().ask("GET", MAPS, &[], "").await.0, 200);
    }
    until(200, async || busy.response("GET", MAPS, &[], "").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_service_accounts_do_not_raise_the_rate_of_a_namespace() {
    let (world, _, other) = world(FlowLimits { rate: 1, burst: 1, ..FlowLimits::default() }).await;
    service_accounts(&world).await;
    let count = std::cell::Cell::new(0);
    let new_client = || user(&world, &format!("system:serviceaccount:team:a{}", count.replace(count.get() + 1)));
    let rejected = until(429, async || new_client().response("GET", MAPS, &[], "").await).await;
    assert_rejected(rejected, "2 requests per second for one user").await;
    assert_eq!(other.ask("GET", MAPS, &[], "").await.0, 200);
}

/// Starts a request whose body never arrives. Returns when the server asks for the body, which shows that the server
/// has counted the request.
async fn stalled_upload(client: &Client, query: &str, bytes: usize) -> impl AsyncReadExt + Unpin + use<> {
    let mut stream = client.tls(b"http/1.1").await;
    let head =
        format!("POST {MAPS}{query} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: {bytes}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = [0; 25];
    stream.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_bodies_use_only_their_users_share() {
    let (_world, busy, other) = world(FlowLimits { requests: 2, body_bytes: 100_000, ..FlowLimits::default() }).await;
    let _large = stalled_upload(&busy, "", 80_000).await;
    let body = format!(r#"{{"metadata":{{"name":"a"}},"data":{{"a":"{}"}}}}"#, "x".repeat(40_000));
    assert_rejected(busy.response("POST", MAPS, &[JSON], &body).await, "100000 bytes of request bodies").await;
    let _small = stalled_upload(&busy, "", 10).await;
    assert_rejected(busy.response("GET", MAPS, &[], "").await, "2 requests in progress for one user").await;
    assert_eq!(other.ask("POST", MAPS, &[JSON], &body).await.0, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_ends_with_the_timeout() {
    let (_world, busy, _) = world(FlowLimits::default()).await;
    let mut response = [0; 12];
    stalled_upload(&busy, "?timeout=1s", 10).await.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 504");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_events_keep_their_place_in_a_watch() {
    let (_world, busy, _) = world(FlowLimits::default()).await;
    let create = async |number: usize| {
        let text = "x".repeat([100_000, 10, 50_000][number % 3]);
        let body = format!(r#"{{"metadata":{{"name":"m{number}"}},"data":{{"a":"{text}"}}}}"#);
        assert_eq!(busy.ask("POST", MAPS, &[JSON], &body).await.0, 201);
    };
    for number in 0..5 {
        create(number).await;
    }
    let mut watch = busy.response("GET", &format!("{MAPS}?watch=1"), &[], "").await;
    for number in 5..9 {
        create(number).await;
    }
    let mut events = String::new();
    while events.matches('\n').count() < 9 {
        events += &next_piece(&mut watch).await;
    }
    let name = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["object"]["metadata"]["name"].clone();
    assert_eq!(events.lines().map(name).collect::<Vec<_>>(), (0..9).map(|n| format!("m{n}")).collect::<Vec<_>>());
}

/// The runtime has one thread for expensive requests, and the test occupies it.
#[test]
fn a_resumed_watch_opens_without_a_thread_for_expensive_requests() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let (world, client, _) = world(FlowLimits::default()).await;
        let mut revisions = Vec::new();
        for name in ["seen", "missed"] {
            let (_, made) = client.ask("POST", MAPS, &[JSON], &format!(r#"{{"metadata":{{"name":"{name}"}}}}"#)).await;
            let made: serde_json::Value = serde_json::from_str(&made).unwrap();
            revisions.push(format!("resourceVersion={}", made["metadata"]["resourceVersion"].as_str().unwrap()));
        }
        let (seen, newest) = (&revisions[0], &revisions[1]);
        let (_release, blocked) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || blocked.recv());
        let watch = async |query: &str, wait: Duration| {
            let (client, path) = (user(&world, "busy"), format!("{MAPS}?watch=1&{query}"));
            tokio::time::timeout(wait, client.response("GET", &path, &[], "")).await
        };

        let mut resumed = watch(seen, Duration::from_secs(60)).await.expect("it needs no thread");
        assert!(next_piece(&mut resumed).await.contains("missed"));
        let current = watch(&format!("{newest}&labelSelector=a"), Duration::from_secs(60)).await;
        assert_eq!(current.expect("it has nothing to match").status(), 200);

        let with_objects = format!("{newest}&sendInitialEvents=true&resourceVersionMatch=NotOlderThan");
        for expensive in ["resourceVersion=0", &with_objects, &format!("{seen}&labelSelector=a")] {
            assert!(watch(expensive, Duration::from_millis(100)).await.is_err(), "{expensive} has opened inline");
        }
    });
}

#[test]
fn a_service_proxy_lists_a_small_namespace_without_a_thread_for_expensive_requests() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let (world, client, _) = world(FlowLimits::default()).await;
        let (_release, blocked) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || blocked.recv());
        let proxy = user(&world, PROXY);
        let list = |wait: Duration| tokio::time::timeout(wait, proxy.response("GET", MAPS, &[], ""));
        assert_eq!(list(Duration::from_secs(60)).await.expect("it needs no thread").status(), 200);

        let half = "x".repeat(knarr_base::limits::INLINE_BYTES_MAX / 2);
        let map = format!(r#"{{"metadata":{{"generateName":"half-"}},"data":{{"key":"{half}"}}}}"#);
        for _ in 0..2 {
            assert_eq!(client.ask("POST", MAPS, &[JSON], &map).await.0, 201);
        }
        assert!(list(Duration::from_millis(100)).await.is_err(), "a large namespace was listed inline");
    });
}

#[tokio::test]
async fn service_proxies_at_one_address_count_as_those_who_impersonate_them() {
    let (world, busy, other) = world(FlowLimits { streams: 1, ..FlowLimits::default() }).await;
    let rule =
        format!(r#"{{"apiGroups":[""],"resources":["users"],"verbs":["impersonate"],"resourceNames":["{PROXY}"]}}"#);
    let role = format!(r#"{{"metadata":{{"name":"as-proxy"}},"rules":[{rule}]}}"#);
    let binding = r#"{"metadata":{"name":"as-proxy"},"roleRef":{"kind":"ClusterRole","name":"as-proxy"},
        "subjects":[{"kind":"Group","name":"system:authenticated"}]}"#;
    for (plural, body) in [("clusterroles", role.as_str()), ("clusterrolebindings", binding)] {
        let path = format!("/apis/rbac.authorization.k8s.io/v1/{plural}");
        assert_eq!(world.admin().ask("POST", &path, &[JSON], body).await.0, 201);
    }
    let path = format!("{MAPS}?watch=1");
    let watch = async |client: &Client| client.response("GET", &path, &[("impersonate-user", PROXY)], "").await;
    let open = [watch(&busy).await, watch(&other).await];
    assert_eq!(open.each_ref().map(Response::status), [200, 200]);
    assert_rejected(watch(&busy).await, "1 watches and streams for one client").await;
}
