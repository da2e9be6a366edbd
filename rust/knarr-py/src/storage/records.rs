//! `_core.Records`: the keys and values of a store, for Python programs that replicate their own data (`knarr.raft`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{Change, Cmp, Compare, KeySpace, Op, Sink, StoreError, Txn};
use parking_lot::{Condvar, Mutex};
use pyo3::exceptions::{PyConnectionError, PyKeyError, PyTimeoutError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors::value_error;
use crate::runtime::{block_on, runtime};
use crate::storage::store::Store;

const SPACE: KeySpace = KeySpace::Cluster;
/// How often a waiting watcher checks whether the Python interpreter has received a signal.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(200);

/// Wakes watchers on each change. They read from the store's history, so a slow watcher never blocks a write.
#[derive(Default)]
struct ChangeSignal {
    revision: Mutex<Revision>,
    changed: Condvar,
}

impl Sink for ChangeSignal {
    fn changes(&self, space: KeySpace, revision: Revision, _changes: &[Change]) {
        if space == SPACE {
            *self.revision.lock() = revision;
            self.changed.notify_all();
        }
    }
}

/// A record: key, value, revision of its last change.
type Row<'py> = (Bound<'py, PyBytes>, Bound<'py, PyBytes>, u64);
/// A change: revision, key, value (None: deleted).
type ChangeRow<'py> = (u64, Bound<'py, PyBytes>, Option<Bound<'py, PyBytes>>);

/// Records(store): a program's own data in a store.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Records {
    store: Arc<dyn knarr_store::Store>,
    signal: Arc<ChangeSignal>,
}

fn store_error(error: StoreError) -> PyErr {
    let text = error.to_string();
    match error {
        StoreError::NoLeader => PyConnectionError::new_err(text),
        StoreError::OutcomeUnknown => PyTimeoutError::new_err(text),
        StoreError::Compacted { .. } => PyKeyError::new_err(text),
        _ => PyValueError::new_err(text),
    }
}

/// Builds a transaction that makes `changes` if the keys in `expect` have the given revisions.
pub(crate) fn build_txn(changes: Vec<(Vec<u8>, Option<Vec<u8>>)>, expect: Vec<(Vec<u8>, u64)>) -> Txn {
    let compare = |(key, revision): (Vec<u8>, u64)| Compare::ModRevision {
        key: key.into(),
        op: Cmp::Equal,
        revision: Revision(revision),
    };
    let op = |(key, value): (Vec<u8>, Option<Vec<u8>>)| match value {
        Some(value) => Op::Put { key: key.into(), value: value.into(), lease: 0 },
        None => Op::Delete { from: key.into(), to: None },
    };
    Txn {
        space: SPACE,
        compare: expect.into_iter().map(compare).collect(),
        then: changes.into_iter().map(op).collect(),
        otherwise: Vec::new(),
    }
}

#[pymethods]
impl Records {
    #[new]
    fn new(store: PyRef<'_, Store>) -> Self {
        let (store, signal) = (store.inner(), Arc::new(ChangeSignal::default()));
        *signal.revision.lock() = store.revision(SPACE);
        store.subscribe(signal.clone());
        Self { store, signal }
    }

    /// Applies all `changes` atomically, if all expectations in `expect` hold. A change is (key, value); a value of
    /// None deletes the key. An expectation is (key, revision of its last change); 0 means that the key must not exist.
    ///
    /// Returns the revision, or None if an expectation was wrong. Raises ConnectionError if there is no leader,
    /// TimeoutError if the outcome is unknown, ValueError for invalid changes.
    fn change(
        &self,
        py: Python<'_>,
        changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        expect: Vec<(Vec<u8>, u64)>,
    ) -> PyResult<Option<u64>> {
        let txn = build_txn(changes, expect);
        let outcome = block_on(py, async { self.store.txn(txn).await })?.map_err(store_error)?;
        Ok(outcome.succeeded.then_some(outcome.revision.0))
    }

    /// The records from key `start` to `end` (exclusive; empty: no end), and their revision. Includes at least
    /// everything that any member had acknowledged before this call. Raises ConnectionError if there is no leader.
    fn read<'py>(&self, py: Python<'py>, start: &[u8], end: &[u8]) -> PyResult<(Vec<Row<'py>>, u64)> {
        let runtime = runtime()?;
        let (page, revision) = py
            .detach(|| {
                runtime.block_on(self.store.barrier())?;
                self.store.range(SPACE, start, end, None, 0)
            })
            .map_err(store_error)?;
        let row = |(key, record): &(Bytes, Arc<knarr_store::Record>)| {
            (PyBytes::new(py, key), PyBytes::new(py, &record.value), record.mod_revision.0)
        };
        Ok((page.records.iter().map(row).collect(), revision.0))
    }

    /// Returns the changes after revision `after` to keys in `start..end`, and the last revision checked. The list is
    /// empty if nothing changes within `seconds`. Raises KeyError if the history has been compacted.
    fn changes<'py>(
        &self,
        py: Python<'py>,
        after: u64,
        start: &[u8],
        end: &[u8],
        seconds: f64,
    ) -> PyResult<(Vec<ChangeRow<'py>>, u64)> {
        let wait = Duration::try_from_secs_f64(seconds).map_err(value_error)?;
        let begun = Instant::now();
        let mut after = Revision(after);
        loop {
            let found = py.detach(|| {
                let mut revision = self.signal.revision.lock();
                if *revision <= after {
                    let left = wait.saturating_sub(begun.elapsed()).min(SIGNAL_INTERVAL);
                    self.signal.changed.wait_for(&mut revision, left);
                }
                drop(revision);
                self.store.history(SPACE, after.next())
            });
            let mut found = found.map_err(store_error)?;
            after = found.last().map_or(after, |last| last.revision);
            found.retain(|change| &change.key[..] >= start && (end.is_empty() || &change.key[..] < end));
            if found.is_empty() && begun.elapsed() < wait {
                py.check_signals()?;
                continue;
            }
            let changed = |change: &Change| {
                let value = change.record.as_ref().map(|record| PyBytes::new(py, &record.value));
                (change.revision.0, PyBytes::new(py, &change.key), value)
            };
            return Ok((found.iter().map(changed).collect(), after.0));
        }
    }
}
