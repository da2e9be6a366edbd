//! Follows a run's objects of one kind with a list and a watch. For each object it keeps a key and some flags.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use http::Method;
use knarr_client::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::task::AbortHandle;

use crate::sample::{json_call, send};

const TIMEOUT: Duration = Duration::from_secs(60);
const WATCH_SECONDS: u64 = 600;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const LIST_PAGE_SIZE: usize = 500;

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
    generation: i64,
    owner_references: Vec<IgnoredAny>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Spec<'a> {
    node_name: Cow<'a, str>,
    replicas: Option<i64>,
    taints: Vec<Taint<'a>>,
}

#[derive(Deserialize)]
struct Taint<'a> {
    key: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Status<'a> {
    #[serde(borrow)]
    conditions: Vec<Condition<'a>>,
    phase: Cow<'a, str>,
    observed_generation: i64,
    replicas: i64,
    ready_replicas: i64,
    updated_replicas: i64,
    desired_number_scheduled: i64,
    updated_number_scheduled: i64,
    number_available: i64,
}

#[derive(Deserialize)]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    status: Cow<'a, str>,
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    object: Object<'a>,
}

#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    metadata: PageMeta<'a>,
    #[serde(borrow)]
    items: Vec<Object<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMeta<'a> {
    resource_version: Cow<'a, str>,
    #[serde(default, rename = "continue")]
    next: Cow<'a, str>,
}

/// Whether an object has reached its desired state: a pod Ready or ended, a node Ready and schedulable, a Deployment
/// rolled out.
fn is_in_desired_state(kind: &str, object: &Object<'_>) -> bool {
    let Object { metadata, spec, status } = object;
    let ready = || status.conditions.iter().any(|each| each.kind == "Ready" && each.status == "True");
    let seen = status.observed_generation >= metadata.generation;
    match (kind, spec.replicas) {
        ("Pod", _) => ready() || matches!(&*status.phase, "Succeeded" | "Failed"),
        ("Node", _) => ready() && !spec.taints.iter().any(|taint| taint.key.starts_with("node.kubernetes.io/")),
        ("DaemonSet", _) => {
            let wanted = status.desired_number_scheduled;
            seen && wanted == status.updated_number_scheduled && wanted == status.number_available
        }
        (_, None) => true,
        (_, Some(wanted)) => {
            let updated = !matches!(kind, "Deployment" | "StatefulSet") || status.updated_replicas == wanted;
            seen && status.replicas == wanted && status.ready_replicas == wanted && updated
        }
    }
}

/// The state that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    /// The objects are in their desired state.
    Ready,
    /// The pods have a node.
    Bound,
    Gone,
}

/// When a pod was first seen and when it became Ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodStartup {
    pub key: String,
    /// Whether a controller created the pod.
    pub owned: bool,
    pub shown: Instant,
    /// When the pod first became Ready; None if it never did.
    pub ready: Option<Instant>,
}

struct TrackedObject {
    revision: u64,
    is_ready: bool,
    bound: bool,
    started: bool,
    owned: bool,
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
    entries: HashMap<String, TrackedObject, FixedState>,
    /// The awaited keys that have not reached `until` yet, with the minimum revision that counts.
    wanted: HashMap<String, u64, FixedState>,
    /// The awaited state; None until the first call of `count_missing`.
    until: Option<TargetState>,
    starts: Vec<PodStartup>,
    round: u32,
    synced: bool,
}

impl TrackerState {
    fn put(&mut self, kind: &str, object: &Object<'_>, now: Instant) {
        let meta = &object.metadata;
        let key = format!("{}/{}", meta.namespace, meta.name);
        let entry = self.entries.entry_ref(key.as_str()).or_insert_with(|| TrackedObject {
            revision: 0,
            is_ready: false,
            bound: false,
            started: false,
            owned: !meta.owner_references.is_empty(),
            shown: now,
            round: 0,
        });
        entry.revision = meta.resource_version.parse().unwrap_or(0);
        entry.is_ready = is_in_desired_state(kind, object);
        entry.bound = !object.spec.node_name.is_empty();
        entry.round = self.round;
        if let (Some(until), Some(revision_min)) = (self.until, self.wanted.get(key.as_str()))
            && entry.has_reached(until, *revision_min)
        {
            self.wanted.remove(key.as_str());
        }
        if kind == "Pod" && entry.is_ready && !entry.started {
            entry.started = true;
            self.starts.push(PodStartup { key, owned: entry.owned, shown: entry.shown, ready: Some(now) });
        }
    }

    fn remove(&mut self, kind: &str, key: &str) {
        if self.until == Some(TargetState::Gone) {
            self.wanted.remove(key);
        }
        if let Some(entry) = self.entries.remove(key)
            && kind == "Pod"
            && !entry.started
        {
            self.starts.push(PodStartup { key: key.to_owned(), owned: entry.owned, shown: entry.shown, ready: None });
        }
    }

    /// Forgets objects that were missing in the last list.
    fn remove_unlisted(&mut self, kind: &str) {
        let round = self.round;
        let gone: Vec<_> =
            self.entries.iter().filter(|(_, entry)| entry.round != round).map(|(key, _)| key.clone()).collect();
        gone.iter().for_each(|key| self.remove(kind, key));
        self.synced = true;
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

/// Tracks the objects of one collection until it is dropped.
pub struct Tracker {
    known: Arc<Mutex<TrackerState>>,
    task: AbortHandle,
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Tracker {
    pub fn cancel(&self) {
        self.task.abort();
    }

    /// Starts tracking `path`, a collection's path with a selector. Must be called inside a tokio runtime.
    pub fn new(client: Client, kind: &str, path: &str) -> Self {
        let known = Arc::new(Mutex::new(TrackerState::default()));
        let follow = Reflector { client, kind: kind.to_owned(), path: path.to_owned(), known: known.clone() };
        Self { known, task: tokio::spawn(follow.run()).abort_handle() }
    }

    /// Whether the first list is complete.
    pub fn is_synced(&self) -> bool {
        self.known.lock().synced
    }

    /// Sets the objects that `count_missing` counts, each as NAMESPACE/NAME with the minimum revision that counts.
    pub fn set_awaited(&self, keys: Vec<(String, u64)>) {
        self.known.lock().set_awaited(keys);
    }

    /// How many of the awaited objects have not reached `until` yet.
    pub fn count_missing(&self, until: TargetState) -> usize {
        self.known.lock().count_missing(until)
    }

    /// The number of objects.
    pub fn count(&self) -> usize {
        self.known.lock().entries.len()
    }

    /// Pods that are not Ready yet.
    pub fn unready_pods(&self) -> Vec<PodStartup> {
        let known = self.known.lock();
        let waiting = known.entries.iter().filter(|(_, entry)| !entry.started);
        waiting
            .map(|(key, entry)| PodStartup { key: key.clone(), owned: entry.owned, shown: entry.shown, ready: None })
            .collect()
    }

    /// Pods that became Ready or were deleted since the last call.
    pub fn take_startups(&self) -> Vec<PodStartup> {
        std::mem::take(&mut self.known.lock().starts)
    }
}

struct Reflector {
    client: Client,
    kind: String,
    path: String,
    known: Arc<Mutex<TrackerState>>,
}

impl Reflector {
    async fn run(self) {
        let mut revision = None;
        loop {
            let next = match revision.take() {
                None => self.list().await,
                Some(revision) => self.watch(revision).await,
            };
            if next.is_none() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            revision = next;
        }
    }

    /// Lists all objects. Returns the revision to watch from, or None if the list must be repeated.
    async fn list(&self) -> Option<u64> {
        self.known.lock().round += 1;
        let mut next = String::new();
        loop {
            let path = format!("{}&limit={LIST_PAGE_SIZE}{next}", self.path);
            let answer = send(&self.client, &json_call(Method::GET, path, String::new(), TIMEOUT)).await.ok()?;
            let page: Page<'_> = serde_json::from_slice(&answer.body).ok()?;
            let now = Instant::now();
            let mut known = self.known.lock();
            page.items.iter().for_each(|item| known.put(&self.kind, item, now));
            if page.metadata.next.is_empty() {
                known.remove_unlisted(&self.kind);
                return page.metadata.resource_version.parse().ok();
            }
            next = format!("&continue={}", page.metadata.next);
        }
    }

    /// Follows one watch to its end. Returns the revision to resume from, or None if a new list is needed.
    async fn watch(&self, mut revision: u64) -> Option<u64> {
        let options = "watch=true&allowWatchBookmarks=true";
        let path = format!("{}&{options}&timeoutSeconds={WATCH_SECONDS}&resourceVersion={revision}", self.path);
        let Ok(opened) = self.client.stream(&json_call(Method::GET, path, String::new(), TIMEOUT)).await else {
            tokio::time::sleep(RETRY_PAUSE).await;
            return Some(revision);
        };
        let mut stream = opened.ok()?;
        let mut rest: Vec<u8> = Vec::new();
        while let Ok(Some(chunk)) = stream.next().await {
            rest.extend_from_slice(&chunk);
            let Some(end) = memchr::memrchr(b'\n', &rest) else { continue };
            let now = Instant::now();
            let mut known = self.known.lock();
            for line in rest[..end].split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                // List again after an invalid line or an ERROR event, which means that the revision is too old.
                let Event { kind, object } = serde_json::from_slice(line).ok()?;
                revision = object.metadata.resource_version.parse().unwrap_or(revision);
                match &*kind {
                    "ADDED" | "MODIFIED" => known.put(&self.kind, &object, now),
                    "DELETED" => {
                        let key = format!("{}/{}", object.metadata.namespace, object.metadata.name);
                        known.remove(&self.kind, &key);
                    }
                    "ERROR" => return None,
                    _ => {}
                }
            }
            drop(known);
            rest.drain(..=end);
        }
        Some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(text: &str) -> Object<'_> {
        serde_json::from_str(text).expect("an object")
    }

    #[test]
    fn objects_are_settled_when_they_are_as_their_specs_want() {
        let rolled = r#"{"metadata":{"generation":2},"spec":{"replicas":2},"status":{"observedGeneration":2,"replicas":2,
            "readyReplicas":2,"updatedReplicas":2}}"#;
        let ready = r#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
        let tainted = r#"{"spec":{"taints":[{"key":"node.kubernetes.io/not-ready","effect":"NoSchedule"}]},
            "status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
        for (kind, text, wanted) in [
            ("Deployment", rolled, true),
            ("Deployment", &rolled.replace("\"observedGeneration\":2", "\"observedGeneration\":1"), false),
            ("Deployment", &rolled.replace("\"updatedReplicas\":2", "\"updatedReplicas\":1"), false),
            ("ReplicaSet", &rolled.replace("\"updatedReplicas\":2", "\"updatedReplicas\":0"), true),
            (
                "DaemonSet",
                r#"{"status":{"desiredNumberScheduled":2,"updatedNumberScheduled":2,"numberAvailable":1}}"#,
                false,
            ),
            ("Pod", ready, true),
            ("Pod", r#"{"status":{"phase":"Succeeded"}}"#, true),
            ("Pod", r#"{"status":{"phase":"Running"}}"#, false),
            ("Node", ready, true),
            ("Node", tainted, false),
            ("ConfigMap", "{}", true),
        ] {
            assert_eq!(is_in_desired_state(kind, &object(text)), wanted, "{kind} {text}");
        }
    }

    #[test]
    fn what_is_waited_for_counts_once_it_was_seen() {
        let now = Instant::now();
        let mut known = TrackerState { round: 1, ..TrackerState::default() };
        let pod = |revision: u64, rest: &str| {
            format!(r#"{{"metadata":{{"namespace":"n","name":"a","resourceVersion":"{revision}"}},{rest}}}"#)
        };
        let ready = r#""spec":{"nodeName":"x"},"status":{"conditions":[{"type":"Ready","status":"True"}]}"#;
        let want = |known: &mut TrackerState, revision| known.set_awaited([("n/a".to_owned(), revision)]);
        want(&mut known, 3);
        assert_eq!(known.count_missing(TargetState::Ready), 1);
        known.put("Pod", &object(&pod(2, ready)), now);
        assert_eq!((known.count_missing(TargetState::Ready), known.starts.len()), (1, 1));
        known.put("Pod", &object(&pod(3, ready)), now);
        assert_eq!((known.count_missing(TargetState::Ready), known.starts.len()), (0, 1));
        want(&mut known, 0);
        assert_eq!(known.count_missing(TargetState::Bound), 0);
        want(&mut known, 0);
        assert_eq!(known.count_missing(TargetState::Gone), 1);
        known.round += 1;
        known.remove_unlisted("Pod");
        assert_eq!((known.count_missing(TargetState::Gone), known.starts.len()), (0, 1));
    }
}
