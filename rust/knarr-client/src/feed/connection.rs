//! The task of a feed: it opens a stream, passes its frames to the subscriptions, and opens the next when it ends.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use http_body_util::{BodyExt, StreamBody};
use knarr_feed::{Frame, FrameReader, Malformed, PATH};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::state::{Inbox, State};
use crate::client::Duplex;
use crate::error::describe_with_causes;
use crate::{ApiRequest, Client, Error};

/// The first pause after a failure. Each further one doubles, and jitter adds up to as much again.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
/// The longest pause while no master is available. It is short, because new pods wait for the feed.
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The longest pause after a master has refused the feed, or a replica has drifted.
const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a master may take to accept a feed. One that has just got thousands of nodes is slow.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// A stream that has lasted this long has worked. Consumers do not hear of its end.
const WORKING_MIN: Duration = Duration::from_secs(5);
/// The period of the heartbeat until the master announces one.
const PERIOD_FIRST: Duration = Duration::from_secs(30);
/// A late heartbeat gets this much longer once its time is up. If this process was stalled, the heartbeat may be
/// waiting in the socket.
const LAST_CHANCE: Duration = Duration::from_secs(2);

/// What a feed's task shares with its consumers.
pub struct Shared {
    pub state: Mutex<State>,
    client: Mutex<Client>,
    /// Notified when a subscription is added.
    added: Notify,
    reconnect: Notify,
}

/// Pauses that double.
struct Backoff(Duration);

impl Backoff {
    const FIRST: Self = Self(PAUSE_FIRST);

    fn next(&mut self, max: Duration) -> Duration {
        let pause = self.0.min(max);
        self.0 = pause * 2;
        pause.mul_f64(1.0 + (RandomState::new().hash_one(0) % 1000) as f64 / 1000.0)
    }
}

/// Explains the refusal of a master that does not know the feed's path. It responds with 403 to a user without a right
/// to all paths.
fn explain_refusal(error: Error) -> Error {
    let Error::Refused { code: code @ (403 | 404), body } = &error else { return error };
    let status: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let response = status["message"].as_str().map_or_else(|| format!("{code}"), str::to_owned);
    let message = format!("the master has no feed for this node: upgrade the masters first (it responded: {response})");
    let reason = if *code == 403 { "Forbidden" } else { "NotFound" };
    let status =
        serde_json::json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message});
    Error::Refused { code: *code, body: status.to_string().into_bytes() }
}

impl Shared {
    pub fn new(client: Client) -> Self {
        let (added, reconnect) = (Notify::new(), Notify::new());
        Self { state: Mutex::default(), client: Mutex::new(client), added, reconnect }
    }

    pub fn add(&self, target: Bytes, revision: u64, inbox: Inbox) -> Result<usize, Error> {
        let index = self.state.lock().add(target, revision, inbox)?;
        self.added.notify_one();
        Ok(index)
    }

    pub fn move_to(&self, client: Client) {
        *self.client.lock() = client;
        self.reconnect.notify_one();
    }

    /// Runs one stream after another, until the task is aborted.
    pub async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::FIRST;
        loop {
            while self.state.lock().is_empty() {
                self.added.notified().await;
            }
            tokio::select! {
                biased;
                () = self.reconnect.notified() => backoff = Backoff::FIRST,
                () = self.run_stream_and_pause(&mut backoff) => {}
            }
        }
    }

    async fn run_stream_and_pause(self: &Arc<Self>, backoff: &mut Backoff) {
        let mut opened_at = None;
        let Err(error) = self.run_stream(&mut opened_at).await else { return };
        if opened_at.is_some_and(|at| at.elapsed() >= WORKING_MIN) {
            *backoff = Backoff::FIRST;
        } else if opened_at.is_none() || backoff.0 > PAUSE_FIRST {
            self.state.lock().interrupt_all(&error);
        }
        let is_refusal = matches!(error, Error::Refused { code: ..500, .. });
        let pause = backoff.next(if is_refusal { REFUSAL_PAUSE_MAX } else { OUTAGE_PAUSE_MAX });
        sleep(pause).await;
    }

    /// Opens a stream and reads it. Returns Ok if the client has changed its connection, so that the feed should follow.
    async fn run_stream(self: &Arc<Self>, opened_at: &mut Option<Instant>) -> Result<(), Error> {
        let _ending = DropGuard::new((), |()| self.state.lock().end_stream());
        let client = self.client.lock().clone();
        let (client, moved) = client.for_watch().await?;
        let Some(moved) = moved else { return self.open_and_read(&client, opened_at).await };
        let result = tokio::select! {
            biased;
            () = moved.wait() => Ok(()),
            result = self.open_and_read(&client, opened_at) => result,
        };
        // The pair paces the next stream, so it needs no pause.
        if result.is_err() && moved.follows_failure().await { Ok(()) } else { result }
    }

    async fn open_and_read(self: &Arc<Self>, client: &Client, opened_at: &mut Option<Instant>) -> Result<(), Error> {
        // Box the future that opens the stream, because it is many times larger than the one that reads it.
        let mut duplex = Box::pin(self.open(client)).await.map_err(explain_refusal)?;
        *opened_at = Some(Instant::now());
        self.state.lock().is_connected = true;
        self.read(client, &mut duplex).await
    }

    async fn open(self: &Arc<Self>, client: &Client) -> Result<Duplex, Error> {
        let (stream, revision) = {
            let mut state = self.state.lock();
            (state.stream, state.newest_revision())
        };
        let shared = self.clone();
        let commands = futures_util::stream::poll_fn(move |cx| {
            let commands = shared.state.lock().poll_commands(stream, cx);
            commands.map(|commands| commands.map(|bytes| Ok::<_, Infallible>(hyper::body::Frame::data(bytes))))
        });
        let any = HeaderValue::from_static("*/*");
        let call = ApiRequest {
            method: Method::POST,
            path: format!("{PATH}?revision={revision}"),
            body: Bytes::new(),
            content_type: any.clone(),
            accept: any,
            timeout: OPEN_TIMEOUT,
        };
        client.open_duplex(&call, StreamBody::new(commands).boxed()).await
    }

    async fn read(&self, client: &Client, duplex: &mut Duplex) -> Result<(), Error> {
        let mut reader = FrameReader::default();
        let (mut period, mut retries) = (PERIOD_FIRST, Backoff::FIRST);
        let (mut deadline, mut is_late) = (Instant::now() + period, false);
        let (mut retry_at, mut last_retry) = (None, Instant::now());
        loop {
            tokio::select! {
                biased;
                frame = duplex.body.frame() => {
                    let lost = |why: &str| Error::Broken(format!("the feed was lost: {why}"));
                    let frame = frame.ok_or_else(|| lost("the master has ended it"))?;
                    let frame = frame.map_err(|error| lost(&describe_with_causes(&error)))?;
                    reader.push(frame.data_ref().map_or(&[], |data| data));
                    if let Some(announced) = self.receive(&mut reader).map_err(|error| lost(error.0))? {
                        period = announced;
                        if client.has_left(duplex) {
                            return Ok(());
                        }
                    }
                    (deadline, is_late) = (Instant::now() + period + period / 2, false);
                }
                () = sleep_until(retry_at.map_or(deadline, |at| deadline.min(at))) => {}
            }
            let now = Instant::now();
            if now >= deadline {
                if is_late {
                    client.abandon(duplex);
                    return Err(Error::Timeout(format!("the feed has missed its heartbeat of {} s", period.as_secs())));
                }
                (deadline, is_late) = (now + LAST_CHANCE, true);
            }
            let mut state = self.state.lock();
            if retry_at.take_if(|at| *at <= now).is_some() {
                state.retry_waiting();
                last_retry = now;
            } else if state.has_waiting && (retry_at.is_none() || state.is_retry_urgent) {
                if now - last_retry > REFUSAL_PAUSE_MAX {
                    retries = Backoff::FIRST;
                }
                let is_urgent = std::mem::take(&mut state.is_retry_urgent);
                let at = now + retries.next(if is_urgent { OUTAGE_PAUSE_MAX } else { REFUSAL_PAUSE_MAX });
                retry_at = Some(retry_at.map_or(at, |earlier| at.min(earlier)));
            }
        }
    }

    /// Passes all complete frames to their subscriptions. Returns the period of a heartbeat among them.
    fn receive(&self, reader: &mut FrameReader) -> Result<Option<Duration>, Malformed> {
        let (mut state, mut period) = (self.state.lock(), None);
        while let Some(frame) = reader.next_frame()? {
            if let Frame::Progress { period_ms, .. } = frame {
                period = Some(Duration::from_millis(period_ms.into()));
            }
            state.receive(frame)?;
        }
        Ok(period)
    }
}
