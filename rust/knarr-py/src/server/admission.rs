//! The type check of ValidatingAdmissionPolicies.

use knarr_admission::type_check;
use knarr_value::{Value, json};
use pyo3::prelude::*;

use crate::errors::value_error;

fn parse_json(bytes: &[u8]) -> PyResult<Value> {
    json::from_slice(bytes).map_err(value_error)
}

#[pyfunction]
#[pyo3(signature = (policy, kinds, params=None))]
pub(crate) fn check_types(
    py: Python<'_>,
    policy: &[u8],
    kinds: Vec<(String, Vec<u8>)>,
    params: Option<&[u8]>,
) -> PyResult<Vec<(String, String)>> {
    py.detach(|| {
        let kinds =
            kinds.into_iter().map(|(name, schema)| Ok((name, parse_json(&schema)?))).collect::<PyResult<Vec<_>>>()?;
        let params = params.map(parse_json).transpose()?;
        Ok(type_check::check(&parse_json(policy)?, &kinds, params.as_ref()))
    })
}
