//! `_core.Ownership`: selects the objects that the garbage collector must look at.

use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::client::view::{View, view_error};

/// The Python binding of [`knarr_view::Ownership`].
#[pyclass(frozen, module = "knarr._core")]
#[derive(Default)]
pub(crate) struct Ownership(Mutex<knarr_view::Ownership>);

#[pymethods]
impl Ownership {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn join(&self, view: &Bound<'_, View>, group: &str, kind: &str, namespaced: bool) -> PyResult<usize> {
        self.0.lock().add_kind(view.get().feed().shared_view().clone(), group, kind, namespaced).map_err(view_error)
    }

    fn part(&self, number: usize) {
        self.0.lock().remove_kind(number);
    }

    fn take(&self, py: Python<'_>, number: usize) -> Vec<String> {
        let uids = py.detach(|| self.0.lock().take_uids_to_check(number));
        uids.iter().map(ToString::to_string).collect()
    }
}
