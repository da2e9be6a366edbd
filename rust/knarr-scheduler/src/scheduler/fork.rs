//! Forks a scheduler for what-if simulations.

use knarr_base::Rng;
use knarr_value::Str;

use super::Scheduler;
use super::place::ScratchBuffers;
use crate::class::ClassCache;
use crate::pod::Pod;
use crate::queue::Key;

impl Scheduler {
    /// A copy that is independent of this one.
    pub fn fork(&self, rng: Box<dyn Rng>) -> Self {
        let profiles = self.profiles.iter().map(|(profile, _)| (profile.clone(), ClassCache::default()));
        Scheduler {
            profiles: profiles.collect(),
            state: self.state.clone(),
            queue: self.queue.clone(),
            pods: self.pods.clone(),
            constraints: self.constraints.clone(),
            labels: self.labels.clone(),
            inter_pod: self.inter_pod.clone(),
            images: self.images.clone(),
            budgets: self.budgets.clone(),
            nominated: self.nominated.clone(),
            nominated_by_priority: self.nominated_by_priority.clone(),
            gangs: self.gangs.clone(),
            binding: self.binding.clone(),
            claims_changed: self.claims_changed,
            bindings_to_check: self.bindings_to_check.clone(),
            throttle: self.throttle.clone(),
            binding_due: self.binding_due,
            capacity_grew: self.capacity_grew,
            rng,
            start: self.start,
            openings: self.openings,
            on_unknown_nodes: self.on_unknown_nodes.clone(),
            scratch: ScratchBuffers::default(),
            pod_to_explain: None,
            explanation: None,
        }
    }

    /// Cordons a node and removes its pods, except DaemonSet pods. Returns the removed pods that need another node.
    pub fn drain(&mut self, node: &str) -> Vec<Pod> {
        let Some(at) = self.state.nodes.ordinal(node) else { return Vec::new() };
        self.state.nodes.cordon(at);
        let mut keys: Vec<Key> = self.state.nodes.pods_on_node[at.index()].iter().map(|(_, key)| key.clone()).collect();
        keys.sort_unstable();
        let there = keys.iter().filter_map(|key| self.pods.get(key));
        let leaving: Vec<Pod> =
            there.filter(|entry| !entry.pod.of_daemon_set).map(|entry| (*entry.pod).clone()).collect();
        leaving.iter().for_each(|pod| self.remove_pod_and_devices(&pod.namespace, &pod.name));
        let stay = leaving.into_iter().filter(|pod| !pod.deleting);
        stay.map(|pod| Pod { node: "".into(), nominated: "".into(), plugin_results: None, ..pod }).collect()
    }

    /// The name of the profile for pods that name none.
    pub fn default_profile(&self) -> Str {
        self.profiles.first().map_or_default(|(profile, _)| profile.name.clone())
    }

    pub fn has_pod(&self, namespace: &str, name: &str) -> bool {
        self.pods.contains_key(&super::pod_key(namespace, name))
    }
}
