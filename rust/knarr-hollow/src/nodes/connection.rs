//! The connections of a hollow node, and how they move between masters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{ApiRequest, Client};
use tokio::sync::{Notify, watch};

use super::TIMEOUT;
use crate::sample::json_call;
use crate::watch::random_below;

/// A master that takes longer to say that it is ready gets no nodes back, as with an agent's forwarder.
const FAILBACK_TIMEOUT: Duration = Duration::from_secs(1);

/// An agent's connections: for its pod watch and Lease, its other requests, its network, and its forwarder's probes.
pub const AGENT_CONNECTIONS: usize = 4;
pub const REQUEST_CONNECTION: usize = 1;
const PROBE_CONNECTION: usize = 3;

/// The connections of one or more nodes, which all lead to the same API server.
#[derive(Clone)]
pub struct Connection {
    pub client: Client,
    /// The connections from index 1 on.
    siblings: Arc<[Client]>,
    pub moved: Arc<Notify>,
    /// Whether a task waits to return to the first master.
    returning: Arc<AtomicBool>,
    /// Whether a task looks for a master to replace one that is stopping.
    leaving: Arc<AtomicBool>,
}

impl Connection {
    pub fn new(client: Client, count: usize) -> Self {
        let siblings = (1..count).map(|_| client.sibling()).collect();
        Self { client, siblings, moved: Arc::default(), returning: Arc::default(), leaving: Arc::default() }
    }

    /// The connection with this index. A kubelet has only one.
    pub fn get(&self, index: usize) -> &Client {
        index.checked_sub(1).and_then(|index| self.siblings.get(index)).unwrap_or(&self.client)
    }

    /// Probes the master whenever the pod watch has opened, so that the probes' connection follows the node.
    pub async fn hold_probe_connection(self, mut pods: watch::Receiver<Option<Instant>>) {
        while pods.changed().await.is_ok() {
            if pods.borrow_and_update().is_some() {
                let check = readiness_check();
                // Ignore errors: the node's other requests notice a failed master.
                let _ = self.get(PROBE_CONNECTION).request(&check).await;
            }
        }
    }

    /// Resumes the watches at the new master. The old connections close when their last request has ended.
    fn finish_move(&self) {
        self.siblings.iter().for_each(Client::close);
        self.moved.notify_waiters();
    }

    /// Moves to another master if this one is handing over its nodes.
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
