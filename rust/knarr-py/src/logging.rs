//! `_core.set_log_level`: the level of the core's log on standard error.

use knarr_io::logging;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Set the level of the core's log for this process. Raises ValueError for an unknown level.
#[pyfunction]
pub(crate) fn set_log_level(level: &str) -> PyResult<()> {
    if logging::set_level(level) {
        return Ok(());
    }
    Err(PyValueError::new_err(format!("unknown log level {level:?}: use debug, info, warning or error")))
}
