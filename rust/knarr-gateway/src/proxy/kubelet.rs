//! One connection to a kubelet: mutual TLS, HTTP/1.1, one request, possibly an upgrade. Requests to pods use it too.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, HOST, HeaderName, HeaderValue, UPGRADE};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use knarr_machinery::Status;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::locate::Address;
use crate::conn::outbound::{self, OutgoingBody, start_http1};

/// The TCP connect timeout. It can be short, because the kernel accepts connections however busy the host is.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the TLS handshake, and for the response to an upgrade. It is long, because both steps wait for a
/// process on the other host, and that host may be busy.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of bytes to read from an error message.
const ERROR_BYTES_MAX: usize = 50_000;

/// The settings for connections to kubelets.
#[derive(Clone)]
pub struct KubeletClient {
    /// Our client certificate, and the CA of the kubelets.
    pub tls: Arc<ClientConfig>,
}

/// Sends one request on a separate connection, with TLS if `tls` is given. Errors: a message that gives the reason,
/// worded like Go's.
pub async fn dial_and_send(
    to: &Address,
    tls: Option<Arc<ClientConfig>>,
    request: Request<OutgoingBody>,
) -> Result<Response<Incoming>, String> {
    let timed_out = |_| Err(format!("dial tcp {to}: i/o timeout"));
    let tcp = timeout(CONNECT_TIMEOUT, outbound::connect_tcp(to)).await.unwrap_or_else(timed_out)?;
    let handshake = async {
        let Some(tls) = tls else { return start_http1(Box::new(tcp)).await };
        let name = ServerName::try_from(to.host.clone()).map_err(|error| error.to_string())?;
        let stream = TlsConnector::from(tls).connect(name, tcp).await.map_err(|error| format!("tls: {error}"))?;
        start_http1(Box::new(stream)).await
    };
    let started = timeout(RESPONSE_TIMEOUT, handshake).await;
    let mut sender = started.unwrap_or_else(|_| Err("net/http: TLS handshake timeout".to_owned()))?;
    sender.send_request(request).await.map_err(|error| error.to_string())
}

/// The error for a kubelet that cannot be reached.
pub fn dial_error(why: String) -> Status {
    Status::other(500, "", format!("error dialing backend: {why}"))
}

impl KubeletClient {
    /// Sends one request on a separate connection. Errors: the kubelet cannot be reached.
    pub async fn send(&self, to: &Address, request: Request<OutgoingBody>) -> Result<Response<Incoming>, Status> {
        dial_and_send(to, Some(self.tls.clone()), request).await.map_err(dial_error)
    }

    /// Requests an upgrade to SPDY/3.1 from a kubelet. Errors: any response but 101, with the kubelet's message.
    pub async fn upgrade(
        &self,
        to: &Address,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
    ) -> Result<(hyper::upgrade::Upgraded, http::HeaderMap), Status> {
        let mut request = empty_request(Method::POST, to, path)?;
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(UPGRADE, HeaderValue::from_static("SPDY/3.1"));
        for (name, value) in headers {
            request.headers_mut().append(name, value.clone());
        }
        let response = match timeout(RESPONSE_TIMEOUT, self.send(to, request)).await {
            Ok(response) => response?,
            Err(_) => return Err(Status::other(504, "", format!("error dialing backend: {to} did not answer"))),
        };
        if response.status() != http::StatusCode::SWITCHING_PROTOCOLS {
            let code = response.status().as_u16();
            let text = read_error_message(response).await;
            return Err(Status::other(code, "", format!("unable to upgrade connection: {text}")));
        }
        let answered = response.headers().clone();
        let upgraded = hyper::upgrade::on(response)
            .await
            .map_err(|error| Status::other(500, "", format!("unable to upgrade connection: {error}")))?;
        Ok((upgraded, answered))
    }
}

/// A request without a body.
pub fn empty_request(method: Method, to: &Address, path: &str) -> Result<Request<OutgoingBody>, Status> {
    let empty = outbound::full_body(Bytes::new());
    let built = Request::builder().method(method).uri(path).header(HOST, to.to_string()).body(empty);
    built.map_err(|error| Status::other(500, "", format!("error dialing backend: {error}")))
}

/// The message in a kubelet's error response.
pub async fn read_error_message(response: Response<Incoming>) -> String {
    let body = http_body_util::Limited::new(response.into_body(), ERROR_BYTES_MAX);
    match body.collect().await {
        Ok(collected) => String::from_utf8_lossy(&collected.to_bytes()).trim_end().to_owned(),
        Err(_) => "unknown".to_owned(),
    }
}

/// Encodes pairs as a URL query.
pub fn encode_query(pairs: &[(String, String)]) -> String {
    let mut out = String::new();
    for (name, value) in pairs {
        if !out.is_empty() {
            out.push('&');
        }
        for (text, after) in [(name, "="), (value, "")] {
            percent_encode(text, &mut out);
            out.push_str(after);
        }
    }
    out
}

/// Percent-encodes all characters that are not unreserved (RFC 3986).
pub fn percent_encode(text: &str, out: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped() {
        let pairs = [("command".to_owned(), "sh -c 'a&b=é'".to_owned()), ("tty".to_owned(), "1".to_owned())];
        assert_eq!(encode_query(&pairs), "command=sh%20-c%20%27a%26b%3D%C3%A9%27&tty=1");
    }
}
