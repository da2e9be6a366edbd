//! The master's side of knarr-standby: it keeps the holds of nodes, watches the other masters, and calls the nodes of
//! one that is lost or leaves.
//!
//! One task does all the timing. It sleeps while nothing is to be sent, and a single master probes nobody.

mod peers;

use std::sync::atomic::Ordering;

use http::HeaderValue;
use knarr_base::User;
use knarr_machinery::Status;
use knarr_standby::{Handover, Role, spread_for};
use tokio::sync::watch;

use crate::conn::listen::Peer;
use crate::gateway::Gateway;
use crate::health::SHUTDOWN_CHECK;
use crate::query::Query;
use crate::wire::reply::{self, Reply};

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

impl Gateway {
    /// Sets what the master announces to nodes: the interval of their Leases, and what follows from their number.
    pub fn announce(&self, lease_interval_seconds: u32, nodes: u64) {
        self.health.announce(lease_interval_seconds, nodes);
        self.holds.update(|roster, _| roster.announce(Some(lease_interval_seconds), spread_for(nodes)));
    }

    /// Tells the nodes and the other masters that this master is about to stop. That cannot be undone. Returns the
    /// number of nodes to wait for. It is 0 in a small cluster, and once the wait is of no more use.
    pub fn hand_over(&self) -> usize {
        let holds = &self.holds;
        let mut handover = holds.handover.lock();
        let handover = handover.get_or_insert_with(|| {
            self.health.set(SHUTDOWN_CHECK, false);
            holds.update(|roster, now| {
                roster.leave(now);
                Handover::new(now)
            })
        });
        let (is_small, (held, _)) = holds.update(|roster, _| (roster.status().spread.is_zero(), roster.counts()));
        let nodes = held + self.health.polling_nodes();
        if !is_small && handover.should_wait(nodes, holds.started.elapsed()) { nodes } else { 0 }
    }

    /// Serves the holds until `stop` becomes true, and then ends them. Only the first of several listeners does the work.
    pub(crate) async fn run_standby(&self, mut stop: watch::Receiver<bool>) {
        let holds = &self.holds;
        if holds.is_running.swap(true, Ordering::SeqCst) {
            return;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.follow_readiness() => {}
            () = holds.keep_ticking() => {}
            () = self.watch_peers() => {}
        }
        holds.end_all();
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
            self.holds.update(|roster, now| roster.set_serving(is_serving, now));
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
        let body = self.holds.open(knarr_authz::node_of(user), role, peer.pending_writes.clone());
        let body =
            body.ok_or_else(|| Status::too_many_requests("too many clients that are not nodes have a hold", 60))?;
        Ok(reply::reply(200, TEXT, body))
    }
}
