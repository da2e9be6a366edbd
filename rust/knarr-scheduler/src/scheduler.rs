//! The scheduling cycle: chooses a node for the next pod, or says why none fits.

mod claims;
mod devices;
mod explanation;
mod fork;
mod gang;
mod pinned;
mod place;
mod preempt;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use knarr_base::{Instant, Rng};
use knarr_pod::labels_of;
use knarr_value::{LabelSelector, Str, Value};

use crate::HashMap;
use crate::budgets::Budgets;
use crate::class::ClassCache;
use crate::gang::Gangs;
use crate::interner::Interner;
use crate::nodes::{Nodes, Ordinal};
use crate::pinning;
use crate::pod::{InterPodSpec, LIST_MAX, Pod, SchedulingConstraints};
use crate::profile::{Plugin, Profile};
use crate::queue::{Key, Queue};
use crate::state::{ClusterState, SchedulingRequest};
use crate::volumes::{Reservation, Volumes};
use claims::PendingBinding;
use devices::SearchThrottle;
pub use explanation::{Explanation, NodeResult};
use place::ScratchBuffers;
use preempt::Nomination;

/// The scheduler's configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The profiles, which have distinct names. If a pod's `schedulerName` matches no profile, the pod is not
    /// scheduled, but still counts as load.
    pub profiles: Vec<Profile>,
}

impl Default for Options {
    fn default() -> Self {
        Options { profiles: vec![Profile::default()] }
    }
}

/// The assignment of a pod to a node. The pod's resources already count as used on that node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub namespace: Str,
    pub name: Str,
    pub uid: Str,
    pub node: Str,
}

impl Assignment {
    fn new(pod: &Pod, node: &Str) -> Self {
        Self { namespace: pod.namespace.clone(), name: pod.name.clone(), uid: pod.uid.clone(), node: node.clone() }
    }
}

/// A pod that fits on no node. `message` counts the nodes per reason, in kube-scheduler's format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unschedulable {
    pub namespace: Str,
    pub name: Str,
    pub uid: Str,
    pub message: String,
    /// The new nominated node. An empty name clears the nomination, and None leaves it unchanged.
    pub nominated: Option<Str>,
    /// The pods to evict to make room for this pod.
    pub victims: Vec<Assignment>,
    /// Whether a plugin failed, instead of rejecting the nodes.
    pub is_error: bool,
}

impl Unschedulable {
    fn new(pod: &Pod, message: String) -> Self {
        let (namespace, name, uid) = (pod.namespace.clone(), pod.name.clone(), pod.uid.clone());
        Self { namespace, name, uid, message, nominated: None, victims: Vec::new(), is_error: false }
    }
}

/// The node chosen for a pod whose claims still lack volumes or devices. The caller must write the reservations, and
/// perform the writes from `take_claim_writes`. The pod is assigned once its claims are ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingAssignment {
    pub assignment: Assignment,
    pub reservations: Vec<Reservation>,
}

/// A failed assignment. The pod is scheduled again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingFailure {
    pub assignment: Assignment,
    pub message: String,
}

/// The running pods of a gang that stayed incomplete for too long. They must be evicted to free their nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GangRelease {
    pub pods: Vec<Assignment>,
    pub message: String,
}

/// The result for one pod, or for the pods of a gang.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Assigned(Assignment),
    Chosen(PendingAssignment),
    Failed(BindingFailure),
    Unschedulable(Unschedulable),
    Released(GangRelease),
}

/// Nodes, pods and the queue. All methods are deterministic for the given changes, times and random numbers.
pub struct Scheduler {
    /// The profiles, each with a cache of its pods' equivalence classes.
    profiles: Vec<(Arc<Profile>, ClassCache)>,
    pub(crate) state: ClusterState,
    pub(crate) queue: Queue,
    pods: HashMap<Key, PodEntry>,
    constraints: Interner<SchedulingConstraints>,
    labels: Interner<Vec<(Str, Str)>>,
    inter_pod: Interner<InterPodSpec>,
    images: Interner<Vec<Str>>,
    budgets: Budgets,
    /// Unbound pods that have resources reserved on a nominated node.
    nominated: BTreeMap<Key, Nomination>,
    /// The nominated pods by priority.
    nominated_by_priority: BTreeSet<(i64, Key)>,
    gangs: Gangs,
    /// Pods that have a chosen node, and wait for their claims to be bound.
    binding: HashMap<Key, PendingBinding>,
    /// Claims, volumes or nodes have changed since `binding` was last checked.
    claims_changed: bool,
    /// The pods in `binding` whose device claims have changed.
    bindings_to_check: BTreeSet<Key>,
    throttle: SearchThrottle,
    /// A lower bound on the deadlines in `binding`.
    binding_due: Option<Instant>,
    /// Whether storage capacity has grown since pods were last tried.
    capacity_grew: bool,
    rng: Box<dyn Rng>,
    /// Where the next search starts, so that all nodes get their turn.
    start: usize,
    /// Counts the changes that may allow an unschedulable pod to fit, such as changed nodes and deleted pods.
    openings: u64,
    /// Pods on unknown nodes, by node name. They are counted once their node appears.
    on_unknown_nodes: HashMap<Str, BTreeSet<Key>>,
    scratch: ScratchBuffers,
    pod_to_explain: Option<Key>,
    explanation: Option<Explanation>,
}

/// A pod, and the node that it is bound or assigned to. The pod counts as load on that node while the node is known.
#[derive(Clone)]
struct PodEntry {
    pod: Arc<Pod>,
    placed_on: Option<Str>,
}

impl Scheduler {
    /// Creates an empty scheduler. `rng` breaks ties between nodes with equal scores.
    pub fn new(options: Options, rng: Box<dyn Rng>) -> Self {
        Scheduler {
            profiles: options.profiles.into_iter().map(|each| (Arc::new(each), ClassCache::default())).collect(),
            state: ClusterState::default(),
            queue: Queue::default(),
            pods: HashMap::default(),
            constraints: Interner::default(),
            labels: Interner::default(),
            inter_pod: Interner::default(),
            images: Interner::default(),
            budgets: Budgets::default(),
            nominated: BTreeMap::new(),
            nominated_by_priority: BTreeSet::new(),
            gangs: Gangs::default(),
            binding: HashMap::default(),
            claims_changed: false,
            bindings_to_check: BTreeSet::new(),
            throttle: SearchThrottle::default(),
            binding_due: None,
            capacity_grew: false,
            rng,
            start: 0,
            openings: 0,
            on_unknown_nodes: HashMap::default(),
            scratch: ScratchBuffers::default(),
            pod_to_explain: None,
            explanation: None,
        }
    }

    pub fn nodes(&self) -> &Nodes {
        &self.state.nodes
    }

    /// How many pods are ready, backing off, and parked.
    pub fn queue_lengths(&self) -> [usize; 3] {
        self.queue.lengths()
    }

    /// When `schedule` may next have something to do; Some(now or earlier) if pods are ready.
    pub fn wakes_at(&self) -> Option<Instant> {
        let checks_bindings = self.claims_changed && !self.binding.is_empty() || !self.bindings_to_check.is_empty();
        if checks_bindings || self.capacity_grew || self.state.devices.has_grown || self.queue.has_ready_pods() {
            return Some(Instant(0));
        }
        let times =
            [self.queue.wakes_at(), self.gangs.next_deadline(), self.binding_due, self.state.devices.next_retry()];
        times.into_iter().flatten().min()
    }

    /// Adds or updates a node.
    pub fn put_node(&mut self, object: &Value) {
        let name = object.str_at(&["metadata", "name"]);
        let new = self.state.nodes.ordinal(name).is_none();
        if self.state.nodes.put(object) {
            self.state.devices.clear_verdicts();
            if new {
                self.add_known_pods_to_node(name);
                self.reapply_nominations(name);
            }
            self.claims_changed = true;
            self.retry_unschedulable();
        }
    }

    /// Removes a node. Its pods stay known, and are counted again if it returns.
    pub fn remove_node(&mut self, name: &str) {
        let Some(at) = self.state.nodes.ordinal(name) else { return };
        for (_, key) in std::mem::take(&mut self.state.nodes.pods_on_node[at.index()]) {
            let Some(entry) = self.pods.get(&key) else { continue };
            self.state.add_pod_load(at, &entry.pod, -1);
            self.on_unknown_nodes.entry(name.into()).or_default().insert(key);
        }
        for nomination in self.nominated.values_mut().filter(|each| each.at == Some(at)) {
            self.state.nodes.add_load(at, &nomination.pod.constraints, -1);
            nomination.at = None;
        }
        self.state.nodes.remove(name);
        self.claims_changed = true;
        self.openings += 1;
    }

    /// Applies a change of claims, volumes, storage classes or attachments, and retries parked pods.
    pub fn change_volumes(&mut self, change: impl FnOnce(&mut Volumes)) {
        change(&mut self.state.volumes);
        self.claims_changed = true;
        self.retry_unschedulable();
    }

    /// Adds or updates a PodDisruptionBudget, or removes it if `object` is None.
    pub fn put_budget(&mut self, namespace: &str, name: &str, object: Option<&Value>) {
        self.budgets.put(namespace, name, object);
    }

    /// Updates a Namespace's labels, or clears them if `object` is None.
    pub fn put_namespace(&mut self, name: &str, object: Option<&Value>) {
        let labels = labels_of(object.and_then(|object| object.path(&["metadata", "labels"])));
        self.state.relations.put_namespace(name, labels);
        if self.state.volumes.put_namespace(name, object) {
            self.retry_unschedulable();
        }
        self.requeue_woken_pods();
    }

    /// Updates the selector of a Service, ReplicationController, ReplicaSet or StatefulSet, for default topology
    /// spreading. Removes it if `object` is None.
    pub fn put_owner(&mut self, kind: &str, namespace: &str, name: &str, object: Option<&Value>) {
        let selector = object.and_then(|object| object.path(&["spec", "selector"])).filter(|value| !value.is_null());
        let selector = selector.and_then(|selector| match kind {
            "Service" | "ReplicationController" => selector.as_map().map(LabelSelector::from_labels),
            _ => LabelSelector::from_value(selector).ok(),
        });
        self.state.relations.put_selector(namespace, kind, name, selector);
    }

    /// Adds or updates a pod from its API object.
    pub fn put_pod(&mut self, object: &Value) {
        self.put(Pod::from_object(object));
    }

    /// Adds or updates a parsed pod.
    pub fn put(&mut self, mut pod: Pod) {
        pod.constraints = self.constraints.intern(pod.constraints);
        pod.labels = self.labels.intern(pod.labels);
        pod.inter_pod = self.inter_pod.intern(pod.inter_pod);
        pod.images = self.images.intern(pod.images);
        pod.family = self.state.relations.join_family(&pod);
        let key = pod_key(&pod.namespace, &pod.name);
        let before = self.pods.remove(&key);
        let nominated_before = before.as_ref().is_none_or(|b| b.pod.uid != pod.uid || !b.pod.nominated.is_empty());
        let same = before.as_ref().filter(|before| before.pod.uid == pod.uid);
        let changed = same.is_none_or(|before| {
            let (before, now) = (&before.pod, &pod);
            (&before.constraints, before.family, before.gated, &before.gang, &before.devices)
                != (&now.constraints, now.family, now.gated, &now.gang, &now.devices)
        });
        // The pod is assumed if it was assigned here, but its object has no binding yet.
        let assumed =
            same.filter(|before| before.pod.node.is_empty() && before.pod.constraints == pod.constraints && !pod.gated);
        let assumed = assumed.and_then(|before| before.placed_on.clone());
        let node = if pod.node.is_empty() { assumed } else { Some(pod.node.clone()) };
        let node = node.filter(|_| !pod.ended);
        let left = before.as_ref().and_then(|before| before.placed_on.clone());
        let alike = |before: &PodEntry| {
            let (before, now) = (&before.pod, &pod);
            (before.deleting, before.priority, before.started, &before.claims)
                == (now.deleting, now.priority, now.started, &now.claims)
        };
        if changed || left != node || !before.as_ref().is_some_and(alike) {
            if let (Some(node), Some(before)) = (&left, &before) {
                self.remove_from_node(node, &key, &before.pod);
            }
            if let Some(node) = &node {
                self.add_to_node(node, &key, &pod);
            }
            if left.is_some() && (changed || left != node) {
                self.retry_unschedulable();
            }
        }
        self.gangs.update_pod(&key, before.as_ref().map(|before| &*before.pod), Some(&pod));
        self.state.devices.update_pod(before.as_ref().map(|before| &*before.pod), Some(&pod));
        if let Some(before) = before {
            self.state.relations.leave_family(before.pod.family);
        }
        let waits = pod.node.is_empty()
            && node.is_none()
            && !pod.ended
            && !pod.deleting
            && !pod.gated
            && self.profile_of(&pod).is_some();
        if waits {
            self.queue.put(&key, &pod.uid, pod.priority, changed);
        } else {
            self.queue.remove(&key);
        }
        if node.is_none() || !pod.node.is_empty() {
            self.cancel_binding(&key);
        }
        let pod = Arc::new(pod);
        self.sync_nomination(&key, &pod, waits, nominated_before);
        self.pods.insert(key, PodEntry { pod, placed_on: node });
        self.requeue_woken_pods();
    }

    /// Returns the pod's `metadata.generation` as the scheduler last saw it; 0 if the pod is unknown.
    pub fn observed_generation(&self, namespace: &str, name: &str) -> i64 {
        self.pods.get(&pod_key(namespace, name)).map_or(0, |entry| entry.pod.generation)
    }

    pub fn remove_pod(&mut self, namespace: &str, name: &str) {
        let key = pod_key(namespace, name);
        self.queue.remove(&key);
        self.cancel_binding(&key);
        let Some(entry) = self.pods.remove(&key) else { return };
        self.gangs.update_pod(&key, Some(&entry.pod), None);
        self.state.devices.update_pod(Some(&entry.pod), None);
        self.clear_nomination(&key);
        if let Some(node) = &entry.placed_on {
            self.remove_from_node(node, &key, &entry.pod);
            self.retry_unschedulable();
        }
        self.state.relations.leave_family(entry.pod.family);
    }

    /// Undoes an assignment whose binding failed, and retries the pod later.
    pub fn forget(&mut self, assignment: &Assignment, now: Instant) {
        let key = pod_key(&assignment.namespace, &assignment.name);
        let binding = self.cancel_binding(&key);
        let Some(entry) = self.pods.get(&key) else { return };
        if entry.pod.uid != assignment.uid || !entry.pod.node.is_empty() {
            return;
        }
        let pod = entry.pod.clone();
        let node = entry.placed_on.clone();
        self.requeue(&key, now);
        self.keep_backoff(&key, binding.as_ref());
        if let Some(gang_binding) = binding.and_then(|binding| binding.gang_binding) {
            self.requeue_gang(&gang_binding, now);
        } else if let Some(node) = node.filter(|_| pod.gang.is_some()) {
            // Keep the pod's resources reserved on the node, because other members of the gang may be bound already.
            self.add_nomination(&key, node, pod);
        }
    }

    /// Takes an unbound pod off its assumed node, and retries it after a back-off.
    fn requeue(&mut self, key: &Key, now: Instant) {
        let binding = self.cancel_binding(key);
        let Some(entry) = self.pods.get_mut(key) else { return };
        let pod = entry.pod.clone();
        let placed_on = entry.placed_on.take();
        if let Some(node) = placed_on {
            self.remove_from_node(&node, key, &pod);
            self.retry_unschedulable();
        }
        self.queue.requeue(key, &pod.uid, pod.priority, now);
        self.keep_backoff(key, binding.as_ref());
    }

    /// Retries all parked pods. Called when room may have become free, or a decision could not be carried out.
    pub fn retry_unschedulable(&mut self) {
        self.openings += 1;
        self.queue.unpark_all();
    }

    /// Try up to `limit` waiting pods, in order.
    pub fn schedule(&mut self, now: Instant, limit: usize) -> Vec<Outcome> {
        self.schedule_observed(now, limit, &mut |_, _| {})
    }

    /// Like `schedule`, but calls `searched` with the scheduler name and the outcomes after each pod or gang.
    pub fn schedule_observed(
        &mut self,
        now: Instant,
        limit: usize,
        searched: &mut dyn FnMut(&Str, &[Outcome]),
    ) -> Vec<Outcome> {
        self.retry_if_capacity_grew();
        self.retry_if_devices_grew();
        self.throttle.begin_batch(now);
        let mut outcomes = self.poll_bindings(now);
        let released = self.release_gangs(now);
        if !released.is_empty() {
            outcomes.extend(released);
            return outcomes; // stop early: the released pods occupy their nodes until they are evicted
        }
        while outcomes.len() < limit && !self.throttle.is_batch_full() {
            let Some(key) = self.queue.next(now) else { break };
            let pod = self.pods.get(&key).map(|entry| entry.pod.clone());
            let Some((profile, pod)) = pod.and_then(|pod| Some((self.profile_of(&pod)?, pod))) else {
                self.queue.remove(&key);
                continue;
            };
            if pod.devices.is_some() && self.postpone(&key, &pod, now) {
                self.queue.discount_attempt(&key);
                searched(&pod.scheduler, &[]);
                continue;
            }
            let before = outcomes.len();
            if let Some(gang) = &pod.gang {
                outcomes.extend(self.schedule_gang(&key, &pod, gang, now));
                searched(&pod.scheduler, &outcomes[before..]);
                continue;
            }
            self.state.profile = self.profiles[profile].0.clone();
            let own = self.take_nomination(&key);
            let lower = self.nominations_below(pod.priority);
            self.add_nominated_load(&lower, -1);
            let first = own.as_ref().and_then(|own| own.at);
            let is_cacheable = own.is_none() && lower.is_empty();
            let placed = match self.build_request(&pod) {
                Ok(request) => {
                    let is_cacheable = is_cacheable && request.shares_failures();
                    let found = self.select_node_and_devices(&request, pod.priority, first, is_cacheable);
                    if self.pod_to_explain.as_ref() == Some(&key) {
                        self.record_explanation(&request, &found);
                    }
                    let placed = found.and_then(|at| self.reserve(&pod, &request, at)).map_err(|message| {
                        self.state.relations.register_waiting_pod(&request.rules, &key);
                        self.post_filter(own.as_ref(), &pod, Some(&request), message, is_cacheable)
                    });
                    self.charge_search(&key, &pod, &request, now);
                    placed
                }
                Err(message) => Err(self.post_filter(own.as_ref(), &pod, None, message, false)),
            };
            self.add_nominated_load(&lower, 1);
            let mut displaced = Vec::new();
            match placed {
                Ok(reserved) => {
                    self.assume(&key, &pod, reserved.at);
                    self.requeue_woken_pods();
                    outcomes.push(self.assign(key, &pod, reserved, None, now));
                }
                Err(mut why) => {
                    self.queue.record_failure(&key, now);
                    match why.nominated.clone().or(own.map(|own| own.node)) {
                        // Clearing the nomination freed its reserved resources, so other pods may fit.
                        Some(node) if node.is_empty() => self.retry_unschedulable(),
                        Some(node) => self.add_nomination(&key, node, pod.clone()),
                        None => {}
                    }
                    displaced = self.requeue_unbound_victims(&mut why.victims, now);
                    outcomes.push(Outcome::Unschedulable(why));
                }
            }
            searched(&pod.scheduler, &outcomes[before..]);
            outcomes.append(&mut displaced);
        }
        outcomes
    }

    /// Adds a pod's load to its chosen node, before the binding is written.
    fn assume(&mut self, key: &Key, pod: &Pod, at: Ordinal) {
        self.state.add_pod_load(at, pod, 1);
        self.state.nodes.add_pod(at, pod.priority, key);
        if let Some(entry) = self.pods.get_mut(key) {
            entry.placed_on = Some(self.state.nodes.name[at.index()].clone());
        }
    }

    /// The position of the pod's profile.
    fn profile_of(&self, pod: &Pod) -> Option<usize> {
        self.profiles.iter().position(|(profile, _)| profile.name == pod.scheduler)
    }

    /// Builds the input of the filters for a pod. Fails with the reason if the pod cannot run on any node yet.
    fn build_request(&mut self, pod: &Pod) -> Result<SchedulingRequest, String> {
        let ClusterState { profile, nodes, relations, volumes, devices } = &mut self.state;
        if let Some(list) = pod.overlong_list {
            return Err(format!("0/{} nodes are available: the pod has more than {LIST_MAX} {list}.", nodes.len()));
        }
        let mut request = SchedulingRequest {
            profile: self.profiles.iter().position(|(each, _)| Arc::ptr_eq(each, profile)).unwrap_or(0),
            family: pod.family,
            constraints: pod.constraints.clone(),
            rules: relations.rules(profile, nodes, pod.family),
            images: pod.images.clone(),
            plugin_results: pod.plugin_results.clone(),
            ..SchedulingRequest::default()
        };
        let on_all_nodes = |why: String| format!("0/{} nodes are available: {why}.", nodes.len());
        request.find_named_nodes(profile, nodes).map_err(on_all_nodes)?;
        if pod.devices.is_some()
            && profile.is_enabled(Plugin::DynamicResources)
            && let Some(needs) =
                devices.build_request(pod, nodes, profile.device_binding_timeout).map_err(on_all_nodes)?
        {
            Arc::make_mut(&mut request.constraints).served = needs.served_resources();
            request.devices = Some(Rc::new(needs));
        }
        if !pod.claims.is_empty() {
            let needs = volumes.requirements_of(pod, profile.is_enabled(Plugin::VolumeZone)).map_err(on_all_nodes)?;
            let constraints = Arc::make_mut(&mut request.constraints);
            (constraints.volumes, constraints.zones) = (needs.affinities, needs.zones);
            request.to_attach = needs.to_attach;
            request.exclusive = needs.exclusive;
            request.unbound = needs.unbound;
        }
        request.candidates = pinning::candidates(profile, nodes, &request.constraints);
        Ok(request)
    }

    fn add_to_node(&mut self, node: &Str, key: &Key, pod: &Pod) {
        if let Some(at) = self.state.nodes.ordinal(node) {
            self.state.add_pod_load(at, pod, 1);
            self.state.nodes.add_pod(at, pod.priority, key);
        } else {
            self.on_unknown_nodes.entry(node.clone()).or_default().insert(key.clone());
        }
    }

    fn remove_from_node(&mut self, node: &str, key: &Key, pod: &Pod) {
        if let Some(at) = self.state.nodes.ordinal(node) {
            self.state.add_pod_load(at, pod, -1);
            self.state.nodes.remove_pod(at, key);
        } else if let Some(keys) = self.on_unknown_nodes.get_mut(node) {
            keys.remove(key);
            if keys.is_empty() {
                self.on_unknown_nodes.remove(node);
            }
        }
    }

    /// Adds to a new node's load the pods that were seen before the node itself.
    fn add_known_pods_to_node(&mut self, name: &str) {
        for key in self.on_unknown_nodes.remove(name).unwrap_or_default() {
            if let Some(pod) = self.pods.get(&key).map(|entry| entry.pod.clone()) {
                self.add_to_node(&name.into(), &key, &pod);
            }
        }
    }

    /// Requeues the pods that waited for other pods to be placed.
    fn requeue_woken_pods(&mut self) {
        let woken = std::mem::take(&mut self.state.relations.woken);
        woken.iter().for_each(|key| self.queue.unpark(key));
    }
}

fn pod_key(namespace: &str, name: &str) -> Key {
    Key::from([namespace, "/", name].concat())
}
