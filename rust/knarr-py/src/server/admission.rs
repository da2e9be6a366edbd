//! The type check of ValidatingAdmissionPolicies.

use knarr_admission::types;
use knarr_value::{Value, json};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

fn read(bytes: &[u8]) -> PyResult<Value> {
    json::from_slice(bytes).map_err(|error| PyValueError::new_err(error.to_string()))
}

#[pyfunction]
#[pyo3(signature = (policy, kinds, params=None))]
fn check_types(
    py: Python<'_>,
    policy: &[u8],
    kinds: Vec<(String, Vec<u8>)>,
    params: Option<&[u8]>,
) -> PyResult<Vec<(String, String)>> {
    py.detach(|| {
        let kinds = kinds.into_iter().map(|(name, schema)| Ok((name, read(&schema)?))).collect::<PyResult<Vec<_>>>()?;
        let params = params.map(read).transpose()?;
        Ok(types::check(&read(policy)?, &kinds, params.as_ref()))
    })
}

pub fn register(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add_function(wrap_pyfunction!(check_types, m)?)
}
