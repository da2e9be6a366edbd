//! Builds and applies the InterPodAffinity and PodTopologySpread rules of a pod family. A family is a set of pods with
//! the same namespace, labels and terms.

use std::sync::Arc;

use fixedbitset::FixedBitSet;

use super::{CacheKey, FamilyId, InterPodRules, Preferences, Relations};
use crate::nodes::Nodes;
use crate::plugins::{inter_pod_affinity, pod_topology_spread};
use crate::profile::{Plugin, Profile};

impl Relations {
    /// Returns the filter rules of a family, and refreshes their tallies.
    pub fn rules(&mut self, profile: &Arc<Profile>, nodes: &Nodes, id: FamilyId) -> Arc<InterPodRules> {
        let current_version = self.rules_version(id);
        let is_current = |(made, of): &CacheKey| *made == current_version && Arc::ptr_eq(of, profile);
        let known = self.families[id].rules.as_ref().filter(|(made, _)| is_current(made));
        let rules = match known {
            Some((_, rules)) => rules.clone(),
            None => {
                self.drop_tallies_if_many();
                let pod = self.families[id].pod.clone();
                let mut rules = InterPodRules::default();
                if profile.is_enabled(Plugin::InterPodAffinity) {
                    inter_pod_affinity::add_rules(self, &pod, &mut rules);
                }
                if profile.is_enabled(Plugin::PodTopologySpread) {
                    pod_topology_spread::add_rules(self, &profile.settings, &pod, &mut rules);
                }
                self.last_rules_serial += 1;
                rules.serial = if rules.is_empty() { 0 } else { self.last_rules_serial };
                let rules = Arc::new(rules);
                self.families[id].rules = Some(((self.rules_version(id), profile.clone()), rules.clone()));
                rules
            }
        };
        rules.tallies().for_each(|tally| self.refresh_tally(nodes, tally));
        rules
    }

    /// Returns the scoring preferences of a family, and refreshes their tallies.
    pub fn preferences(&mut self, profile: &Arc<Profile>, nodes: &Nodes, id: FamilyId) -> Arc<Preferences> {
        let current_version = self.rules_version(id);
        let is_current = |(made, of): &CacheKey| *made == current_version && Arc::ptr_eq(of, profile);
        let known = self.families[id].preferences.as_ref().filter(|(made, _)| is_current(made));
        let preferences = match known {
            Some((_, preferences)) => preferences.clone(),
            None => {
                let pod = self.families[id].pod.clone();
                let mut preferences = Preferences::default();
                inter_pod_affinity::add_preferences(self, &profile.settings, &pod, &mut preferences);
                pod_topology_spread::add_preferences(self, &profile.settings, &pod, &mut preferences);
                let preferences = Arc::new(preferences);
                self.families[id].preferences = Some(((self.rules_version(id), profile.clone()), preferences.clone()));
                preferences
            }
        };
        let soft_spread = preferences.soft_spread.iter().map(|soft_spread| soft_spread.tally);
        soft_spread
            .chain(preferences.weighted.iter().map(|(_, tally)| *tally))
            .for_each(|tally| self.refresh_tally(nodes, tally));
        preferences
    }

    /// Whether the rules allow a node.
    pub fn allows_node(&self, rules: &InterPodRules, at: usize) -> bool {
        inter_pod_affinity::rejection_reason(self, rules, at).is_none()
            && pod_topology_spread::rejection_reason(self, rules, at).is_none()
    }

    /// Whether the rules allow a node, or might allow it after some of its pods are evicted.
    pub fn may_allow_after_preemption(&self, rules: &InterPodRules, at: usize) -> bool {
        let lacks = pod_topology_spread::rejection_reason(self, rules, at)
            .or_else(|| inter_pod_affinity::rejection_reason(self, rules, at));
        lacks.is_none_or(|reason| reason.is_resolvable())
    }

    /// Removes the nodes that the rules exclude.
    pub fn filter_nodes(&self, rules: &InterPodRules, nodes: &mut FixedBitSet) {
        pod_topology_spread::filter_nodes(self, rules, nodes);
        inter_pod_affinity::filter_nodes(self, rules, nodes);
    }
}
