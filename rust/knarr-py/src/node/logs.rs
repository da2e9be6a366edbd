//! `LogStore`: a node's stored logs. `LogFilter` and `LogSearch` search it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use knarr_logs::{Filter, Format, Labels, Options, Query, Search, Source, Store, TAIL_LINES_MAX};
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{PyBytes, PyDict};

/// The attributes of `knarr.logs.query.LogQuery` that a node needs.
#[derive(FromPyObject)]
struct PyQuery {
    namespace: String,
    pod: String,
    container: String,
    label_selector: String,
    workload: String,
    system: bool,
    component: String,
    grep: String,
    #[pyo3(attribute("where"))]
    conditions: Vec<String>,
    since: Option<i64>,
    until: Option<i64>,
    tail: Option<u64>,
    limit: Option<u64>,
    follow: bool,
}

/// The attributes of `knarr.agent.log_store.sources.LogSource`.
#[derive(FromPyObject)]
struct PySource {
    namespace: String,
    pod: String,
    uid: String,
    container: String,
    attempt: u32,
    image: String,
    owners: Vec<String>,
    #[pyo3(from_py_with = to_labels)]
    labels: Labels,
    component: String,
}

/// The attributes of `knarr.agent.log_store.gaps.Gap`.
#[derive(FromPyObject)]
struct PyGap {
    namespace: String,
    pod: String,
    uid: String,
    container: String,
    until_ns: i64,
}

/// Converts a dict or a `LogLabels`.
fn to_labels(object: &Bound<'_, PyAny>) -> PyResult<Labels> {
    if let Ok(shared) = object.cast::<LogLabels>() {
        return Ok(shared.get().0.clone());
    }
    let entries = object.cast::<PyDict>()?.iter();
    entries.map(|(key, value)| Ok((key.extract::<PyBackedStr>()?, value.extract::<PyBackedStr>()?))).collect()
}

/// LogLabels(labels): a pod's labels, cut to the store's limit. The pod's containers share one instance.
#[pyclass(frozen, eq, module = "knarr._core")]
#[derive(PartialEq)]
pub(crate) struct LogLabels(Labels);

#[pymethods]
impl LogLabels {
    #[new]
    fn new(labels: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(LogLabels(to_labels(labels)?.truncated()))
    }
}

/// LogFilter(query): a compiled LogQuery. Raises ValueError with one line for the user.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct LogFilter {
    pub(crate) filter: Filter,
    tail: Option<u64>,
    limit: Option<u64>,
    follow: bool,
}

#[pymethods]
impl LogFilter {
    #[new]
    fn new(py: Python<'_>, query: PyQuery) -> PyResult<Self> {
        let PyQuery { namespace, pod, container, label_selector, workload, system, component, grep, .. } = query;
        let PyQuery { conditions, since, until, tail, limit, follow, .. } = query;
        if tail.is_some_and(|lines| lines > TAIL_LINES_MAX) {
            return Err(PyValueError::new_err(format!("tail must be at most {TAIL_LINES_MAX}")));
        }
        let query = Query {
            namespace,
            pod,
            container,
            label_selector,
            workload,
            system,
            component,
            grep,
            conditions,
            since,
            until,
        };
        let filter = py.detach(|| Filter::new(query)).map_err(PyValueError::new_err)?;
        Ok(LogFilter { filter, tail, limit, follow })
    }
}

/// LogStore(directory, node, max_bytes, max_age_seconds). Its methods block without the GIL, and raise OSError.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct LogStore(pub(crate) Arc<Store>);

#[pymethods]
impl LogStore {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, node: String, max_bytes: u64, max_age_seconds: u64) -> PyResult<Self> {
        Ok(LogStore(py.detach(|| Store::open(Options { directory, node, max_bytes, max_age_seconds }))?))
    }

    /// Start the collector's thread, which runs until `close`.
    fn start(&self) -> PyResult<()> {
        Ok(self.0.start()?)
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        Ok(py.detach(|| self.0.close())?)
    }

    /// Tail the file at `path`, which need not exist yet. If called again, later lines get the new `source`.
    fn track(&self, py: Python<'_>, path: PathBuf, source: PySource, running: bool) -> PyResult<()> {
        let PySource { namespace, pod, uid, container, attempt, image, owners, labels, component } = source;
        let format = if component.is_empty() { Format::Container } else { Format::Plain };
        let source =
            Source { namespace, pod, uid, container, attempt, image, owners, labels, component, ..Source::default() };
        Ok(py.detach(|| self.0.track(&path, format, source, running))?)
    }

    /// Store the current contents of the files at or below `prefix`.
    fn flush(&self, py: Python<'_>, prefix: PathBuf) -> PyResult<()> {
        Ok(py.detach(|| self.0.flush(&prefix))?)
    }

    /// Like `flush`, but also store incomplete lines, because the files are about to be removed.
    fn finish(&self, py: Python<'_>, prefix: PathBuf) -> PyResult<()> {
        Ok(py.detach(|| self.0.finish(&prefix))?)
    }

    /// Record logs that were removed while the store could not be opened.
    fn record_gaps(&self, py: Python<'_>, gaps: Vec<PyGap>) -> PyResult<()> {
        Ok(py.detach(|| {
            for PyGap { namespace, pod, uid, container, until_ns } in gaps {
                self.0.record_gap(Source { namespace, pod, uid, container, ..Source::default() }, until_ns);
            }
            self.0.save_losses()
        })?)
    }

    /// Stop following deleted files at or below `prefix`.
    fn forget(&self, py: Python<'_>, prefix: PathBuf) -> PyResult<()> {
        Ok(py.detach(|| self.0.untrack_removed(&prefix))?)
    }

    fn set_max_bytes(&self, py: Python<'_>, max_bytes: u64) -> PyResult<()> {
        Ok(py.detach(|| self.0.set_max_bytes(max_bytes))?)
    }

    /// Return a dict with bytes, segments, lines, dropped (lines by reason) and problem (the last error, or "").
    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let stats = py.detach(|| self.0.stats());
        let dropped: BTreeMap<_, _> = stats.dropped.iter().map(|(why, lines)| (format!("{why:?}"), *lines)).collect();
        let found = PyDict::new(py);
        found.set_item("bytes", stats.disk_bytes)?;
        found.set_item("segments", stats.segments)?;
        found.set_item("lines", stats.lines)?;
        found.set_item("dropped", dropped)?;
        found.set_item("problem", stats.problem)?;
        Ok(found)
    }

    fn search(&self, filter: &LogFilter) -> LogSearch {
        let LogFilter { filter, tail, limit, follow } = filter;
        LogSearch(Mutex::new(Search::new(self.0.clone(), filter.clone(), *tail, *limit, *follow)))
    }
}

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct LogSearch(Mutex<Search>);

#[pymethods]
impl LogSearch {
    /// Search for a short time and return (records, idle), or None at the end. If idle, wait before the next call.
    fn read<'py>(&self, py: Python<'py>) -> Option<(Bound<'py, PyBytes>, bool)> {
        py.detach(|| self.0.lock().read()).map(|(records, is_idle)| (PyBytes::new(py, &records), is_idle))
    }
}
