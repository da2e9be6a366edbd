//! Keeps one watch open as long as its task lives. It keeps nothing from the events except the revision from which to
//! resume.
//!
//! One process holds half a million watches, so their state must be small. The future that opens a watch is boxed,
//! because it is many times larger than the future that reads it.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{Client, Stream};
use tokio::sync::Semaphore;

use crate::Template;
use crate::clock::Clock;
use crate::sample::{LastError, RequestFailure, Sample, Samples, json_call, last_resource_version, open_stream};

/// The minimum duration of a watch. As in client-go, jitter can make a watch last up to twice as long.
const WATCH_SECONDS: u64 = 300;
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The first back-off. It doubles, with jitter, as in client-go, so that hollow nodes reconnect like real ones.
const PAUSE_FIRST: Duration = Duration::from_millis(800);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A watch that ends sooner than this is followed by a back-off.
pub(crate) const LIFETIME_MIN: Duration = Duration::from_secs(1);

/// The pauses between the attempts of one watch.
pub(crate) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(PAUSE_FIRST)
    }
}

impl Backoff {
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.0;
        self.0 = (pause * 2).min(PAUSE_MAX);
        pause + random_part(pause)
    }
}

/// The counters, samples, clock and concurrency limit shared by a set of watches.
#[derive(Debug)]
pub struct WatchStats {
    pub(crate) watching: AtomicUsize,
    changes: AtomicU64,
    pub(crate) samples: Samples,
    pub last_error: LastError,
    pub(crate) clock: Clock,
    opening: Semaphore,
}

impl WatchStats {
    /// Creates the shared state. At most `concurrency` watches are being opened at a time.
    pub fn new(concurrency: usize) -> Self {
        Self {
            watching: AtomicUsize::new(0),
            changes: AtomicU64::new(0),
            samples: Samples::default(),
            last_error: LastError::default(),
            clock: Clock::default(),
            opening: Semaphore::new(concurrency),
        }
    }

    /// The number of open watches.
    pub fn open_count(&self) -> usize {
        self.watching.load(Ordering::Relaxed)
    }

    pub(crate) fn count_events(&self, chunk: &[u8]) {
        self.changes.fetch_add(memchr::memchr_iter(b'\n', chunk).count() as u64, Ordering::Relaxed);
    }

    /// The number of received events, including bookmarks.
    pub fn event_count(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

/// One watch. `path` is a collection's path, optionally with selectors.
pub struct Watch {
    pub client: Client,
    pub path: Arc<Template>,
    pub number: u32,
    pub stats: Arc<WatchStats>,
    /// When the watch is due to open. If set, a sample is recorded each time the watch is opened.
    pub due: Option<Instant>,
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

/// If the last line is an ERROR event, returns the failure that it reports.
pub(crate) fn final_error(lines: &[u8]) -> Option<RequestFailure> {
    RequestFailure::of_error_event(&lines[memchr::memrchr(b'\n', lines).map_or(0, |at| at + 1)..])
}

pub(crate) fn with_query(path: &str, query: &str) -> String {
    format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' })
}

/// The path of a watch that begins after `revision`, and ends after a random time.
pub(crate) fn watch_path(path: &str, revision: u64) -> String {
    let seconds = WATCH_SECONDS + random_below(WATCH_SECONDS);
    with_query(
        path,
        &format!("watch=true&allowWatchBookmarks=true&resourceVersion={revision}&timeoutSeconds={seconds}"),
    )
}

impl Watch {
    /// Keeps the watch open until the future is dropped.
    pub async fn run(self, mut listener: impl Listener) {
        let mut revision = 0;
        let mut backoff = Backoff::default();
        let mut due = self.due;
        loop {
            if revision == 0 {
                listener.on_reset();
            }
            match Box::pin(self.open(revision, due.take().unwrap_or_else(Instant::now))).await {
                Ok(mut stream) => {
                    self.stats.watching.fetch_add(1, Ordering::Relaxed);
                    let _open = DropGuard::new((), |()| _ = self.stats.watching.fetch_sub(1, Ordering::Relaxed));
                    let lasting_from = self.stats.clock.now() + LIFETIME_MIN;
                    listener.on_open();
                    let has_expired = loop {
                        let Ok(Some(chunk)) = stream.next().await else { break false };
                        self.stats.count_events(&chunk);
                        let complete = memchr::memrchr(b'\n', &chunk).unwrap_or(0);
                        revision = last_resource_version(&chunk[..complete]).max(revision);
                        listener.on_chunk(&chunk);
                        if let Some(failure) = final_error(&chunk[..complete]) {
                            self.stats.last_error.set(&failure);
                            break true;
                        }
                    };
                    if has_expired {
                        revision = 0;
                    } else if self.stats.clock.now() > lasting_from {
                        backoff = Backoff::default();
                        continue;
                    }
                }
                Err(RequestFailure { code: 410, .. }) => revision = 0,
                Err(_) => {}
            }
            Box::pin(self.stats.clock.sleep(backoff.next_pause())).await;
        }
    }

    async fn open(&self, revision: u64, began: Instant) -> Result<Stream, RequestFailure> {
        // The semaphore is never closed.
        let _permit = self.stats.opening.acquire().await;
        let path = watch_path(&self.path.fill(self.number), revision);
        let opened = open_stream(&self.client, &json_call(Method::GET, path, String::new(), OPEN_TIMEOUT)).await;
        if let Err(failure) = &opened {
            self.stats.last_error.set(failure);
        }
        if self.due.is_some() {
            let outcome = opened.as_ref().map(|_| 0).map_err(Clone::clone);
            let sample = Sample { number: self.number, is_deletion: false, began, took: began.elapsed(), outcome };
            self.stats.samples.add(sample);
        }
        opened
    }
}

pub(crate) fn random_part(whole: Duration) -> Duration {
    const STEPS: u32 = 1 << 20;
    whole.mul_f64(random_below(STEPS.into()) as f64 / f64::from(STEPS))
}

/// A random number below `below`.
pub(crate) fn random_below(below: u64) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0) % below
}
