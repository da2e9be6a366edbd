//! `NodeServer`: the agent's HTTPS server on a kubelet's port, and `NodeCall`, a request that Python can answer from
//! any thread.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::BoxFuture;
use knarr_gateway::cold::{ColdBody, ColdReply, ColdRequest};
use knarr_gateway::listen;
use knarr_gateway::node_server::{NodeHandler, NodeReply, NodeServer as Core};
use knarr_gateway::stream::{StreamWriter, stream_pair};
use knarr_gateway::tls::ServerTls;
use parking_lot::Mutex;
use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use tokio::sync::{oneshot, watch};

use crate::errors::{format_exception, value_error};
use crate::runtime::{block_on, runtime};
use crate::server::routes::PyColdRequest;

type ReplySender = oneshot::Sender<Result<NodeReply, String>>;

/// A pending request. Answer it once, from any thread, with `respond`, `begin` or `proxy`.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct NodeCall {
    request: Py<PyColdRequest>,
    answer: Mutex<Option<ReplySender>>,
    writer: Mutex<Option<StreamWriter>>,
}

impl NodeCall {
    fn writer(&self) -> PyResult<StreamWriter> {
        self.writer.lock().clone().ok_or_else(|| PyRuntimeError::new_err("call begin before write"))
    }

    fn send_reply(&self, reply: NodeReply) -> PyResult<()> {
        let answer =
            self.answer.lock().take().ok_or_else(|| PyRuntimeError::new_err("the call was already answered"))?;
        // Sending fails only if the client has disconnected.
        let _ = answer.send(Ok(reply));
        Ok(())
    }
}

#[pymethods]
impl NodeCall {
    #[getter]
    fn request(&self, py: Python<'_>) -> Py<PyColdRequest> {
        self.request.clone_ref(py)
    }

    /// Send a complete response. Raises RuntimeError if the call was already answered.
    #[pyo3(signature = (code, content_type, body, headers=Vec::new()))]
    fn respond(&self, code: u16, content_type: String, body: Vec<u8>, headers: Vec<(String, String)>) -> PyResult<()> {
        self.send_reply(NodeReply::Response(ColdReply { code, content_type, body: body.into(), headers }))
    }

    /// Start a streamed response. Continue it with `write`, and finish it with `end`.
    fn begin(&self, code: u16, content_type: String) -> PyResult<()> {
        let (writer, body) = stream_pair();
        let body = ColdBody::Stream(body);
        self.send_reply(NodeReply::Response(ColdReply { code, content_type, body, headers: Vec::new() }))?;
        *self.writer.lock() = Some(writer);
        Ok(())
    }

    /// Write a piece; blocks (without the GIL) while the client reads slowly. False: the client is gone.
    fn write(&self, py: Python<'_>, data: Vec<u8>) -> PyResult<bool> {
        let writer = self.writer()?;
        Ok(py.detach(|| writer.write_blocking(Bytes::from(data))))
    }

    /// Write a piece without blocking. Returns True on success, False if the client is gone, and None if the client
    /// reads too slowly (try again later).
    fn try_write(&self, data: Vec<u8>) -> PyResult<Option<bool>> {
        Ok(self.writer()?.try_write(Bytes::from(data)))
    }

    /// End a response that `begin` started.
    fn end(&self) {
        self.writer.lock().take();
    }

    /// Whether the client has disconnected. This works before the response, during streaming, and after an upgrade.
    #[getter]
    fn closed(&self) -> bool {
        self.answer.lock().as_ref().is_some_and(ReplySender::is_closed)
            || self.writer.lock().as_ref().is_some_and(StreamWriter::is_closed)
    }

    /// Forward the client's upgrade (exec, attach, port-forward) to this CRI streaming URL.
    fn proxy(&self, url: String) -> PyResult<()> {
        let (writer, session) = stream_pair();
        self.send_reply(NodeReply::Upgrade(url, session))?;
        *self.writer.lock() = Some(writer);
        Ok(())
    }
}

/// A Python callable that gets each call, and may answer it later.
struct PyHandler(Arc<Py<PyAny>>);

impl NodeHandler for PyHandler {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<NodeReply, String>> {
        let handler = self.0.clone();
        Box::pin(async move {
            let (answer, answered) = oneshot::channel();
            // Taking the GIL can block, so it must not happen on a runtime thread.
            let called = tokio::task::spawn_blocking(move || {
                Python::attach(|py| {
                    let handed = Py::new(py, PyColdRequest(request)).and_then(|request| {
                        let call = NodeCall { request, answer: Mutex::new(Some(answer)), writer: Mutex::default() };
                        handler.bind(py).call1((call,)).map(drop)
                    });
                    handed.map_err(|error| format_exception(py, &error))
                })
            });
            called.await.unwrap_or_else(|_| Err("the handler panicked".to_owned()))?;
            answered.await.unwrap_or_else(|_| Err("the handler dropped the call without a response".to_owned()))
        })
    }
}

/// NodeServer(host, port, cert_path, key_path, client_ca_path, handler): an HTTPS server. A client needs a certificate
/// from the CA, or an Authorization header. With only the header, the user is `system:anonymous`, and the handler has
/// to check the header. `handler(call)` is called for each request, on any thread. It must return immediately, and may
/// answer the NodeCall later.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct NodeServer {
    at: SocketAddr,
    core: Arc<Core>,
    tls: Arc<ServerTls>,
    certificate: PathBuf,
    key: PathBuf,
    client_ca: PathBuf,
    stop: watch::Sender<bool>,
    serving: Mutex<Option<(u16, tokio::task::JoinHandle<std::io::Result<()>>)>>,
}

#[pymethods]
impl NodeServer {
    /// Raises OSError for unreadable files, ValueError for invalid contents.
    #[new]
    fn new(
        host: &str,
        port: u16,
        cert_path: PathBuf,
        key_path: PathBuf,
        client_ca_path: PathBuf,
        handler: Py<PyAny>,
    ) -> PyResult<Self> {
        let host: IpAddr = host.parse().map_err(|error| PyValueError::new_err(format!("{host}: {error}")))?;
        let (certificate, key, ca) =
            (std::fs::read(&cert_path)?, std::fs::read(&key_path)?, std::fs::read(&client_ca_path)?);
        // HTTP/1.1 only, because upgrades need it, and a kubelet's clients use it.
        let tls = ServerTls::new(&certificate, &key, &ca, &[b"http/1.1"]).map_err(value_error)?;
        let handler = Arc::new(PyHandler(Arc::new(handler)));
        Ok(Self {
            at: SocketAddr::new(host, port),
            core: Arc::new(Core { handler, revocations: Arc::default() }),
            tls: Arc::new(tls),
            certificate: cert_path,
            key: key_path,
            client_ca: client_ca_path,
            stop: watch::Sender::new(false),
            serving: Mutex::default(),
        })
    }

    /// Listen and serve. Returns the port. Raises OSError (port in use).
    fn start(&self, py: Python<'_>) -> PyResult<u16> {
        let listener = py.detach(|| listen::bind(self.at))?;
        let port = listener.local_addr()?.port();
        let serving = runtime()?.spawn(self.core.clone().serve(listener, self.tls.clone(), self.stop.subscribe()));
        *self.serving.lock() = Some((port, serving));
        Ok(port)
    }

    /// The port the server listens on; 0 before `start`.
    #[getter]
    fn port(&self) -> u16 {
        self.serving.lock().as_ref().map_or(0, |(port, _)| *port)
    }

    /// Read the files of the certificate and of the clients' CA again. Raises OSError, ValueError.
    fn reload_certificate(&self) -> PyResult<()> {
        let (certificate, key) = (std::fs::read(&self.certificate)?, std::fs::read(&self.key)?);
        let ca = std::fs::read(&self.client_ca)?;
        let reloaded = self.tls.certificate.reload(&certificate, &key).and_then(|()| self.tls.set_client_ca(&ca));
        reloaded.map_err(value_error)
    }

    /// Reject the certificates that were issued to `host` before `valid_from` (seconds since the epoch).
    fn revoke(&self, host: &str, valid_from: i64) {
        self.core.revocations.set_valid_from(host, valid_from);
    }

    /// Stop serving; streams are closed after a second.
    fn stop(&self, py: Python<'_>) -> PyResult<()> {
        self.stop.send_replace(true);
        let serving = self.serving.lock().take();
        if let Some((_, task)) = serving {
            // Ignore the result: a task that panicked has stopped too.
            let _ = block_on(py, task)?;
        }
        Ok(())
    }
}
