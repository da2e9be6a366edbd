//! Assigns a range of pod addresses to each Node.
//!
//! ```text
//! podcidrs/10.244.0.0/24   held by node-1
//! podcidrs/10.244.1.0/24   held by node-2
//! ```
//!
//! A Node that asks for a free range gets it; others get the next free one. If none is left, the Node is stored without
//! a range, and the next write to it tries again. Hollow nodes get no range, and neither does a Node whose host has not
//! reported its status yet.
//!
//! Ranges come from the configured pod network, and then from those that were added to the running cluster. These are
//! in an annotation of the namespace kube-system, where the agents read them too.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};

use knarr_schema::behavior::{Behavior, Claims, Cluster, Refusal};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, metadata};
use knarr_value::{Value, value};
use serde::Deserialize;

use crate::network::Network;

const PREFIX: &str = "podcidrs/";
const ADDED: &str = "knarr.dev/pod-ranges";
/// The runtime of a hollow node (in `status.nodeInfo.containerRuntimeVersion`).
const HOLLOW: &str = "hollow://";

/// Assigns ranges of pod addresses.
#[derive(Deserialize)]
#[serde(try_from = "Settings")]
pub struct Nodes {
    ranges: Option<(Cidr, u8)>,
    /// The index of the range to try next.
    turn: AtomicU64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    /// The network of all pods, and the prefix length of each node's range. None: Nodes get no ranges.
    #[serde(default)]
    pod_ranges: Option<(Network, u8)>,
}

impl TryFrom<Settings> for Nodes {
    type Error = String;

    fn try_from(settings: Settings) -> Result<Self, String> {
        let ranges = settings.pod_ranges.map(|(cluster, node_prefix)| {
            if !(cluster.prefix..=30).contains(&node_prefix) {
                return Err(format!("a node's /{node_prefix} does not fit into the pods' /{}", cluster.prefix));
            }
            Ok((Cidr::new(cluster.address, cluster.prefix), node_prefix))
        });
        Ok(Self { ranges: ranges.transpose()?, turn: AtomicU64::new(0) })
    }
}

/// An IPv4 network, identified by its first address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cidr {
    first: u32,
    prefix: u8,
}

impl Cidr {
    fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self { first: u32::from(address) & !(Self::span(prefix) - 1) as u32, prefix }
    }

    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= 32)?;
        Some(Self::new(address.parse().ok()?, prefix))
    }

    fn span(prefix: u8) -> u64 {
        1 << (32 - u32::from(prefix.min(32)))
    }

    /// The first address after it.
    fn end(self) -> u64 {
        u64::from(self.first) + Self::span(self.prefix)
    }

    fn overlaps(self, other: Self) -> bool {
        u64::from(self.first) < other.end() && u64::from(other.first) < self.end()
    }

    fn key(self) -> String {
        format!("{PREFIX}{self}")
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.first), self.prefix)
    }
}

/// The ranges in a Node's spec.
fn named(node: &Value) -> Vec<&str> {
    let listed = node.path(&["spec", "podCIDRs"]).and_then(Value::as_list).unwrap_or(&[]);
    let listed: Vec<&str> = listed.iter().filter_map(Value::as_str).filter(|text| !text.is_empty()).collect();
    match node.str_at(&["spec", "podCIDR"]) {
        one if listed.is_empty() && !one.is_empty() => vec![one],
        _ => listed,
    }
}

/// Makes `podCIDR` the first of `podCIDRs`, if a write changes either. If they disagree, `podCIDR` wins, as in
/// Kubernetes. Otherwise the range that is reserved could differ from the one that a reader uses.
pub fn align_fields(node: &mut Value, old: Option<&Value>) {
    let unchanged = |field: &str| node.path(&["spec", field]) == old.and_then(|old| old.path(&["spec", field]));
    if unchanged("podCIDR") && unchanged("podCIDRs") {
        return;
    }
    let single = node.str_at(&["spec", "podCIDR"]).to_owned();
    let first = node.path(&["spec", "podCIDRs"]).and_then(Value::as_list).and_then(|all| all.first()?.as_str());
    match first.unwrap_or_default().to_owned() {
        first if first == single => {}
        first if single.is_empty() => node.set_path(&["spec", "podCIDR"], first),
        _ => node.set_path(&["spec", "podCIDRs"], value!([(single.as_str())])),
    }
}

/// Applied to `podCIDRs`, if they are new or changed. Otherwise one node could reserve all ranges.
pub fn one_per_family(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let ranges = scope.value.as_list().unwrap_or_default();
    let sixes = ranges.iter().filter_map(Value::as_str).filter(|range| range.contains(':')).count();
    if scope.old != Some(scope.value) && (sixes > 1 || ranges.len() - sixes > 1) {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
}

/// The networks that were added to the cluster and hold at least one range of this size. Agents accept the same ones
/// (`knarr.network.pod_ranges`).
fn added(cluster: &dyn Cluster, size: u8) -> Vec<Cidr> {
    let Some(namespace) = cluster.object("namespaces", "kube-system") else { return Vec::new() };
    let canonical = |text: &str| Cidr::parse(text).filter(|network| network.to_string() == text);
    let listed = namespace.str_at(&["metadata", "annotations", ADDED]).split(',').filter_map(canonical);
    listed.filter(|network| (8..=size).contains(&network.prefix)).collect()
}

/// Whether its pods have a network. A Node without a reported status is not running yet; it gets its range later.
fn is_networked(node: &Value) -> bool {
    let runtime = node.str_at(&["status", "nodeInfo", "containerRuntimeVersion"]);
    !runtime.is_empty() && !runtime.starts_with(HOLLOW)
}

impl Behavior for Nodes {
    /// Reserves the ranges in the spec of a new Node, or assigns one. A Node keeps its ranges. One without a range gets
    /// one at a later write, if one is free then.
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        node: &mut Value,
        old: Option<&Value>,
        _subresource: &str,
    ) -> Result<Claims, Refusal> {
        let Some((configured, size)) = self.ranges.filter(|_| old.is_none_or(|old| named(old).is_empty())) else {
            return Ok(Claims::default());
        };
        let mut claims = Claims { holder: metadata::name(node).to_owned(), ..Claims::default() };
        let networks: Vec<Cidr> = std::iter::once(configured).chain(added(cluster, size)).collect();
        let taken: BTreeSet<Cidr> = cluster.held(PREFIX).iter().filter_map(|text| Cidr::parse(text)).collect();
        let asked: Vec<String> = named(node).into_iter().map(str::to_owned).collect();
        let Some(first) = asked.first() else {
            let next = networks.iter().filter(|_| is_networked(node)).find_map(|all| self.next(*all, size, &taken));
            if let Some(given) = next {
                claims.take.insert(given.key());
                node.set_path(&["spec", "podCIDR"], given.to_string());
                node.set_path(&["spec", "podCIDRs"], value!([(given.to_string())]));
            }
            return Ok(claims);
        };
        // Ignore ranges of another address family and invalid ones, because they are not from this cluster's network.
        let is_ours = |one: &Cidr| networks.iter().any(|all| one.overlaps(*all));
        for one in asked.iter().filter_map(|text| Cidr::parse(text)).filter(is_ours) {
            let refused = if one.prefix != size {
                Some(format!("provided range is not of the size that a node is given, /{size}"))
            } else {
                taken.iter().any(|other| other.overlaps(one)).then(|| "provided range is already allocated".to_owned())
            };
            if let Some(why) = refused {
                let error = FieldError::invalid("spec.podCIDRs", value!([(one.to_string())]), why);
                return Err(Refusal::Invalid(vec![error]));
            }
            claims.take.insert(one.key());
        }
        node.set_path(&["spec", "podCIDR"], first.as_str());
        if node.path(&["spec", "podCIDRs"]).is_none_or(Value::is_empty) {
            node.set_path(&["spec", "podCIDRs"], value!([(first.as_str())]));
        }
        Ok(claims)
    }

    fn release(&self, cluster: &dyn Cluster, node: &Value) -> Claims {
        let keys = named(node).into_iter().filter_map(Cidr::parse).map(Cidr::key);
        // A Node that had a range before ranges were recorded must not release another Node's.
        let own = keys.filter(|key| cluster.holder(key).as_deref() == Some(metadata::name(node)));
        Claims { release: own.collect(), ..Claims::default() }
    }
}

impl Nodes {
    /// The next free range, in turn. So a range is not reused immediately after its release, and concurrent Nodes try
    /// different ones.
    fn next(&self, all: Cidr, size: u8, taken: &BTreeSet<Cidr>) -> Option<Cidr> {
        let span = Cidr::span(size);
        let count = Cidr::span(all.prefix) / span;
        let at = |offset: u64| Cidr { first: all.first + (offset * span) as u32, prefix: size };
        let turn = self.turn.load(Ordering::Relaxed);
        let offset = (turn..turn + count).map(|offset| offset % count).find(|offset| {
            let one = at(*offset);
            // The ranges are sorted and do not overlap, so only the last one that begins before its end can overlap
            // with it.
            let last = Cidr { first: (one.end() - 1) as u32, prefix: u8::MAX };
            taken.range(..=last).next_back().is_none_or(|other| !other.overlaps(one))
        })?;
        self.turn.store((offset + 1) % count, Ordering::Relaxed);
        Some(at(offset))
    }
}
