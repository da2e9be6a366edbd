//! `Forwarder`: forwards this host's connections to a working master.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderValue, Method};
use knarr_client::ApiRequest;
use knarr_gateway::forwarder::{Forwarder as Core, Timeouts};
use knarr_gateway::readiness::{self, Group, Readiness};
use knarr_gateway::{listen, tls};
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

/// The request that probes a master's readiness. The request has no timeout of its own, because a timeout would make a
/// silent master look like a failed connection. The forwarder must tell these two cases apart.
fn readiness_request() -> ApiRequest {
    let any = HeaderValue::from_static("*/*");
    ApiRequest {
        method: Method::GET,
        path: "/readyz".to_owned(),
        body: bytes::Bytes::new(),
        content_type: any.clone(),
        accept: any,
        timeout: Duration::MAX,
    }
}

/// Forwarder(ca, own="", ca_file=None): forwards connections to a ready master. `ca` is in PEM. `own` is the
/// ADDRESS:PORT of the master on this host. `ca_file` is the file that `ca` came from; it is read again for each
/// connection.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Forwarder(Core);

#[pymethods]
impl Forwarder {
    #[new]
    #[pyo3(signature = (ca, own="", ca_file=None))]
    fn new(ca: &[u8], own: &str, ca_file: Option<PathBuf>) -> PyResult<Self> {
        let own = if own.is_empty() { None } else { Some(own.parse().map_err(value_error)?) };
        let tls = ca_file.map_or_else(|| tls::config_with_ca(ca), |file| tls::config_with_ca_file(ca, file));
        Ok(Self(Core::new(tls.map_err(value_error)?, own, Timeouts::default())))
    }

    /// Listen and forward connections, as long as the object exists. port 0: any. Returns the port. Raises OSError.
    fn serve(&self, host: &str, port: u16) -> PyResult<u16> {
        let listener = listen::bind(SocketAddr::new(host.parse().map_err(value_error)?, port))?;
        let port = listener.local_addr()?.port();
        let _within = runtime()?.enter();
        self.0.serve(listener)?;
        Ok(port)
    }

    /// Set the list of masters, ADDRESS:PORT each.
    fn set_masters(&self, masters: Vec<String>) -> PyResult<()> {
        self.0.set_masters(parse_addresses(&masters)?);
        Ok(())
    }

    /// Set the masters that the cluster lists as serving.
    fn set_serving(&self, masters: Vec<String>) -> PyResult<()> {
        self.0.set_serving(parse_addresses(&masters)?);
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

    /// The target of new connections; None while no master responds.
    fn chosen(&self) -> Option<String> {
        self.0.chosen().map(|master| master.to_string())
    }

    /// Send the readiness probes on the connection of `transport`, which must connect through this forwarder.
    fn share_connection(&self, transport: &Transport) {
        let client = transport.client.clone();
        self.0.share_connection(Box::new(move || {
            let client = client.clone();
            Box::pin(async move {
                let response = client.request_head(&readiness_request()).await.ok()?;
                Some(Readiness::from_response(&response))
            })
        }));
    }

    /// Probe the chosen master now.
    fn request_probe(&self) {
        self.0.request_probe();
    }

    /// Record that the node has just renewed its Lease with this transport.
    fn record_renewal(&self, transport: &Transport) {
        if transport.client.is_server_leaving() { self.0.request_probe() } else { self.0.record_renewal() }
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
