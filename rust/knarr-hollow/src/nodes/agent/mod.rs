//! A hollow node that sends the requests of knarr's agent, with the agent's own [`MasterPair`] and [`Feed`].
//!
//! If the servers have no feed, the node acts as a kubelet and a kube-proxy: each has a connection, and each
//! subscription is a watch. Its requests for pods stay the same.
//!
//! ```text
//!   link.rs           the node's identity and connections
//!   heartbeat.rs      its Lease
//!   subscriptions.rs  a list and its watch, or a table
//!   pods.rs           its pods, and the ConfigMaps and Secrets that they use
//!   writes.rs         what it sends for a pod: tokens, statuses, Events, the deletion
//! ```

pub(super) mod heartbeat;
mod link;
mod pods;
mod subscriptions;
mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use knarr_client::{Client, Feed, TableKind};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;

pub use self::link::Certified;
pub(super) use self::link::Linker;
use self::link::{Link, User};
use self::pods::{PodSink, Pods};
use self::subscriptions::{Sink, follow, list, track};
use super::{Fleet, TIMEOUT, USUAL_RENEWAL};
use crate::Template;
use crate::sample::RequestFailure;

/// The tables of a feed. The first two are those of [`Agent::service_revisions`].
const TABLES: [TableKind; 3] = [TableKind::Services, TableKind::EndpointSlices, TableKind::Nodes];
/// The endpoints of the Service `kubernetes`, from which an agent learns which masters serve.
const MASTERS_PATH: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?fieldSelector=metadata.name%3Dkubernetes";

/// How hollow nodes imitate agents.
pub struct AgentOptions {
    /// The HOST:PORT of the masters, if they have a feed.
    pub feed_masters: Option<Vec<String>>,
    /// The paths that a node watches as the service proxy's user, beside the tables of a feed.
    pub proxy_watches: Vec<Template>,
    /// How many of the nodes without connections of their own share theirs.
    pub group_size: usize,
    /// Whether a node begins as if it had been running: it lists only its pods, and loads no table.
    pub is_resuming: bool,
}

pub struct Agent {
    fleet: Arc<Fleet>,
    number: u32,
    link: Link,
    feed: Option<Feed>,
    pods: Mutex<Pods>,
    /// Notified when an object that pods use has been listed.
    object_listed: Notify,
    /// Limits the concurrent lists.
    lists: Semaphore,
    /// The tasks of the subscriptions that belong to no pod.
    tasks: Mutex<Vec<AbortHandle>>,
    /// The revision of each of [`TABLES`]; 0 until it is loaded.
    revisions: [AtomicU64; TABLES.len()],
    /// The number of subscriptions that are not open.
    closed: AtomicUsize,
}

impl Agent {
    pub(super) fn new(fleet: Arc<Fleet>, number: u32, link: Link) -> Self {
        Self {
            fleet,
            number,
            feed: link.pair.is_some().then(|| Feed::new(link.node.clone())),
            lists: Semaphore::new(link.lists_max),
            link,
            pods: Mutex::default(),
            object_listed: Notify::new(),
            tasks: Mutex::default(),
            revisions: Default::default(),
            closed: AtomicUsize::new(0),
        }
    }

    pub fn requests(&self) -> &Client {
        &self.link.node
    }

    pub fn lease(&self) -> &Client {
        &self.link.lease
    }

    pub fn lease_interval(&self) -> Duration {
        let announced = self.link.pair.as_ref().and_then(|pair| pair.lease_interval_seconds());
        self.fleet
            .plan
            .renewal
            .or(announced.map(|seconds| Duration::from_secs(seconds.into())))
            .unwrap_or(USUAL_RENEWAL)
    }

    /// The revisions up to which the node has the Services and the EndpointSlices.
    pub fn service_revisions(&self) -> [u64; 2] {
        [0, 1].map(|table| self.revisions[table].load(Ordering::Relaxed))
    }

    /// The HOST:PORT of the server at which all subscriptions are open, as far as the node knows.
    pub fn server(&self) -> Option<Arc<str>> {
        if self.closed.load(Ordering::Relaxed) > 0 || self.service_revisions().contains(&0) {
            return None;
        }
        match (&self.link.pair, &self.feed) {
            (Some(pair), Some(feed)) => pair.primary().filter(|_| feed.is_connected()),
            _ => Some(self.link.node.current_server())
                .filter(|own| *own == self.link.proxy.current_server())
                .map(Arc::from),
        }
    }

    /// Whether the node could have a standby master, and has none.
    pub fn lacks_standby(&self) -> bool {
        let masters = self.options().feed_masters.as_ref().map_or(0, Vec::len);
        masters > 1 && self.link.pair.as_ref().is_some_and(|pair| pair.standby().is_none())
    }

    fn options(&self) -> &AgentOptions {
        self.fleet.plan.agent.as_ref().expect("only a fleet of agents has an agent")
    }

    /// Opens the subscriptions. Returns once the pods and the objects that they use are listed, or that takes long.
    pub async fn start(self: Arc<Self>) {
        self.pods.lock().is_running = true;
        let path: Arc<str> = self.fleet.watches[0].fill(self.number).into();
        let mut pods = PodSink::default();
        let listed = list(&self, &path, User::Node, &mut pods).await;
        let listed = listed.inspect_err(|failure| self.record(failure)).unwrap_or(0);
        {
            let mut tasks = self.tasks.lock();
            if !self.pods.lock().is_running {
                return;
            }
            tasks.push(follow(&self, path, User::Node, listed, pods));
            self.subscribe_to_others(&mut tasks, if self.options().is_resuming { listed } else { 0 });
        }
        // The wait only paces the start of many nodes.
        let _ = tokio::time::timeout(TIMEOUT, self.wait_until_listed(None)).await;
    }

    /// `from` is the revision at which they begin; with 0 they begin with a list or a snapshot.
    fn subscribe_to_others(self: &Arc<Self>, tasks: &mut Vec<AbortHandle>, from: u64) {
        let own = self.fleet.watches[1..].iter().map(|path| (&**path, User::Node));
        for (path, user) in own.chain(self.options().proxy_watches.iter().map(|path| (path, User::Proxy))) {
            let path: Arc<str> = path.fill(self.number).into();
            let table = TABLES.iter().position(|kind| user == User::Proxy && kind.path() == &*path);
            tasks.push(match table {
                Some(table) => follow(self, path, user, from, TableSink(table)),
                None => follow(self, path, user, from, ()),
            });
        }
        if self.feed.is_some() {
            tasks.push(follow(self, MASTERS_PATH.into(), User::Proxy, 0, MastersSink));
            tasks.extend((0..TABLES.len()).map(|table| track(self, table, from)));
        }
    }

    /// Ends all subscriptions, and all work for pods.
    pub fn stop(&self) {
        let mut tasks = self.tasks.lock();
        tasks.drain(..).for_each(|task| task.abort());
        *self.pods.lock() = Pods::default();
    }

    fn record(&self, failure: &RequestFailure) {
        self.fleet.stats.last_error.set(failure);
    }
}

/// Records the revision of a plain watch of one of [`TABLES`].
struct TableSink(usize);

impl Sink for TableSink {
    fn on_revision(&mut self, agent: &Arc<Agent>, revision: u64) {
        agent.revisions[self.0].store(revision, Ordering::Relaxed);
    }
}

/// Tells the pair which masters serve. Source: `python/knarr/cluster/api/masters.py`.
struct MastersSink;

#[derive(Deserialize)]
struct MastersSlice {
    endpoints: Option<Vec<serde_json::Value>>,
    ports: Option<Vec<serde_json::Value>>,
}

impl MastersSink {
    fn apply(agent: &Agent, slice: &MastersSlice) {
        let (Some(pair), Some(masters)) = (&agent.link.pair, &agent.options().feed_masters) else { return };
        let Some(port) = slice.ports.iter().flatten().next().map(|port| &port["port"]) else { return };
        let ready = slice.endpoints.iter().flatten().filter(|endpoint| endpoint["conditions"]["ready"] != false);
        let serving: Vec<_> =
            ready.filter_map(|each| Some(format!("{}:{port}", each["addresses"][0].as_str()?))).collect();
        // The endpoints do not describe masters that share a machine, or that the nodes reach by a load balancer.
        if !serving.is_empty() && serving.iter().all(|address| masters.contains(address)) {
            pair.set_serving(&serving);
        }
    }
}

impl Sink for MastersSink {
    fn on_page(&mut self, agent: &Arc<Agent>, page: &[u8], _revision: u64) {
        #[derive(Deserialize)]
        struct Page {
            items: Vec<MastersSlice>,
        }
        let slices = serde_json::from_slice(page).map_or_default(|page: Page| page.items);
        slices.iter().for_each(|slice| Self::apply(agent, slice));
    }

    fn on_events(&mut self, agent: &Arc<Agent>, lines: &[u8]) {
        #[derive(Deserialize)]
        struct Event {
            object: MastersSlice,
        }
        let events = lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Event>(line).ok());
        events.for_each(|event| Self::apply(agent, &event.object));
    }
}
