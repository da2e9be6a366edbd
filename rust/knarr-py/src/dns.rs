//! `Dns`: the cluster's DNS server. Python gives it the records.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use knarr_dns::{Endpoint, Port, Service};
use knarr_io::dns::DnsServer;
use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::prelude::*;

use crate::runtime::runtime;

type Ports = Vec<(String, String, u16)>;

/// Dns(zone): answers queries for names below `zone` ("cluster.local") from its records, and asks upstream servers for
/// others.
#[pyclass(frozen, module = "knarr._core")]
struct Dns(DnsServer);

#[pymethods]
impl Dns {
    #[new]
    fn new(zone: &str) -> Self {
        Dns(DnsServer::new(zone))
    }

    /// Listen on (address, port), for UDP and TCP. Raises OSError.
    fn listen(&self, py: Python<'_>, address: &str, port: u16) -> PyResult<()> {
        let at = SocketAddr::new(parsed(address)?, port);
        let runtime = runtime()?;
        py.detach(|| runtime.block_on(self.0.listen(at))).map_err(|cause| PyOSError::new_err(format!("{at}: {cause}")))
    }

    /// set_upstreams([(address, port)]): the servers for other names, in this order.
    fn set_upstreams(&self, upstreams: Vec<(String, u16)>) -> PyResult<()> {
        let parsed: PyResult<Vec<SocketAddr>> =
            upstreams.iter().map(|(address, port)| upstream(address, *port)).collect();
        self.0.set_upstreams(parsed?);
        Ok(())
    }

    /// A Service with its own addresses. ports: [(name, protocol, number)], protocol in lower case.
    fn put_cluster(&self, namespace: &str, name: &str, addresses: Vec<String>, ports: Ports) -> PyResult<()> {
        let addresses: PyResult<Vec<IpAddr>> = addresses.iter().map(|each| parsed(each)).collect();
        let service = Service::Cluster { addresses: addresses?, ports: listed(ports) };
        self.0.update(|index| index.put(namespace, name, service));
        Ok(())
    }

    /// A headless Service. endpoints: [(address, hostname, ports)].
    fn put_headless(&self, namespace: &str, name: &str, endpoints: Vec<(String, String, Ports)>) -> PyResult<()> {
        let endpoints: PyResult<Vec<Endpoint>> = endpoints
            .into_iter()
            .map(|(address, hostname, ports)| {
                Ok(Endpoint { address: parsed(&address)?, hostname, ports: listed(ports) })
            })
            .collect();
        let service = Service::Headless { endpoints: endpoints? };
        self.0.update(|index| index.put(namespace, name, service));
        Ok(())
    }

    /// A Service that is an alias for another name.
    fn put_external(&self, namespace: &str, name: &str, target: String) {
        self.0.update(|index| index.put(namespace, name, Service::External { name: target }));
    }

    fn remove(&self, namespace: &str, name: &str) {
        self.0.update(|index| index.remove(namespace, name));
    }

    fn put_namespace(&self, namespace: &str) {
        self.0.update(|index| index.put_namespace(namespace));
    }

    fn remove_namespace(&self, namespace: &str) {
        self.0.update(|index| index.remove_namespace(namespace));
    }

    /// (queries answered here, queries forwarded), since the start.
    fn counts(&self) -> (u64, u64) {
        self.0.counts()
    }
}

fn parsed(address: &str) -> PyResult<IpAddr> {
    address.parse().map_err(|_| PyValueError::new_err(format!("{address:?} is not an IP address")))
}

/// A link-local IPv6 address names its interface: `fe80::1%eth0`.
fn upstream(address: &str, port: u16) -> PyResult<SocketAddr> {
    if address.split_once('%').is_none_or(|(ip, _)| ip.parse::<Ipv6Addr>().is_err()) {
        return Ok(SocketAddr::new(parsed(address)?, port));
    }
    let scoped = (address, port).to_socket_addrs().ok().and_then(|mut found| found.next());
    scoped.ok_or_else(|| PyValueError::new_err(format!("{address:?} names an unknown interface")))
}

fn listed(ports: Ports) -> Vec<Port> {
    ports.into_iter().map(|(name, protocol, number)| Port { name, protocol, number }).collect()
}

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Dns>()
}
