//! Which plugins take part in decisions, and how much their scores count.

use std::time::Duration;

use knarr_value::Str;

use crate::pod::spread::{self, SpreadConstraint};

/// The plugins, in the order in which nodes are filtered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plugin {
    NodeName,
    NodeUnschedulable,
    TaintToleration,
    NodeAffinity,
    NodePorts,
    NodeResourcesFit,
    VolumeRestrictions,
    NodeVolumeLimits,
    VolumeBinding,
    VolumeZone,
    PodTopologySpread,
    InterPodAffinity,
    DynamicResources,
    DefaultPreemption,
    NodeResourcesBalancedAllocation,
    ImageLocality,
    NodeDeclaredFeatures,
}

const PLUGIN_COUNT: usize = 17;

/// All plugins, with kube-scheduler's names and the weights of the default profile (`getDefaultPlugins`). 0: the plugin
/// does not score.
pub static PLUGINS: [(Plugin, &str, i64); PLUGIN_COUNT] = [
    (Plugin::NodeName, "NodeName", 0),
    (Plugin::NodeUnschedulable, "NodeUnschedulable", 0),
    (Plugin::TaintToleration, "TaintToleration", 3),
    (Plugin::NodeAffinity, "NodeAffinity", 2),
    (Plugin::NodePorts, "NodePorts", 0),
    (Plugin::NodeResourcesFit, "NodeResourcesFit", 1),
    (Plugin::VolumeRestrictions, "VolumeRestrictions", 0),
    (Plugin::NodeVolumeLimits, "NodeVolumeLimits", 0),
    (Plugin::VolumeBinding, "VolumeBinding", 1),
    (Plugin::VolumeZone, "VolumeZone", 0),
    (Plugin::PodTopologySpread, "PodTopologySpread", 2),
    (Plugin::InterPodAffinity, "InterPodAffinity", 2),
    (Plugin::DynamicResources, "DynamicResources", 2),
    (Plugin::DefaultPreemption, "DefaultPreemption", 0),
    (Plugin::NodeResourcesBalancedAllocation, "NodeResourcesBalancedAllocation", 1),
    (Plugin::ImageLocality, "ImageLocality", 1),
    (Plugin::NodeDeclaredFeatures, "NodeDeclaredFeatures", 0),
];

/// A profile of KubeSchedulerConfiguration.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The `spec.schedulerName` that selects this profile.
    pub name: Str,
    /// Whether each plugin's filter runs, in the order of `PLUGINS`. DefaultPreemption's entry enables evictions.
    enabled: [bool; PLUGIN_COUNT],
    /// The weights of the scores; 0: not scored.
    weights: [i64; PLUGIN_COUNT],
    /// The arguments of InterPodAffinity and PodTopologySpread.
    pub settings: InterPodSettings,
    /// The search stops when this percentage of all nodes has been found feasible (`percentageOfNodesToScore`). With 0
    /// or None, the percentage is automatic, and lower in larger clusters.
    pub nodes_percent: Option<usize>,
    pub fit: ScoringStrategy,
    /// Preemption compares at least this many nodes (`minCandidateNodesAbsolute`).
    pub candidates_min: usize,
    /// Preemption compares at least this percentage of the nodes (`minCandidateNodesPercentage`).
    pub candidates_percent: usize,
    /// How long a pod waits for its claims to be bound after its node was chosen (`bindTimeoutSeconds`).
    pub bind_timeout_seconds: u64,
    /// VolumeBinding's score as points of (percent of the storage used, score), in ascending order (`shape`).
    pub storage_shape: Vec<(i64, i64)>,
    /// How long a pod waits for the binding conditions of its devices (`bindingTimeout`).
    pub device_binding_timeout: Duration,
    /// Whether DynamicResources runs at `postFilter`, where it frees the claims of pods that fit nowhere.
    pub deallocates: bool,
}

/// The arguments of InterPodAffinity and PodTopologySpread.
#[derive(Clone, Debug)]
pub struct InterPodSettings {
    /// The score weight used when another pod's required affinity term selects the pod being scheduled
    /// (`hardPodAffinityWeight`).
    pub hard_affinity_weight: i64,
    /// Whether scoring ignores other pods' terms if the pod being scheduled has no preferred terms
    /// (`ignorePreferredTermsOfExistingPods`).
    pub ignore_preferences_of_others: bool,
    pub default_constraints: Vec<SpreadConstraint>,
    /// Whether `default_constraints` are the built-in defaults rather than configured.
    pub system_defaults: bool,
}

impl Default for InterPodSettings {
    fn default() -> Self {
        InterPodSettings {
            hard_affinity_weight: 1,
            ignore_preferences_of_others: false,
            default_constraints: spread::system_defaults(),
            system_defaults: true,
        }
    }
}

/// How NodeResourcesFit scores.
#[derive(Clone, Debug)]
pub struct ScoringStrategy {
    /// True for MostAllocated, which prefers fuller nodes; false for LeastAllocated.
    pub most: bool,
    /// The weights of the resources.
    pub cpu: i64,
    pub memory: i64,
}

impl Default for ScoringStrategy {
    fn default() -> Self {
        ScoringStrategy { most: false, cpu: 1, memory: 1 }
    }
}

impl Default for Profile {
    fn default() -> Self {
        let weights = PLUGINS.map(|(_, _, weight)| weight);
        Profile {
            name: Str::from("default-scheduler"),
            enabled: [true; PLUGIN_COUNT],
            weights,
            settings: InterPodSettings::default(),
            nodes_percent: None,
            fit: ScoringStrategy::default(),
            candidates_min: 100,
            candidates_percent: 10,
            bind_timeout_seconds: 600,
            storage_shape: vec![(0, 100), (100, 0)],
            device_binding_timeout: Duration::from_secs(600),
            deallocates: true,
        }
    }
}

impl Profile {
    pub fn is_enabled(&self, plugin: Plugin) -> bool {
        self.enabled[plugin as usize]
    }

    pub fn weight(&self, plugin: Plugin) -> i64 {
        self.weights[plugin as usize]
    }

    pub fn enable(&mut self, plugin: Plugin, enabled: bool) {
        self.enabled[plugin as usize] = enabled;
    }

    pub fn set_weight(&mut self, plugin: Plugin, weight: i64) {
        self.weights[plugin as usize] = weight;
    }
}
