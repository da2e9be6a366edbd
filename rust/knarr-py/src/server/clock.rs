//! `_core.advance`: moves the clock of a test cluster forward by hours.

use std::time::Duration;

use knarr_io::SystemClock;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::runtime::runtime;
use crate::server::machinery::PyMachinery;

/// Move time forward for everything in this process, then do what is now due in this machinery.
#[pyfunction]
fn advance(py: Python<'_>, machinery: PyRef<'_, PyMachinery>, seconds: f64) -> PyResult<()> {
    let by = Duration::try_from_secs_f64(seconds).map_err(|error| PyValueError::new_err(error.to_string()))?;
    SystemClock::advance(by);
    let (shared, runtime) = (machinery.shared(), runtime()?);
    py.detach(|| runtime.block_on(shared.tick()));
    Ok(())
}

pub fn register(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add_function(wrap_pyfunction!(advance, m)?)
}
