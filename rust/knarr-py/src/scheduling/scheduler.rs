//! `Scheduler`: the scheduler's thread, in the same process as the gateway. `RemoteScheduler`: the same for any API server.

use std::sync::Arc;
use std::time::Duration;

use knarr_authz::{Attributes, Target};
use knarr_base::{BoxFuture, Rng, User};
use knarr_io::scheduler::{
    BindPodsFn, SchedulerOptions, SchedulerSetup, SchedulerThread, ServerParts, configuration as configurations,
};
use knarr_io::{SystemClock, SystemRng};
use knarr_machinery::{Api, Status};
use knarr_remote::RemoteCluster;
use knarr_value::Value;
use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::client::transport::Transport;
use crate::runtime::runtime;
use crate::scheduling::snapshot::configuration_error;
use crate::server::gateway::Gateway;

/// Scheduler(gateway, configuration): schedules until `stop`. The kinds Pod, Node and Event must have been added.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Scheduler(Mutex<Option<SchedulerThread>>);

#[pymethods]
impl Scheduler {
    #[new]
    #[pyo3(signature = (gateway, configuration=None))]
    fn new(py: Python<'_>, gateway: PyRef<'_, Gateway>, configuration: Option<&[u8]>) -> PyResult<Self> {
        let options = parse_options(configuration)?;
        let core = gateway.core().clone();
        let user = Arc::new(User {
            name: "system:kube-scheduler".into(),
            groups: vec!["system:authenticated".into()],
            ..User::default()
        });
        let (binder, scheduler_user) = (core.clone(), user.clone());
        let bind: BindPodsFn = Arc::new(move |term, bindings: Vec<Value>| -> BoxFuture<Vec<Result<(), Status>>> {
            // Authorize once for the whole batch, because the scheduler's role allows pods/binding in every namespace.
            let attributes = Attributes {
                verb: "create",
                target: Target::Resource {
                    group: "",
                    resource: "pods",
                    subresource: "binding",
                    namespace: "",
                    name: "",
                    node_name: None,
                },
            };
            match binder.authorize(&scheduler_user, &attributes) {
                Ok(()) => binder.bind_pods(term, &scheduler_user, bindings),
                Err(status) => Box::pin(std::future::ready(bindings.iter().map(|_| Err(status.clone())).collect())),
            }
        });
        let runtime = runtime()?.handle().clone();
        let parts = ServerParts {
            machinery: core.machinery.clone(),
            api: core as Arc<dyn Api>,
            bind,
            clock: Arc::new(SystemClock),
            rng: Box::new(|| Box::new(SystemRng::new())),
            runtime,
            user,
            options,
        };
        let thread = py
            .detach(|| SchedulerThread::start(parts))
            .map_err(|missing| PyRuntimeError::new_err(format!("the kind {} is not served", missing.0)))?;
        Ok(Scheduler(Mutex::new(Some(thread))))
    }

    /// The scheduler's metrics in Prometheus' format; empty once it has stopped.
    fn metrics(&self) -> String {
        self.0.lock().as_ref().map_or_default(|thread| thread.metrics.render())
    }

    /// Stop the thread. Does nothing if it has already stopped.
    fn stop(&self, py: Python<'_>) {
        let thread = self.0.lock().take();
        py.detach(|| drop(thread));
    }
}

/// RemoteScheduler(transport, configuration): a scheduler for any API server. It always watches the cluster, but places
/// pods only for the time that `lead_for` grants.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct RemoteScheduler {
    remote: Arc<RemoteCluster>,
    thread: Mutex<Option<SchedulerThread>>,
}

#[pymethods]
impl RemoteScheduler {
    #[new]
    #[pyo3(signature = (transport, configuration=None))]
    fn new(transport: PyRef<'_, Transport>, configuration: Option<&[u8]>) -> PyResult<Self> {
        let (options, runtime) = (parse_options(configuration)?, runtime()?.handle().clone());
        let remote = Arc::new(RemoteCluster::new(transport.client.clone(), runtime.clone()));
        let rng: Box<dyn Fn() -> Box<dyn Rng> + Send> = Box::new(|| Box::new(SystemRng::new()));
        let thread = SchedulerThread::spawn(
            remote.clone(),
            SchedulerSetup { clock: Arc::new(SystemClock), rng, runtime, options },
        );
        Ok(RemoteScheduler { remote, thread: Mutex::new(Some(thread)) })
    }

    fn lead_for(&self, seconds: f64) {
        self.remote.lead_for(Duration::try_from_secs_f64(seconds).unwrap_or_default());
    }

    /// Stop the thread, after its current writes. Does nothing if it has already stopped.
    fn stop(&self, py: Python<'_>) {
        let thread = self.thread.lock().take();
        py.detach(|| drop(thread));
    }
}

/// Parses a scheduler configuration. Raises ValueError with one line for each invalid field.
fn parse_options(configuration: Option<&[u8]>) -> PyResult<SchedulerOptions> {
    let options = configuration.map_or_else(|| Ok(SchedulerOptions::default()), configurations::parse);
    options.map_err(|problems| configuration_error(&problems))
}
