//! The devices that a claim has.

use knarr_value::{Str, Value};

use crate::capacity::Amounts;
use crate::nodes::{Node, NodeSelection};
use crate::slice::PoolId;
use crate::{field, flag, text};

/// The API's limit for the devices of an allocation.
pub const DEVICES_MAX: usize = 32;

/// The `status.allocation` of a ResourceClaim.
#[derive(Clone, Debug, PartialEq)]
pub struct Allocation {
    pub(crate) devices: Vec<AllocatedDevice>,
    nodes: NodeSelection,
    has_binding_conditions: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AllocatedDevice {
    pub request: Str,
    pub pool: PoolId,
    pub name: Str,
    /// The consumed capacity, if other claims may use the device too.
    pub share: Option<Amounts>,
    has_admin_access: bool,
}

impl Allocation {
    pub fn from_value(allocation: &Value) -> Self {
        let results = allocation.list_at(&["devices", "results"]);
        let device = |result: &Value| AllocatedDevice {
            request: text(result, "request"),
            pool: PoolId { driver: text(result, "driver"), name: text(result, "pool") },
            name: text(result, "device"),
            share: field(result, "shareID").as_str().map(|_| Amounts::from_value(field(result, "consumedCapacity"))),
            has_admin_access: flag(result, "adminAccess"),
        };
        Self {
            devices: results.iter().map(device).collect(),
            nodes: NodeSelection::from_fields(allocation).unwrap_or(NodeSelection::All),
            has_binding_conditions: results.iter().any(|result| !field(result, "bindingConditions").is_empty()),
        }
    }

    pub fn is_available_on(&self, node: Node<'_>) -> bool {
        self.nodes.includes(node)
    }

    pub fn has_binding_conditions(&self) -> bool {
        self.has_binding_conditions
    }

    /// The devices that count as in use. Devices allocated with admin access are left out, because they stay available
    /// to other claims.
    pub(crate) fn used_devices(&self) -> impl Iterator<Item = &AllocatedDevice> {
        self.devices.iter().filter(|device| !device.has_admin_access)
    }
}
