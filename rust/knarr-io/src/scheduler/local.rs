//! The API server in the same process, as the scheduler sees it. Changes come from the store, and writes go through the
//! machinery.
//!
//! ```text
//!   store --sink--> pending (newest change per object) --take--> SchedulerDriver --bind, write--> machinery --> store
//! ```
//!
//! Every master has a scheduler, but only the leader's scheduler places pods. Every write contains the leadership term
//! in which the scheduler made its decision.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{BoxFuture, Clock, Revision, Rng, Term, User};
use knarr_machinery::{Accept, Api, KindEntry, Machinery, Options, Preconditions, Request, Status, Verb};
use knarr_scheduler::Assignment;
use knarr_scheduler::changes::{DEVICE_GROUP, WATCHED_KINDS, WatchedKind};
use knarr_scheduler::pod::Pod;
use knarr_store::{Change, HeldRecord, KeySpace, Record, Sink};
use knarr_value::{Str, Value, json, stored};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::pod_templates::PodTemplates;
use super::{
    Action, Cluster, ObjectHandler, SchedulerOptions, SchedulerSetup, SchedulerThread, Write, WriteError, WriteResult,
    build_binding,
};
use crate::system::condvar::Condvar;
use crate::system::parallel::run_in_parallel;

/// The page size of the initial load, in objects.
const LOAD_PAGE_OBJECTS: usize = 4096;
/// How many pods one thread parses at a time.
const PARSE_JOB_PODS: usize = 64;

/// Binds many pods as the scheduler's user, after authorization. The term is the one in which the decision was made.
pub type BindPodsFn = Arc<dyn Fn(Term, Vec<Value>) -> BoxFuture<Vec<Result<(), Status>>> + Send + Sync>;

/// The parts of the server that the scheduler uses.
pub struct ServerParts {
    pub machinery: Arc<Machinery>,
    pub api: Arc<dyn Api>,
    pub bind: BindPodsFn,
    pub clock: Arc<dyn Clock>,
    /// Creates the random generator for each start or restart of the scheduler.
    pub rng: Box<dyn Fn() -> Box<dyn Rng> + Send>,
    pub runtime: Handle,
    /// The user who writes conditions and Events.
    pub user: Arc<User>,
    pub options: SchedulerOptions,
}

/// A kind that the scheduler needs is not served.
#[derive(Debug)]
pub struct MissingKind(pub &'static str);

impl SchedulerThread {
    /// Start scheduling. The kinds Pod, Node and Event must be served already.
    pub fn start(parts: ServerParts) -> Result<Self, MissingKind> {
        let ServerParts { machinery, api, bind, clock, rng, runtime, user, options } = parts;
        let registry = machinery.registry();
        let kind = |plural| registry.find_storage_version("", plural).cloned().ok_or(MissingKind(plural));
        kind("nodes")?;
        let mut writable = vec![("pods", kind("pods")?), ("events", kind("events")?)];
        for plural in ["persistentvolumeclaims", "persistentvolumes"] {
            writable.extend(kind(plural).map(|kind| (plural, kind)));
        }
        let claims = registry.find_storage_version(DEVICE_GROUP, "resourceclaims");
        writable.extend(claims.map(|kind| ("resourceclaims", kind.clone())));
        let served = WATCHED_KINDS.iter().filter_map(|(watched, group, plural, _)| {
            let kind = registry.find_storage_version(group, plural)?;
            Some((*watched, kind.clone()))
        });
        let kinds: Vec<(WatchedKind, Arc<KindEntry>)> = served.collect();
        let names = options.profiles.iter().map(|profile| profile.name.clone()).collect();
        let feed = Arc::new(ChangeFeed { names, kinds, ..ChangeFeed::default() });
        let store = machinery.store().clone();
        store.subscribe(feed.clone());
        let woken = feed.clone();
        let leader_watch = runtime.spawn(async move {
            let mut standing = store.standing();
            loop {
                woken.wake();
                standing = store.standing_after(standing).await;
            }
        });
        let cluster = LocalCluster { machinery, api, bind, user, feed, writable, leader_watch };
        Ok(Self::spawn(Arc::new(cluster), SchedulerSetup { clock, rng, runtime, options }))
    }
}

struct LocalCluster {
    machinery: Arc<Machinery>,
    api: Arc<dyn Api>,
    bind: BindPodsFn,
    user: Arc<User>,
    feed: Arc<ChangeFeed>,
    /// The served kinds that the scheduler writes, by plural name.
    writable: Vec<(&'static str, Arc<KindEntry>)>,
    /// Wakes the scheduler when another member becomes the leader.
    leader_watch: tokio::task::JoinHandle<()>,
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.leader_watch.abort();
    }
}

/// The newest change of each key, with its revision; None if the object was deleted.
type PendingChanges = BTreeMap<Bytes, (Revision, Option<Arc<Record>>)>;

/// Changes that the scheduler has not seen yet.
#[derive(Default)]
struct ChangeFeed {
    /// The values of `spec.schedulerName` that this scheduler handles.
    names: Vec<Str>,
    kinds: Vec<(WatchedKind, Arc<KindEntry>)>,
    /// The revision of the initial read. Changes up to it are skipped.
    loaded_revision: AtomicU64,
    pending: Mutex<PendingChanges>,
    changed: Condvar,
    /// Makes `take` return even though no object has changed.
    woken: AtomicBool,
    stop: AtomicBool,
}

impl Sink for ChangeFeed {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space != KeySpace::Cluster {
            return;
        }
        let is_relevant = |change: &Change| match self.kind_of(&change.key) {
            Some((WatchedKind::Pod, _)) => {
                let record = change.record.as_ref().or(change.previous.as_ref());
                record.is_none_or(|record| !self.awaits_other_scheduler(record))
            }
            other => other.is_some(),
        };
        let mut pending = None;
        for change in changes.iter().filter(|change| is_relevant(change)) {
            let pending = pending.get_or_insert_with(|| self.pending.lock());
            pending.insert(change.key.clone(), (revision, change.record.clone()));
        }
        if pending.is_some() {
            drop(pending);
            self.changed.notify();
        }
    }
}

impl ChangeFeed {
    fn kind_of(&self, key: &[u8]) -> Option<&(WatchedKind, Arc<KindEntry>)> {
        self.kinds.iter().find(|(_, kind)| key.starts_with(&kind.prefix))
    }

    /// Whether a pod belongs to another scheduler and has no node yet. Such a pod uses no resources and can be ignored.
    /// The check reads only the record's header, so the pod is not parsed and does not wake the scheduler.
    fn awaits_other_scheduler(&self, record: &Record) -> bool {
        stored::decode(&record.value).is_ok_and(|pod| {
            pod.field("spec.nodeName").is_none_or(str::is_empty)
                && pod.field("spec.schedulerName").is_some_and(|name| !self.names.iter().any(|each| each == name))
        })
    }

    fn wake(&self) {
        // Hold the lock to avoid a lost wake-up: the other thread either sees the flag, or is already waiting.
        let _pending = self.pending.lock();
        self.woken.store(true, Ordering::Release);
        self.changed.notify();
    }

    /// Decodes one object and passes it to `each`.
    fn deliver(&self, key: &Bytes, record: Option<&Record>, each: ObjectHandler<'_>) {
        let Some((watched, kind)) = self.kind_of(key) else { return };
        let object = record.and_then(parse_object);
        let (namespace, name) = kind.split_key(key);
        each(*watched, namespace, name, object.as_ref());
    }
}

fn parse_object(record: &Record) -> Option<Value> {
    stored::to_value_without_managed_fields(&record.value, record.mod_revision).ok()
}

impl Cluster for LocalCluster {
    fn load(&self, each: ObjectHandler<'_>) {
        self.feed.loaded_revision.store(self.machinery.store().revision(KeySpace::Cluster).0, Ordering::Release);
        for (_, kind) in self.feed.kinds.iter().filter(|(watched, _)| *watched != WatchedKind::Pod) {
            self.read_pages(kind, &mut |page| {
                page.iter().for_each(|(key, held)| self.feed.deliver(key, Some(&held.read()), each));
            });
        }
    }

    /// Parses the pods on all processors, because scheduling cannot start until every pod is read.
    fn load_parsed_pods(&self, each: &mut dyn FnMut(Pod)) {
        let Some((_, kind)) = self.feed.kinds.iter().find(|(watched, _)| *watched == WatchedKind::Pod) else { return };
        let templates = PodTemplates::default();
        self.read_pages(kind, &mut |page| {
            let jobs: Vec<_> = page.chunks(PARSE_JOB_PODS).map(|records| (records, OnceLock::new())).collect();
            run_in_parallel(jobs.len(), &|number| {
                let (records, pods) = &jobs[number];
                let parsed = records.iter().filter_map(|(key, held)| {
                    // Reading a record copies it. Do that just before parsing, so that the copy is in the CPU cache.
                    let record = held.read();
                    if self.feed.awaits_other_scheduler(&record) {
                        return None;
                    }
                    let (namespace, name) = kind.split_key(key);
                    templates.read(namespace, name, &record.value)
                });
                pods.get_or_init(|| parsed.collect::<Vec<_>>());
            });
            jobs.into_iter().filter_map(|(_, pods)| pods.into_inner()).flatten().for_each(&mut *each);
        });
    }

    fn take(&self, limit: Duration, each: ObjectHandler<'_>) {
        let feed = &self.feed;
        let changes = {
            let mut pending = feed.pending.lock();
            if pending.is_empty() && !feed.woken.load(Ordering::Acquire) && !limit.is_zero() {
                feed.changed.wait_for(&mut pending, limit);
            }
            feed.woken.store(false, Ordering::Release);
            std::mem::take(&mut *pending)
        };
        let known = Revision(feed.loaded_revision.load(Ordering::Acquire));
        for (key, (_, record)) in changes.iter().filter(|(_, (revision, _))| *revision > known) {
            feed.deliver(key, record.as_deref(), each);
        }
    }

    fn stop(&self) {
        self.feed.stop.store(true, Ordering::Release);
        self.feed.wake();
    }

    fn term(&self) -> Option<Term> {
        let standing = self.machinery.store().standing();
        standing.leads.then_some(standing.term)
    }

    fn bind(&self, term: Term, assignments: &[Assignment]) -> BoxFuture<Vec<bool>> {
        let bound = (self.bind)(term, assignments.iter().map(build_binding).collect());
        Box::pin(async move { bound.await.iter().map(Result::is_ok).collect() })
    }

    fn write(&self, term: Term, write: Write) -> BoxFuture<WriteResult> {
        let Some((request, expected_code)) = self.build_request(term, write) else {
            return Box::pin(std::future::ready(Err(WriteError::without_response("the kind is not served"))));
        };
        let api = self.api.clone();
        Box::pin(async move {
            let response = api.call(request).await;
            if response.code() == expected_code {
                Ok(())
            } else {
                Err(WriteError::from_response(response.code(), &response.body()))
            }
        })
    }
}

/// Records with their keys, in order.
type Page = [(Bytes, HeldRecord)];

impl LocalCluster {
    /// Reads each page at the latest revision, because history may be compacted during a long load. `take` then
    /// delivers every change since the load began.
    fn read_pages(&self, kind: &KindEntry, each: &mut dyn FnMut(&Page)) {
        let (mut from, to) = kind.range("");
        while !self.feed.stop.load(Ordering::Acquire) {
            let mut page = Vec::new();
            let read = self.machinery.store().visit_held(KeySpace::Cluster, &from, &to, None, &mut |key, held| {
                page.push((key.clone(), held.clone()));
                page.len() < LOAD_PAGE_OBJECTS
            });
            // A read fails only if its revision is compacted meanwhile. Retry, or the remaining objects would be lost.
            if read.is_err() {
                continue;
            }
            each(&page);
            let Some((last, _)) = page.last().filter(|_| page.len() == LOAD_PAGE_OBJECTS) else { break };
            from = [&last[..], b"\0"].concat().into();
        }
    }

    /// Builds the request for a write, with its expected status code. None if the kind is not served.
    fn build_request(&self, term: Term, write: Write) -> Option<(Request, u16)> {
        let (_, kind) = self.writable.iter().find(|(plural, _)| *plural == write.resource)?;
        let mut options = Options { field_manager: "kube-scheduler".into(), term: Some(term), ..Options::default() };
        let expected_code = if matches!(write.action, Action::Create(_)) { 201 } else { 200 };
        let (verb, subresource, body, content_type) = match write.action {
            Action::PatchStatus(body) => (Verb::Patch, "status", Some(body), "application/strategic-merge-patch+json"),
            Action::MergePatch(body) => (Verb::Patch, "", Some(body), "application/merge-patch+json"),
            Action::Create(body) => (Verb::Create, "", Some(body), "application/json"),
            Action::Delete(uid) => {
                options.preconditions = Some(Preconditions { uid: Some(uid), resource_version: None });
                (Verb::Delete, "", None, "")
            }
        };
        let request = Request {
            verb,
            kind: kind.clone(),
            namespace: write.namespace,
            name: write.name,
            subresource: subresource.into(),
            user: self.user.clone(),
            body: body.map_or_default(|body| json::to_vec(&body).into()),
            content_type: content_type.into(),
            accept: Accept::default(),
            options,
        };
        Some((request, expected_code))
    }
}
