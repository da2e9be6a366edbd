//! Tracks where pods run, for inter-pod affinity, anti-affinity and topology spread.
//!
//! ```text
//!   family    pods with the same namespace, labels and terms, and how many of them are on each node
//!     | feeds
//!     v
//!   tallies   pods by topology domain (tally.rs)
//!     ^
//!     | reads
//!   rules     the tallies that decide where the next pod of a family may go
//! ```
//! Adding or removing a pod changes only the tallies that count its family. Tallies and rules are built when a pod
//! first needs them, and rebuilt after nodes or selectors have changed. The plugins InterPodAffinity and
//! PodTopologySpread say which tallies a family needs.

mod rules;

use std::sync::Arc;

use knarr_value::{LabelSelector, Str};

use crate::nodes::{Nodes, Ordinal};
use crate::pod::affinity::{AffinityTerm, PodSelector, TermKind};
use crate::pod::spread::NodeFilter;
use crate::pod::{FamilyId, InterPodSpec, Pod};
use crate::profile::Profile;
use crate::queue::Key;
use crate::tally::{Skew, Tally};
use crate::topology::TopologyColumn;
use crate::{HashMap, HashSet};

pub type TallyId = usize;
type Labels = Vec<(Str, Str)>;

/// Unused tallies are dropped only when there are more tallies than this.
const TALLIES_MIN: usize = 1024;

/// The pods that a tally counts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CountedPods {
    /// The pods that match all of these selectors.
    Selected(Arc<[PodSelector]>),
    /// The pods of a namespace that match the selector, except terminating pods.
    NotTerminating(Str, LabelSelector),
    /// The pods that have this term in their spec.
    WithTerm(AffinityTerm),
}

/// What a tally counts, and where.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TallyDefinition {
    pub pods: CountedPods,
    pub topology: Str,
    /// Whether each node with the topology label is a separate domain.
    pub by_node: bool,
    pub node_filter: NodeFilter,
    pub skew: Option<Skew>,
}

impl TallyDefinition {
    /// Defines a tally of the pods that have this term, grouped by its topology key.
    pub fn for_term(term: AffinityTerm) -> Self {
        TallyDefinition::by_topology(term.topology.clone(), CountedPods::WithTerm(term))
    }

    pub fn by_topology(topology: Str, pods: CountedPods) -> Self {
        TallyDefinition { pods, topology, by_node: false, node_filter: NodeFilter::default(), skew: None }
    }
}

/// A soft constraint as part of a family's preferences.
#[derive(Debug)]
pub struct SoftConstraint {
    pub tally: TallyId,
    pub max_skew: i64,
    pub by_node: bool,
}

/// The tallies that decide which nodes a family's next pod may use.
#[derive(Debug, Default)]
pub struct InterPodRules {
    /// A unique id of this rule set; 0 if the set is empty.
    pub serial: u64,
    /// Tallies for required affinity: the node's domain must contain matching pods.
    pub affinity: Vec<TallyId>,
    /// Whether the pod matches its own affinity terms. If it is the only pod that matches them, it may go to any node
    /// that has the topology labels.
    pub matches_own_terms: bool,
    /// Tallies for the pod's own anti-affinity. Their counts must be zero in the node's domain.
    pub anti_affinity: Vec<TallyId>,
    /// Tallies of pods with anti-affinity to this pod. Their counts must be zero in the node's domain.
    pub existing_anti_affinity: Vec<TallyId>,
    /// Tallies for hard spread constraints: the node's domain must stay within the skew limit.
    pub spread: Vec<TallyId>,
}

impl InterPodRules {
    fn tallies(&self) -> impl Iterator<Item = TallyId> {
        self.affinity.iter().chain(&self.anti_affinity).chain(&self.existing_anti_affinity).chain(&self.spread).copied()
    }

    pub fn is_empty(&self) -> bool {
        self.tallies().next().is_none()
    }
}

impl CountedPods {
    /// Whether a family's pods are counted. `of` holds the labels of the family's namespace.
    fn includes_family(&self, family: &FamilyKey, of: &[(Str, Str)]) -> bool {
        let labels = &*family.labels;
        match self {
            CountedPods::Selected(all) => {
                all.iter().all(|pod_selector| pod_selector.selects(&family.namespace, of, labels))
            }
            // As in kube-scheduler, an empty selector counts no pods, although it matches every pod.
            CountedPods::NotTerminating(namespace, selector) => {
                *namespace == family.namespace && !selector.is_everything() && selector.matches(labels)
            }
            CountedPods::WithTerm(term) => family.inter_pod.terms.contains(term),
        }
    }
}

/// The tallies by which nodes are scored for a family.
#[derive(Debug, Default)]
pub struct Preferences {
    /// Tallies for affinity scoring, each with its weight per counted pod.
    pub weighted: Vec<(i64, TallyId)>,
    pub soft_spread: Vec<SoftConstraint>,
    /// Whether a node needs all topology labels to get a spread score.
    pub all_labels: bool,
}

/// The version and the profile for which cached rules were built.
type CacheKey = (RulesVersion, Arc<Profile>);

#[derive(Clone, Debug)]
struct Family {
    pod: Arc<FamilyKey>,
    /// Pod counts for each node: `[not terminating, terminating]`.
    pods_per_node: HashMap<u32, [u32; 2]>,
    counted_by: Vec<TallyId>,
    rules: Option<(CacheKey, Arc<InterPodRules>)>,
    preferences: Option<(CacheKey, Arc<Preferences>)>,
    members: usize,
}

/// The version of the inputs of a family's rules. Cached rules are valid until it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RulesVersion {
    version: u64,
    /// The value of `selector_changes` when the namespace's Services last changed. `owner` is the same for the family's
    /// controller. Other controllers are not tracked, because their frequent changes must not invalidate the rules.
    services: u64,
    owner: u64,
}

/// The fields that the pods of a family have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FamilyKey {
    pub namespace: Str,
    pub labels: Arc<Labels>,
    pub inter_pod: Arc<InterPodSpec>,
}

/// The families, tallies and affinity terms of one namespace.
#[derive(Clone, Debug, Default)]
struct NamespaceState {
    labels: Labels,
    families: HashSet<FamilyId>,
    tallies: Vec<TallyId>,
    /// The affinity terms that select pods in this namespace, each with the number of families that have the term.
    term_counts: HashMap<AffinityTerm, usize>,
    /// The selectors of Services and pod controllers, by kind and name. Each selector is stored with the value of
    /// `selector_changes` at that selector's last change.
    selectors: HashMap<Str, HashMap<Str, (u64, LabelSelector)>>,
    /// The value of `selector_changes` when a Service's selector last changed.
    services: u64,
}

impl NamespaceState {
    /// Whether this state is empty and can be dropped. The state of an existing namespace is never empty, because
    /// `labels` holds at least the namespace's name label.
    fn is_unused(&self) -> bool {
        self.labels.is_empty()
            && self.families.is_empty()
            && self.tallies.is_empty()
            && self.term_counts.is_empty()
            && self.selectors.values().all(HashMap::is_empty)
    }
}

/// A tally, and the families that it counts.
#[derive(Clone, Debug)]
struct TallyEntry {
    tally: Tally,
    definition: Arc<TallyDefinition>,
    families: HashSet<FamilyId>,
}

/// All pod families, and the tallies that count them by topology domain.
#[derive(Clone, Debug, Default)]
pub struct Relations {
    families: Vec<Family>,
    free: Vec<FamilyId>,
    by_identity: HashMap<Arc<FamilyKey>, FamilyId>,
    spaces: HashMap<Str, NamespaceState>,
    /// The tallies and terms that span several namespaces.
    anywhere: NamespaceState,
    tallies: Vec<TallyEntry>,
    by_definition: HashMap<Arc<TallyDefinition>, TallyId>,
    columns: Vec<TopologyColumn>,
    /// Counts the changes that invalidate cached rules.
    version: u64,
    /// Counts changes of selectors.
    selector_changes: u64,
    /// The number of rules made so far.
    last_rules_serial: u64,
    /// Unschedulable pods to retry, because a tally that they wait on has changed.
    pub woken: Vec<Key>,
    /// Set during trial placements, which are undone and must not wake waiting pods.
    pub is_simulating: bool,
}

impl Relations {
    /// Adds a pod to its family, and returns the family.
    pub fn join_family(&mut self, pod: &Pod) -> FamilyId {
        let (namespace, labels, inter_pod) = (pod.namespace.clone(), pod.labels.clone(), pod.inter_pod.clone());
        let identity = FamilyKey { namespace, labels, inter_pod };
        if let Some(id) = self.by_identity.get(&identity) {
            self.families[*id].members += 1;
            return *id;
        }
        let pod = Arc::new(identity);
        let (pods_per_node, counted_by) = (HashMap::default(), Vec::new());
        let family = Family { pod: pod.clone(), pods_per_node, counted_by, rules: None, preferences: None, members: 1 };
        let id = self.free.pop().unwrap_or(self.families.len());
        if id == self.families.len() {
            self.families.push(family);
        } else {
            self.families[id] = family;
        }
        for term in &pod.inter_pod.terms {
            let term_counts = &mut self.namespace_state(term.pod_selector.only_namespace()).term_counts;
            let families = term_counts.entry(term.clone()).or_default();
            *families += 1;
            if *families == 1 {
                self.version += 1;
            }
        }
        let space = self.spaces.entry(pod.namespace.clone()).or_default();
        space.families.insert(id);
        let concerned: Vec<TallyId> = space.tallies.iter().chain(&self.anywhere.tallies).copied().collect();
        let having = pod.inter_pod.terms.iter().map(|term| TallyDefinition::for_term(term.clone()));
        let own: Vec<TallyId> = having.filter_map(|having| self.by_definition.get(&having).copied()).collect();
        concerned.into_iter().chain(own).for_each(|tally| self.link_if_matching(id, tally));
        self.by_identity.insert(pod, id);
        id
    }

    /// Removes a pod from its family, and drops the family if it is empty.
    pub fn leave_family(&mut self, id: FamilyId) {
        self.families[id].members -= 1;
        if self.families[id].members > 0 {
            return;
        }
        let family = &mut self.families[id];
        family.pods_per_node = HashMap::default();
        let (pod, counted_by) = (family.pod.clone(), std::mem::take(&mut family.counted_by));
        for tally in counted_by {
            self.tallies[tally].families.remove(&id);
        }
        for term in &pod.inter_pod.terms {
            let term_counts = &mut self.namespace_state(term.pod_selector.only_namespace()).term_counts;
            if let Some(families) = term_counts.get_mut(term) {
                *families -= 1;
                if *families == 0 {
                    term_counts.remove(term);
                    self.version += 1;
                }
            }
            if let Some(namespace) = term.pod_selector.only_namespace() {
                self.drop_if_unused(namespace);
            }
        }
        if let Some(space) = self.spaces.get_mut(&pod.namespace) {
            space.families.remove(&id);
        }
        self.drop_if_unused(&pod.namespace);
        self.by_identity.remove(&pod);
        self.free.push(id);
    }

    /// Updates the tallies for a pod that is added to a node (`sign` 1) or removed (-1).
    pub fn count_pod(&mut self, nodes: &Nodes, id: FamilyId, at: Ordinal, deleting: bool, sign: i64) {
        let family = &mut self.families[id];
        if !self.is_simulating {
            let place = family.pods_per_node.entry(at.0).or_default();
            let count = &mut place[usize::from(deleting)];
            *count = count.saturating_add_signed(sign as i32);
            if *place == [0, 0] {
                family.pods_per_node.remove(&at.0);
            }
        }
        for tally in &family.counted_by {
            let tally = &mut self.tallies[*tally].tally;
            if tally.skips_terminating && deleting {
                continue;
            }
            if tally.is_current(nodes) {
                tally.add(&self.columns[tally.column], at.index(), sign);
            }
            if !self.is_simulating {
                tally.changes += 1;
                if sign > 0 && !tally.waiting.is_empty() {
                    self.woken.extend(tally.waiting.drain());
                }
            }
        }
    }

    fn rules_version(&self, id: FamilyId) -> RulesVersion {
        let pod = &self.families[id].pod;
        let space = self.spaces.get(&pod.namespace);
        let owner = pod.inter_pod.owner.as_ref().and_then(|(kind, name)| space?.selectors.get(kind)?.get(name));
        let services = space.map_or(0, |space| space.services);
        RulesVersion { version: self.version, services, owner: owner.map_or(0, |(changed, _)| *changed) }
    }

    pub fn tally(&self, id: TallyId) -> (&Tally, &TopologyColumn) {
        let tally = &self.tallies[id].tally;
        (tally, &self.columns[tally.column])
    }

    /// Finds or creates the tally with this definition. A new tally is empty until it is refreshed.
    pub fn ensure_tally(&mut self, definition: TallyDefinition) -> TallyId {
        if let Some(id) = self.by_definition.get(&definition) {
            return *id;
        }
        let TallyDefinition { topology, by_node, node_filter, skew, pods } = definition.clone();
        let column = self.columns.iter().position(|column| column.has_key(&topology, by_node));
        let column = column.unwrap_or_else(|| {
            self.columns.push(TopologyColumn::new(topology, by_node));
            self.columns.len() - 1
        });
        let id = self.tallies.len();
        let tally = Tally::new(column, node_filter, skew, matches!(pods, CountedPods::NotTerminating(..)));
        let definition = Arc::new(definition);
        self.tallies.push(TallyEntry { tally, definition: definition.clone(), families: HashSet::default() });
        self.by_definition.insert(definition, id);
        let namespace = match &pods {
            CountedPods::NotTerminating(namespace, _) => Some(namespace),
            CountedPods::Selected(pod_selector) => pod_selector.iter().find_map(PodSelector::only_namespace),
            CountedPods::WithTerm(_) => None,
        };
        if !matches!(pods, CountedPods::WithTerm(_)) {
            self.namespace_state(namespace).tallies.push(id);
        }
        let families: Vec<FamilyId> = match namespace {
            Some(namespace) => self.namespace_state(Some(namespace)).families.iter().copied().collect(),
            None => self.by_identity.values().copied().collect(),
        };
        families.into_iter().for_each(|family| self.link_if_matching(family, id));
        id
    }

    /// Makes the tally count the family's pods, if the tally's definition selects them.
    fn link_if_matching(&mut self, family: FamilyId, id: TallyId) {
        let counted = &mut self.tallies[id];
        let pod = &self.families[family].pod;
        let labels = self.spaces.get(&pod.namespace).map_or(&[][..], |space| &space.labels[..]);
        if counted.definition.pods.includes_family(pod, labels) && counted.families.insert(family) {
            self.families[family].counted_by.push(id);
        }
    }

    /// Finds other pods' affinity terms that select this pod, and returns the role and the tally of each term.
    pub fn matching_terms(&mut self, pod: &FamilyKey, roles: fn(TermKind) -> bool) -> Vec<(TermKind, TallyId)> {
        let space = self.spaces.get(&pod.namespace);
        let labels = space.map_or(&[][..], |space| &space.labels[..]);
        let here = space.into_iter().flat_map(|space| space.term_counts.keys());
        let all = here.chain(self.anywhere.term_counts.keys());
        let matching =
            all.filter(|term| roles(term.role) && term.pod_selector.selects(&pod.namespace, labels, &pod.labels));
        let matching: Vec<AffinityTerm> = matching.cloned().collect();
        matching.into_iter().map(|term| (term.role, self.ensure_tally(TallyDefinition::for_term(term)))).collect()
    }

    /// The labels of a namespace.
    pub fn namespace_labels(&self, namespace: &str) -> &[(Str, Str)] {
        self.spaces.get(namespace).map_or(&[], |space| &space.labels[..])
    }

    /// Sets the selector of a Service or controller. None removes it.
    pub fn put_selector(&mut self, namespace: &str, kind: &str, name: &str, selector: Option<LabelSelector>) {
        let space = self.spaces.entry(Str::from(namespace)).or_default();
        let of_kind = space.selectors.entry(Str::from(kind)).or_default();
        if of_kind.get(name).map(|(_, before)| before) != selector.as_ref() {
            self.selector_changes += 1;
            match selector {
                Some(selector) => drop(of_kind.insert(Str::from(name), (self.selector_changes, selector))),
                None => drop(of_kind.remove(name)),
            }
            if kind == "Service" {
                space.services = self.selector_changes;
            }
        }
        self.drop_if_unused(namespace);
    }

    pub fn selector(&self, namespace: &str, (kind, name): &(Str, Str)) -> Option<&LabelSelector> {
        self.spaces.get(namespace)?.selectors.get(kind)?.get(name).map(|(_, selector)| selector)
    }

    /// The selectors of one kind in a namespace.
    pub fn selectors(&self, namespace: &str, kind: &str) -> impl Iterator<Item = &LabelSelector> + use<'_> {
        let of_kind = self.spaces.get(namespace).and_then(|space| space.selectors.get(kind));
        of_kind.into_iter().flat_map(HashMap::values).map(|(_, selector)| selector)
    }

    /// Updates a namespace's labels. Drops all tallies if the labels changed and the namespace has pods.
    pub fn put_namespace(&mut self, name: &str, labels: Labels) {
        let space = self.spaces.entry(Str::from(name)).or_default();
        if space.labels != labels {
            space.labels = labels;
            if !space.families.is_empty() {
                self.drop_tallies();
            }
        }
        self.drop_if_unused(name);
    }

    fn drop_if_unused(&mut self, namespace: &str) {
        if self.spaces.get(namespace).is_some_and(NamespaceState::is_unused) {
            self.spaces.remove(namespace);
        }
    }

    /// Returns the sum of the change counters of all tallies in `rules`.
    pub fn change_count(&self, rules: &InterPodRules) -> u64 {
        rules.tallies().map(|tally| self.tallies[tally].tally.changes).fold(0, u64::wrapping_add)
    }

    /// Registers a pod to be retried when one of its affinity or spread tallies grows.
    pub fn register_waiting_pod(&mut self, rules: &InterPodRules, key: &Key) {
        for tally in rules.affinity.iter().chain(&rules.spread) {
            self.tallies[*tally].tally.waiting.insert(key.clone());
        }
    }

    fn namespace_state(&mut self, namespace: Option<&Str>) -> &mut NamespaceState {
        match namespace {
            Some(namespace) => self.spaces.entry(namespace.clone()).or_default(),
            None => &mut self.anywhere,
        }
    }

    fn refresh_tally(&mut self, nodes: &Nodes, id: TallyId) {
        let TallyEntry { tally, families, .. } = &mut self.tallies[id];
        if tally.is_current(nodes) {
            return;
        }
        let column = &mut self.columns[tally.column];
        column.sync_with_nodes(nodes);
        let (all, skips_terminating) = (&self.families, tally.skips_terminating);
        let pods_per_node = families.iter().flat_map(|family| all[*family].pods_per_node.iter());
        let pods = pods_per_node
            .map(|(node, [stay, go])| (*node, i64::from(*stay) + if skips_terminating { 0 } else { i64::from(*go) }));
        tally.rebuild(nodes, column, pods);
    }

    /// Drops all tallies if there are many more than the families need.
    fn drop_tallies_if_many(&mut self) {
        if self.tallies.len() > TALLIES_MIN.max(self.by_identity.len() * 8) {
            self.drop_tallies();
        }
    }

    /// Drops all tallies. They are made again when needed.
    fn drop_tallies(&mut self) {
        for counted in std::mem::take(&mut self.tallies) {
            self.woken.extend(counted.tally.waiting);
        }
        self.by_definition.clear();
        self.families.iter_mut().for_each(|family| family.counted_by.clear());
        self.spaces.values_mut().for_each(|space| space.tallies.clear());
        self.spaces.retain(|_, space| !space.is_unused());
        self.anywhere.tallies.clear();
        self.version += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_forgotten_with_its_last_object() {
        let mut relations = Relations::default();
        relations.put_namespace("a", [(Str::from("name"), Str::from("a"))].into_iter().collect());
        relations.put_selector("a", "Service", "web", Some(LabelSelector::default()));
        relations.put_namespace("a", Labels::default());
        assert_eq!(relations.selectors("a", "Service").count(), 1);
        relations.put_selector("a", "Service", "web", None);
        relations.put_selector("b", "Service", "web", None);
        assert!(relations.spaces.is_empty());
    }
}
