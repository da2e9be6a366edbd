//! `Forwarder`: a host's connections to its two masters, which the agent uses directly, and other programs through a
//! port on loopback.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use knarr_client::{Client, Config, Login, MasterPair, PairOptions};
use knarr_gateway::{listen, readiness, tls};
use knarr_standby::{Group, Readiness};
use pyo3::prelude::*;

use crate::client::transport::Transport;
use crate::errors::value_error;
use crate::runtime::{block_on, runtime};

/// The fields `id`, `recoveries` and `founded` of a [`Group`].
type GroupFields = (String, u64, u64);
/// Whether a master is ready, and its group and member id.
type ReadinessFields = (bool, Option<(GroupFields, u64)>);

fn to_group_fields(group: Group) -> GroupFields {
    (group.id, group.recoveries, group.founded)
}

fn parse_addresses(texts: &[String]) -> PyResult<Vec<SocketAddr>> {
    texts.iter().map(|text| text.parse().map_err(value_error)).collect()
}

/// Checks addresses, and writes each in its usual form.
fn normalize(texts: &[String]) -> PyResult<Vec<String>> {
    Ok(parse_addresses(texts)?.iter().map(SocketAddr::to_string).collect())
}

/// Forwarder(ca, own="", ca_file=None, credentials=None, user_agent="knarr"): keeps connections to two masters. `ca` is
/// in PEM. `own` is the ADDRESS:PORT of the master on this host. `ca_file` is the file that `ca` came from; it is read
/// again for each connection. `credentials` are the files of a client certificate and its key.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Forwarder(MasterPair);

#[pymethods]
impl Forwarder {
    #[new]
    #[pyo3(signature = (ca, own="", ca_file=None, credentials=None, user_agent="knarr"))]
    fn new(
        ca: Vec<u8>,
        own: &str,
        ca_file: Option<PathBuf>,
        credentials: Option<(PathBuf, PathBuf)>,
        user_agent: &str,
    ) -> PyResult<Self> {
        let own = if own.is_empty() { None } else { normalize(&[own.to_owned()])?.pop() };
        // Without a CA, the client would trust those of the system.
        tls::parse_certificates(&ca, "the CA").map_err(value_error)?;
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let files = |(certificate, key)| Login::Certificate { certificate: text(certificate), key: text(key) };
        let config = Config {
            // The pair replaces this server with each master.
            servers: vec!["https://localhost".to_owned()],
            ca,
            ca_file: ca_file.map_or_default(text),
            login: credentials.map_or_default(files),
            user_agent: user_agent.to_owned(),
            ..Config::default()
        };
        let base = Client::new(&config).map_err(value_error)?;
        Ok(Self(MasterPair::new(&base, PairOptions { own, is_logged: true, ..PairOptions::default() })))
    }

    /// Connect, listen and forward connections, as long as the object exists. port 0: any. Returns the port. Raises
    /// OSError.
    fn serve(&self, host: &str, port: u16) -> PyResult<u16> {
        let listener = listen::bind(SocketAddr::new(host.parse().map_err(value_error)?, port))?;
        let port = listener.local_addr()?.port();
        let _within = runtime()?.enter();
        self.0.relay(listener)?;
        self.0.start();
        Ok(port)
    }

    /// Set the list of masters, ADDRESS:PORT each.
    fn set_masters(&self, masters: Vec<String>) -> PyResult<()> {
        self.0.set_masters(&normalize(&masters)?);
        Ok(())
    }

    /// Set the masters that the cluster lists as serving.
    fn set_serving(&self, masters: Vec<String>) -> PyResult<()> {
        self.0.set_serving(&normalize(&masters)?);
        Ok(())
    }

    /// Set the Raft group that this host last saw.
    fn set_group(&self, id: String, recoveries: u64, founded: u64) {
        self.0.set_group(Group { id, recoveries, founded });
    }

    /// Return the newest Raft group that had a ready master.
    fn group(&self) -> Option<GroupFields> {
        self.0.group().map(to_group_fields)
    }

    /// The primary and the standby. Each is None while there is none.
    fn masters(&self) -> (Option<String>, Option<String>) {
        (self.0.primary().as_deref().map(str::to_owned), self.0.standby().as_deref().map(str::to_owned))
    }

    /// A transport for requests and watches, which returns the same objects and errors as `like`.
    fn requests(&self, like: &Transport) -> Transport {
        Transport { client: self.0.requests(), factories: like.factories.clone() }
    }

    /// The same for the node's Lease.
    fn lease(&self, like: &Transport) -> Transport {
        Transport { client: self.0.lease(), factories: like.factories.clone() }
    }

    /// The seconds between two renewals of a node's Lease, as the masters have last announced them.
    fn lease_interval(&self) -> Option<u32> {
        self.0.lease_interval_seconds()
    }
}

/// Probe the masters' /readyz concurrently. A master that does not respond in time yields None.
#[pyfunction]
pub(crate) fn ask_masters(
    py: Python<'_>,
    ca: &[u8],
    masters: Vec<String>,
    seconds: f64,
) -> PyResult<Vec<Option<ReadinessFields>>> {
    let (tls, masters) = (tls::config_with_ca(ca).map_err(value_error)?, parse_addresses(&masters)?);
    let limit = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
    let answers = block_on(py, async { readiness::probe_all(&tls, &masters, limit).await })?;
    let converted = |answer: Readiness| (answer.ready, answer.member.map(|(group, id)| (to_group_fields(group), id)));
    Ok(answers.into_iter().map(|answer| answer.map(converted)).collect())
}
