//! NodePorts: the pod's host ports must be free on the node.

use knarr_pod::HostPort;

use crate::nodes::{Nodes, Ordinal};
use crate::pod::SchedulingConstraints;

pub fn passes(nodes: &Nodes, at: Ordinal, constraints: &SchedulingConstraints) -> bool {
    let taken = &nodes.ports[at.index()];
    constraints.ports.iter().all(|wanted| {
        let key = |address: &str| (wanted.port, wanted.protocol.clone(), address.into());
        // The empty address stands for all addresses, and sorts first.
        let first = taken.range(key("")..).next().map(|(key, _)| key.clone());
        !first.is_some_and(|(port, protocol, address)| wanted.conflicts_with(&HostPort { protocol, address, port }))
            && !taken.contains_key(&key(&wanted.address))
    })
}
