//! The connections of a hollow node, and how they move between masters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{ApiRequest, Client};
use tokio::sync::{Notify, watch};

use super::TIMEOUT;
use crate::sample::json_call;
use crate::watch::random_below;

/// A node returns to its first master only if that master reports ready within this time, as in an agent's forwarder.
const FAILBACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The header of /readyz in which a master announces the seconds between two renewals of a Lease.
const LEASE_INTERVAL: &str = "knarr-lease-interval";

/// The header of /readyz in which a master announces the seconds between two probes.
const POLL_FACTOR: &str = "knarr-poll-factor";
/// The shortest probe interval of a hollow node. A master with 1,800 nodes or more announces at least this interval.
const PROBE_SECONDS_MIN: u64 = 10;

/// The connections of one or more nodes, which all lead to the same API server.
#[derive(Clone)]
pub struct Connection {
    pub client: Client,
    /// An agent's second connection, for all requests except Lease renewals and probes. A kubelet has none.
    sibling: Option<Client>,
    /// The Lease interval that the master has last announced; 0 for none.
    announced_seconds: Arc<AtomicU64>,
    /// The announced interval of the probes; 0 for none.
    probe_seconds: Arc<AtomicU64>,
    pub moved: Arc<Notify>,
    /// Whether a task waits to return to the first master.
    returning: Arc<AtomicBool>,
    /// Whether a task is looking for another master, because the current master is stopping.
    leaving: Arc<AtomicBool>,
}

impl Connection {
    pub fn new(client: Client, is_agent: bool) -> Self {
        Self {
            sibling: is_agent.then(|| client.sibling()),
            client,
            announced_seconds: Arc::default(),
            probe_seconds: Arc::default(),
            moved: Arc::default(),
            returning: Arc::default(),
            leaving: Arc::default(),
        }
    }

    /// The connection for watches, and for all requests except Lease renewals and probes.
    pub fn requests(&self) -> &Client {
        self.sibling.as_ref().unwrap_or(&self.client)
    }

    pub fn announced_interval(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.announced_seconds.load(Ordering::Relaxed))).filter(|each| !each.is_zero())
    }

    pub fn probe_interval(&self) -> Duration {
        Duration::from_secs(self.probe_seconds.load(Ordering::Relaxed).max(PROBE_SECONDS_MIN))
    }

    /// Requests /readyz. An error is ignored, because the node's other requests notice a failed master.
    pub async fn probe(&self) {
        let Ok(response) = self.client.request_head(&readiness_check()).await else { return };
        if response.status().is_success() {
            let number = |name| response.headers().get(name).and_then(|value| value.to_str().ok()?.parse().ok());
            self.announced_seconds.store(number(LEASE_INTERVAL).unwrap_or(0), Ordering::Relaxed);
            self.probe_seconds.store(number(POLL_FACTOR).unwrap_or(0), Ordering::Relaxed);
        }
        self.follow_handover();
    }

    /// Probes the master each time the pod watch opens. This imitates an agent's forwarder, which sends a probe after a
    /// master has failed.
    pub async fn probe_after_moves(self, mut pods: watch::Receiver<Option<Instant>>) {
        while pods.changed().await.is_ok() {
            if pods.borrow_and_update().is_some() {
                self.probe().await;
            }
        }
    }

    /// Resumes the watches at the new master. The old connections close when their last request has ended.
    fn finish_move(&self) {
        self.sibling.iter().for_each(Client::close);
        self.moved.notify_waiters();
    }

    /// Moves to another master if the current master is handing over its nodes.
    pub fn follow_handover(&self) {
        if !self.client.is_server_leaving() || self.leaving.swap(true, Ordering::Relaxed) {
            return;
        }
        let own = self.clone();
        tokio::spawn(async move {
            if own.client.try_other_servers(&readiness_check()).await {
                own.finish_move();
            }
            own.leaving.store(false, Ordering::Relaxed);
        });
    }

    /// After a failover, tries the first master again later, as an agent's forwarder does.
    pub fn schedule_failback(&self, (first, last): (u64, u64)) {
        if !self.client.has_failed_over() || self.returning.swap(true, Ordering::Relaxed) {
            return;
        }
        let own = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(first * 1000 + random_below((last - first) * 1000))).await;
            let check = readiness_check();
            let failback = tokio::time::timeout(FAILBACK_TIMEOUT, own.client.try_failback(&check));
            if own.client.has_failed_over() && failback.await.unwrap_or(false) {
                own.finish_move();
            }
            own.returning.store(false, Ordering::Relaxed);
        });
    }
}

fn readiness_check() -> ApiRequest {
    json_call(Method::GET, "/readyz".to_owned(), String::new(), TIMEOUT)
}
