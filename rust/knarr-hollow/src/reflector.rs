//! Keeps a cache up to date with a list and a watch of one collection.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::task::AbortHandle;

use crate::sample::{LastError, RequestFailure, json_call, open_stream, send};

const TIMEOUT: Duration = Duration::from_secs(60);
const WATCH_SECONDS: u64 = 600;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const LIST_PAGE_SIZE: usize = 500;

/// The state that a reflector keeps up to date.
pub(crate) trait Cache: Send + 'static {
    type Object<'a>: Deserialize<'a>;

    fn revision_of(object: &Self::Object<'_>) -> Option<u64>;
    fn begin_list(&mut self);
    /// Records an object. An object that is new to the cache was created between `since` and `now`.
    fn put(&mut self, object: &Self::Object<'_>, since: Instant, now: Instant);
    fn delete(&mut self, object: &Self::Object<'_>, now: Instant);
    /// Forgets the objects that the list did not have.
    fn end_list(&mut self, now: Instant);
}

#[derive(Deserialize)]
struct Event<'a, T> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    object: T,
}

#[derive(Deserialize)]
struct Page<'a, T> {
    #[serde(borrow)]
    metadata: PageMeta<'a>,
    items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMeta<'a> {
    resource_version: Cow<'a, str>,
    #[serde(default, rename = "continue")]
    next: Cow<'a, str>,
}

pub(crate) struct Shared<C> {
    pub cache: C,
    /// The revision that the cache has reached; None until the first list is complete.
    pub revision: Option<u64>,
}

/// Follows one collection until it is dropped.
pub(crate) struct Reflector<C> {
    pub shared: Arc<Mutex<Shared<C>>>,
    pub last_error: Arc<LastError>,
    task: AbortHandle,
}

impl<C> Drop for Reflector<C> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<C: Cache> Reflector<C> {
    /// Starts following `path`, a collection's path with or without selectors. Must be called inside a tokio runtime.
    pub fn new(client: Client, path: &str, cache: C) -> Self {
        let shared = Arc::new(Mutex::new(Shared { cache, revision: None }));
        let last_error = Arc::new(LastError::default());
        let path = format!("{path}{}", if path.contains('?') { '&' } else { '?' });
        let follower = Follower { client, path, shared: shared.clone(), last_error: last_error.clone() };
        Self { shared, last_error, task: tokio::spawn(follower.run()).abort_handle() }
    }

    pub fn cancel(&self) {
        self.task.abort();
    }
}

struct Follower<C> {
    client: Client,
    /// The path, which ends with `?` or `&`.
    path: String,
    shared: Arc<Mutex<Shared<C>>>,
    last_error: Arc<LastError>,
}

fn unreadable(error: &serde_json::Error) -> RequestFailure {
    RequestFailure { code: 0, body: format!("the response cannot be read: {error}").into() }
}

impl<C: Cache> Follower<C> {
    async fn run(self) {
        let mut blind_since = Instant::now();
        loop {
            let failure = match self.list(blind_since).await {
                Ok(revision) => {
                    let failure = self.follow(revision).await;
                    blind_since = Instant::now();
                    failure
                }
                Err(failure) => failure,
            };
            self.last_error.set(&failure);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Lists all objects, and returns the revision to watch from.
    async fn list(&self, blind_since: Instant) -> Result<u64, RequestFailure> {
        self.shared.lock().cache.begin_list();
        let mut next = String::new();
        loop {
            let path = format!("{}limit={LIST_PAGE_SIZE}{next}", self.path);
            let answer = send(&self.client, &json_call(Method::GET, path, String::new(), TIMEOUT)).await?;
            let page: Page<'_, C::Object<'_>> =
                serde_json::from_slice(&answer.body).map_err(|error| unreadable(&error))?;
            let now = Instant::now();
            let mut shared = self.shared.lock();
            page.items.iter().for_each(|item| shared.cache.put(item, blind_since, now));
            if page.metadata.next.is_empty() {
                let revision = page.metadata.resource_version.parse().unwrap_or(0);
                shared.cache.end_list(now);
                shared.revision = Some(revision);
                return Ok(revision);
            }
            next = format!("&continue={}", page.metadata.next);
        }
    }

    /// Resumes the watch until a failure calls for a new list.
    async fn follow(&self, mut revision: u64) -> RequestFailure {
        loop {
            match self.watch(&mut revision).await {
                Ok(()) => {}
                Err(Interruption::Unreachable(failure)) => {
                    self.last_error.set(&failure);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(Interruption::Failed(failure)) => return failure,
            }
        }
    }

    /// Follows one watch to its end.
    async fn watch(&self, revision: &mut u64) -> Result<(), Interruption> {
        let options = "watch=true&allowWatchBookmarks=true";
        let path = format!("{}{options}&timeoutSeconds={WATCH_SECONDS}&resourceVersion={revision}", self.path);
        let mut stream = match open_stream(&self.client, &json_call(Method::GET, path, String::new(), TIMEOUT)).await {
            Ok(stream) => stream,
            Err(failure) if failure.code == 0 => return Err(Interruption::Unreachable(failure)),
            Err(failure) => return Err(Interruption::Failed(failure)),
        };
        let mut rest: Vec<u8> = Vec::new();
        while let Ok(Some(chunk)) = stream.next().await {
            rest.extend_from_slice(&chunk);
            let Some(end) = memchr::memrchr(b'\n', &rest) else { continue };
            self.apply(&rest[..end], revision).map_err(Interruption::Failed)?;
            rest.drain(..=end);
        }
        Ok(())
    }

    fn apply(&self, lines: &[u8], revision: &mut u64) -> Result<(), RequestFailure> {
        let now = Instant::now();
        let mut shared = self.shared.lock();
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            if let Some(failure) = RequestFailure::of_error_event(line) {
                return Err(failure);
            }
            let Event::<C::Object<'_>> { kind, object } =
                serde_json::from_slice(line).map_err(|error| unreadable(&error))?;
            match &*kind {
                "ADDED" | "MODIFIED" => shared.cache.put(&object, now, now),
                "DELETED" => shared.cache.delete(&object, now),
                _ => {}
            }
            *revision = C::revision_of(&object).unwrap_or(*revision);
            shared.revision = Some(*revision);
        }
        Ok(())
    }
}

enum Interruption {
    /// The watch can be resumed.
    Unreachable(RequestFailure),
    Failed(RequestFailure),
}
