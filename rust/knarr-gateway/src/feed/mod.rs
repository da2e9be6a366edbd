//! `POST /knarr/v1/feed`: one stream that carries all watches of a node. knarr-feed has the format.
//!
//! ```text
//!   session.rs        one feed: reads its commands, lets its subscriptions take turns, sends its heartbeat
//!     turns.rs          which subscriptions have something to send
//!     subscription.rs   one watch, or one cursor in a table; checks its rights again
//!       request.rs        turns it into an ordinary request, which serve.rs authorizes, limits, audits and counts
//!   tables.rs         the tables of Services, EndpointSlices and Nodes, which all feeds share
//!     builder.rs        keeps one table up to date
//!     waves.rs          wakes the feeds after a tick, a few at a time
//! ```

mod builder;
pub mod metrics;
mod request;
mod session;
mod subscription;
pub mod tables;
mod turns;
mod waves;

use std::sync::Arc;

use http::request::Parts;
use http::{HeaderValue, Method, Version};
use knarr_machinery::Status;

use crate::conn::listen::Peer;
use crate::gateway::Gateway;
use crate::request_info::RequestInfo;
use crate::wire::body::ReplyBody;
use crate::wire::reply::{Reply, reply};
use crate::wire::upload::Upload;
use request::Caller;
pub use request::{accept_differences, implied_list, wants_differences};
use session::Session;

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/vnd.knarr.feed");

impl Gateway {
    /// Opens a feed. Errors: 405, 400 for HTTP/1 or an invalid revision, 503 without a leader.
    pub(crate) async fn open_feed(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        parts: &Parts,
        info: &RequestInfo<'_>,
        body: Upload,
    ) -> Result<Reply, Status> {
        if parts.method != Method::POST {
            return Err(Status::no_such_method());
        }
        if parts.version != Version::HTTP_2 {
            return Err(Status::bad_request("a feed needs HTTP/2"));
        }
        let revision = info.query.get("revision").map_or(Ok(0), str::parse::<u64>);
        let revision = revision.map_err(|_| Status::bad_request("revision must be a number"))?;
        let (sender, _) = self.identify(peer, &parts.headers, info).await?;
        let caller = Caller::new(self.clone(), peer.clone(), &parts.headers, sender);
        // Catch up once, so that no subscription has to.
        caller.catch_up(revision).await?;
        let session = Session::new(Arc::new(caller), body.into_proxy_body());
        Ok(reply(200, CONTENT_TYPE, ReplyBody::Stream(Box::pin(session))))
    }
}
