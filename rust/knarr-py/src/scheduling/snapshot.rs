//! `_core.Snapshot`: the scheduler as a library, for `knarr.scheduler`.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_scheduler::changes::{WATCHED_KINDS, default_namespace};
use knarr_scheduler::pod::Pod;
use knarr_scheduler::{Decisions, Options, PluginResult, Problem, configuration, problem};
use knarr_schema::CompiledKind;
use knarr_value::{Str, Value};
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

use crate::errors::value_error;
use crate::values::codec::{from_python, types};

/// The number of objects that are converted between two releases of the GIL.
const CHUNK_OBJECTS: usize = 1024;

/// A cluster state on which pods are scheduled without a server. See `_core.pyi`.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Snapshot(Mutex<knarr_scheduler::Snapshot>, Arc<[CompiledKind]>);

/// The compiled kinds that decode and default a `Snapshot`'s objects. See `_core.pyi`.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Decoder(Arc<[CompiledKind]>);

#[pymethods]
impl Decoder {
    #[new]
    fn new(kinds: Vec<Vec<u8>>) -> PyResult<Self> {
        let types = types().map_err(value_error)?;
        let library = knarr_kinds::library();
        let compiled: Result<_, _> = kinds.iter().map(|kind| CompiledKind::compile(kind, types, &library)).collect();
        compiled.map(Self).map_err(value_error)
    }
}

/// A plugin's results: (name, rejection_reason, weight, pod_numbers, fits, scores). The last two have one byte for each
/// (pod, node) pair. An empty `fits` accepts all nodes, and an empty `scores` scores none.
type PluginResults = (String, String, i64, Vec<usize>, Vec<u8>, Vec<u8>);

/// [`Decisions`] for Python: (nodes, reasons, evicted). `nodes` has an i32 for each pod; -1 stands for no node.
type DecisionFields<'py> = (Bound<'py, PyBytes>, BTreeMap<usize, String>, Vec<(String, String, String)>);

/// A node's name, the reasons why the pod did not fit there, and the node's scores by plugin.
type NodeReport = (String, Vec<String>, BTreeMap<String, i64>);

#[pymethods]
impl Snapshot {
    #[new]
    #[pyo3(signature = (decoder, seed=0, configuration=None))]
    fn new(decoder: &Decoder, seed: u64, configuration: Option<&[u8]>) -> PyResult<Self> {
        let options = configuration.map_or_else(|| Ok(Options::default()), configuration::parse);
        let snapshot =
            knarr_scheduler::Snapshot::new(options.map_err(|problems| configuration_error(&problems))?, seed);
        Ok(Self(Mutex::new(snapshot), Arc::clone(&decoder.0)))
    }

    #[staticmethod]
    fn kinds() -> Vec<String> {
        let word =
            |group: &str, plural: &str| if group.is_empty() { plural.into() } else { format!("{plural}.{group}") };
        WATCHED_KINDS.iter().map(|(_, group, plural, _)| word(group, plural)).collect()
    }

    fn fork(&self, py: Python<'_>) -> Self {
        Self(Mutex::new(py.detach(|| self.0.lock().fork())), Arc::clone(&self.1))
    }

    fn put(&self, py: Python<'_>, objects: &Bound<'_, PyList>) -> PyResult<()> {
        read_in_chunks(py, &self.1, objects, |values| {
            let mut snapshot = self.0.lock();
            values.iter().for_each(|object| snapshot.put(object));
        })
    }

    fn drain(&self, py: Python<'_>, node: &str, gone: bool) -> bool {
        py.detach(|| self.0.lock().drain(node, gone))
    }

    fn nodes(&self, py: Python<'_>) -> Vec<String> {
        py.detach(|| self.0.lock().nodes().iter().map(ToString::to_string).collect())
    }

    /// Namespace and name of the pods without a node.
    fn waiting(&self, py: Python<'_>) -> Vec<(String, String)> {
        let name = |pod: &Pod| (pod.namespace.to_string(), pod.name.to_string());
        py.detach(|| self.0.lock().waiting().iter().map(name).collect())
    }

    fn decide<'py>(
        &self,
        py: Python<'py>,
        pods: &Bound<'_, PyList>,
        opinions: Vec<PluginResults>,
    ) -> PyResult<DecisionFields<'py>> {
        let mut read = Vec::with_capacity(pods.len());
        read_in_chunks(py, &self.1, pods, |values| read.extend(values.iter().map(Pod::from_object)))?;
        self.schedule_pods(py, read, opinions)
    }

    fn decide_waiting<'py>(
        &self,
        py: Python<'py>,
        count: usize,
        opinions: Vec<PluginResults>,
    ) -> PyResult<DecisionFields<'py>> {
        let pods = py.detach(|| self.0.lock().first_waiting(count));
        self.schedule_pods(py, pods, opinions)
    }

    /// Schedule copies of a template. `cpu` and `memory` hold an i64 for each pod.
    fn decide_alike<'py>(
        &self,
        py: Python<'py>,
        template: &Bound<'_, PyAny>,
        cpu: &[u8],
        memory: &[u8],
    ) -> PyResult<DecisionFields<'py>> {
        let template = decode(&self.1, from_python(template)?).map_err(PyValueError::new_err)?;
        let template = Pod::from_object(&template);
        let (cpu, memory) = (decode_i64s(cpu), decode_i64s(memory));
        if cpu.len() != memory.len() {
            return Err(PyValueError::new_err(format!("{} cpu requests, but {} of memory", cpu.len(), memory.len())));
        }
        if let Some(at) = cpu.iter().zip(&memory).position(|(cpu, memory)| *cpu < 0 || *memory < 0) {
            return Err(PyValueError::new_err(format!("the requests of pod {at} are negative")));
        }
        let pods = py.detach(|| {
            let each = cpu.iter().zip(&memory).enumerate();
            each.map(|(number, (cpu, memory))| template.numbered_copy(number, *cpu, *memory)).collect()
        });
        self.schedule_pods(py, pods, Vec::new())
    }

    /// Return (chosen_node, failure_reason, node_reports) for a pod, or None if there is no decision about it.
    fn explain(
        &self,
        py: Python<'_>,
        namespace: &str,
        name: &str,
    ) -> Option<(Option<String>, String, Vec<NodeReport>)> {
        let account = py.detach(|| self.0.lock().explain(namespace, name))?;
        let nodes = account.nodes.into_iter().map(|seen| {
            let scores = seen.scores.into_iter().map(|(plugin, score)| (plugin.into(), score)).collect();
            (seen.node.into(), seen.reasons, scores)
        });
        let nodes = nodes.collect();
        Some(match account.chosen {
            Ok(node) => (Some(node.into()), String::new(), nodes),
            Err(why) => (None, why, nodes),
        })
    }
}

impl Snapshot {
    fn schedule_pods<'py>(
        &self,
        py: Python<'py>,
        mut pods: Vec<Pod>,
        opinions: Vec<PluginResults>,
    ) -> PyResult<DecisionFields<'py>> {
        let decided = py.detach(|| {
            let mut snapshot = self.0.lock();
            attach_plugin_results(&mut pods, snapshot.nodes().len(), opinions)?;
            snapshot.decide(pods).map_err(|twice| twice.to_string())
        });
        let Decisions { nodes, reasons, evicted } = decided.map_err(PyValueError::new_err)?;
        let position = |node: &Option<u32>| node.map_or(-1, |at| at as i32);
        let nodes: Vec<u8> = nodes.iter().flat_map(|node| position(node).to_ne_bytes()).collect();
        let evicted = evicted.into_iter().map(|pod| (pod.namespace.into(), pod.name.into(), pod.node.into()));
        Ok((PyBytes::new(py, &nodes), reasons, evicted.collect()))
    }
}

/// Decodes the objects in chunks and passes them to `read`, without the GIL. Fails on an invalid object.
fn read_in_chunks(
    py: Python<'_>,
    kinds: &[CompiledKind],
    objects: &Bound<'_, PyList>,
    mut read: impl FnMut(&[Value]) + Send,
) -> PyResult<()> {
    let mut take = |values: Vec<Value>| {
        let taken = py.detach(|| {
            let decoded: Result<Vec<_>, _> = values.into_iter().map(|value| decode(kinds, value)).collect();
            decoded.map(|values| read(&values))
        });
        taken.map_err(PyValueError::new_err)
    };
    let mut values = Vec::with_capacity(CHUNK_OBJECTS.min(objects.len()));
    for object in objects {
        values.push(from_python(&object)?);
        if values.len() == CHUNK_OBJECTS {
            take(std::mem::take(&mut values))?;
        }
    }
    take(values)
}

/// Decodes and defaults an object of one of `kinds`. Any other object gets only a default namespace. An object without
/// a kind is treated as a Pod.
fn decode(kinds: &[CompiledKind], object: Value) -> Result<Value, String> {
    let object = default_namespace(object);
    let name = Some(object.str_at(&["kind"])).filter(|name| !name.is_empty()).unwrap_or("Pod");
    let group = match object.str_at(&["apiVersion"]) {
        "" | "v1" => Some(""),
        other => other.strip_suffix("/v1"),
    };
    let Some(kind) = kinds.iter().find(|kind| Some(kind.group.as_str()) == group && kind.kind.as_str() == name) else {
        return Ok(object);
    };
    let field = |name| object.str_at(&["metadata", name]);
    let subject = if kind.namespaced {
        format!("{} {}/{}", kind.singular, field("namespace"), field("name"))
    } else {
        format!("{} {}", kind.singular, field("name"))
    };
    let check = |value: &Value| match (kind.kind.as_str() == "Pod").then(|| problem::validate_pod(value)).flatten() {
        Some(problem) => Err(format!("{subject}: {problem}")),
        None => Ok(()),
    };
    check(&object)?; // Check first, because the decoder's errors do not name the field.
    let names_scheduler = !object.str_at(&["spec", "schedulerName"]).is_empty();
    let mut decoded = kind.decode(object).map_err(|error| format!("{subject}: {error}"))?.value;
    kind.apply_defaults(&mut decoded);
    if kind.kind.as_str() == "Pod" && !names_scheduler {
        decoded.set_path(&["spec", "schedulerName"], ""); // An empty name selects the first profile.
    }
    check(&decoded)?;
    Ok(decoded)
}

fn attach_plugin_results(pods: &mut [Pod], nodes: usize, opinions: Vec<PluginResults>) -> Result<(), String> {
    let mut by_pod: BTreeMap<usize, Vec<PluginResult>> = BTreeMap::new();
    for (plugin, why, weight, numbered, admitted, scores) in opinions {
        for (what, length) in [("results", admitted.len()), ("scores", scores.len())] {
            if length != 0 && length != numbered.len() * nodes {
                return Err(format!("plugin {plugin}: {length} {what} for {} pods and {nodes} nodes", numbered.len()));
            }
        }
        for (row, pod) in numbered.into_iter().enumerate().filter(|_| nodes > 0) {
            let admitted = admitted.chunks_exact(nodes).nth(row);
            let admitted = admitted.map(|fits| (0..nodes).filter(|at| fits[*at] != 0).collect());
            let scores = scores.chunks_exact(nodes).nth(row).unwrap_or_default().to_vec();
            let opinion = PluginResult { plugin: Str::from(&*plugin), why: Str::from(&*why), admitted, scores, weight };
            by_pod.entry(pod).or_default().push(opinion);
        }
    }
    let mut last: Arc<[PluginResult]> = Arc::default();
    for (pod, opinions) in by_pod {
        let pod = pods.get_mut(pod).ok_or_else(|| format!("there is no pod {pod}"))?;
        if *last != *opinions {
            last = opinions.into();
        }
        pod.plugin_results = Some(last.clone()); // Pods with equal results share them.
    }
    Ok(())
}

fn decode_i64s(bytes: &[u8]) -> Vec<i64> {
    bytes.as_chunks().0.iter().map(|number| i64::from_ne_bytes(*number)).collect()
}

/// Creates a ValueError with one line for each invalid field.
pub fn configuration_error(problems: &[Problem]) -> PyErr {
    let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
    PyValueError::new_err(lines.join("\n"))
}
