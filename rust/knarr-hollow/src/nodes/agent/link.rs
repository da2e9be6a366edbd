//! The identity and the connections of a hollow agent.
//!
//! A node with a certificate has connections of its own. Any other uses the run's credentials, and impersonates its
//! node. So the servers authorize and limit all nodes alike. Beyond a given number, such nodes share their connections
//! in groups. Each still has its own pair and feed, and moves by itself.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use knarr_client::{Client, Connect, Error, Lane, MasterPair, PairOptions};
use parking_lot::Mutex;

use super::AgentOptions;
use crate::nodes::NodeOptions;

const USER_HEADER: &str = "impersonate-user";
const PROXY_USER: &str = "system:kube-proxy";
/// The concurrent lists of a node: an agent's limit, and one that keeps a group within the streams of one connection.
const LISTS_MAX: usize = 8;
const SHARED_LISTS_MAX: usize = 1;

/// On whose behalf a node reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum User {
    Node,
    Proxy,
}

impl User {
    /// The headers of this user's subscriptions in a node's feed.
    pub fn headers(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Node => &[],
            Self::Proxy => &[(USER_HEADER, PROXY_USER)],
        }
    }
}

/// The clients of one node that have certificates, and share nothing with other clients.
pub struct Certified {
    pub node: Client,
    /// That of kube-proxy, for servers without a feed.
    pub proxy: Option<Client>,
}

pub struct Link {
    pub pair: Option<MasterPair>,
    pub node: Client,
    pub lease: Client,
    pub proxy: Client,
    pub lists_max: usize,
    /// The connections of a pair that impersonates its node.
    impersonating: Option<Arc<Connections>>,
}

impl Link {
    pub fn client(&self, user: User) -> Client {
        if user == User::Node {
            return self.node.clone();
        }
        // A request can impersonate only one user, so the proxy's must bypass a pair that impersonates the node.
        let direct = self.impersonating.as_ref().zip(self.pair.as_ref().and_then(MasterPair::primary));
        let direct = direct.and_then(|(connections, primary)| connections.to_master(&primary, Lane::Requests).ok());
        direct.map_or_else(|| self.proxy.clone(), |client| client.with_headers(proxy_headers()))
    }
}

/// Connections with the run's credentials, for one node or a group.
struct Connections {
    node: Client,
    proxy: Client,
    /// Those of pairs.
    to_masters: Mutex<Vec<(String, Lane, Client)>>,
}

impl Connections {
    fn to_master(&self, address: &str, lane: Lane) -> Result<Client, Error> {
        let mut known = self.to_masters.lock();
        if let Some((.., client)) = known.iter().find(|each| each.0 == address && each.1 == lane) {
            return Ok(client.clone());
        }
        let client = self.node.for_master(address)?;
        known.push((address.to_owned(), lane, client.clone()));
        Ok(client)
    }
}

/// Gives each further node its link.
#[derive(Default)]
pub struct Linker {
    links: usize,
    /// The sets of connections so far. Their number spreads them over the servers.
    sets: usize,
    /// The last group's connections, and how many more nodes may use them.
    group: Option<(Arc<Connections>, usize)>,
}

impl Linker {
    /// `run` has the run's credentials. Must be called inside a tokio runtime.
    pub fn link(
        &mut self,
        run: &Client,
        plan: &NodeOptions,
        options: &AgentOptions,
        number: u32,
        certified: Option<Certified>,
    ) -> Link {
        let is_shared = certified.is_none() && self.links >= plan.connections;
        self.links += 1;
        let connections = self.connections(run, if is_shared { options.group_size } else { 1 });
        let lists_max = if is_shared { SHARED_LISTS_MAX } else { LISTS_MAX };
        let as_node = node_headers(&plan.name.fill(number));
        let Some(masters) = &options.feed_masters else {
            let (node, proxy) = certified.map_or((None, None), |own| (Some(own.node), own.proxy));
            let rotated = |client: Client| client.with_rotated_servers(self.sets);
            let node = node.map_or_else(|| connections.node.with_headers(as_node), rotated);
            let proxy = proxy.map_or_else(|| connections.proxy.with_headers(proxy_headers()), rotated);
            return Link { pair: None, lease: node.clone(), node, proxy, lists_max, impersonating: None };
        };
        let impersonating = certified.is_none().then(|| connections.clone());
        let connect = certified.is_none().then(|| -> Connect {
            Arc::new(move |address, lane| Ok(connections.to_master(address, lane)?.with_headers(as_node.clone())))
        });
        let base = certified.as_ref().map_or(run, |own| &own.node);
        let pair = MasterPair::new(base, PairOptions { seed: Some(number.into()), connect, ..PairOptions::default() });
        pair.set_masters(masters);
        pair.start();
        let (node, lease) = (pair.requests(), pair.lease());
        let proxy = if certified.is_some() { &node } else { run }.with_headers(proxy_headers());
        Link { pair: Some(pair), node, lease, proxy, lists_max, impersonating }
    }

    /// The last group's connections if it has room, or else those of a new group of this size. None is opened yet.
    fn connections(&mut self, run: &Client, group_size: usize) -> Arc<Connections> {
        if let Some((connections, room @ 1..)) = &mut self.group {
            *room -= 1;
            return connections.clone();
        }
        self.sets += 1;
        let (node, proxy) = (run.with_rotated_servers(self.sets), run.with_rotated_servers(self.sets));
        let connections = Arc::new(Connections { node, proxy, to_masters: Mutex::default() });
        self.group = Some((connections.clone(), group_size.saturating_sub(1)));
        connections
    }
}

fn node_headers(name: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // An invalid name leaves only the group, which every server refuses.
    if let Ok(user) = HeaderValue::from_str(&format!("system:node:{name}")) {
        headers.insert(USER_HEADER, user);
    }
    headers.insert("impersonate-group", HeaderValue::from_static("system:nodes"));
    headers
}

fn proxy_headers() -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(USER_HEADER, HeaderValue::from_static(PROXY_USER));
    headers
}
