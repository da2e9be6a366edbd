//! The host ports that a pod uses.

use knarr_value::{Str, Value};

use crate::{is_sidecar, list_field};

/// A port of the host. `address` is empty for all addresses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    pub protocol: Str,
    pub address: Str,
    pub port: i64,
}

impl HostPort {
    /// Whether two pods with these ports cannot share a node: same protocol and port, and the same or overlapping
    /// addresses.
    pub fn conflicts_with(&self, other: &HostPort) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address || self.address.is_empty() || other.address.is_empty())
    }
}

/// The host ports of the regular containers and the sidecars. Other init containers are ignored.
pub fn host_ports(spec: &Value) -> Vec<HostPort> {
    let sidecars = list_field(spec, "initContainers").iter().filter(|container| is_sidecar(container));
    let mut found = Vec::new();
    for port in
        list_field(spec, "containers").iter().chain(sidecars).flat_map(|container| list_field(container, "ports"))
    {
        let number = port.get("hostPort").and_then(Value::as_i64).unwrap_or(0);
        if number > 0 {
            let or = |field: &str, default: &str, text: &str| {
                let given = port.str_at(&[field]);
                Str::from(if given == default { text } else { given })
            };
            found.push(HostPort {
                protocol: or("protocol", "", "TCP"),
                address: or("hostIP", "0.0.0.0", ""),
                port: number,
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn ports_conflict_if_their_addresses_overlap() {
        let port = |address: &str| value!({ "hostPort": 80, "hostIP": address });
        let spec = value!({
            "containers": [{ "ports": [(port("0.0.0.0")), { "containerPort": 5 }] }, { "ports": [(port("10.0.0.1"))] }],
            "initContainers": [{ "ports": [(port("10.0.0.2"))] }, { "ports": [(port("10.0.0.3"))], "restartPolicy": "Always" }],
        });
        let ports = host_ports(&spec);
        assert_eq!(ports.iter().map(|port| port.address.as_str()).collect::<Vec<_>>(), ["", "10.0.0.1", "10.0.0.3"]);
        assert!(ports[0].conflicts_with(&ports[1]) && !ports[1].conflicts_with(&ports[2]));
    }
}
