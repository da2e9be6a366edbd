//! Connects a host to a working master: it accepts TCP connections on loopback and forwards their bytes unchanged.
//!
//! A kubeconfig can name only one server; on the hosts of a cluster it names this forwarder. All connections go to one
//! chosen master. The forwarder probes that master's `/readyz` once a second; a master with many nodes can ask for a
//! longer interval. The forwarder switches masters if the chosen master is gone, or has been silent for five seconds,
//! or is not ready while another master is ready. The forwarder then closes all connections, and the clients reconnect.
//! If the old master still serves, each connection stays open until its client pauses, so that pending requests get
//! their responses. If a silent master's host still accepts connections, the master is only slow. The forwarder keeps
//! it as long as no other master is ready.
//!
//! ```text
//!            ready                                not ready or silent, and another is ready
//!   chosen ---------> stays               chosen ---------------------------> another
//!            gone, not a member any more
//!   chosen ----------------------------------> another, or none until one answers
//! ```
//! A master prefers its own server whenever that server is ready. Every other host ranks the masters in its own random
//! order, which spreads the nodes over the masters. When a higher-ranked master is restarted or added, the host moves
//! there after a random delay, so that the connections even out again.
//!
//! A recovery or restore creates a new [`Group`] of masters. A master of an earlier or unrelated group counts as gone,
//! even if no other master responds.
//!
//! While the chosen master is ready, the probes share a connection of the agent ([`SharedProbe`]). If such a probe
//! fails or reports anything but ready, the forwarder repeats it on a separate connection. That connection is closed
//! once the shared probe succeeds again. In a large cluster, a successful renewal of the node's Lease replaces a probe.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use knarr_base::BoxFuture;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::health::POLL_FACTOR_USUAL_MAX;
use crate::readiness::{Group, Probe, Readiness};

/// Maximum number of concurrent connections; a node's agent has some dozens.
const CONNECTIONS_MAX: usize = 4_096;

/// How long a busy connection may stay open to a master that is about to stop. The master closes the connection
/// gracefully within this time.
const LEAVING_GRACE: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 8 << 10;

/// Multiplies the probe interval on a cluster's only master, because there is no other master to switch to.
const ONLY_MASTER_FACTOR: u32 = 10;

/// Lease renewals replace at most this many probes in a row, because the master announces its settings only in the
/// response to a probe.
pub const REPLACED_PROBES_MAX: u32 = 5;

/// A node returns to its usual master after a random delay in this range. So a restarted master gets its nodes back
/// gradually, and only after they have resumed their watches at the other masters. The unit is the probe interval,
/// which is one second except in tests.
pub const RETURN_SECONDS: (u64, u64) = (30, 80);

/// Requests /readyz on a client's existing connection through this forwarder. Yields None if there is no response.
pub type SharedProbe = Box<dyn Fn() -> BoxFuture<Option<Readiness>> + Send + Sync>;

/// The timeouts of a forwarder.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The interval between probes of the chosen master.
    pub probe_interval: Duration,
    /// After this time without a response, another master is chosen.
    pub silence: Duration,
    /// The timeout for connecting to a master, and for the response of a candidate master.
    pub trial: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { probe_interval: Duration::from_secs(1), silence: Duration::from_secs(5), trial: Duration::from_secs(1) }
    }
}

/// The current target. `generation` counts the changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Selection {
    generation: u64,
    master: Option<SocketAddr>,
    /// How long busy connections may stay at the previous master.
    grace: Duration,
}

struct ForwarderState {
    tls: Arc<ClientConfig>,
    own: Option<SocketAddr>,
    timeouts: Timeouts,
    masters: watch::Sender<Vec<SocketAddr>>,
    /// The masters that the cluster lists as serving. Other masters may have left the cluster, so they are used only if
    /// the chosen master fails.
    serving: parking_lot::Mutex<Vec<SocketAddr>>,
    /// The newest group of masters that this host has seen.
    group: parking_lot::Mutex<Option<Group>>,
    ranks: RandomState,
    chosen: watch::Sender<Selection>,
    /// Triggers an immediate probe of the chosen master, after a connection has failed.
    probe_requested: Notify,
    /// Notified when the node has renewed its Lease.
    renewed: Notify,
    shared_probe: OnceLock<SharedProbe>,
    /// The latest response of each master.
    responses: parking_lot::Mutex<HashMap<SocketAddr, Readiness>>,
    /// The Lease interval that a ready master announced last.
    lease_interval_seconds: parking_lot::Mutex<Option<u32>>,
}

/// The state that a master reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Ready,
    NotReady,
    /// The master did not respond in time.
    Silent,
    Gone,
}

/// A forwarder that runs until it is dropped.
pub struct Forwarder {
    shared: Arc<ForwarderState>,
    stop: watch::Sender<bool>,
}

impl Forwarder {
    /// Creates a forwarder. `tls` must trust the cluster's CA, and `own` is the master on this host, if any.
    pub fn new(tls: Arc<ClientConfig>, own: Option<SocketAddr>, timeouts: Timeouts) -> Self {
        let shared = ForwarderState {
            tls,
            own,
            timeouts,
            masters: watch::Sender::new(own.into_iter().collect()),
            serving: parking_lot::Mutex::default(),
            group: parking_lot::Mutex::default(),
            ranks: RandomState::new(),
            chosen: watch::Sender::new(Selection::default()),
            probe_requested: Notify::new(),
            renewed: Notify::new(),
            shared_probe: OnceLock::new(),
            responses: parking_lot::Mutex::default(),
            lease_interval_seconds: parking_lot::Mutex::default(),
        };
        Self { shared: Arc::new(shared), stop: watch::Sender::new(false) }
    }

    /// Sets the list of masters. The local master is always included, because it reports its own readiness. An empty
    /// list is ignored: the list comes from a master, so at least one master exists.
    pub fn set_masters(&self, mut masters: Vec<SocketAddr>) {
        if !masters.is_empty() {
            masters.extend(self.shared.own.filter(|own| !masters.contains(own)));
            self.shared.masters.send_if_modified(|known| std::mem::replace(known, masters) != *known);
        }
    }

    /// Sets the masters that the cluster lists as serving. While the chosen master works, the forwarder switches only
    /// to one of these.
    pub fn set_serving(&self, masters: Vec<SocketAddr>) {
        *self.shared.serving.lock() = masters;
    }

    /// Sets the group that this host knew before. Call it before [`Forwarder::register_routes`].
    pub fn set_group(&self, group: Group) {
        *self.shared.group.lock() = Some(group);
    }

    /// Returns the newest group that had a ready master.
    pub fn group(&self) -> Option<Group> {
        self.shared.group.lock().clone()
    }

    /// The target of new connections; None while no master responds.
    pub fn chosen(&self) -> Option<SocketAddr> {
        self.shared.chosen.borrow().master
    }

    /// Makes the forwarder probe the chosen master over a client's connection. Calls after the first have no effect.
    pub fn share_connection(&self, probe: SharedProbe) {
        self.shared.shared_probe.get_or_init(|| probe);
    }

    /// Probes the chosen master now, because a client waits for it.
    pub fn request_probe(&self) {
        self.shared.probe_requested.notify_one();
    }

    /// Records that the node has just renewed its Lease on the shared connection, so the chosen master works.
    pub fn record_renewal(&self) {
        self.shared.renewed.notify_waiters();
    }

    /// How often the masters want a node's Lease renewed; None if they do not say.
    pub fn lease_interval_seconds(&self) -> Option<u32> {
        *self.shared.lease_interval_seconds.lock()
    }

    /// Forwards connections from `listener`. Must be called within a tokio runtime.
    pub fn serve(&self, listener: std::net::TcpListener) -> std::io::Result<()> {
        let listener = TcpListener::from_std(listener)?;
        let (shared, mut stop) = (self.shared.clone(), self.stop.subscribe());
        crate::task::spawn(async move {
            tokio::select! {
                () = accept(&shared, listener) => {}
                () = monitor_master(&shared) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
            // All connections end with the forwarder.
            shared
                .chosen
                .send_modify(|now| *now = Selection { generation: now.generation + 1, ..Selection::default() });
        });
        Ok(())
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

async fn accept(shared: &Arc<ForwarderState>, listener: TcpListener) {
    let permits = Arc::new(tokio::sync::Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok((client, _)) = listener.accept().await else {
            sleep(Duration::from_millis(50)).await; // Too many open files; some will be closed soon.
            continue;
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
        let shared = shared.clone();
        crate::task::spawn(async move {
            let _permit = permit;
            shared.forward(client).await;
        });
    }
}

/// Copies bytes in both directions until both have ended. Notifies `sent` whenever the client sends some.
async fn relay(client: &mut TcpStream, server: &mut TcpStream, sent: &Notify) -> std::io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let requests = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let count @ 1.. = from_client.read(&mut buffer).await? {
            sent.notify_one();
            to_server.write_all(&buffer[..count]).await?;
        }
        to_server.shutdown().await
    };
    let responses = async {
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(requests, responses).map(|_| ())
}

impl ForwarderState {
    /// Forwards one connection until either side closes it or another master is chosen.
    async fn forward(&self, mut client: TcpStream) {
        let mut chosen = self.chosen.subscribe();
        let Some((mut server, master)) = self.dial().await else { return };
        // Ignore errors: without TCP_NODELAY the connection is only slower.
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let begun = chosen.borrow_and_update().generation;
        let sent = Notify::new();
        let moved = async {
            let next = chosen.wait_for(|now| now.generation > begun && now.master != Some(master));
            let grace = next.await.map_or(Duration::ZERO, |now| now.grace);
            let paused = async { while timeout(self.timeouts.probe_interval, sent.notified()).await.is_ok() {} };
            let _ = timeout(grace, paused).await;
        };
        tokio::select! {
            // Whichever side failed, the other one notices the closed connection.
            _ = relay(&mut client, &mut server, &sent) => {}
            () = moved => {}
        }
    }

    /// A connection to the chosen master, or to any that accepts one.
    async fn dial(&self) -> Option<(TcpStream, SocketAddr)> {
        let first = self.chosen.borrow().master;
        let mut masters = first.into_iter().chain(self.other_masters(first)).peekable();
        while let Some(master) = masters.next() {
            // The last master in the list gets a longer timeout, because the network may be slow.
            let limit = if masters.peek().is_some() { self.timeouts.trial } else { self.timeouts.silence };
            if let Ok(Ok(server)) = timeout(limit, TcpStream::connect(master)).await
                && self.is_in_group(master, first).await
            {
                return Some((server, master));
            }
            self.probe_requested.notify_one();
        }
        None
    }

    /// Probes whether a master belongs to the known [`Group`]. If that is the cluster's first group, the chosen master
    /// needs no probe, because no older group exists.
    async fn is_in_group(&self, master: SocketAddr, chosen: Option<SocketAddr>) -> bool {
        let needs_check = self.group.lock().as_ref().is_some_and(|group| Some(master) != chosen || group.founded > 0);
        !needs_check
            || timeout(self.timeouts.silence, self.probe(&mut None, master))
                .await
                .is_ok_and(|health| health != Health::Gone)
    }

    /// Interprets a master's response. This host adopts the master's group if that is newer.
    fn assess_health(&self, master: SocketAddr, readiness: Readiness) -> Health {
        self.responses.lock().insert(master, readiness.clone());
        let (mut known, theirs) = (self.group.lock(), readiness.member.map(|(group, _)| group));
        if known.as_ref().is_some_and(|known| !known.admits(theirs.as_ref())) {
            return Health::Gone;
        }
        if !readiness.ready {
            return Health::NotReady;
        }
        if let Some(theirs) = theirs.filter(|theirs| known.as_ref().is_none_or(|known| theirs.founded > known.founded))
        {
            *known = Some(theirs);
        }
        *self.lease_interval_seconds.lock() = readiness.lease_interval_seconds;
        Health::Ready
    }

    /// Ranks a master; lower is better. A master's rank does not depend on the other masters, so a membership change
    /// moves as few nodes as possible.
    fn rank(&self, master: SocketAddr) -> (bool, u64) {
        (Some(master) != self.own, self.ranks.hash_one(master))
    }

    /// All other masters, the best first.
    fn other_masters(&self, but: Option<SocketAddr>) -> Vec<SocketAddr> {
        let mut found: Vec<SocketAddr> =
            self.masters.borrow().iter().copied().filter(|master| Some(*master) != but).collect();
        found.sort_by_key(|master| self.rank(*master));
        found
    }

    /// Returns the masters worth switching to while `current` is healthy. `due` is the time of the next attempt.
    fn preferred_masters(&self, current: SocketAddr, due: &mut Option<Instant>) -> Vec<SocketAddr> {
        if let Some(own) = self.own {
            return if own == current { Vec::new() } else { vec![own] };
        }
        let mut better = self.other_masters(Some(current));
        better.retain(|master| self.rank(*master) < self.rank(current) && self.serving.lock().contains(master));
        let (first, last) = RETURN_SECONDS;
        let pauses = || first as f64 + (RandomState::new().hash_one(0) % ((last - first) * 100)) as f64 / 100.0;
        if better.is_empty()
            || *due.get_or_insert_with(|| Instant::now() + self.timeouts.probe_interval.mul_f64(pauses()))
                <= Instant::now()
        {
            *due = None;
            return better;
        }
        Vec::new()
    }

    fn select_master(&self, master: Option<SocketAddr>, grace: Duration) {
        self.chosen.send_if_modified(|now| {
            let differs = now.master != master;
            if differs {
                *now = Selection { generation: now.generation + 1, master, grace };
            }
            differs
        });
    }

    /// Returns the first ready master. The probes start shortly after each other and run concurrently. So an earlier
    /// master in the list wins if several are ready, and a dead master causes no delay.
    async fn first_ready(&self, masters: Vec<SocketAddr>) -> Option<SocketAddr> {
        let mut asked: FuturesUnordered<_> = masters
            .into_iter()
            .enumerate()
            .map(|(index, master)| async move {
                sleep(self.timeouts.probe_interval / 20 * index as u32).await;
                let health = timeout(self.timeouts.trial, self.probe(&mut None, master)).await;
                matches!(health, Ok(Health::Ready)).then_some(master)
            })
            .collect();
        while let Some(found) = asked.next().await {
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Whether the master's host accepts a TCP connection. Its kernel does so even if the host is overloaded.
    async fn is_listening(&self, master: SocketAddr) -> bool {
        matches!(timeout(self.timeouts.trial, TcpStream::connect(master)).await, Ok(Ok(_)))
    }

    /// Requests /readyz from a master, on a connection that is kept for the next request.
    async fn probe(&self, connection: &mut Option<Probe>, master: SocketAddr) -> Health {
        let known = connection.take().filter(|connection| connection.master == master);
        if let Some(mut known) = known
            && let Some(readiness) = known.check().await
        {
            *connection = Some(known);
            return self.assess_health(master, readiness);
        }
        let Some(mut fresh) = Probe::dial(self.tls.clone(), master).await else { return Health::Gone };
        let health = fresh.check().await.map(|readiness| self.assess_health(master, readiness));
        *connection = health.is_some().then_some(fresh);
        health.unwrap_or(Health::Gone)
    }

    /// Probes the chosen master. Closes the forwarder's own `connection` if a probe on the shared connection finds the
    /// master ready.
    async fn probe_chosen(&self, connection: &mut Option<Probe>, master: SocketAddr) -> Health {
        if self.is_ready_on_shared_connection(master).await {
            *connection = None;
            return Health::Ready;
        }
        self.probe(connection, master).await
    }

    async fn is_ready_on_shared_connection(&self, master: SocketAddr) -> bool {
        let last = self.last_response(master).filter(|last| last.ready);
        let (Some(probe), Some(member)) = (self.shared_probe.get(), last.and_then(|last| last.member)) else {
            return false;
        };
        // Check which master responded. The shared connection may lead to another master: the chosen master may have
        // refused the connection, or may have been chosen after the connection was opened.
        let readiness = probe().await.filter(|readiness| readiness.member.as_ref() == Some(&member));
        readiness.is_some_and(|readiness| self.assess_health(master, readiness) == Health::Ready)
    }

    /// Waits until the next probe is due. If the probe interval is long, a Lease renewal also ends the wait. Returns
    /// true in that case.
    async fn wait_for_probe_or_renewal(&self, factor: u32) -> bool {
        if factor <= POLL_FACTOR_USUAL_MAX {
            sleep(self.timeouts.probe_interval * factor).await;
            return false;
        }
        // Wait one second longer, so that a Lease renewal with the same interval arrives before the timeout.
        timeout(self.timeouts.probe_interval * (factor + 1), self.renewed.notified()).await.is_ok()
    }

    fn last_response(&self, master: SocketAddr) -> Option<Readiness> {
        self.responses.lock().get(&master).cloned()
    }
}

/// Checks the chosen master forever, and chooses another one when necessary.
async fn monitor_master(shared: &ForwarderState) {
    let mut masters = shared.masters.subscribe();
    let (mut connection, mut due) = (None, None);
    let mut renewals_in_a_row = 0;
    loop {
        let current = shared.chosen.borrow().master;
        let listed = current.is_some_and(|master| masters.borrow_and_update().contains(&master));
        let health = match current {
            Some(_) if listed && renewals_in_a_row > 0 => Health::Ready,
            Some(master) if listed => {
                let probe = shared.probe_chosen(&mut connection, master);
                timeout(shared.timeouts.silence, probe).await.unwrap_or(Health::Silent)
            }
            _ => Health::Gone,
        };
        let has_responded = matches!(health, Health::Ready | Health::NotReady);
        let response = current.filter(|_| has_responded).and_then(|master| shared.last_response(master));
        let candidates = match current {
            Some(current) if health == Health::Ready => shared.preferred_masters(current, &mut due),
            _ => shared.other_masters(current.filter(|_| listed)),
        };
        match shared.first_ready(candidates).await {
            Some(next) => {
                tracing::info!(master = %next, "switching to another master");
                let grace = match health {
                    Health::Ready => shared.timeouts.silence,
                    Health::NotReady if response.as_ref().is_some_and(|last| last.is_leaving) => LEAVING_GRACE,
                    Health::NotReady | Health::Silent | Health::Gone => Duration::ZERO,
                };
                connection = None;
                shared.select_master(Some(next), grace);
            }
            None if health == Health::Gone => shared.select_master(None, Duration::ZERO),
            None if health == Health::Silent => match current {
                Some(master) if shared.is_listening(master).await => {
                    tracing::warn!(%master, "the master responds slowly; keeping it, because no other is ready");
                }
                _ => shared.select_master(None, Duration::ZERO),
            },
            None => {}
        }
        // A forwarder on a master ignores the poll factor, because the master's controllers need a fast failover.
        let factor = response.filter(|_| shared.own.is_none()).map_or(1, |last| last.poll_factor);
        let is_only_master = health == Health::Ready && current == shared.own && masters.borrow().len() == 1;
        let factor = if is_only_master { ONLY_MASTER_FACTOR } else { factor };
        let has_renewed = tokio::select! {
            has_renewed = shared.wait_for_probe_or_renewal(factor) => has_renewed,
            () = shared.probe_requested.notified() => {
                sleep(shared.timeouts.probe_interval / 20).await;
                false
            }
            // This cannot fail, because the sender lives as long as the forwarder.
            _ = masters.changed() => false,
        };
        let replaces_probe = has_renewed && renewals_in_a_row < REPLACED_PROBES_MAX;
        renewals_in_a_row = if replaces_probe { renewals_in_a_row + 1 } else { 0 };
    }
}
