//! `GET /knarr/v1/leadership` tells the controllers on this host whether they may act for the cluster, and in which
//! term.
//!
//! ```text
//!   ?known=0  ->  {"term":7,"revision":4711}     as soon as this server leads
//!   ?known=7  ->  {"term":0,"revision":0}        as soon as its term is over; {"term":9,...} if it already leads again
//! ```
//!
//! The client sends the term that it knows. The server responds when the term has changed, or after [`POLL_TIMEOUT`] at
//! the latest. The client sends the term with its writes, in the header `Knarr-Term`. The writes are refused once
//! another master leads.

use std::time::Duration;

use http::HeaderMap;
use knarr_authz::{Attributes, Target};
use knarr_base::{Revision, Term, User};
use knarr_machinery::Status;

use crate::gateway::Gateway;
use crate::query::Query;
use crate::wire::reply::{JSON, Reply, reply};
use crate::wire::timeout;
use crate::wire::{body::ReplyBody, reply as replies};

pub const PATH: &str = "/knarr/v1/leadership";
const TERM: &str = "knarr-term";
/// The maximum time until a response.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

const CONTROLLERS: &str = "system:kube-controller-manager";

impl Gateway {
    /// Whether a controller manager is polling this server's leadership.
    pub fn has_controllers(&self) -> bool {
        self.polls.is_active()
    }

    /// Waits up to `wait` for the leadership term to differ from `known`, and returns the term. The term is 0 while
    /// this server does not lead.
    pub async fn wait_for_term(&self, known: Term, wait: Duration) -> Term {
        let store = self.machinery.store();
        let news = async {
            let mut standing = store.standing();
            loop {
                let term = if standing.leads { standing.term } else { Term(0) };
                if term != known {
                    return term;
                }
                standing = store.standing_after(standing).await;
            }
        };
        tokio::time::timeout(wait, news).await.unwrap_or(known)
    }

    pub(crate) async fn serve_leadership(&self, query: &Query<'_>, user: &User) -> Reply {
        let known = query.get("known").map_or(Ok(0), str::parse);
        let Ok(known) = known.map(Term) else {
            return replies::status(&Status::bad_request("known must be the number of a term"));
        };
        let wait = match timeout::parse_timeout(query) {
            Ok(asked) => self.wait_for_term(
                known,
                asked.filter(|asked| !asked.is_zero()).map_or(POLL_TIMEOUT, |asked| asked.min(POLL_TIMEOUT)),
            ),
            Err(status) => return replies::status(&status),
        };
        let term = if user.name == CONTROLLERS { self.polls.track(wait).await } else { wait.await };
        let mut revision = Revision(0);
        if term != known && term != Term(0) {
            // This revision includes all writes of earlier leaders. Send bookmarks, so that the client can tell when
            // its watches have reached this revision.
            revision = self.machinery.revision();
            self.machinery.hub().send_bookmarks(knarr_watch::hash_user(&user.name));
        }
        let body = format!("{{\"term\":{term},\"revision\":{revision}}}\n");
        reply(200, JSON, ReplyBody::from_chunks(vec![body.into()]))
    }

    /// The term in a write's `Knarr-Term` header. Errors: 403 if the user may not get `/knarr/v1/leadership`, 400 for
    /// an invalid number.
    pub(crate) fn required_term(&self, headers: &HeaderMap, user: &User) -> Result<Option<Term>, Status> {
        let Some(given) = headers.get(TERM) else { return Ok(None) };
        self.authorize(user, &Attributes { verb: "get", target: Target::Path(PATH) })?;
        let term = given.to_str().ok().and_then(|text| text.parse().ok());
        term.map(|term| Some(Term(term)))
            .ok_or_else(|| Status::bad_request("the header Knarr-Term must be the number of a term"))
    }
}
