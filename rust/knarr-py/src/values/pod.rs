//! The resources that a pod requests and the nodes on which it may run, for controllers and the node's agent.

use knarr_pod::{Placement, labels_of, resources, taints_of};
use knarr_value::LabelSelector;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::values::codec::from_python;

/// Placement(spec): the restrictions of a PodSpec on its nodes.
#[pyclass(name = "Placement", module = "knarr._core", frozen)]
pub(crate) struct PyPlacement(Placement);

#[pymethods]
impl PyPlacement {
    #[new]
    fn new(spec: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(Self(Placement::from_spec(&from_python(spec)?)))
    }

    /// Whether spec.nodeName is this node or not set.
    fn names(&self, node: &str) -> bool {
        self.0.allows_node_name(node)
    }

    /// Whether nodeSelector and required node affinity match a node with this name and these labels.
    fn selects(&self, node: &str, labels: &Bound<'_, PyAny>) -> PyResult<bool> {
        Ok(self.0.selects(node, &labels_of(Some(&from_python(labels)?))))
    }

    /// Whether every taint with one of these effects is tolerated.
    #[pyo3(signature = (taints, *effects))]
    fn tolerates(&self, taints: &Bound<'_, PyAny>, effects: Vec<String>) -> PyResult<bool> {
        let effects: Vec<&str> = effects.iter().map(String::as_str).collect();
        Ok(self.0.tolerates_all(&taints_of(Some(&from_python(taints)?)), &effects))
    }
}

/// The total resources of a pod: cpu in thousandths, everything else in units. which: requests or limits.
#[pyfunction]
pub(crate) fn pod_total<'py>(py: Python<'py>, spec: &Bound<'py, PyAny>, which: &str) -> PyResult<Bound<'py, PyDict>> {
    let spec = from_python(spec)?;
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
    Ok(knarr_pod::qos::class(&from_python(spec)?))
}

/// Whether a LabelSelector matches these labels. A selector that is None or invalid matches nothing.
#[pyfunction]
pub(crate) fn selects(selector: &Bound<'_, PyAny>, labels: &Bound<'_, PyAny>) -> PyResult<bool> {
    let labels = from_python(labels)?;
    Ok(LabelSelector::from_value(&from_python(selector)?).is_ok_and(|selector| selector.matches(&labels)))
}

/// The host ports of a pod: (address, protocol, port); the address is "" for all addresses.
#[pyfunction]
pub(crate) fn host_ports(spec: &Bound<'_, PyAny>) -> PyResult<Vec<(String, String, i64)>> {
    let ports = knarr_pod::host_ports(&from_python(spec)?);
    Ok(ports.into_iter().map(|port| (port.address.to_string(), port.protocol.to_string(), port.port)).collect())
}
