//! The scheduler as a library. It keeps a cluster in memory, schedules many pods in one call, and explains decisions.
//!
//! ```text
//!   put(objects) ---> scheduler ---decide(pods)---> decisions; the scheduler counts the pods on their nodes
//!                         |
//!                         '--> origin: a copy from before the first decision. To explain a decision, all decisions
//!                              are replayed on a fork of this copy, which gives the same results
//! ```

use std::cmp::Reverse;
use std::collections::BTreeMap;

use knarr_base::{Instant, SeededRng};
use knarr_value::{Str, Value};

use crate::changes::{WatchedKind, watched_kind_of};
use crate::pod::Pod;
use crate::scheduler::{Assignment, Explanation, GangRelease, Options, Outcome, PendingAssignment, Scheduler};
use crate::{HashMap, HashSet};

/// Virtual time between two attempts: the longest back-off of a pod.
const RETRY_INTERVAL_NS: u64 = 10_000_000_000;

/// A cluster without an API server. Equal objects, pods and seeds give equal decisions.
pub struct Snapshot {
    seed: u64,
    scheduler: Scheduler,
    /// Pods without a node. They stay outside the scheduler's queue until they are passed to `decide`.
    waiting: Vec<Pod>,
    /// The scheduler before the first decision.
    origin: Option<Box<Scheduler>>,
    /// The pods that were passed to `decide`, one list per call.
    decided: Vec<Vec<Pod>>,
}

/// The results of one `decide` call, indexed by each pod's position in the input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decisions {
    /// Each pod's node, as an index into `Snapshot::nodes`.
    pub nodes: Vec<Option<u32>>,
    /// Why pods have no node.
    pub reasons: BTreeMap<usize, String>,
    /// Other pods that were evicted from their nodes.
    pub evicted: Vec<Assignment>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there are two pods named {namespace}/{name}")]
pub struct DuplicatePod {
    pub namespace: Str,
    pub name: Str,
}

impl Snapshot {
    pub fn new(options: Options, seed: u64) -> Self {
        let mut scheduler = Scheduler::new(options, Box::new(SeededRng::new(seed)));
        scheduler.queue.is_fifo = true; // the caller chooses the order
        Snapshot { seed, scheduler, waiting: Vec::new(), origin: None, decided: Vec::new() }
    }

    /// Returns an independent copy, without the history of decisions.
    #[must_use]
    pub fn fork(&self) -> Self {
        let scheduler = self.scheduler.fork(Box::new(SeededRng::new(self.seed)));
        Snapshot { seed: self.seed, scheduler, waiting: self.waiting.clone(), origin: None, decided: Vec::new() }
    }

    /// The names of the nodes, by position; empty for a node that was removed.
    pub fn nodes(&self) -> &[Str] {
        &self.scheduler.nodes().name
    }

    /// Returns the pods that have no node. They are sorted by descending priority, then by pod group.
    pub fn waiting(&mut self) -> &[Pod] {
        let group = |pod: &Pod| pod.gang.as_ref().map(|gang| (pod.namespace.clone(), gang.group.clone()));
        self.waiting.sort_by_cached_key(|pod| (Reverse(pod.priority), group(pod)));
        &self.waiting
    }

    /// Returns the first `count` waiting pods, as sorted by the last call of `waiting`.
    pub fn first_waiting(&self, count: usize) -> Vec<Pod> {
        self.waiting.iter().take(count).cloned().collect()
    }

    /// Adds or replaces an object. Objects of kinds that do not matter to scheduling are ignored. Earlier decisions can no
    /// longer be explained.
    pub fn put(&mut self, object: &Value) {
        if object.str_at(&["kind"]) == "ResourceClaimTemplate" && object.str_at(&["apiVersion"]) == "resource.k8s.io/v1"
        {
            self.clear_history();
            self.scheduler.state.devices.put_template(object);
        }
        let Some(subject) = watched_kind_of(object) else { return };
        self.clear_history();
        if subject == WatchedKind::Pod {
            let pod = self.default_scheduler_name(Pod::from_object(object));
            self.waiting.retain(|other| other.namespace != pod.namespace || other.name != pod.name);
            if pod.node.is_empty() && !pod.ended {
                self.scheduler.remove_pod_and_devices(&pod.namespace, &pod.name);
                self.waiting.push(pod);
            } else {
                self.scheduler.put(pod);
            }
            return;
        }
        let text = |field: &str| object.str_at(&["metadata", field]);
        self.scheduler.apply_change(subject, text("namespace"), text("name"), Some(object));
    }

    /// Cordons a node and moves its pods, except DaemonSet pods, to the waiting list. With `gone`, also removes the
    /// node. Returns whether the node existed.
    pub fn drain(&mut self, node: &str, gone: bool) -> bool {
        let known = !node.is_empty() && self.scheduler.nodes().ordinal(node).is_some();
        if known {
            self.clear_history();
            self.waiting.extend(self.scheduler.drain(node));
            if gone {
                self.scheduler.remove_node(node);
            }
        }
        known
    }

    /// Finds nodes for pods. Fails without changing anything if a pod's name is already in use.
    pub fn decide(&mut self, pods: Vec<Pod>) -> Result<Decisions, DuplicatePod> {
        let pods: Vec<Pod> = pods.into_iter().map(|pod| self.default_scheduler_name(pod)).collect();
        let mut names = HashSet::default();
        for Pod { namespace, name, .. } in &pods {
            if !names.insert((namespace.clone(), name.clone())) || self.scheduler.has_pod(namespace, name) {
                return Err(DuplicatePod { namespace: namespace.clone(), name: name.clone() });
            }
        }
        self.waiting.retain(|pod| !names.contains(&(pod.namespace.clone(), pod.name.clone())));
        if self.origin.is_none() {
            self.origin = Some(Box::new(self.scheduler.fork(Box::new(SeededRng::new(self.seed)))));
        }
        let decisions = schedule_all(&mut self.scheduler, &pods);
        let without = pods.iter().zip(&decisions.nodes).filter(|(pod, node)| node.is_none() && !pod.ended);
        self.waiting.extend(without.map(|(pod, _)| pod.clone()));
        self.decided.push(pods);
        Ok(decisions)
    }

    /// Explains the last decision about a pod by replaying the history. None if there was no such decision.
    pub fn explain(&self, namespace: &str, name: &str) -> Option<Explanation> {
        let is_it = |pod: &Pod| pod.namespace == namespace && pod.name == name;
        let last = self.decided.iter().rposition(|pods| pods.iter().any(is_it))?;
        let mut again = self.origin.as_ref()?.fork(Box::new(SeededRng::new(self.seed)));
        again.explain_next(namespace, name);
        for pods in &self.decided[..=last] {
            schedule_all(&mut again, pods);
        }
        again.take_explanation()
    }

    /// If the pod has no scheduler name, gives it the first profile's name. A snapshot has no API server to set this
    /// default.
    fn default_scheduler_name(&self, mut pod: Pod) -> Pod {
        if pod.scheduler.is_empty() {
            pod.scheduler = self.scheduler.default_profile();
        }
        pod
    }

    fn clear_history(&mut self) {
        self.origin = None;
        self.decided.clear();
    }
}

/// Schedules until no more pods can be placed, then removes the unplaced pods from the scheduler.
fn schedule_all(scheduler: &mut Scheduler, pods: &[Pod]) -> Decisions {
    let mut decisions = Decisions { nodes: vec![None; pods.len()], ..Decisions::default() };
    let mut position: HashMap<(Str, Str), usize> = HashMap::default();
    for (index, pod) in pods.iter().enumerate() {
        position.insert((pod.namespace.clone(), pod.name.clone()), index);
        if !pod.ended {
            decisions.nodes[index] = scheduler.nodes().ordinal(&pod.node).map(|at| at.0);
        }
        let mut pod = pod.clone();
        if let Err(why) = scheduler.state.devices.create_claims(&mut pod) {
            decisions.reasons.insert(index, why);
        }
        scheduler.put(pod);
    }
    let (mut now, mut made_progress) = (Instant(0), true);
    while std::mem::take(&mut made_progress) {
        loop {
            // Schedule one pod at a time, so that each decision takes earlier evictions into account.
            let outcomes = scheduler.schedule(now, 1);
            made_progress |= scheduler.state.devices.apply_writes();
            if outcomes.is_empty() {
                break;
            }
            for outcome in outcomes {
                made_progress |= record_outcome(scheduler, &position, &mut decisions, outcome);
            }
        }
        now = Instant(now.0.saturating_add(RETRY_INTERVAL_NS));
    }
    for (index, pod) in pods.iter().enumerate().filter(|(index, _)| decisions.nodes[*index].is_none()) {
        decisions.reasons.entry(index).or_insert_with(|| skip_reason(pod));
        scheduler.remove_pod(&pod.namespace, &pod.name);
    }
    decisions
}

/// Records an outcome and evicts its victims. Returns whether other pods may fit now.
fn record_outcome(
    scheduler: &mut Scheduler,
    position: &HashMap<(Str, Str), usize>,
    decisions: &mut Decisions,
    outcome: Outcome,
) -> bool {
    let at = |namespace: &Str, name: &Str| position.get(&(namespace.clone(), name.clone())).copied();
    if let Outcome::Chosen(choice) = &outcome {
        scheduler.keep_volumes(&choice.assignment);
    }
    match outcome {
        Outcome::Assigned(assignment) | Outcome::Chosen(PendingAssignment { assignment, .. }) => {
            if let Some(index) = at(&assignment.namespace, &assignment.name) {
                decisions.nodes[index] = scheduler.nodes().ordinal(&assignment.node).map(|at| at.0);
                decisions.reasons.remove(&index);
            }
            true
        }
        Outcome::Unschedulable(why) => {
            if let Some(index) = at(&why.namespace, &why.name) {
                decisions.reasons.insert(index, why.message);
            }
            let reason = format!("evicted for {}/{}", why.namespace, why.name);
            evict(scheduler, position, decisions, why.victims, &reason)
        }
        Outcome::Failed(_) => false, // no pod waits for volumes here
        Outcome::Released(GangRelease { pods, message }) => evict(scheduler, position, decisions, pods, &message),
    }
}

/// Evicts the pods, and returns whether there were any.
fn evict(
    scheduler: &mut Scheduler,
    position: &HashMap<(Str, Str), usize>,
    decisions: &mut Decisions,
    pods: Vec<Assignment>,
    reason: &str,
) -> bool {
    let any = !pods.is_empty();
    for pod in pods {
        scheduler.remove_pod_and_devices(&pod.namespace, &pod.name);
        match position.get(&(pod.namespace.clone(), pod.name.clone())) {
            Some(index) => {
                decisions.nodes[*index] = None;
                decisions.reasons.insert(*index, reason.to_owned());
            }
            None => decisions.evicted.push(pod),
        }
    }
    any
}

fn skip_reason(pod: &Pod) -> String {
    if pod.ended || pod.deleting {
        "the pod has ended".into()
    } else if pod.gated {
        "the pod has scheduling gates".into()
    } else if pod.node.is_empty() {
        format!("no profile is named {:?}", pod.scheduler)
    } else {
        format!("there is no node named {:?}", pod.node)
    }
}
