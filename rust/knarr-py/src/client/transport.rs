//! `_core.Transport`: requests to any Kubernetes API server, with or without asyncio.
//!
//! Every method that waits has the argument `on`: a pair of a `Completions` and a future of the same event loop. With
//! `on`, the method returns at once, with an object that can cancel the operation. When the operation ends, the future
//! gets the result in the loop's next iteration. Without `on`, the method releases the GIL, blocks, and returns the
//! result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use knarr_base::BoxFuture;
use knarr_client::{ApiRequest, ApiResponse, Client, Config, Error, FollowOptions, Socket, StepResult, Stream};
use knarr_value::{Value, json};
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyType};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::client::completions::{Completions, Item};
use crate::client::login::parse_login;
use crate::client::notifier::Notifier;
use crate::client::page::{Page, PageText};
use crate::client::plan;
use crate::client::view::View;
use crate::errors::value_error;
use crate::runtime::runtime;
use crate::values::codec::{from_python, to_python_as, types};

/// How often a blocking call checks whether the user has pressed Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to try to send a socket's close message to a server that is not reading.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The Python callables that turn responses into objects and exceptions.
pub struct ResultFactories {
    /// The class of objects, a subclass of dict.
    object: Option<Py<PyType>>,
    /// `fail(code, body, retry_after)` creates an exception.
    fail: Py<PyAny>,
}

/// The result of one call.
pub enum Outcome {
    Nothing,
    Flag(bool),
    Bytes(Bytes),
    Object(Value),
    Page(PageText),
    /// The objects decoded from a stream's complete lines.
    Objects(Vec<Value>),
    /// Name, uid and revision of the written object.
    Written([Box<str>; 3]),
    Plan(Vec<StepResult>),
    Stream(Box<Stream>, bool),
    Socket(Box<Socket>),
    Channel(u8, Bytes),
    Refused(ApiResponse),
    Failed(Error),
    /// A failure that does not end a subscription. Its exception is returned, and not raised.
    Interrupted(Error),
}

impl Outcome {
    /// Converts a success to a Python object, and a failure to an exception.
    pub fn into_python(self, py: Python<'_>, factories: &Arc<ResultFactories>) -> PyResult<Py<PyAny>> {
        let class = factories.object.as_ref().map(|class| class.bind(py));
        Ok(match self {
            Self::Nothing => py.None(),
            Self::Flag(flag) => flag.into_pyobject(py)?.to_owned().into_any().unbind(),
            Self::Bytes(bytes) => PyBytes::new(py, &bytes).into_any().unbind(),
            Self::Object(value) => to_python_as(py, &value, class)?.unbind(),
            Self::Page(text) => Py::new(py, Page::new(text, class.map(|class| class.clone().unbind())))?.into_any(),
            Self::Objects(values) => {
                let made = values.iter().map(|value| to_python_as(py, value, class)).collect::<PyResult<Vec<_>>>()?;
                made.into_pyobject(py)?.unbind()
            }
            Self::Written([name, uid, revision]) => {
                (&*name, &*uid, revision.parse::<u64>().unwrap_or(0)).into_pyobject(py)?.into_any().unbind()
            }
            Self::Plan(steps) => {
                let made =
                    steps.into_iter().map(|done| factories.step_result(py, done)).collect::<PyResult<Vec<_>>>()?;
                made.into_pyobject(py)?.unbind()
            }
            Self::Stream(stream, lines) => {
                let state = StreamState { stream: *stream, rest: Vec::new() };
                let chunks =
                    Chunks { state: Mutex::new(Some(Arc::new(state.into()))), lines, factories: factories.clone() };
                Py::new(py, chunks)?.into_any()
            }
            Self::Socket(socket) => Py::new(py, Channels::new(socket, factories.clone()))?.into_any(),
            Self::Channel(channel, data) => (channel, PyBytes::new(py, &data)).into_pyobject(py)?.into_any().unbind(),
            Self::Refused(answer) => {
                return Err(factories.exception(py, answer.code, &answer.body, answer.retry_after)?);
            }
            Self::Interrupted(error) => {
                return Self::Failed(error).into_python(py, factories).or_else(|error| Ok(error.into_value(py).into()));
            }
            Self::Failed(Error::Refused { code, body }) => return Err(factories.exception(py, code, &body, None)?),
            Self::Failed(error) => return Err(factories.exception(py, 0, error.to_string().as_bytes(), None)?),
        })
    }
}

impl ResultFactories {
    /// Converts the result of a plan's step to (name, uid, revision), an exception or None.
    fn step_result(&self, py: Python<'_>, done: StepResult) -> PyResult<Py<PyAny>> {
        Ok(match done {
            StepResult::Written { name, uid, revision } => {
                (&*name, &*uid, revision).into_pyobject(py)?.into_any().unbind()
            }
            StepResult::Nothing => py.None(),
            StepResult::Refused(answer) => {
                self.exception(py, answer.code, &answer.body, answer.retry_after)?.into_value(py).into_any()
            }
            StepResult::Failed(error) => {
                self.exception(py, 0, error.to_string().as_bytes(), None)?.into_value(py).into_any()
            }
        })
    }

    fn exception(&self, py: Python<'_>, code: u16, body: &[u8], retry_after: Option<u64>) -> PyResult<PyErr> {
        let made = self.fail.bind(py).call1((code, PyBytes::new(py, body), retry_after))?;
        Ok(PyErr::from_value(made))
    }
}

/// How the caller waits: in an event loop, or by blocking.
pub type Waiter<'py> = Option<(PyRef<'py, Completions>, Py<PyAny>)>;

/// Runs `work` on the runtime. With `on`, returns a `Pending` at once. Without `on`, blocks until the result is ready.
pub fn run_call(
    py: Python<'_>,
    on: Waiter<'_>,
    factories: &Arc<ResultFactories>,
    work: impl Future<Output = Outcome> + Send + 'static,
) -> PyResult<Py<PyAny>> {
    run_boxed(py, on, factories, Box::pin(work))
}

/// The non-generic part of [`run_call`], which is compiled once for all calls.
fn run_boxed(
    py: Python<'_>,
    on: Waiter<'_>,
    factories: &Arc<ResultFactories>,
    work: BoxFuture<Outcome>,
) -> PyResult<Py<PyAny>> {
    if let Some((completions, future)) = on {
        let (queue, factories) = (completions.queue.clone(), factories.clone());
        let task = runtime()?.spawn(async move {
            let outcome = work.await;
            queue.push(Item::Result { future, make_result: Box::new(move |py| outcome.into_python(py, &factories)) });
        });
        return Ok(Py::new(py, Pending(task.abort_handle()))?.into_any());
    }
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let task = runtime()?.spawn(async move {
        // Sending fails only if the caller was interrupted.
        let _ = sender.send(work.await);
    });
    let receiver = Mutex::new(receiver);
    loop {
        match py.detach(|| receiver.lock().recv_timeout(SIGNAL_INTERVAL)) {
            Ok(outcome) => return outcome.into_python(py, factories),
            Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {
                if let Err(interrupted) = py.check_signals() {
                    task.abort();
                    return Err(interrupted);
                }
            }
            Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => {
                return Err(factories.exception(py, 0, b"the request ended without a response", None)?);
            }
        }
    }
}

/// A call in progress.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Pending(AbortHandle);

#[pymethods]
impl Pending {
    /// Cancel the call. A request that was already sent may still take effect.
    fn cancel(&self) {
        self.0.abort();
    }
}

pub fn parse_header(text: &str) -> PyResult<HeaderValue> {
    HeaderValue::from_str(text).map_err(|_| PyValueError::new_err(format!("{text:?} cannot be a header")))
}

fn parse_headers(pairs: Vec<(String, String)>) -> PyResult<http::HeaderMap> {
    let mut headers = http::HeaderMap::new();
    for (name, value) in pairs {
        headers.append(http::HeaderName::try_from(name).map_err(value_error)?, parse_header(&value)?);
    }
    Ok(headers)
}

/// The body of a request: bytes are used as they are, everything else is encoded as JSON.
fn encode_body(object: Option<&Bound<'_, PyAny>>) -> PyResult<Bytes> {
    let Some(object) = object else { return Ok(Bytes::new()) };
    if let Ok(bytes) = object.cast::<PyBytes>() {
        return Ok(Bytes::copy_from_slice(bytes.as_bytes()));
    }
    Ok(Bytes::from(json::to_vec(&from_python(object)?)))
}

#[derive(Clone, Copy)]
enum ResponseForm {
    Bytes,
    /// Like `Bytes`, but a redirect is an error too.
    Success,
    Object,
    Page,
    Written,
}

impl ResponseForm {
    fn parse(text: &str) -> PyResult<Self> {
        match text {
            "bytes" => Ok(Self::Bytes),
            "success" => Ok(Self::Success),
            "object" => Ok(Self::Object),
            "page" => Ok(Self::Page),
            "written" => Ok(Self::Written),
            _ => Err(PyValueError::new_err(format!("{text:?} is not bytes, success, object, page or written"))),
        }
    }

    fn decode_response(self, answer: ApiResponse) -> Outcome {
        if answer.code >= if matches!(self, Self::Success) { 300 } else { 400 } {
            return Outcome::Refused(answer);
        }
        fn misread(error: impl std::fmt::Display) -> Outcome {
            Outcome::Failed(Error::Broken(format!("the server's response: {error}")))
        }
        match self {
            Self::Bytes | Self::Success => Outcome::Bytes(answer.body),
            Self::Object => json::from_slice(&answer.body).map_or_else(misread, Outcome::Object),
            Self::Page => PageText::parse(answer.body).map_or_else(misread, Outcome::Page),
            Self::Written => json::from_slice(&answer.body).map_or_else(misread, |value| {
                let text = |name: &str| value.str_at(&["metadata", name]).into();
                Outcome::Written([text("name"), text("uid"), text("resourceVersion")])
            }),
        }
    }
}

#[pyclass(frozen, module = "knarr._core")]
pub struct Transport {
    pub client: Client,
    pub factories: Arc<ResultFactories>,
}

#[pymethods]
impl Transport {
    #[new]
    #[pyo3(signature = (servers, *, fail, object = None, ca = Vec::new(), certificate = Vec::new(), key = Vec::new(), login = None,
        server_name = String::new(), insecure = false, proxy = String::new(), user_agent = String::from("knarr"), headers = Vec::new(),
        ca_file = String::new()))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn new(
        servers: Vec<String>,
        fail: Py<PyAny>,
        object: Option<Py<PyType>>,
        ca: Vec<u8>,
        certificate: Vec<u8>,
        key: Vec<u8>,
        login: Option<&Bound<'_, PyDict>>,
        server_name: String,
        insecure: bool,
        proxy: String,
        user_agent: String,
        headers: Vec<(String, String)>,
        ca_file: String,
    ) -> PyResult<Self> {
        let login = parse_login(login)?;
        let config =
            Config { servers, ca, ca_file, certificate, key, login, server_name, insecure, proxy, user_agent, headers };
        let client = Client::new(&config).map_err(value_error)?;
        Ok(Self { client, factories: Arc::new(ResultFactories { object, fail }) })
    }

    fn set_token(&self, token: &str) -> PyResult<()> {
        self.client.set_token(token).map_err(value_error)
    }

    /// A transport on the same connections, whose requests also have these headers.
    fn with_headers(&self, headers: Vec<(String, String)>) -> PyResult<Self> {
        Ok(Self { client: self.client.with_headers(parse_headers(headers)?), factories: self.factories.clone() })
    }

    fn close(&self) {
        self.client.close();
    }

    fn warnings(&self) -> Vec<String> {
        self.client.take_warnings()
    }

    #[pyo3(signature = (on, method, path, body = None, *, content_type = "application/json", accept = "application/json",
        timeout = 60.0, form = "bytes", headers = Vec::new()))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn request(
        &self,
        py: Python<'_>,
        on: Waiter<'_>,
        method: &str,
        path: String,
        body: Option<&Bound<'_, PyAny>>,
        content_type: &str,
        accept: &str,
        timeout: f64,
        form: &str,
        headers: Vec<(String, String)>,
    ) -> PyResult<Py<PyAny>> {
        let form = ResponseForm::parse(form)?;
        let call = ApiRequest {
            method: Method::from_bytes(method.as_bytes()).map_err(value_error)?,
            path,
            body: encode_body(body)?,
            content_type: parse_header(content_type)?,
            accept: parse_header(accept)?,
            timeout: to_duration(timeout)?,
        };
        let client = self.client.with_headers(parse_headers(headers)?);
        run_call(py, on, &self.factories, async move {
            client.request(&call).await.map_or_else(Outcome::Failed, |answer| form.decode_response(answer))
        })
    }

    /// Send the steps of a plan; `plan::parse_steps` describes their format.
    fn execute(&self, py: Python<'_>, on: Waiter<'_>, steps: &Bound<'_, PyList>) -> PyResult<Py<PyAny>> {
        let (client, steps) = (self.client.clone(), plan::parse_steps(steps)?);
        run_call(py, on, &self.factories, async move { Outcome::Plan(client.execute(&steps).await) })
    }

    #[pyo3(signature = (on, path, *, accept = "application/json", timeout = 60.0, lines = false))]
    fn stream(
        &self,
        py: Python<'_>,
        on: Waiter<'_>,
        path: String,
        accept: &str,
        timeout: f64,
        lines: bool,
    ) -> PyResult<Py<PyAny>> {
        let call = ApiRequest {
            method: Method::GET,
            path,
            body: Bytes::new(),
            content_type: parse_header("application/json")?,
            accept: parse_header(accept)?,
            timeout: to_duration(timeout)?,
        };
        let client = self.client.clone();
        run_call(py, on, &self.factories, async move {
            match client.stream(&call).await {
                Ok(Ok(stream)) => Outcome::Stream(Box::new(stream), lines),
                Ok(Err(answer)) => Outcome::Refused(answer),
                Err(error) => Outcome::Failed(error),
            }
        })
    }

    #[pyo3(signature = (on, path, protocols, timeout = None))]
    fn socket(
        &self,
        py: Python<'_>,
        on: Waiter<'_>,
        path: String,
        protocols: String,
        timeout: Option<f64>,
    ) -> PyResult<Py<PyAny>> {
        let client = self.client.clone();
        let open = async move {
            let socket = client.open_websocket(&path, &protocols).await;
            socket.map_or_else(Outcome::Failed, |socket| Outcome::Socket(Box::new(socket)))
        };
        run_boxed(py, on, &self.factories, limit_time(Box::pin(open), timeout)?)
    }

    /// Keep a view up to date. The event loop calls `told(event, reason)`; `event` is "changed", "synced" or "failed".
    #[pyo3(signature = (completions, view, told, path, *, select = String::new(), accept = "application/json",
        list_accept = "application/json", page = 500))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn follow(
        &self,
        completions: PyRef<'_, Completions>,
        view: PyRef<'_, View>,
        told: Py<PyAny>,
        path: String,
        select: String,
        accept: &str,
        list_accept: &str,
        page: usize,
    ) -> PyResult<Pending> {
        let follow = FollowOptions {
            path,
            select,
            accept: parse_header(accept)?,
            list_accept: parse_header(list_accept)?,
            page,
        };
        let notifier = Notifier::new(completions.queue.clone(), told, view.feed());
        let (client, feed) = (self.client.clone(), view.feed());
        let task = runtime()?.spawn(async move { client.follow(follow, feed, Arc::new(notifier)).await });
        Ok(Pending(task.abort_handle()))
    }
}

pub fn to_duration(seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds).map_err(value_error)
}

/// Makes `work` fail after this many seconds.
fn limit_time(work: BoxFuture<Outcome>, seconds: Option<f64>) -> PyResult<BoxFuture<Outcome>> {
    let Some(limit) = seconds.map(to_duration).transpose()? else { return Ok(work) };
    let late = |_| Outcome::Failed(Error::Timeout("no response in time".to_owned()));
    Ok(Box::pin(async move { tokio::time::timeout(limit, work).await.unwrap_or_else(late) }))
}

struct StreamState {
    stream: Stream,
    rest: Vec<u8>,
}

/// A response that is read in pieces.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Chunks {
    /// None after `close`.
    state: Mutex<Option<Arc<tokio::sync::Mutex<StreamState>>>>,
    lines: bool,
    factories: Arc<ResultFactories>,
}

#[pymethods]
impl Chunks {
    fn close(&self) {
        self.state.lock().take();
    }

    /// Return the next bytes, or the next JSON objects in line mode; None at the end. The result is empty if nothing
    /// arrives within `timeout` seconds.
    #[pyo3(signature = (on, timeout = None))]
    fn next(&self, py: Python<'_>, on: Waiter<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let (state, lines) = (self.state.lock().clone(), self.lines);
        let until = timeout.map(to_duration).transpose()?.map(|timeout| tokio::time::Instant::now() + timeout);
        run_call(py, on, &self.factories, async move {
            let Some(state) = state else { return Outcome::Nothing };
            let mut state = state.lock().await;
            loop {
                let next = state.stream.next();
                let next = match until {
                    None => next.await,
                    Some(until) => match tokio::time::timeout_at(until, next).await {
                        Ok(next) => next,
                        Err(_) if lines => return Outcome::Objects(Vec::new()),
                        Err(_) => return Outcome::Bytes(Bytes::new()),
                    },
                };
                let chunk = match next {
                    Ok(Some(chunk)) => chunk,
                    Ok(None) => return Outcome::Nothing,
                    Err(error) => return Outcome::Failed(error),
                };
                if !lines {
                    return Outcome::Bytes(chunk);
                }
                let Some(end) = chunk.iter().rposition(|&byte| byte == b'\n') else {
                    state.rest.extend_from_slice(&chunk);
                    continue;
                };
                let mut whole = std::mem::take(&mut state.rest);
                whole.extend_from_slice(&chunk[..end]);
                state.rest.extend_from_slice(&chunk[end + 1..]);
                let read = whole.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()).map(json::from_slice);
                return match read.collect::<Result<Vec<_>, _>>() {
                    Ok(objects) => Outcome::Objects(objects),
                    Err(error) => Outcome::Failed(Error::Broken(format!("the server's stream: {error}"))),
                };
            }
        })
    }
}

/// Data on numbered channels: exec, attach, port-forward.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Channels {
    socket: Arc<Socket>,
    /// Set by `close`. It aborts a send that is blocked because the command does not read its input.
    is_closed: watch::Sender<bool>,
    factories: Arc<ResultFactories>,
}

impl Channels {
    fn new(socket: Box<Socket>, factories: Arc<ResultFactories>) -> Self {
        Self { socket: Arc::from(socket), is_closed: watch::Sender::new(false), factories }
    }
}

#[pymethods]
impl Channels {
    /// The subprotocol that the server chose.
    #[getter]
    fn protocol(&self) -> &str {
        &self.socket.protocol
    }

    /// The next (channel, bytes); None at the end.
    #[pyo3(signature = (on, timeout = None))]
    fn next(&self, py: Python<'_>, on: Waiter<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let socket = self.socket.clone();
        let read = async move {
            match socket.next().await {
                Ok(Some((channel, data))) => Outcome::Channel(channel, data),
                Ok(None) => Outcome::Nothing,
                Err(error) => Outcome::Failed(error),
            }
        };
        run_boxed(py, on, &self.factories, limit_time(Box::pin(read), timeout)?)
    }

    #[pyo3(signature = (on, channel, data, timeout = None))]
    fn send(
        &self,
        py: Python<'_>,
        on: Waiter<'_>,
        channel: u8,
        data: &[u8],
        timeout: Option<f64>,
    ) -> PyResult<Py<PyAny>> {
        let (socket, data) = (self.socket.clone(), Bytes::copy_from_slice(data));
        let mut is_closed = self.is_closed.subscribe();
        let send = async move {
            tokio::select! {
                biased;
                sent = socket.send(channel, &data) => sent.map_or_else(Outcome::Failed, |()| Outcome::Nothing),
                _ = is_closed.wait_for(|is_closed| *is_closed) => Outcome::Failed(Error::Broken("the stream is closed".to_owned())),
            }
        };
        run_boxed(py, on, &self.factories, limit_time(Box::pin(send), timeout)?)
    }

    /// Close a channel for sending. False if the server's protocol does not support this.
    fn close_channel(&self, py: Python<'_>, on: Waiter<'_>, channel: u8) -> PyResult<Py<PyAny>> {
        let socket = self.socket.clone();
        run_call(py, on, &self.factories, async move {
            socket.close_channel(channel).await.map_or_else(Outcome::Failed, Outcome::Flag)
        })
    }

    fn close(&self, py: Python<'_>, on: Waiter<'_>) -> PyResult<Py<PyAny>> {
        let socket = self.socket.clone();
        self.is_closed.send_replace(true);
        run_call(py, on, &self.factories, async move {
            // If the close times out or fails, the connection ends when this object is dropped.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.close()).await;
            Outcome::Nothing
        })
    }
}

/// Return the first error in an object of a built-in kind, or None.
#[pyfunction]
pub(crate) fn check(object: &Bound<'_, PyAny>) -> PyResult<Option<String>> {
    let types = types().map_err(value_error)?;
    Ok(knarr_client::check(types, &from_python(object)?))
}
