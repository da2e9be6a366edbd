//! Goal: the forwarder connects a client to a ready master, closes the connection when it must switch masters, and
//! then connects the client to another master. Method: the masters are TLS servers on loopback that answer /readyz as
//! told and return their name. The timeouts are short, but long enough for a busy machine.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use knarr_gateway::forwarder::{Forwarder, REPLACED_PROBES_MAX, Timeouts};
use knarr_gateway::readiness::{Group, Readiness};
use knarr_gateway::{drain, health, listen, tls};
use tokio::sync::watch;

use crate::support::Pki;

const PATIENCE: Timeouts = Timeouts {
    probe_interval: Duration::from_millis(20),
    silence: Duration::from_secs(1),
    trial: Duration::from_secs(1),
};

/// The `code` of a master that is about to stop.
const LEAVING: u16 = 1;

/// A master. `code` is its response to /readyz; 0 for no response at all.
struct Master {
    address: SocketAddr,
    code: Arc<AtomicU16>,
    requests: Arc<AtomicU32>,
    stop: watch::Sender<bool>,
}

fn master(pki: &Pki) -> Master {
    master_of(pki, None)
}

/// Starts a master. `group` is the value of the header that names the master's group.
fn master_of(pki: &Pki, group: Option<&'static str>) -> Master {
    let listener = listen::bind("127.0.0.1:0".parse().unwrap()).expect("a port");
    let address = listener.local_addr().expect("bound");
    let (code, stop) = (Arc::new(AtomicU16::new(200)), watch::Sender::new(false));
    let requests = Arc::new(AtomicU32::new(0));
    let (answered, counted) = (code.clone(), requests.clone());
    let handler: listen::Handler = Arc::new(move |_, request| {
        let answered = answered.clone();
        counted.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let code = answered.load(Ordering::Relaxed);
            if code == 0 {
                std::future::pending::<()>().await;
            }
            let health = health::Health::default();
            health.set("own", code == 200);
            group.inspect(|group| health.set_group(group).expect("a header"));
            let mut reply = health.respond(request.uri().path(), &Default::default(), |_| true).expect("a health path");
            if code == LEAVING {
                reply.headers_mut().insert(drain::LEAVING, 1.into());
            }
            reply
        })
    });
    let served = listen::serve(
        tokio::net::TcpListener::from_std(listener).expect("a listener"),
        pki.server_tls(),
        Arc::default(),
        handler,
        stop.subscribe(),
        Duration::ZERO,
    );
    tokio::spawn(served);
    Master { address, code, requests, stop }
}

/// A forwarder to these masters, and its address.
fn forwarder(pki: &Pki, own: Option<SocketAddr>, masters: &[&Master]) -> (Forwarder, SocketAddr) {
    forwarder_with(pki, own, masters, PATIENCE)
}

fn forwarder_with(
    pki: &Pki,
    own: Option<SocketAddr>,
    masters: &[&Master],
    timeouts: Timeouts,
) -> (Forwarder, SocketAddr) {
    let trusting = tls::config_with_ca(pki.ca.as_bytes()).expect("a CA");
    let made = Forwarder::new(trusting, own, timeouts);
    made.set_masters(masters.iter().map(|master| master.address).collect());
    let listener = listen::bind("127.0.0.1:0".parse().unwrap()).expect("a port");
    let address = listener.local_addr().expect("bound");
    made.serve(listener).expect("serving");
    (made, address)
}

async fn until(what: &str, check: impl Fn() -> bool) {
    for _ in 0..12_000 {
        if check() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not within 120 s: {what}");
}

/// Waits until the forwarder chooses a master that is not in `left`.
async fn chosen_but(forwarder: &Forwarder, left: &[SocketAddr]) -> SocketAddr {
    let found = std::sync::OnceLock::new();
    let look = || forwarder.chosen().is_some_and(|now| !left.contains(&now) && found.set(now).is_ok());
    until("another master is chosen", look).await;
    *found.get().expect("set by the check")
}

type Sender = hyper::client::conn::http1::SendRequest<Empty<Bytes>>;

/// Sends one request through the forwarder. Returns the code, and the connection for further requests. While the
/// forwarder switches to another master, it may close a new connection at any moment. Clients then connect again, and
/// so does this function.
async fn ask(pki: &Pki, at: SocketAddr) -> (u16, Sender) {
    for _ in 0..6_000 {
        if let Some(answer) = ask_once(pki, at).await {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("no master responds");
}

async fn ask_once(pki: &Pki, at: SocketAddr) -> Option<(u16, Sender)> {
    let connector = tokio_rustls::TlsConnector::from(tls::config_with_ca(pki.ca.as_bytes()).expect("a CA"));
    let tcp = tokio::net::TcpStream::connect(at).await.expect("the forwarder listens");
    let stream = connector.connect(rustls::pki_types::ServerName::from(at.ip()), tcp).await.ok()?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.ok()?;
    tokio::spawn(async move { drop(connection.await) });
    let request = http::Request::get("/readyz").header("host", "m").body(Empty::new()).expect("a request");
    let answer = sender.send_request(request).await.ok()?;
    let code = answer.status().as_u16();
    answer.into_body().collect().await.ok()?;
    Some((code, sender))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_dies_or_falls_silent_is_left() {
    let pki = Pki::new();
    let masters = [master(&pki), master(&pki), master(&pki)];
    let (forwarder, at) = forwarder(&pki, None, &masters.each_ref());
    // The forwarder accepts connections before it has chosen a master.
    assert_eq!(ask(&pki, at).await.0, 200);
    let of = |address: SocketAddr| masters.iter().find(|master| master.address == address).expect("ours");
    let first = of(chosen_but(&forwarder, &[]).await);
    let (_, open) = ask(&pki, at).await;
    first.stop.send_replace(true);
    until("the connection of a dead master is closed", || open.is_closed()).await;
    let second = of(chosen_but(&forwarder, &[first.address]).await);
    let (code, open) = ask(&pki, at).await;
    assert_eq!(code, 200);
    second.code.store(0, Ordering::Relaxed);
    until("the connection of a silent master is closed", || open.is_closed()).await;
    chosen_but(&forwarder, &[first.address, second.address]).await;
    assert_eq!(ask(&pki, at).await.0, 200);
    let new = master(&pki);
    forwarder.set_masters(vec![new.address]);
    until("one that is no master any more is left", || forwarder.chosen() == Some(new.address)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_master_keeps_its_connections_while_no_other_is_ready() {
    let pki = Pki::new();
    let only = master(&pki);
    let (forwarder, at) = forwarder(&pki, None, &[&only]);
    chosen_but(&forwarder, &[]).await;
    let (_, open) = ask(&pki, at).await;
    only.code.store(0, Ordering::Relaxed);
    tokio::time::sleep(2 * PATIENCE.silence).await;
    assert!(!open.is_closed() && forwarder.chosen() == Some(only.address));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_to_a_leaving_master_lasts_until_its_client_pauses() {
    let (pki, long) = (Pki::new(), Duration::from_secs(600));
    for probe_interval in [long, PATIENCE.probe_interval] {
        let (old, new) = (master(&pki), master(&pki));
        let (forwarder, at) =
            forwarder_with(&pki, None, &[&old], Timeouts { probe_interval, silence: long, trial: long });
        chosen_but(&forwarder, &[]).await;
        let (_, mut open) = ask(&pki, at).await;
        old.code.store(LEAVING, Ordering::Relaxed);
        forwarder.set_masters(vec![old.address, new.address]);
        chosen_but(&forwarder, &[old.address]).await;
        assert_eq!(ask(&pki, at).await.0, 200);
        if probe_interval == long {
            let request = http::Request::get("/livez").header("host", "m").body(Empty::new()).unwrap();
            open.ready().await.unwrap();
            assert!(open.send_request(request).await.unwrap().headers().contains_key(drain::LEAVING));
        } else {
            until("the idle connection is closed", || open.is_closed()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_own_server_comes_first_while_it_is_ready() {
    let pki = Pki::new();
    let masters = [master(&pki), master(&pki)];
    let own = masters[1].address;
    let (forwarder, _) = forwarder(&pki, Some(own), &masters.each_ref());
    until("the own is chosen", || forwarder.chosen() == Some(own)).await;
    masters[1].code.store(500, Ordering::Relaxed);
    until("the other is chosen", || forwarder.chosen() == Some(masters[0].address)).await;
    masters[1].code.store(200, Ordering::Relaxed);
    until("the own is chosen again", || forwarder.chosen() == Some(own)).await;
    // The forwarder stays with a master even if no master is ready. An election makes masters unready only briefly, and
    // the connections should survive that.
    for master in &masters {
        master.code.store(500, Ordering::Relaxed);
    }
    tokio::time::sleep(PATIENCE.probe_interval * 10).await;
    assert!(forwarder.chosen().is_some());
    masters[0].code.store(200, Ordering::Relaxed);
    until("the one that is ready", || forwarder.chosen() == Some(masters[0].address)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_returns_to_its_master_once_the_cluster_lists_it_again() {
    let pki = Pki::new();
    let masters = [master(&pki), master(&pki)];
    let addresses = masters.each_ref().map(|master| master.address);
    let nodes: Vec<Forwarder> = (0..24).map(|_| forwarder(&pki, None, &masters.each_ref()).0).collect();
    let at = |master: usize| nodes.iter().filter(|node| node.chosen() == Some(addresses[master])).count();
    masters[0].code.store(500, Ordering::Relaxed);
    until("all are at the second", || at(1) == nodes.len()).await;
    masters[0].code.store(200, Ordering::Relaxed);
    nodes.iter().for_each(|node| node.set_serving(addresses.to_vec()));
    // This fails by chance once in eight million runs, when all 24 nodes rank the same master first.
    until("both have nodes", || at(0) > 0 && at(1) > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_moves_on_to_a_later_group_and_never_back() {
    let pki = Pki::new();
    let (old, new) = (master_of(&pki, Some("old/0/0/2")), master_of(&pki, Some("new/1/50/1")));
    let (unrelated, unnamed) = (master_of(&pki, Some("other/1/50/1")), master(&pki));
    let (forwarder, at) = forwarder(&pki, None, &[&old]);
    until("the old master is chosen", || forwarder.chosen() == Some(old.address)).await;
    forwarder.set_masters(vec![old.address, new.address]);
    old.code.store(500, Ordering::Relaxed);
    assert_eq!(chosen_but(&forwarder, &[old.address]).await, new.address);
    let later = Group { id: "new".into(), recoveries: 1, founded: 50 };
    assert_eq!(forwarder.group().as_ref(), Some(&later));

    old.code.store(200, Ordering::Relaxed);
    forwarder.set_masters(vec![old.address, unrelated.address, unnamed.address]);
    until("no master is chosen", || forwarder.chosen().is_none()).await;
    assert!(ask_once(&pki, at).await.is_none(), "not even as a last resort");
    assert_eq!((forwarder.chosen(), forwarder.group()), (None, Some(later)));
}

/// Gives the forwarder a fake shared connection on which `member` responds. If `member` is None, nobody responds.
/// Returns the counter of the probes on that connection.
fn share_connection(forwarder: &Forwarder, member: Arc<parking_lot::Mutex<Option<u64>>>) -> Arc<AtomicU32> {
    share_connection_with_factor(forwarder, member, 1)
}

fn share_connection_with_factor(
    forwarder: &Forwarder,
    member: Arc<parking_lot::Mutex<Option<u64>>>,
    poll_factor: u32,
) -> Arc<AtomicU32> {
    let probes = Arc::new(AtomicU32::new(0));
    let counted = probes.clone();
    forwarder.share_connection(Box::new(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        let Some(member) = *member.lock() else { return Box::pin(std::future::pending()) };
        let response = http::Response::builder()
            .header(health::GROUP, format!("a/0/0/{member}"))
            .header(health::LEASE_INTERVAL, 60)
            .header(health::POLL_FACTOR, poll_factor)
            .body(());
        Box::pin(std::future::ready(response.ok().as_ref().map(Readiness::from_response)))
    }));
    probes
}

async fn until_it_rises(what: &str, count: &AtomicU32) {
    let before = count.load(Ordering::Relaxed);
    until(what, || count.load(Ordering::Relaxed) > before + 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_move_to_the_shared_connection() {
    let pki = Pki::new();
    let only = master_of(&pki, Some("a/0/0/1"));
    let (forwarder, _) = forwarder(&pki, None, &[&only]);
    let shared = share_connection(&forwarder, Arc::new(Some(1).into()));
    until_it_rises("it shares one", &shared).await;
    let requests = only.requests.load(Ordering::Relaxed);
    until_it_rises("it keeps sharing", &shared).await;
    assert_eq!((only.requests.load(Ordering::Relaxed), forwarder.lease_interval_seconds()), (requests, Some(60)));
}

/// Counts the probes while the node renews its Lease 60 times. The run is too short for a periodic probe to be due.
async fn probes_during_renewals(poll_factor: u32) -> u32 {
    let pki = Pki::new();
    let only = master_of(&pki, Some("a/0/0/1"));
    let (forwarder, _) = forwarder_with(&pki, None, &[&only], Timeouts::default());
    let probes = share_connection_with_factor(&forwarder, Arc::new(Some(1).into()), poll_factor);
    until("it shares a connection", || probes.load(Ordering::Relaxed) > 0).await;
    let before = probes.load(Ordering::Relaxed);
    for _ in 0..60 {
        // The runtime has one thread, so the forwarder gets back to its wait during this sleep.
        tokio::time::sleep(Duration::from_millis(1)).await;
        forwarder.record_renewal();
    }
    tokio::task::yield_now().await;
    probes.load(Ordering::Relaxed) - before
}

#[tokio::test]
async fn renewals_replace_most_probes_in_a_large_cluster() {
    let probes = probes_during_renewals(30).await;
    assert!((1..=60 / (REPLACED_PROBES_MAX + 1)).contains(&probes), "{probes}");
}

#[tokio::test]
async fn renewals_do_not_affect_the_probes_in_a_smaller_cluster() {
    assert_eq!(probes_during_renewals(10).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_is_probed_again_once_the_renewals_end() {
    let pki = Pki::new();
    let only = master_of(&pki, Some("a/0/0/1"));
    let (forwarder, _) = forwarder(&pki, None, &[&only]);
    let probes = share_connection_with_factor(&forwarder, Arc::new(Some(1).into()), 30);
    until_it_rises("it shares a connection", &probes).await;
    forwarder.record_renewal();
    until_it_rises("it probes again", &probes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_master_is_left_if_the_shared_connection_is_silent_or_leads_to_another() {
    let pki = Pki::new();
    for responder in [None, Some(2)] {
        let (old, new) = (master_of(&pki, Some("a/0/0/1")), master_of(&pki, Some("a/0/0/2")));
        let (forwarder, _) = forwarder(&pki, None, &[&old]);
        let member = Arc::new(parking_lot::Mutex::new(Some(1)));
        until_it_rises("it shares a connection", &share_connection(&forwarder, member.clone())).await;
        forwarder.set_masters(vec![old.address, new.address]);
        old.stop.send_replace(true);
        *member.lock() = responder;
        assert_eq!(chosen_but(&forwarder, &[old.address]).await, new.address);
    }
}
