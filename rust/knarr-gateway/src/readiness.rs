//! Asks a master for `/readyz`, and learns which group of masters it belongs to.
//!
//! A recovery or a restore starts a new group under the same CA, so certificates cannot tell two groups apart. A master
//! therefore names its group in the header [`GROUP`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::client::conn::http1::SendRequest;
use knarr_base::BorrowedFuture;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::conn::outbound::{self, OutgoingBody, full_body};
use crate::drain::LEAVING;
use crate::health::{GROUP, LEASE_INTERVAL, POLL_FACTOR, POLL_FACTOR_MAX};

/// A group of masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub id: String,
    /// The number of recoveries and restores that preceded this group.
    pub recoveries: u64,
    /// Orders groups: a successor has a greater value than its predecessors. 0 for a cluster's first group.
    pub founded: u64,
}

impl Group {
    /// Whether a host in this group may use a master in `other`. `other` is None if the master's release predates
    /// groups. Only hosts in the cluster's first group accept such a master.
    #[must_use]
    pub fn admits(&self, other: Option<&Self>) -> bool {
        other.map_or(self.founded == 0, |other| other.id == self.id || other.founded > self.founded)
    }
}

/// A master's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub ready: bool,
    /// The master's group and member id.
    pub member: Option<(Group, u64)>,
    /// The master asks its clients to multiply their probe interval by this factor.
    pub poll_factor: u32,
    /// Whether the master is about to stop, but still serves.
    pub is_leaving: bool,
    /// The Lease renewal interval that the master asks nodes to use.
    pub lease_interval_seconds: Option<u32>,
}

impl Readiness {
    /// Reads a response to /readyz.
    pub fn from_response<B>(response: &Response<B>) -> Self {
        let ready = response.status().is_success();
        let header = |name| response.headers().get(name)?.to_str().ok();
        let number = |name| header(name)?.parse().ok();
        Self {
            ready,
            member: header(GROUP).and_then(parse_member),
            poll_factor: number(POLL_FACTOR).filter(|_| ready).unwrap_or(1).clamp(1, POLL_FACTOR_MAX),
            is_leaving: header(LEAVING).is_some(),
            lease_interval_seconds: number(LEASE_INTERVAL),
        }
    }
}

/// Reads ID/RECOVERIES/FOUNDED/MEMBER. Later releases may append fields.
fn parse_member(text: &str) -> Option<(Group, u64)> {
    let mut fields = text.split('/');
    let id = fields.next()?.to_owned();
    let mut number = || fields.next()?.parse().ok();
    Some((Group { id, recoveries: number()?, founded: number()? }, number()?))
}

/// Probes the masters concurrently. A master that does not respond in time yields None.
pub fn probe_all<'a>(
    tls: &'a Arc<ClientConfig>,
    masters: &'a [SocketAddr],
    limit: Duration,
) -> BorrowedFuture<'a, Vec<Option<Readiness>>> {
    Box::pin(async move {
        let ask = async |master: &SocketAddr| {
            let asked = async { Probe::dial(tls.clone(), *master).await?.check().await };
            tokio::time::timeout(limit, asked).await.ok()?
        };
        futures_util::future::join_all(masters.iter().map(ask)).await
    })
}

/// A reusable connection for readiness probes.
pub(crate) struct Probe {
    pub master: SocketAddr,
    sender: SendRequest<OutgoingBody>,
}

impl Probe {
    pub async fn dial(tls: Arc<ClientConfig>, master: SocketAddr) -> Option<Self> {
        let tcp = TcpStream::connect(master).await.ok()?;
        let stream = TlsConnector::from(tls).connect(ServerName::from(master.ip()), tcp).await.ok()?;
        let sender = outbound::start_http1(Box::new(stream)).await.ok()?;
        Some(Self { master, sender })
    }

    /// Requests /readyz. Returns None if the connection broke.
    pub async fn check(&mut self) -> Option<Readiness> {
        let request =
            Request::get("/readyz").header(HOST, self.master.to_string()).body(full_body(Bytes::new())).ok()?;
        self.sender.ready().await.ok()?;
        let response = self.sender.send_request(request).await.ok()?;
        let readiness = Readiness::from_response(&response);
        response.into_body().collect().await.ok()?;
        Some(readiness)
    }
}
