//! Per-client limits on connections, on watches and other streams, and on requests per second.
//!
//! A client is one user on one host. If the request has a pod's token, the client is that pod instead. So the pods of a
//! DaemonSet each have their own limits, although they are one user. Resources that users compete for are limited per
//! user ([`UserLimiter`]).
//!
//! Anyone who can create pods or ServiceAccounts can have any number of clients, so the total over a user's clients is
//! limited too. That limit grows with the number of Nodes, which no tenant controls.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use knarr_authz::{Attributes, Authorizer, Decision, MASTERS, Target};
use knarr_base::User;
use knarr_machinery::Status;
use knarr_store::{KeySpace, Store};
use parking_lot::Mutex;

use crate::flow::FlowLimits;
use crate::limits::account::{OpenCounts, UserLimiter};
use crate::limits::open_files::{connection_capacity, files_max};
use crate::limits::shares::{prune_if_full, tenant_key};
use crate::query::Query;

pub const SERVICE_PROXY: &str = "system:kube-proxy";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
/// A watch keeps its selectors in memory, so this many bytes of selector text count as one additional watch.
const SELECTOR_BYTES_PER_WATCH: usize = 256;
/// A user's limits are a client's limits times this number, plus an allowance for each Node.
const CLIENTS_PER_USER: usize = 2;
const CONNECTIONS_PER_NODE: usize = 32;
/// Additional streams for each Node: enough to follow the logs of all its containers.
const STREAMS_PER_NODE: usize = 200;
/// Proxied streams have larger buffers, so a user's limit for them is the stream limit divided by this number.
const PROXIED_DIVISOR: usize = 10;
const NODES_COUNTED_EVERY: Duration = Duration::from_secs(1);

pub struct Client {
    pub account: Arc<UserLimiter>,
    open: OpenCounts,
    /// The rate limiter's virtual clock, in nanoseconds since startup. Each request advances it.
    due: AtomicU64,
}

/// Connections and streams charged to a client until this value is dropped.
pub struct UsageGuard {
    client: Arc<Client>,
    connections: u32,
    streams: u32,
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        for counts in [&self.client.open, &self.client.account.open] {
            for (count, held) in counts.counters_with_deltas(self.connections, self.streams) {
                count.fetch_sub(held, Ordering::Relaxed);
            }
        }
    }
}

#[derive(Default)]
struct ClientTable {
    /// Clients, indexed by a hash of the user name and the pod or host.
    clients: HashMap<u64, Arc<Client>, foldhash::fast::RandomState>,
    accounts: HashMap<String, Weak<UserLimiter>>,
}

pub struct ClientLimiter {
    limits: FlowLimits,
    authorizer: Arc<Authorizer>,
    started: Instant,
    hasher: RandomState,
    known: Mutex<ClientTable>,
    store: Arc<dyn Store>,
    /// The number of Nodes, and when they were counted.
    nodes: Mutex<Option<(usize, Instant)>>,
}

/// The part of an address that identifies a host. With IPv6, a host can use all addresses of its /64.
pub fn host_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// Whether the user is an administrator or a cluster component, whose load grows with the cluster.
pub fn is_control_plane(user: &User) -> bool {
    user.groups.iter().any(|group| group == MASTERS || group == "system:serviceaccounts:kube-system")
        || matches!(user.name.as_str(), "system:kube-controller-manager" | "system:kube-scheduler")
}

/// Returns a watch's weight against the stream limit. Each additional selector term, value or field adds one, because
/// it must be compared with every change.
pub fn watch_weight(query: &Query<'_>) -> u32 {
    let selectors = ["labelSelector", "fieldSelector", "changedFields"].map(|name| query.get(name).unwrap_or_default());
    let weight = |text: &str| text.matches(',').count() + text.len() / SELECTOR_BYTES_PER_WATCH;
    // The list of namespaces is cheap to match (a binary search), so only its size in memory adds to the weight.
    let namespaces = query.get("namespaces").map_or(0, |text| text.len() / SELECTOR_BYTES_PER_WATCH);
    u32::try_from(1 + namespaces + selectors.map(weight).iter().sum::<usize>()).unwrap_or(u32::MAX)
}

impl ClientLimiter {
    pub fn new(limits: FlowLimits, authorizer: Arc<Authorizer>, store: Arc<dyn Store>) -> Self {
        Self {
            limits,
            authorizer,
            started: Instant::now(),
            hasher: RandomState::new(),
            known: Mutex::default(),
            store,
            nodes: Mutex::default(),
        }
    }

    /// Finds or creates the client of a request. Returns None if the user has no limits.
    pub fn find_or_create(&self, user: &User, address: IpAddr) -> Option<Arc<Client>> {
        if is_control_plane(user) {
            return None;
        }
        let key = match user.extra.iter().find(|(key, _)| key == POD_UID) {
            Some((_, pod)) => self.hasher.hash_one((&user.name, pod)),
            None => self.hasher.hash_one((&user.name, host_address(address))),
        };
        let mut known = self.known.lock();
        if let Some(client) = known.clients.get(&key) {
            return Some(client.clone());
        }
        let now = self.now();
        prune_if_full(&mut known.clients, |client| {
            Arc::strong_count(client) > 1 || client.due.load(Ordering::Relaxed) > now
        });
        let holder = tenant_key(&user.name);
        let account = known.accounts.get(holder).and_then(Weak::upgrade).unwrap_or_else(|| {
            let account = Arc::new(UserLimiter::new(&self.limits));
            prune_if_full(&mut known.accounts, |account| account.strong_count() > 0);
            known.accounts.insert(holder.to_owned(), Arc::downgrade(&account));
            account
        });
        let client = Arc::new(Client { account, open: OpenCounts::default(), due: 0.into() });
        known.clients.insert(key, client.clone());
        Some(client)
    }

    /// Counts a request. Errors: 429 beyond the rate of the client or its user.
    pub fn check_rate(&self, client: &Client, user: &User) -> Result<(), Status> {
        let now = self.now();
        for (due, clients, holder) in
            [(&client.due, 1, "client"), (&client.account.due, CLIENTS_PER_USER as u64, "user")]
        {
            let rate = clients * u64::from(self.limits.rate.max(1));
            let burst = clients * u64::from(self.limits.burst);
            let step = 1_000_000_000 / rate;
            let next = |due: u64| Some(due.max(now) + step).filter(|due| due - now <= step * burst);
            if due.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_err() {
                return self.reject_unless_admin(user, format_args!("{rate} requests per second for one {holder}"));
            }
        }
        Ok(())
    }

    /// Counts connections and streams. A stream to a node or pod also counts as a connection, because the server opens
    /// a connection for each such stream.
    /// Errors: 429 if the client or its user has too many.
    pub fn acquire_usage(
        &self,
        client: &Arc<Client>,
        user: &User,
        connections: u32,
        streams: u32,
    ) -> Result<UsageGuard, Status> {
        // Returns the new count. If nothing is added, it returns zero, which skips the check of that counter's limit.
        let add = |(count, more): (&AtomicUsize, usize)| {
            if more > 0 { count.fetch_add(more, Ordering::Relaxed) + more } else { 0 }
        };
        let [of_client, of_user] =
            [&client.open, &client.account.open].map(|open| open.counters_with_deltas(connections, streams).map(add));
        let usage = UsageGuard { client: client.clone(), connections, streams };
        let connections_max = if connections > 0 { self.limits.connections.min(files_max() / 8) } else { 0 };
        let names = ["connections", "watches and streams", "streams to nodes and pods"];
        for ((open, max), name) in of_client.into_iter().zip([connections_max, self.limits.streams]).zip(names) {
            if open > max {
                self.reject_unless_admin(user, format_args!("{max} {name} for one client"))?;
            }
        }
        let base = [
            CLIENTS_PER_USER * connections_max,
            CLIENTS_PER_USER * self.limits.streams,
            self.limits.streams.div_ceil(PROXIED_DIVISOR),
        ];
        if of_user.into_iter().zip(base).any(|(open, max)| open > max) {
            for ((open, max), name) in of_user.into_iter().zip(self.add_node_allowance(base)).zip(names) {
                if open > max {
                    self.reject_unless_admin(user, format_args!("{max} {name} for one user"))?;
                }
            }
        }
        Ok(usage)
    }

    /// Raises a user's limits in proportion to the number of Nodes.
    fn add_node_allowance(&self, [connections, streams, proxied]: [usize; 3]) -> [usize; 3] {
        let count = || self.store.count(KeySpace::Cluster, b"core/nodes/", b"core/nodes0", None).unwrap_or(0) as usize;
        let mut counted = self.nodes.lock();
        counted.take_if(|(_, at)| at.elapsed() > NODES_COUNTED_EVERY);
        let (nodes, _) = *counted.get_or_insert_with(|| (count(), Instant::now()));
        let connections = (connections + nodes * CONNECTIONS_PER_NODE).min(connection_capacity() / 2);
        [connections, streams + nodes * STREAMS_PER_NODE, proxied + nodes * STREAMS_PER_NODE]
    }

    /// Returns 429 unless RBAC allows the user everything. The check is slow, so it runs only once a limit is exceeded.
    fn reject_unless_admin(&self, user: &User, limit: std::fmt::Arguments<'_>) -> Result<(), Status> {
        let target =
            Target::Resource { group: "*", resource: "*", subresource: "", namespace: "", name: "", node_name: None };
        match self.authorizer.authorize(user, &Attributes { verb: "*", target }) {
            Decision::Denied(_) => Err(Status::too_many_requests(format!("the limit of {limit} is reached"), 1)),
            _ => Ok(()),
        }
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }
}
