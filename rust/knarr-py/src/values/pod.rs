//! The resources that a pod requests and the nodes on which it may run, for controllers and the node's agent.

use knarr_pod::{Placement, labels_of, resources, taints_of};
use knarr_value::{LabelSelector, Value};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::values::codec::from_python;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Converts `given`, which must be None or a dict whose entries all satisfy `fits`. Raises TypeError for any other
/// value, so that the value is not silently treated as empty.
fn read_dict(given: &Bound<'_, PyAny>, rule: &str, fits: impl Fn(&str, &Value) -> bool) -> PyResult<Value> {
    let value = from_python(given)?;
    let wrong = match &value {
        Value::Null => None,
        Value::Map(map) => {
            map.iter().find(|(key, value)| !fits(key, value)).map(|(key, _)| format!("a dict with the key '{key}'"))
        }
        _ => Some(given.get_type().name()?.to_string()),
    };
    wrong.map_or(Ok(value), |wrong| Err(PyTypeError::new_err(format!("{rule}, not {wrong}"))))
}

fn read_spec(spec: &Bound<'_, PyAny>) -> PyResult<Value> {
    read_dict(spec, "spec must be a pod's spec", |key, _| {
        !matches!(key, "spec" | "metadata" | "template" | "jobTemplate" | "image")
    })
}

fn read_labels(labels: &Bound<'_, PyAny>) -> PyResult<Value> {
    read_dict(labels, "labels must be a dict of strings", |_, value| !matches!(value, Value::Map(_) | Value::List(_)))
}

fn read_selector(selector: &Bound<'_, PyAny>) -> PyResult<Value> {
    read_dict(selector, "selector must be a dict with matchLabels or matchExpressions", |key, _| {
        matches!(key, "matchLabels" | "matchExpressions")
    })
}

fn read_taints(taints: &Bound<'_, PyAny>) -> PyResult<Value> {
    let value = from_python(taints)?;
    match &value {
        Value::Null => Ok(value),
        Value::List(items) if items.iter().all(|item| matches!(item, Value::Map(_) | Value::Null)) => Ok(value),
        _ => Err(PyTypeError::new_err("taints must be a list of dicts, like a node's spec.taints")),
    }
}

/// Placement(spec): the constraints that determine which nodes a PodSpec may run on.
#[pyclass(name = "Placement", module = "knarr._core", frozen)]
pub(crate) struct PyPlacement(Placement);

#[pymethods]
impl PyPlacement {
    #[new]
    fn new(spec: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(Self(Placement::from_spec(&read_spec(spec)?)))
    }

    /// Whether spec.nodeName is this node or not set.
    fn names(&self, node: &str) -> bool {
        self.0.allows_node_name(node)
    }

    /// Whether nodeSelector and required node affinity match a node with this name and these labels.
    fn selects(&self, node: &str, labels: &Bound<'_, PyAny>) -> PyResult<bool> {
        Ok(self.0.selects(node, &labels_of(Some(&read_labels(labels)?))))
    }

    /// Whether every taint with one of these effects is tolerated.
    #[pyo3(signature = (taints, *effects))]
    fn tolerates(&self, taints: &Bound<'_, PyAny>, effects: Vec<String>) -> PyResult<bool> {
        let effects: Vec<&str> = effects.iter().map(String::as_str).collect();
        if effects.is_empty() || !effects.iter().all(|effect| EFFECTS.contains(effect)) {
            return Err(PyValueError::new_err(format!("effects must be one or more of {EFFECTS:?}, not {effects:?}")));
        }
        Ok(self.0.tolerates_all(&taints_of(Some(&read_taints(taints)?)), &effects))
    }
}

/// The total resources of a pod: cpu in thousandths, everything else in units. which: requests or limits.
#[pyfunction]
pub(crate) fn pod_total<'py>(py: Python<'py>, spec: &Bound<'py, PyAny>, which: &str) -> PyResult<Bound<'py, PyDict>> {
    let spec = read_spec(spec)?;
    let total = match which {
        "requests" => resources::pod_requests(&spec, (0, 0)),
        "limits" => resources::pod_limits(&spec),
        other => return Err(PyValueError::new_err(format!("a pod has requests and limits, but no {other}"))),
    };
    let out = PyDict::new(py);
    for (name, amount) in [("cpu", total.milli_cpu), ("memory", total.memory), ("ephemeral-storage", total.storage)] {
        out.set_item(name, amount)?;
    }
    for (name, amount) in &total.scalar {
        out.set_item(name.as_str(), amount)?;
    }
    Ok(out)
}

/// Guaranteed, Burstable or BestEffort.
#[pyfunction]
pub(crate) fn qos_class(spec: &Bound<'_, PyAny>) -> PyResult<&'static str> {
    Ok(knarr_pod::qos::class(&read_spec(spec)?))
}

/// Whether a LabelSelector matches these labels. A selector that is None or invalid matches nothing.
#[pyfunction]
pub(crate) fn selects(selector: &Bound<'_, PyAny>, labels: &Bound<'_, PyAny>) -> PyResult<bool> {
    let labels = read_labels(labels)?;
    Ok(LabelSelector::from_value(&read_selector(selector)?).is_ok_and(|selector| selector.matches(&labels)))
}

/// The host ports of a pod: (address, protocol, port); the address is "" for all addresses.
#[pyfunction]
pub(crate) fn host_ports(spec: &Bound<'_, PyAny>) -> PyResult<Vec<(String, String, i64)>> {
    let ports = knarr_pod::host_ports(&read_spec(spec)?);
    Ok(ports.into_iter().map(|port| (port.address.to_string(), port.protocol.to_string(), port.port)).collect())
}
