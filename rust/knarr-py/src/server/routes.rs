//! Runs the handlers of cold routes, which are the routes written in Python. Each user gets a share of the threads. A
//! request waits until its user's share has a free thread, and only then is its handler queued. If the request times
//! out or is cancelled while it waits, the handler never runs.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use knarr_base::BoxFuture;
use knarr_gateway::cold::{ColdBody, ColdHandler, ColdReply, ColdRequest, Reservation, ResourceAlias, ThreadShares};
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::sync::oneshot;

use crate::errors::format_exception;
use crate::runtime::start_thread;
use crate::server::response_stream::ResponseStream;
use crate::server::user::PyUser;

/// The threads that users share, plus a reserve for requests that handlers send to their own server.
const COLD_THREADS: usize = ThreadShares::THREADS as usize + 16;

thread_local! {
    static CALLS_HANDLERS: Cell<bool> = const { Cell::new(false) };
}

type ReplySender = oneshot::Sender<Result<ColdReply, String>>;

/// A request for a cold route or a node's path.
#[pyclass(frozen, module = "knarr._core", name = "ColdRequest")]
pub(crate) struct PyColdRequest(pub(crate) ColdRequest);

#[pymethods]
impl PyColdRequest {
    #[getter]
    fn user(&self) -> PyUser {
        PyUser(self.0.user.clone())
    }

    #[getter]
    fn method(&self) -> &str {
        &self.0.method
    }

    #[getter]
    fn path(&self) -> &str {
        &self.0.path
    }

    /// The path parameters, keyed by their names in the route's pattern.
    #[getter]
    fn params(&self) -> BTreeMap<String, String> {
        self.0.params.iter().cloned().collect()
    }

    /// Decoded query pairs, in order.
    #[getter]
    fn query(&self) -> Vec<(String, String)> {
        self.0.query.clone()
    }

    /// Headers with lower-case names. Cold routes do not get the Authorization header.
    #[getter]
    fn headers(&self) -> BTreeMap<String, String> {
        self.0.headers.iter().cloned().collect()
    }

    #[getter]
    fn body<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.0.body)
    }
}

/// One call of a Python handler.
struct Job {
    handler: Arc<Py<PyAny>>,
    request: ColdRequest,
    answer: ReplySender,
    /// Held until the handler has returned, even if its client has left.
    share: Option<Reservation>,
}

/// The threads that call handlers. The pool starts with one thread and grows when all are busy, because a handler may
/// wait for a response from its own server.
pub(crate) struct HandlerPool {
    shares: ThreadShares,
    jobs: SyncSender<Job>,
    queue: Arc<Mutex<Receiver<Job>>>,
    /// Requests that are waiting or in progress.
    open: Arc<AtomicUsize>,
    threads: AtomicUsize,
}

impl HandlerPool {
    pub fn start() -> std::io::Result<Self> {
        let (jobs, queue) = sync_channel::<Job>(2 * COLD_THREADS);
        let handlers = Self {
            shares: ThreadShares::default(),
            jobs,
            queue: Arc::new(Mutex::new(queue)),
            open: Arc::default(),
            threads: AtomicUsize::new(0),
        };
        handlers.add_thread()?;
        Ok(handlers)
    }

    /// Starts a handler thread, which ends when the last sender of jobs is dropped.
    fn add_thread(&self) -> std::io::Result<()> {
        let (queue, open) = (Arc::clone(&self.queue), Arc::clone(&self.open));
        let work = move || {
            CALLS_HANDLERS.set(true);
            loop {
                let next = queue.lock().recv();
                let Ok(Job { handler, request, answer, share }) = next else { return };
                let result = Python::attach(|py| match answer.is_closed() {
                    true => Err("the client has left".to_owned()),
                    false => run_job(py, &handler, request).map_err(|error| format_exception(py, &error)),
                });
                open.fetch_sub(1, Ordering::Relaxed);
                drop(share);
                // Sending fails only if the client has disconnected.
                let _ = answer.send(result);
            }
        };
        start_thread("knarr-python", Box::new(work))?;
        self.threads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Queues a job. If that fails, the error says why the job will not run.
    fn send(&self, job: Job) -> Result<(), String> {
        let threads = self.threads.load(Ordering::Relaxed);
        if self.open.fetch_add(1, Ordering::Relaxed) >= threads && threads < COLD_THREADS {
            // If no thread can be started, the request waits for an existing thread.
            let _ = self.add_thread();
        }
        self.jobs.try_send(job).map_err(|error| {
            self.open.fetch_sub(1, Ordering::Relaxed);
            match error {
                TrySendError::Full(_) => "too many requests are waiting for Python".to_owned(),
                TrySendError::Disconnected(_) => "the Python threads have ended".to_owned(),
            }
        })
    }
}

/// A Python callable as a cold route: `handler(request) -> (code, content_type, body[, headers])`.
pub(crate) struct PyRoute {
    pub handler: Arc<Py<PyAny>>,
    pub handlers: Arc<HandlerPool>,
    pub authorizes: bool,
    pub reads: Vec<ResourceAlias>,
}

impl ColdHandler for PyRoute {
    fn authorizes(&self) -> bool {
        self.authorizes
    }

    fn reads(&self) -> &[ResourceAlias] {
        &self.reads
    }

    fn call(&self, request: ColdRequest) -> BoxFuture<Result<ColdReply, String>> {
        // Nested requests skip the reservation. The calling handler already holds a share, so waiting for another could
        // deadlock.
        let (handler, handlers, is_nested) = (self.handler.clone(), self.handlers.clone(), CALLS_HANDLERS.get());
        Box::pin(async move {
            let share = if is_nested { None } else { Some(handlers.shares.reserve(&request.user).await) };
            let (answer, answered) = oneshot::channel();
            handlers.send(Job { handler, request, answer, share })?;
            answered.await.unwrap_or_else(|_| Err("the handler's thread dropped the request".to_owned()))
        })
    }
}

fn run_job(py: Python<'_>, handler: &Py<PyAny>, request: ColdRequest) -> PyResult<ColdReply> {
    let answer = handler.bind(py).call1((PyColdRequest(request),))?;
    let code: u16 = answer.get_item(0)?.extract()?;
    let content_type: String = answer.get_item(1)?.extract()?;
    let body = answer.get_item(2)?;
    let body = match body.cast::<ResponseStream>() {
        Ok(stream) => ColdBody::Stream(stream.get().take_reader()?),
        Err(_) => body.extract::<Vec<u8>>()?.into(),
    };
    let headers = match answer.len()? {
        0..=3 => Vec::new(),
        _ => answer.get_item(3)?.extract::<BTreeMap<String, String>>()?.into_iter().collect(),
    };
    Ok(ColdReply { code, content_type, body, headers })
}
