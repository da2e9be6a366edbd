//! Load tests for `knarr.load`: `_core.HollowNodes`, `Volley`, `HeldWatches` and `Track`, based on the crate
//! knarr-hollow.

use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{ApiResponse, Error};
use knarr_hollow::{NodeOptions, Nodes, RequestFailure, RequestPlan, Sample, TargetState, Template, Watches};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::client::transport::{Outcome, Transport, Waiter, parse_header, run_call, to_duration};
use crate::errors::value_error;
use crate::runtime::runtime;

/// The allowed rates, in requests per second.
const RATES: std::ops::RangeInclusive<f64> = 1e-3..=1e6;

/// A [`Sample`] for Python: (number, is_deletion, age_seconds, duration_seconds, revision, failure). A failure is
/// (code, body), with code 0 if there was no response.
type SampleRow<'py> = (u32, bool, f64, f64, u64, Option<(u16, Bound<'py, PyBytes>)>);

fn to_rows(py: Python<'_>, samples: Vec<Sample>) -> Vec<SampleRow<'_>> {
    let now = Instant::now();
    let to_row = |sample: Sample| {
        let age = now.saturating_duration_since(sample.began).as_secs_f64();
        let (revision, failure) = match sample.outcome {
            Ok(revision) => (revision, None),
            Err(RequestFailure { code, body }) => (0, Some((code, PyBytes::new(py, &body)))),
        };
        (sample.number, sample.is_deletion, age, sample.took.as_secs_f64(), revision, failure)
    };
    samples.into_iter().map(to_row).collect()
}

fn parse_templates(texts: &[String]) -> PyResult<Vec<Template>> {
    if texts.is_empty() {
        return Err(PyValueError::new_err("no path is given"));
    }
    Ok(texts.iter().map(|text| Template::new(text)).collect())
}

fn check_rate(rate: f64) -> PyResult<f64> {
    if RATES.contains(&rate) { Ok(rate) } else { Err(PyValueError::new_err(format!("{rate} is not a valid rate"))) }
}

/// Simulated nodes, which run no containers.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct HollowNodes {
    nodes: Nodes,
    transport: Py<Transport>,
}

#[pymethods]
impl HollowNodes {
    #[new]
    #[pyo3(signature = (transport, *, name, labels, renewal, pod_start, watches, connections, listed=false,
        agent_connections=None))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn new(
        transport: Bound<'_, Transport>,
        name: &str,
        labels: String,
        renewal: f64,
        pod_start: f64,
        watches: Vec<String>,
        connections: usize,
        listed: bool,
        agent_connections: Option<Vec<usize>>,
    ) -> PyResult<Self> {
        let agent = agent_connections.is_some();
        let indexes = agent_connections.into_iter().flatten().chain(std::iter::repeat(0));
        let plan = NodeOptions {
            name: Template::new(name),
            labels,
            renewal: to_duration(renewal)?.max(Duration::from_millis(100)),
            pod_start: to_duration(pod_start)?,
            watches: indexes.zip(watches.iter().map(|path| Template::new(path))).collect(),
            agent,
            connections,
            listed,
            return_seconds: knarr_gateway::forwarder::RETURN_SECONDS,
        };
        let _inside = runtime()?.enter();
        let nodes = Nodes::new(transport.get().client.clone(), plan);
        Ok(Self { nodes, transport: transport.unbind() })
    }

    /// Register `count` nodes, numbered from `first`. `node` is the template, in JSON.
    fn add(&self, py: Python<'_>, on: Waiter<'_>, node: &str, first: u32, count: u32) -> PyResult<Py<PyAny>> {
        let work = self.nodes.add(Template::new(node), first, count);
        run_call(py, on, &self.transport.get().factories, async move {
            match work.await {
                Ok(()) => Outcome::Nothing,
                Err(RequestFailure { code: 0, body }) => {
                    Outcome::Failed(Error::Unreachable(String::from_utf8_lossy(&body).into_owned()))
                }
                Err(RequestFailure { code, body }) => Outcome::Refused(ApiResponse { code, retry_after: None, body }),
            }
        })
    }

    /// Renew all Leases now.
    fn renew(&self, py: Python<'_>, on: Waiter<'_>) -> PyResult<Py<PyAny>> {
        let work = self.nodes.renew_all_leases();
        run_call(py, on, &self.transport.get().factories, async move {
            work.await;
            Outcome::Nothing
        })
    }

    fn fail(&self, count: usize) -> usize {
        self.nodes.fail_nodes(count)
    }

    fn recover(&self) -> PyResult<()> {
        let _inside = runtime()?.enter();
        self.nodes.recover();
        Ok(())
    }

    fn advance(&self, seconds: f64) -> PyResult<()> {
        self.nodes.advance_clock(to_duration(seconds)?);
        Ok(())
    }

    #[getter]
    fn registered(&self) -> usize {
        self.nodes.registered_count()
    }

    #[getter]
    fn watching(&self) -> usize {
        self.nodes.stats().open_count()
    }

    #[getter]
    fn changes(&self) -> u64 {
        self.nodes.stats().event_count()
    }

    fn take<'py>(&self, py: Python<'py>) -> Vec<SampleRow<'py>> {
        to_rows(py, self.nodes.take_samples())
    }

    fn stop(&self) {
        self.nodes.stop();
    }
}

/// Sends requests built from one template at a fixed rate.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Volley(knarr_hollow::RequestRun);

#[pymethods]
impl Volley {
    #[new]
    #[pyo3(signature = (transport, method, paths, numbers, rate, *, body = "", content_type = "application/json", together = 256,
        delete = None))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn new(
        transport: &Bound<'_, Transport>,
        method: &str,
        paths: Vec<String>,
        numbers: Vec<u32>,
        rate: f64,
        body: &str,
        content_type: &str,
        together: usize,
        delete: Option<(f64, Vec<String>, String)>,
    ) -> PyResult<Self> {
        let delete = delete.map(|(after, paths, body)| {
            PyResult::Ok((to_duration(after)?, parse_templates(&paths)?, Template::new(&body)))
        });
        let plan = RequestPlan {
            method: Method::from_bytes(method.as_bytes()).map_err(value_error)?,
            paths: parse_templates(&paths)?,
            body: Template::new(body),
            content_type: parse_header(content_type)?,
            numbers,
            rate: check_rate(rate)?,
            concurrency: together,
            delete: delete.transpose()?,
        };
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::RequestRun::new(transport.get().client.clone(), plan)))
    }

    #[getter]
    fn begun(&self) -> usize {
        self.0.started_count()
    }

    #[getter]
    fn ended(&self) -> bool {
        self.0.is_finished()
    }

    #[getter]
    fn silence(&self) -> f64 {
        self.0.downtime().as_secs_f64()
    }

    fn take<'py>(&self, py: Python<'py>) -> Vec<SampleRow<'py>> {
        to_rows(py, self.0.take_samples())
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// Watches that are opened at a given rate and kept open.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct HeldWatches(Watches);

#[pymethods]
impl HeldWatches {
    #[new]
    fn new(transport: &Bound<'_, Transport>, paths: Vec<String>, count: u32, rate: f64) -> PyResult<Self> {
        let (paths, rate) = (parse_templates(&paths)?, check_rate(rate)?);
        let _inside = runtime()?.enter();
        Ok(Self(Watches::new(transport.get().client.clone(), &paths, count, rate)))
    }

    #[getter]
    fn begun(&self) -> usize {
        self.0.started_count()
    }

    #[getter]
    fn watching(&self) -> usize {
        self.0.stats().open_count()
    }

    #[getter]
    fn changes(&self) -> u64 {
        self.0.stats().event_count()
    }

    fn take<'py>(&self, py: Python<'py>) -> Vec<SampleRow<'py>> {
        to_rows(py, self.0.take_samples())
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// Tracks the state of a kind's objects through a list and a watch.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Track(knarr_hollow::Tracker);

#[pymethods]
impl Track {
    #[new]
    fn new(transport: &Bound<'_, Transport>, kind: &str, path: &str) -> PyResult<Self> {
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::Tracker::new(transport.get().client.clone(), kind, path)))
    }

    #[getter]
    fn synced(&self) -> bool {
        self.0.is_synced()
    }

    #[getter]
    fn there(&self) -> usize {
        self.0.count()
    }

    fn want(&self, keys: Vec<(String, u64)>) {
        self.0.set_awaited(keys);
    }

    fn missing(&self, py: Python<'_>, until: &str) -> PyResult<usize> {
        let until = match until {
            "ready" => TargetState::Ready,
            "bound" => TargetState::Bound,
            "gone" => TargetState::Gone,
            _ => return Err(PyValueError::new_err(format!("{until:?} is not ready, bound or gone"))),
        };
        Ok(py.detach(|| self.0.count_missing(until)))
    }

    /// Return (key, has_controller, seconds_since_seen, seconds_since_ready) for each pod that became Ready. The last
    /// value is None for a pod that was deleted first.
    fn starts(&self) -> Vec<(String, bool, f64, Option<f64>)> {
        let now = Instant::now();
        let age = |at: Instant| now.saturating_duration_since(at).as_secs_f64();
        let starts = self.0.take_startups().into_iter();
        starts.map(|start| (start.key, start.owned, age(start.shown), start.ready.map(age))).collect()
    }

    fn waiting(&self) -> Vec<(String, bool, f64)> {
        self.0
            .unready_pods()
            .into_iter()
            .map(|start| (start.key, start.owned, start.shown.elapsed().as_secs_f64()))
            .collect()
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}
