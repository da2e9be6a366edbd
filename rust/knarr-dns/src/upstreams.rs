//! Chooses the servers for a name outside the cluster.

use hickory_proto::op::Message;
use hickory_proto::rr::Name;

/// The default servers, and those of stub domains.
#[derive(Clone, Debug)]
pub struct Upstreams<Server> {
    default: Vec<Server>,
    stubs: Vec<(Name, Vec<Server>)>,
}

impl<Server> Upstreams<Server> {
    pub fn new(default: Vec<Server>) -> Self {
        Upstreams { default, stubs: Vec::new() }
    }

    /// Sends `domain` and the names below it to `servers`. Errors: it is not a domain name.
    pub fn add_stub(&mut self, domain: &str, servers: Vec<Server>) -> Result<(), String> {
        let name = Name::from_ascii(domain).map_err(|_| format!("{domain:?} is not a domain name"))?;
        self.stubs.push((name, servers));
        Ok(())
    }

    /// The servers of the longest stub domain that contains the name in `query`, or else the default ones.
    pub fn servers(&self, query: &[u8]) -> &[Server] {
        let query = if self.stubs.is_empty() { None } else { Message::from_vec(query).ok() };
        let name = query.as_ref().and_then(|query| query.queries.first()).map(|question| question.name());
        let containing = self.stubs.iter().filter(|(domain, _)| name.is_some_and(|name| domain.zone_of(name)));
        containing.max_by_key(|(domain, _)| domain.num_labels()).map_or(&self.default, |(_, servers)| servers)
    }
}
