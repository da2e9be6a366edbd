//! Assigns cluster addresses and node ports to Services.
//!
//! ```text
//! clusterips/10.96.0.1   held by default/kubernetes
//! clusterips6/fd00::7    held by default/web
//! nodeports/31000        held by default/web
//! ```
//!
//! Addresses come from the cluster's own range first, then from the ServiceCIDRs (`service_cidr.rs`). The transaction
//! that writes the Service checks that the chosen values are still free.
//!
//! A namespace may hold only a share of each of the three pools, even when writes are concurrent. To enforce this, each
//! pool has a counter, such as `issued/clusterips`, that grows with each allocation. A write reads the counter first.
//! If the counter then grows by more than the namespace's remaining share, the write fails and is retried. Only the
//! growth matters, so the counters never decrease and need no initial value.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use knarr_schema::admission::CounterContribution;
use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::{FieldError, metadata};
use knarr_value::Value;
use serde::Deserialize;

use super::families::{resolve_families, to_list};
use crate::network::{Family, Network};
use crate::service_cidr::{self, address_prefix, ip_key};

/// Number of random attempts before the range is searched from its start.
const RANDOM_ATTEMPTS: usize = 32;
/// A namespace may hold at most this many times as many addresses as remain free. The same applies to node ports.
const SHARE_FACTOR: usize = 16;
/// The minimum share of a namespace, which lets it use all of a tiny range.
const SHARE_MIN: usize = 16;
/// Ranges with at least this many addresses are sampled first, to avoid counting their free addresses.
const SAMPLED_RANGE_SIZE_MIN: usize = 1 << 15;
/// The position of the pods' nameserver in the cluster's own range.
const DNS_OFFSET: u128 = 10;
/// Only this many addresses of a range are assigned automatically and counted. A Service may still request any
/// other address of the range explicitly.
const RANGE_SIZE_MAX: u64 = 1 << 48;
const PORT_PREFIX: &str = "nodeports/";
const PORT_TAKEN_MESSAGE: &str = "provided port is already allocated";

/// Allocates the addresses and ports of Services.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAllocator {
    #[serde(default = "default_service_cidr")]
    service_cidr: Network,
    /// The inclusive range of node ports.
    #[serde(default = "default_node_ports")]
    node_ports: (u16, u16),
}

fn default_service_cidr() -> Network {
    Network::new(Ipv4Addr::new(10, 96, 0, 0).into(), 16)
}

fn default_node_ports() -> (u16, u16) {
    (30000, 32767)
}

fn cluster_ips(service: &Value) -> impl Iterator<Item = &str> {
    service.list_at(&["spec", "clusterIPs"]).iter().filter_map(Value::as_str)
}

fn port_key(port: i64) -> String {
    format!("{PORT_PREFIX}{port}")
}

fn service_type(service: &Value) -> &str {
    match service.str_at(&["spec", "type"]) {
        "" => "ClusterIP",
        other => other,
    }
}

pub fn may_have_node_ports(service: &Value) -> bool {
    matches!(service_type(service), "NodePort" | "LoadBalancer")
}

/// Whether node ports are allocated automatically for this Service.
pub fn needs_node_ports(service: &Value) -> bool {
    match service_type(service) {
        "NodePort" => true,
        "LoadBalancer" => {
            service.path(&["spec", "allocateLoadBalancerNodePorts"]).and_then(Value::as_bool).unwrap_or(true)
        }
        _ => false,
    }
}

/// Whether the Service needs a `healthCheckNodePort`.
pub fn needs_health_check(service: &Value) -> bool {
    service_type(service) == "LoadBalancer" && service.str_at(&["spec", "externalTrafficPolicy"]) == "Local"
}

fn health_check_port(service: &Value) -> i64 {
    service.path(&["spec", "healthCheckNodePort"]).and_then(Value::as_i64).unwrap_or(0)
}

pub fn ports(service: &Value) -> &[Value] {
    service.path(&["spec", "ports"]).and_then(Value::as_list).unwrap_or(&[])
}

pub fn node_port(port: &Value) -> i64 {
    port.get("nodePort").and_then(Value::as_i64).unwrap_or(0)
}

/// Every key that a Service has allocated.
fn allocated_keys(service: &Value) -> BTreeSet<String> {
    let mut keys: BTreeSet<String> = cluster_ips(service).filter_map(|text| text.parse().ok()).map(ip_key).collect();
    let ports = ports(service).iter().map(node_port).chain([health_check_port(service)]);
    keys.extend(ports.filter(|port| *port != 0).map(port_key));
    keys
}

/// Returns how many more addresses or ports a namespace may take, given how many it holds and how many are free.
fn share_headroom(held: usize, free: usize) -> usize {
    ((free * SHARE_FACTOR).saturating_sub(held) / (SHARE_FACTOR + 1)).max(SHARE_MIN.saturating_sub(held))
}

impl Behavior for ServiceAllocator {
    /// Allocates missing values and releases unused ones. Values that an update omits have already been filled in
    /// (`prepare.rs`).
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        new: &mut Value,
        old: Option<&Value>,
        subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        if !subresource.is_empty() {
            return Ok(AllocationChanges::default());
        }
        let held = old.map_or_default(allocated_keys);
        let holder = format!("{}/{}", metadata::text(new, "namespace"), metadata::name(new));
        let mut allocation = Allocation {
            allocator: self,
            cluster,
            held: &held,
            ranges: self.address_ranges(cluster),
            claims: AllocationChanges { holder, ..AllocationChanges::default() },
        };
        if service_type(new) != "ExternalName" {
            let has_ipv6_range = allocation.ranges_of(Family::Ipv6).next().is_some();
            resolve_families(new, old, has_ipv6_range).map_err(Refusal::Invalid)?;
            allocation.allocate_cluster_ips(new, old)?;
        }
        if may_have_node_ports(new) {
            allocation.allocate_node_ports(new)?;
        }
        if needs_health_check(new) {
            allocation.allocate_health_check_port(new)?;
        }
        allocation.claims.release = held.difference(&allocated_keys(new)).cloned().collect();
        allocation.check_namespace_shares(metadata::text(new, "namespace"))?;
        Ok(allocation.claims)
    }

    fn release(&self, _: &dyn Cluster, service: &Value) -> AllocationChanges {
        AllocationChanges { release: allocated_keys(service), ..AllocationChanges::default() }
    }
}

impl ServiceAllocator {
    /// Returns the configured Service address range and the ranges of all ServiceCIDRs.
    fn address_ranges(&self, cluster: &dyn Cluster) -> Vec<Network> {
        let held = cluster.reserved_keys(service_cidr::KEY_PREFIX).into_iter();
        let others = held.filter_map(|key| Network::parse_usable(key.rsplit_once('/')?.0));
        [self.service_cidr].into_iter().chain(others).collect()
    }
}

/// The allocation in progress for one write of a Service.
struct Allocation<'a> {
    allocator: &'a ServiceAllocator,
    cluster: &'a dyn Cluster,
    /// The keys that the Service already holds.
    held: &'a BTreeSet<String>,
    ranges: Vec<Network>,
    claims: AllocationChanges,
}

impl Allocation<'_> {
    fn is_taken(&self, key: &str) -> bool {
        self.claims.take.contains(key) || self.cluster.holder(key).is_some()
    }

    /// Whether this is the DNS address and the Service is outside kube-system. With that address, such a Service would
    /// receive the DNS queries of all pods.
    fn is_reserved(&self, address: IpAddr) -> bool {
        self.allocator.service_cidr.offset_of(address) == Some(DNS_OFFSET)
            && !self.claims.holder.starts_with("kube-system/")
    }

    fn ranges_of(&self, family: Family) -> impl Iterator<Item = Network> {
        self.ranges.iter().copied().filter(move |range| range.family == family)
    }

    /// Fails if the namespace would leave too few addresses or node ports for other namespaces.
    fn check_namespace_shares(&mut self, namespace: &str) -> Result<(), Refusal> {
        for family in [None, Some(Family::Ipv4), Some(Family::Ipv6)] {
            let (prefix, what) =
                family.map_or((PORT_PREFIX, "nodePort"), |family| (address_prefix(family), "serviceIP"));
            let added = self.added_key_count(prefix);
            if added == 0 || namespace == "kube-system" {
                continue;
            }
            // Read the counter before the keys. A concurrent allocation then shows either in the keys or as growth of
            // the counter.
            let counter = format!("issued/{}", prefix.trim_end_matches('/'));
            let issued: i64 = self.cluster.holder(&counter).and_then(|text| text.parse().ok()).unwrap_or(0);
            let remaining = self.remaining_share(namespace, family, added);
            if added > remaining {
                return Err(Refusal::Failed(format!(
                    "failed to allocate a {what}: range is full for the namespace {namespace}; the rest is left for others"
                )));
            }
            self.claims.counts.push(CounterContribution {
                counter,
                amount: added as i64,
                max: issued + remaining as i64,
            });
        }
        Ok(())
    }

    /// How many more keys with this prefix the Service holds after the write.
    fn added_key_count(&self, prefix: &str) -> usize {
        let count = |keys: &BTreeSet<String>| keys.iter().filter(|key| key.starts_with(prefix)).count();
        count(&self.claims.take).saturating_sub(count(&self.claims.release))
    }

    /// How many more addresses of `family` the namespace may take. If `family` is None, counts node ports instead. If
    /// the share is far above `added`, the result is only a lower bound, which is cheaper to compute.
    fn remaining_share(&self, namespace: &str, family: Option<Family>, added: usize) -> usize {
        let size = if let Some(family) = family {
            let ranges = outermost_ranges(self.ranges_of(family).collect());
            let largest = range_size(ranges[0]) as usize;
            if largest >= SAMPLED_RANGE_SIZE_MIN && self.looks_half_free(ranges[0]) {
                return share_headroom(largest / 8 * 7, largest / 8);
            }
            ranges.iter().map(|range| usable_count(*range) as usize).sum()
        } else {
            (self.allocator.node_ports.0..=self.allocator.node_ports.1).count()
        };
        let prefix = family.map_or(PORT_PREFIX, address_prefix);
        let allocated = self.cluster.reserved_keys(prefix);
        let free = size.saturating_sub(allocated.len());
        if allocated.len() + added < size / 2 {
            return share_headroom(allocated.len(), free);
        }
        let holders = allocated.iter().filter_map(|value| self.cluster.holder(&format!("{prefix}{value}")));
        share_headroom(holders.filter(|holder| holder.split('/').next() == Some(namespace)).count(), free)
    }

    /// Estimates by sampling whether half of a range is free. An exact count for each new Service would take quadratic
    /// time. If less than an eighth of the range is free, the probability of returning true is below 10^-7.
    fn looks_half_free(&self, range: Network) -> bool {
        let offsets = (0..RANDOM_ATTEMPTS).map(|_| 1 + self.cluster.random() % usable_count(range));
        let samples = offsets.map(|offset| range.address(offset.into()));
        samples.filter(|address| !self.is_taken(&ip_key(*address))).nth(RANDOM_ATTEMPTS / 2).is_some()
    }

    /// Allocates an address for each IP family in which the Service had no address. Validation rejects other changes to
    /// the addresses later.
    fn allocate_cluster_ips(&mut self, service: &mut Value, old: Option<&Value>) -> Result<(), Refusal> {
        let is_headless = |service: &Value| service.str_at(&["spec", "clusterIP"]) == "None";
        let kept_count = old.map_or(0, |old| cluster_ips(old).count());
        let families = service.list_at(&["spec", "ipFamilies"]);
        if is_headless(service) || old.is_some_and(is_headless) || families.len() <= kept_count {
            return Ok(());
        }
        let mut addresses: Vec<String> = cluster_ips(service).map(str::to_owned).collect();
        addresses.resize(families.len(), String::new());
        let shown = to_list(&addresses);
        for (text, family) in addresses.iter_mut().zip(families).skip(kept_count) {
            let address = if let Ok(requested) = text.parse() {
                if let Some(why) = self.why_unavailable(requested) {
                    let detail = format!("failed to allocate IP {text}: {why}");
                    return Err(Refusal::Invalid(vec![FieldError::invalid("spec.clusterIPs", shown, detail)]));
                }
                requested
            } else {
                let family = if family.as_str() == Some("IPv6") { Family::Ipv6 } else { Family::Ipv4 };
                let free = self.find_free_address(family, metadata::name(service))?;
                *text = free.to_string();
                free
            };
            self.claims.take.insert(ip_key(address));
        }
        if kept_count == 0 {
            service.set_path(&["spec", "clusterIP"], addresses[0].as_str());
        }
        service.set_path(&["spec", "clusterIPs"], to_list(&addresses));
        Ok(())
    }

    fn why_unavailable(&self, address: IpAddr) -> Option<&'static str> {
        if !self.ranges.iter().any(|range| is_usable_address_in(*range, address)) {
            Some("the provided network does not match the current range")
        } else if self.is_taken(&ip_key(address)) {
            Some("provided IP is already allocated")
        } else {
            self.is_reserved(address).then_some("provided IP is reserved for a DNS Service in kube-system")
        }
    }

    fn find_free_address(&self, family: Family, name: &str) -> Result<IpAddr, Refusal> {
        let found = self.ranges_of(family).find_map(|range| self.find_free_address_in(range));
        found.ok_or_else(|| {
            Refusal::Failed(format!("failed to allocate a serviceIP for Service {name:?}: range is full"))
        })
    }

    fn find_free_address_in(&self, range: Network) -> Option<IpAddr> {
        // Assign the lowest addresses last, to keep them free for Services that request a specific address.
        let size = range_size(range);
        let start = (size / 16).clamp(16, 256).min(size / 2).max(1);
        let end = usable_count(range) + 1;
        let free = |offset: u64| {
            let address = range.address(offset.into());
            (!self.is_reserved(address) && !self.is_taken(&ip_key(address))).then_some(address)
        };
        let draws = (0..RANDOM_ATTEMPTS).map_while(|_| Some(start + self.cluster.random().checked_rem(end - start)?));
        draws.chain(start..end).chain(1..start).find_map(free)
    }

    fn allocate_node_ports(&mut self, service: &mut Value) -> Result<(), Refusal> {
        let mut errors = Vec::new();
        let mut listed: Vec<Value> = ports(service).to_vec();
        for (index, port) in listed.iter().enumerate() {
            let requested = node_port(port);
            let key = port_key(requested);
            if requested == 0 || self.held.contains(&key) || self.claims.take.contains(&key) {
                continue;
            }
            let path = format!("spec.ports[{index}].nodePort");
            if let Some(why) = self.port_range_error(requested) {
                errors.push(FieldError::invalid(path, requested, why));
            } else if self.is_taken(&key) {
                errors.push(FieldError::invalid(path, requested, PORT_TAKEN_MESSAGE));
            } else {
                self.claims.take.insert(key);
            }
        }
        if !errors.is_empty() {
            return Err(Refusal::Invalid(errors));
        }
        if !needs_node_ports(service) {
            return Ok(());
        }
        // The built-in load balancer listens on the Service's port on the nodes. So prefer that number as the node
        // port, to keep other Services from getting it.
        let listens_on_nodes =
            service_type(service) == "LoadBalancer" && service.str_at(&["spec", "loadBalancerClass"]).is_empty();
        // Ports with the same number and different protocols share a node port, just like they share an address.
        let number = |port: &Value| port.get("port").and_then(Value::as_i64);
        let protocol = |port: &Value| port.str_at(&["protocol"]).to_owned();
        let mut by_number: BTreeMap<Option<i64>, BTreeMap<String, i64>> = BTreeMap::new();
        for port in listed.iter().filter(|port| node_port(port) != 0) {
            by_number.entry(number(port)).or_default().entry(protocol(port)).or_insert(node_port(port));
        }
        for port in listed.iter_mut().filter(|port| node_port(port) == 0) {
            let by_protocol = by_number.entry(number(port)).or_default();
            let shared = by_protocol.iter().find(|(other, _)| **other != protocol(port));
            let assigned = shared.map_or_else(
                || self.reserve_preferred_or_free_port(number(port).filter(|_| listens_on_nodes)),
                |(_, shared)| Ok(*shared),
            )?;
            by_protocol.entry(protocol(port)).or_insert(assigned);
            port.set_path(&["nodePort"], assigned);
        }
        if !listed.is_empty() {
            service.set_path(&["spec", "ports"], Value::List(listed));
        }
        Ok(())
    }

    fn port_range_error(&self, port: i64) -> Option<String> {
        let (first, last) = self.allocator.node_ports;
        (port < i64::from(first) || port > i64::from(last))
            .then(|| format!("provided port is not in the valid range. The range of valid ports is {first}-{last}"))
    }

    fn allocate_health_check_port(&mut self, service: &mut Value) -> Result<(), Refusal> {
        let requested = health_check_port(service);
        let key = port_key(requested);
        if requested == 0 {
            let port = self.reserve_free_port()?;
            service.set_path(&["spec", "healthCheckNodePort"], port);
        } else if !self.held.contains(&key) {
            let why =
                self.port_range_error(requested).or_else(|| self.is_taken(&key).then(|| PORT_TAKEN_MESSAGE.to_owned()));
            if let Some(why) = why {
                let message = format!("failed to allocate requested HealthCheck NodePort {requested}: {why}");
                return Err(Refusal::Failed(message));
            }
            self.claims.take.insert(key);
        }
        Ok(())
    }

    fn reserve_preferred_or_free_port(&mut self, preferred: Option<i64>) -> Result<i64, Refusal> {
        let is_free = |port: &i64| self.port_range_error(*port).is_none() && !self.is_taken(&port_key(*port));
        let Some(port) = preferred.filter(is_free) else { return self.reserve_free_port() };
        self.claims.take.insert(port_key(port));
        Ok(port)
    }

    fn reserve_free_port(&mut self) -> Result<i64, Refusal> {
        let (first, last) = (i64::from(self.allocator.node_ports.0), i64::from(self.allocator.node_ports.1));
        let size = last - first + 1;
        let reserved = (size / 32).clamp(16, 128).min(size / 2);
        let span = (size - reserved).max(1) as u64;
        let free = |port: &i64| !self.is_taken(&port_key(*port));
        let mut draws = (0..RANDOM_ATTEMPTS).map(|_| first + reserved + (self.cluster.random() % span) as i64);
        let found = draws.find(free).or_else(|| (first + reserved..=last).chain(first..first + reserved).find(free));
        let port = found.ok_or_else(|| Refusal::Failed("failed to allocate a nodePort: range is full".to_owned()))?;
        self.claims.take.insert(port_key(port));
        Ok(port)
    }
}

fn range_size(range: Network) -> u64 {
    range.last_offset().min((RANGE_SIZE_MAX - 1).into()) as u64 + 1
}

/// The offset of the last address that a Service may have. Only IPv4 has a broadcast address.
fn last_usable_offset(range: Network) -> u128 {
    range.last_offset() - u128::from(range.family == Family::Ipv4)
}

/// How many addresses of a range are assigned. They start at offset 1, after the network's own address.
fn usable_count(range: Network) -> u64 {
    last_usable_offset(range).min((RANGE_SIZE_MAX - 1).into()) as u64
}

/// Returns the ranges that are not inside another range, the largest first.
fn outermost_ranges(mut ranges: Vec<Network>) -> Vec<Network> {
    ranges.sort();
    ranges.dedup_by(|inner, outer| outer.overlaps(*inner));
    ranges.sort_by_key(|range| range.prefix);
    ranges
}

fn is_usable_address_in(range: Network, address: IpAddr) -> bool {
    range.offset_of(address).is_some_and(|offset| (1..=last_usable_offset(range)).contains(&offset))
}
