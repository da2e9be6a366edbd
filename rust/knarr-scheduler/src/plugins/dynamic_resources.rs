//! DynamicResources: a pod with device claims fits on no node, because nothing allocates devices in knarr.

use crate::pod::SchedulingConstraints;

pub fn passes(constraints: &SchedulingConstraints) -> bool {
    !constraints.devices
}
