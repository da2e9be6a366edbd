//! Converts the plans of controllers to steps of `knarr_client`.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use knarr_client::{ApiRequest, Step};
use knarr_value::json;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};

use crate::errors::value_error;
use crate::values::codec::{depth_error, from_python};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A step from Python: (group, method, path, body, content_type, tolerated, absent_uid). `tolerated` is the error that
/// counts as success, `missing` or `exists`.
type StepFields<'py> = (u32, String, String, Bound<'py, PyAny>, String, String, String);

pub fn parse_steps(given: &Bound<'_, PyList>) -> PyResult<Vec<Step>> {
    let mut bodies = BodyBuffer::default();
    let mut ranges = Vec::with_capacity(given.len());
    let mut steps = Vec::with_capacity(given.len());
    for step in given {
        let (group, method, path, body, content_type, tolerated, absent): StepFields<'_> = step.extract()?;
        ranges.push(if body.is_none() { 0..0 } else { bodies.add(&body)? });
        steps.push(Step {
            call: ApiRequest {
                method: Method::from_bytes(method.as_bytes()).map_err(value_error)?,
                path,
                body: Bytes::new(),
                content_type: HeaderValue::from_str(&content_type).map_err(value_error)?,
                accept: HeaderValue::from_static("application/json"),
                timeout: REQUEST_TIMEOUT,
            },
            group,
            missing_ok: tolerated == "missing",
            exists_ok: tolerated == "exists",
            absent: (!absent.is_empty()).then(|| absent.into()),
        });
    }
    let text = Bytes::from(bodies.text);
    for (step, range) in steps.iter_mut().zip(ranges) {
        step.call.body = text.slice(range);
    }
    Ok(steps)
}

/// The JSON of many bodies in one buffer. Repeated parts, such as the template in each pod of a ReplicaSet, are the
/// same Python object, so their JSON is copied instead of encoded again.
#[derive(Default)]
struct BodyBuffer {
    text: Vec<u8>,
    /// The encoded range of each dict and list, by its address. The objects live as long as the plan.
    known: HashMap<usize, Range<usize>>,
}

impl BodyBuffer {
    fn add(&mut self, body: &Bound<'_, PyAny>) -> PyResult<Range<usize>> {
        let address = body.as_ptr() as usize;
        if let Some(range) = self.known.get(&address) {
            return Ok(range.clone());
        }
        let start = self.text.len();
        self.write(body, 0)?;
        Ok(start..self.text.len())
    }

    fn write(&mut self, object: &Bound<'_, PyAny>, depth: usize) -> PyResult<()> {
        if depth > json::DEPTH_MAX {
            return Err(depth_error());
        }
        let address = object.as_ptr() as usize;
        if let Some(range) = self.known.get(&address) {
            self.text.extend_from_within(range.clone());
            return Ok(());
        }
        let start = self.text.len();
        if let Ok(dict) = object.cast::<PyDict>() {
            self.text.push(b'{');
            for (n, (key, value)) in dict.iter().enumerate() {
                let Ok(key) = key.cast::<PyString>() else {
                    return Err(PyTypeError::new_err(format!("keys are strings, not {}", key.get_type().name()?)));
                };
                if n > 0 {
                    self.text.push(b',');
                }
                json::write(&from_python(key)?, &mut self.text);
                self.text.push(b':');
                self.write(&value, depth + 1)?;
            }
            self.text.push(b'}');
        } else if let Ok(list) = object.cast::<PyList>() {
            self.text.push(b'[');
            for (n, item) in list.iter().enumerate() {
                if n > 0 {
                    self.text.push(b',');
                }
                self.write(&item, depth + 1)?;
            }
            self.text.push(b']');
        } else {
            json::write(&from_python(object)?, &mut self.text);
            return Ok(());
        }
        self.known.insert(address, start..self.text.len());
        Ok(())
    }
}
