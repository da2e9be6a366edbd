//! The index of records that the answers come from.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};

/// A port of a Service or of an endpoint. Its name may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    pub number: u16,
}

/// A ready endpoint. Its hostname is empty unless the pod's subdomain is this Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub address: IpAddr,
    pub hostname: String,
    /// The endpoint's ports, shared because most endpoints of a Service have the same list.
    pub ports: Arc<[Port]>,
}

impl Endpoint {
    /// The label in front of the Service's name: the hostname, else the address with dashes.
    pub fn label(&self) -> String {
        if !self.hostname.is_empty() {
            return self.hostname.clone();
        }
        let dashed = self.address.to_string().replace(['.', ':'], "-");
        // A hostname cannot end with a dash, so fd00:: becomes fd00--0.
        if dashed.ends_with('-') { dashed + "0" } else { dashed }
    }
}

/// The records of a Service's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    Cluster {
        addresses: Vec<IpAddr>,
        ports: Vec<Port>,
        endpoints: Vec<Endpoint>,
    },
    Headless {
        endpoints: Vec<Endpoint>,
    },
    /// A headless Service whose name resolves only to its first `healthy_count` endpoints. A query from one of the
    /// remaining endpoints gets all endpoints, so that a starting container finds itself and its peers.
    HealthyFirst {
        endpoints: Vec<Endpoint>,
        healthy_count: usize,
    },
    External {
        name: String,
    },
}

impl Service {
    pub(crate) fn addresses(&self) -> &[IpAddr] {
        if let Service::Cluster { addresses, .. } = self { addresses } else { &[] }
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        match self {
            Service::Cluster { endpoints, .. } | Service::Headless { endpoints } => endpoints,
            Service::HealthyFirst { endpoints, .. } => endpoints,
            Service::External { .. } => &[],
        }
    }

    /// The endpoints in an answer to `client`.
    pub(crate) fn endpoints_for(&self, client: Option<IpAddr>) -> &[Endpoint] {
        let Service::HealthyFirst { endpoints, healthy_count } = self else { return self.endpoints() };
        let (healthy, others) = endpoints.split_at(endpoints.len().min(*healthy_count));
        if others.iter().any(|each| Some(each.address) == client) { endpoints } else { healthy }
    }

    fn all_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses().iter().copied().chain(self.endpoints().iter().map(|each| each.address))
    }
}

/// Every Service, by namespace and name. Keys are lower case, like Kubernetes names.
#[derive(Clone, Debug, Default)]
pub struct Index {
    services: HashMap<String, HashMap<String, Service, FixedState>, FixedState>,
    /// The index for reverse look-ups: one (address, (namespace, name)) entry for each address of each Service.
    reverse: BTreeSet<(IpAddr, Arc<(String, String)>)>,
    /// All namespaces. They are stored separately, because a namespace without Services still has DNS names below
    /// `pod`.
    namespaces: HashSet<String, FixedState>,
    /// The namespaces of tenants. Their Services must not capture the outside names that other pods look up.
    isolated: HashSet<String, FixedState>,
}

impl Index {
    /// Add or replace a Service.
    pub fn put(&mut self, namespace: &str, name: &str, service: Service) {
        self.remove(namespace, name);
        let owner = Arc::new((namespace.to_owned(), name.to_owned()));
        self.reverse.extend(service.all_addresses().map(|address| (address, owner.clone())));
        self.services.entry(namespace.into()).or_default().insert(name.into(), service);
    }

    pub fn remove(&mut self, namespace: &str, name: &str) {
        let Some(there) = self.services.get_mut(namespace) else { return };
        let Some(old) = there.remove(name) else { return };
        if there.is_empty() {
            self.services.remove(namespace);
        }
        let owner = Arc::new((namespace.to_owned(), name.to_owned()));
        for address in old.all_addresses() {
            self.reverse.remove(&(address, owner.clone()));
        }
    }

    pub fn put_namespace(&mut self, namespace: &str) {
        self.namespaces.insert(namespace.into());
        self.isolated.remove(namespace);
    }

    pub fn put_isolated_namespace(&mut self, namespace: &str) {
        self.namespaces.insert(namespace.into());
        self.isolated.insert(namespace.into());
    }

    pub fn remove_namespace(&mut self, namespace: &str) {
        self.namespaces.remove(namespace);
        self.isolated.remove(namespace);
    }

    pub(crate) fn is_isolated(&self, namespace: &str) -> bool {
        self.isolated.contains(namespace)
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services.get(namespace)?.get(name)
    }

    pub fn has_namespace(&self, namespace: &str) -> bool {
        self.namespaces.contains(namespace) || self.services.contains_key(namespace)
    }

    /// The names of an address, without `.svc.ZONE`: the name of the Service that owns it, or else the names of up to
    /// `count_max` endpoints.
    pub fn reverse_names(&self, address: IpAddr, count_max: usize) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (_, owner) in self.reverse.range((address, Arc::default())..).take_while(|(each, _)| *each == address) {
            let (namespace, name) = &**owner;
            let Some(service) = self.get(namespace, name) else { continue };
            if service.addresses().contains(&address) {
                return BTreeSet::from([format!("{name}.{namespace}")]);
            }
            let endpoints =
                service.endpoints().iter().filter(|each| each.address == address).take(count_max - names.len());
            names.extend(endpoints.map(|each| format!("{}.{name}.{namespace}", each.label())));
        }
        names
    }
}
