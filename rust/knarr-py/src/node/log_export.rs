//! `LogExport` reads batches of a `LogStore` for one receiver. `VictoriaLogsQuery` searches the exported logs.

use knarr_logs::Progress;
use knarr_logs::export::{self, Encoding, Export};
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::value_error;
use crate::node::logs::{LogFilter, LogStore};

/// Reads batches of lines for one receiver. Its methods release the GIL while they block.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct LogExport(Mutex<Export>);

#[pymethods]
impl LogExport {
    #[new]
    fn new(store: &LogStore, encoding: &str, tag: String, saved: Option<&[u8]>) -> PyResult<Self> {
        let encoding = match encoding {
            "forward" => Encoding::Forward { tag },
            "otlp" => Encoding::Otlp,
            "victorialogs" => Encoding::VictoriaLogs,
            other => return Err(value_error(format!("unknown encoding {other:?}"))),
        };
        Ok(LogExport(Mutex::new(Export::new(store.0.clone(), encoding, saved).map_err(value_error)?)))
    }

    fn read(&self, py: Python<'_>) -> (usize, u64, bool) {
        let batch = py.detach(|| self.0.lock().read());
        (batch.lines, batch.lost, batch.progress == Progress::More)
    }

    fn namespace_lines(&self, py: Python<'_>) -> Vec<usize> {
        py.detach(|| self.0.lock().namespace_line_counts())
    }

    fn encode<'py>(&self, py: Python<'py>, start: usize, stop: usize, id: &str) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, &py.detach(|| self.0.lock().encode(start..stop, id))?))
    }

    fn acknowledge(&self, py: Python<'_>) -> bool {
        py.detach(|| self.0.lock().acknowledge())
    }

    fn rewind(&self, py: Python<'_>) {
        py.detach(|| self.0.lock().rewind());
    }

    fn saved_positions<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, &py.detach(|| self.0.lock().saved_positions()).map_err(value_error)?))
    }
}

#[pyfunction]
pub(crate) fn otlp_rejected_lines(response: &[u8]) -> u64 {
    export::rejected_lines(response)
}

/// A log line for Python: (time, source, number, record).
type Row<'py> = (i64, u64, u64, Bound<'py, PyBytes>);

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct VictoriaLogsQuery(export::VictoriaLogsQuery);

#[pymethods]
impl VictoriaLogsQuery {
    #[new]
    fn new(filter: &LogFilter, node: String) -> Self {
        VictoriaLogsQuery(export::VictoriaLogsQuery::new(filter.filter.clone(), node))
    }

    #[getter]
    fn logsql(&self) -> String {
        self.0.logsql()
    }

    #[getter]
    fn fields(&self) -> &'static str {
        export::VictoriaLogsQuery::FIELDS
    }

    fn decode_in_steps(&self, response: &[u8]) -> VictoriaLogsRows {
        VictoriaLogsRows(Mutex::new(self.0.decode(response.to_vec())))
    }
}

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct VictoriaLogsRows(Mutex<export::Rows>);

#[pymethods]
impl VictoriaLogsRows {
    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__<'py>(&self, py: Python<'py>) -> PyResult<Option<Vec<Row<'py>>>> {
        let Some(rows) = py.detach(|| self.0.lock().next()) else { return Ok(None) };
        let rows = rows.ok_or_else(|| value_error("not a row of VictoriaLogs"))?;
        Ok(Some(rows.iter().map(|row| (row.time, row.source, row.number, PyBytes::new(py, &row.record))).collect()))
    }
}
