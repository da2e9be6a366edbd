//! Turns an API server's JSON text directly into Python objects, without a `Value` in between.

use std::borrow::Cow;

use knarr_value::json::DEPTH_MAX;
use knarr_view::Error;
use knarr_view::scan::{Cursor, unescape};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyList, PyString, PyType};

/// The cache of recent strings has 2^`RECENT_BITS` slots. A pod has about 200 distinct strings.
const RECENT_BITS: u32 = 12;
/// The length limit for a cached string. Longer strings seldom repeat.
const RECENT_BYTES_MAX: usize = 64;

/// A string's bytes in the JSON text, and its Python object.
type Recent = (Vec<u8>, Py<PyString>);

/// Decodes JSON values. The default decoder creates plain dicts and caches no strings.
#[derive(Default)]
pub struct Decoder {
    /// The Python class for JSON objects. It is a subclass of dict, and is instantiated without arguments.
    class: Option<Py<PyType>>,
    /// Recent strings, indexed by hash. A cached string needs no allocation, and Python need not hash it again.
    recent: Vec<Option<Recent>>,
}

/// Converts an error of the scanner.
pub fn syntax_error(error: Error) -> PyErr {
    PyValueError::new_err(error.to_string())
}

/// Stops the scanner from inside a callback, and keeps the real error in `failed`.
fn stop(failed: &mut Option<PyErr>, error: PyErr) -> Error {
    *failed = Some(error);
    Error::Json { offset: 0, why: "conversion failed" }
}

impl Decoder {
    /// A decoder for many similar objects. It caches strings, so that equal strings share one Python object.
    pub fn for_list(class: Option<Py<PyType>>) -> Self {
        Self { class, recent: std::iter::repeat_with(|| None).take(1 << RECENT_BITS).collect() }
    }

    /// Decodes the value at a cursor of `text`. Raises ValueError.
    pub fn decode<'py>(&mut self, py: Python<'py>, text: &[u8], at: &mut Cursor<'_>) -> PyResult<Bound<'py, PyAny>> {
        self.decode_at_depth(py, text, at, 0)
    }

    fn decode_at_depth<'py>(
        &mut self,
        py: Python<'py>,
        text: &[u8],
        at: &mut Cursor<'_>,
        depth: usize,
    ) -> PyResult<Bound<'py, PyAny>> {
        if depth > DEPTH_MAX {
            return Err(PyValueError::new_err("JSON is nested too deeply"));
        }
        let mut failed = None;
        let container = match at.peek() {
            b'{' => {
                let map = match &self.class {
                    Some(class) => class.bind(py).call0()?.cast_into::<PyDict>()?,
                    None => PyDict::new(py),
                };
                let scanned = at.for_each_member(|key, at| {
                    let key = self.string(py, key);
                    let value = self.decode_at_depth(py, text, at, depth + 1);
                    value.and_then(|value| map.set_item(key, value)).map_err(|error| stop(&mut failed, error))
                });
                scanned.map(|()| map.into_any())
            }
            b'[' => {
                let list = PyList::empty(py);
                let scanned = at.for_each_element(|at| {
                    let value = self.decode_at_depth(py, text, at, depth + 1);
                    value.and_then(|value| list.append(value)).map_err(|error| stop(&mut failed, error))
                });
                scanned.map(|()| list.into_any())
            }
            _ => return self.scalar(py, &text[at.skip().map_err(syntax_error)?]),
        };
        container.map_err(|error| failed.unwrap_or_else(|| syntax_error(error)))
    }

    fn scalar<'py>(&mut self, py: Python<'py>, raw: &[u8]) -> PyResult<Bound<'py, PyAny>> {
        match raw {
            [b'"', inner @ .., b'"'] => Ok(self.string(py, inner).into_any()),
            b"true" | b"false" => Ok(PyBool::new(py, raw == b"true").to_owned().into_any()),
            b"null" => Ok(py.None().into_bound(py)),
            _ => number(py, String::from_utf8_lossy(raw)),
        }
    }

    /// The string for the text between two quotes.
    fn string<'py>(&mut self, py: Python<'py>, inner: &[u8]) -> Bound<'py, PyString> {
        if self.recent.is_empty() || inner.len() > RECENT_BYTES_MAX {
            return PyString::new(py, &unescape(inner));
        }
        let slot = &mut self.recent[slot_of(inner)];
        if let Some((known, string)) = slot
            && known == inner
        {
            return string.bind(py).clone();
        }
        let string = PyString::new(py, &unescape(inner));
        *slot = Some((inner.to_vec(), string.clone().unbind()));
        string
    }
}

/// Returns a string's slot in the cache, from a hash of its length and both ends. A collision only costs an allocation.
fn slot_of(text: &[u8]) -> usize {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let (head, tail) = match (text.first_chunk(), text.last_chunk()) {
        (Some(head), Some(tail)) => (u64::from_le_bytes(*head), u64::from_le_bytes(*tail)),
        _ => (0, text.iter().fold(0, |word, &byte| word << 8 | u64::from(byte))),
    };
    let mixed = (head.wrapping_mul(MULTIPLIER).rotate_left(29) ^ tail ^ text.len() as u64).wrapping_mul(MULTIPLIER);
    (mixed >> (u64::BITS - RECENT_BITS)) as usize
}

fn number<'py>(py: Python<'py>, text: Cow<'_, str>) -> PyResult<Bound<'py, PyAny>> {
    if let Ok(whole) = text.parse::<i64>() {
        return Ok(whole.into_pyobject(py)?.into_any());
    }
    match text.parse::<f64>() {
        Ok(float) => Ok(PyFloat::new(py, float).into_any()),
        Err(_) => Err(PyValueError::new_err(format!("{text:?} is not a number"))),
    }
}
