//! `AuditQueue`: the audit events of a gateway, which Python's backends take and deliver.

use std::sync::Arc;
use std::time::Duration;

use knarr_gateway::audit::policy::Policy;
use knarr_gateway::audit::queue::Queue;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::value_error;
use crate::server::gateway::Gateway;
use crate::server::machinery::PyMachinery;

/// AuditQueue(name, bytes_max): the events that wait for one backend.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct AuditQueue(Arc<Queue>);

#[pymethods]
impl AuditQueue {
    #[new]
    fn new(name: String, bytes_max: usize) -> Self {
        Self(Arc::new(Queue::new(name, bytes_max)))
    }

    fn take<'py>(&self, py: Python<'py>, linger_seconds: f64) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let linger = Duration::try_from_secs_f64(linger_seconds).map_err(value_error)?;
        Ok(py.detach(|| self.0.take(linger)).map(|batch| PyBytes::new(py, &batch)))
    }

    fn lose(&self, events: u64) {
        self.0.count_lost(events);
    }

    fn close(&self) {
        self.0.close();
    }

    fn counts(&self) -> (u64, u64, usize) {
        let counts = self.0.counts();
        (counts.events, counts.lost, counts.bytes)
    }
}

#[pyfunction]
pub(crate) fn start_audit(
    gateway: PyRef<'_, Gateway>,
    machinery: PyRef<'_, PyMachinery>,
    policy: &[u8],
    queues: Vec<PyRef<'_, AuditQueue>>,
) -> PyResult<()> {
    let policy = knarr_value::json::from_slice(policy).map_err(value_error)?;
    let queues = queues.iter().map(|queue| queue.0.clone()).collect();
    let audit = gateway.core().start_audit(Policy::new(&policy), queues);
    let audit = audit.ok_or_else(|| PyValueError::new_err("this gateway is audited already"))?;
    machinery.audit.get_or_init(|| audit);
    Ok(())
}
