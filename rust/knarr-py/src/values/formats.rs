//! Label selectors, durations, name formats, patches and JSONPath for Python, so that clients agree with the server.

use knarr_schema::custom::jsonpath::{self, Error};
use knarr_schema::patch;
use knarr_value::selector::Operator;
use knarr_value::{LabelSelector, duration, formats};
use pyo3::exceptions::{PyIndexError, PyKeyError, PyTypeError};
use pyo3::prelude::*;

use crate::errors::value_error;
use crate::values::codec::{find_kind_type, from_python, to_python, types};

#[pyfunction]
pub(crate) fn selector_requirements(text: &str) -> PyResult<Vec<(String, &'static str, Vec<String>)>> {
    let selector = LabelSelector::parse(text).map_err(value_error)?;
    let requirements = selector.requirements().iter().map(|requirement| {
        let operator = match requirement.operator {
            Operator::In => "in",
            Operator::NotIn => "notin",
            Operator::Equals | Operator::DoubleEquals => "=",
            Operator::NotEquals => "!=",
            Operator::Exists => "exists",
            Operator::DoesNotExist => "!",
            Operator::GreaterThan => "gt",
            Operator::LessThan => "lt",
        };
        (requirement.key.to_string(), operator, requirement.values.iter().map(ToString::to_string).collect())
    });
    Ok(requirements.collect())
}

#[pyfunction]
pub(crate) fn selector_matches(text: &str, labels: &Bound<'_, PyAny>) -> PyResult<bool> {
    let labels = from_python(labels)?;
    Ok(LabelSelector::parse(text).map_err(value_error)?.matches(&labels))
}

#[pyfunction]
pub(crate) fn duration_seconds(text: &str) -> PyResult<f64> {
    Ok(duration::parse(text).map_err(value_error)? as f64 / 1e9)
}

#[pyfunction]
pub(crate) fn format_errors(format: &str, value: &str) -> PyResult<Vec<String>> {
    let check = formats::by_name(format).ok_or_else(|| PyKeyError::new_err(format.to_owned()))?;
    Ok(check(value))
}

#[pyfunction]
pub(crate) fn apply_patch<'py>(
    object: &Bound<'py, PyAny>,
    patch: &Bound<'py, PyAny>,
    how: &str,
) -> PyResult<Bound<'py, PyAny>> {
    let (document, changes) = (from_python(object)?, from_python(patch)?);
    let patched = match how {
        "json" => patch::json_patch(document, &changes),
        "merge" => patch::merge_patch_checked(document, changes),
        "strategic" => {
            let id = find_kind_type(document.str_at(&["apiVersion"]), document.str_at(&["kind"]))?;
            patch::strategic(types().map_err(value_error)?, id, document, changes)
        }
        _ => return Err(value_error(format!("{how:?} is not json, merge or strategic"))),
    };
    to_python(object.py(), &patched.map_err(value_error)?)
}

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct JsonPath(jsonpath::JsonPath);

#[pymethods]
impl JsonPath {
    #[new]
    fn new(template: &str) -> PyResult<Self> {
        jsonpath::JsonPath::parse_template(template).map(Self).map_err(value_error)
    }

    fn find<'py>(&self, data: &Bound<'py, PyAny>, allow_missing: bool) -> PyResult<Vec<Vec<Bound<'py, PyAny>>>> {
        let (py, data) = (data.py(), from_python(data)?);
        match self.0.find(&data, allow_missing) {
            Ok(found) => found.iter().map(|values| values.iter().map(|value| to_python(py, value)).collect()).collect(),
            Err(Error::OutOfBounds(message)) => Err(PyIndexError::new_err(message)),
            Err(Error::CannotSlice(value)) => Err(PyTypeError::new_err(("slice", to_python(py, value)?.unbind()))),
            Err(Error::CannotFilter(value)) => Err(PyTypeError::new_err(("filter", to_python(py, value)?.unbind()))),
            Err(Error::Other(message)) => Err(value_error(message)),
        }
    }
}

#[pyfunction]
pub(crate) fn unquoted(text: &str) -> Option<String> {
    jsonpath::unquote(text)
}
