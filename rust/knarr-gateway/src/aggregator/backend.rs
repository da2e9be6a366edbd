//! The server behind one APIService, and the connections to it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Method, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use knarr_machinery::Machinery;
use knarr_value::Value;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use crate::conn::outbound;
use crate::conn::tls;
use crate::proxy::locate::{self, Address};
use crate::wire::upgrade;
use crate::wire::upload::Upload;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection is kept. Servers built on k8s.io/apiserver close an idle connection after 90 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of pooled connections for one APIService.
const POOLED_MAX: usize = 16;

struct Connection {
    address: Address,
    /// Accepts another request once the previous response has been read.
    sender: SendRequest<outbound::OutgoingBody>,
    last_used: Instant,
}

pub(crate) struct Backend {
    pub group: String,
    pub version: String,
    pub available: bool,
    namespace: String,
    service: String,
    port: u16,
    /// The trusted CAs as base64-encoded PEM. If empty, the system's CAs are used.
    ca_bundle: String,
    skips_verification: bool,
    pool: Mutex<Vec<Connection>>,
}

impl Backend {
    /// Returns None for a local APIService, which names no Service.
    pub fn from_api_service(api_service: &Value) -> Option<Self> {
        let spec = api_service.get("spec")?;
        let service = spec.get("service").filter(|service| !service.is_null())?;
        let conditions = api_service.path(&["status", "conditions"]).and_then(Value::as_list).unwrap_or_default();
        let available = conditions.iter().find(|condition| condition.str_at(&["type"]) == "Available");
        Some(Self {
            group: spec.str_at(&["group"]).to_owned(),
            version: spec.str_at(&["version"]).to_owned(),
            available: available.is_some_and(|condition| condition.str_at(&["status"]) == "True"),
            namespace: service.str_at(&["namespace"]).to_owned(),
            service: service.str_at(&["name"]).to_owned(),
            port: service.get("port")?.as_i64()?.try_into().ok()?,
            ca_bundle: spec.str_at(&["caBundle"]).to_owned(),
            skips_verification: spec.get("insecureSkipTLSVerify").and_then(Value::as_bool) == Some(true),
            pool: Mutex::default(),
        })
    }

    /// Sends a request to one of the Service's endpoints. If there is no response, the error says why.
    pub async fn send(
        &self,
        machinery: &Machinery,
        certificate: Option<Arc<CertifiedKey>>,
        mut request: Request<Upload>,
        verify: bool,
    ) -> Result<Response<Incoming>, String> {
        let address = locate::service_endpoint(machinery, &self.namespace, &self.service, self.port)?;
        let host = HeaderValue::from_str(&address.to_string()).map_err(|error| error.to_string())?;
        request.headers_mut().insert(HOST, host);
        // Only repeatable requests use the pool, because the server may close a pooled connection at any time.
        let reuses = verify && is_retryable(&request);
        let (head, body) = request.into_parts();
        if reuses && let Some(mut sender) = self.take_pooled(&address) {
            let request = Request::from_parts(head.clone(), outbound::full_body(Bytes::new()));
            if let Ok(response) = sender.send_request(request).await {
                self.return_to_pool(address, sender);
                return Ok(response);
            }
        }
        let ca = STANDARD.decode(&self.ca_bundle).map_err(|error| format!("caBundle: {error}"))?;
        let ca = (verify && !self.skips_verification).then_some(ca.as_slice());
        let config = tls::front_proxy_config(ca, certificate).map_err(|error| error.to_string())?;
        let name = format!("{}.{}.svc", self.service, self.namespace);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, outbound::connect(&address, &name, config)).await;
        let mut sender = connected.unwrap_or_else(|_| Err(format!("dial tcp {address}: i/o timeout")))?;
        let response = sender.send_request(Request::from_parts(head, body.into_proxy_body())).await;
        if reuses {
            self.return_to_pool(address, sender);
        }
        response.map_err(|error| error.to_string())
    }

    /// Closes the pooled connections. Responses that are still being read continue.
    pub fn close_idle(&self) {
        self.pool.lock().clear();
    }

    fn take_pooled(&self, address: &Address) -> Option<SendRequest<outbound::OutgoingBody>> {
        let mut pool = self.pool.lock();
        pool.retain(|connection| connection.last_used.elapsed() < IDLE_TIMEOUT && !connection.sender.is_closed());
        let at = pool.iter().rposition(|connection| connection.address == *address && connection.sender.is_ready())?;
        Some(pool.remove(at).sender)
    }

    /// Pools a connection. A full pool drops its oldest connection, which most likely carries a watch.
    fn return_to_pool(&self, address: Address, sender: SendRequest<outbound::OutgoingBody>) {
        let mut pool = self.pool.lock();
        if pool.len() >= POOLED_MAX {
            pool.remove(0);
        }
        pool.push(Connection { address, sender, last_used: Instant::now() });
    }
}

/// Whether the request is safe to retry if its connection turns out to be closed.
fn is_retryable(request: &Request<Upload>) -> bool {
    request.method() == Method::GET
        && request.body().size() == Some(0)
        && upgrade::requested_protocol(request.headers()).is_none()
}
