//! Goal: a feed's subscriptions are authorized, complete and resumed as watches are, and do not hold each other up.
//! Method: knarr-client's feed and raw frames against real gateways.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, Method, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use knarr_client::{ApiRequest, Client, Config, Error, Feed, Subscription, Update};
use knarr_feed::{Command, Frame, FrameReader, Kind, PATH, PIECE_BYTES_MAX, Target};
use knarr_gateway::flow::FlowLimits;
use knarr_gateway::gateway::REQUEST_TIMEOUT;
use knarr_store::{KeySpace, MemoryMember, MemoryStore, Store};
use serde_json::{Value, json};

use crate::support::{Pair, World};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/shop/configmaps";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const SERVICES: &str = "/api/v1/namespaces/shop/services";
const OWN_PODS: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Da";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const AS_PROXY: &[(&str, &str)] = &[("Impersonate-User", "system:kube-proxy")];

fn world() -> World {
    World::start("127.0.0.1:0", FlowLimits::default())
}

fn connect(world: &World, pair: &Pair) -> Client {
    let config = Config {
        servers: vec![format!("https://{}", world.address)],
        ca: world.pki.ca.clone().into(),
        certificate: pair.certificate.clone().into(),
        key: pair.key.clone().into(),
        ..Config::default()
    };
    Client::new(&config).expect("a client")
}

fn admin(world: &World) -> Client {
    connect(world, &world.pki.client("admin", &["system:masters"]))
}

fn node(world: &World) -> Client {
    connect(world, &world.pki.client("system:node:a", &["system:nodes"]))
}

/// Sends a write, and returns the revision in its response.
async fn send(client: &Client, method: Method, path: &str, body: Value) -> u64 {
    let json = HeaderValue::from_static("application/json");
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let call = ApiRequest {
        method,
        path: path.to_owned(),
        body,
        content_type: json.clone(),
        accept: json,
        timeout: REQUEST_TIMEOUT,
    };
    let response = client.request(&call).await.expect("a response");
    assert!(response.code < 300, "{response:?}");
    let object: Value = serde_json::from_slice(&response.body).expect("JSON");
    object["metadata"]["resourceVersion"].as_str().map_or(0, |text| text.parse().expect("a number"))
}

async fn create(client: &Client, path: &str, name: &str, mut fields: Value) -> u64 {
    fields["metadata"] = json!({"name": name});
    send(client, Method::POST, path, fields).await
}

async fn allow(admin: &Client, user: &str, verbs: &[&str], resource: &str) {
    let (name, group) = (format!("{}-{resource}", verbs.join("-")), "rbac.authorization.k8s.io");
    let rules = json!({"rules": [{"verbs": verbs, "apiGroups": [""], "resources": [resource]}]});
    create(admin, &format!("{RBAC}/clusterroles"), &name, rules).await;
    let role = json!({"apiGroup": group, "kind": "ClusterRole", "name": name});
    let binding = json!({"roleRef": role, "subjects": [{"apiGroup": group, "kind": "User", "name": user}]});
    create(admin, &format!("{RBAC}/clusterrolebindings"), &name, binding).await;
}

pub async fn next(subscription: &mut Subscription) -> Result<Update, u16> {
    let update = tokio::time::timeout(Duration::from_secs(120), subscription.next()).await.expect("an update");
    update.map_err(|refusal| refusal.code)
}

pub async fn opened(subscription: Result<Subscription, Error>) -> Subscription {
    let mut subscription = subscription.expect("a subscription");
    let update = next(&mut subscription).await;
    assert!(matches!(update, Ok(Update::Opened)), "{update:?}");
    subscription
}

/// The names of the next `count` objects, from events or pages. Any other update fails the test.
pub async fn names(subscription: &mut Subscription, count: usize) -> Vec<String> {
    let mut names = Vec::new();
    while names.len() < count {
        let lines = match next(subscription).await {
            Ok(Update::Events { lines, .. }) => lines,
            Ok(Update::Changes(changes)) => changes.to_json().expect("objects").into(),
            other => panic!("{other:?} after {names:?}"),
        };
        for line in serde_json::Deserializer::from_slice(&lines).into_iter::<Value>().map(Result::unwrap) {
            let objects = line["items"].as_array().cloned().unwrap_or_else(|| vec![line["object"].clone()]);
            names.extend(objects.iter().map(|object| object["metadata"]["name"].as_str().expect("a name").to_owned()));
        }
    }
    names
}

async fn refusal(subscription: Result<Subscription, Error>) -> u16 {
    let mut subscription = subscription.expect("a subscription");
    let first = next(&mut subscription).await;
    let last = if matches!(first, Ok(Update::Opened)) { next(&mut subscription).await } else { first };
    last.expect_err("a refusal")
}

fn metric(world: &World, name: &str) -> u64 {
    let text = world.gateway.metrics_text();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect("the metric")
}

async fn until(is_true: impl Fn() -> bool) {
    let polling = async {
        while !is_true() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), polling).await.expect("the condition");
}

fn pod_with_config_map(name: &str) -> Value {
    json!({"spec": {"nodeName": "a", "containers": [], "volumes": [{"name": "v", "configMap": {"name": name}}]}})
}

#[tokio::test(flavor = "multi_thread")]
async fn each_subscription_is_authorized_and_a_refusal_ends_only_that_one() {
    let world = world();
    let (admin, feed) = (admin(&world), Feed::new(node(&world)));
    let from = create(&admin, CONFIG_MAPS, "first", json!({})).await;
    let mut pods = opened(feed.subscribe(OWN_PODS, from, &[])).await;
    for (path, revision, headers, code) in [
        (CONFIG_MAPS, from, &[][..], 403),
        ("/api/v1/services", from, AS_PROXY, 403),
        ("/api/v1/services?labelSelector=%21%21", from, &[], 400),
        ("/api/v1/services", 0, &[], 400),
        ("/api/v1/services?sendInitialEvents=true", from, &[], 400),
        ("/api/v1/services", from, &[("authorization", "Bearer x")], 400),
        ("/api/v1/nodes/a", from, &[], 400),
        (PATH, from, &[], 400),
        (&format!("/api/v1/services?unknown={}", "x".repeat(4_000)), from, &[], 400),
        ("https://localhost/api/v1/services", from, &[], 400),
    ] {
        assert_eq!(refusal(feed.subscribe(path, revision, headers)).await, code, "{path}");
    }
    allow(&admin, "system:node:a", &["impersonate"], "users").await;
    allow(&admin, "system:kube-proxy", &["watch"], "nodes").await;
    assert_eq!(refusal(feed.replicate(Kind::Nodes, &[])).await, 403);
    assert_eq!(refusal(feed.replicate(Kind::Nodes, AS_PROXY)).await, 403, "a snapshot is a list");
    allow(&admin, "system:kube-proxy", &["list"], "nodes").await;
    let nodes = opened(feed.replicate(Kind::Nodes, AS_PROXY)).await;
    create(&admin, PODS, "web", pod_with_config_map("x")).await;
    assert_eq!(names(&mut pods, 1).await, ["web"]);

    let watches = || metric(&world, "apiserver_longrunning_requests{verb=\"WATCH\"}");
    assert_eq!((watches(), metric(&world, "knarr_feeds")), (1, 1));
    drop(pods);
    until(|| watches() == 0).await;
    drop((feed, nodes));
    until(|| metric(&world, "knarr_feeds") == 0).await;
    assert_eq!(world.client(None).ask("POST", PATH, &[], "").await.0, 401);
    assert_eq!(world.admin().ask("GET", PATH, &[], "").await.0, 405);
    assert_eq!(world.admin().ask("POST", PATH, &[], "").await.0, 400, "HTTP/1");
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_count_against_the_limit_of_watches_and_wait_for_room() {
    let world = World::start("127.0.0.1:0", FlowLimits { streams: 2, ..FlowLimits::default() });
    let (from, feed) = (create(&admin(&world), CONFIG_MAPS, "first", json!({})).await, Feed::new(node(&world)));
    let first = opened(feed.replicate(Kind::Services, &[])).await;
    let mut second = feed.subscribe(OWN_PODS, from, &[]).expect("a subscription");
    assert!(matches!(next(&mut second).await, Ok(Update::Interrupted(Error::Refused { code: 429, .. }))));
    drop(first);
    while !matches!(next(&mut second).await.expect("no refusal"), Update::Opened) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_sent_after_its_right_is_withdrawn() {
    let world = world();
    let (admin, feed) = (admin(&world), Feed::new(node(&world)));
    allow(&admin, "system:node:a", &["watch", "list"], "nodes").await;
    let from = create(&admin, PODS, "web", pod_with_config_map("used")).await;
    let used = format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3Dused");
    let mut config_map = opened(feed.subscribe(&used, from, &[])).await;
    let mut pods = opened(feed.subscribe(OWN_PODS, from, &[])).await;
    create(&admin, "/api/v1/nodes", "a", json!({})).await;
    let mut nodes = opened(feed.replicate(Kind::Nodes, &[])).await;
    create(&admin, CONFIG_MAPS, "used", json!({})).await;
    assert_eq!((names(&mut config_map, 1).await, names(&mut nodes, 1).await), (vec!["used".into()], vec!["a".into()]));

    send(&admin, Method::DELETE, &format!("{PODS}/web"), Value::Null).await;
    send(&admin, Method::DELETE, &format!("{CONFIG_MAPS}/used"), Value::Null).await;
    assert_eq!(next(&mut config_map).await.err(), Some(403), "the node authorizer");
    send(&admin, Method::DELETE, &format!("{RBAC}/clusterrolebindings/watch-list-nodes"), Value::Null).await;
    create(&admin, "/api/v1/nodes", "b", json!({})).await;
    assert_eq!(next(&mut nodes).await.err(), Some(403), "RBAC");
    assert_eq!(names(&mut pods, 1).await, ["web"]);
}

/// The first heartbeat comes within ten seconds.
#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_advances_idle_subscriptions_and_ends_those_without_a_right() {
    let world = world();
    let (admin, feed) = (admin(&world), Feed::new(node(&world)));
    allow(&admin, "system:node:a", &["watch"], "secrets").await;
    let from = create(&admin, SERVICES, "web", json!({})).await;
    let mut pods = opened(feed.subscribe(OWN_PODS, from, &[])).await;
    let mut secrets = opened(feed.subscribe("/api/v1/secrets", from, &[])).await;
    let mut services = opened(feed.replicate(Kind::Services, &[])).await;
    assert_eq!(names(&mut services, 1).await, ["web"]);
    send(&admin, Method::DELETE, &format!("{RBAC}/clusterroles/watch-secrets"), Value::Null).await;
    let last = create(&admin, CONFIG_MAPS, "other", json!({})).await;
    assert_eq!(next(&mut secrets).await.err(), Some(403));
    until(|| pods.revision() == last && services.revision() == last).await;
    assert_eq!(metric(&world, "knarr_feed_ticks_total{resource=\"services\"}"), 0);

    // Watches that reach their timeout are opened again, and the client notices nothing.
    world.gateway.machinery.hub().end_watches();
    create(&admin, PODS, "later", pod_with_config_map("x")).await;
    create(&admin, SERVICES, "later", json!({})).await;
    assert_eq!([names(&mut pods, 1).await, names(&mut services, 1).await], [["later"]; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_moves_to_a_master_that_lags_without_a_gap_a_duplicate_or_a_snapshot() {
    let group = MemoryStore::new();
    let member = MemoryMember::join(&group);
    let over = |store| World::over(store, "127.0.0.1:0", FlowLimits::default(), REQUEST_TIMEOUT);
    let (first, second) = (over(group.clone()), over(member.clone()));
    let (writer, feed) = (admin(&first), Feed::new(admin(&first)));
    let from = create(&writer, SERVICES, "one", json!({})).await;
    let mut config_maps = opened(feed.subscribe(CONFIG_MAPS, from, &[])).await;
    let mut services = opened(feed.replicate(Kind::Services, &[])).await;
    create(&writer, CONFIG_MAPS, "one", json!({})).await;
    assert_eq!([names(&mut config_maps, 1).await, names(&mut services, 1).await], [["one"]; 2]);

    feed.move_to(admin(&second));
    until(|| (metric(&first, "knarr_feeds"), metric(&second, "knarr_feeds")) == (0, 1)).await;
    for path in [CONFIG_MAPS, SERVICES] {
        create(&admin(&second), path, "two", json!({})).await;
    }
    assert_eq!([names(&mut config_maps, 1).await, names(&mut services, 1).await], [["two"]; 2]);
    assert_eq!(metric(&second, "knarr_feed_snapshots_total{resource=\"services\"}"), 0);

    // A master without a leader ends the feed, and refuses the next one.
    member.update_status(|standing| standing.serves = false);
    let is_unavailable = |update| matches!(update, Update::Interrupted(Error::Refused { code: 503, .. }));
    while !is_unavailable(next(&mut config_maps).await.expect("no refusal")) {}
    create(&writer, CONFIG_MAPS, "three", json!({})).await;
    feed.move_to(admin(&first));
    while !matches!(next(&mut config_maps).await.expect("no refusal"), Update::Opened) {}
    assert_eq!(names(&mut config_maps, 1).await, ["three"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_revision_gets_a_410_or_a_snapshot_that_all_share() {
    let group = MemoryStore::new();
    let over = |store| World::over(store, "127.0.0.1:0", FlowLimits::default(), REQUEST_TIMEOUT);
    let before = over(group.clone());
    let old = create(&admin(&before), SERVICES, "one", json!({})).await;
    create(&admin(&before), SERVICES, "two", json!({})).await;
    let last = create(&admin(&before), SERVICES, "three", json!({})).await;
    group.compact(KeySpace::Cluster, group.revision(KeySpace::Cluster)).await.expect("compacted");
    let world = over(group);
    let feed = Feed::new(admin(&world));
    assert_eq!(refusal(feed.subscribe(SERVICES, old, &[])).await, 410);
    // The last revision does not exist, as after a restore.
    for revision in [old, 0, last + 100] {
        let mut tracker = opened(feed.track(Kind::Services, revision, &[])).await;
        let update = next(&mut tracker).await;
        assert!(matches!(update, Ok(Update::Reached { revision, bytes: 100.. }) if revision == last), "{update:?}");
    }
    assert_eq!(metric(&world, "knarr_feed_snapshots_total{resource=\"services\"}"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_does_not_read_holds_up_no_other_and_loses_nothing() {
    let world = world();
    let (admin, feed) = (admin(&world), Feed::new(admin(&world)));
    let from = create(&admin, SERVICES, "first", json!({})).await;
    let mut slow = opened(feed.subscribe(CONFIG_MAPS, from, &[])).await;
    let mut quick = opened(feed.subscribe(CONFIG_MAPS, from, &[])).await;
    let written: Vec<String> = (0..8).map(|number| format!("large-{number}")).collect();
    for name in &written {
        create(&admin, CONFIG_MAPS, name, json!({"data": {"a": "x".repeat(700_000)}})).await;
        assert_eq!(names(&mut quick, 1).await, [name.as_str()]);
    }
    until(|| metric(&world, "apiserver_longrunning_requests{verb=\"WATCH\"}") == 1).await;
    assert_eq!(slow.revision(), from);
    assert_eq!(names(&mut slow, written.len()).await, written);
}

/// Opens a feed with these bytes as its commands, and leaves its request open.
async fn open_raw(world: &World, commands: Vec<u8>) -> Incoming {
    let io = TokioIo::new(world.admin().tls(b"h2").await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let frame = Ok::<_, Infallible>(http_body::Frame::data(Bytes::from(commands)));
    let body = StreamBody::new(stream::iter([frame]).chain(stream::pending()));
    let request = Request::post(format!("https://localhost{PATH}")).body(body).unwrap();
    sender.send_request(request).await.expect("a response").into_body()
}

fn subscribe(id: u32, revision: u64, path: &str) -> Vec<u8> {
    let mut out = Vec::new();
    Command::Subscribe { id, revision, target: Target { path, ..Target::default() }.encode().unwrap() }.write(&mut out);
    out
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_overtakes_a_large_object() {
    let world = world();
    let admin = admin(&world);
    let from = create(&admin, SERVICES, "first", json!({})).await;
    create(&admin, CONFIG_MAPS, "large", json!({"data": {"a": "x".repeat(900_000)}})).await;
    create(&admin, PODS, "web", pod_with_config_map("x")).await;
    let mut body = open_raw(&world, [subscribe(1, from, CONFIG_MAPS), subscribe(2, from, OWN_PODS)].concat()).await;
    let (mut reader, mut completed, mut pieces) = (FrameReader::default(), Vec::new(), 0);
    while completed.len() < 2 {
        match reader.next_frame().expect("a valid frame") {
            None => reader.push(&body.frame().await.unwrap().unwrap().into_data().unwrap()),
            Some(Frame::Piece { id: 1, data }) if data.len() == PIECE_BYTES_MAX => pieces += 1,
            Some(Frame::Message { id, .. }) => completed.push((id, pieces)),
            Some(frame) => assert!(matches!(frame, Frame::Opened { .. } | Frame::Progress { .. }), "{frame:?}"),
        }
    }
    assert!(matches!(completed[..], [(2, 0..=1), (1, 54)]), "{completed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn services_that_a_pod_has_hurried_arrive_once_each() {
    let world = world();
    let (admin, feed) = (admin(&world), Feed::new(node(&world)));
    let from = create(&admin, SERVICES, "first", json!({})).await;
    let mut pods = opened(feed.subscribe(OWN_PODS, from, &[])).await;
    let mut services = opened(feed.replicate(Kind::Services, &[])).await;
    assert_eq!(names(&mut services, 1).await, ["first"]);
    for name in ["a", "b", "c"] {
        create(&admin, SERVICES, name, json!({})).await;
        create(&admin, PODS, name, pod_with_config_map("x")).await;
        assert_eq!([names(&mut pods, 1).await, names(&mut services, 1).await], [[name]; 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_breaks_the_protocol_loses_its_feed() {
    let world = world();
    for commands in [vec![9, 0, 0], vec![1, 0, 0xff, 0xff, 0x7f], subscribe(1, 1, CONFIG_MAPS).repeat(2)] {
        // The body ends, or is reset because the request is still open.
        let ended = tokio::time::timeout(Duration::from_secs(120), open_raw(&world, commands).await.collect()).await;
        assert!(ended.is_ok());
    }
    until(|| metric(&world, "knarr_feeds") == 0).await;
}
