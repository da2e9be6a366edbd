//! Sends requests from one template at a given rate. A request does not wait for earlier responses, unless the
//! concurrency limit is reached. Latency is measured from the request's due time, so a late start counts as latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use knarr_client::{ApiRequest, Client};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, JoinSet};

use crate::Template;
use crate::sample::{RequestFailure, Sample, Samples, json_call, last_resource_version, send};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval of requests to a server that has stopped responding.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The requests to send: one for each number.
pub struct RequestPlan {
    pub method: Method,
    /// The paths, which the requests use round-robin.
    pub paths: Vec<Template>,
    pub body: Template,
    pub content_type: HeaderValue,
    pub numbers: Vec<u32>,
    /// Requests to start per second.
    pub rate: f64,
    /// Maximum number of concurrent requests.
    pub concurrency: usize,
    /// If set, each created object is deleted again. Holds the delay, the paths (used like `paths`) and the body.
    pub delete: Option<(Duration, Vec<Template>, Template)>,
}

/// A running series of requests. Dropping it cancels the rest.
pub struct RequestRun {
    state: Arc<RunState>,
    task: AbortHandle,
}

struct RunState {
    client: Client,
    plan: RequestPlan,
    permits: Arc<Semaphore>,
    samples: Samples,
    begun: AtomicUsize,
    /// How long after its due time the latest request was started.
    lag: Mutex<Duration>,
    ended: AtomicBool,
    /// Since when the server has not responded.
    down_since: Mutex<Option<Instant>>,
    probe_lock: tokio::sync::Mutex<()>,
}

impl Drop for RequestRun {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl RequestRun {
    pub fn cancel(&self) {
        self.task.abort();
    }

    /// Starts sending the requests. Must be called inside a tokio runtime.
    pub fn new(client: Client, plan: RequestPlan) -> Self {
        let state = Arc::new(RunState {
            client,
            permits: Arc::new(Semaphore::new(plan.concurrency)),
            plan,
            samples: Samples::default(),
            begun: AtomicUsize::new(0),
            lag: Mutex::default(),
            ended: AtomicBool::new(false),
            down_since: Mutex::default(),
            probe_lock: tokio::sync::Mutex::default(),
        });
        let task = tokio::spawn(state.clone().run()).abort_handle();
        Self { state, task }
    }

    pub fn started_count(&self) -> usize {
        self.state.begun.load(Ordering::Relaxed)
    }

    /// How long after its due time the latest request was started.
    pub fn lag(&self) -> Duration {
        *self.state.lag.lock()
    }

    /// Whether every request has its result. Check this before `take_samples`, so that no sample is missed.
    pub fn is_finished(&self) -> bool {
        self.state.ended.load(Ordering::Acquire)
    }

    /// How long the server has not responded.
    pub fn downtime(&self) -> Duration {
        self.state.down_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub fn take_samples(&self) -> Vec<Sample> {
        self.state.samples.take()
    }
}

impl RunState {
    async fn run(self: Arc<Self>) {
        let began = Instant::now();
        let mut work = JoinSet::new();
        for (turn, number) in self.plan.numbers.iter().enumerate() {
            let due = began + Duration::from_secs_f64(turn as f64 / self.plan.rate);
            tokio::time::sleep_until(due.into()).await;
            // Acquire the permit before spawning the task, so that waiting requests do not each have a task. The
            // semaphore is never closed.
            let Ok(permit) = self.permits.clone().acquire_owned().await else { return };
            self.begun.fetch_add(1, Ordering::Relaxed);
            *self.lag.lock() = due.elapsed();
            while work.try_join_next().is_some() {}
            work.spawn(self.clone().run_request(*number, due, permit));
        }
        while work.join_next().await.is_some() {}
        self.ended.store(true, Ordering::Release);
    }

    /// Sends the request for a number, and the deletion that follows.
    async fn run_request(self: Arc<Self>, number: u32, due: Instant, permit: OwnedSemaphorePermit) {
        let RequestPlan { method, paths, body, content_type, delete, .. } = &self.plan;
        let path = paths[number as usize % paths.len()].fill(number);
        let first = ApiRequest {
            content_type: content_type.clone(),
            ..json_call(method.clone(), path, body.fill(number), TIMEOUT)
        };
        let done = self.send(number, false, due, &first).await;
        drop(permit);
        let (true, Some((after, paths, body))) = (done, delete) else { return };
        let due = Instant::now() + *after;
        tokio::time::sleep_until(due.into()).await;
        let _permit = self.permits.acquire().await;
        let path = paths[number as usize % paths.len()].fill(number);
        self.send(number, true, due, &json_call(Method::DELETE, path, body.fill(number), TIMEOUT)).await;
    }

    async fn send(&self, number: u32, is_deletion: bool, due: Instant, call: &ApiRequest) -> bool {
        let sent_at = Instant::now();
        let sent = send(&self.client, call).await;
        let took = due.elapsed();
        let outcome = sent.map(|answer| last_resource_version(&answer.body));
        let (done, lost) = (outcome.is_ok(), matches!(outcome, Err(RequestFailure { code: 0, .. })));
        self.samples.add(Sample { number, is_deletion, began: due, took, outcome });
        if lost {
            self.wait_for_server(sent_at).await;
        }
        done
    }

    /// Waits until the server responds again. The caller keeps its concurrency permit meanwhile, which stops new
    /// requests from starting. So an outage fails only the requests in progress.
    async fn wait_for_server(&self, since: Instant) {
        self.down_since.lock().get_or_insert(since);
        let _guard = self.probe_lock.lock().await;
        while self.down_since.lock().is_some() {
            let version = json_call(Method::GET, "/version".to_owned(), String::new(), PROBE_TIMEOUT);
            match send(&self.client, &version).await {
                Err(RequestFailure { code: 0, .. }) => tokio::time::sleep(PROBE_INTERVAL).await,
                Ok(_) | Err(_) => *self.down_since.lock() = None,
            }
        }
    }
}
