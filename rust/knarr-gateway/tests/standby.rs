//! Goal: a node's pair and the masters' holds work together through every kind of loss, and only nodes get holds.
//! Method: real gateways on one store in memory. Each is reached through a TCP relay, which can fall silent.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use knarr_client::{ApiRequest, Client, Config, Error, MasterPair, PairOptions};
use knarr_gateway::flow::FlowLimits;
use knarr_gateway::gateway::REQUEST_TIMEOUT;
use knarr_gateway::{listen, tls};
use knarr_standby::Group;
use knarr_store::MemoryStore;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{Pair, Pki, World, next_piece};

/// So many nodes that moves are paced, and so few that a dial waits less than two seconds.
const PACED: u64 = 101;
const PATIENCE: Duration = Duration::from_secs(120);
const HOLD: &str = "/knarr/v1/standby?role=primary";
const OWN_PODS: &str = "/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn";

/// Relays TCP connections, and counts them.
struct Wire {
    address: SocketAddr,
    is_silent: watch::Sender<bool>,
    connections: Arc<AtomicUsize>,
}

impl Wire {
    async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (is_silent, connections) = (watch::Sender::new(false), Arc::<AtomicUsize>::default());
        let wire = Self { address: listener.local_addr().unwrap(), is_silent, connections: connections.clone() };
        let is_silent = wire.is_silent.subscribe();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(Self::relay(client, server, is_silent.clone()));
            }
        });
        wire
    }

    async fn relay(mut client: TcpStream, server: SocketAddr, mut is_silent: watch::Receiver<bool>) {
        let Ok(mut server) = TcpStream::connect(server).await else { return };
        let mut copying = std::pin::pin!(tokio::io::copy_bidirectional(&mut client, &mut server));
        while is_silent.wait_for(|is_silent| !is_silent).await.is_ok() {
            tokio::select! {
                biased;
                _ = is_silent.wait_for(|is_silent| *is_silent) => {}
                _ = &mut copying => return,
            }
        }
    }
}

struct Master {
    world: World,
    /// The ways of the nodes, and of the other masters.
    for_nodes: Wire,
    for_masters: Wire,
}

impl Master {
    fn address(&self) -> String {
        self.for_nodes.address.to_string()
    }

    fn set_silent(&self, is_silent: bool) {
        self.for_nodes.is_silent.send_replace(is_silent);
        self.for_masters.is_silent.send_replace(is_silent);
    }

    fn counts(&self) -> (usize, usize) {
        self.world.gateway.holds.counts()
    }
}

struct Masters {
    pki: Arc<Pki>,
    all: Vec<Master>,
}

impl Masters {
    async fn start(count: usize, nodes: u64) -> Self {
        let (pki, store, mut all) = (Arc::new(Pki::new()), MemoryStore::new(), Vec::new());
        for member in 1..=count {
            let world = World::of(pki.clone(), store.clone(), "127.0.0.1:0", FlowLimits::default(), REQUEST_TIMEOUT);
            world.gateway.health.set_group(&format!("a/0/0/{member}")).expect("a header");
            world.gateway.announce(10, nodes);
            all.push(Master {
                for_nodes: Wire::to(world.address).await,
                for_masters: Wire::to(world.address).await,
                world,
            });
        }
        for master in &all {
            let others = all.iter().filter(|other| other.address() != master.address());
            let trusting = tls::config_with_ca(pki.ca.as_bytes()).expect("a CA");
            master.world.gateway.holds.set_peers(trusting, others.map(|other| other.for_masters.address).collect());
        }
        // A master reports only peers that it has heard from.
        until("all have probed", || all.iter().all(|master| count == 1 || has_been_probed(master, count))).await;
        Self { pki, all }
    }

    fn client(&self, server: &str, credentials: &Pair) -> Client {
        let (certificate, key) = (credentials.certificate.clone().into(), credentials.key.clone().into());
        let (servers, ca) = (vec![format!("https://{server}")], self.pki.ca.clone().into());
        Client::new(&Config { servers, ca, certificate, key, ..Config::default() }).expect("a client")
    }

    fn node_certificate(&self) -> Pair {
        self.pki.client("system:node:n", &["system:nodes"])
    }

    fn pair_with(&self, credentials: &Pair, options: PairOptions) -> MasterPair {
        let pair = MasterPair::new(&self.client("localhost", credentials), options);
        pair.set_masters(&self.all.iter().map(Master::address).collect::<Vec<_>>());
        pair.start();
        pair
    }

    /// A node that has its holds, with its primary and its standby. It never finds a master silent by itself.
    async fn node(&self) -> (MasterPair, &Master, &Master) {
        self.node_with(PairOptions { silence: Some(10 * PATIENCE), ..PairOptions::default() }).await
    }

    async fn node_with(&self, options: PairOptions) -> (MasterPair, &Master, &Master) {
        let pair = self.pair_with(&self.node_certificate(), options);
        let holds = |address: Option<Arc<str>>| address.map(|address| self.at(&address).counts());
        let has_holds = || (holds(pair.primary()), holds(pair.standby())) == (Some((1, 0)), Some((0, 1)));
        until("the node has its holds", || pair.is_settled() && has_holds()).await;
        let (primary, standby) = (self.at(&pair.primary().unwrap()), self.at(&pair.standby().unwrap()));
        (pair, primary, standby)
    }

    fn at(&self, address: &str) -> &Master {
        self.all.iter().find(|master| master.address() == address).expect("one of ours")
    }

    /// A client that connects through the pair's forwarder.
    fn through_relay(&self, pair: &MasterPair) -> Client {
        let listener = listen::bind("127.0.0.1:0".parse().unwrap()).expect("a port");
        let address = listener.local_addr().unwrap().to_string();
        pair.relay(listener).expect("a listener");
        self.client(&address, &self.node_certificate())
    }
}

/// Whether the master has answered two rounds of probes.
fn has_been_probed(master: &Master, masters: usize) -> bool {
    let text = master.world.gateway.metrics_text();
    let requests = text.lines().filter(|line| line.starts_with("apiserver_request_total{"));
    requests.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum::<usize>() >= 2 * masters
}

async fn until(what: &str, check: impl Fn() -> bool) {
    let checking = async {
        while !check() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, checking).await.expect(what);
}

async fn until_primary(pair: &MasterPair, master: &Master) {
    until("the node has moved", || pair.primary().as_deref() == Some(&master.address())).await;
}

fn call(method: Method, path: &str) -> ApiRequest {
    let json = HeaderValue::from_static("application/json");
    let (path, body) = (path.to_owned(), bytes::Bytes::new());
    ApiRequest { method, path, body, content_type: json.clone(), accept: json, timeout: PATIENCE }
}

/// The member id of the master that gets the client's requests.
async fn member_behind(client: &Client) -> Result<usize, Error> {
    let head = client.request_head(&call(Method::GET, "/readyz?once")).await?;
    Ok(head.headers()["knarr-group"].to_str().unwrap().rsplit('/').next().unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_silent_loss_the_node_moves_on_its_open_connection() {
    let masters = Masters::start(2, PACED).await;
    let (pair, primary, standby) = masters.node().await;
    let (requests, relayed) = (pair.requests(), masters.through_relay(&pair));
    let mut watch = requests.stream(&call(Method::GET, OWN_PODS)).await.unwrap().expect("allowed");
    let mut relayed_watch = relayed.stream(&call(Method::GET, OWN_PODS)).await.unwrap().expect("allowed");
    primary.set_silent(true);
    let (write, read) = (call(Method::DELETE, "/api/v1/nodes/n"), call(Method::GET, "/livez"));
    let (written, read) = tokio::join!(requests.request(&write), requests.request(&read));
    assert!(matches!(&written, Err(Error::Broken(why)) if why.ends_with("is unknown")), "{written:?}");
    assert_eq!(read.expect("a read is repeated").code, 200);
    assert!(matches!(watch.next().await, Err(Error::Broken(_))));
    requests.stream(&call(Method::GET, OWN_PODS)).await.unwrap().expect("allowed");
    until("the standby knows its new role", || standby.counts() == (1, 0)).await;
    assert_eq!(standby.for_nodes.connections.load(Ordering::Relaxed), 1);
    assert!(matches!(relayed_watch.next().await, Err(Error::Broken(_))));
    assert_eq!(relayed.request(&call(Method::GET, "/livez")).await.unwrap().code, 200);

    primary.set_silent(false);
    until_primary(&pair, primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_does_not_wait_at_a_lost_standby() {
    let masters = Masters::start(3, PACED).await;
    let (pair, primary, standby) = masters.node().await;
    standby.set_silent(true);
    let renewal = call(Method::PUT, "/livez");
    assert!(matches!(pair.lease().request(&renewal).await, Err(Error::Broken(_))));
    pair.lease().request(&renewal).await.expect("another master responds");
    until("the third is the standby", || pair.standby().is_some_and(|now| *now != standby.address())).await;
    assert_eq!(pair.primary().as_deref(), Some(&*primary.address()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_that_has_timed_out_is_followed_by_one_at_the_primary() {
    let masters = Masters::start(2, PACED).await;
    let (pair, _, standby) = masters.node().await;
    standby.for_nodes.is_silent.send_replace(true);
    let renewal = call(Method::PUT, "/livez");
    let hasty = ApiRequest { timeout: Duration::from_millis(50), ..renewal.clone() };
    assert!(matches!(pair.lease().request(&hasty).await, Err(Error::Timeout(_))));
    pair.lease().request(&renewal).await.expect("the primary responds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_alone_is_cut_off_moves_too() {
    let masters = Masters::start(2, PACED).await;
    let (pair, primary, standby) = masters.node_with(PairOptions::default()).await;
    primary.for_nodes.is_silent.send_replace(true);
    assert_eq!(pair.requests().request(&call(Method::GET, "/livez")).await.unwrap().code, 200);
    until_primary(&pair, standby).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_ends_is_left_and_requests_fail_when_none_is_left() {
    let masters = Masters::start(2, 1).await;
    let (pair, primary, standby) = masters.node().await;
    primary.world.stop();
    until_primary(&pair, standby).await;
    standby.world.stop();
    until("no master is left", || pair.primary().is_none()).await;
    assert!(matches!(pair.requests().request(&call(Method::GET, "/livez")).await, Err(Error::Unreachable(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_is_about_to_stop_serves_and_waits_for_nodes_with_and_without_a_hold() {
    let masters = Masters::start(2, PACED).await;
    let (pair, primary, standby) = masters.node().await;
    let polling = primary.world.client(Some(&masters.node_certificate()));
    let mut connection = polling.h1().await;
    assert_eq!(connection.send_request(polling.request("GET", "/readyz", &[], "")).await.unwrap().status(), 200);
    assert_eq!(primary.world.gateway.hand_over(), 2);
    let (code, checks) = polling.ask("GET", "/readyz?once", &[], "").await;
    assert!(code == 500 && checks.contains("[-]shutdown failed"), "{checks}");
    assert!(polling.response("GET", "/readyz?once", &[], "").await.headers().contains_key("knarr-leaving"));
    assert_eq!(primary.world.admin().ask("GET", "/api/v1/pods", &[], "").await.0, 200);
    until_primary(&pair, standby).await;
    until("the node has let go", || primary.counts().0 == 0).await;
    drop(connection);
    until("the wait ends", || primary.world.gateway.hand_over() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_own_server_comes_first_while_it_is_ready() {
    let masters = Masters::start(2, PACED).await;
    let (own, other) = (&masters.all[0], &masters.all[1]);
    let pair = masters.node_with(PairOptions { own: Some(own.address()), ..PairOptions::default() }).await.0;
    assert_eq!(member_behind(&masters.through_relay(&pair)).await, Ok(1));
    own.world.gateway.health.set("test", false);
    until_primary(&pair, other).await;
    own.world.gateway.health.set("test", true);
    until_primary(&pair, own).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_master_has_two_connections_announces_changes_and_may_be_slow() {
    let masters = Masters::start(1, 1).await;
    let (only, request) = (&masters.all[0], call(Method::GET, "/livez"));
    let options = PairOptions { silence: Some(Duration::from_millis(100)), ..PairOptions::default() };
    let pair = masters.pair_with(&masters.node_certificate(), options);
    let mut watch = pair.requests().stream(&call(Method::GET, OWN_PODS)).await.unwrap().expect("allowed");
    pair.lease().request(&request).await.unwrap();
    until("the node has its hold", || only.counts() == (1, 0)).await;
    only.world.gateway.announce(30, 1);
    until("the node knows the interval", || pair.lease_interval_seconds() == Some(30)).await;

    only.set_silent(true);
    let recovery = async {
        until("the master counts as silent", || !pair.is_settled()).await;
        only.set_silent(false);
    };
    let lease = pair.lease();
    assert_eq!(tokio::join!(lease.request(&request), recovery).0.unwrap().code, 200);
    let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n"}}"#;
    let json = [("content-type", "application/json")];
    assert_eq!(only.world.admin().ask("POST", "/api/v1/namespaces/default/pods", &json, pod).await.0, 201);
    assert!(watch.next().await.unwrap().is_some());
    assert_eq!(only.for_nodes.connections.load(Ordering::Relaxed), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_moves_on_to_a_later_group_and_never_back() {
    let masters = Masters::start(3, 1).await;
    let [old, new, unrelated] = &masters.all[..] else { unreachable!() };
    new.world.gateway.health.set_group("new/1/50/2").unwrap();
    unrelated.world.gateway.health.set_group("other/1/50/3").unwrap();
    let pair = MasterPair::new(&masters.client("localhost", &masters.node_certificate()), PairOptions::default());
    pair.set_masters(&[old.address()]);
    pair.set_serving(&[old.address()]);
    pair.start();
    until_primary(&pair, old).await;
    pair.set_masters(&[old.address(), new.address()]);
    assert_eq!(member_behind(&pair.requests()).await, Ok(1));
    assert_eq!(new.for_nodes.connections.load(Ordering::Relaxed), 0, "it is not listed as serving");
    old.world.gateway.health.set("test", false);
    until_primary(&pair, new).await;
    let later = Group { id: "new".into(), recoveries: 1, founded: 50 };
    assert_eq!(pair.group().as_ref(), Some(&later));

    let relayed = masters.through_relay(&pair);
    new.world.gateway.health.set_group("a/0/0/1").unwrap();
    assert!(member_behind(&relayed).await.is_err(), "an earlier group has taken the address");

    old.world.gateway.health.set("test", true);
    pair.set_masters(&[old.address(), unrelated.address()]);
    new.world.stop();
    until("no master is left", || pair.primary().is_none()).await;
    assert!(matches!(member_behind(&pair.requests()).await, Err(Error::Unreachable(_))));
    assert!(member_behind(&masters.through_relay(&pair)).await.is_err(), "not even as a last resort");
    assert_eq!(pair.group(), Some(later));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_gets_no_hold_still_leaves_a_master_that_is_not_ready() {
    let masters = Masters::start(2, PACED).await;
    for credentials in [Pki::new().client("system:node:n", &["system:nodes"]), masters.pki.client("bob", &[])] {
        let pair = masters.pair_with(&credentials, PairOptions::default());
        until("the host has two masters", || pair.standby().is_some()).await;
        let (primary, standby) = (masters.at(&pair.primary().unwrap()), masters.at(&pair.standby().unwrap()));
        primary.world.gateway.health.set("test", false);
        until_primary(&pair, standby).await;
        let member = member_behind(&masters.through_relay(&pair)).await.unwrap();
        assert_eq!((masters.all[member - 1].address(), standby.counts()), (standby.address(), (0, 0)));
        primary.world.gateway.health.set("test", true);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_and_administrators_get_holds_and_a_node_only_a_few() {
    let masters = Masters::start(1, 1).await;
    let world = &masters.all[0].world;
    let node = world.client(Some(&masters.node_certificate()));
    assert_eq!(world.client(None).ask("GET", HOLD, &[], "").await.0, 401);
    assert_eq!(world.client(Some(&masters.pki.client("system:node:n", &[]))).ask("GET", HOLD, &[], "").await.0, 403);
    assert_eq!(node.ask("GET", "/knarr/v1/standby?role=standby&peer=x", &[], "").await.0, 400);
    let mut holds = vec![world.admin().response("GET", HOLD, &[], "").await];
    for _ in 0..5 {
        holds.push(node.response("GET", HOLD, &[], "").await);
    }
    for hold in &mut holds {
        assert_eq!(next_piece(hold).await, "ready lease=10 spread=0\n");
    }
    assert!(holds[1].body_mut().frame().await.is_none(), "the node's oldest hold has ended");
    assert!(world.gateway.metrics_text().contains("knarr_standby_nodes{role=\"primary\"} 5\n"));
    drop(holds);
    until("closed holds are forgotten", || masters.all[0].counts() == (0, 0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_new_pod_is_called_before_older_holds() {
    let masters = Masters::start(2, PACED).await;
    let (lost, world) = (&masters.all[0], &masters.all[1].world);
    let (admin, mut holds) = (world.admin(), Vec::new());
    let mut connection = admin.h2().await;
    for number in 0..200 {
        let name = format!("system:node:n{number}");
        let headers = [("impersonate-user", &*name), ("impersonate-group", "system:nodes")];
        let request = admin.request("GET", "/knarr/v1/standby?role=standby&peer=1", &headers, "");
        holds.push(connection.send_request(request).await.unwrap());
    }
    let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n199"}}"#;
    let json = [("content-type", "application/json")];
    assert_eq!(admin.ask("POST", "/api/v1/namespaces/default/pods", &json, pod).await.0, 201);
    lost.world.gateway.hand_over();
    let order = parking_lot::Mutex::new(Vec::new());
    let wait_for_call = async |(number, hold): (usize, &mut _)| {
        while !next_piece(hold).await.ends_with("move\n") {}
        order.lock().push(number);
    };
    futures_util::future::join_all(holds.iter_mut().enumerate().map(wait_for_call)).await;
    let place = |node| order.lock().iter().position(|called| *called == node);
    assert!(place(199) < place(198), "{:?}", order.lock());
}
