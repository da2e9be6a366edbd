//! The master's side of knarr-standby: it keeps the holds of nodes, watches the other masters, and calls the nodes of
//! one that is lost or leaves.
//!
//! One task does all the timing. It sleeps while nothing is to be sent, and a single master probes nobody.

mod hold;
mod peers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use knarr_base::{Revision, User};
use knarr_machinery::Status;
use knarr_metrics::{write_header, write_sample};
use knarr_standby::{Handover, Message, Notice, Role, Roster, spread_for};
use knarr_store::{Change, KeySpace, Record, Sink};
use knarr_value::stored;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use crate::conn::listen::Peer;
use crate::gateway::Gateway;
use crate::query::Query;
use crate::readiness::SHUTDOWN_CHECK;
use crate::wire::body::ReplyBody;
use crate::wire::reply::{self, Reply};
use hold::{HoldBody, Mailbox};
use peers::Peers;

const PODS: &[u8] = b"core/pods/";
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The holds of a server.
pub struct Standby {
    roster: Mutex<Roster<Arc<Mailbox>>>,
    started: Instant,
    /// Wakes the task, because the roster has new work.
    changed: Notify,
    peers: watch::Sender<Option<Peers>>,
    handover: Mutex<Option<Handover>>,
    is_running: AtomicBool,
}

impl Default for Standby {
    fn default() -> Self {
        Self {
            roster: Mutex::default(),
            started: Instant::now(),
            changed: Notify::new(),
            peers: watch::Sender::new(None),
            handover: Mutex::default(),
            is_running: AtomicBool::new(false),
        }
    }
}

impl Standby {
    /// Sets the other masters. `tls` must trust the cluster's CA.
    pub fn set_peers(&self, tls: Arc<ClientConfig>, addresses: Vec<SocketAddr>) {
        self.peers.send_replace(Some(Peers { tls, addresses }));
    }

    /// The number of nodes with this master as their primary, and as their standby.
    pub fn counts(&self) -> (usize, usize) {
        self.roster.lock().counts()
    }

    pub(crate) fn write_metrics(&self, out: &mut String) {
        let (name, (primaries, standbys)) = ("knarr_standby_nodes", self.counts());
        write_header(out, name, "gauge", "Nodes that use this master, by its role for them.");
        write_sample(out, name, "role=\"primary\"", primaries);
        write_sample(out, name, "role=\"standby\"", standbys);
    }

    /// Changes the roster, and wakes the task if that has brought its next tick forward.
    fn update<T>(&self, change: impl FnOnce(&mut Roster<Arc<Mailbox>>, Duration) -> T) -> T {
        let mut roster = self.roster.lock();
        let before = roster.next_tick();
        let result = change(&mut roster, self.started.elapsed());
        if roster.next_tick().is_some_and(|due| before.is_none_or(|before| due < before)) {
            self.changed.notify_one();
        }
        result
    }

    async fn keep_ticking(&self) {
        loop {
            let due = self.roster.lock().next_tick();
            let Some(due) = due.map(|due| Instant::now().max(self.started + due)) else {
                self.changed.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = sleep_until(due) => self.tick(due.elapsed()),
                () = self.changed.notified() => {}
            }
        }
    }

    fn tick(&self, lateness: Duration) {
        let mut roster = self.roster.lock();
        let messages = roster.tick(self.started.elapsed(), lateness);
        let status = status_line(&roster);
        drop(roster);
        for (mailbox, message) in messages {
            match message {
                Message::Status => mailbox.put_status(status.clone()),
                Message::Call => mailbox.put_call(),
                Message::End => mailbox.end(),
            }
        }
    }
}

fn status_line(roster: &Roster<Arc<Mailbox>>) -> Bytes {
    Notice::Status(roster.status().clone()).to_string().into()
}

/// The node of a pod, and whether the pod is being deleted.
fn placement(record: Option<&Arc<Record>>) -> Option<(&str, bool)> {
    let stored = stored::decode(&record?.value).ok()?;
    Some((stored.field("spec.nodeName").filter(|node| !node.is_empty())?, stored.is_deleting()))
}

/// Notices the pods that a node must start or stop.
impl Sink for Standby {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        for change in changes.iter().filter(|change| space == KeySpace::Cluster && change.key.starts_with(PODS)) {
            let (before, after) = (placement(change.previous.as_ref()), placement(change.record.as_ref()));
            if let Some((node, _)) = after.or(before).filter(|_| before != after) {
                self.update(|roster, now| roster.record_pod_change(node, now));
            }
        }
    }
}

impl Gateway {
    /// Sets what the master announces to nodes: the interval of their Leases, and what follows from their number.
    pub fn announce(&self, lease_interval_seconds: u32, nodes: u64) {
        self.health.announce(lease_interval_seconds, nodes);
        self.standby.update(|roster, _| roster.announce(Some(lease_interval_seconds), spread_for(nodes)));
    }

    /// Tells the nodes and the other masters that this master is about to stop. That cannot be undone. Returns the
    /// number of nodes to wait for. It is 0 in a small cluster, and once the wait is of no more use.
    pub fn hand_over(&self) -> usize {
        let standby = &self.standby;
        let mut handover = standby.handover.lock();
        let handover = handover.get_or_insert_with(|| {
            self.health.set(SHUTDOWN_CHECK, false);
            standby.update(|roster, now| {
                roster.leave(now);
                Handover::new(now)
            })
        });
        let (is_small, (held, _)) = standby.update(|roster, _| (roster.status().spread.is_zero(), roster.counts()));
        let nodes = held + self.health.polling_nodes();
        if !is_small && handover.should_wait(nodes, standby.started.elapsed()) { nodes } else { 0 }
    }

    /// Serves the holds until `stop` becomes true, and then ends them. Only the first of several listeners does the work.
    pub(crate) async fn run_standby(&self, mut stop: watch::Receiver<bool>) {
        let standby = &self.standby;
        if standby.is_running.swap(true, Ordering::SeqCst) {
            return;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.follow_readiness() => {}
            () = standby.keep_ticking() => {}
            () = self.watch_peers() => {}
        }
        standby.is_running.store(false, Ordering::SeqCst);
        standby.roster.lock().recipients().for_each(|mailbox| mailbox.end());
    }

    /// Whether /readyz would succeed, if the master were not about to stop.
    fn is_serving(&self) -> bool {
        self.machinery.store().standing().serves && self.health.passes_all_but(SHUTDOWN_CHECK)
    }

    async fn follow_readiness(&self) {
        let store = self.machinery.store();
        loop {
            let standing = store.standing();
            let is_serving = self.is_serving();
            self.standby.update(|roster, now| roster.set_serving(is_serving, now));
            tokio::select! {
                _ = store.standing_after(standing) => {}
                () = self.health.changed() => {}
            }
        }
    }

    /// Opens a hold. The user is a node, or has been authorized for the path.
    pub(crate) fn serve_hold(&self, query: &Query<'_>, user: &User, peer: Option<&Peer>) -> Result<Reply, Status> {
        let role = Role::parse(query.get("role").unwrap_or_default(), query.get("peer").unwrap_or_default());
        let wrong = "role must be primary, or else standby, preferred or needed with the number of a member as peer";
        let role = role.ok_or_else(|| Status::bad_request(wrong))?;
        let peer = peer.ok_or_else(|| Status::bad_request("a hold does not end"))?;
        let mailbox = Arc::new(Mailbox::default());
        let id = self.standby.update(|roster, now| {
            mailbox.put_status(status_line(roster));
            roster.open(knarr_authz::node_of(user), role, mailbox.clone(), now)
        });
        let id = id.ok_or_else(|| Status::too_many_requests("too many clients that are not nodes have a hold", 60))?;
        if !self.standby.is_running.load(Ordering::SeqCst) {
            mailbox.end();
        }
        let standby = self.standby.clone();
        let body = HoldBody::new(mailbox, peer.pending_writes.clone(), move || standby.roster.lock().close(id));
        Ok(reply::reply(200, TEXT, ReplyBody::Stream(Box::pin(body))))
    }
}
