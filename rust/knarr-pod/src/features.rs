//! The features that a pod needs from its node, and those that a node lacks.
//!
//! Nodes list a few features in `status.declaredFeatures`. Kubernetes assumes that every node has all other features.
//! Source: k8s.io/component-helpers/nodedeclaredfeatures.

use std::fmt;

use knarr_value::Value;

use crate::resources::Quantities;
use crate::{is_sidecar, list_field};

const POD_RESIZE: u8 = 1;
const INIT_RESIZE: u8 = 1 << 1;
const RESTART_ALL: u8 = 1 << 2;
const HOST_NETWORK_USERS: u8 = 1 << 3;

const NAMES: [(u8, &str); 4] = [
    (POD_RESIZE, "InPlacePodLevelResourcesVerticalScaling"),
    (INIT_RESIZE, "InPlacePodVerticalScalingInitContainers"),
    (RESTART_ALL, "RestartAllContainersOnContainerExits"),
    (HOST_NETWORK_USERS, "UserNamespacesHostNetworkSupport"),
];

/// A set of node features. It is displayed as the names of their feature gates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeFeatures(u8);

impl NodeFeatures {
    /// The features that a node needs to run a PodSpec.
    pub fn required_to_run(spec: &Value) -> Self {
        let mut found = Self::default();
        let flag = |field| spec.get(field).and_then(Value::as_bool);
        found.add_if(HOST_NETWORK_USERS, flag("hostUsers") == Some(false) && flag("hostNetwork") == Some(true));
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        let containers = lists.into_iter().flat_map(|field| list_field(spec, field));
        let mut rules = containers.flat_map(|container| list_field(container, "restartPolicyRules"));
        found.add_if(RESTART_ALL, rules.any(|rule| rule.str_at(&["action"]) == "RestartAllContainers"));
        found
    }

    /// The features that a node needs to apply a resize to a running PodSpec.
    pub fn required_to_resize(old: &Value, new: &Value) -> Self {
        let pairs = |field| list_field(old, field).iter().zip(list_field(new, field));
        let mut found = Self::default();
        found.add_if(POD_RESIZE, is_resized((old, new)));
        found.add_if(INIT_RESIZE, pairs("initContainers").filter(|(old, _)| !is_sidecar(old)).any(is_resized));
        found
    }

    /// The features that a Node object lacks.
    pub fn missing_on(node: &Value) -> Self {
        let declared = node.list_at(&["status", "declaredFeatures"]);
        let missing = NAMES.iter().filter(|(_, name)| declared.iter().all(|each| each.as_str() != Some(*name)));
        Self(missing.map(|(bit, _)| bit).sum())
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn add_if(&mut self, feature: u8, is_used: bool) {
        if is_used {
            self.0 |= feature;
        }
    }
}

impl fmt::Display for NodeFeatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = NAMES.iter().filter(|(bit, _)| self.0 & bit != 0).map(|(_, name)| *name).collect();
        f.write_str(&names.join(", "))
    }
}

fn is_resized((old, new): (&Value, &Value)) -> bool {
    ["requests", "limits"].iter().any(|which| Quantities::read(old, which) != Quantities::read(new, which))
}
