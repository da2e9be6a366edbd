//! Chooses the servers for a name outside the cluster, and counts how they respond.

use std::collections::VecDeque;

use hickory_proto::op::Message;
use hickory_proto::rr::Name;

const FAILED_NAMES_MAX: usize = 64;
/// The response code is in the low four bits of the header's fourth byte (RFC 1035, 4.1.1).
const SERVFAIL: u8 = 2;

/// The default servers, and those of stub domains.
#[derive(Clone, Debug)]
pub struct Upstreams<Server> {
    default: Vec<Server>,
    stubs: Vec<Stub<Server>>,
}

#[derive(Clone, Debug)]
struct Stub<Server> {
    domain: String,
    name: Name,
    servers: Vec<Server>,
}

impl<Server> Upstreams<Server> {
    pub fn new(default: Vec<Server>) -> Self {
        Upstreams { default, stubs: Vec::new() }
    }

    /// Routes queries for `domain` and the names below it to `servers`. Errors: `domain` is not a valid domain name.
    pub fn add_stub(&mut self, domain: &str, servers: Vec<Server>) -> Result<(), String> {
        let name = Name::from_ascii(domain).map_err(|_| format!("{domain:?} is not a domain name"))?;
        self.stubs.push(Stub { domain: domain.to_owned(), name, servers });
        Ok(())
    }

    /// Returns the longest stub domain that contains the queried name, and that domain's servers. If no stub domain
    /// matches, returns "" and the default servers.
    pub fn select(&self, query: &[u8]) -> (&str, &[Server]) {
        let name = if self.stubs.is_empty() { None } else { queried_name(query) };
        let containing = self.stubs.iter().filter(|stub| name.as_ref().is_some_and(|name| stub.name.zone_of(name)));
        match containing.max_by_key(|stub| stub.name.num_labels()) {
            Some(stub) => (&stub.domain, &stub.servers),
            None => ("", &self.default),
        }
    }
}

fn queried_name(query: &[u8]) -> Option<Name> {
    Some(Message::from_vec(query).ok()?.queries.first()?.name().clone())
}

/// Statistics about the queries to one group of servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    pub answered: u64,
    /// The number of queries that got SERVFAIL, or that no server answered.
    pub failed: u64,
    /// The last few different names of failed queries, in lower case and with a final dot.
    pub failed_names: VecDeque<String>,
}

impl Outcomes {
    pub fn record(&mut self, query: &[u8], response: Option<&[u8]>) {
        if response.and_then(|response| response.get(3)).is_some_and(|flags| flags & 0x0f != SERVFAIL) {
            self.answered += 1;
            return;
        }
        self.failed += 1;
        let Some(name) = queried_name(query).map(|name| name.to_ascii().to_ascii_lowercase()) else { return };
        if !self.failed_names.contains(&name) {
            if self.failed_names.len() == FAILED_NAMES_MAX {
                self.failed_names.pop_front();
            }
            self.failed_names.push_back(name);
        }
    }
}
