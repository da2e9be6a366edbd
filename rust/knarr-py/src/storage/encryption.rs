//! `_core.Encryption`: the encryption of a store's Secrets, and the records in which the masters coordinate it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::Revision;
use knarr_encryption::{EncryptedStore, Key, Keyring};
use knarr_store::{Change, KeySpace, Sink, Store as _};
use parking_lot::{Condvar, Mutex};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::{os_error, value_error};
use crate::runtime::block_on;
use crate::storage::records::build_txn;
use crate::storage::store::Store;

const SPACE: KeySpace = KeySpace::Cluster;
const RECORDS: &str = "knarr/encryption/";
const RECORDS_END: &str = "knarr/encryption0";

/// Wakes the waiting thread when a key below [`RECORDS`] changes.
#[derive(Default)]
struct ChangeSignal {
    raised: Mutex<bool>,
    changed: Condvar,
}

impl ChangeSignal {
    fn notify(&self) {
        *self.raised.lock() = true;
        self.changed.notify_all();
    }
}

impl Sink for ChangeSignal {
    fn changes(&self, _space: KeySpace, _revision: Revision, changes: &[Change]) {
        if changes.iter().any(|change| change.key.starts_with(RECORDS.as_bytes())) {
            self.notify();
        }
    }
}

/// Manages the keys that encrypt a store's Secrets. See `_core.pyi`.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Encryption {
    store: Arc<EncryptedStore>,
    signal: Arc<ChangeSignal>,
}

#[pymethods]
impl Encryption {
    #[new]
    fn new(store: PyRef<'_, Store>) -> Self {
        let signal = Arc::new(ChangeSignal::default());
        store.raw().subscribe(signal.clone());
        Self { store: store.encrypt(), signal }
    }

    #[staticmethod]
    fn key_id(key: Key) -> String {
        knarr_encryption::key_id(&key)
    }

    #[staticmethod]
    fn shared_key<'py>(py: Python<'py>, secret: &[u8]) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &knarr_encryption::derive_handover_key(secret))
    }

    #[staticmethod]
    fn keyring(py: Python<'_>, current: Key, others: Vec<Key>) -> PyResult<Bound<'_, PyBytes>> {
        Ok(PyBytes::new(py, &EncryptedStore::encode_keyring(&current, &others).map_err(os_error)?))
    }

    #[staticmethod]
    fn parse_keyring(value: &[u8]) -> (String, bool) {
        let keyring = Keyring::parse(value);
        (keyring.current.to_owned(), !keyring.handover.is_empty())
    }

    fn add_key(&self, key: Key) {
        self.store.add_key(key);
    }

    fn key<'py>(&self, py: Python<'py>, id: &str) -> Option<Bound<'py, PyBytes>> {
        py.detach(|| self.store.key(id)).map(|key| PyBytes::new(py, &key))
    }

    fn census(&self, py: Python<'_>) -> PyResult<BTreeMap<String, u64>> {
        py.detach(|| self.store.count_by_key()).map_err(os_error)
    }

    fn rewrite(&self, py: Python<'_>, id: &str, limit: usize) -> PyResult<usize> {
        let rewrite = async {
            // All transactions start before the first is awaited, so that they share one fsync.
            let running: Vec<_> =
                self.store.plan_rewrites(id, limit)?.into_iter().map(|txn| self.store.txn(txn)).collect();
            let count = running.len();
            for txn in running {
                txn.await?;
            }
            Ok::<_, knarr_store::StoreError>(count)
        };
        block_on(py, rewrite)?.map_err(os_error)
    }

    fn barrier(&self, py: Python<'_>) -> PyResult<()> {
        block_on(py, async { self.store.barrier().await })?.map(|_| ()).map_err(os_error)
    }

    fn records<'py>(&self, py: Python<'py>) -> PyResult<BTreeMap<String, (Bound<'py, PyBytes>, u64)>> {
        let read = py.detach(|| self.store.range(SPACE, RECORDS.as_bytes(), RECORDS_END.as_bytes(), None, 0));
        let records = read.map_err(os_error)?.0.records.into_iter().map(|(path, record)| {
            let name = String::from_utf8_lossy(&path[RECORDS.len()..]).into_owned();
            (name, (PyBytes::new(py, &record.value), record.mod_revision.0))
        });
        Ok(records.collect())
    }

    fn write(
        &self,
        py: Python<'_>,
        values: BTreeMap<String, Vec<u8>>,
        expect: BTreeMap<String, u64>,
    ) -> PyResult<bool> {
        let path = |name: String| format!("{RECORDS}{name}").into_bytes();
        let txn = build_txn(
            values.into_iter().map(|(name, value)| (path(name), Some(value))).collect(),
            expect.into_iter().map(|(name, revision)| (path(name), revision)).collect(),
        );
        Ok(block_on(py, async { self.store.txn(txn).await })?.map_err(os_error)?.succeeded)
    }

    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<()> {
        let limit = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
        py.detach(|| {
            let mut raised = self.signal.raised.lock();
            if !*raised {
                self.signal.changed.wait_for(&mut raised, limit);
            }
            *raised = false;
        });
        Ok(())
    }

    fn wake(&self) {
        self.signal.notify();
    }
}
