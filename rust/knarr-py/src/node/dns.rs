//! `Dns`: the cluster's DNS server. Python gives it the records.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use knarr_dns::{Endpoint, Port, Service, Upstreams};
use knarr_io::dns::DnsServer;
use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::prelude::*;

use crate::runtime::block_on;

type Ports = Vec<(String, String, u16)>;
type Endpoints = Vec<(String, String, Ports)>;
type Servers = Vec<(String, u16)>;

/// Dns(zone): a DNS server. It answers queries for names below `zone` ("cluster.local") from its own records, and
/// forwards all other queries to upstream servers.
#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Dns(DnsServer);

#[pymethods]
impl Dns {
    #[new]
    fn new(zone: &str) -> Self {
        Dns(DnsServer::new(zone))
    }

    /// Listen on (address, port), for UDP and TCP. Raises OSError.
    fn listen(&self, py: Python<'_>, address: &str, port: u16) -> PyResult<()> {
        let at = SocketAddr::new(parse_address(address)?, port);
        block_on(py, async { self.0.listen(at).await })?.map_err(|cause| PyOSError::new_err(format!("{at}: {cause}")))
    }

    /// Set the upstream servers, as (address, port) in order of preference. `stub_domains` overrides them by domain.
    #[pyo3(signature = (upstreams, stub_domains = None))]
    fn set_upstreams(&self, upstreams: Servers, stub_domains: Option<BTreeMap<String, Servers>>) -> PyResult<()> {
        let servers =
            |all: Servers| all.iter().map(|(address, port)| parse_upstream(address, *port)).collect::<PyResult<_>>();
        let mut upstreams = Upstreams::new(servers(upstreams)?);
        for (domain, stub) in stub_domains.unwrap_or_default() {
            upstreams.add_stub(&domain, servers(stub)?).map_err(PyValueError::new_err)?;
        }
        self.0.set_upstreams(upstreams);
        Ok(())
    }

    /// Set the namespace of each pod on this node, by the pod's address.
    fn set_clients(&self, namespaces: BTreeMap<String, String>) -> PyResult<()> {
        let pods = namespaces.into_iter().map(|(address, namespace)| Ok((parse_address(&address)?, namespace)));
        self.0.set_clients(pods.collect::<PyResult<_>>()?);
        Ok(())
    }

    /// Add or replace a Service with cluster IPs. Each port is (name, lower-case protocol, number).
    #[pyo3(signature = (namespace, name, addresses, ports, endpoints = None))]
    fn put_cluster(
        &self,
        namespace: &str,
        name: &str,
        addresses: Vec<String>,
        ports: Ports,
        endpoints: Option<Endpoints>,
    ) -> PyResult<()> {
        let addresses = addresses.iter().map(|each| parse_address(each)).collect::<PyResult<_>>()?;
        let endpoints = parse_endpoints(endpoints.unwrap_or_default())?;
        let service = Service::Cluster { addresses, ports: to_ports(ports), endpoints };
        self.0.update(|index| index.put(namespace, name, service));
        Ok(())
    }

    /// Add or replace a headless Service. Each endpoint is (address, hostname, ports).
    fn put_headless(&self, namespace: &str, name: &str, endpoints: Endpoints) -> PyResult<()> {
        let service = Service::Headless { endpoints: parse_endpoints(endpoints)? };
        self.0.update(|index| index.put(namespace, name, service));
        Ok(())
    }

    /// Add or replace a headless Service whose name resolves to the `healthy` endpoints. A query from one of the
    /// `others` gets all endpoints.
    fn put_healthy_first(&self, namespace: &str, name: &str, healthy: Endpoints, others: Endpoints) -> PyResult<()> {
        let mut endpoints = parse_endpoints(healthy)?;
        let healthy_count = endpoints.len();
        endpoints.extend(parse_endpoints(others)?);
        self.0.update(|index| index.put(namespace, name, Service::HealthyFirst { endpoints, healthy_count }));
        Ok(())
    }

    /// Add or replace an ExternalName Service.
    fn put_external(&self, namespace: &str, name: &str, target: String) {
        self.0.update(|index| index.put(namespace, name, Service::External { name: target }));
    }

    fn remove(&self, namespace: &str, name: &str) {
        self.0.update(|index| index.remove(namespace, name));
    }

    fn put_namespace(&self, namespace: &str) {
        self.0.update(|index| index.put_namespace(namespace));
    }

    fn put_isolated_namespace(&self, namespace: &str) {
        self.0.update(|index| index.put_isolated_namespace(namespace));
    }

    fn remove_namespace(&self, namespace: &str) {
        self.0.update(|index| index.remove_namespace(namespace));
    }

    /// Return how many queries were answered here, and how many were forwarded.
    fn counts(&self) -> (u64, u64) {
        self.0.query_counts()
    }

    /// Return the outcomes of the queries that were forwarded since the last call. Each stub domain maps to
    /// (answered count, failed count, a sample of the failed names).
    fn take_outcomes(&self) -> BTreeMap<String, (u64, u64, Vec<String>)> {
        let outcomes = self.0.take_outcomes().into_iter();
        outcomes.map(|(domain, each)| (domain, (each.answered, each.failed, each.failed_names.into()))).collect()
    }
}

fn parse_address(address: &str) -> PyResult<IpAddr> {
    address.parse().map_err(|_| PyValueError::new_err(format!("{address:?} is not an IP address")))
}

/// Parses an upstream server. A link-local IPv6 address may name its interface: `fe80::1%eth0`.
fn parse_upstream(address: &str, port: u16) -> PyResult<SocketAddr> {
    if address.split_once('%').is_none_or(|(ip, _)| ip.parse::<Ipv6Addr>().is_err()) {
        return Ok(SocketAddr::new(parse_address(address)?, port));
    }
    let scoped = (address, port).to_socket_addrs().ok().and_then(|mut found| found.next());
    scoped.ok_or_else(|| PyValueError::new_err(format!("{address:?} names an unknown interface")))
}

fn parse_endpoints(endpoints: Endpoints) -> PyResult<Vec<Endpoint>> {
    let mut shared: Arc<[Port]> = Arc::default();
    let mut all = Vec::with_capacity(endpoints.len());
    for (address, hostname, ports) in endpoints {
        let ports = to_ports(ports);
        if *shared != *ports {
            shared = ports.into();
        }
        all.push(Endpoint { address: parse_address(&address)?, hostname, ports: shared.clone() });
    }
    Ok(all)
}

fn to_ports(ports: Ports) -> Vec<Port> {
    ports.into_iter().map(|(name, protocol, number)| Port { name, protocol, number }).collect()
}
