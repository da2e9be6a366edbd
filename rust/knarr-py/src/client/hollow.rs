//! Load tests for `knarr.load`: `_core.HollowNodes`, `Volley`, `HeldWatches`, `Track`, `Journal`, `ChangeTimes` and
//! `StallMeter`, based on the crate knarr-hollow.

use std::time::{Duration, Instant};

use http::Method;
use knarr_client::{ApiResponse, Error};
use knarr_hollow::{
    AgentOptions, Certified, LastError, NodeOptions, Nodes, OwnPods, PodScope, RequestFailure, RequestPlan, Sample,
    StartOutcome, TargetState, Template, Watches,
};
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

/// A [`LastError`] for Python: (age_seconds, code, body).
type ErrorRow<'py> = Option<(f64, u16, Bound<'py, PyBytes>)>;

fn to_error_row<'py>(py: Python<'py>, last: &LastError) -> ErrorRow<'py> {
    last.get().map(|(at, failure)| (at.elapsed().as_secs_f64(), failure.code, PyBytes::new(py, &failure.body)))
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

/// The fields of [`AgentOptions`], from Python.
type AgentRow = (Option<Vec<String>>, Vec<String>, usize, bool);

/// Simulated nodes, which run no containers.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct HollowNodes {
    nodes: Nodes,
    transport: Py<Transport>,
}

#[pymethods]
impl HollowNodes {
    #[new]
    #[pyo3(signature = (transport, *, name, labels, renewal, pod_start, watches, connections, pod_addresses,
        node_address_base, own_pods=None, agent=None))]
    #[allow(clippy::too_many_arguments, reason = "named in Python")]
    fn new(
        transport: Bound<'_, Transport>,
        name: &str,
        labels: String,
        renewal: Option<f64>,
        pod_start: f64,
        watches: Vec<String>,
        connections: usize,
        pod_addresses: (u32, u32),
        node_address_base: u32,
        own_pods: Option<(String, Vec<String>)>,
        agent: Option<AgentRow>,
    ) -> PyResult<Self> {
        let plan = NodeOptions {
            name: Template::new(name),
            labels,
            renewal: renewal.map(to_duration).transpose()?.map(|each| each.max(Duration::from_millis(100))),
            pod_start: to_duration(pod_start)?,
            watches: watches.iter().map(|path| Template::new(path)).collect(),
            own_pods: own_pods.map(|(run, namespaces)| OwnPods::new(run, namespaces)),
            pod_addresses: pod_addresses.0..pod_addresses.1,
            node_address_base,
            agent: agent.map(|(feed_masters, proxy_watches, group_size, is_resuming)| AgentOptions {
                feed_masters,
                proxy_watches: proxy_watches.iter().map(|path| Template::new(path)).collect(),
                group_size,
                is_resuming,
            }),
            connections,
        };
        let _inside = runtime()?.enter();
        let nodes = Nodes::new(transport.get().client.clone(), plan);
        Ok(Self { nodes, transport: transport.unbind() })
    }

    /// Register `count` nodes, numbered from `first`. `node` is the template, in JSON.
    fn add(
        &self,
        py: Python<'_>,
        on: Waiter<'_>,
        node: &str,
        first: u32,
        count: u32,
        certified: Vec<(Py<Transport>, Option<Py<Transport>>)>,
    ) -> PyResult<Py<PyAny>> {
        let client = |transport: &Py<Transport>| transport.get().client.clone();
        let certified =
            certified.iter().map(|(node, proxy)| Certified { node: client(node), proxy: proxy.as_ref().map(client) });
        let work = self.nodes.add(Template::new(node), first, count, certified.collect());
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

    #[getter]
    fn service_revisions(&self, py: Python<'_>) -> (u64, u64) {
        py.detach(|| self.nodes.service_revisions()).into()
    }

    fn placement(&self, py: Python<'_>) -> (Vec<(String, usize)>, usize) {
        let placement = py.detach(|| self.nodes.placement());
        let by_server = placement.by_server.into_iter().map(|(server, count)| (server.to_string(), count));
        (by_server.collect(), placement.without_standby)
    }

    fn unanswered(&self) -> Vec<f64> {
        self.nodes.unanswered_renewals().iter().map(Duration::as_secs_f64).collect()
    }

    #[getter]
    fn last_error<'py>(&self, py: Python<'py>) -> ErrorRow<'py> {
        to_error_row(py, &self.nodes.stats().last_error)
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
    fn lag(&self) -> f64 {
        self.0.lag().as_secs_f64()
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

    #[getter]
    fn last_error<'py>(&self, py: Python<'py>) -> ErrorRow<'py> {
        to_error_row(py, &self.0.stats().last_error)
    }

    fn take<'py>(&self, py: Python<'py>) -> Vec<SampleRow<'py>> {
        to_rows(py, self.0.take_samples())
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// Tracks the state of pods or nodes through a list and a watch.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Track(knarr_hollow::Tracker);

#[pymethods]
impl Track {
    #[new]
    #[pyo3(signature = (transport, path, *, pods=None))]
    fn new(transport: &Bound<'_, Transport>, path: &str, pods: Option<(Vec<String>, String)>) -> PyResult<Self> {
        let scope = pods.map_or_default(|(namespaces, node_prefix)| PodScope { namespaces, node_prefix });
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::Tracker::new(transport.get().client.clone(), path, scope)))
    }

    #[getter]
    fn revision(&self) -> Option<u64> {
        self.0.revision()
    }

    #[getter]
    fn last_error<'py>(&self, py: Python<'py>) -> ErrorRow<'py> {
        to_error_row(py, self.0.last_error())
    }

    #[getter]
    fn owned(&self) -> usize {
        self.0.owned_count()
    }

    #[getter]
    fn stray(&self) -> Option<(String, String)> {
        self.0.stray()
    }

    #[getter]
    fn any_missing(&self) -> Option<String> {
        self.0.any_missing()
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

    fn starts(&self) -> Vec<(String, f64, f64, &'static str)> {
        let startups = self.0.take_startups();
        let now = Instant::now();
        let age = |at: Instant| now.saturating_duration_since(at).as_secs_f64();
        let word = |outcome| match outcome {
            StartOutcome::Started => "started",
            StartOutcome::Failed => "failed",
            StartOutcome::Deleted => "deleted",
        };
        startups.into_iter().map(|start| (start.key, age(start.shown), age(start.ended), word(start.outcome))).collect()
    }

    fn waiting(&self) -> Vec<(String, f64)> {
        self.0.starting_pods().into_iter().map(|(key, shown)| (key, shown.elapsed().as_secs_f64())).collect()
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// A version of an object for Python: (position, key, age_seconds, json).
type VersionRow<'py> = (u64, String, f64, Option<Bound<'py, PyBytes>>);

/// Records the latest versions of a collection's objects.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Journal(knarr_hollow::Journal);

#[pymethods]
impl Journal {
    #[new]
    fn new(transport: &Bound<'_, Transport>, path: &str) -> PyResult<Self> {
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::Journal::new(transport.get().client.clone(), path)))
    }

    #[getter]
    fn revision(&self) -> Option<u64> {
        self.0.revision()
    }

    #[getter]
    fn last_error<'py>(&self, py: Python<'py>) -> ErrorRow<'py> {
        to_error_row(py, self.0.last_error())
    }

    fn after<'py>(&self, py: Python<'py>, position: u64, most: usize) -> Vec<VersionRow<'py>> {
        let to_row = |(position, version): (u64, knarr_hollow::Version)| {
            let json = version.json.map(|json| PyBytes::new(py, &json));
            (position, version.key, version.seen.elapsed().as_secs_f64(), json)
        };
        self.0.versions_after(position, most).into_iter().map(to_row).collect()
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// Records when Services or EndpointSlices change.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct ChangeTimes(knarr_hollow::ChangeTimes);

#[pymethods]
impl ChangeTimes {
    #[new]
    fn new(transport: &Bound<'_, Transport>, path: &str) -> PyResult<Self> {
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::ChangeTimes::new(transport.get().client.clone(), path)))
    }

    #[getter]
    fn revision(&self) -> Option<u64> {
        self.0.revision()
    }

    #[getter]
    fn last_error<'py>(&self, py: Python<'py>) -> ErrorRow<'py> {
        to_error_row(py, self.0.last_error())
    }

    fn take(&self) -> Vec<(u64, f64)> {
        self.0.take().into_iter().map(|(revision, at)| (revision, at.elapsed().as_secs_f64())).collect()
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// Measures how late the core's threads run their timers.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct StallMeter(knarr_hollow::StallMeter);

#[pymethods]
impl StallMeter {
    #[new]
    fn new() -> PyResult<Self> {
        let _inside = runtime()?.enter();
        Ok(Self(knarr_hollow::StallMeter::start()))
    }

    #[getter]
    fn longest(&self) -> f64 {
        self.0.longest_stall().as_secs_f64()
    }
}
