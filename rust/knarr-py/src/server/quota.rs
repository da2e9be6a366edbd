//! `_core.Quota`: sets the quota of a server's store, and holds the values that the masters publish for each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_machinery::Machinery;
use knarr_store::{KeySpace, StoreLimits};
use pyo3::prelude::*;

use crate::errors::os_error;
use crate::runtime::block_on;
use crate::server::machinery::PyMachinery;
use crate::storage::records::build_txn;
use crate::storage::store::Store;

/// The key prefix of the masters' records. Each master has one record, whose key ends in the master's name.
const RECORDS: &str = "knarr/quota/";
const RECORDS_END: &str = "knarr/quota0";

/// Quota(store, machinery): sets the store's size limit and reports its usage.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Quota {
    store: Py<Store>,
    machinery: Arc<Machinery>,
}

#[pymethods]
impl Quota {
    #[new]
    fn new(store: Py<Store>, machinery: PyRef<'_, PyMachinery>) -> Self {
        Self { store, machinery: machinery.shared() }
    }

    /// Sets the quota for this process.
    fn set(&self, py: Python<'_>, bytes: usize) {
        py.detach(|| {
            self.machinery.set_quota(bytes);
            self.store.get().set_bounds(StoreLimits::for_quota(bytes));
        });
    }

    /// Returns a dict with quota_bytes, used_bytes, event_bytes and event_bytes_max.
    fn usage(&self, py: Python<'_>) -> BTreeMap<&'static str, usize> {
        let usage = py.detach(|| self.machinery.quota_usage());
        BTreeMap::from([
            ("quota_bytes", usage.quota),
            ("used_bytes", usage.used),
            ("event_bytes", usage.events),
            ("event_bytes_max", usage.events_max),
        ])
    }

    /// Returns this member's copy of the masters' records, even without a leader. Raises OSError.
    fn published(&self, py: Python<'_>) -> PyResult<BTreeMap<String, String>> {
        let (from, to) = (RECORDS.as_bytes(), RECORDS_END.as_bytes());
        let read = py.detach(|| self.store.get().raw().range(KeySpace::Cluster, from, to, None, 0));
        let (page, _) = read.map_err(os_error)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(page.records.iter().map(|(key, record)| (text(&key[RECORDS.len()..]), text(&record.value))).collect())
    }

    /// Writes a master's record, or deletes it. Raises OSError.
    fn publish(&self, py: Python<'_>, name: &str, value: Option<String>) -> PyResult<()> {
        let txn = build_txn(vec![(format!("{RECORDS}{name}").into(), value.map(Into::into))], Vec::new());
        let written = block_on(py, async { self.store.get().raw().txn(txn).await })?;
        written.map(drop).map_err(os_error)
    }
}
