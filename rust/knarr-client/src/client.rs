//! Requests, and when they are retried.
//!
//! A request that was never sent is retried, if necessary at the next server. If the server may have received the
//! request, only a read is retried. For a write, the caller checks the current state and decides whether to repeat it.
//! After 429 or 503 with Retry-After the client waits and retries a few times. After a 401 it retries once with new
//! credentials, if it can get any.

mod duplex;
mod masters;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, RETRY_AFTER, WARNING};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::config::{Config, ServerAddress};
use crate::credentials::Credentials;
use crate::dial::{Body, DIALS_MAX, Dialer, Proxy};
use crate::pair::{Moved, Route};
use crate::pool::{Origin, Pool, PooledConnection, StreamSlot};
use crate::tls::{ClientCertificate, build_tls_configs};
use crate::{Error, Socket, metrics};
pub(crate) use duplex::Duplex;

/// How often a request to a busy server is retried, and the longest wait before each attempt.
const BUSY_RETRIES: u32 = 5;
const BUSY_WAIT_MAX: Duration = Duration::from_secs(10);
/// The number of retries after a broken connection. A write is retried only if it was never sent.
const BROKEN_RETRIES: u32 = 3;
/// The most warnings that are kept for [`Client::take_warnings`].
const WARNINGS_MAX: usize = 100;
/// A stream without data for this long is dead, because bookmarks arrive every minute.
const SILENCE_MAX: Duration = Duration::from_secs(330);

/// One request. Its path is percent-encoded and includes the query.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    pub method: Method,
    pub path: String,
    pub body: Bytes,
    pub content_type: HeaderValue,
    pub accept: HeaderValue,
    pub timeout: Duration,
}

/// A response with any status code. `retry_after` is in seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiResponse {
    pub code: u16,
    pub retry_after: Option<u64>,
    pub body: Bytes,
}

/// Sends requests to API servers. Cloning is cheap.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    extra_headers: Option<Arc<HeaderMap>>,
    /// Set for the clients of a [`crate::MasterPair`], which send each request with the client of one master.
    route: Option<Arc<Route>>,
}

struct Inner {
    pool: Arc<Pool>,
    credentials: Arc<Credentials>,
    /// Headers of every request: User-Agent and configured ones.
    headers: HeaderMap,
    warnings: Mutex<Vec<String>>,
}

/// Holds a connection or HTTP/2 stream slot while its response is read.
enum ConnectionGuard {
    Http2(#[allow(dead_code, reason = "held for its drop")] StreamSlot),
    Http1(http1::SendRequest<Body>, Origin),
}

impl Client {
    /// Creates a client that connects on first use. Errors: the configuration is invalid.
    pub fn new(config: &Config) -> Result<Self, Error> {
        let servers = config.servers.iter().map(|url| ServerAddress::parse(url)).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err(Error::Config("no server is named".to_owned()));
        }
        let client_certificate = Arc::new(ClientCertificate::default());
        if !config.certificate.is_empty() {
            client_certificate.set(&config.certificate, &config.key)?;
        }
        let (multiplexed, plain) = build_tls_configs(config, client_certificate.clone())?;
        let proxy = Proxy::parse(&config.proxy)?;
        let dials = Arc::new(Semaphore::new(DIALS_MAX));
        let certificate = client_certificate.clone();
        let dialer = Dialer { multiplexed, plain, certificate, server_name: config.server_name.clone(), proxy, dials };
        let mut headers = HeaderMap::new();
        for (name, text) in config.headers.iter().chain([&("user-agent".to_owned(), config.user_agent.clone())]) {
            let wrong = |_| Error::Config(format!("{name}: {text:?} cannot be a header"));
            let value = HeaderValue::from_str(text).map_err(wrong)?;
            let name = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| Error::Config(format!("{name:?} cannot be a header's name")))?;
            headers.append(name, value);
        }
        let credentials = Arc::new(Credentials::new(config.login.clone(), client_certificate)?);
        let pool = Arc::new(Pool::new(dialer, servers));
        Ok(Self {
            inner: Arc::new(Inner { pool, credentials, headers, warnings: Mutex::default() }),
            extra_headers: None,
            route: None,
        })
    }

    /// Creates a client with its own connections. `number` determines the order in which it tries the servers. Clients
    /// with consecutive numbers spread evenly over the servers, even after a server has failed.
    #[must_use]
    pub fn with_rotated_servers(&self, number: usize) -> Self {
        self.with_servers(order_servers(number, self.inner.pool.servers.clone()))
    }

    fn with_servers(&self, servers: Vec<ServerAddress>) -> Self {
        let Inner { credentials, headers, .. } = &*self.inner;
        let pool = Arc::new(Pool::new(self.inner.pool.dialer.clone(), servers));
        let (credentials, headers) = (credentials.clone(), headers.clone());
        let inner = Arc::new(Inner { pool, credentials, headers, warnings: Mutex::default() });
        Self { inner, extra_headers: None, route: None }
    }

    /// The host and port of the server that gets the next request.
    pub fn current_server(&self) -> &str {
        self.inner.pool.servers[self.inner.pool.current_server()].authority.as_str()
    }

    /// The warnings that servers have sent since the last call, for the user.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.inner.warnings.lock())
    }

    /// Uses another bearer token from the next request on.
    pub fn set_token(&self, token: &str) -> Result<(), Error> {
        self.inner.credentials.set_token(token)
    }

    /// Subscribes to the number of connections opened so far. For a pair, that is the number of its moves.
    pub(crate) fn watch_opened_connections(&self) -> watch::Receiver<u64> {
        self.route.as_ref().map_or_else(|| self.inner.pool.opened.subscribe(), |route| route.watch_moves())
    }

    /// Closes each connection as soon as it is idle. The client can still be used.
    pub fn close(&self) {
        self.inner.pool.close();
    }

    /// Sends a request and reads the whole response. Errors: there was no response; [`Error`] says whether the request
    /// may have taken effect.
    pub fn request<'a>(&'a self, call: &'a ApiRequest) -> BoxFuture<'a, Result<ApiResponse, Error>> {
        Box::pin(async move {
            let late = |_| Error::timeout(&call.method, &call.path, call.timeout);
            if let Some(route) = &self.route {
                let routed = Box::pin(route.request(call, self.extra_headers.as_deref()));
                return tokio::time::timeout(call.timeout, routed).await.map_err(late)?;
            }
            tokio::time::timeout(call.timeout, self.request_with_retries(call)).await.map_err(late)?
        })
    }

    async fn request_with_retries(&self, call: &ApiRequest) -> Result<ApiResponse, Error> {
        let mut busy = 0;
        let mut broken = 0;
        loop {
            let (response, guard, server) = self.send(call).await?;
            let code = response.status().as_u16();
            let retry_after = retry_after(&response);
            self.record_warnings(response.headers());
            let body = match response.into_body().collect().await {
                Ok(body) => body.to_bytes(),
                Err(_) if call.method == Method::GET && broken < BROKEN_RETRIES => {
                    broken += 1;
                    continue;
                }
                Err(error) => return Err(Error::broken(&call.method, &call.path, &error)),
            };
            self.release_connection(guard);
            if let (429 | 503, Some(seconds)) = (code, retry_after)
                && busy < BUSY_RETRIES
            {
                busy += 1;
                if code == 503 {
                    self.inner.pool.fail_over_from(server);
                }
                tokio::time::sleep(Duration::from_secs(seconds).min(BUSY_WAIT_MAX)).await;
                continue;
            }
            return Ok(ApiResponse { code, retry_after, body });
        }
    }

    /// Sends a request, and returns the status and headers of the first response. Errors: there was no response.
    pub fn request_head<'a>(&'a self, call: &'a ApiRequest) -> BoxFuture<'a, Result<Response<()>, Error>> {
        let exchange = async move {
            if let Some(route) = &self.route {
                return route.current_client(self.extra_headers.as_deref()).await?.request_head(call).await;
            }
            let (response, guard, _) = self.send(call).await?;
            let (head, body) = response.into_parts();
            body.collect().await.map_err(|error| Error::broken(&call.method, &call.path, &error))?;
            self.release_connection(guard);
            Ok(Response::from_parts(head, ()))
        };
        Box::pin(async move {
            let late = |_| Error::timeout(&call.method, &call.path, call.timeout);
            tokio::time::timeout(call.timeout, exchange).await.map_err(late)?
        })
    }

    /// Sends a GET and streams its body. A status of 400 or higher gives `Ok(Err(response))`.
    pub fn stream<'a>(&'a self, call: &'a ApiRequest) -> BoxFuture<'a, Result<Result<Stream, ApiResponse>, Error>> {
        Box::pin(async move {
            let late = |_| Error::timeout(&call.method, &call.path, call.timeout);
            if let Some(route) = &self.route {
                let routed = Box::pin(route.stream(call, self.extra_headers.as_deref()));
                return tokio::time::timeout(call.timeout, routed).await.map_err(late)?;
            }
            let sent = tokio::time::timeout(call.timeout, self.send(call)).await.map_err(late)?;
            let (response, guard, _) = sent?;
            if response.status().as_u16() < 400 {
                return Ok(Ok(Stream { body: response.into_body(), guard, what: call.path.clone(), moved: None }));
            }
            let (code, retry_after) = (response.status().as_u16(), retry_after(&response));
            let body = response.into_body().collect().await;
            let body = body.map_err(|error| Error::broken(&call.method, &call.path, &error))?.to_bytes();
            self.release_connection(guard);
            Ok(Err(ApiResponse { code, retry_after, body }))
        })
    }

    /// Opens a WebSocket to `path` with one of `protocols`, on a separate connection.
    pub fn open_websocket<'a>(&'a self, path: &'a str, protocols: &'a str) -> BoxFuture<'a, Result<Socket, Error>> {
        Box::pin(async move {
            if let Some(route) = &self.route {
                return route.current_client(None).await?.open_websocket(path, protocols).await;
            }
            let header = self.inner.credentials.header().await?;
            let pool = &self.inner.pool;
            let mut failure = None;
            for server in &pool.servers {
                match pool.dialer.connect_for_upgrade(server).await {
                    Ok(sender) => {
                        let uri = server.uri(path, false)?;
                        let mut request = Request::builder().uri(uri).header(HOST, server.host_header.clone());
                        for (name, value) in &self.inner.headers {
                            request = request.header(name, value);
                        }
                        if let Some(header) = header {
                            request = request.header(AUTHORIZATION, header);
                        }
                        return Socket::open(sender, request, protocols, path).await;
                    }
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            Err(failure.unwrap_or_else(|| Error::Config("no server is named".to_owned())))
        })
    }

    /// Sends a request to the first server that accepts it, and returns once the response headers arrive.
    async fn send(&self, call: &ApiRequest) -> Result<(Response<Incoming>, ConnectionGuard, usize), Error> {
        let inner = &*self.inner;
        let mut tries = 0;
        let mut renewed = false;
        loop {
            let header = inner.credentials.header().await?;
            let began = Instant::now();
            let record = |server: usize, status| {
                metrics::record(&call.method, &inner.pool.servers[server], status, began.elapsed());
            };
            let lease = inner.pool.acquire().await.inspect_err(|_| record(0, None))?;
            let (sent, guard, server) = match lease {
                PooledConnection::Http2 { mut sender, slot, server } => {
                    let request = self.build_request(call, &inner.pool.servers[server], header, true)?;
                    (sender.send_request(request).await, ConnectionGuard::Http2(slot), server)
                }
                PooledConnection::Http1 { mut sender, origin } => {
                    let request = self.build_request(call, &inner.pool.servers[origin.server], header, false)?;
                    (sender.send_request(request).await, ConnectionGuard::Http1(sender, origin), origin.server)
                }
            };
            record(server, sent.as_ref().ok().map(Response::status));
            match sent {
                Ok(response) if response.status().as_u16() == 401 && !renewed && inner.credentials.invalidate() => {
                    renewed = true;
                }
                Ok(response) => return Ok((response, guard, server)),
                Err(error) => {
                    // Canceled: the connection was closed before the request was sent.
                    let again = error.is_canceled() || call.method == Method::GET;
                    if !again || tries >= BROKEN_RETRIES {
                        return Err(Error::broken(&call.method, &call.path, &error));
                    }
                    tries += 1;
                }
            }
        }
    }

    fn build_request(
        &self,
        call: &ApiRequest,
        server: &ServerAddress,
        login: Option<HeaderValue>,
        is_http2: bool,
    ) -> Result<Request<Body>, Error> {
        let mut request = Request::new(Body::Left(Full::new(call.body.clone())));
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = server.uri(&call.path, is_http2)?;
        *request.version_mut() = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let headers = request.headers_mut();
        headers.clone_from(&self.inner.headers);
        if let Some(extra) = &self.extra_headers {
            headers.extend(HeaderMap::clone(extra));
        }
        if !is_http2 {
            headers.insert(HOST, server.host_header.clone());
        }
        headers.insert(ACCEPT, call.accept.clone());
        if !call.body.is_empty() {
            headers.insert(CONTENT_TYPE, call.content_type.clone());
        }
        if let Some(login) = login {
            headers.insert(AUTHORIZATION, login);
        }
        Ok(request)
    }

    /// Returns a client that adds `headers` to each request. It shares this client's connections.
    #[must_use]
    pub fn with_headers(&self, mut headers: HeaderMap) -> Self {
        for (name, value) in self.extra_headers.iter().flat_map(|earlier| earlier.iter()) {
            headers.append(name, value.clone());
        }
        Self { extra_headers: (!headers.is_empty()).then(|| Arc::new(headers)), ..self.clone() }
    }

    fn record_warnings(&self, headers: &HeaderMap) {
        if headers.contains_key(WARNING) {
            let mut warnings = self.inner.warnings.lock();
            let room = WARNINGS_MAX.saturating_sub(warnings.len());
            warnings.extend(headers.get_all(WARNING).iter().filter_map(parse_warning).take(room));
        }
    }

    fn release_connection(&self, guard: ConnectionGuard) {
        if let ConnectionGuard::Http1(sender, origin) = guard {
            tokio::spawn(self.inner.pool.clone().release(sender, origin));
        }
    }
}

/// The order in which the client with this number tries the servers. `servers` must not be empty.
fn order_servers<T>(number: usize, mut servers: Vec<T>) -> Vec<T> {
    let count = servers.len();
    servers.rotate_left(number % count);
    servers[1..].rotate_left(number / count % (count - 1).max(1));
    servers
}

fn retry_after(response: &Response<Incoming>) -> Option<u64> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()
}

/// The text of a header such as `299 - "unknown field \"spec.a\""`.
fn parse_warning(header: &HeaderValue) -> Option<String> {
    let quoted = std::str::from_utf8(header.as_bytes()).ok()?.split_once('"')?.1.strip_suffix('"')?;
    let mut text = String::with_capacity(quoted.len());
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        text.push(if character == '\\' { characters.next()? } else { character });
    }
    Some(text)
}

/// A streaming response body.
pub struct Stream {
    body: Incoming,
    #[allow(dead_code, reason = "the connection lives as long as the answer is read")]
    guard: ConnectionGuard,
    what: String,
    moved: Option<Moved>,
}

impl Stream {
    /// Makes the stream fail when the node leaves its master.
    pub(crate) fn until_moved(self, moved: Moved) -> Self {
        Self { moved: Some(moved), ..self }
    }

    /// Reads the next chunk, or None at the end. Fails if the connection breaks or is idle for `SILENCE_MAX`.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let frame = tokio::select! {
                biased;
                () = Moved::wait_if_any(self.moved.as_ref()) => {
                    return Err(Error::Broken(format!("GET {}: the node has left this master", self.what)));
                }
                frame = tokio::time::timeout(SILENCE_MAX, self.body.frame()) => frame,
            };
            let silent =
                |_| Error::Timeout(format!("GET {}: received nothing for {} s", self.what, SILENCE_MAX.as_secs()));
            match frame.map_err(silent)? {
                None => return Ok(None),
                Some(Err(error)) => return Err(Error::broken(&Method::GET, &self.what, &error)),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data()
                        && !data.is_empty()
                    {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_of_a_failed_server_spread_over_the_others() {
        let orders: Vec<String> =
            (0..6).map(|number| order_servers(number, vec!['a', 'b', 'c']).iter().collect()).collect();
        assert_eq!(orders, ["abc", "bca", "cab", "acb", "bac", "cba"]);
        assert_eq!(order_servers(7, vec!['a']), ['a']);
    }

    #[test]
    fn a_warning_is_unquoted() {
        let text = |header| parse_warning(&HeaderValue::from_static(header));
        assert_eq!(text(r#"299 - "unknown field \"spec.a\"""#).as_deref(), Some(r#"unknown field "spec.a""#));
        assert_eq!(text("299 -"), None);
    }
}
