//! Opens HTTP/1.1 connections to other servers. All share one stream type and one body type, so that hyper's client is
//! compiled once.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::conn::listen;
use crate::conn::tls;
use crate::proxy::locate::Address;

pub type OutgoingBody = BoxBody<Bytes, hyper::Error>;

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub fn full_body(bytes: Bytes) -> OutgoingBody {
    Full::new(bytes).map_err(|never| match never {}).boxed()
}

/// Opens a TCP connection. Errors have the text of Go's client.
pub async fn connect_tcp(to: &Address) -> Result<TcpStream, String> {
    let tcp = TcpStream::connect((to.host.as_str(), to.port)).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => format!("dial tcp {to}: connect: connection refused"),
        _ => format!("dial tcp {to}: connect: {error}"),
    })?;
    // Ignore errors: without TCP_NODELAY the connection is only slower.
    let _ = tcp.set_nodelay(true);
    // Without keep-alive probes, a watch, log or session would stay open forever if the remote host dies.
    listen::enable_keepalive(&tcp);
    Ok(tcp)
}

/// Opens an HTTP/1.1 connection over TLS. The server's certificate must be valid for `name`.
pub async fn connect(to: &Address, name: &str, config: Arc<ClientConfig>) -> Result<SendRequest<OutgoingBody>, String> {
    let tcp = connect_tcp(to).await?;
    let name = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
    let stream =
        TlsConnector::from(config).connect(name, tcp).await.map_err(|error| tls::describe_handshake_error(&error))?;
    start_http1(Box::new(stream)).await
}

pub async fn start_http1(stream: Box<dyn Stream>) -> Result<SendRequest<OutgoingBody>, String> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    // Ignore the result: connection errors also surface in the request, its upgrade or its response body.
    crate::task::spawn(async move { drop(connection.with_upgrades().await) });
    Ok(sender)
}
