//! The scheduler's thread. It receives changes of nodes, pods and volumes, and writes bindings, conditions and Events.
//!
//! ```text
//!   Cluster --load, take--> Scheduler --> bindings, status patches, Events --bind, write--> Cluster
//! ```
//!
//! A [`Cluster`] is the API server in the same process (`local.rs`) or any other one, over HTTP (the crate
//! `knarr-remote`). It keeps only the newest change of each object until the thread takes it, so the number of objects
//! limits the queue. The thread sleeps while there is nothing to schedule.
//!
//! A scheduler that does not lead follows all changes, so that it can take over at once.

mod local;
mod metrics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use knarr_base::{BoxFuture, Clock, Rng, Term, restart_on_panic};
use knarr_scheduler::changes::WatchedKind;
use knarr_scheduler::pod::{DISRUPTION_TARGET, PREEMPTED};
use knarr_scheduler::{Assignment, Failure, GangRelease, Outcome, PendingAssignment, Scheduler, Unschedulable};
pub use knarr_scheduler::{Options as SchedulerOptions, configuration};
use knarr_value::{Map, Str, Value};
use tokio::runtime::Handle;

pub use local::{Bind, MissingKind, ServerParts};
pub use metrics::Metrics;
use metrics::Recorder;

/// Pods bound by one proposal: enough to share an fsync, but few enough that the first one does not wait long.
const BATCH: usize = 256;
/// Maximum number of Events and conditions being written at once. Beyond it, Events are dropped, like event recorders
/// do.
const WRITES_MAX: usize = 2048;
/// The timeout of an idle wait. A change, a new leader or a stop wakes the thread earlier.
const SLEEP_MAX: Duration = Duration::from_secs(3600);
/// The reporting component in Events, for all profiles.
const NAME: &str = "default-scheduler";

/// The pause after a panic, so that a repeated one does not fill the log.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// Receives an object's kind, namespace, name and current state, which is None if it was deleted.
pub type ObjectHandler<'a> = &'a mut dyn FnMut(WatchedKind, &str, &str, Option<&Value>);

/// An API server, as the scheduler sees it.
pub trait Cluster: Send + Sync {
    /// Calls `each` for every existing object, pods last. `take` continues from there.
    fn load(&self, each: ObjectHandler<'_>);

    /// Passes on the changes since the last call. Waits for up to `limit` if there are none, or until the scheduler may
    /// have begun to lead.
    fn take(&self, limit: Duration, each: ObjectHandler<'_>);

    /// Makes current and later calls of `load` and `take` return promptly.
    fn stop(&self);

    /// The term in which this scheduler places pods; None if another one does.
    fn term(&self) -> Option<Term>;

    /// Binds pods. Returns for each of them whether it succeeded.
    fn bind(&self, term: Term, assignments: &[Assignment]) -> BoxFuture<Vec<bool>>;

    /// Executes a write, and returns whether it succeeded.
    fn write(&self, term: Term, write: Write) -> BoxFuture<bool>;
}

/// What the scheduler writes besides bindings.
#[derive(Clone, Debug)]
pub enum Write {
    /// A strategic merge patch of a pod's status; it contains the pod's uid.
    Status {
        namespace: Str,
        name: Str,
        patch: Value,
    },
    /// Delete a pod, gracefully.
    Evict {
        namespace: Str,
        name: Str,
        uid: Str,
    },
    Event {
        namespace: Str,
        event: Value,
    },
    /// A merge patch of a PersistentVolumeClaim.
    Claim {
        namespace: Str,
        name: Str,
        patch: Value,
    },
    /// A merge patch of a PersistentVolume.
    Volume {
        name: Str,
        patch: Value,
    },
}

/// The dependencies and options of a scheduler thread.
pub struct SchedulerSetup {
    pub clock: Arc<dyn Clock>,
    /// Creates a random generator; one is needed whenever scheduling begins.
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
        let (of_thread, stopped, recorded) = (cluster.clone(), stop.clone(), metrics.clone());
        let work = move || Driver::new(&setup, &of_thread, &stopped, &recorded).run();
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

struct Driver {
    scheduler: Scheduler,
    cluster: Arc<dyn Cluster>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
    stop: Arc<AtomicBool>,
    /// The last message about a pod without a node: (uid, message) by namespace and name.
    last_failures: BTreeMap<(Str, Str), (Str, String)>,
    writing: Arc<AtomicUsize>,
    recorder: Recorder,
}

impl Driver {
    fn new(setup: &SchedulerSetup, cluster: &Arc<dyn Cluster>, stop: &Arc<AtomicBool>, metrics: &Arc<Metrics>) -> Self {
        Driver {
            scheduler: Scheduler::new(setup.options.clone(), (setup.rng)()),
            cluster: cluster.clone(),
            clock: setup.clock.clone(),
            runtime: setup.runtime.clone(),
            stop: stop.clone(),
            last_failures: BTreeMap::new(),
            writing: Arc::new(AtomicUsize::new(0)),
            recorder: Recorder::new(metrics.clone()),
        }
    }

    fn run(mut self) {
        let cluster = self.cluster.clone();
        cluster.load(&mut |subject, namespace, name, object| self.apply_change(subject, namespace, name, object));
        while !self.stop.load(Ordering::Acquire) {
            self.recorder.set_pending(self.scheduler.queue_lengths());
            let limit = self.idle_time();
            cluster.take(limit, &mut |subject, namespace, name, object| {
                self.apply_change(subject, namespace, name, object);
            });
            let Some(term) = cluster.term() else { continue };
            let mut began = self.clock.now();
            let outcomes = self.scheduler.schedule_observed(began, BATCH, &mut |profile, outcomes| {
                let now = self.clock.now();
                self.recorder.record_search(profile, outcomes, std::mem::replace(&mut began, now), now);
            });
            if !outcomes.is_empty() {
                self.execute_outcomes(term, outcomes);
            }
        }
    }

    /// How long the thread may sleep if nothing changes.
    fn idle_time(&self) -> Duration {
        if self.cluster.term().is_none() {
            return SLEEP_MAX;
        }
        let now = self.clock.now();
        self.scheduler
            .wakes_at()
            .map_or(SLEEP_MAX, |at| Duration::from_nanos(at.0.saturating_sub(now.0)).min(SLEEP_MAX))
    }

    fn apply_change(&mut self, subject: WatchedKind, namespace: &str, name: &str, object: Option<&Value>) {
        self.scheduler.apply_change(subject, namespace, name, object);
        if subject == WatchedKind::Pod && object.is_none() {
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
                Outcome::Unschedulable(why) => self.report_unschedulable(term, why, "Unschedulable"),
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

    /// Write the claims into the chosen volumes, and the node into the claims whose volumes are to be created.
    fn write_reservations(&mut self, term: Term, choice: PendingAssignment) {
        let PendingAssignment { assignment, reservations } = choice;
        if !self.scheduler.is_binding(&assignment) {
            return;
        }
        for reservation in reservations {
            let Some(patch) = reservation.patch(&assignment.node) else { continue };
            let (what, write) = match reservation.volume {
                Some(volume) => {
                    (format!("persistentvolume {:?}", volume.name), Write::Volume { name: volume.name, patch })
                }
                None => {
                    let (namespace, name) = (reservation.namespace, reservation.claim.name);
                    (format!("persistentvolumeclaim {name:?}"), Write::Claim { namespace, name, patch })
                }
            };
            if !self.runtime.block_on(self.cluster.write(term, write)) {
                self.scheduler.forget(&assignment, self.clock.now());
                let why = format!("cannot update {what}: it has changed, or the request was refused");
                return self.report_failure(term, Failure::of_volumes(assignment, &why));
            }
        }
    }

    fn report_failure(&mut self, term: Term, failure: Failure) {
        self.recorder.record_binding(&failure.assignment, false, self.clock.now());
        let Failure { assignment: Assignment { namespace, name, uid, .. }, message } = failure;
        let why = Unschedulable { namespace, name, uid, message, nominated: None, victims: Vec::new() };
        self.report_unschedulable(term, why, "SchedulerError");
    }

    fn report_scheduled(&self, term: Term, assignment: &Assignment) {
        let Assignment { namespace, name, uid, node } = assignment;
        let message = format!("Successfully assigned {namespace}/{name} to {node}");
        self.record_event(term, (namespace, name, uid), "Normal", "Scheduled", "Binding", &message);
    }

    /// Preempts any victims, then records an Event and the PodScheduled condition with `reason`.
    fn report_unschedulable(&mut self, term: Term, why: Unschedulable, reason: &str) {
        let Unschedulable { namespace, name, uid, message, nominated, victims } = why;
        if !self.preempt(term, &uid, &victims) {
            self.scheduler.retry_unschedulable();
        }
        let failure = (uid.clone(), message.clone());
        if nominated.is_none() && self.last_failures.get(&(namespace.clone(), name.clone())) == Some(&failure) {
            return;
        }
        self.last_failures.insert((namespace.clone(), name.clone()), failure);
        self.record_event(term, (&namespace, &name, &uid), "Warning", "FailedScheduling", "Scheduling", &message);
        let condition = map([
            ("type", "PodScheduled".into()),
            ("status", "False".into()),
            ("reason", reason.into()),
            ("message", Value::from(message.as_str())),
            ("lastProbeTime", Value::Null),
            ("lastTransitionTime", Value::from(self.clock.wall().rfc3339().as_str())),
        ]);
        let mut status = map([("conditions", Value::List(vec![condition]))]);
        if let Some(node) = nominated {
            status.set_path(&["nominatedNodeName"], if node.is_empty() { Value::Null } else { Value::from(node) });
        }
        self.write_in_background(term, status_patch(&namespace, &name, &uid, status));
    }

    /// Evict the pods of a gang that did not become complete.
    fn evict_incomplete_gang(&mut self, term: Term, pods: &[Assignment], message: &str) {
        let event = |_: &Assignment| ("Warning", "PodGroupIncomplete", "Releasing", message.to_owned());
        if !self.evict(term, pods, message, event) {
            self.scheduler.retry_unschedulable();
        }
    }

    /// Evict pods so that another one fits. Returns whether all evictions succeeded.
    fn preempt(&self, term: Term, preemptor: &str, victims: &[Assignment]) -> bool {
        let event = |victim: &Assignment| {
            ("Normal", "Preempted", "Preempting", format!("Preempted by pod {preemptor} on node {}", victim.node))
        };
        self.evict(term, victims, "preempting to accommodate a higher priority pod", event)
    }

    /// Evicts pods and returns whether all evictions succeeded. The feed then shows them as terminating, so their
    /// resources are not used twice. `event` returns the Event's type, reason, action and message.
    fn evict(
        &self,
        term: Term,
        victims: &[Assignment],
        why: &str,
        event: impl Fn(&Assignment) -> (&'static str, &'static str, &'static str, String),
    ) -> bool {
        let ending = victims.iter().map(|victim| {
            let Assignment { namespace, name, uid, .. } = victim.clone();
            let condition = map([
                ("type", DISRUPTION_TARGET.into()),
                ("status", "True".into()),
                ("reason", PREEMPTED.into()),
                ("message", Value::from(format!("{NAME}: {why}").as_str())),
                ("lastTransitionTime", Value::from(self.clock.wall().rfc3339().as_str())),
            ]);
            let patch = status_patch(&namespace, &name, &uid, map([("conditions", Value::List(vec![condition]))]));
            let cluster = self.cluster.clone();
            self.runtime.spawn(async move {
                cluster.write(term, patch).await && cluster.write(term, Write::Evict { namespace, name, uid }).await
            })
        });
        let ending: Vec<_> = ending.collect();
        let mut all = true;
        for (victim, ended) in victims.iter().zip(ending) {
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
        let text = |text: &str| Value::from(text);
        let event = map([
            ("apiVersion", text("v1")),
            ("kind", text("Event")),
            (
                "metadata",
                map([
                    ("name", text(&format!("{name}.{:x}", now.0.saturating_mul(1000)))),
                    ("namespace", text(namespace)),
                ]),
            ),
            (
                "involvedObject",
                map([
                    ("apiVersion", text("v1")),
                    ("kind", text("Pod")),
                    ("namespace", text(namespace)),
                    ("name", text(name)),
                    ("uid", text(uid)),
                ]),
            ),
            ("type", text(kind)),
            ("reason", text(reason)),
            ("action", text(action)),
            ("message", text(message)),
            ("eventTime", text(&now.rfc3339_micros())),
            ("reportingComponent", text(NAME)),
            ("reportingInstance", text(NAME)),
            ("source", map([("component", text(NAME))])),
        ]);
        self.write_in_background(term, Write::Event { namespace: namespace.clone(), event });
    }

    /// Starts a write in the background. Drops it if [`WRITES_MAX`] writes are in flight.
    fn write_in_background(&self, term: Term, write: Write) {
        if self.writing.fetch_add(1, Ordering::AcqRel) >= WRITES_MAX {
            self.writing.fetch_sub(1, Ordering::AcqRel);
            return;
        }
        let (written, writing) = (self.cluster.write(term, write), self.writing.clone());
        self.runtime.spawn(async move {
            written.await;
            writing.fetch_sub(1, Ordering::AcqRel);
        });
    }
}

fn status_patch(namespace: &Str, name: &Str, uid: &str, status: Value) -> Write {
    let patch = map([("metadata", map([("uid", Value::from(uid))])), ("status", status)]);
    Write::Status { namespace: namespace.clone(), name: name.clone(), patch }
}

/// Builds the core/v1 Binding for an assignment.
pub fn build_binding(assignment: &Assignment) -> Value {
    let Assignment { namespace, name, uid, node } = assignment.clone();
    let metadata = map([("name", name.into()), ("namespace", namespace.into()), ("uid", uid.into())]);
    map([("metadata", metadata), ("target", map([("kind", "Node".into()), ("name", node.into())]))])
}

fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
    Value::Map(entries.into_iter().map(|(key, value)| (Str::from(key), value)).collect::<Map>())
}
