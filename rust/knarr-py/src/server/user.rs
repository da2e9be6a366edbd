//! `User`: converts the user of a request between the core and Python.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_base::User;
use pyo3::prelude::*;

/// The user who makes a request.
#[pyclass(frozen, module = "knarr._core", name = "User")]
pub(crate) struct PyUser(pub(crate) Arc<User>);

#[pymethods]
impl PyUser {
    #[getter]
    fn name(&self) -> &str {
        &self.0.name
    }

    #[getter]
    fn uid(&self) -> &str {
        &self.0.uid
    }

    #[getter]
    fn groups(&self) -> Vec<String> {
        self.0.groups.clone()
    }

    #[getter]
    fn extra(&self) -> BTreeMap<String, Vec<String>> {
        self.0.extra.iter().cloned().collect()
    }

    fn __repr__(&self) -> String {
        format!("User({:?}, groups={:?})", self.0.name, self.0.groups)
    }
}

/// Reads any object with the attributes name, uid, groups and extra.
pub(crate) fn extract_user(object: &Bound<'_, PyAny>) -> PyResult<User> {
    if let Ok(user) = object.cast::<PyUser>() {
        return Ok(User::clone(&user.get().0));
    }
    let mut groups = Vec::new();
    for group in object.getattr("groups")?.try_iter()? {
        groups.push(group?.extract()?);
    }
    let mut extra = Vec::new();
    for item in object.getattr("extra")?.call_method0("items")?.try_iter()? {
        let (key, values): (String, Bound<'_, PyAny>) = item?.extract()?;
        let values: PyResult<Vec<String>> = values.try_iter()?.map(|value| value?.extract()).collect();
        extra.push((key, values?));
    }
    Ok(User { name: object.getattr("name")?.extract()?, uid: object.getattr("uid")?.extract()?, groups, extra })
}
