//! The features that a pod needs from its node, and those that a node lacks.
//!
//! Nodes list a few features in `status.declaredFeatures`. Kubernetes assumes that every node has all other features.
//! knarr's agents up to release 0.3 lack both the declared and the assumed features. Source:
//! k8s.io/component-helpers/nodedeclaredfeatures.

use std::fmt;

use knarr_value::Value;

use crate::resources::Quantities;
use crate::{is_sidecar, list_field};

/// The `kubeletVersion` that knarr's agents up to release 0.3 report.
const OLD_AGENT_VERSION: &str = "v1.34.2";

const TRUST_BUNDLES: u16 = 1;
const RESTART_RULES: u16 = 1 << 1;
const ENV_FILES: u16 = 1 << 2;
const HOSTNAME_OVERRIDE: u16 = 1 << 3;
const IMAGE_VOLUMES: u16 = 1 << 4;
const POD_RESIZE: u16 = 1 << 5;
const INIT_RESIZE: u16 = 1 << 6;
const POD_CERTIFICATES: u16 = 1 << 7;
const RESIZE_WITHIN_POD: u16 = 1 << 8;
const RESTART_ALL: u16 = 1 << 9;
const HOST_NETWORK_USERS: u16 = 1 << 10;
/// Needed by a pod with `hostUsers: false`. Pod Security lets such a pod run as root. Agents up to release 0.2 ignore
/// the field, so such a pod could run as the host's root.
const USER_NAMESPACES: u16 = 1 << 11;

/// The features that a node has only if it declares them.
const DECLARED: u16 = POD_RESIZE | INIT_RESIZE | RESTART_ALL | HOST_NETWORK_USERS;

const NAMES: [(u16, &str); 11] = [
    (TRUST_BUNDLES, "ClusterTrustBundleProjection"),
    (RESTART_RULES, "ContainerRestartRules"),
    (ENV_FILES, "EnvFiles"),
    (HOSTNAME_OVERRIDE, "HostnameOverride"),
    (IMAGE_VOLUMES, "ImageVolume"),
    (POD_RESIZE | RESIZE_WITHIN_POD, "InPlacePodLevelResourcesVerticalScaling"),
    (INIT_RESIZE, "InPlacePodVerticalScalingInitContainers"),
    (POD_CERTIFICATES, "PodCertificateRequest"),
    (RESTART_ALL, "RestartAllContainersOnContainerExits"),
    (HOST_NETWORK_USERS, "UserNamespacesHostNetworkSupport"),
    (USER_NAMESPACES, "UserNamespacesSupport"),
];

/// A set of node features. It is displayed as the names of their feature gates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeFeatures(u16);

impl NodeFeatures {
    /// The features that a node needs to run a PodSpec.
    pub fn required_to_run(spec: &Value) -> Self {
        let mut found = Self::default();
        found.add_if(HOSTNAME_OVERRIDE, is_set(spec, &["hostnameOverride"]));
        let flag = |field| spec.get(field).and_then(Value::as_bool);
        found.add_if(USER_NAMESPACES, flag("hostUsers") == Some(false));
        found.add_if(HOST_NETWORK_USERS, flag("hostUsers") == Some(false) && flag("hostNetwork") == Some(true));
        for field in ["initContainers", "containers", "ephemeralContainers"] {
            for container in list_field(spec, field) {
                found.add_container(container, field == "initContainers" && is_sidecar(container));
            }
        }
        for volume in list_field(spec, "volumes") {
            found.add_if(IMAGE_VOLUMES, is_set(volume, &["image"]));
            for source in volume.list_at(&["projected", "sources"]) {
                found.add_if(TRUST_BUNDLES, is_set(source, &["clusterTrustBundle"]));
                found.add_if(POD_CERTIFICATES, is_set(source, &["podCertificate"]));
            }
        }
        found
    }

    /// The features that a node needs to apply a resize to a running PodSpec.
    pub fn required_to_resize(old: &Value, new: &Value) -> Self {
        let pairs = |field| list_field(old, field).iter().zip(list_field(new, field));
        let mut found = Self::default();
        found.add_if(POD_RESIZE, is_resized((old, new)));
        found.add_if(INIT_RESIZE, pairs("initContainers").filter(|(old, _)| !is_sidecar(old)).any(is_resized));
        let has_pod_resources = ["requests", "limits"].iter().any(|which| is_set(new, &["resources", which]));
        let mut containers = pairs("initContainers").chain(pairs("containers"));
        found.add_if(RESIZE_WITHIN_POD, has_pod_resources && containers.any(is_resized));
        found
    }

    /// The features that a Node object lacks.
    pub fn missing_on(node: &Value) -> Self {
        // With an old agent, ignore `declaredFeatures`, because that list may be left over from a newer agent.
        if has_old_agent(node) {
            return Self(u16::MAX);
        }
        let declared = node.list_at(&["status", "declaredFeatures"]);
        let present = NAMES.iter().filter(|(_, name)| declared.iter().any(|each| each.as_str() == Some(*name)));
        Self(present.fold(DECLARED, |missing, (bits, _)| missing & !bits))
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn add_if(&mut self, feature: u16, is_used: bool) {
        if is_used {
            self.0 |= feature;
        }
    }

    fn add_container(&mut self, container: &Value, is_sidecar: bool) {
        let rules = list_field(container, "restartPolicyRules");
        self.add_if(RESTART_RULES, !rules.is_empty() || (!is_sidecar && is_set(container, &["restartPolicy"])));
        self.add_if(RESTART_ALL, rules.iter().any(|rule| rule.str_at(&["action"]) == "RestartAllContainers"));
        let variables = list_field(container, "env");
        self.add_if(ENV_FILES, variables.iter().any(|each| is_set(each, &["valueFrom", "fileKeyRef"])));
    }
}

impl fmt::Display for NodeFeatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = NAMES.iter().filter(|(bits, _)| self.0 & bits != 0).map(|(_, name)| *name).collect();
        f.write_str(&names.join(", "))
    }
}

/// Whether a Node is run by an agent of release 0.3 or earlier. `kubeletVersion` alone does not tell, because a real
/// kubelet may report the same version and have the features enabled. So `runtimeHandlers` is checked too. The old
/// agents list none. A kubelet does list them, unless its container runtime is old.
pub fn has_old_agent(node: &Value) -> bool {
    node.str_at(&["status", "nodeInfo", "kubeletVersion"]) == OLD_AGENT_VERSION
        && node.list_at(&["status", "runtimeHandlers"]).is_empty()
}

fn is_set(value: &Value, path: &[&str]) -> bool {
    value.path(path).is_some_and(|found| !found.is_null())
}

fn is_resized((old, new): (&Value, &Value)) -> bool {
    ["requests", "limits"].iter().any(|which| Quantities::read(old, which) != Quantities::read(new, which))
}
