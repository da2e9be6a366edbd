//! Tracks the pods or nodes of a load test. There may be hundreds of thousands, so only a key and some flags are kept
//! for each object.

use std::borrow::Cow;
use std::time::Instant;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use knarr_client::Client;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::reflector::{Cache, Reflector};
use crate::sample::LastError;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Object<'a> {
    #[serde(borrow)]
    metadata: Meta<'a>,
    #[serde(borrow)]
    spec: Spec<'a>,
    #[serde(borrow)]
    status: Status<'a>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Meta<'a> {
    namespace: Cow<'a, str>,
    name: Cow<'a, str>,
    resource_version: Cow<'a, str>,
    deletion_timestamp: Option<IgnoredAny>,
    owner_references: Vec<IgnoredAny>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Spec<'a> {
    node_name: Cow<'a, str>,
    taints: Vec<Taint<'a>>,
}

#[derive(Deserialize)]
struct Taint<'a> {
    key: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Status<'a> {
    #[serde(borrow)]
    conditions: Vec<Condition<'a>>,
    phase: Cow<'a, str>,
}

#[derive(Deserialize)]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    status: Cow<'a, str>,
}

impl Object<'_> {
    fn key(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Whether a pod is Ready or has succeeded, or a node is Ready and schedulable.
    fn is_ready(&self) -> bool {
        let has_condition = self.status.conditions.iter().any(|each| each.kind == "Ready" && each.status == "True");
        let is_tainted = self.spec.taints.iter().any(|taint| taint.key.starts_with("node.kubernetes.io/"));
        (has_condition && !is_tainted) || self.status.phase == "Succeeded"
    }
}

/// The state that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    /// The objects are Ready. A pod that has started and then ended counts too.
    Ready,
    /// The pods have a node.
    Bound,
    Gone,
}

/// How a pod's start has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOutcome {
    Started,
    /// The pod reached the phase Failed without having been Ready.
    Failed,
    /// The pod was deleted without having been Ready.
    Deleted,
}

/// The start of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodStartup {
    pub key: String,
    /// When the pod was first seen. If the pod appeared while the watch was broken, this is when the watch broke.
    pub shown: Instant,
    pub ended: Instant,
    pub outcome: StartOutcome,
}

/// Which pods to follow, and where they belong.
#[derive(Default)]
pub struct PodScope {
    pub namespaces: Vec<String>,
    /// The name prefix of the nodes on which these pods belong.
    pub node_prefix: String,
}

struct TrackedObject {
    revision: u64,
    is_ready: bool,
    bound: bool,
    outcome: Option<StartOutcome>,
    shown: Instant,
    /// The number of the last list-and-watch round that saw this object.
    round: u32,
}

impl TrackedObject {
    /// Whether the object is in state `until`. It counts as Ready only from revision `revision_min` on.
    fn has_reached(&self, until: TargetState, revision_min: u64) -> bool {
        match until {
            TargetState::Gone => false,
            TargetState::Bound => self.bound,
            TargetState::Ready => self.is_ready && self.revision >= revision_min,
        }
    }
}

#[derive(Default)]
struct TrackerState {
    /// The namespaces of the pods; empty for nodes.
    namespaces: HashSet<String, FixedState>,
    node_prefix: String,
    entries: HashMap<String, TrackedObject, FixedState>,
    /// The awaited keys that have not reached `until` yet. Each maps to the first revision that may count as Ready.
    wanted: HashMap<String, u64, FixedState>,
    /// The awaited state; None until the first call of `count_missing`.
    until: Option<TargetState>,
    starts: Vec<PodStartup>,
    owned_count: usize,
    /// The key and the node of the first pod on a node outside the scope.
    stray: Option<(String, String)>,
    round: u32,
}

impl Cache for TrackerState {
    type Object<'a> = Object<'a>;

    fn revision_of(object: &Object<'_>) -> Option<u64> {
        object.metadata.resource_version.parse().ok()
    }

    fn begin_list(&mut self) {
        self.round += 1;
    }

    fn put(&mut self, object: &Object<'_>, since: Instant, now: Instant) {
        let Object { metadata, spec, status } = object;
        let is_pod = !self.namespaces.is_empty();
        if is_pod && !self.namespaces.contains(&*metadata.namespace) {
            return;
        }
        let key = object.key();
        let entry = self.entries.entry_ref(key.as_str()).or_insert_with(|| {
            self.owned_count += usize::from(!metadata.owner_references.is_empty());
            TrackedObject { revision: 0, is_ready: false, bound: false, outcome: None, shown: since, round: 0 }
        });
        let has_failed = status.phase == "Failed";
        entry.revision = Self::revision_of(object).unwrap_or(0);
        entry.is_ready = object.is_ready() || (has_failed && entry.outcome == Some(StartOutcome::Started));
        entry.bound = !spec.node_name.is_empty();
        entry.round = self.round;
        if let (Some(until), Some(revision_min)) = (self.until, self.wanted.get(key.as_str()))
            && entry.has_reached(until, *revision_min)
        {
            self.wanted.remove(key.as_str());
        }
        if entry.bound && self.stray.is_none() && !spec.node_name.starts_with(&self.node_prefix) {
            self.stray = Some((key.clone(), spec.node_name.to_string()));
        }
        if !is_pod || entry.outcome.is_some() {
            return;
        }
        let outcome = if entry.is_ready {
            StartOutcome::Started
        } else if metadata.deletion_timestamp.is_some() {
            StartOutcome::Deleted
        } else if has_failed {
            StartOutcome::Failed
        } else {
            return;
        };
        entry.outcome = Some(outcome);
        self.starts.push(PodStartup { key, shown: entry.shown, ended: now, outcome });
    }

    fn delete(&mut self, object: &Object<'_>, now: Instant) {
        self.remove(object.key(), now);
    }

    fn end_list(&mut self, now: Instant) {
        let unlisted = self.entries.iter().filter(|(_, entry)| entry.round != self.round);
        for key in unlisted.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.remove(key, now);
        }
    }
}

impl TrackerState {
    fn remove(&mut self, key: String, now: Instant) {
        if self.until == Some(TargetState::Gone) {
            self.wanted.remove(&key);
        }
        if let Some(entry) = self.entries.remove(&key)
            && !self.namespaces.is_empty()
            && entry.outcome.is_none()
        {
            self.starts.push(PodStartup { key, shown: entry.shown, ended: now, outcome: StartOutcome::Deleted });
        }
    }

    fn set_awaited(&mut self, keys: impl IntoIterator<Item = (String, u64)>) {
        self.wanted = keys.into_iter().collect();
        self.until = None;
    }

    /// Counts the awaited objects that have not reached `until`. Only the first call scans the keys; events then update
    /// the count. Scanning 300,000 keys several times a second would take a third of a core.
    fn count_missing(&mut self, until: TargetState) -> usize {
        if self.until != Some(until) {
            self.until = Some(until);
            let entries = &self.entries;
            self.wanted.retain(|key, revision_min| match entries.get(key.as_str()) {
                Some(entry) => !entry.has_reached(until, *revision_min),
                None => until != TargetState::Gone,
            });
        }
        self.wanted.len()
    }
}

/// Tracks the pods or nodes of one collection until it is dropped.
pub struct Tracker(Reflector<TrackerState>);

impl Tracker {
    /// Starts tracking the collection at `path`. To track nodes, pass the default `scope`. Must be called inside a
    /// tokio runtime.
    pub fn new(client: Client, path: &str, scope: PodScope) -> Self {
        let namespaces = scope.namespaces.into_iter().collect();
        let state = TrackerState { namespaces, node_prefix: scope.node_prefix, ..TrackerState::default() };
        Self(Reflector::new(client, path, state))
    }

    pub fn cancel(&self) {
        self.0.cancel();
    }

    /// The revision up to which all changes were seen; None until the first list is complete.
    pub fn revision(&self) -> Option<u64> {
        self.0.shared.lock().revision
    }

    pub fn last_error(&self) -> &LastError {
        &self.0.last_error
    }

    /// Sets the objects that `count_missing` counts. Each entry is NAMESPACE/NAME and a minimum revision. The object
    /// counts as Ready only from that revision on.
    pub fn set_awaited(&self, keys: Vec<(String, u64)>) {
        self.0.shared.lock().cache.set_awaited(keys);
    }

    /// How many of the awaited objects have not reached `until` yet.
    pub fn count_missing(&self, until: TargetState) -> usize {
        self.0.shared.lock().cache.count_missing(until)
    }

    /// The key of one of the objects that `count_missing` has counted.
    pub fn any_missing(&self) -> Option<String> {
        self.0.shared.lock().cache.wanted.keys().next().cloned()
    }

    /// The number of objects.
    pub fn count(&self) -> usize {
        self.0.shared.lock().cache.entries.len()
    }

    /// How many pods with an owner were ever seen.
    pub fn owned_count(&self) -> usize {
        self.0.shared.lock().cache.owned_count
    }

    /// The key and the node of the first pod that was bound to a node outside the scope.
    pub fn stray(&self) -> Option<(String, String)> {
        self.0.shared.lock().cache.stray.clone()
    }

    /// The pods whose start has no outcome yet, and when each was first seen.
    pub fn starting_pods(&self) -> Vec<(String, Instant)> {
        let shared = self.0.shared.lock();
        let starting = shared.cache.entries.iter().filter(|(_, entry)| entry.outcome.is_none());
        starting.map(|(key, entry)| (key.clone(), entry.shown)).collect()
    }

    /// Takes the pod startups that have ended since the last call. Each pod is reported only once.
    pub fn take_startups(&self) -> Vec<PodStartup> {
        std::mem::take(&mut self.0.shared.lock().cache.starts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: &str = r#""spec":{"nodeName":"own-1"},"status":{"conditions":[{"type":"Ready","status":"True"}]}"#;
    const FAILED: &str = r#""status":{"phase":"Failed"}"#;
    const PENDING: &str = r#""status":{"phase":"Pending"}"#;

    fn pods() -> TrackerState {
        let namespaces = ["n".to_owned()].into_iter().collect();
        TrackerState { namespaces, node_prefix: "own-".to_owned(), ..TrackerState::default() }
    }

    fn put(known: &mut TrackerState, namespace: &str, revision: u64, rest: &str) {
        let text =
            format!(r#"{{"metadata":{{"namespace":"{namespace}","name":"a","resourceVersion":"{revision}"}},{rest}}}"#);
        known.put(&serde_json::from_str(&text).expect("an object"), Instant::now(), Instant::now());
    }

    #[test]
    fn each_pod_of_the_namespaces_has_one_outcome() {
        for (namespace, states, wanted) in [
            ("n", [PENDING, READY, FAILED], vec![StartOutcome::Started]),
            ("n", [PENDING, PENDING, r#""status":{"phase":"Succeeded"}"#], vec![StartOutcome::Started]),
            ("n", [PENDING, FAILED, FAILED], vec![StartOutcome::Failed]),
            ("n", [PENDING, PENDING, PENDING], vec![StartOutcome::Deleted]),
            ("other", [PENDING, READY, FAILED], vec![]),
        ] {
            let mut known = pods();
            states.iter().for_each(|state| put(&mut known, namespace, 1, state));
            known.remove(format!("{namespace}/a"), Instant::now());
            assert_eq!(known.starts.iter().map(|start| start.outcome).collect::<Vec<_>>(), wanted, "{states:?}");
        }
    }

    #[test]
    fn a_pod_on_another_node_is_a_stray() {
        let mut known = pods();
        put(&mut known, "n", 1, READY);
        assert_eq!(known.stray, None);
        put(&mut known, "n", 2, &READY.replace("own-1", "real"));
        assert_eq!(known.stray, Some(("n/a".to_owned(), "real".to_owned())));
    }

    #[test]
    fn a_node_with_a_taint_of_kubernetes_is_not_ready() {
        let node = r#"{"spec":{"taints":[{"key":"KEY"}]},"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
        for (key, wanted) in [("node.kubernetes.io/not-ready", false), ("knarr.dev/load", true)] {
            let text = node.replace("KEY", key);
            assert_eq!(serde_json::from_str::<Object<'_>>(&text).expect("a node").is_ready(), wanted);
        }
    }

    #[test]
    fn what_is_waited_for_counts_once_it_was_seen() {
        let mut known = pods();
        let want = |known: &mut TrackerState, revision| known.set_awaited([("n/a".to_owned(), revision)]);
        want(&mut known, 3);
        assert_eq!(known.count_missing(TargetState::Ready), 1);
        put(&mut known, "n", 2, READY);
        assert_eq!((known.count_missing(TargetState::Ready), known.starts.len()), (1, 1));
        put(&mut known, "n", 3, READY);
        assert_eq!((known.count_missing(TargetState::Ready), known.starts.len()), (0, 1));
        want(&mut known, 0);
        assert_eq!(known.count_missing(TargetState::Bound), 0);
        want(&mut known, 0);
        assert_eq!(known.count_missing(TargetState::Gone), 1);
        known.begin_list();
        known.end_list(Instant::now());
        assert_eq!((known.count_missing(TargetState::Gone), known.starts.len()), (0, 1));
    }
}
