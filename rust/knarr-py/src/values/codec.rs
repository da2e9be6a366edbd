//! JSON, YAML, protobuf and quantities for Python, with ordinary dict, list, str, int, float, bool and None objects.

use knarr_value::{Error, Map, Quantity, TypeTable, Value, json, protobuf, yaml};
use pyo3::create_exception;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple, PyType};
use std::sync::{Arc, OnceLock};

create_exception!(knarr._core, CodecError, PyValueError, "Bytes or a value that a codec cannot read or write.");
create_exception!(knarr._core, JsonError, CodecError, "Not JSON; encoding/json's words.");
create_exception!(
    knarr._core,
    YamlError,
    CodecError,
    "Not YAML, or YAML without a JSON form; the line is in the text."
);
create_exception!(
    knarr._core,
    ProtobufError,
    CodecError,
    "Not the protobuf form of a known kind; the path is in the text."
);
create_exception!(knarr._core, QuantityError, CodecError, "Not a quantity; apimachinery's words.");

/// Parsing releases the GIL for inputs of at least this size. For smaller inputs, that costs more than it saves.
const DETACH_BYTES_MIN: usize = 4096;

fn codec_error(error: Error) -> PyErr {
    let text = error.to_string();
    match error {
        Error::Json { .. } => JsonError::new_err(text),
        Error::Yaml { .. } => YamlError::new_err(text),
        Error::Protobuf { .. } => ProtobufError::new_err(text),
        Error::Quantity(_) => QuantityError::new_err(text),
        _ => CodecError::new_err(text),
    }
}

/// The error for data that is nested too deeply or contains a cycle.
pub fn depth_error() -> PyErr {
    codec_error(Error::TooDeep)
}

fn detach_if_large<T: Send>(py: Python<'_>, length: usize, work: impl Send + FnOnce() -> T) -> T {
    if length < DETACH_BYTES_MIN { work() } else { py.detach(work) }
}

/// Returns the table of API types. The first call loads it, which takes some milliseconds.
pub fn types() -> Result<&'static Arc<TypeTable>, Error> {
    static TYPES: OnceLock<Result<Arc<TypeTable>, Error>> = OnceLock::new();
    let load = || TypeTable::load(include_bytes!("../../../../python/knarr/api/_tables/types.json.zz")).map(Arc::new);
    TYPES.get_or_init(load).as_ref().map_err(Clone::clone)
}

pub fn to_python<'py>(py: Python<'py>, value: &Value) -> PyResult<Bound<'py, PyAny>> {
    to_python_as(py, value, None)
}

/// Like `to_python`, but maps become instances of `class`, a subclass of dict that is created without arguments.
pub fn to_python_as<'py>(
    py: Python<'py>,
    value: &Value,
    class: Option<&Bound<'py, PyType>>,
) -> PyResult<Bound<'py, PyAny>> {
    Ok(match value {
        Value::Null => py.None().into_bound(py),
        Value::Bool(b) => PyBool::new(py, *b).to_owned().into_any(),
        Value::Int(i) => i.into_pyobject(py)?.into_any(),
        Value::Float(f) => PyFloat::new(py, *f).into_any(),
        Value::Str(s) => PyString::new(py, s).into_any(),
        Value::List(items) => {
            let items = items.iter().map(|item| to_python_as(py, item, class)).collect::<PyResult<Vec<_>>>()?;
            PyList::new(py, items)?.into_any()
        }
        Value::Map(map) => {
            let dict = match class {
                Some(class) => class.call0()?.cast_into::<PyDict>()?,
                None => PyDict::new(py),
            };
            for (k, v) in map {
                dict.set_item(PyString::intern(py, k), to_python_as(py, v, class)?)?;
            }
            dict.into_any()
        }
    })
}

/// Converts a Python object to a `Value`. Raises TypeError for objects that JSON cannot represent. Raises CodecError
/// for integers with more than 64 bits, floats that are not finite, strings with lone surrogates, and nesting that is
/// too deep (including cycles). The message begins with the path of the field.
pub fn from_python(object: &Bound<'_, PyAny>) -> PyResult<Value> {
    let mut path = Vec::new();
    from_python_at_depth(object, 0, &mut path).map_err(|error| {
        if path.is_empty() || path.len() > json::DEPTH_MAX {
            return error;
        }
        let py = object.py();
        let path: String = path.into_iter().rev().collect();
        let message = format!("{}: {}", path.trim_prefix('.'), error.value(py));
        PyErr::from_type(error.get_type(py), message)
    })
}

fn to_text<'a>(s: &'a Bound<'_, PyString>) -> PyResult<std::borrow::Cow<'a, str>> {
    s.to_cow().map_err(|_| CodecError::new_err("a string with lone surrogates cannot be converted to JSON"))
}

/// The recursive part of `from_python`. After an error, `path` holds the path of the bad field, innermost step first.
fn from_python_at_depth(object: &Bound<'_, PyAny>, depth: usize, path: &mut Vec<String>) -> PyResult<Value> {
    if depth > json::DEPTH_MAX {
        return Err(codec_error(Error::TooDeep));
    }
    let items = |iter: &mut dyn Iterator<Item = Bound<'_, PyAny>>, path: &mut Vec<String>| {
        let values = iter.enumerate().map(|(index, item)| {
            from_python_at_depth(&item, depth + 1, path).inspect_err(|_| path.push(format!("[{index}]")))
        });
        Ok(Value::List(values.collect::<PyResult<_>>()?))
    };
    if let Ok(s) = object.cast::<PyString>() {
        return Ok(Value::from(&*to_text(s)?));
    }
    if let Ok(dict) = object.cast::<PyDict>() {
        let mut map = Map::with_capacity(dict.len());
        for (k, v) in dict.iter() {
            let Ok(key) = k.cast::<PyString>() else {
                return Err(PyTypeError::new_err(format!("keys are strings, not {}", k.get_type().name()?)));
            };
            let key = to_text(key)?;
            let value = from_python_at_depth(&v, depth + 1, path).inspect_err(|_| path.push(format!(".{key}")))?;
            map.insert(&*key, value);
        }
        return Ok(Value::Map(map));
    }
    if let Ok(list) = object.cast::<PyList>() {
        return items(&mut list.iter(), path);
    }
    if let Ok(b) = object.cast::<PyBool>() {
        return Ok(Value::Bool(b.is_true()));
    }
    if object.is_none() {
        return Ok(Value::Null);
    }
    if object.is_instance_of::<PyInt>() {
        return match object.extract::<i64>() {
            Ok(i) => Ok(Value::Int(i)),
            Err(_) => Err(CodecError::new_err("an integer with more than 64 bits")),
        };
    }
    if let Ok(f) = object.cast::<PyFloat>() {
        return match f.value() {
            f if f.is_finite() => Ok(Value::Float(f)),
            _ => Err(CodecError::new_err("a float that JSON cannot represent")),
        };
    }
    if let Ok(tuple) = object.cast::<PyTuple>() {
        return items(&mut tuple.iter(), path);
    }
    if let Ok(quantity) = object.cast::<PyQuantity>() {
        return Ok(Value::from(quantity.get().0.canonical()));
    }
    Err(PyTypeError::new_err(format!("{} cannot be converted to JSON", object.get_type().name()?)))
}

/// The bytes of a str, bytes, bytearray or memoryview argument.
fn to_bytes(object: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    if let Ok(s) = object.cast::<PyString>() {
        return Ok(to_text(s)?.as_bytes().to_vec());
    }
    if let Ok(b) = object.cast::<PyBytes>() {
        return Ok(b.as_bytes().to_vec());
    }
    object.extract::<Vec<u8>>().map_err(|_| PyTypeError::new_err("expected str or bytes"))
}

#[pyfunction]
pub(crate) fn json_loads<'py>(py: Python<'py>, data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let data = to_bytes(data)?;
    let parsed = detach_if_large(py, data.len(), || json::parse(&data)).map_err(codec_error)?;
    to_python(py, &parsed.value)
}

#[pyfunction]
#[pyo3(signature = (value, *, indent = None))]
pub(crate) fn json_dumps<'py>(
    py: Python<'py>,
    value: &Bound<'py, PyAny>,
    indent: Option<usize>,
) -> PyResult<Bound<'py, PyBytes>> {
    let value = from_python(value)?;
    let mut out = Vec::with_capacity(256);
    match indent {
        Some(indent) => json::write_pretty(&value, indent.min(16), &mut out),
        None => json::write(&value, &mut out),
    }
    Ok(PyBytes::new(py, &out))
}

#[pyfunction]
pub(crate) fn yaml_load_all<'py>(py: Python<'py>, data: &Bound<'py, PyAny>) -> PyResult<Vec<Bound<'py, PyAny>>> {
    let data = to_bytes(data)?;
    let documents = detach_if_large(py, data.len(), || yaml::parse_all(&data)).map_err(codec_error)?;
    documents.iter().map(|d| to_python(py, &d.value)).collect()
}

/// A node of a YAML document as it is written.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct YamlNode(yaml::Node);

#[pymethods]
impl YamlNode {
    #[getter]
    fn kind(&self) -> &'static str {
        match self.0.content {
            yaml::Content::Scalar { .. } => "scalar",
            yaml::Content::Sequence(_) => "sequence",
            yaml::Content::Mapping(_) => "mapping",
        }
    }

    #[getter]
    fn line(&self) -> usize {
        self.0.line
    }

    #[getter]
    fn text(&self) -> &str {
        if let yaml::Content::Scalar { text, .. } = &self.0.content { text } else { "" }
    }

    #[getter]
    fn plain(&self) -> bool {
        matches!(self.0.content, yaml::Content::Scalar { plain: true, .. })
    }

    #[getter]
    fn tag(&self) -> Option<&str> {
        self.0.tag.as_deref().map(String::as_str)
    }

    #[getter]
    fn items(&self) -> Vec<YamlNode> {
        let yaml::Content::Sequence(items) = &self.0.content else { return Vec::new() };
        items.iter().cloned().map(YamlNode).collect()
    }

    #[getter]
    fn entries(&self) -> Vec<(YamlNode, YamlNode)> {
        let yaml::Content::Mapping(entries) = &self.0.content else { return Vec::new() };
        entries.iter().cloned().map(|(key, value)| (YamlNode(key), YamlNode(value))).collect()
    }

    fn value<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        to_python(py, &self.0.read().map_err(codec_error)?.value)
    }

    fn line_of(&self, path: Vec<Bound<'_, PyAny>>) -> PyResult<usize> {
        let step = |step: &Bound<'_, PyAny>| match step.cast::<PyString>() {
            Ok(key) => Ok(yaml::Step::Key(to_text(key)?.into())),
            Err(_) => step.extract().map(yaml::Step::Index),
        };
        Ok(self.0.line_of(&path.iter().map(step).collect::<PyResult<Vec<_>>>()?))
    }
}

#[pyfunction]
pub(crate) fn yaml_nodes(py: Python<'_>, data: &Bound<'_, PyAny>) -> PyResult<Vec<YamlNode>> {
    let data = to_bytes(data)?;
    Ok(detach_if_large(py, data.len(), || yaml::parse_nodes(&data))
        .map_err(codec_error)?
        .into_iter()
        .map(YamlNode)
        .collect())
}

#[pyfunction]
pub(crate) fn yaml_dump(value: &Bound<'_, PyAny>) -> PyResult<String> {
    Ok(yaml::to_string(&from_python(value)?))
}

pub fn find_kind_type(api_version: &str, kind: &str) -> PyResult<knarr_value::TypeId> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let found = types().map_err(codec_error)?.id_of_kind(group, version, kind);
    found.ok_or_else(|| ProtobufError::new_err(format!("no kind {kind:?} is known in version {api_version:?}")))
}

#[pyfunction]
pub(crate) fn protobuf_encode<'py>(py: Python<'py>, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    let value = from_python(value)?;
    let (api_version, kind) = (value.str_at(&["apiVersion"]), value.str_at(&["kind"]));
    let id = find_kind_type(api_version, kind)?;
    let raw = protobuf::encode(types().map_err(codec_error)?, id, &value).map_err(codec_error)?;
    Ok(PyBytes::new(py, &protobuf::wrap(api_version, kind, &raw)))
}

#[pyfunction]
pub(crate) fn protobuf_decode<'py>(py: Python<'py>, data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let data = to_bytes(data)?;
    let envelope = protobuf::unwrap(&data).map_err(codec_error)?;
    let id = find_kind_type(envelope.api_version, envelope.kind)?;
    let value = protobuf::decode(types().map_err(codec_error)?, id, envelope.raw).map_err(codec_error)?;
    let mut map: Map = [("kind", envelope.kind), ("apiVersion", envelope.api_version)].into_iter().collect();
    map.extend(value.as_map().cloned().unwrap_or_default());
    to_python(py, &Value::Map(map))
}

/// An exact amount (`500m`, `1Gi`). Equality, order and hash depend on the amount, not on the text.
#[pyclass(name = "Quantity", frozen, module = "knarr._core")]
#[derive(Clone, Copy)]
pub struct PyQuantity(Quantity);

/// Converts a Quantity, an int or a string.
fn to_quantity(object: &Bound<'_, PyAny>) -> PyResult<Quantity> {
    if let Ok(q) = object.cast::<PyQuantity>() {
        return Ok(q.get().0);
    }
    if let Ok(s) = object.cast::<PyString>() {
        return Quantity::parse(&to_text(s)?).map_err(codec_error);
    }
    if object.is_instance_of::<PyInt>() && !object.is_instance_of::<PyBool>() {
        return Ok(Quantity::new(object.extract::<i64>()?));
    }
    Err(PyTypeError::new_err(format!("a quantity needs a str or an int, not {}", object.get_type().name()?)))
}

#[pymethods]
impl PyQuantity {
    #[new]
    fn new(value: &Bound<'_, PyAny>) -> PyResult<Self> {
        to_quantity(value).map(PyQuantity)
    }

    /// Create a quantity from thousandths of a unit.
    #[staticmethod]
    fn from_milli(value: i64) -> Self {
        PyQuantity(Quantity::milli(value))
    }

    /// A number of bytes, shown with binary suffixes.
    #[staticmethod]
    fn from_bytes(value: i64) -> Self {
        PyQuantity(Quantity::bytes(value))
    }

    /// Whole units, rounded away from zero.
    #[getter]
    fn value(&self) -> i64 {
        self.0.as_i64_ceil()
    }

    /// Thousandths, rounded away from zero.
    #[getter]
    fn milli(&self) -> i64 {
        self.0.as_milli()
    }

    fn __add__(&self, other: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(PyQuantity(self.0.add(&to_quantity(other)?)))
    }

    fn __sub__(&self, other: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(PyQuantity(self.0.sub(&to_quantity(other)?)))
    }

    fn __mul__(&self, n: i64) -> Self {
        PyQuantity(self.0.mul(n))
    }

    fn __neg__(&self) -> Self {
        PyQuantity(self.0.neg())
    }

    fn __bool__(&self) -> bool {
        !self.0.is_zero()
    }

    fn __richcmp__(&self, other: &Bound<'_, PyAny>, op: pyo3::pyclass::CompareOp) -> PyResult<Py<PyAny>> {
        let py = other.py();
        match to_quantity(other) {
            Ok(other) => Ok(PyBool::new(py, op.matches(self.0.cmp(&other))).to_owned().into_any().unbind()),
            Err(_) => Ok(py.NotImplemented()),
        }
    }

    fn __hash__(&self) -> u64 {
        let nanos = self.0.as_nanos();
        (nanos as u64) ^ ((nanos >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn __str__(&self) -> String {
        self.0.canonical()
    }

    fn __repr__(&self) -> String {
        format!("Quantity('{}')", self.0.canonical())
    }
}
