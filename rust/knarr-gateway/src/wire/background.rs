//! Lists and watches that nobody waits for, such as those of a follower's controllers.
//!
//! With `background=true`, a watch sends its events in a few batches a second, and a list pauses between its pages.
//! `background=follower` does so only while this master does not lead. No event is left out.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use knarr_machinery::Status;
use knarr_store::Store;
use tokio::time::{Sleep, sleep};

use crate::query::Query;

/// The pause after a watch has sent all its events. A new leader's controllers start at most this much later.
const WATCH_PAUSE: Duration = Duration::from_millis(250);
/// A list pauses between pages for this long, multiplied by the page's `limit`. Server and client need about half this
/// time to process one pod.
const OBJECT_PAUSE: Duration = Duration::from_micros(40);
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The pace of one request.
pub struct Background {
    /// If set, the request does not pause while this master is the store's leader.
    unless_leading: Option<Arc<dyn Store>>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Background {
    /// Parses the parameter `background`. None if the query lacks it. Errors: 400 for an unknown value.
    pub(crate) fn parse(query: &Query<'_>, store: &Arc<dyn Store>) -> Result<Option<Box<Self>>, Status> {
        let unless_leading = match query.get("background") {
            None => return Ok(None),
            Some("true") => None,
            Some("follower") => Some(store.clone()),
            Some(_) => return Err(Status::bad_request("background must be true or follower")),
        };
        Ok(Some(Box::new(Self { unless_leading, pause: None })))
    }

    fn applies(&self) -> bool {
        self.unless_leading.as_ref().is_none_or(|store| !store.standing().leads)
    }

    /// Pauses before each page of a list except the first.
    pub(crate) async fn wait_for_page(&self, query: &Query<'_>) {
        if query.get("continue").is_some() && self.applies() {
            let objects = query.get("limit").and_then(|limit| limit.parse().ok()).unwrap_or(0);
            sleep(OBJECT_PAUSE.saturating_mul(objects).min(PAGE_PAUSE_MAX)).await;
        }
    }

    pub(crate) fn begin_pause(&mut self) {
        self.pause = self.applies().then(|| Box::pin(sleep(WATCH_PAUSE)));
    }

    pub(crate) fn poll_pause(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }
}
