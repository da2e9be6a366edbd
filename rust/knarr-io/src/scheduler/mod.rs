//! The scheduler's thread. It receives changes of nodes, pods and volumes, and writes bindings, conditions and Events.
//!
//! ```text
//!   Cluster --load, take--> Scheduler --> bindings, status patches, Events --bind, write--> Cluster
//! ```
//!
//! A [`Cluster`] is either the API server in this process (`local.rs`) or a remote API server over HTTP (the crate
//! `knarr-remote`). A cluster queues only the newest change of each object, so its queue never has more entries than
//! there are objects. The thread sleeps while there is nothing to schedule.
//!
//! A standby scheduler also tracks all changes, so that it can take over at once when it becomes the leader.

mod claim_writer;
mod local;
mod metrics;
mod pod_templates;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use knarr_base::{BoxFuture, Clock, Rng, Term, restart_on_panic};
use knarr_scheduler::changes::WatchedKind;
use knarr_scheduler::pod::{DISRUPTION_TARGET, PREEMPTED, Pod};
use knarr_scheduler::{Assignment, BindingFailure, GangRelease, Outcome, PendingAssignment, Scheduler, Unschedulable};
pub use knarr_scheduler::{Options as SchedulerOptions, configuration};
use knarr_value::{Str, Value, json, value};
use tokio::runtime::Handle;

use claim_writer::ClaimWriter;
pub use local::{BindPodsFn, MissingKind, ServerParts};
use metrics::AttemptRecorder;
pub use metrics::Metrics;

/// Maximum pods bound per proposal. Larger batches share an fsync, but delay the first pod.
const BIND_BATCH_PODS_MAX: usize = 256;
/// Maximum number of concurrent writes of Events and conditions. Further writes are dropped.
const WRITES_MAX: usize = 2048;
/// The timeout of an idle wait. A change, a new leader or a stop wakes the thread earlier.
const SLEEP_MAX: Duration = Duration::from_secs(3600);
/// The reporting component in Events, for all profiles.
const NAME: &str = "default-scheduler";

/// The delay before a restart, so that repeated panics do not flood the log.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// Receives an object's kind, namespace, name and current state, which is None if it was deleted.
pub type ObjectHandler<'a> = &'a mut dyn FnMut(WatchedKind, &str, &str, Option<&Value>);

/// An API server, as the scheduler sees it.
pub trait Cluster: Send + Sync {
    /// Calls `each` for every existing object, pods last. `take` continues from there.
    fn load(&self, each: ObjectHandler<'_>);

    /// Delivers pods that are already parsed. If an implementation parses pods faster than the caller can, it delivers
    /// the pods here and leaves them out of `load`.
    fn load_parsed_pods(&self, _each: &mut dyn FnMut(Pod)) {}

    /// Calls `each` for the changes since the last call. If there are none, waits for up to `limit`. The wait also ends
    /// if the scheduler may have become the leader.
    fn take(&self, limit: Duration, each: ObjectHandler<'_>);

    /// Makes current and later calls of `load` and `take` return promptly.
    fn stop(&self);

    /// The term in which this scheduler leads; None if it does not lead. The next `take` must deliver all ResourceClaim
    /// changes that were made before that term.
    fn term(&self) -> Option<Term>;

    /// Binds pods. Returns whether each binding succeeded.
    fn bind(&self, term: Term, assignments: &[Assignment]) -> BoxFuture<Vec<bool>>;

    /// Executes a write. A write that fails may still take effect.
    fn write(&self, term: Term, write: Write) -> BoxFuture<WriteResult>;
}

/// A write of the scheduler, other than a binding.
pub struct Write {
    /// The plural name of a watched kind, or `events`.
    pub resource: &'static str,
    pub namespace: Str,
    pub name: Str,
    pub action: Action,
}

pub enum Action {
    /// A strategic merge patch of the status. It contains the object's uid or version.
    PatchStatus(Value),
    MergePatch(Value),
    Create(Value),
    /// A graceful deletion. It takes effect only if the object still has this uid.
    Delete(Str),
}

pub type WriteResult = Result<(), WriteError>;

pub struct WriteError {
    /// The HTTP status, if the server has responded.
    code: Option<u16>,
    message: String,
}

impl WriteError {
    pub fn without_response(message: &str) -> Self {
        WriteError { code: None, message: message.into() }
    }

    pub fn from_response(code: u16, body: &[u8]) -> Self {
        let status = json::from_slice(body).unwrap_or_default();
        let message = status.get("message").and_then(Value::as_str);
        WriteError { code: Some(code), message: message.map_or_else(|| format!("status {code}"), String::from) }
    }
}

/// The dependencies and options of a scheduler thread.
pub struct SchedulerSetup {
    pub clock: Arc<dyn Clock>,
    /// Creates the random generator for each start or restart of the scheduler.
    pub rng: Box<dyn Fn() -> Box<dyn Rng> + Send>,
    pub runtime: Handle,
    pub options: SchedulerOptions,
}

/// A running scheduler; it ends when this is dropped.
pub struct SchedulerThread {
    pub metrics: Arc<Metrics>,
    cluster: Arc<dyn Cluster>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SchedulerThread {
    /// Starts scheduling the pods of a cluster.
    pub fn spawn(cluster: Arc<dyn Cluster>, setup: SchedulerSetup) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let metrics = Arc::new(Metrics::default());
        let (thread_cluster, stopped, recorded) = (cluster.clone(), stop.clone(), metrics.clone());
        let work = move || SchedulerDriver::new(&setup, &thread_cluster, &stopped, &recorded).run();
        let on_panic = |why: &str| {
            tracing::error!(thread = "knarr-scheduler", error = why, "thread panicked, restarting");
            std::thread::sleep(PANIC_PAUSE);
        };
        let thread = std::thread::Builder::new().name("knarr-scheduler".into());
        let thread = thread.spawn(move || restart_on_panic(work, on_panic)).ok();
        SchedulerThread { metrics, cluster, stop, thread }
    }
}

impl Drop for SchedulerThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.cluster.stop();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

struct SchedulerDriver {
    scheduler: Scheduler,
    cluster: Arc<dyn Cluster>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
    stop: Arc<AtomicBool>,
    /// The uid, generation and last failure message of each unschedulable pod, by namespace and name.
    last_failures: HashMap<(Str, Str), (Str, i64, String)>,
    writing: Arc<AtomicUsize>,
    recorder: AttemptRecorder,
    claim_writer: ClaimWriter,
}

impl SchedulerDriver {
    fn new(setup: &SchedulerSetup, cluster: &Arc<dyn Cluster>, stop: &Arc<AtomicBool>, metrics: &Arc<Metrics>) -> Self {
        SchedulerDriver {
            scheduler: Scheduler::new(setup.options.clone(), (setup.rng)()),
            cluster: cluster.clone(),
            clock: setup.clock.clone(),
            runtime: setup.runtime.clone(),
            stop: stop.clone(),
            last_failures: HashMap::new(),
            writing: Arc::new(AtomicUsize::new(0)),
            recorder: AttemptRecorder::new(metrics.clone()),
            claim_writer: ClaimWriter::default(),
        }
    }

    fn run(mut self) {
        let cluster = self.cluster.clone();
        cluster.load(&mut |watched, namespace, name, object| self.apply_change(watched, namespace, name, object));
        cluster.load_parsed_pods(&mut |pod| self.scheduler.put(pod));
        let mut last_term = None;
        while !self.stop.load(Ordering::Acquire) {
            self.record_pending();
            let (term, limit) = (cluster.term(), self.idle_time());
            cluster.take(limit, &mut |watched, namespace, name, object| {
                self.apply_change(watched, namespace, name, object);
            });
            // Schedule only if the term began before `take`. Otherwise the former leader's last bindings may be missing
            // from the changes.
            let Some(term) = term.filter(|term| cluster.term() == Some(*term)) else { continue };
            let mut began = self.clock.now();
            if last_term.replace(term) != Some(term) {
                self.claim_writer = ClaimWriter::default();
                self.scheduler.take_over(began);
            }
            self.claim_writer.collect_results(&mut self.scheduler, began);
            self.scheduler.set_wall_time(self.clock.wall());
            let outcomes = self.scheduler.schedule_observed(began, BIND_BATCH_PODS_MAX, &mut |profile, outcomes| {
                let now = self.clock.now();
                self.recorder.record_search(profile, outcomes, std::mem::replace(&mut began, now), now);
            });
            self.claim_writer.start_writes(&mut self.scheduler, &cluster, term, &self.runtime, began);
            if !outcomes.is_empty() {
                self.execute_outcomes(term, outcomes);
            }
        }
    }

    /// Updates the metric of pending pods. A pod counts as active while its claim is being written.
    fn record_pending(&mut self) {
        let [active, backing_off, parked] = self.scheduler.queue_lengths();
        let writing = self.cluster.term().map_or(0, |_| self.scheduler.unfinished_claim_write_count());
        self.recorder.set_pending([active + writing, backing_off, parked]);
    }

    /// How long the thread may sleep if nothing changes.
    fn idle_time(&self) -> Duration {
        if self.cluster.term().is_none() {
            return SLEEP_MAX;
        }
        let now = self.clock.now();
        let limit = self.claim_writer.poll_interval(&self.scheduler).unwrap_or(SLEEP_MAX);
        self.scheduler.wakes_at().map_or(limit, |at| at.since(now).min(limit))
    }

    fn apply_change(&mut self, watched: WatchedKind, namespace: &str, name: &str, object: Option<&Value>) {
        self.scheduler.apply_change(watched, namespace, name, object);
        if watched == WatchedKind::Pod && object.is_none() {
            let pod = (Str::from(namespace), Str::from(name));
            self.last_failures.remove(&pod);
            self.recorder.remove_pod(&pod);
        }
    }

    fn execute_outcomes(&mut self, term: Term, outcomes: Vec<Outcome>) {
        let mut assigned = Vec::new();
        for outcome in outcomes {
            match outcome {
                Outcome::Assigned(assignment) => assigned.push(assignment),
                Outcome::Chosen(choice) => self.write_reservations(term, choice),
                Outcome::Failed(failure) => self.report_failure(term, failure),
                Outcome::Unschedulable(why) => self.report_unschedulable(term, why),
                Outcome::Released(GangRelease { pods, message }) => self.evict_incomplete_gang(term, &pods, &message),
            }
        }
        if assigned.is_empty() {
            return;
        }
        let results = self.runtime.block_on(self.cluster.bind(term, &assigned));
        let now = self.clock.now();
        for (assignment, bound) in assigned.into_iter().zip(results) {
            self.recorder.record_binding(&assignment, bound, now);
            self.last_failures.remove(&(assignment.namespace.clone(), assignment.name.clone()));
            if bound {
                self.report_scheduled(term, &assignment);
            } else {
                // The pod was deleted or bound elsewhere meanwhile. The feed will deliver that change.
                self.scheduler.forget(&assignment, now);
            }
        }
    }

    /// Sets the pod's nominated node, and `claimRef` on the chosen volumes. A claim without a chosen volume gets the
    /// selected node instead.
    fn write_reservations(&mut self, term: Term, choice: PendingAssignment) {
        let PendingAssignment { assignment, reservations } = choice;
        if !self.scheduler.is_binding(&assignment) {
            return;
        }
        let Assignment { namespace, name, uid, node } = &assignment;
        if self.scheduler.has_binding_conditions(&assignment) {
            let message = format!("waiting for binding conditions for device on node {node}");
            self.record_event(
                term,
                (namespace, name, uid),
                "Normal",
                "BindingConditionsPending",
                "Scheduling",
                &message,
            );
        } else if reservations.is_empty() {
            return; // the pod will be bound soon, so a nomination is not worth a write
        }
        // Wait for the nomination, so that it cannot arrive after the binding. If the nomination fails, the pod is
        // still bound. A gang's members are not nominated, because a gang that has to wait again must hold no nodes.
        if self.scheduler.is_binding_alone(&assignment) {
            let nomination = status_patch(namespace, name, uid, value!({"nominatedNodeName": node}));
            self.runtime.block_on(self.cluster.write(term, nomination)).ok();
        }
        for reservation in reservations {
            let Some(patch) = reservation.patch(&assignment.node) else { continue };
            let (resource, namespace, name) = match reservation.volume {
                Some(volume) => ("persistentvolumes", Str::default(), volume.name),
                None => ("persistentvolumeclaims", reservation.namespace, reservation.claim.name),
            };
            let what = format!("{} {name:?}", resource.trim_end_matches('s'));
            let write = Write { resource, namespace, name, action: Action::MergePatch(patch) };
            if self.runtime.block_on(self.cluster.write(term, write)).is_err() {
                self.scheduler.forget(&assignment, self.clock.now());
                let why = format!("cannot update {what}: it has changed, or the request was refused");
                return self.report_failure(term, BindingFailure::from_volume_error(assignment, &why));
            }
        }
    }

    fn report_failure(&mut self, term: Term, failure: BindingFailure) {
        self.recorder.record_binding(&failure.assignment, false, self.clock.now());
        let BindingFailure { assignment: Assignment { namespace, name, uid, .. }, message } = failure;
        let why = Unschedulable {
            namespace,
            name,
            uid,
            message,
            nominated: Some(Str::default()),
            victims: Vec::new(),
            is_error: true,
        };
        self.report_unschedulable(term, why);
    }

    fn report_scheduled(&self, term: Term, assignment: &Assignment) {
        let Assignment { namespace, name, uid, node } = assignment;
        let message = format!("Successfully assigned {namespace}/{name} to {node}");
        self.record_event(term, (namespace, name, uid), "Normal", "Scheduled", "Binding", &message);
    }

    /// Preempts any victims, then records an Event and the PodScheduled condition.
    fn report_unschedulable(&mut self, term: Term, why: Unschedulable) {
        let Unschedulable { namespace, name, uid, message, nominated, victims, is_error } = why;
        let reason = if is_error { "SchedulerError" } else { "Unschedulable" };
        if !self.preempt(term, &uid, &victims) {
            self.scheduler.retry_unschedulable();
        }
        let generation = self.scheduler.observed_generation(&namespace, &name);
        let failure = (uid.clone(), generation, message.clone());
        if nominated.is_none() && self.last_failures.get(&(namespace.clone(), name.clone())) == Some(&failure) {
            return;
        }
        self.last_failures.insert((namespace.clone(), name.clone()), failure);
        self.record_event(term, (&namespace, &name, &uid), "Warning", "FailedScheduling", "Scheduling", &message);
        let condition = value!({
            "type": "PodScheduled",
            "observedGeneration": generation,
            "status": "False",
            "reason": reason,
            "message": message,
            "lastProbeTime": null,
            "lastTransitionTime": self.clock.wall().rfc3339(),
        });
        let mut status = value!({"conditions": [condition]});
        if let Some(node) = nominated {
            status.set_path(&["nominatedNodeName"], if node.is_empty() { Value::Null } else { Value::from(node) });
        }
        self.write_in_background(term, status_patch(&namespace, &name, &uid, status));
    }

    /// Evict the pods of a gang that did not become complete.
    fn evict_incomplete_gang(&mut self, term: Term, pods: &[Assignment], message: &str) {
        let event = |_: &Assignment| ("Warning", "PodGroupIncomplete", "Releasing", message.to_owned());
        if !self.evict(term, pods, message, &event) {
            self.scheduler.retry_unschedulable();
        }
    }

    /// Evict pods so that another one fits. Returns whether all evictions succeeded.
    fn preempt(&self, term: Term, preemptor: &str, victims: &[Assignment]) -> bool {
        let event = |victim: &Assignment| {
            ("Normal", "Preempted", "Preempting", format!("Preempted by pod {preemptor} on node {}", victim.node))
        };
        self.evict(term, victims, "preempting to accommodate a higher priority pod", &event)
    }

    /// Evicts pods and returns whether all evictions succeeded. The feed then shows the pods as terminating, so their
    /// resources are not used twice. `event` returns the Event's type, reason, action and message.
    fn evict(
        &self,
        term: Term,
        victims: &[Assignment],
        why: &str,
        event: &dyn Fn(&Assignment) -> (&'static str, &'static str, &'static str, String),
    ) -> bool {
        let evictions = victims.iter().map(|victim| {
            let Assignment { namespace, name, uid, .. } = victim.clone();
            let condition = value!({
                "type": DISRUPTION_TARGET,
                "observedGeneration": self.scheduler.observed_generation(&namespace, &name),
                "status": "True",
                "reason": PREEMPTED,
                "message": format!("{NAME}: {why}"),
                "lastTransitionTime": self.clock.wall().rfc3339(),
            });
            let patch = status_patch(&namespace, &name, &uid, value!({"conditions": [condition]}));
            let delete = Write { resource: "pods", namespace, name, action: Action::Delete(uid) };
            let cluster = self.cluster.clone();
            self.runtime.spawn(async move {
                cluster.write(term, patch).await.is_ok() && cluster.write(term, delete).await.is_ok()
            })
        });
        let evictions: Vec<_> = evictions.collect();
        let mut all = true;
        for (victim, ended) in victims.iter().zip(evictions) {
            if self.runtime.block_on(ended).unwrap_or(false) {
                let Assignment { namespace, name, uid, .. } = victim;
                let (kind, reason, action, message) = event(victim);
                self.record_event(term, (namespace, name, uid), kind, reason, action, &message);
            } else {
                all = false;
            }
        }
        all
    }

    /// Create an Event about a pod (namespace, name, uid).
    fn record_event(&self, term: Term, pod: (&Str, &Str, &Str), kind: &str, reason: &str, action: &str, message: &str) {
        let (namespace, name, uid) = pod;
        let now = self.clock.wall();
        let action = Action::Create(value!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": format!("{name}.{:x}", now.0.saturating_mul(1000)), "namespace": namespace},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": uid},
            "type": kind,
            "reason": reason,
            "action": action,
            "message": message,
            "eventTime": now.rfc3339_micros(),
            "reportingComponent": NAME,
            "reportingInstance": NAME,
            "source": {"component": NAME},
        }));
        let write = Write { resource: "events", namespace: namespace.clone(), name: Str::default(), action };
        self.write_in_background(term, write);
    }

    /// Starts a write in the background. Drops it if [`WRITES_MAX`] writes are in flight.
    fn write_in_background(&self, term: Term, write: Write) {
        if self.writing.fetch_add(1, Ordering::AcqRel) >= WRITES_MAX {
            self.writing.fetch_sub(1, Ordering::AcqRel);
            return;
        }
        let (written, writing) = (self.cluster.write(term, write), self.writing.clone());
        self.runtime.spawn(async move {
            written.await.ok();
            writing.fetch_sub(1, Ordering::AcqRel);
        });
    }
}

fn status_patch(namespace: &Str, name: &Str, uid: &str, status: Value) -> Write {
    let action = Action::PatchStatus(value!({"metadata": {"uid": uid}, "status": status}));
    Write { resource: "pods", namespace: namespace.clone(), name: name.clone(), action }
}

/// Builds the core/v1 Binding for an assignment.
pub fn build_binding(assignment: &Assignment) -> Value {
    let Assignment { namespace, name, uid, node } = assignment;
    value!({"metadata": {"name": name, "namespace": namespace, "uid": uid}, "target": {"kind": "Node", "name": node}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::{clock::SystemClock, rng::SystemRng};

    /// A cluster with room for one pod. The scheduler leads after the first `take`, but learns only from the second
    /// `take` that the node is full.
    #[derive(Default)]
    struct Takeover {
        takes: AtomicUsize,
        events: parking_lot::Mutex<Vec<String>>,
        stop: Arc<AtomicBool>,
    }

    fn pod(name: &str, node: &str) -> Value {
        value!({"metadata": {"namespace": "a", "name": name}, "spec": {"schedulerName": NAME, "nodeName": node}})
    }

    impl Cluster for Takeover {
        fn load(&self, each: ObjectHandler<'_>) {
            let node = value!({"metadata": {"name": "node"}, "status": {"allocatable": {"pods": "1"}}});
            each(WatchedKind::Node, "", "node", Some(&node));
            each(WatchedKind::Pod, "a", "new", Some(&pod("new", "")));
        }

        fn take(&self, _: Duration, each: ObjectHandler<'_>) {
            if self.takes.fetch_add(1, Ordering::Relaxed) == 1 {
                each(WatchedKind::Pod, "a", "old", Some(&pod("old", "node")));
                self.stop();
            }
        }

        fn stop(&self) {
            self.stop.store(true, Ordering::Release);
        }

        fn term(&self) -> Option<Term> {
            (self.takes.load(Ordering::Relaxed) > 0).then_some(Term(2))
        }

        fn bind(&self, _: Term, assignments: &[Assignment]) -> BoxFuture<Vec<bool>> {
            panic!("the node is full: {assignments:?}")
        }

        fn write(&self, _: Term, write: Write) -> BoxFuture<WriteResult> {
            if let Action::Create(event) = write.action {
                self.events.lock().push(event.str_at(&["message"]).to_owned());
            }
            Box::pin(std::future::ready(Ok(())))
        }
    }

    #[test]
    fn a_new_leader_first_reads_the_bindings_of_the_former_one() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let setup = SchedulerSetup {
            clock: Arc::new(SystemClock),
            rng: Box::new(|| Box::new(SystemRng::new())),
            runtime: runtime.handle().clone(),
            options: SchedulerOptions::default(),
        };
        let takeover = Arc::new(Takeover::default());
        let cluster: Arc<dyn Cluster> = takeover.clone();
        SchedulerDriver::new(&setup, &cluster, &takeover.stop, &Arc::default()).run();
        assert!(takeover.events.lock()[0].contains("Too many pods"));
    }
}
