//! Asks another master for `/readyz`, without credentials.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1::SendRequest;
use knarr_base::BorrowedFuture;
use knarr_standby::Readiness;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::conn::outbound::{self, OutgoingBody, full_body};

/// The response lists some dozens of checks.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Probes the masters concurrently. A master that does not respond in time yields None.
pub fn probe_all<'a>(
    tls: &'a Arc<ClientConfig>,
    masters: &'a [SocketAddr],
    limit: Duration,
) -> BorrowedFuture<'a, Vec<Option<Readiness>>> {
    Box::pin(async move {
        let ask = async |master: &SocketAddr| {
            let asked = async { Probe::dial(tls.clone(), *master).await?.check().await };
            tokio::time::timeout(limit, asked).await.ok()?.ok()
        };
        futures_util::future::join_all(masters.iter().map(ask)).await
    })
}

/// A reusable connection for readiness probes.
pub(crate) struct Probe {
    master: SocketAddr,
    sender: SendRequest<OutgoingBody>,
}

impl Probe {
    pub async fn dial(tls: Arc<ClientConfig>, master: SocketAddr) -> io::Result<Self> {
        let tcp = TcpStream::connect(master).await?;
        // Ignore errors: without TCP_NODELAY the connection is only slower.
        let _ = tcp.set_nodelay(true);
        let stream = TlsConnector::from(tls).connect(ServerName::from(master.ip()), tcp).await?;
        let sender = outbound::start_http1(Box::new(stream)).await.map_err(io::Error::other)?;
        Ok(Self { master, sender })
    }

    /// Requests /readyz. Errors: the connection broke.
    pub async fn check(&mut self) -> io::Result<Readiness> {
        let request = Request::get("/readyz").header(HOST, self.master.to_string()).body(full_body(Bytes::new()));
        let request = request.map_err(io::Error::other)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        let (head, body) = self.sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Readiness::parse(head.status.is_success(), |name| head.headers.get(name)?.to_str().ok()))
    }
}
