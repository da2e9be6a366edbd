//! Calls webhooks: finds their addresses, verifies their certificates, and keeps connections for the next call.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use knarr_admission::{Endpoint, Target};
use knarr_base::BoxFuture;
use knarr_machinery::{Machinery, Webhooks};
use knarr_value::quote;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::conn::outbound;
use crate::conn::tls;
use crate::proxy::locate::{self, Address};

/// How long an idle connection is kept. For comparison, Go's client keeps them for 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of idle connections to all webhooks together.
const IDLE_MAX: usize = 64;
/// Maximum response size. A base64-encoded patch fits even if it replaces all of the largest possible object.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

type Sender = SendRequest<outbound::OutgoingBody>;

/// Where to connect to, and the name in the certificate.
struct Destination {
    address: Address,
    name: String,
}

struct Connection {
    target: Arc<Target>,
    /// The Service endpoint that this connection leads to. Each call picks an endpoint before it looks for an idle
    /// connection, so that reuse does not pin all calls to one endpoint.
    address: Address,
    sender: Sender,
    idle_since: Instant,
}

struct ConnectionPool {
    machinery: Weak<Machinery>,
    idle: Mutex<Vec<Connection>>,
}

/// Calls webhooks on the gateway's runtime, because requests may come from threads without a runtime.
pub(crate) struct WebhookClient {
    shared: Arc<ConnectionPool>,
    runtime: Handle,
}

impl WebhookClient {
    /// Creates the client. Must be called on the gateway's runtime.
    pub fn new(machinery: &Arc<Machinery>) -> Self {
        let shared = ConnectionPool { machinery: Arc::downgrade(machinery), idle: Mutex::default() };
        Self { shared: Arc::new(shared), runtime: Handle::current() }
    }
}

impl Webhooks for WebhookClient {
    fn post(&self, target: Arc<Target>, body: Bytes, timeout: Duration) -> BoxFuture<Result<Bytes, String>> {
        let shared = Arc::clone(&self.shared);
        let called = self.runtime.spawn(async move {
            let url = format!("{}?timeout={}s", webhook_url(&target), timeout.as_secs());
            let failed = |why: String| format!("Post {}: {why}", quote(&url));
            match tokio::time::timeout(timeout, shared.send_review(&target, &url, body)).await {
                Err(_) => Err(failed("context deadline exceeded".to_owned())),
                Ok(Err(why)) => Err(failed(why)),
                // client-go treats 200 to 206 as success.
                Ok(Ok((code, answer))) if (200..=206).contains(&code.as_u16()) => Ok(answer),
                Ok(Ok((code, answer))) => Err(failure_message(code, &answer)),
            }
        });
        Box::pin(async move { called.await.unwrap_or_else(|_| Err("the call of the webhook panicked".to_owned())) })
    }
}

/// The URL to call. Like client-go, it resolves empty segments, `.` and `..`, and drops a final slash.
fn webhook_url(target: &Target) -> String {
    let (host, path) = match &target.endpoint {
        Endpoint::Url(url) => {
            let rest = url.split_once("://").map_or(&url[..], |(_, rest)| rest).trim_end_matches(['?', '#']);
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            (host.to_owned(), path)
        }
        Endpoint::Service { namespace, name, port, path } => (format!("{name}.{namespace}.svc:{port}"), &path[..]),
    };
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment.replace(' ', "%20")),
        }
    }
    format!("https://{host}/{}", segments.join("/"))
}

/// Returns client-go's message for a failed response.
fn failure_message(code: StatusCode, body: &[u8]) -> String {
    match code.as_u16() {
        404 => "the server could not find the requested resource".to_owned(),
        500.. => {
            let text = String::from_utf8_lossy(body);
            let text = if text.trim().is_empty() { "unknown" } else { text.trim() };
            format!("an error on the server ({}) has prevented the request from succeeding", quote(text))
        }
        code => format!("the server responded with the status code {code} but did not return more information"),
    }
}

impl ConnectionPool {
    async fn send_review(&self, target: &Arc<Target>, url: &str, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        let to = self.resolve(target)?;
        let without_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (host, path) = without_scheme.split_at(without_scheme.find('/').unwrap_or_default());
        let request = || {
            let request = Request::builder().method(Method::POST).uri(path).header(HOST, host);
            let json = "application/json";
            let request =
                request.header(CONTENT_TYPE, json).header(ACCEPT, json).body(outbound::full_body(body.clone()));
            request.map_err(|error| error.to_string())
        };
        // Try the next connection after an error: the webhook may close an idle connection just as it is reused.
        while let Some(mut sender) = self.take_idle_connection(target, &to.address) {
            if sender.ready().await.is_ok()
                && let Ok(response) = sender.send_request(request()?).await
            {
                return self.read_and_release(target, &to.address, sender, response).await;
            }
        }
        let config = tls::config_with_ca(&target.ca).map_err(|error| error.to_string())?;
        let mut sender = outbound::connect(&to.address, &to.name, config).await?;
        let response = sender.send_request(request()?).await.map_err(|error| error.to_string())?;
        self.read_and_release(target, &to.address, sender, response).await
    }

    async fn read_and_release(
        &self,
        target: &Arc<Target>,
        address: &Address,
        sender: Sender,
        response: Response<Incoming>,
    ) -> Result<(StatusCode, Bytes), String> {
        let code = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(Connection {
                target: Arc::clone(target),
                address: address.clone(),
                sender,
                idle_since: Instant::now(),
            });
        }
        Ok((code, body))
    }

    fn take_idle_connection(&self, target: &Target, address: &Address) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|connection| connection.idle_since.elapsed() < IDLE_TIMEOUT && !connection.sender.is_closed());
        let at = idle.iter().rposition(|connection| connection.address == *address && *connection.target == *target)?;
        Some(idle.swap_remove(at).sender)
    }

    fn resolve(&self, target: &Target) -> Result<Destination, String> {
        match &target.endpoint {
            Endpoint::Service { namespace, name, port, .. } => {
                let machinery = self.machinery.upgrade().ok_or("the server is stopping")?;
                let address = locate::service_endpoint(&machinery, namespace, name, *port)?;
                Ok(Destination { address, name: format!("{name}.{namespace}.svc") })
            }
            Endpoint::Url(url) => {
                let url = knarr_cel::url::parse_reference(url)?;
                let port = if url.port().is_empty() { Ok(443) } else { url.port().parse() };
                let port = port.map_err(|_| format!("invalid port {}", quote(url.port())))?;
                let host = url.hostname().to_owned();
                Ok(Destination { address: Address { host: host.clone(), port }, name: host })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_where_a_webhook_is() {
        let place = Endpoint::Service { namespace: "a".into(), name: "b".into(), port: 443, path: "x".into() };
        assert_eq!(webhook_url(&Target { endpoint: place, ca: Vec::new() }), "https://b.a.svc:443/x");
    }

    #[test]
    fn the_path_of_a_url_is_cleaned() {
        for (path, cleaned) in
            [("", "/"), ("//a", "/a"), ("/a/", "/a"), ("/../a/./b/../c?", "/a/c"), ("/a b", "/a%20b")]
        {
            let target = Target { endpoint: Endpoint::Url(format!("https://h:1{path}")), ca: Vec::new() };
            assert_eq!(webhook_url(&target), format!("https://h:1{cleaned}"));
        }
    }
}
