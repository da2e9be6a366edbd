//! `_core.advance`: moves the clock of a test cluster forward by hours.

use std::time::Duration;

use knarr_io::SystemClock;
use pyo3::prelude::*;

use crate::errors::value_error;
use crate::runtime::block_on;
use crate::server::machinery::PyMachinery;

/// Move this process's clock forward, then run the machinery's periodic tasks that are due.
#[pyfunction]
pub(crate) fn advance(py: Python<'_>, machinery: PyRef<'_, PyMachinery>, seconds: f64) -> PyResult<()> {
    let by = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
    SystemClock::advance(by);
    let shared = machinery.shared();
    block_on(py, async { shared.tick().await })
}
