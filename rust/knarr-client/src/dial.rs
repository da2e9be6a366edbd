//! Opens an HTTP connection to an address: through the proxy, with TCP and TLS, using the protocol that both sides
//! prefer.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{Either, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

use crate::Error;
use crate::config::ServerAddress;
use crate::error::describe_with_causes;
use crate::tls::ClientCertificate;

/// The timeout for TCP, the proxy and TLS together, before the next server is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent dials. If thousands of hollow nodes dialed at once, each handshake would get so little
/// CPU time that all handshakes would keep timing out.
pub const DIALS_MAX: usize = 256;
/// A pending TCP connect releases its dial permit after this long. Waiting for a connection needs no CPU, so it must
/// not delay other dials.
const CONNECT_PERMIT_HOLD_MAX: Duration = Duration::from_millis(100);
/// HTTP/2: the interval and timeout of pings on a silent connection (client-go: 30 s and 15 s).
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// TCP keep-alive ends a connection after two minutes without an answer. It is needed because this client sends no
/// pings on WebSockets and HTTP/1.1.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(15)).with_retries(4);
/// Maximum number of concurrent requests on one HTTP/2 connection. Further requests open another connection. Servers
/// written in Go allow 100.
pub const STREAMS_MAX: usize = 100;
/// HTTP/2: flow control window for one response. It is large, because list responses are large.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// A connection's window is as large as all its streams' windows together, so that unread watches never block other
/// responses.
const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX as u32 * STREAM_WINDOW_BYTES;
/// The maximum size of a proxy's response to CONNECT.
const PROXY_ANSWER_BYTES_MAX: usize = 8 << 10;

/// The common interface of TLS and TCP streams.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}
pub type BoxedStream = Box<dyn Io>;

/// A request's body: complete, or written while the response is read.
pub type Body = Either<Full<Bytes>, BoxBody<Bytes, Infallible>>;

/// A connection that accepts requests.
pub enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// The settings with which a client connects to its servers.
#[derive(Clone)]
pub struct Dialer {
    pub multiplexed: Arc<ClientConfig>,
    pub plain: Arc<ClientConfig>,
    /// The client certificate that both TLS configurations present.
    pub certificate: Arc<ClientCertificate>,
    pub server_name: String,
    pub proxy: Option<Proxy>,
    /// Limits the concurrent dials of all clones to [`DIALS_MAX`].
    pub dials: Arc<Semaphore>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    socks: bool,
    host: String,
    port: u16,
    /// The Proxy-Authorization header; empty without credentials.
    authorization: String,
}

impl Proxy {
    pub fn parse(url: &str) -> Result<Option<Self>, Error> {
        if url.is_empty() {
            return Ok(None);
        }
        let wrong = || {
            let redacted = redact_credentials(url);
            Error::Config(format!("proxy {redacted:?}: only http://HOST:PORT and socks5://HOST:PORT are supported"))
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
        let socks = match scheme {
            "http" => false,
            "socks5" | "socks5h" => true,
            _ => return Err(wrong()),
        };
        let rest = rest.split('/').next().unwrap_or_default();
        let (user, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().map_err(|_| wrong())?),
            _ => (address, if socks { 1080 } else { 80 }),
        };
        if host.is_empty() || (socks && !user.is_empty()) {
            return Err(wrong());
        }
        let authorization =
            if user.is_empty() { String::new() } else { format!("Basic {}", STANDARD.encode(percent_decoded(user))) };
        Ok(Some(Self { socks, host: host.trim_matches(['[', ']']).to_owned(), port, authorization }))
    }
}

/// A URL for messages, with `***` instead of its user and password.
fn redact_credentials(url: &str) -> String {
    let Some((before, address)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = before.find("://").map_or("", |at| &before[..at + 3]);
    format!("{scheme}***@{address}")
}

/// Decodes percent escapes such as `%40`. Invalid escapes are left unchanged.
fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend_from_slice(&part.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    bytes
}

impl Dialer {
    /// Opens an HTTP connection, with HTTP/2 if the server supports it.
    pub async fn connect_http(&self, server: &ServerAddress) -> Result<Sender, Error> {
        let (transport, multiplexed) = self.connect_stream(server, &self.multiplexed).await?;
        let failed = |error: hyper::Error| Error::Unreachable(format!("{server}: {}", describe_with_causes(&error)));
        if multiplexed {
            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .handshake(TokioIo::new(transport))
                .await
                .map_err(failed)?;
            // The task's result can be ignored, because a connection error also fails the running requests.
            tokio::spawn(connection);
            return Ok(Sender::Http2(sender));
        }
        let (sender, connection) = http1::handshake(TokioIo::new(transport)).await.map_err(failed)?;
        tokio::spawn(connection);
        Ok(Sender::Http1(sender))
    }

    /// Opens an HTTP/1.1 connection for a single upgrade request.
    pub async fn connect_for_upgrade(&self, server: &ServerAddress) -> Result<http1::SendRequest<Body>, Error> {
        let (transport, _) = self.connect_stream(server, &self.plain).await?;
        let failed = |error: hyper::Error| Error::Unreachable(format!("{server}: {}", describe_with_causes(&error)));
        let (sender, connection) = http1::handshake(TokioIo::new(transport)).await.map_err(failed)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    /// Opens a TCP or TLS stream to a server. Also returns whether HTTP/2 was negotiated.
    async fn connect_stream(
        &self,
        server: &ServerAddress,
        tls: &Arc<ClientConfig>,
    ) -> Result<(BoxedStream, bool), Error> {
        let mut permit = self.dials.acquire().await.ok(); // the semaphore is never closed
        let dial = async {
            let mut connecting = std::pin::pin!(self.connect_tcp(server));
            let tcp = match tokio::time::timeout(CONNECT_PERMIT_HOLD_MAX, &mut connecting).await {
                Ok(connected) => connected?,
                Err(_) => {
                    permit.take();
                    connecting.await?
                }
            };
            if !server.secure {
                return Ok((Box::new(tcp) as BoxedStream, false));
            }
            let name = if self.server_name.is_empty() { server.host.clone() } else { self.server_name.clone() };
            let name = ServerName::try_from(name.clone())
                .map_err(|_| Error::Config(format!("{name:?} is not a valid server name for TLS")))?;
            let connected = TlsConnector::from(tls.clone()).connect(name, tcp).await;
            let stream = connected
                .map_err(|error| Error::Unreachable(format!("{server}: {}", describe_handshake_error(&error))))?;
            let multiplexed = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            Ok((Box::new(stream) as BoxedStream, multiplexed))
        };
        let late = || Error::Unreachable(format!("{server}: no connection within {} s", CONNECT_TIMEOUT.as_secs()));
        tokio::time::timeout(CONNECT_TIMEOUT, dial).await.map_err(|_| late())?
    }

    async fn connect_tcp(&self, server: &ServerAddress) -> Result<TcpStream, Error> {
        let (host, port) = match &self.proxy {
            Some(proxy) => (proxy.host.as_str(), proxy.port),
            None => (server.host.as_str(), server.port),
        };
        let by = if self.proxy.is_some() { format!(" by the proxy {host}:{port}") } else { String::new() };
        let failed = |error: io::Error| {
            let why = match error.kind() {
                io::ErrorKind::ConnectionRefused => "nothing listens there (connection refused)".to_owned(),
                _ => error.to_string(),
            };
            Error::Unreachable(format!("{server}{by}: {why}"))
        };
        let mut stream = TcpStream::connect((host, port)).await.map_err(failed)?;
        // Ignore errors: the connection also works without these options.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
        if let Some(proxy) = &self.proxy {
            let done = if proxy.socks {
                open_socks_tunnel(&mut stream, server).await
            } else {
                open_http_tunnel(&mut stream, server, proxy).await
            };
            done.map_err(failed)?;
        }
        Ok(stream)
    }
}

/// Explains a failed handshake, and suggests a fix.
fn describe_handshake_error(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::InvalidCertificate(why)) = cause else { return format!("TLS: {error}") };
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext, UnknownIssuer};
    match why {
        Expired | ExpiredContext { .. } => "the server's certificate has expired: renew it on the server".to_owned(),
        UnknownIssuer => "the server's certificate is not signed by the certificate-authority in the kubeconfig: \
                          does the kubeconfig belong to another cluster?"
            .to_owned(),
        NotValidForName | NotValidForNameContext { .. } => {
            format!(
                "the server's certificate is not valid for this address ({why}): set tls-server-name to a name that it contains"
            )
        }
        other => format!("the server's certificate cannot be trusted: {other}"),
    }
}

/// Opens a tunnel through an HTTP proxy with `CONNECT` (RFC 9110).
async fn open_http_tunnel(stream: &mut TcpStream, server: &ServerAddress, proxy: &Proxy) -> io::Result<()> {
    let to = if server.host.contains(':') {
        format!("[{}]:{}", server.host, server.port)
    } else {
        format!("{}:{}", server.host, server.port)
    };
    let mut request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n");
    if !proxy.authorization.is_empty() {
        request.push_str(&format!("Proxy-Authorization: {}\r\n", proxy.authorization));
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        if answer.len() > PROXY_ANSWER_BYTES_MAX {
            return Err(io::Error::other("its response to CONNECT is too long"));
        }
        answer.push(stream.read_u8().await?); // read byte by byte, because the following bytes belong to TLS
    }
    let first = String::from_utf8_lossy(&answer);
    let first = first.lines().next().unwrap_or_default();
    if first.split(' ').nth(1) != Some("200") {
        return Err(io::Error::other(format!("it responded with {first:?}")));
    }
    Ok(())
}

/// Opens a tunnel through a SOCKS 5 proxy, without authentication. The proxy resolves the name (RFC 1928).
async fn open_socks_tunnel(stream: &mut TcpStream, server: &ServerAddress) -> io::Result<()> {
    let length =
        u8::try_from(server.host.len()).map_err(|_| io::Error::other("the host's name is too long for SOCKS"))?;
    stream.write_all(&[5, 1, 0]).await?;
    let mut chosen = [0; 2];
    stream.read_exact(&mut chosen).await?;
    if chosen != [5, 0] {
        return Err(io::Error::other("it requires a password, or is not a SOCKS 5 proxy"));
    }
    let mut request = vec![5, 1, 0, 3, length];
    request.extend_from_slice(server.host.as_bytes());
    request.extend_from_slice(&server.port.to_be_bytes());
    stream.write_all(&request).await?;
    let mut answer = [0; 4];
    stream.read_exact(&mut answer).await?;
    if answer[1] != 0 {
        return Err(io::Error::other(format!("it could not connect (SOCKS reply {})", answer[1])));
    }
    let bound = match answer[3] {
        1 => 4,
        4 => 16,
        _ => usize::from(stream.read_u8().await?),
    };
    stream.read_exact(&mut vec![0; bound + 2]).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_probes_a_silent_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let certificate = Arc::<ClientCertificate>::default();
        let (multiplexed, plain) =
            crate::tls::build_tls_configs(&crate::Config::default(), certificate.clone()).expect("settings");
        let dials = Arc::new(Semaphore::new(1));
        let dialer = Dialer { multiplexed, plain, certificate, server_name: String::new(), proxy: None, dials };
        let stream = dialer.connect_tcp(&ServerAddress::parse(&url).expect("a URL")).await.expect("a connection");
        assert!(SockRef::from(&stream).keepalive().expect("the option"));
    }

    #[test]
    fn proxies_are_addresses_with_a_scheme() {
        let proxy = Proxy::parse("http://u:p@proxy:3128/").expect("a proxy").expect("one");
        assert_eq!((proxy.host.as_str(), proxy.port, proxy.socks), ("proxy", 3128, false));
        assert_eq!(proxy.authorization, "Basic dTpw");
        let proxy = Proxy::parse("socks5://[::1]").expect("a proxy").expect("one");
        assert_eq!((proxy.host.as_str(), proxy.port, proxy.socks), ("::1", 1080, true));
        assert_eq!(Proxy::parse(""), Ok(None));
        for wrong in ["proxy:80", "https://proxy", "socks5://u:p@x", "http://"] {
            assert!(Proxy::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_password_is_decoded_and_never_shown() {
        let proxy = Proxy::parse("http://u:p%40ss%@proxy").expect("a proxy").expect("one");
        assert_eq!(proxy.authorization, format!("Basic {}", STANDARD.encode("u:p@ss%")));
        let error = Proxy::parse("ftp://u:secret@proxy").expect_err("an unknown scheme").to_string();
        assert!(error.contains("ftp://***@proxy") && !error.contains("secret"), "{error}");
    }
}
