//! Assigns cluster addresses and node ports to Services.
//!
//! ```text
//! clusterips/10.96.0.1   held by default/kubernetes
//! nodeports/31000        held by default/web
//! ```
//!
//! Addresses come from the cluster's own range first, then from the ServiceCIDRs (`service_cidr.rs`). The transaction
//! that writes the Service checks that the chosen values are still free.
//!
//! A namespace's share also holds for concurrent writes. The counters `issued/clusterips` and `issued/nodeports` grow
//! with each allocation. A write fails and is decided again if its counter has meanwhile grown by more than the namespace
//! had left. Only this difference matters, so the counters never decrease and need no initial value.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use knarr_schema::admission::CounterContribution;
use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::{FieldError, metadata};
use knarr_value::{Value, value};
use serde::Deserialize;

use crate::network::Network;
use crate::service_cidr;

/// Number of random attempts before the range is searched from its start.
const RANDOM_ATTEMPTS: usize = 32;
/// A namespace may hold at most this multiple of the addresses, or node ports, that remain free.
const SHARE_FACTOR: usize = 16;
/// The minimum share of a namespace, which lets it use all of a tiny range.
const SHARE_MIN: usize = 16;
/// Ranges with at least this many addresses are sampled first, to avoid counting their free addresses.
const SAMPLED_RANGE_SIZE_MIN: usize = 1 << 15;
/// The position of the pods' nameserver in the cluster's own range.
const DNS_OFFSET: u32 = 10;
const ADDRESS_PREFIX: &str = "clusterips/";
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
    Network { address: Ipv4Addr::new(10, 96, 0, 0), prefix: 16 }
}

fn default_node_ports() -> (u16, u16) {
    (30000, 32767)
}

pub fn ip_key(address: Ipv4Addr) -> String {
    format!("{ADDRESS_PREFIX}{address}")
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
    let mut keys = BTreeSet::new();
    if let Ok(address) = service.str_at(&["spec", "clusterIP"]).parse::<Ipv4Addr>() {
        keys.insert(ip_key(address));
    }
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
        let held = old.map(allocated_keys).unwrap_or_default();
        let holder = format!("{}/{}", metadata::text(new, "namespace"), metadata::name(new));
        let mut allocation = Allocation {
            allocator: self,
            cluster,
            held: &held,
            claims: AllocationChanges { holder, ..AllocationChanges::default() },
        };
        if service_type(new) != "ExternalName" {
            allocation.allocate_cluster_ip(new)?;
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

/// The allocation in progress for one write of a Service.
struct Allocation<'a> {
    allocator: &'a ServiceAllocator,
    cluster: &'a dyn Cluster,
    /// The keys that the Service already holds.
    held: &'a BTreeSet<String>,
    claims: AllocationChanges,
}

impl Allocation<'_> {
    fn is_taken(&self, key: &str) -> bool {
        self.claims.take.contains(key) || self.cluster.holder(key).is_some()
    }

    /// Whether this is the DNS address and the Service is outside kube-system. It would get the queries of all pods.
    fn is_reserved(&self, address: Ipv4Addr) -> bool {
        let (base, _, size) = range_layout(self.allocator.service_cidr);
        DNS_OFFSET < size && u32::from(address) == base + DNS_OFFSET && !self.claims.holder.starts_with("kube-system/")
    }

    /// Fails if the namespace would leave too few addresses or node ports for other namespaces.
    fn check_namespace_shares(&mut self, namespace: &str) -> Result<(), Refusal> {
        for (prefix, what) in [(PORT_PREFIX, "nodePort"), (ADDRESS_PREFIX, "serviceIP")] {
            let added = self.added_key_count(prefix);
            if added == 0 || namespace == "kube-system" {
                continue;
            }
            // Read the counter before the keys, so that no allocation is missing from both.
            let counter = format!("issued/{}", prefix.trim_end_matches('/'));
            let issued: i64 = self.cluster.holder(&counter).and_then(|text| text.parse().ok()).unwrap_or(0);
            let remaining = self.remaining_share(namespace, prefix, added);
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

    /// How many more keys with this prefix the namespace may take. Returns a cheaper lower bound if that is far above
    /// `added`.
    fn remaining_share(&self, namespace: &str, prefix: &str, added: usize) -> usize {
        let size = if prefix == PORT_PREFIX {
            (self.allocator.node_ports.0..=self.allocator.node_ports.1).count()
        } else {
            let ranges = outermost_ranges(self.address_ranges());
            let largest = range_layout(ranges[0]).2 as usize;
            if largest >= SAMPLED_RANGE_SIZE_MIN && self.looks_half_free(ranges[0]) {
                return share_headroom(largest / 8 * 7, largest / 8);
            }
            ranges.iter().map(|range| range_layout(*range).2.saturating_sub(2) as usize).sum()
        };
        let allocated = self.cluster.reserved_keys(prefix);
        let free = size.saturating_sub(allocated.len());
        if allocated.len() + added < size / 2 {
            return share_headroom(allocated.len(), free);
        }
        let holders = allocated.iter().filter_map(|value| self.cluster.holder(&format!("{prefix}{value}")));
        share_headroom(holders.filter(|holder| holder.split('/').next() == Some(namespace)).count(), free)
    }

    /// Estimates by sampling whether half of a range is free; counting for each new Service would take quadratic time.
    /// A range with less than an eighth free passes with a probability below 10^-7.
    fn looks_half_free(&self, range: Network) -> bool {
        let (base, _, size) = range_layout(range);
        let span = u64::from(size.saturating_sub(2).max(1));
        let samples = (0..RANDOM_ATTEMPTS).map(|_| Ipv4Addr::from(base + 1 + (self.cluster.random() % span) as u32));
        samples.filter(|address| !self.is_taken(&ip_key(*address))).nth(RANDOM_ATTEMPTS / 2).is_some()
    }

    fn allocate_cluster_ip(&mut self, service: &mut Value) -> Result<(), Refusal> {
        let requested = service.str_at(&["spec", "clusterIP"]).to_owned();
        if requested.is_empty() && service.path(&["spec", "clusterIPs"]).is_some_and(|all| !all.is_empty()) {
            return Ok(()); // validation rejects it later
        }
        // A headless Service without a selector may have endpoints of any family (defaultOnWriteFamilies).
        let any = requested == "None" && service.path(&["spec", "selector"]).is_none_or(Value::is_empty);
        if !any {
            require_single_stack(service)?;
        }
        let given = if requested == "None" {
            requested
        } else if requested.is_empty() {
            let address = self.find_free_address(service.str_at(&["metadata", "name"]))?;
            self.claims.take.insert(ip_key(address));
            address.to_string()
        } else {
            // Not an IP address: validation rejects it later.
            let Ok(address) = requested.parse::<Ipv4Addr>() else { return Ok(()) };
            let key = ip_key(address);
            if !self.held.contains(&key) {
                let why = if !self.address_ranges().into_iter().any(|range| is_usable_address_in(range, address)) {
                    Some("the provided network does not match the current range")
                } else if self.is_taken(&key) {
                    Some("provided IP is already allocated")
                } else {
                    self.is_reserved(address).then_some("provided IP is reserved for a DNS Service in kube-system")
                };
                if let Some(why) = why {
                    let detail = format!("failed to allocate IP {requested}: {why}");
                    let error = FieldError::invalid("spec.clusterIPs", value!([(requested.as_str())]), detail);
                    return Err(Refusal::Invalid(vec![error]));
                }
                self.claims.take.insert(key);
            }
            requested
        };
        service.set_path(&["spec", "clusterIP"], given.as_str());
        if service.path(&["spec", "clusterIPs"]).is_none_or(Value::is_empty) {
            service.set_path(&["spec", "clusterIPs"], value!([(given.as_str())]));
        }
        if service.path(&["spec", "ipFamilyPolicy"]).is_none() {
            service.set_path(&["spec", "ipFamilyPolicy"], if any { "RequireDualStack" } else { "SingleStack" });
        }
        let both = any && matches!(service.str_at(&["spec", "ipFamilyPolicy"]), "PreferDualStack" | "RequireDualStack");
        let families = match service.path(&["spec", "ipFamilies"]).and_then(Value::as_list).unwrap_or(&[]) {
            [] if !both => value!(["IPv4"]),
            [] => value!(["IPv4", "IPv6"]),
            [one] if both && one.as_str() == Some("IPv4") => value!(["IPv4", "IPv6"]),
            [one] if both && one.as_str() == Some("IPv6") => value!(["IPv6", "IPv4"]),
            _ => return Ok(()),
        };
        service.set_path(&["spec", "ipFamilies"], families);
        Ok(())
    }

    /// Returns the configured Service address range and the ranges of all ServiceCIDRs.
    fn address_ranges(&self) -> Vec<Network> {
        let held = self.cluster.reserved_keys(service_cidr::KEY_PREFIX).into_iter();
        let others = held.filter_map(|key| Network::parse(key.rsplit_once('/')?.0));
        [self.allocator.service_cidr].into_iter().chain(others).collect()
    }

    fn find_free_address(&self, name: &str) -> Result<Ipv4Addr, Refusal> {
        let found = self.address_ranges().into_iter().find_map(|range| self.find_free_address_in(range));
        found.ok_or_else(|| {
            Refusal::Failed(format!("failed to allocate a serviceIP for Service {name:?}: range is full"))
        })
    }

    fn find_free_address_in(&self, network: Network) -> Option<Ipv4Addr> {
        let (base, reserved, size) = range_layout(network);
        let free = |offset: u32| {
            let address = Ipv4Addr::from(base + offset);
            (!self.is_reserved(address) && !self.is_taken(&ip_key(address))).then_some(address)
        };
        let span = u64::from(size - 1 - reserved).max(1);
        let mut draws = (0..RANDOM_ATTEMPTS).map(|_| reserved + (self.cluster.random() % span) as u32);
        draws.find_map(&free).or_else(|| (reserved..size - 1).chain(1..reserved).find_map(&free))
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
        // Prefer the Service port as the node port. The built-in load balancer listens on that port on the nodes, so
        // no other Service should get it.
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

/// Rejects a Service that requests IPv6, for which this cluster has no range.
fn require_single_stack(service: &Value) -> Result<(), Refusal> {
    let spec = |field: &str| service.path(&["spec", field]).unwrap_or(&Value::Null);
    let listed = |field| spec(field).as_list().unwrap_or(&[]).iter().map(|one| one.as_str().unwrap_or("")).enumerate();
    let mut errors = Vec::new();
    if spec("ipFamilyPolicy").as_str() == Some("RequireDualStack") {
        let why = "this cluster is not configured for dual-stack services";
        errors.push(FieldError::invalid("spec.ipFamilyPolicy", "RequireDualStack", why));
    }
    for (index, _) in listed("ipFamilies").filter(|(_, family)| *family == "IPv6") {
        errors.push(FieldError::invalid(format!("spec.ipFamilies[{index}]"), "IPv6", "not configured on this cluster"));
    }
    if spec("ipFamilies").is_empty() {
        for (index, _) in listed("clusterIPs").filter(|(_, address)| address.parse::<Ipv6Addr>().is_ok()) {
            let (path, shown) = (format!("spec.clusterIPs[{index}]"), spec("clusterIPs").clone());
            errors.push(FieldError::invalid(path, shown, "IPv6 is not configured on this cluster"));
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Refusal::Invalid(errors)) }
}

/// Returns a range's base address, the first offset for random allocation, and its size.
fn range_layout(Network { address, prefix }: Network) -> (u32, u32, u32) {
    let size = 1u32.checked_shl(32 - u32::from(prefix.min(32))).unwrap_or(u32::MAX);
    let base = u32::from(address) & !(size.wrapping_sub(1));
    // Reserve the lowest addresses for Services that request a specific one.
    let reserved = (size / 16).clamp(16, 256).min(size / 2);
    (base, reserved, size)
}

/// Returns the ranges that no other one contains, the largest first.
fn outermost_ranges(mut ranges: Vec<Network>) -> Vec<Network> {
    ranges.sort_by_key(|range| (range_layout(*range).0, range.prefix));
    ranges.dedup_by(|inner, outer| range_layout(*inner).0 - range_layout(*outer).0 < range_layout(*outer).2);
    ranges.sort_by_key(|range| range.prefix);
    ranges
}

fn is_usable_address_in(network: Network, address: Ipv4Addr) -> bool {
    let (base, _, size) = range_layout(network);
    // A Service gets neither the network's own address nor its broadcast address.
    u32::from(address).checked_sub(base).is_some_and(|offset| offset > 0 && offset < size - 1)
}
