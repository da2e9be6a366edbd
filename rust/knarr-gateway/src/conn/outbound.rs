//! Connections to servers that administrators register: webhooks and aggregated API servers.

use std::sync::Arc;

use http_body::Body;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::conn::listen;
use crate::conn::tls;
use crate::proxy::locate::Address;
use crate::wire::body::BodyError;

/// Opens an HTTP/1.1 connection over TLS. name: what the server's certificate must be valid for. Errors: the reason,
/// in the words of Go's client.
pub(crate) async fn connect<B>(to: &Address, name: &str, config: Arc<ClientConfig>) -> Result<SendRequest<B>, String>
where
    B: Body<Data: Send, Error: Into<BodyError>> + Send + 'static,
{
    let tcp = TcpStream::connect((to.host.as_str(), to.port)).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => format!("dial tcp {to}: connect: connection refused"),
        _ => format!("dial tcp {to}: connect: {error}"),
    })?;
    // Ignore errors: without TCP_NODELAY the connection is only slower.
    let _ = tcp.set_nodelay(true);
    // Without probes, a watch on a server whose host has died would stay open for ever.
    listen::enable_keepalive(&tcp);
    let name = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
    let stream =
        TlsConnector::from(config).connect(name, tcp).await.map_err(|error| tls::describe_handshake_error(&error))?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    tokio::spawn(connection.with_upgrades()); // its error also appears in the running request
    Ok(sender)
}
