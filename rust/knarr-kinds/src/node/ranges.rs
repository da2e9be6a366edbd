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

use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};

use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, metadata};
use knarr_value::{Value, value};
use serde::Deserialize;

use crate::network::Network;

const PREFIX: &str = "podcidrs/";
const ADDED_RANGES_ANNOTATION: &str = "knarr.dev/pod-ranges";
/// The runtime of a hollow node (in `status.nodeInfo.containerRuntimeVersion`).
const HOLLOW_RUNTIME: &str = "hollow://";
/// The number of recent range offers to remember, far more than the Nodes that a master creates at once.
const OFFERS_MAX: usize = 4096;
const RANDOM_TRIES: usize = 32;

/// Assigns ranges of pod addresses.
#[derive(Deserialize)]
#[serde(try_from = "Settings")]
pub struct PodCidrAllocator {
    ranges: Option<(Cidr, u8)>,
    /// The index of the range to try next.
    next_index: AtomicU64,
    /// The ranges recently offered to Nodes. Each entry packs 32 bits of the uid's hash and the range's first address.
    offered: Vec<AtomicU64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    /// The network of all pods, and the prefix length of each node's range. None: Nodes get no ranges.
    pod_ranges: Option<(Network, u8)>,
}

impl TryFrom<Settings> for PodCidrAllocator {
    type Error = String;

    fn try_from(settings: Settings) -> Result<Self, String> {
        let ranges = settings.pod_ranges.map(|(cluster, node_prefix)| {
            if !(cluster.prefix..=30).contains(&node_prefix) {
                return Err(format!("a node's /{node_prefix} does not fit into the pods' /{}", cluster.prefix));
            }
            Ok((Cidr::new(cluster.address, cluster.prefix), node_prefix))
        });
        let offered = (0..OFFERS_MAX).map(|_| AtomicU64::new(0)).collect();
        Ok(Self { ranges: ranges.transpose()?, next_index: AtomicU64::new(0), offered })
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
        Self { first: u32::from(address) & !(Self::address_count(prefix) - 1) as u32, prefix }
    }

    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= 32)?;
        Some(Self::new(address.parse().ok()?, prefix))
    }

    fn address_count(prefix: u8) -> u64 {
        1 << (32 - u32::from(prefix.min(32)))
    }

    /// The exclusive end of the range.
    fn end(self) -> u64 {
        u64::from(self.first) + Self::address_count(self.prefix)
    }

    fn overlaps(self, other: Self) -> bool {
        u64::from(self.first) < other.end() && u64::from(other.first) < self.end()
    }

    fn allocation_key(self) -> String {
        format!("{PREFIX}{self}")
    }

    /// Whether a Node holds an overlapping range. Ranges from an earlier setting can be larger or smaller.
    fn is_taken(self, cluster: &dyn Cluster) -> bool {
        let address = Ipv4Addr::from(self.first);
        let is_held = |prefix| cluster.holder(&Self::new(address, prefix).allocation_key()).is_some();
        (0..=self.prefix).rev().any(is_held) || {
            let octets = address.octets().into_iter().take(usize::from(self.prefix.min(24) / 8));
            let start: String = octets.map(|octet| format!("{octet}.")).collect();
            let near = cluster.reserved_keys(&format!("{PREFIX}{start}"));
            near.iter().filter_map(|rest| Self::parse(&format!("{start}{rest}"))).any(|other| other.overlaps(self))
        }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.first), self.prefix)
    }
}

/// The ranges in a Node's spec.
fn pod_cidrs(node: &Value) -> Vec<&str> {
    let listed = node.list_at(&["spec", "podCIDRs"]);
    let listed: Vec<&str> = listed.iter().filter_map(Value::as_str).filter(|text| !text.is_empty()).collect();
    match node.str_at(&["spec", "podCIDR"]) {
        one if listed.is_empty() && !one.is_empty() => vec![one],
        _ => listed,
    }
}

/// Makes `podCIDR` the first of `podCIDRs`, if a write changes either. If they disagree, `podCIDR` wins, as in
/// Kubernetes. Otherwise the range that is reserved could differ from the one that a reader uses.
pub fn sync_pod_cidrs(node: &mut Value, old: Option<&Value>) {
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

/// Checks that new or changed `podCIDRs` have one range per IP family, so that no node can reserve all ranges.
pub fn validate_one_cidr_per_family(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let ranges = scope.value.items();
    let ipv6_count = ranges.iter().filter_map(Value::as_str).filter(|range| range.contains(':')).count();
    if scope.old != Some(scope.value) && (ipv6_count > 1 || ranges.len() - ipv6_count > 1) {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
}

/// The networks that were added to the cluster and hold at least one range of this size. Agents accept the same ones
/// (`knarr.network.pod_routes.pod_ranges`).
fn added_networks(cluster: &dyn Cluster, size: u8) -> Vec<Cidr> {
    let Some(namespace) = cluster.object("namespaces", "kube-system") else { return Vec::new() };
    let canonical = |text: &str| Cidr::parse(text).filter(|network| network.to_string() == text);
    let listed =
        namespace.str_at(&["metadata", "annotations", ADDED_RANGES_ANNOTATION]).split(',').filter_map(canonical);
    listed.filter(|network| (8..=size).contains(&network.prefix)).collect()
}

/// Whether the Node runs real pods. A Node that has not reported its status yet gets its range later.
fn needs_pod_cidr(node: &Value) -> bool {
    let runtime = node.str_at(&["status", "nodeInfo", "containerRuntimeVersion"]);
    !runtime.is_empty() && !runtime.starts_with(HOLLOW_RUNTIME)
}

impl Behavior for PodCidrAllocator {
    /// Reserves the ranges that a new Node requests, or assigns a free range. Assigned ranges never change. If none is
    /// free, the next write to the Node tries again.
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        node: &mut Value,
        old: Option<&Value>,
        _subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        let Some((configured, size)) = self.ranges.filter(|_| old.is_none_or(|old| pod_cidrs(old).is_empty())) else {
            return Ok(AllocationChanges::default());
        };
        let mut claims = AllocationChanges { holder: metadata::name(node).to_owned(), ..AllocationChanges::default() };
        let networks: Vec<Cidr> = std::iter::once(configured).chain(added_networks(cluster, size)).collect();
        let requested: Vec<String> = pod_cidrs(node).into_iter().map(str::to_owned).collect();
        let Some(first) = requested.first() else {
            if !needs_pod_cidr(node) {
                return Ok(claims);
            }
            let uid = node.str_at(&["metadata", "uid"]);
            if let Some(given) = networks.iter().find_map(|all| self.next_free_range(cluster, *all, size, uid)) {
                claims.take.insert(given.allocation_key());
                node.set_path(&["spec", "podCIDR"], given.to_string());
                node.set_path(&["spec", "podCIDRs"], value!([(given.to_string())]));
            }
            return Ok(claims);
        };
        // Ignore ranges of another address family and invalid ones, because they are not from this cluster's network.
        for one in requested.iter().filter_map(|text| Cidr::parse(text)) {
            if !networks.iter().any(|all| one.overlaps(*all)) {
                // Accept a range outside the pod networks, and reserve it if possible: its network may be added later.
                claims.take.extend((one.prefix == size && !one.is_taken(cluster)).then(|| one.allocation_key()));
                continue;
            }
            let refused = if one.prefix != size {
                Some(format!("provided range is not of the size that a node is given, /{size}"))
            } else {
                one.is_taken(cluster).then(|| "provided range is already allocated".to_owned())
            };
            if let Some(why) = refused {
                let error = FieldError::invalid("spec.podCIDRs", value!([(one.to_string())]), why);
                return Err(Refusal::Invalid(vec![error]));
            }
            claims.take.insert(one.allocation_key());
        }
        node.set_path(&["spec", "podCIDR"], first.as_str());
        if node.path(&["spec", "podCIDRs"]).is_none_or(Value::is_empty) {
            node.set_path(&["spec", "podCIDRs"], value!([(first.as_str())]));
        }
        Ok(claims)
    }

    fn release(&self, cluster: &dyn Cluster, node: &Value) -> AllocationChanges {
        let keys = pod_cidrs(node).into_iter().filter_map(Cidr::parse).map(Cidr::allocation_key);
        // Release only keys that this Node holds: if it predates reservations, another Node may hold its range.
        let own = keys.filter(|key| cluster.holder(key).as_deref() == Some(metadata::name(node)));
        AllocationChanges { release: own.collect(), ..AllocationChanges::default() }
    }
}

impl PodCidrAllocator {
    /// Picks the next free range round-robin, so that a released range is not reused at once and concurrent Nodes try
    /// different ones. If the Node has just lost a race for a range, another master is at the same position, so the
    /// search starts at a random range.
    fn next_free_range(&self, cluster: &dyn Cluster, all: Cidr, size: u8, uid: &str) -> Option<Cidr> {
        let span = Cidr::address_count(size);
        let count = Cidr::address_count(all.prefix) / span;
        let at = |offset: u64| Cidr { first: all.first + (offset * span) as u32, prefix: size };

        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(uid);
        let offered = &self.offered[hash as usize % OFFERS_MAX];
        let last = offered.load(Ordering::Relaxed);
        let has_lost = last >> 32 == hash >> 32 && Cidr { first: last as u32, prefix: size }.is_taken(cluster);

        let random = (0..if has_lost { RANDOM_TRIES } else { 0 }).map(|_| cluster.random());
        let next_index = self.next_index.load(Ordering::Relaxed);
        let mut offsets = random.chain(next_index..next_index + count).map(|offset| offset % count);
        let offset = offsets.find(|offset| !at(*offset).is_taken(cluster))?;
        self.next_index.store((offset + 1) % count, Ordering::Relaxed);
        offered.store((hash >> 32 << 32) | u64::from(at(offset).first), Ordering::Relaxed);
        Some(at(offset))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;

    /// `reads` counts the keys that were looked at.
    #[derive(Default)]
    struct Held {
        keys: BTreeSet<String>,
        reads: AtomicU64,
    }

    impl Cluster for Held {
        fn holder(&self, key: &str) -> Option<String> {
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.keys.get(key).cloned()
        }

        fn reserved_keys(&self, prefix: &str) -> Vec<String> {
            let found: Vec<_> = self.keys.iter().filter_map(|key| key.strip_prefix(prefix)).map(String::from).collect();
            self.reads.fetch_add(found.len() as u64, Ordering::Relaxed);
            found
        }

        fn object(&self, _plural: &str, _name: &str) -> Option<Arc<Value>> {
            None
        }

        fn random(&self) -> u64 {
            self.reads.load(Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
        }
    }

    fn master(size: u8) -> PodCidrAllocator {
        let settings = format!(r#"{{"podRanges":["10.0.0.0/8",{size}]}}"#);
        serde_json::from_str(&settings).expect("settings")
    }

    fn offer(master: &PodCidrAllocator, held: &Held, uid: &str) -> String {
        let status = value!({ "nodeInfo": { "containerRuntimeVersion": "containerd://2" } });
        let mut node = value!({ "metadata": { "name": "n", "uid": uid }, "status": status });
        let claims = master.allocate(held, &mut node, None, "").expect("no refusal");
        claims.take.into_iter().next().expect("a range")
    }

    #[test]
    fn the_slowest_master_does_not_lose_every_range_to_the_others() {
        let (masters, mut held) = ([master(24), master(24), master(24)], Held::default());
        let mut created = [0; 3];
        for _ in 0..300 {
            let offers = [0, 1, 2].map(|one| offer(&masters[one], &held, &format!("{one}-{}", created[one])));
            for (count, key) in created.iter_mut().zip(offers) {
                *count += usize::from(held.keys.insert(key));
            }
        }
        assert!(created.iter().all(|count| *count > 290), "{created:?}");
    }

    #[test]
    fn a_range_costs_the_same_in_a_large_cluster() {
        let (master, mut held) = (master(24), Held::default());
        for number in 0..1000 {
            held.reads.store(0, Ordering::Relaxed);
            assert!(held.keys.insert(offer(&master, &held, &number.to_string())));
            assert!(held.reads.load(Ordering::Relaxed) < 30);
        }
    }

    #[test]
    fn a_range_outside_the_networks_is_accepted_and_reserved_if_it_is_free() {
        let held = Held { keys: BTreeSet::from([format!("{PREFIX}172.16.1.0/24")]), ..Held::default() };
        for (range, is_reserved) in [("172.16.0.0/24", true), ("172.16.1.0/24", false), ("172.17.0.0/16", false)] {
            let mut node = value!({ "metadata": { "name": "n" }, "spec": { "podCIDR": range } });
            let claims = master(24).allocate(&held, &mut node, None, "").expect("no refusal");
            let taken: Vec<_> = claims.take.into_iter().collect();
            assert_eq!(taken, Vec::from_iter(is_reserved.then(|| format!("{PREFIX}{range}"))));
        }
    }

    #[test]
    fn ranges_of_other_sizes_are_avoided() {
        for (size, earlier, expected) in [
            (24, "10.0.0.0/15", "10.2.0.0/24"),
            (24, "10.0.0.192/26", "10.0.1.0/24"),
            (26, "10.0.0.32/27", "10.0.0.64/26"),
            (22, "10.0.3.0/24", "10.0.4.0/22"),
        ] {
            let held = Held { keys: BTreeSet::from([format!("{PREFIX}{earlier}")]), ..Held::default() };
            assert_eq!(offer(&master(size), &held, "a"), format!("{PREFIX}{expected}"));
        }
    }
}
