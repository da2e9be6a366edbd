//! The metrics that the core keeps for the whole process, in Prometheus' text format.

use pyo3::prelude::*;

fn render(write: fn(&mut String)) -> String {
    let mut out = String::new();
    write(&mut out);
    out
}

/// CPU time, memory and start time.
#[pyfunction]
pub(crate) fn process_metrics() -> String {
    render(knarr_metrics::write_process_metrics)
}

/// Return the request metrics of this process's API clients.
#[pyfunction]
pub(crate) fn client_metrics() -> String {
    render(knarr_client::write_metrics)
}

/// Return the fsync metrics of this process's stores.
#[pyfunction]
pub(crate) fn fsync_metrics() -> String {
    render(knarr_io::write_fsync_metrics)
}

/// When the first certificate in a PEM text expires, in seconds since 1970; None if it is damaged.
#[pyfunction]
pub(crate) fn certificate_expiry(pem: &[u8]) -> Option<i64> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
    Some(block.parse_x509().ok()?.validity().not_after.timestamp())
}
