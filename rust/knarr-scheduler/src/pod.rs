//! The data that the scheduler keeps for a pod: the requirements that define its class, and its node.

pub mod affinity;
pub mod devices;
pub mod disks;
pub mod gang;
pub mod spread;

use std::sync::Arc;

use knarr_pod::resources::{DEFAULT_MEMORY, DEFAULT_MILLI_CPU, occupied_resources};
use knarr_pod::{HostPort, NodeFeatures, NodeSelectorTerm, Placement, Resources, host_ports, labels_of};
use knarr_value::time::Timestamp;
use knarr_value::{Str, Value};

use crate::HashSet;
use crate::plugin_result::PluginResult;
use affinity::AffinityTerm;
use devices::{ClaimReference, PodDevices};
use disks::{Disk, parse_inline_disks};
use gang::Gang;
use spread::{NodeFilter, SpreadConstraint};

pub type FamilyId = usize;

/// The maximum number of affinity terms, spread constraints, disks or resource claims per pod. The limit is needed
/// because the items are compared pairwise.
pub const LIST_MAX: usize = 100;

/// The condition type of a pod that is about to be deleted. Its reason is `PREEMPTED` if the scheduler evicted the pod.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";
pub const PREEMPTED: &str = "PreemptionByScheduler";

/// Everything that determines where a pod may run. Pods with equal constraints are in the same class.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct SchedulingConstraints {
    pub requests: Resources,
    /// For scoring: (cpu, memory), with defaults for containers without requests.
    pub nonzero: (i64, i64),
    pub placement: Placement,
    pub preferred: Vec<(i64, NodeSelectorTerm)>,
    pub ports: Vec<HostPort>,
    /// The node affinities of the pod's bound volumes. Filled in at scheduling time.
    pub volumes: Vec<VolumeAffinity>,
    /// Disks that the pod mounts without a claim.
    pub disks: Vec<Disk>,
    /// The zones and regions of the pod's volumes, as (label, values). Filled in at scheduling time.
    pub zones: Vec<(Str, Vec<Str>)>,
    /// The requested resources that a device class provides, sorted. Filled in at scheduling time.
    pub served: Vec<Str>,
    /// The features that the pod needs from its node.
    pub features: NodeFeatures,
}

/// The nodes that can access the volume of a bound claim.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum VolumeAffinity {
    /// The nodes that match any of these terms.
    Terms(Vec<NodeSelectorTerm>),
    /// No node, because the volume does not exist.
    Missing,
}

/// A pod's inter-pod affinity and topology spread settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct InterPodSpec {
    pub terms: Vec<AffinityTerm>,
    pub spread: Vec<SpreadConstraint>,
    /// A filter for the nodes that the pod selects. The default spread constraints use this filter.
    pub node_filter: NodeFilter,
    /// The ReplicaSet, StatefulSet or ReplicationController that controls the pod: (kind, name).
    pub owner: Option<(Str, Str)>,
}

/// A PersistentVolumeClaim of a pod, in its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    pub name: Str,
    /// Whether the claim backs an ephemeral volume. The pod must then own it.
    pub ephemeral: bool,
}

/// One pod as the scheduler sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Pod {
    pub namespace: Str,
    pub name: Str,
    pub uid: Str,
    pub generation: i64,
    /// The pod's node; empty if it is unbound.
    pub node: Str,
    pub scheduler: Str,
    pub priority: i64,
    /// Whether the pod has succeeded or failed, and so uses no resources.
    pub ended: bool,
    pub succeeded: bool,
    pub deleting: bool,
    /// Whether the scheduler evicted this pod for another.
    pub preempted: bool,
    /// Whether this pod may preempt others.
    pub preempts: bool,
    /// The nominated node, where resources are being freed for the pod; empty if none.
    pub nominated: Str,
    /// The pod's start time in seconds since the epoch; `i64::MAX` if it has not started.
    pub started: i64,
    /// Whether scheduling gates hold the pod back.
    pub gated: bool,
    /// If a list in the pod's spec has more than [`LIST_MAX`] items, this is the list's name. Only part of that list is
    /// parsed, so the pod is not scheduled.
    pub overlong_list: Option<&'static str>,
    pub labels: Arc<Vec<(Str, Str)>>,
    /// The claims of the pod's volumes, without duplicates.
    pub claims: Vec<PodClaim>,
    pub devices: Option<Arc<PodDevices>>,
    pub constraints: Arc<SchedulingConstraints>,
    pub inter_pod: Arc<InterPodSpec>,
    /// The images of the pod's containers and volumes. Each name includes a tag.
    pub images: Arc<Vec<Str>>,
    /// The pod group that this pod is scheduled with.
    pub gang: Option<Gang>,
    /// Whether a DaemonSet controls the pod.
    pub of_daemon_set: bool,
    /// The results of external plugins.
    pub plugin_results: Option<Arc<[PluginResult]>>,
    /// The pod's family: the pods with the same namespace, labels and inter-pod terms. Set by the scheduler.
    pub family: FamilyId,
}

impl Pod {
    /// Reads a Pod object. At startup, the server passes only some fields of the status and metadata. To read any other
    /// status or metadata field here, also update `pod_templates.rs` in knarr-io.
    pub fn from_object(object: &Value) -> Pod {
        let empty = Value::Null;
        let spec = object.get("spec").unwrap_or(&empty);
        let text = |path: &[&str]| Str::from(object.str_at(path));
        let phase = object.str_at(&["status", "phase"]);
        let deleting = object.path(&["metadata", "deletionTimestamp"]).is_some();
        let labels = labels_of(object.path(&["metadata", "labels"]));
        let inter_pod = parse_inter_pod_spec(object, spec, &labels);
        let constraints = parse_constraints(object, spec);
        let lengths = [
            ("pod affinity terms", inter_pod.terms.len()),
            ("topology spread constraints", inter_pod.spread.len()),
            ("disks without a claim", constraints.disks.len()),
            ("resource claims", list_field(spec, "resourceClaims").len()),
        ];
        Pod {
            namespace: text(&["metadata", "namespace"]),
            name: text(&["metadata", "name"]),
            uid: text(&["metadata", "uid"]),
            generation: object.path(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0),
            node: text(&["spec", "nodeName"]),
            scheduler: text(&["spec", "schedulerName"]),
            priority: spec.get("priority").and_then(Value::as_i64).unwrap_or(0),
            ended: phase == "Succeeded" || phase == "Failed",
            succeeded: phase == "Succeeded",
            deleting,
            preempted: deleting && is_preempted(object),
            preempts: object.str_at(&["spec", "preemptionPolicy"]) != "Never",
            nominated: text(&["status", "nominatedNodeName"]),
            started: parse_start_time(object.str_at(&["status", "startTime"])),
            gated: !list_field(spec, "schedulingGates").is_empty(),
            labels: Arc::new(labels),
            claims: parse_claims(object.str_at(&["metadata", "name"]), spec),
            devices: PodDevices::from_pod(object, spec, &constraints.requests).map(Arc::new),
            constraints: Arc::new(constraints),
            overlong_list: lengths.into_iter().find(|(_, length)| *length > LIST_MAX).map(|(list, _)| list),
            inter_pod: Arc::new(inter_pod),
            images: Arc::new(pod_images(spec)),
            gang: Gang::from_pod(object),
            of_daemon_set: controller_reference(object).is_some_and(|owner| owner.str_at(&["kind"]) == "DaemonSet"),
            plugin_results: None,
            family: 0,
        }
    }

    pub fn device_claims(&self) -> &[ClaimReference] {
        self.devices.as_ref().map_or(&[], |devices| &devices.claims)
    }

    /// Returns a copy named `<name>-<number>`, with the given total requests for cpu and memory.
    #[must_use]
    pub fn numbered_copy(&self, number: usize, milli_cpu: i64, memory: i64) -> Pod {
        let requests = Resources { milli_cpu, memory, ..self.constraints.requests.clone() };
        let constraints =
            SchedulingConstraints { requests, nonzero: (milli_cpu, memory), ..(*self.constraints).clone() };
        let name = Str::from(format!("{}-{number}", self.name));
        Pod { uid: name.clone(), name, constraints: Arc::new(constraints), ..self.clone() }
    }
}

/// Converts `status.startTime` to [`Pod::started`].
pub fn parse_start_time(text: &str) -> i64 {
    Timestamp::parse(text).map_or(i64::MAX, |time| time.seconds)
}

pub(crate) fn controller_reference(object: &Value) -> Option<&Value> {
    let owners = object.path(&["metadata", "ownerReferences"]).and_then(Value::as_list).unwrap_or_default();
    owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true))
}

fn parse_inter_pod_spec(object: &Value, spec: &Value, labels: &[(Str, Str)]) -> InterPodSpec {
    let spreads = |owner: &&Value| {
        let kind = (owner.str_at(&["apiVersion"]), owner.str_at(&["kind"]));
        matches!(kind, ("v1", "ReplicationController") | ("apps/v1", "ReplicaSet" | "StatefulSet"))
    };
    let owner = controller_reference(object).filter(spreads);
    InterPodSpec {
        terms: affinity::parse_terms(spec, object.str_at(&["metadata", "namespace"])),
        spread: spread::parse_constraints(spec, labels),
        node_filter: NodeFilter { selected: spread::node_selection(spec), ..NodeFilter::default() },
        owner: owner.map(|owner| (Str::from(owner.str_at(&["kind"])), Str::from(owner.str_at(&["name"])))),
    }
}

fn is_preempted(object: &Value) -> bool {
    let conditions = object.path(&["status", "conditions"]).and_then(Value::as_list).unwrap_or_default();
    conditions.iter().any(|condition| {
        let is = |field: &str, value: &str| condition.str_at(&[field]) == value;
        is("type", DISRUPTION_TARGET) && is("status", "True") && is("reason", PREEMPTED)
    })
}

/// Returns the pod's distinct claims. The claim of an ephemeral volume is named `<pod>-<volume>`.
fn parse_claims(pod: &str, spec: &Value) -> Vec<PodClaim> {
    let claim = |volume: &Value| match volume.str_at(&["persistentVolumeClaim", "claimName"]) {
        "" => volume
            .get("ephemeral")
            .map(|_| PodClaim { name: Str::from(format!("{pod}-{}", volume.str_at(&["name"]))), ephemeral: true }),
        name => Some(PodClaim { name: Str::from(name), ephemeral: false }),
    };
    let mut names = HashSet::default();
    list_field(spec, "volumes").iter().filter_map(claim).filter(|claim| names.insert(claim.name.clone())).collect()
}

fn parse_constraints(object: &Value, spec: &Value) -> SchedulingConstraints {
    let nonzero = occupied_resources(object, (DEFAULT_MILLI_CPU, DEFAULT_MEMORY));
    let preferred = spec
        .path(&["affinity", "nodeAffinity"])
        .map_or_default(|a| list_field(a, "preferredDuringSchedulingIgnoredDuringExecution"))
        .iter()
        .filter_map(|each| Some((each.get("weight")?.as_i64()?, NodeSelectorTerm::from_value(each.get("preference")?))))
        .collect();
    SchedulingConstraints {
        requests: occupied_resources(object, (0, 0)),
        nonzero: (nonzero.milli_cpu, nonzero.memory),
        // The node name is left out, so that pods on different nodes share a class.
        placement: Placement { node_name: Str::default(), ..Placement::from_spec(spec) },
        preferred,
        ports: host_ports(spec),
        volumes: Vec::new(),
        disks: parse_inline_disks(spec),
        zones: Vec::new(),
        served: Vec::new(),
        features: NodeFeatures::required_to_run(spec),
    }
}

pub(crate) fn list_field<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_list).unwrap_or_default()
}

/// Returns the images of all containers and volumes. A name without a tag gets `:latest`.
fn pod_images(spec: &Value) -> Vec<Str> {
    let containers = list_field(spec, "initContainers").iter().chain(list_field(spec, "containers"));
    let volumes =
        list_field(spec, "volumes").iter().filter_map(|volume| volume.path(&["image", "reference"])?.as_str());
    containers.map(|container| container.str_at(&["image"])).chain(volumes).map(with_default_tag).collect()
}

fn with_default_tag(image: &str) -> Str {
    // A colon before the last slash belongs to the port of a registry.
    let has_tag = image.rfind(':') > image.rfind('/');
    if has_tag { Str::from(image) } else { Str::from(format!("{image}:latest")) }
}

/// Looks up a label. `labels` must be sorted by key.
pub fn find_label<'a>(labels: &'a [(Str, Str)], key: &str) -> Option<&'a str> {
    labels.binary_search_by(|(each, _)| each.as_str().cmp(key)).ok().map(|at| labels[at].1.as_str())
}
