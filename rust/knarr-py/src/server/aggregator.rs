//! `Aggregator`: the gateway's connections to aggregated API servers.

use std::sync::Arc;
use std::time::Duration;

use pyo3::exceptions::PyConnectionError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::sync::watch;

use crate::errors::value_error;
use crate::runtime::block_on;
use crate::server::gateway::Gateway;

/// The timeout for fetching a document, the same as kube-aggregator's for discovery.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Aggregator(gateway): the part of a Gateway that proxies to the servers of APIServices.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Aggregator {
    core: Arc<knarr_gateway::Gateway>,
    stop: watch::Sender<bool>,
}

#[pymethods]
impl Aggregator {
    #[new]
    fn new(gateway: PyRef<'_, Gateway>) -> Self {
        Self { core: gateway.core().clone(), stop: watch::Sender::new(false) }
    }

    /// Use this client certificate (PEM) for new connections. Raises ValueError; then the old one stays in use.
    fn set_certificate(&self, certificate: &[u8], key: &[u8]) -> PyResult<()> {
        self.core.aggregator.set_certificate(certificate, key).map_err(value_error)
    }

    /// GET `path` from the server of a group version. Returns (code, content_type, body). verify: check the server's
    /// certificate as its APIService says. Raises ConnectionError.
    #[pyo3(signature = (group, version, path, accept, *, verify=true))]
    fn fetch<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        path: &str,
        accept: &str,
        verify: bool,
    ) -> PyResult<(u16, String, Bound<'py, PyBytes>)> {
        let (core, mut stop) = (&self.core, self.stop.subscribe());
        let fetch = core.aggregator.fetch(&core.machinery, (group, version), (path, accept), verify, FETCH_TIMEOUT);
        let fetch = async {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => Err("the server is stopping".to_owned()),
                fetched = fetch => fetched,
            }
        };
        let document = block_on(py, fetch)?.map_err(PyConnectionError::new_err)?;
        Ok((document.code, document.content_type, PyBytes::new(py, &document.body)))
    }

    /// Make current and later calls of `fetch` fail.
    fn stop(&self) {
        self.stop.send_replace(true);
    }
}
