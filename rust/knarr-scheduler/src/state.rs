//! The cluster state that scheduling reads and updates: node load, relations between pods, volumes and devices.

use std::rc::Rc;
use std::sync::Arc;

use knarr_value::Str;

use crate::attachments::{Attachment, ClaimName};
use crate::devices::{DeviceRequest, Devices};
use crate::nodes::{Nodes, Ordinal};
use crate::pinning;
use crate::plugin_result::PluginResult;
use crate::pod::{FamilyId, Pod, SchedulingConstraints};
use crate::profile::Profile;
use crate::relations::{InterPodRules, Relations};
use crate::volumes::Volumes;

#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    /// The profile of the pod that is being scheduled.
    pub profile: Arc<Profile>,
    pub nodes: Nodes,
    pub relations: Relations,
    pub volumes: Volumes,
    pub devices: Devices,
}

/// A pod that needs a node, as the filters see it.
#[derive(Clone, Debug, Default)]
pub struct SchedulingRequest {
    /// The index of the pod's profile in the scheduler's list.
    pub profile: usize,
    pub family: FamilyId,
    pub constraints: Arc<SchedulingConstraints>,
    pub rules: Arc<InterPodRules>,
    pub images: Arc<Vec<Str>>,
    /// Volumes that must be attached to the node.
    pub to_attach: Vec<Attachment>,
    /// Claims that no other pod may use.
    pub exclusive: Vec<ClaimName>,
    /// Unbound claims, whose volumes are chosen together with the node.
    pub unbound: Vec<ClaimName>,
    pub devices: Option<Rc<DeviceRequest>>,
    pub plugin_results: Option<Arc<[PluginResult]>>,
    /// The nodes that the required affinity names, in ascending order. None if it allows any name.
    pub named_nodes: Option<Vec<Ordinal>>,
    /// The few nodes to which the pod is pinned, in ascending order. With these, the pod has no class.
    pub candidates: Option<Vec<Ordinal>>,
}

impl SchedulingRequest {
    /// Finds the nodes that the pod's affinity names. Fails if the names contradict each other.
    pub fn find_named_nodes(&mut self, profile: &Profile, nodes: &Nodes) -> Result<(), String> {
        let names = pinning::required_names(profile, &self.constraints);
        if names.as_ref().is_some_and(Vec::is_empty) && !nodes.is_empty() {
            return Err("pod affinity terms conflict".into());
        }
        self.named_nodes = names.map(|names| pinning::ordinals_of(nodes, &names));
        Ok(())
    }

    /// The nodes on which kube-scheduler would run the filters.
    pub fn filtered_nodes(&self, nodes: &Nodes) -> Vec<Ordinal> {
        self.named_nodes.clone().unwrap_or_else(|| nodes.live.ones().map(|index| Ordinal(index as u32)).collect())
    }

    /// Whether volumes, devices or external plugins affect this pod. If so, the pod's class alone does not determine
    /// which nodes fit.
    pub fn has_pod_specific_constraints(&self) -> bool {
        self.devices.is_some() || !self.shares_failures()
    }

    /// Whether a failure of this pod also applies to other pods of the same class, at the same `StateVersion`.
    pub fn shares_failures(&self) -> bool {
        self.to_attach.is_empty()
            && self.exclusive.is_empty()
            && self.unbound.is_empty()
            && self.plugin_results.is_none()
            && self.devices.as_ref().is_none_or(|devices| devices.shares_failures())
    }

    /// The first external plugin that rejects the node.
    pub fn rejecting_plugin(&self, at: Ordinal) -> Option<&PluginResult> {
        self.plugin_results.as_ref()?.iter().find(|result| !result.admits(at))
    }
}

impl ClusterState {
    /// Adds a pod to a node (`sign` 1) or removes it (-1).
    pub fn add_pod_load(&mut self, at: Ordinal, pod: &Pod, sign: i64) {
        self.nodes.add_load(at, &pod.constraints, sign);
        self.relations.count_pod(&self.nodes, pod.family, at, pod.deleting, sign);
        if !pod.claims.is_empty() {
            self.volumes.attachments.count_pod_claims(&self.nodes.name[at.index()], pod, sign);
        }
    }
}
