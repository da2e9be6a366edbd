//! Tens of thousands of hollow nodes.
//!
//! A node needs a few hundred bytes, plus its watches. One task renews the Leases of all kubelets. It visits every
//! node once per interval, so that the renewals are spread evenly whatever the number of nodes. An agent (`agent/`)
//! renews its Lease in a task of its own. Up to a configured number of nodes get their own connections. Further nodes
//! share connections.

mod agent;
mod pod;
mod pods;

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use knarr_client::{ApiRequest, Client};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};

use self::agent::{Agent, Linker, heartbeat};
pub use self::agent::{AgentOptions, Certified};
use self::pod::Pod;
use self::pods::HollowKubelet;
pub use self::pods::OwnPods;
use crate::Template;
use crate::sample::{RequestFailure, Sample, json_call, last_resource_version, send};
use crate::watch::{NullListener, Watch, WatchStats};

/// Maximum number of concurrent registrations. The same limit applies to the pod writes and to the opening watches of
/// all nodes together, unless they are agents.
const CONCURRENCY_MAX: usize = 256;
/// The interval of the loop that visits the nodes.
const TICK_INTERVAL: Duration = Duration::from_millis(10);
/// The interval of a node's own status reports (the kubelet's nodeStatusReportFrequency).
const REPORT_INTERVAL: Duration = Duration::from_secs(300);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit of an agent's renewal, as of a kubelet's.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);
const USUAL_RENEWAL: Duration = Duration::from_secs(10);
/// The duration of a Lease, in renewal intervals. The kubelet's Lease lasts 40 s, and is renewed every 10 s.
const RENEWALS_PER_LEASE_DURATION: f64 = 4.0;
/// A node's address replaces this text in its Node.
const ADDRESS_PLACEHOLDER: &str = "$NODE_ADDRESS";
/// The share of the nodes that may lack a change of a Service which counts as delivered.
const LATE_NODES_SHARE: f64 = 0.01;
const STRATEGIC_MERGE_PATCH: HeaderValue = HeaderValue::from_static("application/strategic-merge-patch+json");

/// The settings of the hollow nodes. In every template, `$N` stands for the node's number.
pub struct NodeOptions {
    pub name: Template,
    /// The labels of each node's Lease, as a JSON object.
    pub labels: String,
    /// The interval of Lease renewals. If None, agents use the interval that their master announces. Without an
    /// announced interval, a node uses 10 s.
    pub renewal: Option<Duration>,
    /// The time from a pod's binding until it is Ready.
    pub pod_start: Duration,
    /// The pods that the nodes start; None for all. Others stay Pending.
    pub own_pods: Option<OwnPods>,
    /// The IPv4 addresses for pods, which are used in turn.
    pub pod_addresses: Range<u32>,
    /// A node's IPv4 address is this base address plus the node's number.
    pub node_address_base: u32,
    /// The paths that each node watches in addition to its pods.
    pub watches: Vec<Template>,
    /// The number of nodes with connections of their own. Further nodes share connections.
    pub connections: usize,
    /// If set, the nodes do all that an agent does.
    pub agent: Option<AgentOptions>,
}

pub(crate) struct Node {
    pub number: u32,
    client: Client,
    agent: Option<Arc<Agent>>,
    /// The uid of an agent's Node, which owns its Lease.
    uid: OnceLock<Box<str>>,
    /// The revision of the node's Lease; 0 if the Lease must be read again.
    revision: AtomicU64,
    /// The due time of the Lease renewal in progress, if there is one.
    renewing_since: Mutex<Option<Instant>>,
    /// The interval that the Lease states.
    interval: Mutex<Duration>,
    /// An agent's task for its Lease.
    heartbeat: OnceLock<AbortHandle>,
    silent: AtomicBool,
    watches: Mutex<Vec<AbortHandle>>,
}

impl Node {
    fn lease_client(&self) -> &Client {
        self.agent.as_ref().map_or(&self.client, |agent| agent.lease())
    }

    fn stop_responding(&self) {
        self.silent.store(true, Ordering::Relaxed);
        self.watches.lock().drain(..).for_each(|watch| watch.abort());
        self.agent.iter().for_each(|agent| agent.stop());
    }

    fn stop_for_good(&self) {
        self.stop_responding();
        self.heartbeat.get().inspect(|task| task.abort());
    }

    /// Whether the node has neither failed nor been deleted.
    pub fn is_running(&self) -> bool {
        !self.silent.load(Ordering::Relaxed)
    }
}

pub(crate) struct Fleet {
    pub plan: NodeOptions,
    pub permits: Semaphore,
    client: Client,
    /// The connections, most recently assigned last.
    clients: Mutex<VecDeque<Client>>,
    linker: Mutex<Linker>,
    watches: Vec<Arc<Template>>,
    nodes: RwLock<Vec<Arc<Node>>>,
    stats: Arc<WatchStats>,
    addresses: AtomicU32,
    stopped: AtomicBool,
}

/// Where the running agents are.
#[derive(Default)]
pub struct Placement {
    /// The number of agents that have all their subscriptions open at each server, by its HOST:PORT.
    pub by_server: BTreeMap<Arc<str>, usize>,
    pub without_standby: usize,
}

/// A set of hollow nodes. Dropping it stops them, but leaves their API objects.
pub struct Nodes {
    fleet: Arc<Fleet>,
    heartbeat: AbortHandle,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Nodes {
    /// Creates an empty set of nodes. Must be called inside a tokio runtime, because a task on it renews the Leases.
    pub fn new(client: Client, plan: NodeOptions) -> Self {
        let pods = plan.name.with_prefix("/api/v1/pods?fieldSelector=spec.nodeName%3D");
        let watches = std::iter::once(pods).chain(plan.watches.iter().cloned()).map(Arc::new).collect();
        let fleet = Arc::new(Fleet {
            plan,
            permits: Semaphore::new(CONCURRENCY_MAX),
            client,
            clients: Mutex::default(),
            linker: Mutex::default(),
            watches,
            nodes: RwLock::default(),
            stats: Arc::new(WatchStats::new(CONCURRENCY_MAX)),
            addresses: AtomicU32::new(0),
            stopped: AtomicBool::new(false),
        });
        let heartbeat = tokio::spawn(fleet.clone().run_heartbeats()).abort_handle();
        Self { fleet, heartbeat }
    }

    pub fn stats(&self) -> &WatchStats {
        &self.fleet.stats
    }

    pub fn registered_count(&self) -> usize {
        self.fleet.nodes.read().len()
    }

    /// Takes the Lease renewal samples since the last call. Each sample's `number` identifies the node.
    pub fn take_samples(&self) -> Vec<Sample> {
        self.fleet.stats.samples.take()
    }

    /// How long each of the Lease renewals in progress has taken so far.
    pub fn unanswered_renewals(&self) -> Vec<Duration> {
        self.fleet.nodes.read().iter().filter_map(|node| node.renewing_since.lock().map(|due| due.elapsed())).collect()
    }

    fn for_each_running_agent(&self, visit: impl FnMut(&Agent)) {
        let nodes = self.fleet.nodes.read();
        nodes.iter().filter(|node| node.is_running()).filter_map(|node| node.agent.as_deref()).for_each(visit);
    }

    /// The revisions of Services and of EndpointSlices that 99 % of the running agents have reached.
    pub fn service_revisions(&self) -> [u64; 2] {
        let mut reached = [Vec::new(), Vec::new()];
        self.for_each_running_agent(|agent| {
            reached.iter_mut().zip(agent.service_revisions()).for_each(|(all, own)| all.push(own));
        });
        reached.map(|mut all| match all.len() {
            0 => u64::MAX,
            count => *all.select_nth_unstable((count as f64 * LATE_NODES_SHARE) as usize).1,
        })
    }

    pub fn placement(&self) -> Placement {
        let mut placement = Placement::default();
        self.for_each_running_agent(|agent| {
            placement.without_standby += usize::from(agent.lacks_standby());
            if let Some(server) = agent.server() {
                *placement.by_server.entry(server).or_default() += 1;
            }
        });
        placement
    }

    /// Registers `count` nodes, numbered from `first`, from the JSON template `object`. Their watches are opened in the
    /// background. A failed registration does not stop the others. Returns the first failure. The first agents get
    /// the clients in `certified`.
    pub fn add(
        &self,
        object: Template,
        first: u32,
        count: u32,
        certified: Vec<Certified>,
    ) -> impl Future<Output = Result<(), RequestFailure>> + use<> {
        let (fleet, object) = (self.fleet.clone(), Arc::new(object));
        async move {
            let mut work = JoinSet::new();
            let mut outcome = Ok(());
            let mut certified = certified.into_iter();
            for number in first..first.saturating_add(count) {
                if work.len() >= CONCURRENCY_MAX
                    && let Some(Ok(Err(failure))) = work.join_next().await
                {
                    outcome = outcome.and(Err(failure));
                }
                let node = Arc::new(fleet.create_node(number, certified.next()));
                work.spawn(fleet.clone().register(object.clone(), node));
            }
            while let Some(done) = work.join_next().await {
                if let Ok(Err(failure)) = done {
                    outcome = outcome.and(Err(failure));
                }
            }
            outcome
        }
    }

    /// Renews every Lease now. Also reports one node's status, because a Node change makes the scheduler check the
    /// time.
    pub fn renew_all_leases(&self) -> impl Future<Output = ()> + use<> {
        let fleet = self.fleet.clone();
        async move {
            let nodes = fleet.nodes.read().clone();
            let mut work: JoinSet<bool> = JoinSet::new();
            for node in &nodes {
                work.spawn(fleet.clone().renew_lease(node.clone(), Instant::now()));
            }
            while work.join_next().await.is_some() {}
            if let Some(node) = nodes.first() {
                fleet.report_node_status(node).await;
            }
        }
    }

    /// Makes up to `count` running nodes stop their renewals, watches and reports. Returns how many stopped.
    pub fn fail_nodes(&self, count: usize) -> usize {
        let nodes = self.fleet.nodes.read();
        let chosen: Vec<_> = nodes.iter().filter(|node| node.is_running()).take(count).collect();
        chosen.iter().for_each(|node| node.stop_responding());
        chosen.len()
    }

    /// Restores all failed nodes.
    pub fn recover(&self) {
        for node in self.fleet.nodes.read().iter().filter(|node| !node.is_running()) {
            node.silent.store(false, Ordering::Relaxed);
            self.fleet.open_watches(node);
            let (fleet, node) = (self.fleet.clone(), node.clone());
            tokio::spawn(async move { fleet.report_node_status(&node).await });
        }
    }

    /// Moves the nodes' time forward, and with it the start and the end of their pods.
    pub fn advance_clock(&self, by: Duration) {
        self.fleet.stats.clock.advance(by);
    }

    pub fn stop(&self) {
        self.fleet.stopped.store(true, Ordering::Relaxed);
        self.heartbeat.abort();
        for node in self.fleet.nodes.write().drain(..) {
            node.stop_for_good();
        }
    }
}

impl Fleet {
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// A fake address for a pod.
    pub fn next_pod_address(&self) -> u32 {
        let next = self.addresses.fetch_add(1, Ordering::Relaxed);
        let Range { start, end } = self.plan.pod_addresses;
        start + next.checked_rem(end.saturating_sub(start)).unwrap_or(0)
    }

    pub fn node_address(&self, number: u32) -> u32 {
        self.plan.node_address_base.wrapping_add(number)
    }

    /// Returns whether the nodes act on this pod. They start only their own, but remove any that is deleted.
    fn prepare_pod(&self, pod: &mut Pod<'_>) -> bool {
        let Some(own) = &self.plan.own_pods else {
            // Ignore readiness gates, because a test cluster lacks the controllers that would set their conditions.
            pod.spec.readiness_gates.clear();
            return true;
        };
        own.contains(pod) || pod.metadata.deletion_timestamp.is_some()
    }

    /// Returns a new connection until the limit is reached, then the existing connections round-robin.
    fn assign_connection(&self) -> Client {
        let mut clients = self.clients.lock();
        if clients.len() < self.plan.connections.max(1) {
            let own = self.client.with_rotated_servers(clients.len());
            clients.push_back(own);
        } else {
            clients.rotate_left(1);
        }
        clients.back().unwrap_or(&self.client).clone()
    }

    fn create_node(self: &Arc<Self>, number: u32, certified: Option<Certified>) -> Node {
        let agent = self.plan.agent.as_ref().map(|options| {
            let link = self.linker.lock().link(&self.client, &self.plan, options, number, certified);
            Arc::new(Agent::new(self.clone(), number, link))
        });
        Node {
            number,
            client: agent.as_ref().map_or_else(|| self.assign_connection(), |agent| agent.requests().clone()),
            agent,
            uid: OnceLock::new(),
            revision: AtomicU64::new(0),
            renewing_since: Mutex::default(),
            interval: Mutex::new(self.plan.renewal.unwrap_or(USUAL_RENEWAL)),
            heartbeat: OnceLock::new(),
            silent: AtomicBool::new(false),
            watches: Mutex::default(),
        }
    }

    async fn register(self: Arc<Self>, object: Arc<Template>, node: Arc<Node>) -> Result<(), RequestFailure> {
        let address = Ipv4Addr::from(self.node_address(node.number)).to_string();
        let body = object.fill(node.number).replace(ADDRESS_PLACEHOLDER, &address);
        let create = json_call(Method::POST, "/api/v1/nodes".to_owned(), body, TIMEOUT);
        // The run creates the Node of an agent, because a node may not give itself every label that a scenario can.
        let creator = if node.agent.is_some() { &self.client } else { &node.client };
        ignore_conflict(send(creator, &create).await.map(drop))?;
        if let Some(agent) = &node.agent {
            let path = format!("/api/v1/nodes/{}", self.plan.name.fill(node.number));
            let stored = send(&node.client, &json_call(Method::GET, path, String::new(), TIMEOUT)).await?.body;
            let stored: serde_json::Value = serde_json::from_slice(&stored).unwrap_or_default();
            node.uid.get_or_init(|| stored["metadata"]["uid"].as_str().unwrap_or_default().into());
            *node.interval.lock() = agent.lease_interval();
        }
        let path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases".to_owned();
        let made = send(node.lease_client(), &json_call(Method::POST, path, self.lease_json(&node, 0), TIMEOUT)).await;
        ignore_conflict(
            made.map(|answer| node.revision.store(last_resource_version(&answer.body), Ordering::Relaxed)),
        )?;
        if let Some(agent) = &node.agent {
            node.heartbeat.get_or_init(|| tokio::spawn(heartbeat::run(agent.clone(), node.clone())).abort_handle());
        }
        self.nodes.write().push(node.clone());
        match &node.agent {
            Some(agent) => agent.clone().start().await,
            None => self.open_watches(&node),
        }
        if self.is_stopped() {
            self.nodes.write().clear();
            node.stop_for_good();
        }
        Ok(())
    }

    fn open_watches(self: &Arc<Self>, node: &Arc<Node>) {
        let mut watches = node.watches.lock();
        if let Some(agent) = &node.agent {
            return watches.push(tokio::spawn(agent.clone().start()).abort_handle());
        }
        for (at, path) in self.watches.iter().enumerate() {
            let (client, stats) = (node.client.clone(), self.stats.clone());
            let watch = Watch { client, path: path.clone(), number: node.number, stats, due: None };
            let task = if at == 0 {
                tokio::spawn(watch.run(HollowKubelet::new(self.clone(), node.clone())))
            } else {
                tokio::spawn(watch.run(NullListener))
            };
            watches.push(task.abort_handle());
        }
    }

    /// Visits the nodes in turn to renew the kubelets' Leases and, less often, to report their status.
    async fn run_heartbeats(self: Arc<Self>) {
        let mut last = Instant::now();
        let mut cursors = [(0.0, self.plan.renewal.unwrap_or(USUAL_RENEWAL)), (0.0, REPORT_INTERVAL)];
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            let passed = last.elapsed();
            for (which, (cursor, round)) in cursors.iter_mut().enumerate().skip(self.plan.agent.is_some().into()) {
                for (node, part) in self.advance_cursor(cursor, passed.as_secs_f64() / round.as_secs_f64()) {
                    let fleet = self.clone();
                    if which == 0 {
                        // The renewal counts as due at the first regular tick after the cursor reached the node.
                        let due = last + passed.min(round.mul_f64(part) + TICK_INTERVAL);
                        tokio::spawn(fleet.renew_lease(node, due));
                    } else {
                        tokio::spawn(async move { fleet.report_node_status(&node).await });
                    }
                }
            }
            last += passed;
        }
    }

    /// Advances the cursor by a fraction of a round. Returns the nodes that the cursor passed, each at most once. Each
    /// node comes with the fraction of a round that the cursor needed to reach that node.
    fn advance_cursor(&self, cursor: &mut f64, part: f64) -> Vec<(Arc<Node>, f64)> {
        let nodes = self.nodes.read();
        let to = *cursor + part.min(1.0) * nodes.len() as f64;
        let visit = |at: usize| (nodes[at % nodes.len()].clone(), (at as f64 - *cursor) / nodes.len() as f64);
        let found = (cursor.ceil() as usize..to.ceil() as usize).map(visit);
        let found = found.filter(|(node, _)| node.is_running()).collect();
        *cursor = if nodes.is_empty() { 0.0 } else { to % nodes.len() as f64 };
        found
    }

    fn lease_json(&self, node: &Node, revision: u64) -> String {
        let (name, labels, now) =
            (self.plan.name.fill(node.number), &self.plan.labels, self.stats.clock.wall_time().rfc3339_micros());
        let seconds = (node.interval.lock().as_secs_f64() * RENEWALS_PER_LEASE_DURATION).ceil() as u64;
        let known = if revision == 0 { String::new() } else { format!(r#","resourceVersion":"{revision}""#) };
        let owner = node.uid.get().map_or_default(|uid| {
            format!(r#","ownerReferences":[{{"apiVersion":"v1","kind":"Node","name":"{name}","uid":"{uid}"}}]"#)
        });
        format!(
            r#"{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{{"name":"{name}","namespace":"kube-node-lease"{known}{owner},"labels":{labels}}},"spec":{{"holderIdentity":"{name}","leaseDurationSeconds":{seconds},"renewTime":"{now}"}}}}"#
        )
    }

    /// Renews a node's Lease, unless the last renewal is still in progress. Returns whether it was renewed.
    async fn renew_lease(self: Arc<Self>, node: Arc<Node>, began: Instant) -> bool {
        match &mut *node.renewing_since.lock() {
            Some(_) => return false,
            idle => *idle = Some(began),
        }
        let name = self.plan.name.fill(node.number);
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
        let timeout = if node.agent.is_some() { RENEWAL_TIMEOUT } else { TIMEOUT };
        let renew = async {
            let mut revision = node.revision.load(Ordering::Relaxed);
            if revision == 0 {
                let get = json_call(Method::GET, path.clone(), String::new(), timeout);
                revision = last_resource_version(&send(node.lease_client(), &get).await?.body);
            }
            let put = json_call(Method::PUT, path, self.lease_json(&node, revision), timeout);
            send(node.lease_client(), &put).await.map(|answer| last_resource_version(&answer.body))
        };
        let outcome = renew.await;
        match &outcome {
            Ok(revision) => node.revision.store(*revision, Ordering::Relaxed),
            // The Lease was deleted together with its node, so stop the node.
            Err(RequestFailure { code: 404, .. }) => node.stop_responding(),
            // Reread the Lease next time: another client wrote it, or our write succeeded without a response.
            Err(_) => node.revision.store(0, Ordering::Relaxed),
        }
        *node.renewing_since.lock() = None;
        let is_renewed = outcome.is_ok();
        let sample = Sample { number: node.number, is_deletion: false, began, took: began.elapsed(), outcome };
        self.stats.samples.add(sample);
        is_renewed
    }

    async fn report_node_status(&self, node: &Node) {
        let path = format!("/api/v1/nodes/{}/status", self.plan.name.fill(node.number));
        let body = format!(
            r#"{{"status":{{"conditions":[{{"type":"Ready","status":"True","lastHeartbeatTime":"{}"}}]}}}}"#,
            self.stats.clock.wall_time().rfc3339()
        );
        let patch = ApiRequest { content_type: STRATEGIC_MERGE_PATCH, ..json_call(Method::PATCH, path, body, TIMEOUT) };
        // Ignore errors: the status is reported again in the next round.
        let _ = send(&node.client, &patch).await;
    }
}

/// Ignores a conflict, because the objects of a returning node already exist.
fn ignore_conflict(made: Result<(), RequestFailure>) -> Result<(), RequestFailure> {
    match made {
        Err(RequestFailure { code: 409, .. }) => Ok(()),
        other => other,
    }
}
