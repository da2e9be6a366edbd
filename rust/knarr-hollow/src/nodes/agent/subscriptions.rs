//! Follows a collection as an informer does: a list, and then a subscription of the feed, or else a plain watch.
//!
//! One process has millions of these tasks. So all that they need only for a moment is boxed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{ApiResponse, Error, Subscription, Update};
use serde::Deserialize;
use tokio::task::AbortHandle;

use super::link::User;
use super::{Agent, TABLES};
use crate::sample::{RequestFailure, json_call, last_resource_version, open_stream, send};
use crate::watch::{Backoff, LIFETIME_MIN, OPEN_TIMEOUT, final_error, watch_path, with_query};

const GONE: u16 = 410;

/// Receives a collection.
pub trait Sink: Send + 'static {
    /// One page of a list at `revision`.
    fn on_page(&mut self, _agent: &Arc<Agent>, _page: &[u8], _revision: u64) {}
    /// A list is complete.
    fn on_listed(&mut self, _agent: &Arc<Agent>, _path: &str) {}
    /// Whole events, one on each line.
    fn on_events(&mut self, _agent: &Arc<Agent>, _lines: &[u8]) {}
    /// A plain watch has received everything up to this revision.
    fn on_revision(&mut self, _agent: &Arc<Agent>, _revision: u64) {}
}

/// Ignores the collection.
impl Sink for () {}

/// Counts a subscription as open or closed, from its creation until it is dropped.
struct Counted {
    agent: Arc<Agent>,
    is_open: bool,
}

impl Counted {
    fn new(agent: &Arc<Agent>) -> Self {
        agent.closed.fetch_add(1, Ordering::Relaxed);
        Self { agent: agent.clone(), is_open: false }
    }

    fn set_open(&mut self, is_open: bool) {
        if std::mem::replace(&mut self.is_open, is_open) != is_open {
            let (closed, open) = (&self.agent.closed, &self.agent.fleet.stats.watching);
            let (less, more) = if is_open { (closed, open) } else { (open, closed) };
            more.fetch_add(1, Ordering::Relaxed);
            less.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Passes a subscription's updates on until it ends. Returns the reason.
    async fn read(
        &mut self,
        subscription: &mut Subscription,
        mut handle: impl FnMut(&Arc<Agent>, Update),
    ) -> RequestFailure {
        loop {
            match subscription.next().await {
                Ok(Update::Opened) => self.set_open(true),
                Ok(Update::Interrupted(error)) => {
                    self.set_open(false);
                    self.agent.record(&to_failure(error));
                }
                Ok(update) => handle(&self.agent, update),
                Err(ApiResponse { code, body, .. }) => return RequestFailure { code, body },
            }
        }
    }

    /// Records a failure, and waits before the next attempt.
    fn back_off(&mut self, failure: &RequestFailure, backoff: &mut Backoff) -> impl Future<Output = ()> + use<> {
        self.set_open(false);
        self.agent.record(failure);
        Box::pin(self.agent.fleet.stats.clock.sleep(backoff.next_pause()))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set_open(false);
        self.agent.closed.fetch_sub(1, Ordering::Relaxed);
    }
}

fn to_failure(error: Error) -> RequestFailure {
    match error {
        Error::Refused { code, body } => RequestFailure { code, body: body.into() },
        other => RequestFailure { code: 0, body: other.to_string().into() },
    }
}

/// Follows `path` from `revision`, or with 0 from a list, until the task is aborted.
pub fn follow(agent: &Arc<Agent>, path: Arc<str>, user: User, mut revision: u64, mut sink: impl Sink) -> AbortHandle {
    let mut counted = Counted::new(agent);
    let work = async move {
        let mut backoff = Backoff::default();
        loop {
            let failure = if revision == 0 {
                Box::pin(list(&counted.agent, &path, user, &mut sink)).await.map(|listed| revision = listed).err()
            } else if let Some(feed) = &counted.agent.feed {
                let subscribed = feed.subscribe(&path, revision, user.headers()).map_err(to_failure);
                Some(match subscribed {
                    Ok(mut subscription) => {
                        let failure =
                            counted.read(&mut subscription, |agent, update| deliver(agent, &mut sink, update)).await;
                        revision = subscription.revision();
                        failure
                    }
                    Err(failure) => failure,
                })
            } else {
                Box::pin(watch(&mut counted, &path, user, &mut revision, &mut sink, &mut backoff)).await.err()
            };
            let pause = match failure {
                Some(failure) => {
                    revision = if failure.code == GONE { 0 } else { revision };
                    counted.back_off(&failure, &mut backoff)
                }
                None => continue,
            };
            pause.await;
        }
    };
    tokio::spawn(work).abort_handle()
}

fn deliver(agent: &Arc<Agent>, sink: &mut impl Sink, update: Update) {
    if let Update::Events { lines, .. } = update {
        agent.fleet.stats.count_events(&lines);
        sink.on_events(agent, &lines);
    }
}

/// Receives one of [`TABLES`] from `revision`, or with 0 from a snapshot, until the task is aborted.
pub fn track(agent: &Arc<Agent>, table: usize, revision: u64) -> AbortHandle {
    let mut counted = Counted::new(agent);
    let work = async move {
        let mut backoff = Backoff::default();
        while let Some(feed) = &counted.agent.feed {
            let from = counted.agent.revisions[table].load(Ordering::Relaxed).max(revision);
            let tracked = feed.track(TABLES[table], from, User::Proxy.headers()).map_err(to_failure);
            let handle = |agent: &Arc<Agent>, update| {
                if let Update::Reached { revision, .. } = update {
                    agent.revisions[table].store(revision, Ordering::Relaxed);
                }
            };
            let failure = match tracked {
                Ok(mut subscription) => counted.read(&mut subscription, handle).await,
                Err(failure) => failure,
            };
            counted.back_off(&failure, &mut backoff).await;
        }
    };
    tokio::spawn(work).abort_handle()
}

#[derive(Deserialize)]
struct PageHead {
    metadata: PageMeta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMeta {
    resource_version: String,
    #[serde(default, rename = "continue")]
    next: String,
}

/// The revision and the continue token of a page. Its items are not parsed, because they may be megabytes.
fn parse_head(page: &[u8]) -> Option<(u64, String)> {
    let items_at = memchr::memmem::find(page, br#","items":"#)?;
    let head = serde_json::from_slice(&[&page[..items_at], b"}"].concat()).or_else(|_| serde_json::from_slice(page));
    let PageHead { metadata } = head.ok()?;
    Some((metadata.resource_version.parse().ok()?, metadata.next))
}

/// Lists all pages, and returns the revision.
pub async fn list(agent: &Arc<Agent>, path: &str, user: User, sink: &mut impl Sink) -> Result<u64, RequestFailure> {
    // The semaphore is never closed.
    let _permit = agent.lists.acquire().await;
    // An agent reads its pods at the newest revision. For all else, it accepts any revision, as a kubelet does.
    let is_consistent = agent.feed.is_some() && path.starts_with("/api/v1/pods");
    let mut query = if is_consistent { "limit=500" } else { "limit=500&resourceVersion=0" }.to_owned();
    loop {
        let call = json_call(Method::GET, with_query(path, &query), String::new(), OPEN_TIMEOUT);
        let page = send(&agent.link.client(user), &call).await?.body;
        let unreadable = || RequestFailure { code: 0, body: format!("GET {path}: the response is not a list").into() };
        let (revision, next) = parse_head(&page).ok_or_else(unreadable)?;
        sink.on_page(agent, &page, revision);
        if next.is_empty() {
            sink.on_listed(agent, path);
            return Ok(revision);
        }
        query = format!("limit=500&continue={next}");
    }
}

/// Follows one plain watch to its end, as client-go's reflector does.
async fn watch(
    counted: &mut Counted,
    path: &str,
    user: User,
    revision: &mut u64,
    sink: &mut impl Sink,
    backoff: &mut Backoff,
) -> Result<(), RequestFailure> {
    let agent = counted.agent.clone();
    let call = json_call(Method::GET, watch_path(path, *revision), String::new(), OPEN_TIMEOUT);
    let mut stream = open_stream(&agent.link.client(user), &call).await?;
    let opened = Instant::now();
    counted.set_open(true);
    sink.on_revision(&agent, *revision);
    let mut rest = Vec::new();
    while let Ok(Some(chunk)) = stream.next().await {
        let Some(end) = memchr::memrchr(b'\n', &chunk) else {
            rest.extend_from_slice(&chunk);
            continue;
        };
        let start = std::mem::replace(&mut rest, chunk[end + 1..].to_vec());
        let lines = if start.is_empty() { chunk.slice(..=end) } else { [&start, &chunk[..=end]].concat().into() };
        agent.fleet.stats.count_events(&lines);
        sink.on_events(&agent, &lines);
        *revision = revision_of_last_event(&lines).max(*revision);
        sink.on_revision(&agent, *revision);
        final_error(&lines[..lines.len() - 1]).map_or(Ok(()), Err)?;
    }
    counted.set_open(false);
    if opened.elapsed() < LIFETIME_MIN {
        return Err(ended_early(path, opened.elapsed()));
    }
    *backoff = Backoff::default();
    Ok(())
}

/// An object's own revision is the first in its JSON. Later ones belong to references.
fn revision_of_last_event(lines: &[u8]) -> u64 {
    const FIELD: &[u8] = br#""resourceVersion":""#;
    let last = &lines[memchr::memrchr(b'\n', &lines[..lines.len() - 1]).map_or(0, |at| at + 1)..];
    let Some(at) = memchr::memmem::find(last, FIELD) else { return 0 };
    last_resource_version(&last[at..last.len().min(at + 2 * FIELD.len())])
}

fn ended_early(path: &str, after: Duration) -> RequestFailure {
    RequestFailure { code: 0, body: format!("the watch of {path} ended after {} ms", after.as_millis()).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_of_a_page_is_found_on_either_side_of_its_items() {
        let first = br#"{"kind":"PodList","metadata":{"resourceVersion":"7","continue":"c"},"items":[not parsed"#;
        assert_eq!(parse_head(first), Some((7, "c".to_owned())));
        let last = br#"{"kind":"PodList","items":[],"metadata":{"resourceVersion":"8"}}"#;
        assert_eq!(parse_head(last), Some((8, String::new())));
        assert_eq!(parse_head(b"<html>"), None);
    }

    #[test]
    fn the_revision_of_a_reference_does_not_count() {
        let lines = b"{\"resourceVersion\":\"5\"}\n{\"resourceVersion\":\"9\",\"ref\":{\"resourceVersion\":\"2\"}}\n";
        assert_eq!(revision_of_last_event(lines), 9);
    }
}
