//! A node's feed: one stream to a knarr master that carries all its watches. knarr-feed has the format.
//!
//! A [`Subscription`] outlives the stream. When that breaks, the feed opens another, and resumes all subscriptions in
//! that one request. A consumer gets each event once, whole and in order, and notices only failures that last.
//!
//! ```text
//!   Feed, Subscription      what consumers hold
//!     state.rs              the subscriptions: what each has asked for and received, under one lock
//!     connection.rs         the feed's one task: connects, reads frames, waits for heartbeats, backs off
//! ```
//! An idle subscription takes about 250 bytes, and has no task, timer or buffer.

mod connection;
mod state;

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use knarr_feed::{Changes, Kind, Replica, Target};
use tokio::task::AbortHandle;

use crate::{ApiResponse, Client, Error};
use connection::Shared;
use state::Inbox;

/// What a subscription yields.
#[derive(Debug)]
pub enum Update {
    /// A master has accepted the subscription, for the first time or after [`Update::Interrupted`].
    Opened,
    /// An attempt to open or resume the subscription has failed. The feed keeps trying.
    Interrupted(Error),
    /// From [`Feed::subscribe`]: whole events, as a watch sends them, without bookmarks. `revision` is the last one's.
    Events { revision: u64, lines: Bytes },
    /// From [`Feed::replicate`]: objects that have changed.
    Changes(Changes),
    /// From [`Feed::track`]: a replica would now be complete up to `revision`, after this many further bytes.
    Reached { revision: u64, bytes: usize },
}

/// A feed. Cloning is cheap. It connects at the first subscription, and ends when it and all subscriptions are dropped.
#[derive(Clone)]
pub struct Feed(Arc<Running>);

struct Running {
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Feed {
    /// Creates a feed on the client's connections, with its credentials and headers. Call it in a tokio runtime.
    pub fn new(client: Client) -> Self {
        let shared = Arc::new(Shared::new(client));
        let task = tokio::spawn(shared.clone().run()).abort_handle();
        Self(Arc::new(Running { shared, task }))
    }

    /// Watches a collection from the revision of a list. `path` may have a query with selectors. `headers` may have
    /// `Accept`, and headers of impersonation, which then replace the client's.
    /// Errors: the path is too long, or the feed has too many subscriptions.
    pub fn subscribe(&self, path: &str, revision: u64, headers: &[(&str, &str)]) -> Result<Subscription, Error> {
        self.add(&Target { path, headers: headers.to_vec(), wants_differences: false }, revision, Inbox::events())
    }

    /// Keeps a verified copy of a master's table, and yields its objects: first all, then the changed ones.
    pub fn replicate(&self, kind: Kind, headers: &[(&str, &str)]) -> Result<Subscription, Error> {
        let target = Target { path: kind.path(), headers: headers.to_vec(), wants_differences: true };
        self.add(&target, 0, Inbox::replica(Replica::new(kind)))
    }

    /// Receives what [`Self::replicate`] would, and keeps only the revision. With a `revision` other than 0, it acts as
    /// if it had the table as of that revision, and so usually gets no snapshot.
    pub fn track(&self, kind: Kind, revision: u64, headers: &[(&str, &str)]) -> Result<Subscription, Error> {
        let target = Target { path: kind.path(), headers: headers.to_vec(), wants_differences: true };
        self.add(&target, revision, Inbox::tracker())
    }

    fn add(&self, target: &Target<'_>, revision: u64, inbox: Inbox) -> Result<Subscription, Error> {
        let target = target.encode().map_err(|error| Error::Config(error.0.to_owned()))?;
        let index = self.0.shared.add(target, revision, inbox)?;
        Ok(Subscription { feed: self.clone(), index })
    }

    /// Ends the current stream or pause, and resumes all subscriptions at once, with another client.
    pub fn move_to(&self, client: Client) {
        self.0.shared.move_to(client);
    }

    /// Whether a master has accepted the current stream.
    pub fn is_connected(&self) -> bool {
        self.0.shared.state.lock().is_connected
    }
}

/// One subscription. Dropping it unsubscribes.
pub struct Subscription {
    feed: Feed,
    index: usize,
}

impl Subscription {
    /// Waits for the next update. It is safe to cancel.
    ///
    /// Errors: the master has refused or ended the subscription, for example with 403 or 410. That is final, and comes
    /// after all events that preceded it. A 429 or 5xx is only an [`Update::Interrupted`].
    pub async fn next(&mut self) -> Result<Update, ApiResponse> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Like [`Self::next`], so that one task can read many subscriptions.
    pub fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Result<Update, ApiResponse>> {
        self.feed.0.shared.state.lock().poll_update(self.index, cx)
    }

    /// The revision up to which this subscription has yielded everything. Heartbeats advance it, as bookmarks would.
    pub fn revision(&self) -> u64 {
        self.feed.0.shared.state.lock().yielded_revision(self.index)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Free the subscription's data after the lock is released.
        let _removed = self.feed.0.shared.state.lock().remove(self.index);
    }
}
