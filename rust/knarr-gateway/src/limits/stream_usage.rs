//! Counts a stream against its client's limits for as long as it is open.

use crate::conn::connections::StreamGuard;
use crate::conn::listen::Peer;
use crate::limits::clients::UsageGuard;
use crate::wire::reply::Reply;

/// Counts a stream until its response has ended or, after an upgrade, until the connection is closed.
pub fn hold_until_closed(usage: Option<UsageGuard>, reply: &mut Reply, peer: Option<&Peer>) {
    match (usage, peer) {
        (None, _) => {}
        (Some(usage), Some(peer)) if reply.status() == http::StatusCode::SWITCHING_PROTOCOLS => {
            peer.connection.upgraded_usage.lock().push(usage);
        }
        (usage, _) => reply.body_mut().attach_guard(StreamGuard { usage, ..StreamGuard::default() }),
    }
}
