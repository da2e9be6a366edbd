//! `_core.set_log_level`: the level of the core's log on standard error.

use knarr_io::logging;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Set the level of the core's log for this process. Raises ValueError for an unknown level.
#[pyfunction]
fn set_log_level(level: &str) -> PyResult<()> {
    if logging::set_level(level) {
        return Ok(());
    }
    Err(PyValueError::new_err(format!("unknown log level {level:?}: use debug, info, warning or error")))
}

/// Registers `set_log_level`, and starts logging at the level `warning`.
pub fn register(m: &Bound<'_, PyModule>) -> PyResult<()> {
    logging::init();
    m.add_function(wrap_pyfunction!(set_log_level, m)?)
}
