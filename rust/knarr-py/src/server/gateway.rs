//! `Gateway`: the HTTP side of the API server, configured by Python. Routes with a Python handler (cold routes) run on
//! a few dedicated threads.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use knarr_authz::{Attributes, Decision, Target};
use knarr_base::BorrowedFuture;
use knarr_base::Term;
use knarr_gateway::authn::StoredObjects;
use knarr_gateway::authn::oidc::Configuration;
use knarr_gateway::authn::token::{Signer, public_key_from_pem};
use knarr_gateway::cold::ResourceAlias;
use knarr_gateway::flow::FlowLimits;
use knarr_gateway::gateway::{BODY_BYTES_MAX, REQUEST_TIMEOUT, anonymous_paths};
use knarr_gateway::proxy::KubeletClient;
use knarr_gateway::statics::Document;
use knarr_gateway::tls::{ServerTls, client_config, config_with_ca_file};
use knarr_gateway::{Config, Gateway as Core, listen, native};
use knarr_io::SystemClock;
use parking_lot::Mutex;
use pyo3::exceptions::{PyKeyError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::sync::watch;

use crate::errors::{os_error, value_error};
use crate::runtime::{block_on, runtime};
use crate::server::machinery::PyMachinery;
use crate::server::routes::{HandlerPool, PyRoute};
use crate::server::user::{PyUser, extract_user};
use crate::values::codec::to_python;

/// Code, content type, body and headers of the response to a request from this process.
type InProcessResponse<'py> = (u16, String, Bound<'py, PyBytes>, BTreeMap<String, String>);

/// The TLS settings of a listener, and the files they were read from.
struct Listener {
    tls: Arc<ServerTls>,
    certificate: PathBuf,
    key: PathBuf,
}

/// Authentication, authorization, flow control and routes in front of a Machinery. Keys and certificates are PEM bytes.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Gateway {
    core: Arc<Core>,
    client_ca: Mutex<Vec<u8>>,
    handlers: Arc<HandlerPool>,
    stop: watch::Sender<bool>,
    listeners: Mutex<Vec<Listener>>,
    serving: Mutex<Vec<tokio::task::JoinHandle<std::io::Result<()>>>>,
    texts: Arc<Mutex<BTreeMap<String, String>>>,
}

#[pymethods]
impl Gateway {
    /// Raises ValueError for unusable keys and certificates, and OSError if a thread cannot be started.
    #[new]
    #[pyo3(signature = (machinery, *, client_ca, ca, token_signing_key, kubelet_client_cert, kubelet_client_key,
        issuer="https://kubernetes.default.svc.cluster.local".to_owned(), audiences=None, token_keys=Vec::new(),
        anonymous=None, older_issuers=Vec::new()))]
    #[allow(clippy::too_many_arguments)] // Keyword arguments of a Python constructor.
    fn new(
        machinery: PyRef<'_, PyMachinery>,
        client_ca: Vec<u8>,
        ca: Vec<u8>,
        token_signing_key: Vec<u8>,
        kubelet_client_cert: Vec<u8>,
        kubelet_client_key: Vec<u8>,
        issuer: String,
        audiences: Option<Vec<String>>,
        token_keys: Vec<Vec<u8>>,
        anonymous: Option<Vec<String>>,
        older_issuers: Vec<String>,
    ) -> PyResult<Self> {
        let older_keys: Result<Vec<_>, _> = token_keys.iter().map(|pem| public_key_from_pem(pem)).collect();
        let kubelets =
            KubeletClient { tls: client_config(&ca, &kubelet_client_cert, &kubelet_client_key).map_err(value_error)? };
        let config = Config {
            audiences: audiences.unwrap_or_else(|| vec![issuer.clone()]),
            issuer,
            older_issuers,
            signer: Signer::from_pem(&token_signing_key).map_err(value_error)?,
            older_keys: older_keys.map_err(value_error)?,
            kubelets,
            flow: FlowLimits::default(),
            anonymous_paths: anonymous.unwrap_or_else(anonymous_paths),
            body_bytes_max: BODY_BYTES_MAX,
            request_timeout: REQUEST_TIMEOUT,
        };
        let core = Core::new(machinery.shared(), Arc::new(SystemClock), config).map_err(os_error)?;
        native::register_routes(&core);
        let texts: Arc<Mutex<BTreeMap<String, String>>> = Arc::default();
        let shown = texts.clone();
        core.metrics.add_source(Box::new(move |out| shown.lock().values().for_each(|text| out.push_str(text))));
        let stop = watch::Sender::new(false);
        let (hub, mut stopped) = (Arc::clone(machinery.shared().hub()), stop.subscribe());
        runtime()?.spawn(async move {
            tokio::select! {
                () = hub.run_wake_queue() => {}
                _ = stopped.wait_for(|stop| *stop) => {}
            }
        });
        Ok(Self {
            core,
            client_ca: Mutex::new(client_ca),
            handlers: Arc::new(HandlerPool::start()?),
            stop,
            listeners: Mutex::default(),
            serving: Mutex::default(),
            texts,
        })
    }

    /// Add a route. `pattern` looks like `/a/{name}/b`, and may end in `{rest...}`.
    ///
    /// - handler: runs in a thread pool, and returns (code, content_type, body[, headers]). The body is bytes or a
    ///   ResponseStream. An exception is logged, and the response is then 500.
    /// - authorizes: the handler checks permissions itself, so users need none for the path.
    /// - reads: the fields of each [`ResourceAlias`], in order.
    #[pyo3(signature = (method, pattern, handler, *, authorizes=false, reads=Vec::new()))]
    fn add_route(&self, method: &str, pattern: &str, handler: Py<PyAny>, authorizes: bool, reads: Vec<[String; 5]>) {
        let named = |[resource, subresource, namespace_from, name_from, when]: [String; 5]| ResourceAlias {
            resource,
            subresource,
            namespace_from,
            name_from,
            when,
        };
        let reads = reads.into_iter().map(named).collect();
        let route = PyRoute { handler: Arc::new(handler), handlers: Arc::clone(&self.handlers), authorizes, reads };
        self.core.cold.add(method, pattern, Arc::new(route));
    }

    /// Remove the handler for `method` at `pattern`. Raises KeyError if there is none.
    fn remove_route(&self, method: &str, pattern: &str) -> PyResult<()> {
        let removed = self.core.cold.remove(method, pattern);
        removed.ok_or_else(|| PyKeyError::new_err(format!("{method} {pattern} is not answered")))
    }

    /// Serve `documents`, each a (content_type, body), at `path`. Clients without a preference get the first document.
    /// If `immutable` is set, a URL with `?hash=ETAG` may be cached forever.
    #[pyo3(signature = (path, documents, etag="", *, immutable=false))]
    fn set_static(&self, path: &str, documents: Vec<(String, Vec<u8>)>, etag: &str, immutable: bool) -> PyResult<()> {
        let documents: PyResult<Vec<Document>> = documents
            .into_iter()
            .map(|(content_type, body)| {
                let content_type = content_type.parse().map_err(value_error)?;
                Ok(Document { content_type, body: body.into(), etag: etag.to_owned(), immutable })
            })
            .collect();
        for document in documents? {
            self.core.statics.set(path, document);
        }
        Ok(())
    }

    fn remove_static(&self, path: &str) {
        self.core.statics.remove(path);
    }

    /// Listen and serve. Call this once per listener. port 0: any free port. Returns the port. Raises OSError (port in
    /// use), ValueError (certificate).
    fn serve(&self, py: Python<'_>, host: &str, port: u16, cert_path: PathBuf, key_path: PathBuf) -> PyResult<u16> {
        let host: IpAddr = host.parse().map_err(value_error)?;
        let alpn: [&[u8]; 2] = [b"h2", b"http/1.1"];
        let (certificate, key) = (std::fs::read(&cert_path)?, std::fs::read(&key_path)?);
        let tls = Arc::new(ServerTls::new(&certificate, &key, &self.client_ca.lock(), &alpn).map_err(value_error)?);
        let listener = py.detach(|| listen::bind(SocketAddr::new(host, port)))?;
        let bound = listener.local_addr()?.port();
        let serving = runtime()?.spawn(self.core.clone().serve(listener, tls.clone(), self.stop.subscribe()));
        self.serving.lock().push(serving);
        self.listeners.lock().push(Listener { tls, certificate: cert_path, key: key_path });
        Ok(bound)
    }

    /// Reload the files of the serving certificates, for new connections. Raises OSError, ValueError; then the old
    /// certificates stay in use.
    fn reload_certificates(&self) -> PyResult<()> {
        for listener in self.listeners.lock().iter() {
            let (certificate, key) = (std::fs::read(&listener.certificate)?, std::fs::read(&listener.key)?);
            listener.tls.certificate.reload(&certificate, &key).map_err(value_error)?;
        }
        Ok(())
    }

    /// Use another certificate (PEM) for connections to kubelets. Raises ValueError; then the old one stays in use.
    fn set_kubelet_client(&self, ca: &[u8], certificate: &[u8], key: &[u8]) -> PyResult<()> {
        let tls = client_config(ca, certificate, key).map_err(value_error)?;
        self.core.kubelets.store(Arc::new(KubeletClient { tls }));
        Ok(())
    }

    /// Replace the client CA and the token keys. Raises ValueError.
    fn set_keys(&self, client_ca: Vec<u8>, token_signing_key: &[u8], token_keys: Vec<Vec<u8>>) -> PyResult<()> {
        let signer = Signer::from_pem(token_signing_key).map_err(value_error)?;
        let others = token_keys.iter().map(|pem| public_key_from_pem(pem));
        let keys: Result<_, _> = [Ok(signer.public_key())].into_iter().chain(others).collect();
        self.core.tokens.set_keys(keys.map_err(value_error)?);
        self.core.signer.store(Arc::new(signer));
        self.listeners.lock().iter().try_for_each(|each| each.tls.set_client_ca(&client_ca)).map_err(value_error)?;
        *self.client_ca.lock() = client_ca;
        Ok(())
    }

    /// Use an AuthenticationConfiguration (JSON), and accept its tokens with these algorithms. Raises ValueError.
    fn set_authentication(&self, configuration: &[u8], algorithms: Vec<String>) -> PyResult<()> {
        let configuration = Configuration::parse(configuration).map_err(value_error)?;
        self.core.login.configure(configuration, algorithms, runtime()?.handle());
        Ok(())
    }

    /// Validate an AuthenticationConfiguration without applying it. Raises ValueError as `FIELD: reason`.
    #[staticmethod]
    fn check_authentication(configuration: &[u8]) -> PyResult<()> {
        Configuration::parse(configuration).map(drop).map_err(value_error)
    }

    /// For each OIDC provider: its issuer, the number of its keys, and the error of the last key fetch ("" if none).
    fn providers(&self) -> Vec<(String, usize, String)> {
        self.core.login.providers()
    }

    /// Set the response header in which /readyz reports this master's Raft group.
    fn set_group(&self, header: &str) -> PyResult<()> {
        self.core.health.set_group(header).map_err(value_error)
    }

    /// Tell nodes how often to renew their Leases. `nodes` is their number, from which the pace of their dials follows.
    fn announce(&self, lease_interval_seconds: u32, nodes: u64) {
        self.core.announce(lease_interval_seconds, nodes);
    }

    /// Watch these other masters, ADDRESS:PORT each. `ca_file` is read again for each connection. Raises OSError,
    /// ValueError.
    fn set_peers(&self, ca_file: PathBuf, addresses: Vec<String>) -> PyResult<()> {
        let addresses = addresses.iter().map(|text| text.parse().map_err(value_error)).collect::<PyResult<_>>()?;
        let tls = config_with_ca_file(&std::fs::read(&ca_file)?, ca_file).map_err(value_error)?;
        self.core.holds.set_peers(tls, addresses);
        Ok(())
    }

    /// Set a named check of /readyz.
    fn set_ready(&self, name: &str, passed: bool) {
        self.core.health.set(name, passed);
    }

    /// Set a named check of /livez and /readyz.
    fn set_live(&self, name: &str, passed: bool) {
        self.core.health.set_live(name, passed);
    }

    /// The term in which this server leads; 0 if it does not. Returns as soon as the term differs from `known`, and in
    /// any case after `seconds` or a `stop`.
    fn leads(&self, py: Python<'_>, known: u64, seconds: f64) -> PyResult<u64> {
        let wait = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
        self.wait_unless_stopped(py, known, Box::pin(async { self.core.wait_for_term(Term(known), wait).await.0 }))
    }

    /// Whether a controller manager is polling this server's leadership.
    fn has_controllers(&self) -> bool {
        self.core.has_controllers()
    }

    /// Have the nodes move to other masters. Returns the number of nodes that are still worth waiting for.
    fn hand_over(&self) -> usize {
        self.core.hand_over()
    }

    /// The revision of the latest change to a CRD or APIService since the server started. Returns as soon as that
    /// revision differs from `known`, and in any case after `seconds` or a `stop`.
    fn defined(&self, py: Python<'_>, known: u64, seconds: f64) -> PyResult<u64> {
        let wait = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
        self.wait_unless_stopped(py, known, Box::pin(self.core.definitions.wait_for_change(known, wait)))
    }

    /// Record that all CRDs and APIServices up to this revision are being served.
    fn serve_defined(&self, revision: u64) {
        self.core.definitions.mark_served(revision);
        self.core.remove_unserved_series();
    }

    /// The text of /metrics.
    fn metrics(&self, py: Python<'_>) -> String {
        py.detach(|| self.core.metrics_text())
    }

    /// Show `text` (in Prometheus' format) at /metrics. It replaces earlier text with the same name.
    fn set_metrics(&self, name: String, text: String) {
        self.texts.lock().insert(name, text);
    }

    /// Returns a service-account token's user, and which of `audiences` the token matches. None for an invalid token.
    fn review_token(&self, py: Python<'_>, token: &str, audiences: Vec<String>) -> Option<(PyUser, Vec<String>)> {
        let core = &self.core;
        let reviewed = py.detach(|| core.tokens.review(token, &audiences, core.now(), &StoredObjects(&core.machinery)));
        reviewed.map(|(user, audiences)| (PyUser(user), audiences))
    }

    /// Returns (allowed, reason). attributes: verb, and either path or group, resource, subresource, namespace and
    /// name.
    fn authorize(
        &self,
        user: &Bound<'_, PyAny>,
        attributes: BTreeMap<String, Option<String>>,
    ) -> PyResult<(bool, String)> {
        let user = extract_user(user)?;
        let text = |key: &str| attributes.get(key).and_then(Option::as_deref).unwrap_or_default();
        let target = match text("path") {
            "" => Target::Resource {
                group: text("group"),
                resource: text("resource"),
                subresource: text("subresource"),
                namespace: text("namespace"),
                name: text("name"),
                node_name: None,
            },
            path => Target::Path(path),
        };
        let attributes = Attributes { verb: text("verb"), target };
        Ok(match self.core.authorizer.authorize(&user, &attributes) {
            Decision::Allowed => (true, self.core.authorizer.explain(&user, &attributes).unwrap_or_default()),
            Decision::Denied(reason) => (false, reason),
        })
    }

    /// The PolicyRules that RBAC grants a user in a namespace, without empty fields.
    fn rules_for<'py>(&self, user: &Bound<'py, PyAny>, namespace: &str) -> PyResult<Bound<'py, PyAny>> {
        let rules = self.core.authorizer.rules_for(&extract_user(user)?, namespace);
        to_python(user.py(), &rules.iter().map(knarr_authz::Rule::to_value).collect())
    }

    /// Sign the claims (a JSON object) as a service-account token, ES256.
    fn sign_token(&self, claims: &[u8]) -> PyResult<String> {
        self.core.signer.load().sign(claims).map_err(|error| PyRuntimeError::new_err(error.to_string()))
    }

    /// The public keys of tokens as a JSON Web Key Set.
    fn jwks(&self) -> String {
        self.core.tokens.jwks()
    }

    /// Send a request within this process as `user`, through authorization, flow control and routes. Returns (code,
    /// content_type, body, headers). uri: path and query. Raises ValueError for an invalid URI or a watch.
    #[pyo3(signature = (user, method, uri, body=Vec::new(), headers=BTreeMap::new()))]
    fn call<'py>(
        &self,
        py: Python<'py>,
        user: &Bound<'py, PyAny>,
        method: &str,
        uri: &str,
        body: Vec<u8>,
        headers: BTreeMap<String, String>,
    ) -> PyResult<InProcessResponse<'py>> {
        let user = Arc::new(extract_user(user)?);
        let headers = knarr_gateway::cold::header_map(&headers);
        let answer = block_on(py, self.core.clone().call_in_process(user, method, uri, headers, body.into()))?;
        let answer = answer.map_err(|status| PyValueError::new_err(status.message))?;
        let headers: BTreeMap<String, String> =
            knarr_gateway::cold::header_pairs(answer.headers()).into_iter().collect();
        let content_type = headers.get("content-type").cloned().unwrap_or_default();
        Ok((answer.status().as_u16(), content_type, PyBytes::new(py, answer.body()), headers))
    }

    /// Stop listening and serving. Returns when all current requests have ended, at most after two seconds.
    fn stop(&self, py: Python<'_>) -> PyResult<()> {
        self.stop.send_replace(true);
        let serving = std::mem::take(&mut *self.serving.lock());
        for task in serving {
            // Ignore the result: a task that panicked has stopped too.
            let _ = block_on(py, task)?;
        }
        Ok(())
    }
}

impl Gateway {
    /// Blocks until `change` yields a value. Returns `known` if the gateway stops first.
    fn wait_unless_stopped(&self, py: Python<'_>, known: u64, change: BorrowedFuture<'_, u64>) -> PyResult<u64> {
        let mut stop = self.stop.subscribe();
        block_on(py, async {
            tokio::select! {
                value = change => value,
                _ = stop.wait_for(|stop| *stop) => known,
            }
        })
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }
}
