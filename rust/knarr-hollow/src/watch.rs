//! Keeps one watch open as long as its task lives. It keeps nothing from the events except the revision from which to
//! resume.
//!
//! One process holds half a million watches, so their state must be small. The future that opens a watch is boxed,
//! because it is many times larger than the future that reads it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{Client, Stream};
use tokio::sync::{Notify, Semaphore};

use crate::Template;
use crate::sample::{RequestFailure, Sample, Samples, json_call, last_resource_version};

/// The minimum duration of a watch. Jitter adds up to as much again, as in client-go.
const WATCH_SECONDS: u64 = 300;
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The first back-off. It doubles, with jitter, as in client-go, so that hollow nodes reconnect like real ones.
const PAUSE_FIRST: Duration = Duration::from_millis(800);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A watch that ends sooner than this counts as rejected.
const LIFETIME_MIN: Duration = Duration::from_secs(1);

/// The counters, samples and concurrency limit shared by a set of watches.
#[derive(Debug)]
pub struct WatchStats {
    watching: AtomicUsize,
    changes: AtomicU64,
    pub(crate) samples: Samples,
    opening: Semaphore,
}

impl WatchStats {
    /// Creates the shared state. At most `concurrency` watches are being opened at a time.
    pub fn new(concurrency: usize) -> Self {
        let opening = Semaphore::new(concurrency);
        Self { watching: AtomicUsize::new(0), changes: AtomicU64::new(0), samples: Samples::default(), opening }
    }

    /// The number of open watches.
    pub fn open_count(&self) -> usize {
        self.watching.load(Ordering::Relaxed)
    }

    /// The number of received events, including bookmarks.
    pub fn event_count(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

/// Counts an open watch until dropped.
struct OpenGuard<'a>(&'a AtomicUsize);

impl<'a> OpenGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One watch. `path` is a collection's path, optionally with selectors.
pub struct Watch {
    pub client: Client,
    pub path: Arc<Template>,
    pub number: u32,
    pub stats: Arc<WatchStats>,
    /// Whether to record a sample each time it is opened.
    pub measured: bool,
    /// The revision after which the watch starts; 0 starts with the existing objects.
    pub from: u64,
    /// Notified when the client has chosen another server; the watch then resumes there.
    pub moved: Option<Arc<Notify>>,
}

/// Receives the events of a watch.
pub trait Listener: Send {
    /// Called before a watch that starts with all existing objects.
    fn on_reset(&mut self) {}
    /// Called when a watch opens, so that an incomplete event of the previous one can be dropped.
    fn on_open(&mut self) {}
    fn on_chunk(&mut self, _chunk: &[u8]) {}
}

/// A listener that ignores all events, for watches that only create load.
pub struct NullListener;

impl Listener for NullListener {}

impl Watch {
    /// Keeps the watch open until the future is dropped.
    pub async fn run(self, mut listener: impl Listener) {
        let mut revision = self.from;
        let mut pause = PAUSE_FIRST;
        loop {
            if revision == 0 {
                listener.on_reset();
            }
            match Box::pin(self.open(revision)).await {
                Ok(mut stream) => {
                    let (_open, began) = (OpenGuard::new(&self.stats.watching), Instant::now());
                    listener.on_open();
                    let mut moved = pin!(self.wait_for_server_switch());
                    let was_moved = loop {
                        let chunk = tokio::select! {
                            () = &mut moved => break true,
                            chunk = stream.next() => chunk,
                        };
                        let Ok(Some(chunk)) = chunk else { break false };
                        let events = memchr::memchr_iter(b'\n', &chunk).count();
                        self.stats.changes.fetch_add(events as u64, Ordering::Relaxed);
                        let complete = memchr::memrchr(b'\n', &chunk).unwrap_or(0);
                        revision = last_resource_version(&chunk[..complete]).max(revision);
                        listener.on_chunk(&chunk);
                    };
                    if was_moved || began.elapsed() > LIFETIME_MIN {
                        pause = PAUSE_FIRST;
                        continue;
                    }
                    revision = 0;
                }
                Err(RequestFailure { code: 410, .. }) => revision = 0,
                Err(_) => {}
            }
            tokio::time::sleep(pause.mul_f64(1.0 + random_below(1000) as f64 / 1000.0)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn wait_for_server_switch(&self) {
        match &self.moved {
            Some(moved) => moved.notified().await,
            None => std::future::pending().await,
        }
    }

    async fn open(&self, revision: u64) -> Result<Stream, RequestFailure> {
        // The semaphore is never closed.
        let _permit = self.stats.opening.acquire().await;
        let mut path = self.path.fill(self.number);
        path.push(if path.contains('?') { '&' } else { '?' });
        let seconds = WATCH_SECONDS + random_below(WATCH_SECONDS);
        path.push_str("watch=true&allowWatchBookmarks=true");
        path.push_str(&format!("&timeoutSeconds={seconds}&resourceVersion={revision}"));
        let began = Instant::now();
        let opened = match self.client.stream(&json_call(Method::GET, path, String::new(), OPEN_TIMEOUT)).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(answer)) => Err(RequestFailure { code: answer.code, body: answer.body }),
            Err(error) => Err(RequestFailure { code: 0, body: error.to_string().into() }),
        };
        if self.measured {
            let outcome = opened.as_ref().map(|_| 0).map_err(Clone::clone);
            let sample = Sample { number: self.number, is_deletion: false, began, took: began.elapsed(), outcome };
            self.stats.samples.add(sample);
        }
        opened
    }
}

/// A random number below `below`.
pub(crate) fn random_below(below: u64) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0) % below
}
