//! The records of the cluster's zone. Its names, read from the right:
//!
//! ```text
//!                        NAME.NAMESPACE.svc.ZONE      A/AAAA and SRV of a Service; CNAME of an ExternalName
//!                  LABEL.NAME.NAMESPACE.svc.ZONE      A/AAAA and SRV of one endpoint
//!        _PORT._PROTOCOL.NAME.NAMESPACE.svc.ZONE      the same for one port
//!                     A-B-C-D.NAMESPACE.pod.ZONE      A with the address A.B.C.D
//!                               dns-version.ZONE      TXT, the version of the specification
//!                                    ns.dns.ZONE      A of the server
//!                                           ZONE      SOA and NS
//! ```
//!
//! Source: CoreDNS 1.12, `plugin/kubernetes` with `pods insecure`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::index::{Endpoint, Index, Port, Service};

/// Seconds that an answer may be kept. Short, because endpoints come and go.
const TTL: u32 = 5;
/// The longest chain of aliases that is followed.
const ALIASES_MAX: usize = 11;
/// Maximum number of endpoint and port pairs that a query visits. Less than a tenth of that fits into a response.
const TARGETS_MAX: usize = 65_536;
const SPECIFICATION: &str = "1.1.0";
/// The namespace and name of this DNS server's own Service.
const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");

/// The records of one type for an existing name. The list may be empty.
#[derive(Default)]
pub(crate) struct Records {
    pub answers: Vec<Record>,
    pub additional: Vec<Record>,
}

/// An address and port that a name leads to.
struct Target<'a> {
    endpoint: Option<&'a Endpoint>,
    address: IpAddr,
    port: Option<u16>,
}

pub(crate) struct Zone<'a> {
    pub index: &'a Index,
    /// The cluster domain, in lower case and without the trailing dot.
    pub domain: &'a str,
    /// The offset by which a name's records are rotated, for load balancing.
    pub rotation: u32,
    /// The maximum number of records to build for a large Service. It is slightly more than a response can hold.
    pub records_max: usize,
    /// The address that the query came from.
    pub client: Option<IpAddr>,
    /// The namespace of the pod with that address. It is empty for others, such as pods in the host's network.
    pub namespace: &'a str,
}

impl Zone<'_> {
    /// The labels in front of the domain; None if the name is outside the zone.
    fn strip_domain<'n>(&self, labels: &'n [&'n str]) -> Option<&'n [&'n str]> {
        let (inner, domain) = labels.split_at(labels.len().checked_sub(self.domain.split('.').count())?);
        domain.iter().copied().eq(self.domain.split('.')).then_some(inner)
    }

    pub fn contains(&self, name: &Name) -> bool {
        with_labels(name, |labels| self.strip_domain(labels).is_some())
    }

    /// The names of an address, if `name` is a reverse name and the cluster has that address.
    pub fn reverse_lookup(&self, name: &Name, kind: RecordType) -> Option<Records> {
        let names = self.index.reverse_names(with_labels(name, parse_reverse_name)?, self.records_max);
        let data = names
            .iter()
            .filter_map(|each| self.qualified_name(&format!("{each}.svc")))
            .map(|each| RData::PTR(PTR(each)));
        (!names.is_empty()).then(|| records_of_type(name, kind, data))
    }

    /// Resolves a name, or returns None if it does not exist. Follows aliases within the zone. If an alias leads to no
    /// records, the answer is empty.
    pub fn resolve(&self, name: &Name, kind: RecordType) -> Option<Records> {
        let mut found = self.look_up(name, kind).or_else(|| self.alias_past_tenant(name, kind))?;
        while let Some(target) = unresolved_alias(&found.answers, kind).filter(|target| self.contains(target)) {
            match self.look_up(target, kind) {
                Some(more) if !more.answers.is_empty() && found.answers.len() <= ALIASES_MAX => {
                    found.answers.extend(more.answers);
                }
                _ => return Some(Records::default()),
            }
        }
        Some(found)
    }

    /// Ends a resolver's search before it reaches a tenant's Service.
    ///
    /// A pod in `shop` looks up `example.dev` as `example.dev.shop.svc.ZONE`, then as `example.dev.svc.ZONE`, and only
    /// later as it stands. So the tenant `dev` could capture that name with a Service `example`. If it has one, the
    /// first query gets an alias for the outside name.
    fn alias_past_tenant(&self, name: &Name, kind: RecordType) -> Option<Records> {
        let outside = with_labels(name, |labels| {
            let [searched @ .., own, "svc"] = self.strip_domain(labels)? else { return None };
            let [.., _, tenant] = searched else { return None };
            let is_first =
                if self.namespace.is_empty() { self.index.has_namespace(own) } else { *own == self.namespace };
            (is_first && tenant != own && self.index.is_isolated(tenant)).then(|| searched.join("."))
        })?;
        self.look_up(&self.qualified_name(&format!("{outside}.svc"))?, kind)?;
        let target = Name::from_ascii(format!("{outside}.")).ok()?;
        Some(records_of_type(name, RecordType::CNAME, [RData::CNAME(CNAME(target))]))
    }

    pub fn start_of_authority(&self) -> Option<Record> {
        let soa =
            SOA::new(self.qualified_name("ns.dns")?, self.qualified_name("hostmaster")?, 1, 7200, 1800, 86400, TTL);
        Some(Record::from_rdata(Name::from_ascii(format!("{}.", self.domain)).ok()?, TTL, RData::SOA(soa)))
    }

    fn qualified_name(&self, inner: &str) -> Option<Name> {
        Name::from_ascii(format!("{inner}.{}.", self.domain)).ok()
    }

    fn look_up(&self, name: &Name, kind: RecordType) -> Option<Records> {
        with_labels(name, |labels| match self.strip_domain(labels)? {
            [] if kind == RecordType::NS => self.name_server_records(name),
            [] => Some(records_of_type(name, kind, self.start_of_authority().map(|soa| soa.data))),
            ["svc" | "pod"] => Some(Records::default()),
            ["dns-version"] => {
                let text = TXT::try_new(std::iter::once(SPECIFICATION.as_bytes())).ok()?;
                Some(records_of_type(name, kind, [RData::TXT(text)]))
            }
            ["ns", "dns"] => Some(records_of_type(name, kind, self.server_addresses())),
            [namespace, "svc" | "pod"] => self.index.has_namespace(namespace).then(Records::default),
            [dashed, namespace, "pod"] if self.index.has_namespace(namespace) => {
                Some(records_of_type(name, kind, [RData::from(parse_dashed_address(dashed)?)]))
            }
            [rest @ .., service, namespace, "svc"] => match self.index.get(namespace, service)? {
                Service::External { name: target } if rest.is_empty() => alias_records(name, kind, target),
                found => self.target_records(name, kind, (service, namespace), self.targets(found, rest, kind)?),
            },
            _ => None,
        })
    }

    fn server_addresses(&self) -> impl Iterator<Item = RData> {
        self.index.get(DNS_SERVICE.0, DNS_SERVICE.1).into_iter().flat_map(Service::addresses).copied().map(RData::from)
    }

    fn name_server_records(&self, name: &Name) -> Option<Records> {
        let server = self.qualified_name(&format!("{}.{}.svc", DNS_SERVICE.1, DNS_SERVICE.0))?;
        let additional = self.server_addresses().map(|data| Record::from_rdata(server.clone(), TTL, data)).collect();
        Some(Records { additional, ..records_of_type(name, RecordType::NS, [RData::NS(NS(server))]) })
    }

    fn target_records<'s>(
        &self,
        name: &Name,
        kind: RecordType,
        (service, namespace): (&str, &str),
        targets: impl Iterator<Item = Target<'s>>,
    ) -> Option<Records> {
        let mut targets = targets.take(TARGETS_MAX);
        let first: Vec<_> = targets.by_ref().take(100).collect();
        let weight = 100u16.checked_div(first.len() as u16)?;
        let (targets, mut addresses) = (first.into_iter().chain(targets), BTreeSet::new());
        if kind != RecordType::SRV {
            let asked = |address: &IpAddr| kind == RecordType::ANY || RData::from(*address).record_type() == kind;
            let unique = targets.map(|each| each.address).filter(asked).filter(|each| addresses.insert((None, *each)));
            return Some(records_of_type(name, kind, unique.take(self.records_max).map(RData::from)));
        }
        let (mut found, mut ports) = (Records::default(), BTreeSet::new());
        for Target { endpoint, address, port } in targets {
            let Some(port) = port else { continue };
            let label = endpoint.map(Endpoint::label);
            let host = || {
                let prefix = label.as_ref().map_or_default(|label| format!("{label}."));
                self.qualified_name(&format!("{prefix}{service}.{namespace}.svc"))
            };
            if addresses.len() < self.records_max && addresses.insert((label.clone(), address)) {
                found.additional.extend(host().map(|host| Record::from_rdata(host, TTL, RData::from(address))));
            }
            if ports.insert((label.clone(), port)) {
                let data = host().map(|host| RData::SRV(SRV::new(0, weight, port, host)));
                found.answers.extend(data.map(|data| Record::from_rdata(name.clone(), TTL, data)));
            }
            if ports.len() == self.records_max {
                break;
            }
        }
        Some(found)
    }

    /// Resolves `rest`.SERVICE to the Service itself, an endpoint, or a port. Only SRV queries get every port.
    fn targets<'s>(
        &self,
        service: &'s Service,
        rest: &[&'s str],
        kind: RecordType,
    ) -> Option<impl Iterator<Item = Target<'s>>> {
        let (label, port, protocol) = match *rest {
            [] => (None, "", ""),
            [label] => (Some(label), "", ""),
            [port, protocol] => (None, port, protocol),
            _ => return None,
        };
        let [port, protocol] = [port, protocol].map(|each| each.trim_prefix('_'));
        let mut hosts: Vec<(Option<&Endpoint>, IpAddr, &[Port])> = match service {
            Service::Cluster { addresses, ports, .. } if label.is_none() => {
                addresses.iter().map(|address| (None, *address, &ports[..])).collect()
            }
            _ => {
                let dashed = label.and_then(parse_dashed_address);
                let is_named = |each: &&Endpoint| {
                    label.is_none_or(|label| {
                        each.hostname == label || (dashed == Some(each.address) && each.label() == label)
                    })
                };
                let endpoints = if label.is_some() { service.endpoints() } else { service.endpoints_for(self.client) };
                endpoints.iter().filter(is_named).map(|each| (Some(each), each.address, &*each.ports)).collect()
            }
        };
        let is_asked = move |each: &&Port| {
            (port.is_empty() || port == each.name) && (protocol.is_empty() || protocol == each.protocol)
        };
        // Cache the last port search, because the endpoints of a slice share their port list.
        let mut last: (&[Port], Rc<[Option<u16>]>) = (&[], Rc::default());
        let mut numbers = move |ports: &'s [Port]| {
            if ports.is_empty() {
                return Rc::from_iter((port.is_empty() && protocol.is_empty()).then_some(None));
            }
            if !std::ptr::eq(last.0, ports) {
                let count = if kind == RecordType::SRV { usize::MAX } else { 1 };
                last = (ports, ports.iter().filter(is_asked).take(count).map(|each| Some(each.number)).collect());
            }
            last.1.clone()
        };
        let by = (self.rotation as usize).checked_rem(hosts.len())?;
        hosts.rotate_left(by);
        Some(hosts.into_iter().flat_map(move |(endpoint, address, ports)| {
            let numbers = numbers(ports);
            (0..numbers.len()).map(move |index| Target { endpoint, address, port: numbers[index] })
        }))
    }
}

/// The CNAME record of an ExternalName Service. None if its target is an IP address.
fn alias_records(name: &Name, kind: RecordType, target: &str) -> Option<Records> {
    if target.parse::<IpAddr>().is_ok() {
        return None;
    }
    let target = Name::from_ascii(format!("{}.", target.trim_end_matches('.'))).ok();
    let data = target.filter(|_| matches!(kind, RecordType::A | RecordType::AAAA | RecordType::CNAME));
    Some(records_of_type(name, RecordType::CNAME, data.map(|target| RData::CNAME(CNAME(target)))))
}

/// Returns the target of the last record if that record is a CNAME and the query asked for another record type.
pub(crate) fn unresolved_alias(answers: &[Record], kind: RecordType) -> Option<&Name> {
    match &answers.last()?.data {
        RData::CNAME(CNAME(target)) if kind != RecordType::CNAME => Some(target),
        _ => None,
    }
}

/// Builds answers from the items of `data` that have the requested type.
fn records_of_type(name: &Name, kind: RecordType, data: impl IntoIterator<Item = RData>) -> Records {
    let requested = data.into_iter().filter(|each| kind == RecordType::ANY || each.record_type() == kind);
    Records {
        answers: requested.map(|each| Record::from_rdata(name.clone(), TTL, each)).collect(),
        additional: Vec::new(),
    }
}

/// Passes the lower-case labels of a name to the callback `with`.
fn with_labels<T>(name: &Name, with: impl FnOnce(&[&str]) -> T) -> T {
    let lower = name.to_lowercase();
    with(&lower.iter().map(|label| std::str::from_utf8(label).unwrap_or("\u{fffd}")).collect::<Vec<_>>())
}

/// Parses a label such as `10-244-0-7` or `fd00--7` as an IP address.
fn parse_dashed_address(label: &str) -> Option<IpAddr> {
    if label.bytes().filter(|b| *b == b'-').count() == 3
        && let Ok(v4) = label.replace('-', ".").parse::<Ipv4Addr>()
    {
        return Some(IpAddr::V4(v4));
    }
    label.replace('-', ":").parse::<Ipv6Addr>().ok().map(IpAddr::V6)
}

/// The address in a reverse look-up (below in-addr.arpa or ip6.arpa).
fn parse_reverse_name(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}").parse().ok().map(IpAddr::V4),
        [nibbles @ .., "ip6", "arpa"] if nibbles.len() == 32 => {
            let mut value: u128 = 0;
            for nibble in nibbles.iter().rev() {
                value = value << 4 | u128::from(u8::from_str_radix(nibble, 16).ok().filter(|_| nibble.len() == 1)?);
            }
            Some(IpAddr::V6(value.into()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_large_service_makes_no_more_records_than_fit() {
        let port = |number| Port { name: format!("p{number}"), protocol: "tcp".to_owned(), number };
        let ports: Arc<[Port]> = (1..=100).map(port).collect();
        let endpoint = |n: u32| Endpoint {
            address: Ipv4Addr::from(n % 100).into(),
            hostname: format!("h{n}"),
            ports: ports.clone(),
        };
        let mut index = Index::default();
        index.put("a", "db", Service::Headless { endpoints: (0..2000).map(endpoint).collect() });
        let zone = Zone { index: &index, domain: "local", rotation: 7, records_max: 10, client: None, namespace: "" };
        let name = |text| Name::from_ascii(text).unwrap();
        let found = [
            zone.resolve(&name("db.a.svc.local."), RecordType::A),
            zone.resolve(&name("db.a.svc.local."), RecordType::SRV),
            zone.resolve(&name("_p100._tcp.db.a.svc.local."), RecordType::SRV),
            zone.reverse_lookup(&name("1.0.0.0.in-addr.arpa."), RecordType::PTR),
        ];
        let counts = found.map(Option::unwrap).map(|each| (each.answers.len(), each.additional.len()));
        assert_eq!(counts, [(10, 0), (10, 1), (10, 10), (10, 0)]);
    }
}
