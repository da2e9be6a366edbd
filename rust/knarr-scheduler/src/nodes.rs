//! Nodes as columns: one array per property, and one ordinal per node. Names are used only at the interface.
//!
//! ```text
//!   ordinal      0     1     2     3          a deleted node leaves a gap that the next new one fills
//!   name        [n1]  [n2]  [  ]  [n4]
//!   milli_cpu   4000  4000    0   8000        allocatable
//!   used.cpu     250   100    0      0        requested by the pods that are there
//! ```
//!
//! Labels, taints, the name and `unschedulable` change rarely. Each such change adds the node's ordinal to a log, which
//! the classes use to update their bitmaps.

use std::collections::BTreeMap;

use fixedbitset::FixedBitSet;
use knarr_pod::resources::quantity_to_i64;
use knarr_pod::{NodeFeatures, NodeSelectorTerm, Resources, Taint, labels_of, taints_of};
use knarr_value::{Str, Value};

use crate::HashMap;
use crate::images::Images;
use crate::multiset::{self, Multiset};
pub use crate::ordinal::Ordinal;
use crate::pod::disks::Disk;
use crate::pod::spread::HOSTNAME;
use crate::pod::{SchedulingConstraints, find_label};
use crate::queue::Key;

/// The name and labels of a node, for matching volume affinity.
#[derive(Clone, Copy, Debug)]
pub struct Host<'a> {
    pub name: &'a Str,
    /// Sorted by key.
    pub labels: &'a [(Str, Str)],
}

impl Host<'_> {
    /// Whether the node matches one of the terms. None: every node does.
    pub fn matches(&self, terms: Option<&[NodeSelectorTerm]>) -> bool {
        terms.is_none_or(|terms| terms.iter().any(|term| term.matches(self.name, self.labels)))
    }
}

/// The maximum length of the log of node changes. If changes are dropped from the log before a class has read them, the
/// class rebuilds its bitmap.
const CHANGES_MAX: usize = 4096;

/// The properties of all nodes, as one array per property, indexed by ordinal.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    pub live: FixedBitSet,
    pub name: Vec<Str>,
    pub labels: Vec<Vec<(Str, Str)>>,
    pub taints: Vec<Vec<Taint>>,
    /// Nodes with PreferNoSchedule taints.
    pub prefer_no_schedule: FixedBitSet,
    pub unschedulable: Vec<bool>,
    pub missing_features: Vec<NodeFeatures>,
    pub milli_cpu: Vec<i64>,
    pub memory: Vec<i64>,
    pub storage: Vec<i64>,
    pub pods_max: Vec<i64>,
    pub used_milli_cpu: Vec<i64>,
    pub used_memory: Vec<i64>,
    pub used_storage: Vec<i64>,
    pub nonzero_milli_cpu: Vec<i64>,
    pub nonzero_memory: Vec<i64>,
    pub pods: Vec<i64>,
    /// A per-node counter that advances whenever resources or pods change. Never 0.
    pub generation: Vec<u32>,
    /// The pods on each node, with their priorities.
    pub pods_on_node: Vec<Vec<(i64, Key)>>,
    /// The host ports in use: number, protocol and address.
    pub ports: Vec<Multiset<(i64, Str, Str)>>,
    pub scalar: Vec<Vec<(Str, i64)>>,
    pub used_scalar: Vec<BTreeMap<Str, i64>>,
    /// The disks that each node's pods mount without a claim.
    pub disks: Vec<Multiset<Disk>>,
    pub images: Images,
    by_name: HashMap<Str, Ordinal>,
    by_hostname: HashMap<Str, Vec<Ordinal>>,
    free_ordinals: Vec<Ordinal>,
    changes: Vec<Ordinal>,
    /// Number of changes that were dropped from `changes`.
    changes_before: u64,
}

impl Nodes {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The length of every column, including the slots of removed nodes.
    pub fn column_len(&self) -> usize {
        self.name.len()
    }

    pub fn ordinal(&self, name: &str) -> Option<Ordinal> {
        self.by_name.get(name).copied()
    }

    /// The nodes with this value of the label `kubernetes.io/hostname`.
    pub fn with_hostname(&self, hostname: &str) -> &[Ordinal] {
        self.by_hostname.get(hostname).map_or(&[], Vec::as_slice)
    }

    pub fn host(&self, at: Ordinal) -> Host<'_> {
        Host { name: &self.name[at.index()], labels: &self.labels[at.index()] }
    }

    /// Adds or updates a node. Returns whether the change may make a waiting pod schedulable.
    pub fn put(&mut self, object: &Value) -> bool {
        let name = object.str_at(&["metadata", "name"]);
        let (at, new) = match self.ordinal(name) {
            Some(at) => (at, false),
            None => (self.allocate_ordinal(name), true),
        };
        let i = at.index();
        let allocatable = object.path(&["status", "allocatable"]);
        let total = Resources::from_list(allocatable);
        let pods = allocatable.and_then(|list| list.get("pods")).map_or(0, |value| quantity_to_i64(value, false));
        let load = (total.milli_cpu, total.memory, total.storage, pods);
        let had = (self.milli_cpu[i], self.memory[i], self.storage[i], self.pods_max[i]);
        let loads_changed = load != had || self.scalar[i] != total.scalar;
        (self.milli_cpu[i], self.memory[i], self.storage[i], self.pods_max[i]) = load;
        self.scalar[i] = total.scalar;
        self.bump_generation(i);
        self.images.set_node_images(i, object.path(&["status", "images"]));

        let labels = labels_of(object.path(&["metadata", "labels"]));
        let taints = taints_of(object.path(&["spec", "taints"]));
        let unschedulable = object.path(&["spec", "unschedulable"]).and_then(Value::as_bool).unwrap_or(false);
        let moved =
            new || self.labels[i] != labels || self.taints[i] != taints || self.unschedulable[i] != unschedulable;
        if moved {
            self.set_labels(at, labels);
            (self.taints[i], self.unschedulable[i]) = (taints, unschedulable);
            self.prefer_no_schedule.set(i, self.taints[i].iter().any(|taint| taint.effect == "PreferNoSchedule"));
            self.record_change(at);
        }
        let missing = NodeFeatures::missing_on(object);
        let features_changed = std::mem::replace(&mut self.missing_features[i], missing) != missing;
        moved || loads_changed || features_changed
    }

    fn set_labels(&mut self, at: Ordinal, labels: Vec<(Str, Str)>) {
        let old = std::mem::replace(&mut self.labels[at.index()], labels);
        if let Some(hostname) = find_label(&old, HOSTNAME)
            && let Some(namesakes) = self.by_hostname.get_mut(hostname)
        {
            namesakes.retain(|other| *other != at);
            if namesakes.is_empty() {
                self.by_hostname.remove(hostname);
            }
        }
        if let Some(hostname) = find_label(&self.labels[at.index()], HOSTNAME) {
            self.by_hostname.entry(hostname.into()).or_default().push(at);
        }
    }

    pub fn cordon(&mut self, at: Ordinal) {
        self.unschedulable[at.index()] = true;
        self.record_change(at);
    }

    pub fn remove(&mut self, name: &str) {
        let Some(at) = self.by_name.remove(name) else { return };
        let i = at.index();
        self.live.set(i, false);
        self.prefer_no_schedule.set(i, false);
        self.name[i] = Str::default();
        self.set_labels(at, Vec::new());
        self.taints[i].clear();
        (self.milli_cpu[i], self.memory[i], self.storage[i], self.pods_max[i]) = (0, 0, 0, 0);
        self.scalar[i].clear();
        self.images.set_node_images(i, None);
        self.free_ordinals.push(at);
        self.record_change(at);
    }

    /// Adds (`sign` 1) or subtracts (-1) a pod's resources. A pod that sets `nodeName` may request any amount, so sums
    /// can overflow. They wrap, as in kube-scheduler, so that subtracting the pod later restores the exact value.
    pub fn add_load(&mut self, at: Ordinal, constraints: &SchedulingConstraints, sign: i64) {
        let i = at.index();
        let requests = &constraints.requests;
        self.bump_generation(i);
        for (column, amount) in [
            (&mut self.used_milli_cpu, requests.milli_cpu),
            (&mut self.used_memory, requests.memory),
            (&mut self.used_storage, requests.storage),
            (&mut self.nonzero_milli_cpu, constraints.nonzero.0),
            (&mut self.nonzero_memory, constraints.nonzero.1),
            (&mut self.pods, 1),
        ] {
            column[i] = column[i].wrapping_add(amount.wrapping_mul(sign));
        }
        for (name, amount) in &requests.scalar {
            let row = &mut self.used_scalar[i];
            let used = row.entry(name.clone()).or_default();
            *used = used.wrapping_add(amount.wrapping_mul(sign));
            if *used == 0 {
                row.remove(name);
            }
        }
        for port in &constraints.ports {
            multiset::add(&mut self.ports[i], &(port.port, port.protocol.clone(), port.address.clone()), sign);
        }
        constraints.disks.iter().for_each(|disk| multiset::add(&mut self.disks[i], disk, sign));
    }

    fn bump_generation(&mut self, i: usize) {
        self.generation[i] = self.generation[i].wrapping_add(1).max(1);
    }

    pub fn add_pod(&mut self, at: Ordinal, priority: i64, key: &Key) {
        self.pods_on_node[at.index()].push((priority, key.clone()));
    }

    pub fn remove_pod(&mut self, at: Ordinal, key: &Key) {
        let pods_on_node = &mut self.pods_on_node[at.index()];
        if let Some(found) = pods_on_node.iter().position(|(_, each)| each == key) {
            pods_on_node.swap_remove(found);
        }
    }

    /// Returns the allocatable and the requested amount of a scalar resource.
    pub fn scalar_resource(&self, at: Ordinal, name: &str) -> (i64, i64) {
        let find = |row: &[(Str, i64)]| row.iter().find(|(n, _)| n == name).map_or(0, |(_, amount)| *amount);
        (find(&self.scalar[at.index()]), self.used_scalar[at.index()].get(name).copied().unwrap_or(0))
    }

    /// The total number of node changes so far. A class stores this number when it updates its bitmap.
    pub fn version(&self) -> u64 {
        self.changes_before + self.changes.len() as u64
    }

    /// The nodes that changed since `version`; None if the log does not reach back that far.
    pub fn changed_since(&self, version: u64) -> Option<&[Ordinal]> {
        let skip = version.checked_sub(self.changes_before)?;
        self.changes.get(skip as usize..)
    }

    fn record_change(&mut self, at: Ordinal) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.drain(..CHANGES_MAX / 2);
            self.changes_before += (CHANGES_MAX / 2) as u64;
        }
        self.changes.push(at);
    }

    fn allocate_ordinal(&mut self, name: &str) -> Ordinal {
        let at = match self.free_ordinals.pop() {
            Some(at) => at,
            None => {
                let at = Ordinal(self.name.len() as u32);
                self.live.grow(self.name.len() + 1);
                self.prefer_no_schedule.grow(self.name.len() + 1);
                self.name.push(Str::default());
                self.labels.push(Vec::new());
                self.taints.push(Vec::new());
                self.unschedulable.push(false);
                self.missing_features.push(NodeFeatures::default());
                for column in [
                    &mut self.milli_cpu,
                    &mut self.memory,
                    &mut self.storage,
                    &mut self.pods_max,
                    &mut self.used_milli_cpu,
                    &mut self.used_memory,
                    &mut self.used_storage,
                    &mut self.nonzero_milli_cpu,
                    &mut self.nonzero_memory,
                    &mut self.pods,
                ] {
                    column.push(0);
                }
                self.generation.push(0);
                self.pods_on_node.push(Vec::new());
                self.ports.push(Multiset::new());
                self.scalar.push(Vec::new());
                self.used_scalar.push(BTreeMap::new());
                self.disks.push(Multiset::new());
                at
            }
        };
        self.live.set(at.index(), true);
        self.name[at.index()] = Str::from(name);
        self.by_name.insert(Str::from(name), at);
        at
    }
}
