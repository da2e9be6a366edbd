//! Keeps one watch open as long as its task lives. It keeps nothing from the events except the revision from which to
//! resume.
//!
//! One process holds half a million watches, so their state must be small. The future that opens a watch is boxed,
//! because it is many times larger than the future that reads it.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{Client, Stream};
use tokio::sync::{Notify, Semaphore, watch};

use crate::Template;
use crate::clock::Clock;
use crate::sample::{LastError, RequestFailure, Sample, Samples, json_call, last_resource_version, open_stream};

/// The minimum duration of a watch. As in client-go, jitter can make a watch last up to twice as long.
const WATCH_SECONDS: u64 = 300;
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The first back-off. It doubles, with jitter, as in client-go, so that hollow nodes reconnect like real ones.
const PAUSE_FIRST: Duration = Duration::from_millis(800);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A watch that ends sooner than this is followed by a back-off.
const LIFETIME_MIN: Duration = Duration::from_secs(1);

/// An agent's first back-off after a working watch is interrupted.
const AGENT_PAUSE_FIRST: Duration = Duration::from_millis(200);
/// The longest back-off of an agent's pod watch while no server is available.
const AGENT_PODS_PAUSE_MAX: Duration = Duration::from_secs(2);
/// An agent opens its pod watch first, and its other watches after a pause. The other watches wait at most this long,
/// as in knarr.agent.connections.
const AGENT_TURN_WAIT_MAX: Duration = Duration::from_secs(30);
/// If an agent's pod watch took the time T to open, the pause before its other watches is at most T times this factor.
const AGENT_TURN_FACTOR: u32 = 20;
/// The pause in seconds before an agent's other watches is at most the cluster's node count divided by this number.
const AGENT_NODES_PER_SECOND: f64 = 300.0;

/// The type of watch that is simulated. An agent opens its pod watch first, and its watches share a channel. The
/// channel holds the time at which the other watches may open, or None while the pod watch is closed.
pub enum Role {
    /// A reflector of client-go.
    Reflector,
    AgentPods(watch::Sender<Option<Instant>>),
    AgentOther(watch::Receiver<Option<Instant>>),
}

/// The counters, samples, clock and concurrency limit shared by a set of watches.
#[derive(Debug)]
pub struct WatchStats {
    watching: AtomicUsize,
    changes: AtomicU64,
    pub(crate) samples: Samples,
    pub last_error: LastError,
    pub(crate) clock: Clock,
    opening: Semaphore,
    /// Like `opening`, for agents' pod watches. It is separate, so that a pod watch never waits behind another node's
    /// other watches.
    opening_pods: Semaphore,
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
            opening_pods: Semaphore::new(concurrency),
        }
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

/// One watch. `path` is a collection's path, optionally with selectors.
pub struct Watch {
    pub client: Client,
    pub path: Arc<Template>,
    pub number: u32,
    pub stats: Arc<WatchStats>,
    /// When the watch is due to open. If set, a sample is recorded each time the watch is opened.
    pub due: Option<Instant>,
    /// The revision after which the watch starts; 0 starts with the existing objects.
    pub from: u64,
    /// Notified when the client has chosen another server; the watch then resumes there.
    pub moved: Option<Arc<Notify>>,
    pub role: Role,
}

/// Receives the events of a watch.
pub trait Listener: Send {
    /// Called before a watch that starts with all existing objects.
    fn on_reset(&mut self) {}
    /// Called when a watch opens, so that an incomplete event of the previous one can be dropped.
    fn on_open(&mut self) {}
    fn on_chunk(&mut self, _chunk: &[u8]) {}
    /// The number of nodes in the cluster, or 0 if the listener does not know it.
    fn count_nodes(&self) -> usize {
        0
    }
}

/// A listener that ignores all events, for watches that only create load.
pub struct NullListener;

impl Listener for NullListener {}

/// Why a watch has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Closed,
    Broken,
    Moved,
    Expired,
}

/// If the last line is an ERROR event, returns the failure that it reports.
fn final_error(lines: &[u8]) -> Option<RequestFailure> {
    RequestFailure::of_error_event(&lines[memchr::memrchr(b'\n', lines).map_or(0, |at| at + 1)..])
}

impl Watch {
    /// Keeps the watch open until the future is dropped.
    pub async fn run(self, mut listener: impl Listener) {
        let mut revision = self.from;
        let mut pause = PAUSE_FIRST;
        let mut due = self.due;
        loop {
            if revision == 0 {
                listener.on_reset();
            }
            // Subscribe first, because the node may switch servers while the watch is being opened.
            let mut moved = pin!(self.wait_for_server_switch());
            let asked = Instant::now();
            match Box::pin(self.open(revision, due.take().unwrap_or(asked))).await {
                Ok(mut stream) => {
                    self.stats.watching.fetch_add(1, Ordering::Relaxed);
                    let _open = DropGuard::new((), |()| _ = self.stats.watching.fetch_sub(1, Ordering::Relaxed));
                    let began = Instant::now();
                    let lasting_from = self.stats.clock.now() + LIFETIME_MIN;
                    listener.on_open();
                    let is_resumed = revision > 0;
                    self.set_turn(Some(if is_resumed {
                        began + pause_after(began - asked, listener.count_nodes())
                    } else {
                        began
                    }));
                    let end = loop {
                        let chunk = tokio::select! {
                            () = &mut moved => break End::Moved,
                            chunk = stream.next() => chunk,
                        };
                        let chunk = match chunk {
                            Ok(Some(chunk)) => chunk,
                            Ok(None) => break End::Closed,
                            Err(_) => break End::Broken,
                        };
                        let events = memchr::memchr_iter(b'\n', &chunk).count();
                        self.stats.changes.fetch_add(events as u64, Ordering::Relaxed);
                        let complete = memchr::memrchr(b'\n', &chunk).unwrap_or(0);
                        revision = last_resource_version(&chunk[..complete]).max(revision);
                        listener.on_chunk(&chunk);
                        if let Some(failure) = final_error(&chunk[..complete]) {
                            self.stats.last_error.set(&failure);
                            break End::Expired;
                        }
                    };
                    self.set_turn(None);
                    let is_agent = !matches!(self.role, Role::Reflector);
                    if end == End::Expired {
                        revision = 0;
                    } else if end == End::Moved || self.stats.clock.now() > lasting_from {
                        pause = if is_agent { AGENT_PAUSE_FIRST } else { PAUSE_FIRST };
                        if !is_agent || end == End::Closed {
                            continue;
                        }
                    }
                }
                Err(RequestFailure { code: 410, .. }) => revision = 0,
                Err(RequestFailure { code: 0 | 503, .. }) if matches!(self.role, Role::AgentPods(_)) => {
                    pause = pause.min(AGENT_PODS_PAUSE_MAX);
                }
                Err(_) => {}
            }
            Box::pin(self.stats.clock.sleep(pause.mul_f64(1.0 + random_below(1000) as f64 / 1000.0))).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn set_turn(&self, turn: Option<Instant>) {
        if let Role::AgentPods(state) = &self.role {
            state.send_replace(turn);
        }
    }

    fn wait_for_server_switch(&self) -> impl Future<Output = ()> {
        let moved = self.moved.as_deref().map(Notify::notified);
        async {
            match moved {
                Some(moved) => moved.await,
                None => std::future::pending().await,
            }
        }
    }

    async fn open(&self, revision: u64, began: Instant) -> Result<Stream, RequestFailure> {
        if let Role::AgentOther(pods) = &self.role {
            // After the timeout, the watch opens anyway.
            let _ = tokio::time::timeout(AGENT_TURN_WAIT_MAX, wait_for_turn(pods.clone())).await;
        }
        let is_of_pods = matches!(self.role, Role::AgentPods(_));
        let opening = if is_of_pods { &self.stats.opening_pods } else { &self.stats.opening };
        // The semaphore is never closed.
        let _permit = opening.acquire().await;
        let mut path = self.path.fill(self.number);
        path.push(if path.contains('?') { '&' } else { '?' });
        path.push_str(&format!("watch=true&allowWatchBookmarks=true&resourceVersion={revision}"));
        if matches!(self.role, Role::Reflector) {
            path.push_str(&format!("&timeoutSeconds={}", WATCH_SECONDS + random_below(WATCH_SECONDS)));
        }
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

/// The random pause before an agent opens its other watches. `took` is how long its pod watch took to open.
fn pause_after(took: Duration, nodes: usize) -> Duration {
    let by_size = Duration::from_secs_f64(nodes as f64 / AGENT_NODES_PER_SECOND);
    (took * AGENT_TURN_FACTOR).min(by_size).min(AGENT_TURN_WAIT_MAX).mul_f64(random_below(1000) as f64 / 1000.0)
}

/// Ends the pause after an agent's pod watch, so that its other watches open at once. A real agent does the same when
/// it gets a new pod.
pub(crate) fn end_pause(turn: &watch::Sender<Option<Instant>>) {
    let now = Instant::now();
    turn.send_if_modified(|turn| turn.as_mut().filter(|turn| **turn > now).map(|turn| *turn = now).is_some());
}

async fn wait_for_turn(mut pods: watch::Receiver<Option<Instant>>) {
    while let Some(turn) = pods.wait_for(Option::is_some).await.ok().and_then(|turn| *turn) {
        if !matches!(tokio::time::timeout_at(turn.into(), pods.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// A random number below `below`.
pub(crate) fn random_below(below: u64) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0) % below
}
