//! The options for connecting to an etcd.

use std::sync::Arc;
use std::time::Duration;

use knarr_base::{Clock, limits};
use tonic::transport::{Channel, Endpoint};

use crate::error::{ConnectError, root_cause};
use crate::tls::{Connector, TlsFiles};

/// The ping interval. etcd closes connections that ping more often than every 5 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(6);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes in flight on a connection; the default of 64 kB slows down large lists.
const WINDOW_BYTES: u32 = 4 << 20;

/// How to use an etcd as a store.
#[derive(Clone)]
pub struct Options {
    /// HOST:PORT of one or more members.
    pub members: Vec<String>,
    /// The TLS certificates; None disables TLS.
    pub tls: Option<TlsFiles>,
    /// The prefix of all keys. It begins with a slash, and does not end in one.
    pub prefix: String,
    /// Identifies the cluster whose data is under the prefix.
    pub cluster: String,
    /// Whether to fail if the prefix holds no data. Set this if the cluster has stored data there before.
    pub must_exist: bool,
    /// This master's name, which is unique in the cluster.
    pub name: String,
    /// Where the other masters reach this one.
    pub address: String,
    /// The highest feature level that this build understands.
    pub level: u32,
    /// The clock for the age of leases. It must keep running while the machine is suspended.
    pub clock: Arc<dyn Clock>,
    /// How long history is kept, here and in etcd.
    pub history: Duration,
    /// The memory limit for superseded versions, in bytes. Above this limit, history is dropped early.
    pub history_bytes_max: usize,
    /// Called after the store has closed because it cannot follow etcd: after a restore, a deletion of the prefix, or a
    /// compaction during an outage. The default aborts the process, so that it restarts.
    pub on_state_lost: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Options {
    /// The usual options for a server.
    #[must_use]
    pub fn new(
        members: Vec<String>,
        prefix: &str,
        cluster: &str,
        (name, address): (&str, &str),
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            members,
            tls: None,
            prefix: prefix.to_owned(),
            cluster: cluster.to_owned(),
            must_exist: false,
            name: name.to_owned(),
            address: address.to_owned(),
            level: knarr_store::LEVEL_LATEST,
            clock,
            history: Duration::from_secs(limits::HISTORY_SECONDS),
            history_bytes_max: limits::HISTORY_BYTES_MAX,
            on_state_lost: Arc::new(|why| {
                tracing::error!(error = why, "cannot follow etcd; this server restarts with the current state");
                std::process::abort();
            }),
        }
    }

    /// Creates a lazily connected channel for each member.
    pub(crate) fn create_channels(&self) -> Result<Vec<(String, Channel)>, ConnectError> {
        let tls = self.tls.as_ref().map(Connector::load).transpose()?;
        let open = |address: &String| {
            let wrong = |error: tonic::transport::Error| ConnectError::Unreachable {
                address: address.clone(),
                why: root_cause(&error).to_string(),
            };
            // Always use `http`: with `https`, tonic would add a second TLS layer on top of the connector's.
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(wrong)?
                .connect_timeout(CONNECT_TIMEOUT)
                .tcp_nodelay(true)
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(CONNECT_TIMEOUT)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES);
            let Some(tls) = &tls else { return Ok((address.clone(), endpoint.connect_lazy())) };
            let origin = Endpoint::from_shared(format!("https://{address}")).map_err(wrong)?.uri().clone();
            Ok((address.clone(), endpoint.origin(origin).connect_with_connector_lazy(tls.clone())))
        };
        self.members.iter().map(open).collect()
    }
}
