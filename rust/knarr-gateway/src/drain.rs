//! Moves the nodes of a master that is about to stop to the other masters, a few at a time.
//!
//! The master keeps serving, and releases its connections at random times within a period that grows with its node
//! count. To release a connection means to ask its client to leave: /readyz fails on that connection, and each response
//! has the header [`LEAVING`]. New connections are released immediately. A node notices the release at its next probe,
//! and moves if another master is ready.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use knarr_base::rng::mix;

use crate::conn::listen::Peer;
use crate::health::Health;
use crate::wire::body::ReplyBody;
use crate::wire::reply::Reply;

/// A header that asks a client to switch to another master, although this master still serves.
pub const LEAVING: HeaderName = HeaderName::from_static("knarr-leaving");

const NODE_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/";
/// A master with at most this many nodes need not drain, because the other masters can take them all at once.
const NODES_AT_ONCE: usize = 50;
/// The period in which connections are released grows by this much for each node.
const PERIOD_PER_NODE: Duration = Duration::from_millis(10);
/// The time within which every node must have noticed that its connection is released. This time covers the release
/// period plus one poll interval, so the release period is shorter when nodes poll less often.
const NOTICED_WITHIN: Duration = Duration::from_secs(50);
/// The minimum time that a node gets to notice that its connection is released.
const NOTICE_MIN: Duration = Duration::from_secs(10);
/// The time that a node gets to close its connections after it has noticed the release.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
struct Schedule {
    began: Instant,
    period: Duration,
    end: Instant,
}

impl Schedule {
    fn new(began: Instant, nodes: usize, poll_seconds: u32) -> Self {
        let notice = NOTICE_MIN.max(Duration::from_secs(poll_seconds.into()));
        let period = NOTICED_WITHIN.saturating_sub(notice).min(PERIOD_PER_NODE * nodes as u32);
        Self { began, period, end: began + period + notice + CLOSED_WITHIN }
    }

    fn is_released(self, connection: u32, opened: Instant, now: Instant) -> bool {
        let share = mix(connection.into()) as f64 / u64::MAX as f64;
        opened >= self.began || now >= self.began + self.period.mul_f64(share)
    }
}

/// Counts a server's nodes, and releases them before it stops.
#[derive(Default)]
pub struct Drain {
    /// The number of clones of this `Arc` is the number of nodes. A connection holds a clone after it has renewed a
    /// node's Lease, or polled /readyz as a node.
    nodes: Arc<()>,
    schedule: OnceLock<Schedule>,
}

impl Drain {
    /// Begins the drain if there are many nodes. A drain cannot be undone. Returns the number of nodes to wait for, or
    /// 0 once few nodes are left or the deadline has passed.
    pub fn advance(&self, health: &Health) -> usize {
        let nodes = self.node_count();
        if nodes <= NODES_AT_ONCE {
            return 0;
        }
        let schedule = self.schedule.get_or_init(|| Schedule::new(Instant::now(), nodes, health.poll_factor(nodes)));
        if Instant::now() < schedule.end { nodes } else { 0 }
    }

    fn node_count(&self) -> usize {
        Arc::strong_count(&self.nodes) - 1
    }

    /// Records a request for /readyz, and estimates how many nodes poll that path. An agent polls on the connection
    /// that renews its Lease.
    pub(crate) fn count_polling_nodes(&self, peer: &Peer) -> usize {
        if peer.certificate.is_node() {
            peer.counted_as_node.get_or_init(|| self.nodes.clone());
        }
        self.node_count()
    }

    /// Counts the connection as a node if the request renewed a node Lease. If the connection is released, adds
    /// [`LEAVING`] to the response and makes /readyz fail.
    pub(crate) fn process_reply(&self, peer: &Peer, request: &Parts, reply: &mut Reply) {
        let (path, succeeded) = (request.uri.path(), reply.status().is_success());
        if request.method == Method::PUT && succeeded && path.starts_with(NODE_LEASES) {
            peer.counted_as_node.get_or_init(|| self.nodes.clone());
        }
        let Some(schedule) = self.schedule.get() else { return };
        if !schedule.is_released(peer.turn, peer.connection.opened, Instant::now()) || path == "/readyz" && !succeeded {
            return;
        }
        reply.headers_mut().insert(LEAVING, HeaderValue::from_static("1"));
        if path == "/readyz" {
            *reply.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            *reply.body_mut() = ReplyBody::One("[-]shutdown failed: reason withheld\nreadyz check failed\n".into());
            reply.headers_mut().remove(http::header::CONTENT_LENGTH);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_released_at_an_even_rate() {
        let (opened, second) = (Instant::now(), Duration::from_secs(1));
        let schedule = Schedule::new(opened + second, 3_000, 10);
        let released = |seconds: u32| {
            (0..3_000).filter(|number| schedule.is_released(*number, opened, schedule.began + second * seconds)).count()
        };
        assert!((0..30).all(|at| (60..140).contains(&(released(at + 1) - released(at)))));
        assert_eq!(released(30), 3_000);
    }

    #[test]
    fn the_last_node_polls_after_its_release_and_before_the_end() {
        let began = Instant::now();
        for (poll_seconds, period_seconds) in [(10, 40), (30, 20)] {
            let schedule = Schedule::new(began, 100_000, poll_seconds);
            assert_eq!((schedule.period.as_secs(), (schedule.end - began).as_secs()), (period_seconds, 52));
        }
    }
}
