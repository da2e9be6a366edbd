//! `_core.Feed`: one stream for all watches of an agent. Its subscriptions read like the bodies of watches.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use knarr_client::{Error, TableKind, Update};
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use tokio::time::{Instant, timeout_at};

use crate::client::transport::{Outcome, ResultFactories, Transport, Waiter, run_call};
use crate::errors::value_error;
use crate::runtime::runtime;

/// The most bytes of events that one call returns, so that a backlog does not hold up the event loop.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// How often an idle subscription yields a bookmark, as a watch does. Heartbeats themselves do not wake Python.
const BOOKMARK_SECONDS: u64 = 60;

#[pyclass(frozen, module = "knarr._core")]
pub struct Feed {
    pub feed: knarr_client::Feed,
    factories: Arc<ResultFactories>,
}

#[pymethods]
impl Feed {
    #[new]
    fn new(transport: PyRef<'_, Transport>) -> PyResult<Self> {
        let _in_runtime = runtime()?.enter();
        Ok(Self { feed: knarr_client::Feed::new(transport.client.clone()), factories: transport.factories.clone() })
    }

    /// Watch a collection from the revision of a list.
    fn subscribe(&self, path: &str, revision: u64, headers: Vec<(String, String)>) -> PyResult<Subscription> {
        let subscription = self.feed.subscribe(path, revision, &borrow_pairs(&headers)).map_err(value_error)?;
        Ok(self.wrap(subscription, Some(revision)))
    }

    /// Follow the table of the collection at `path`: the pages of a list, and then events.
    fn replicate(&self, path: &str, headers: Vec<(String, String)>) -> PyResult<Subscription> {
        let kind = TableKind::from_path(path).ok_or_else(|| PyValueError::new_err(format!("{path} has no table")))?;
        Ok(self.wrap(self.feed.replicate(kind, &borrow_pairs(&headers)).map_err(value_error)?, None))
    }
}

impl Feed {
    fn wrap(&self, subscription: knarr_client::Subscription, told: Option<u64>) -> Subscription {
        let reader = Reader { subscription, rest: Bytes::new(), told };
        Subscription { reader: Mutex::new(Some(Arc::new(reader.into()))), factories: self.factories.clone() }
    }
}

fn borrow_pairs(pairs: &[(String, String)]) -> Vec<(&str, &str)> {
    pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// When the next bookmarks are due. It is the same moment for all subscriptions, so that they wake the loop once.
fn next_bookmark_time() -> Instant {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    *FIRST + Duration::from_secs((FIRST.elapsed().as_secs() / BOOKMARK_SECONDS + 1) * BOOKMARK_SECONDS)
}

struct Reader {
    subscription: knarr_client::Subscription,
    /// Events that the last call has left.
    rest: Bytes,
    /// The revision that Python knows once it has `rest`. None for a table, which needs no bookmarks.
    told: Option<u64>,
}

impl Reader {
    async fn next(&mut self) -> Outcome {
        while self.rest.is_empty() {
            match timeout_at(next_bookmark_time(), self.subscription.next()).await {
                Ok(Ok(Update::Opened)) => return Outcome::Flag(true),
                Ok(Ok(Update::Interrupted(error))) => return Outcome::Interrupted(error),
                Ok(Ok(Update::Events { revision, lines })) => (self.rest, self.told) = (lines, Some(revision)),
                Ok(Ok(Update::Changes(changes))) => {
                    let failed = |error: &dyn std::error::Error| Outcome::Failed(Error::Broken(error.to_string()));
                    return changes.to_json().map_or_else(|error| failed(&error), |json| Outcome::Bytes(json.into()));
                }
                Ok(Ok(Update::Reached { .. })) => {}
                // A bookmark comes first, so that the next subscription starts where this one has ended.
                Ok(Err(refusal)) => return self.bookmark().map_or(Outcome::Refused(refusal), Outcome::Bytes),
                Err(_) => self.rest = self.bookmark().unwrap_or_default(),
            }
        }
        let chunk = self.rest.split_to(self.rest.len().min(CHUNK_BYTES_MAX));
        if self.rest.is_empty() {
            self.rest = Bytes::new(); // an empty part would keep the buffer alive
        }
        Outcome::Bytes(chunk)
    }

    /// A BOOKMARK event, if the subscription has advanced without an event.
    fn bookmark(&mut self) -> Option<Bytes> {
        let revision = self.subscription.revision();
        *self.told.as_mut().filter(|told| **told < revision)? = revision;
        let metadata = format!(r#"{{"resourceVersion":"{revision}"}}"#);
        Some(format!("{{\"type\":\"BOOKMARK\",\"object\":{{\"metadata\":{metadata}}}}}\n").into())
    }
}

/// One subscription of a feed.
#[pyclass(frozen, module = "knarr._core")]
pub struct Subscription {
    /// None after `close`.
    reader: Mutex<Option<Arc<tokio::sync::Mutex<Reader>>>>,
    factories: Arc<ResultFactories>,
}

#[pymethods]
impl Subscription {
    fn close(&self) {
        self.reader.lock().take();
    }

    /// Return the next bytes; True when a master has accepted the subscription; the exception of a failure after which
    /// the feed tries again; None after `close`. A final refusal is raised.
    fn next(&self, py: Python<'_>, on: Waiter<'_>) -> PyResult<Py<PyAny>> {
        let reader = self.reader.lock().clone();
        run_call(py, on, &self.factories, async move {
            let Some(reader) = reader else { return Outcome::Nothing };
            reader.lock().await.next().await
        })
    }
}
