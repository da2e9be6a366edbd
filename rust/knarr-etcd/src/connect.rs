//! The addresses and certificates of an etcd, and why it cannot be used.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::{Clock, limits};
use tonic::transport::{Channel, Endpoint};

use crate::tls::Connector;

/// etcd refuses connections that ask for a sign of life more often than every 5 s.
const KEEP_ALIVE: Duration = Duration::from_secs(6);
const CONNECT: Duration = Duration::from_secs(2);
/// Bytes in flight on a connection; the default of 64 kB slows down large lists.
const WINDOW_BYTES: u32 = 4 << 20;

/// PEM files: the CA of etcd's certificates, and this client's certificate with its key, if etcd asks for one.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub client: Option<(PathBuf, PathBuf)>,
}

/// How to use an etcd as a store.
#[derive(Clone)]
pub struct Options {
    /// HOST:PORT of one or more members.
    pub members: Vec<String>,
    /// None: without TLS.
    pub tls: Option<TlsFiles>,
    /// All keys begin with it and a slash. It begins with a slash, too.
    pub prefix: String,
    /// Identifies the cluster whose data is under the prefix.
    pub cluster: String,
    /// The cluster has used this prefix before, so its data must be there.
    pub known: bool,
    /// This master. No other one of the cluster has the same name.
    pub name: String,
    /// Where the other masters reach this one.
    pub address: String,
    /// The highest feature level that this build understands.
    pub level: u32,
    /// Tells how old a lease is. It must include the time when the machine is suspended.
    pub clock: Arc<dyn Clock>,
    /// How long history is kept, here and in etcd.
    pub history: Duration,
    /// Bytes of superseded versions in memory beyond which history is dropped early.
    pub history_bytes_max: usize,
    /// Called if the state in memory cannot be continued: etcd was restored from an older backup, or was compacted while
    /// this master could not reach it. The store is closed then. By default the process ends, to be started again.
    pub lost: Arc<dyn Fn(&str) + Send + Sync>,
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
            known: false,
            name: name.to_owned(),
            address: address.to_owned(),
            level: knarr_store::LEVEL_ENCRYPTION,
            clock,
            history: Duration::from_secs(limits::HISTORY_SECONDS),
            history_bytes_max: limits::HISTORY_BYTES_MAX,
            lost: Arc::new(|why| {
                eprintln!("knarr: store: {why}; this server restarts with the current state");
                std::process::abort();
            }),
        }
    }

    /// One connection for each member, which is opened when it is used.
    pub(crate) fn channels(&self) -> Result<Vec<(String, Channel)>, ConnectError> {
        let tls = self.tls.as_ref().map(Connector::load).transpose()?;
        let open = |address: &String| {
            let wrong = |error: tonic::transport::Error| ConnectError::Unanswered {
                address: address.clone(),
                why: innermost(&error).to_string(),
            };
            // With `https`, tonic would add its own TLS to the connector's.
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(wrong)?
                .connect_timeout(CONNECT)
                .tcp_nodelay(true)
                .http2_keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(CONNECT)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES);
            let Some(tls) = &tls else { return Ok((address.clone(), endpoint.connect_lazy())) };
            let origin = Endpoint::from_shared(format!("https://{address}")).map_err(wrong)?.uri().clone();
            Ok((address.clone(), endpoint.origin(origin).connect_with_connector_lazy(tls.clone())))
        };
        self.members.iter().map(open).collect()
    }
}

/// The cause at the end of a chain of errors, which says the most.
pub(crate) fn innermost<'a>(error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last
}

/// Why an etcd cannot be used. Nothing was written. Displayed as one line for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectError {
    /// A certificate or key cannot be read.
    File { path: PathBuf, why: String },
    /// No member responds; this is the first one.
    Unanswered { address: String, why: String },
    /// The member's certificate is not signed by the given CA, or is for another name.
    Untrusted { address: String, why: String },
    /// etcd refuses this client.
    Refused { address: String, why: String },
    /// The version has errors that would show old state.
    TooOld { address: String, version: String },
    /// The prefix contains the data of another cluster.
    OtherCluster { prefix: String, cluster: String },
    /// The prefix contains the data of a Kubernetes cluster.
    Kubernetes { prefix: String },
    /// The prefix is empty, although the cluster has used it.
    Missing { prefix: String },
    /// The prefix contains other data.
    Foreign { prefix: String },
    /// The data needs a newer version.
    Newer { prefix: String, level: u32 },
    /// The system allows no more threads.
    Thread { why: String },
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, why } => write!(f, "{} cannot be read: {why}", path.display()),
            Self::Unanswered { address, why } => write!(f, "no etcd answers at {address}: {why}"),
            Self::Untrusted { address, why } => write!(f, "the etcd at {address} is not trusted: {why}"),
            Self::Refused { address, why } => write!(f, "the etcd at {address} refuses: {why}"),
            Self::TooOld { address, version } => {
                write!(f, "the etcd at {address} has version {version}, and 3.5.13 or later is needed")
            }
            Self::OtherCluster { prefix, cluster } => {
                write!(f, "{prefix} in etcd holds the data of another knarr cluster ({cluster})")
            }
            Self::Kubernetes { prefix } => write!(f, "{prefix} in etcd holds the data of a Kubernetes cluster"),
            Self::Missing { prefix } => write!(f, "{prefix} in etcd no longer holds the data of this cluster"),
            Self::Foreign { prefix } => write!(f, "{prefix} in etcd holds keys that are not knarr's"),
            Self::Newer { prefix, level } => {
                write!(f, "the data under {prefix} in etcd needs a newer version of knarr (feature level {level})")
            }
            Self::Thread { why } => write!(f, "cannot start a thread: {why}"),
        }
    }
}

impl std::error::Error for ConnectError {}
