//! Keeps a view up to date: one list, then a watch that is resumed forever.
//!
//! ```text
//!               list (paged, from the server's cache)
//!    START ----------------------------------------> LISTED --- watch from its revision ---> FOLLOWING
//!      ^                                                                                      ^  |  |
//!      |                                                      events and bookmarks move it on |  |  |
//!      |                                                                                      +--+  |
//!      |                              the watch ended or broke: resumed from the last revision ^----+
//!      |  410 Expired: list anew, after a back-off                                                  |
//!      +--------------------------------------------------------------------------------------------+
//! ```
//!
//! The back-off is the same as in client-go's reflector: it starts at 0.8 s and doubles up to 30 s, with jitter. If a
//! working watch breaks, the back-off starts at 0.2 s, because probably only one server has gone, and another is
//! available at the same address. After a failure to connect, the delay ends early if any other request connects.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method};
use knarr_view::Receiver;

use crate::{ApiRequest, ApiResponse, Client, Error};

const BACKOFF_FIRST: Duration = Duration::from_millis(800);
const BACKOFF_RECONNECT: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The minimum duration of a watch. Jitter can double the duration, so that watches do not all end at once.
const WATCH_SECONDS: u64 = 300;
/// The retry delay starts to grow after this many watches in a row have ended immediately.
const SHORT_WATCHES_MAX: u32 = 100;
/// A watch that lasted this long counts as working.
const WORKING_WATCH_MIN: Duration = Duration::from_secs(5);
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// The collection to watch. `select` is an encoded query (`labelSelector=..&fieldSelector=..`), or empty.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    pub path: String,
    pub select: String,
    pub accept: HeaderValue,
    pub list_accept: HeaderValue,
    /// Objects per list request.
    pub page: usize,
}

/// Receives the progress of a list and watch. Called on the client's threads, so it must not block.
pub trait Observer: Send + Sync {
    /// Whether the first list must also be current. If false, that list may come from a lagging cache.
    fn needs_current_list(&self) -> bool {
        false
    }
    /// The view has changed.
    fn changed(&self);
    /// The first list is complete.
    fn synced(&self);
    /// A list or a watch failed, and is retried.
    fn failed(&self, why: &str);
}

/// Why a list or watch was interrupted.
enum Interruption {
    Expired,
    /// No server accepted a connection.
    Unreachable(String),
    Failed {
        why: String,
        retry_after: Option<u64>,
    },
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        match error {
            Error::Unreachable(_) => Self::Unreachable(error.to_string()),
            _ => Self::Failed { why: error.to_string(), retry_after: None },
        }
    }
}

/// Whether the error says that our revision is newer than the server's. That can happen after the server was restored
/// from a backup.
fn is_revision_too_large(status: &serde_json::Value) -> bool {
    status["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
}

fn classify_response(answer: &ApiResponse) -> Interruption {
    let status: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if answer.code == 410 || is_revision_too_large(&status) {
        return Interruption::Expired;
    }
    let why = status["message"].as_str().map_or_else(|| format!("the server answered {}", answer.code), str::to_owned);
    Interruption::Failed { why, retry_after: answer.retry_after.filter(|_| answer.code == 429) }
}

fn classify_view_error(error: knarr_view::Error) -> Interruption {
    if let knarr_view::Error::Status(status) = &error {
        let status: serde_json::Value = serde_json::from_str(status).unwrap_or_default();
        if status["code"] == 410
            || status["reason"] == "Expired"
            || status["reason"] == "Gone"
            || is_revision_too_large(&status)
        {
            return Interruption::Expired;
        }
    }
    Interruption::Failed { why: error.to_string(), retry_after: None }
}

struct FollowState {
    revision: String,
    listed: bool,
    backoff: Duration,
    /// How many watches in a row ended immediately.
    short_watches: u32,
}

impl Client {
    /// Keeps `feed` up to date with lists and watches, until the future is dropped.
    pub fn follow(
        &self,
        follow: FollowOptions,
        feed: Arc<dyn Receiver>,
        observer: Arc<dyn Observer>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut state =
                FollowState { revision: String::new(), listed: false, backoff: BACKOFF_FIRST, short_watches: 0 };
            let mut opened = self.watch_opened_connections();
            loop {
                opened.mark_unchanged();
                match self.list_and_watch(&follow, &*feed, &*observer, &mut state).await {
                    Ok(()) => {}
                    Err(Interruption::Expired) => {
                        state.revision.clear();
                        back_off(&mut state, None).await;
                    }
                    Err(Interruption::Unreachable(why)) => {
                        observer.failed(&why);
                        // End the back-off early if another request of this client reaches a server. That server may
                        // still be starting, so reset the back-off to a short delay.
                        tokio::select! {
                            () = back_off(&mut state, None) => {}
                            _ = opened.changed() => state.backoff = BACKOFF_RECONNECT,
                        }
                    }
                    Err(Interruption::Failed { why, retry_after }) => {
                        observer.failed(&why);
                        back_off(&mut state, retry_after).await;
                    }
                }
            }
        })
    }

    async fn list_and_watch(
        &self,
        follow: &FollowOptions,
        feed: &dyn Receiver,
        observer: &dyn Observer,
        state: &mut FollowState,
    ) -> Result<(), Interruption> {
        if state.revision.is_empty() {
            state.revision = self.list(follow, feed, state.listed || observer.needs_current_list()).await?;
            observer.changed();
            if !std::mem::replace(&mut state.listed, true) {
                observer.synced();
            }
        }
        self.watch(follow, feed, observer, state).await
    }

    /// Lists all pages. The first list accepts any revision from the server's cache. After a 410, `newest` bypasses the
    /// cache, which could return the expired revision again.
    async fn list(&self, follow: &FollowOptions, feed: &dyn Receiver, newest: bool) -> Result<String, Interruption> {
        feed.begin_list();
        let any = if newest { "" } else { "&resourceVersion=0&resourceVersionMatch=NotOlderThan" };
        let mut query = format!("limit={}{any}", follow.page);
        loop {
            let answer = self.request(&build_get(follow, &query, &follow.list_accept)).await?;
            if answer.code >= 400 {
                return Err(classify_response(&answer));
            }
            let page = feed.apply_page(&answer.body).map_err(classify_view_error)?;
            if page.continue_token.is_empty() {
                feed.finish_list(&page.resource_version);
                return Ok(page.resource_version);
            }
            query = format!("limit={}&continue={}", follow.page, percent_encode(&page.continue_token));
        }
    }

    async fn watch(
        &self,
        follow: &FollowOptions,
        feed: &dyn Receiver,
        observer: &dyn Observer,
        state: &mut FollowState,
    ) -> Result<(), Interruption> {
        let seconds = WATCH_SECONDS + random() % WATCH_SECONDS;
        let query =
            format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={}", state.revision);
        let began = Instant::now();
        feed.discard_partial_event();
        let opened = self.stream(&build_get(follow, &query, &follow.accept)).await?;
        let mut stream = opened.map_err(|answer| classify_response(&answer))?;
        let ended = loop {
            match stream.next().await {
                Ok(Some(chunk)) => match feed.apply_chunk(&chunk) {
                    Ok(0) => {}
                    Ok(revision) => {
                        state.revision = revision.to_string();
                        observer.changed();
                    }
                    Err(error) => break Err(classify_view_error(error)),
                },
                Ok(None) => break Ok(()),
                Err(error) => break Err(error.into()),
            }
        };
        if began.elapsed() > WORKING_WATCH_MIN {
            state.backoff = BACKOFF_RECONNECT;
            state.short_watches = 0;
        }
        if ended.is_ok() && began.elapsed() < Duration::from_secs(1) {
            state.short_watches += 1;
            if state.short_watches > SHORT_WATCHES_MAX {
                back_off(state, None).await;
            }
        }
        ended
    }
}

fn build_get(follow: &FollowOptions, query: &str, accept: &HeaderValue) -> ApiRequest {
    let and = if follow.select.is_empty() { "" } else { "&" };
    ApiRequest {
        method: Method::GET,
        path: format!("{}?{}{and}{query}", follow.path, follow.select),
        body: Bytes::new(),
        content_type: HeaderValue::from_static("application/json"),
        accept: accept.clone(),
        timeout: LIST_TIMEOUT,
    }
}

async fn back_off(state: &mut FollowState, asked: Option<u64>) {
    let jitter = state.backoff.mul_f64((random() % 1000) as f64 / 1000.0);
    let pause = asked.map_or(state.backoff + jitter, Duration::from_secs);
    state.backoff = (state.backoff * 2).min(BACKOFF_MAX);
    tokio::time::sleep(pause).await;
}

fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// Percent-encodes all characters that are not unreserved (RFC 3986).
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}
