//! Assigns a range of pod addresses to each Node, for each IP family of the cluster.
//!
//! ```text
//! podcidrs/10.244.0.0/24   held by node-1
//! podcidrs/10.244.1.0/24   held by node-2
//! podcidrs/fd00:0044:0000:0001:0000:0000:0000:0000/64   held by node-2
//! ```
//!
//! A Node that asks for a free range gets it; others get the next free one. If none is left, the Node is stored without
//! a range, and the next write to it tries again. Hollow nodes get no range, and neither does a Node whose host has not
//! reported its status yet.
//!
//! Ranges come from the configured pod network, and then from networks that were added to the running cluster. The
//! added networks are in an annotation of the namespace kube-system, where the agents read them too. IPv6 networks have
//! their own annotation.
//!
//! Once a Node's agent reports IPv6 support, the server appends an IPv6 range to the Node's IPv4 range. Assigned ranges
//! change in no other way, and a client may not append the range itself.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, metadata};
use knarr_value::{Value, value};
use serde::Deserialize;

use crate::network::{Family, Network};

const PREFIX: &str = "podcidrs/";
const ADDED_RANGES_ANNOTATION: &str = "knarr.dev/pod-ranges";
const IPV6_RANGES_ANNOTATION: &str = "knarr.dev/pod-ranges-ipv6";
const IPV6_NODE_PREFIX_ANNOTATION: &str = "knarr.dev/node-cidr-mask-size-ipv6";
const IPV6_NODE_PREFIX_DEFAULT: u8 = 64;
/// A Node annotation. Its value is "ready" if the Node's host can give IPv6 addresses to pods.
const IPV6_STATE_ANNOTATION: &str = "knarr.dev/ipv6";
const UNCHANGEABLE: &str = r#"node updates may not change podCIDR except from "" to valid"#;
/// The runtime of a hollow node (in `status.nodeInfo.containerRuntimeVersion`).
const HOLLOW_RUNTIME: &str = "hollow://";
/// How many recently offered ranges to remember. A master creates far fewer Nodes than this at once.
const OFFERS_MAX: usize = 4096;
const RANDOM_TRIES: usize = 32;

/// Assigns ranges of pod addresses.
#[derive(Deserialize)]
#[serde(try_from = "Settings")]
pub struct PodCidrAllocator {
    ranges: Option<(Network, u8)>,
    ipv4: RangePicker,
    ipv6: RangePicker,
}

/// Picks free ranges of one IP family.
#[derive(Default)]
struct RangePicker {
    /// The index of the range to try next.
    next_index: AtomicU64,
    /// The ranges recently offered to Nodes. An entry's high 32 bits are a hash of the Node's uid and the network. Its
    /// low 32 bits are the range's index. The vector is allocated at the first offer.
    offered: OnceLock<Vec<AtomicU64>>,
}

/// The pod networks of one IP family.
struct PodNetworks {
    networks: Vec<Network>,
    /// The prefix length of a Node's range.
    size: u8,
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
            Ok((cluster, node_prefix))
        });
        Ok(Self { ranges: ranges.transpose()?, ipv4: RangePicker::default(), ipv6: RangePicker::default() })
    }
}

fn allocation_key(range: Network) -> String {
    format!("{PREFIX}{}/{}", full_address(range), range.prefix)
}

/// The first address of a range. IPv6 is written in full, so that the keys of neighbouring ranges share a prefix.
fn full_address(range: Network) -> String {
    match range.address(0) {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:04x}")).join(":"),
    }
}

/// The common prefix of [`full_address`] for all ranges inside `range`.
fn shared_start(range: Network) -> String {
    let (address, prefix) = (full_address(range), usize::from(range.prefix));
    match range.family {
        Family::Ipv4 => address.split_inclusive('.').take(prefix.min(24) / 8).collect(),
        // A digit has 4 bits, and a colon follows every 16.
        Family::Ipv6 => address.chars().take(prefix / 4 + prefix / 16).collect(),
    }
}

/// Whether any Node holds a range that overlaps `range`. Ranges assigned under an earlier setting can differ in size.
fn is_taken(range: Network, cluster: &dyn Cluster) -> bool {
    let is_held = |prefix| cluster.holder(&allocation_key(Network::new(range.address(0), prefix))).is_some();
    (0..=range.prefix).rev().any(is_held) || {
        let start = shared_start(range);
        let near = cluster.reserved_keys(&format!("{PREFIX}{start}"));
        near.iter().filter_map(|rest| Network::parse(&format!("{start}{rest}"))).any(|other| other.overlaps(range))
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
/// Kubernetes. Without this step, the reserved range could differ from the range that a reader uses.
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

/// Checks new or changed `podCIDRs`. A Node may have only one range per IP family, so that it cannot reserve all
/// ranges. Assigned ranges must not change.
pub fn validate_pod_cidrs(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.old == Some(scope.value) {
        return;
    }
    let new: Vec<&str> = scope.value.items().iter().filter_map(Value::as_str).collect();
    let old: Vec<&str> = scope.old.map_or(&[][..], Value::items).iter().filter_map(Value::as_str).collect();
    let ipv6_count = new.iter().filter(|range| Family::of(range) == Family::Ipv6).count();
    let are_valid = new.iter().all(|range| Network::parse(range).is_some());
    if are_valid && (ipv6_count > 1 || new.len() - ipv6_count > 1) {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
    if !old.is_empty() && !appends_ipv6(&old, &new) {
        errors.push(FieldError::forbidden(scope.path.text(), UNCHANGEABLE));
    }
}

fn appends_ipv6(old: &[&str], new: &[&str]) -> bool {
    matches!((old, new), ([only], [first, second]) if only == first && Family::of(second) == Family::Ipv6)
}

impl PodNetworks {
    /// Reads a family's networks: the configured network, and each added network that is large enough for one Node's
    /// range. Agents accept the same networks (`knarr.network.pod_routes.pod_ranges`).
    fn read(cluster: &dyn Cluster, family: Family, (configured, ipv4_size): (Network, u8)) -> Self {
        let namespace = cluster.object("namespaces", "kube-system");
        let annotation = |key| namespace.as_ref().map_or("", |found| found.str_at(&["metadata", "annotations", key]));
        let (listed, size) = match family {
            Family::Ipv4 => (annotation(ADDED_RANGES_ANNOTATION), ipv4_size),
            Family::Ipv6 => {
                let size = annotation(IPV6_NODE_PREFIX_ANNOTATION).parse().ok().filter(|size| *size <= 126);
                (annotation(IPV6_RANGES_ANNOTATION), size.unwrap_or(IPV6_NODE_PREFIX_DEFAULT))
            }
        };
        let canonical = |text: &str| Network::parse(text).filter(|network| network.to_string() == text);
        let all = std::iter::once(configured).chain(listed.split(',').filter_map(canonical));
        let networks = all.filter(|network| network.family == family && (8..=size).contains(&network.prefix));
        Self { networks: networks.collect(), size }
    }

    /// Checks a range that a Node requests, and returns the key to reserve.
    fn claim(&self, cluster: &dyn Cluster, range: Network) -> Result<Option<String>, Refusal> {
        let refused = if range.prefix != self.size {
            format!("provided range is not of the size that a node is given, /{}", self.size)
        } else if is_taken(range, cluster) {
            "provided range is already allocated".to_owned()
        } else {
            // A range outside the pod networks is reserved too, because its network may be added later.
            return Ok(Some(allocation_key(range)));
        };
        if !self.networks.iter().any(|network| range.overlaps(*network)) {
            return Ok(None);
        }
        Err(Refusal::Invalid(vec![FieldError::invalid("spec.podCIDRs", value!([(range.to_string())]), refused)]))
    }
}

/// Whether the Node runs real pods. A Node that has not reported its status yet gets its range later.
fn needs_pod_cidr(node: &Value) -> bool {
    let runtime = node.str_at(&["status", "nodeInfo", "containerRuntimeVersion"]);
    !runtime.is_empty() && !runtime.starts_with(HOLLOW_RUNTIME)
}

/// Whether a Node with these ranges should now get one of this family.
fn lacks_range(node: &Value, ranges: &[String], family: Family) -> bool {
    match (family, ranges) {
        (Family::Ipv4, []) => needs_pod_cidr(node),
        (Family::Ipv6, [only]) => {
            Family::of(only) == Family::Ipv4
                && node.str_at(&["metadata", "annotations", IPV6_STATE_ANNOTATION]) == "ready"
        }
        _ => false,
    }
}

impl Behavior for PodCidrAllocator {
    /// Reserves the ranges that a Node requests, if it holds none yet. Then assigns a range for each IP family that the
    /// Node lacks. If no range is free, the next write to the Node tries again.
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        node: &mut Value,
        old: Option<&Value>,
        _subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        let (held, written) = (old.map_or_default(pod_cidrs), pod_cidrs(node));
        if appends_ipv6(&held, &written) {
            return Err(Refusal::Invalid(vec![FieldError::forbidden("spec.podCIDRs", UNCHANGEABLE)]));
        }
        // Allocate nothing if the write changes assigned ranges, because validation rejects that write later.
        let Some(configured) = self.ranges.filter(|_| held.is_empty() || held == written) else {
            return Ok(AllocationChanges::default());
        };
        let mut claims = AllocationChanges { holder: metadata::name(node).to_owned(), ..AllocationChanges::default() };
        if held.is_empty() {
            for range in written.iter().filter_map(|text| Network::parse(text)) {
                claims.take.extend(PodNetworks::read(cluster, range.family, configured).claim(cluster, range)?);
            }
        }
        let mut ranges: Vec<String> = written.into_iter().map(str::to_owned).collect();
        for (family, picker) in [(Family::Ipv4, &self.ipv4), (Family::Ipv6, &self.ipv6)] {
            if !lacks_range(node, &ranges, family) {
                continue;
            }
            let PodNetworks { networks, size } = PodNetworks::read(cluster, family, configured);
            let uid = node.str_at(&["metadata", "uid"]);
            if let Some(given) = networks.iter().find_map(|all| picker.next_free_range(cluster, *all, size, uid)) {
                claims.take.insert(allocation_key(given));
                ranges.push(given.to_string());
            }
        }
        if ranges.len() > held.len() {
            node.set_path(&["spec", "podCIDR"], ranges[0].as_str());
            node.set_path(&["spec", "podCIDRs"], Value::List(ranges.into_iter().map(Value::from).collect()));
        }
        Ok(claims)
    }

    fn release(&self, cluster: &dyn Cluster, node: &Value) -> AllocationChanges {
        let keys = pod_cidrs(node).into_iter().filter_map(Network::parse).map(allocation_key);
        // Release only the keys that this Node holds. If the Node was created before ranges were reserved, another Node
        // may hold the key of the same range.
        let own = keys.filter(|key| cluster.holder(key).as_deref() == Some(metadata::name(node)));
        AllocationChanges { release: own.collect(), ..AllocationChanges::default() }
    }
}

impl RangePicker {
    /// Picks the next free range round-robin. So a released range is not reused at once, and concurrent Nodes try
    /// different ranges. If the Node has just lost a race for a range, the search starts at a random range instead,
    /// because another master is trying the same ranges in the same order.
    fn next_free_range(&self, cluster: &dyn Cluster, all: Network, size: u8, uid: &str) -> Option<Network> {
        let count = all.subnet_count(size);
        let at = |index: u64| all.subnet(size, index % count);

        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((uid, all.address(0)));
        let offers = self.offered.get_or_init(|| (0..OFFERS_MAX).map(|_| AtomicU64::new(0)).collect());
        let offered = &offers[hash as usize % OFFERS_MAX];
        let last = offered.load(Ordering::Relaxed);
        let has_lost = last >> 32 == hash >> 32 && is_taken(at(last), cluster);

        let random = (0..if has_lost { RANDOM_TRIES } else { 0 }).map(|_| cluster.random());
        let next_index = self.next_index.load(Ordering::Relaxed);
        let mut offsets = random.chain(next_index..next_index + count).map(|offset| offset % count);
        let offset = offsets.find(|offset| !is_taken(at(*offset), cluster))?;
        self.next_index.store((offset + 1) % count, Ordering::Relaxed);
        offered.store((hash >> 32 << 32) | offset, Ordering::Relaxed);
        Some(at(offset))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;

    /// A fake cluster in which `keys` are reserved. `reads` counts the keys that were looked at.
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
