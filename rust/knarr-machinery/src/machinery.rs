//! [`Machinery`]: the data that every request uses, and a few common functions. Requests begin in `dispatch`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use knarr_admission::{AdmissionConfig, AuthorizationAttributes, Target, Verdict};
use knarr_base::limits::PROTOBUF_CACHE_BYTES_MAX;
use knarr_base::{Clock, Revision, Rng, User};
use knarr_schema::CompiledKind;
use knarr_store::{KeySpace, Record, Store, StoreError};
use knarr_value::types::TypeTable;
use knarr_value::{Str, Value};
use knarr_watch::Hub;
use parking_lot::Mutex;

use crate::cache::ages::RevisionAges;
use crate::cache::configured::AdmissionConfigCache;
use crate::cache::encoded::EncodingCache;
use crate::cache::lists::ListCache;
use crate::cache::reads::ObjectCache;
use crate::cache::renewals::RenewalCache;
use crate::cache::replicas::ReplicaCache;
use crate::conversion::Conversions;
use crate::encode::object;
use crate::entries::Authors;
use crate::hooks::{Guard, Hooks, Webhooks};
use crate::quota::Quota;
use crate::registry::{INDEXED_FIELD, KindEntry, Registry};
use crate::status::Status;
use crate::terminating::TerminatingPods;

type Records = Vec<(Bytes, Arc<Record>)>;

/// The dependencies of a [`Machinery`].
pub struct Dependencies {
    pub store: Arc<dyn Store>,
    pub hub: Arc<Hub>,
    pub clock: Arc<dyn Clock>,
    pub rng: Box<dyn Rng>,
    pub hooks: Arc<dyn Hooks>,
    pub types: Arc<TypeTable>,
}

/// Executes API verbs, shared by all requests. It holds no lock while it works, except to draw random numbers.
pub struct Machinery {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) hooks: Arc<dyn Hooks>,
    pub(crate) types: Arc<TypeTable>,
    pub(crate) guard: OnceLock<Arc<dyn Guard>>,
    pub(crate) webhooks: Arc<OnceLock<Arc<dyn Webhooks>>>,
    pub(crate) conversions: Arc<Conversions>,
    configurations: Arc<AdmissionConfigCache>,
    rng: Arc<Mutex<Box<dyn Rng>>>,
    registry: ArcSwap<Registry>,
    pub(crate) ages: RevisionAges,
    pub(crate) quota: Quota,
    pub(crate) terminating: Arc<TerminatingPods>,
    pub(crate) recount: Mutex<RecountProgress>,
    /// Cached protobuf encodings of objects.
    pub(crate) messages: EncodingCache,
    pub(crate) parsed: ObjectCache,
    pub(crate) lists: ListCache,
    pub(crate) renewals: RenewalCache,
    pub(crate) replicas: ReplicaCache,
    pub(crate) authors: Authors,
    /// Serializes writers of the registry; readers never wait.
    registry_lock: Mutex<()>,
    /// The last second of the clock in which the cluster had a leader.
    pub(crate) served: AtomicU64,
}

/// How far the leader has come in its round of recounts.
#[derive(Clone, Default)]
pub(crate) struct RecountProgress {
    /// The key of the last object that this round has visited.
    pub visited: Bytes,
    /// The number of objects that were counted in excess of the rate limit.
    pub debt: usize,
}

impl Machinery {
    pub fn new(parts: Dependencies) -> Arc<Self> {
        let configurations = AdmissionConfigCache::new();
        parts.store.subscribe(configurations.clone());
        let (webhooks, rng) = (Arc::default(), Arc::new(Mutex::new(parts.rng)));
        Arc::new(Self {
            quota: Quota::new(&*parts.store),
            terminating: TerminatingPods::scan_and_subscribe(&*parts.store),
            store: parts.store,
            hub: parts.hub,
            clock: parts.clock,
            hooks: parts.hooks,
            types: parts.types,
            guard: OnceLock::new(),
            conversions: Conversions::new(Arc::clone(&webhooks), Arc::clone(&rng)),
            webhooks,
            configurations,
            rng,
            registry: ArcSwap::from_pointee(Registry::default()),
            ages: RevisionAges::default(),
            messages: EncodingCache::new(PROTOBUF_CACHE_BYTES_MAX),
            parsed: ObjectCache::default(),
            lists: ListCache::default(),
            renewals: RenewalCache::default(),
            replicas: ReplicaCache::default(),
            authors: Authors::new(),
            recount: Mutex::default(),
            registry_lock: Mutex::new(()),
            served: AtomicU64::new(0),
        })
    }

    /// Adds kinds atomically, so that the versions of a kind change together. Replacing a kind (same group, version and
    /// plural) ends its watches, whose clients then reconnect.
    pub fn add_kinds(&self, kinds: Vec<CompiledKind>) -> Vec<Arc<KindEntry>> {
        self.add_shared_kinds(kinds.into_iter().map(Arc::new).collect())
    }

    pub(crate) fn add_shared_kinds(&self, kinds: Vec<Arc<CompiledKind>>) -> Vec<Arc<KindEntry>> {
        let _changing = self.registry_lock.lock();
        let mut remaining = self.registry();
        for kind in &kinds {
            if let Some(old) = remaining.find(&kind.group, &kind.version, &kind.plural).cloned() {
                remaining = self.unregister_kind(&remaining, &old);
            }
        }
        let mut registry = Registry::clone(&remaining);
        let mut added = Vec::with_capacity(kinds.len());
        for kind in kinds {
            let entry = self.register_kind(kind, &registry);
            registry = registry.with_kind(Arc::clone(&entry));
            added.push(entry);
        }
        self.install_registry(registry, &added);
        added
    }

    /// Stops serving a kind: its watches end, and its paths are unknown. In-flight requests still finish. The stored
    /// objects remain, and are available if the kind is added again. Returns whether the kind was being served.
    pub fn remove_kind(&self, group: &str, version: &str, plural: &str) -> bool {
        let _changing = self.registry_lock.lock();
        let registry = self.registry();
        let Some(old) = registry.find(group, version, plural) else { return false };
        self.install_registry(Registry::clone(&self.unregister_kind(&registry, old)), std::slice::from_ref(old));
        true
    }

    /// Publishes a new registry, and refreshes the served versions of the `changed` kinds.
    fn install_registry(&self, registry: Registry, changed: &[Arc<KindEntry>]) {
        for changed in changed {
            let versions = registry.iter().filter(|entry| entry.prefix == changed.prefix);
            changed.served_versions.set(versions.map(|entry| Arc::clone(&entry.compiled)).collect());
        }
        self.registry.store(Arc::new(registry));
        self.configurations.invalidate(); // The kinds of webhooks and policies may have changed.
    }

    /// Returns the registry without `old`, and re-registers the kind's other versions with the hub.
    fn unregister_kind(&self, registry: &Registry, old: &Arc<KindEntry>) -> Arc<Registry> {
        self.hub.unregister(old.resource);
        let mut remaining = registry.without_kind(old);
        let others: Vec<_> = remaining.iter().filter(|other| other.prefix == old.prefix).cloned().collect();
        for other in others {
            let entry = self.register_kind(Arc::clone(&other.compiled), &remaining);
            remaining = remaining.with_kind(entry);
        }
        Arc::new(remaining)
    }

    /// Registers a kind with the hub, builds its index from the stored objects, and returns its entry.
    fn register_kind(&self, compiled: Arc<CompiledKind>, registry: &Registry) -> Arc<KindEntry> {
        let prefix = KindEntry::prefix_of(&compiled);
        // The hub indexes watchers by these fields. Selectors on other fields are checked for each watcher in turn.
        let indexed: Vec<Str> = compiled
            .selectable_names()
            .filter(|name| !name.starts_with("metadata."))
            .map(|name| KindEntry::selector_to_stored(&compiled, name))
            .collect();
        let indexed: Vec<&str> = indexed.iter().map(Str::as_str).collect();
        let resource = self.hub.register(prefix.clone(), &indexed);
        if indexed.contains(&INDEXED_FIELD) {
            self.hub.add_index(resource, INDEXED_FIELD);
        }
        let forms =
            registry.iter().find(|other| other.prefix == prefix).map(|other| Arc::clone(&other.served_versions));
        Arc::new(KindEntry::new(compiled, resource, prefix, registry.generation(), forms.unwrap_or_default()))
    }

    /// Sets the guard that checks every validated write. Later calls are ignored. Without a guard, all writes pass.
    pub fn set_guard(&self, guard: Arc<dyn Guard>) {
        self.guard.get_or_init(|| guard);
    }

    /// Sets the webhook client. Later calls are ignored. Without a client, all webhook calls fail.
    pub fn set_webhooks(&self, webhooks: Arc<dyn Webhooks>) {
        self.webhooks.get_or_init(|| webhooks);
    }

    pub(crate) async fn post_to_webhook(
        &self,
        target: &Arc<Target>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, String> {
        match self.webhooks.get() {
            Some(webhooks) => webhooks.post(Arc::clone(target), body, timeout).await,
            None => Err("this server calls no webhooks".to_owned()),
        }
    }

    pub(crate) fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict {
        self.guard.get().map_or_default(|guard| guard.authorize(user, access))
    }

    /// Replaces the webhooks and policies that come from manifests. `by_plural` maps each plural to a list of objects.
    /// The objects must be valid, have their defaults set, and have no uid.
    pub fn set_admission_manifests(&self, by_plural: &Value) {
        let objects = |list: &Value| list.items().iter().cloned().map(Arc::new).collect::<Vec<_>>();
        let manifests = by_plural.entries().map(|(plural, list)| (plural.to_string(), objects(list)));
        self.configurations.manifests.store(Arc::new(manifests.collect()));
        self.configurations.invalidate();
    }

    /// The webhooks and policies that apply now.
    pub(crate) fn admission_config(&self) -> Arc<AdmissionConfig> {
        let all = |plural: &str| {
            let mut objects = self.configurations.manifests.load().get(plural).cloned().unwrap_or_default();
            objects.extend(self.read_all("admissionregistration.k8s.io", plural, "").unwrap_or_default());
            objects
        };
        self.configurations.get(|known| known.rebuild(all))
    }

    /// Whether a write to this resource may compile or evaluate the expressions of policies and webhooks. A
    /// `subresource` of None means any subresource.
    pub fn may_evaluate_expressions(&self, group: &str, plural: &str, subresource: Option<&str>) -> bool {
        self.configurations.peek(|configured| configured.may_evaluate_cel(group, plural, subresource)).unwrap_or(true)
    }

    /// Adds audit annotations to the current request.
    pub(crate) fn annotate(&self, annotations: Vec<(String, String)>) {
        if let Some(guard) = self.guard.get().filter(|_| !annotations.is_empty()) {
            guard.annotate(annotations);
        }
    }

    /// The kinds served now.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.load_full()
    }

    pub fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    pub fn types(&self) -> &Arc<TypeTable> {
        &self.types
    }

    /// The newest revision that this member has applied.
    pub fn revision(&self) -> Revision {
        self.store.revision(KeySpace::Cluster)
    }

    /// Catches up with all writes acknowledged before this call, and returns whether any is newer than `seen`. If so,
    /// the caller must redo its work on the newer state. Always false in a single-member cluster.
    ///
    /// Errors: 503 if there is no leader.
    pub async fn is_stale_since(&self, seen: Revision) -> Result<bool, Status> {
        if self.store.standing().alone {
            return Ok(false);
        }
        Ok(self.barrier().await? > seen)
    }

    /// The current, complete object (with apiVersion, kind and resourceVersion), by group and plural. For quick
    /// lookups, such as bound tokens and node addresses; it never waits.
    pub fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        let registry = self.registry.load();
        let entry = registry.find_storage_version(group, plural)?;
        let record = self.store.get(KeySpace::Cluster, &entry.key(namespace, name), None).ok()??;
        object::decode_record(entry, &record).ok()
    }

    /// All current objects of a kind, or those of one namespace.
    pub fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>, Status> {
        let registry = self.registry.load();
        let Some(entry) = registry.find_storage_version(group, plural) else { return Ok(Vec::new()) };
        self.read_records(entry, namespace)?.0.iter().map(|(key, record)| self.parsed.get(entry, key, record)).collect()
    }

    /// Reads the records of a kind in one namespace, or in all. Also returns the revision of the read.
    pub(crate) fn read_records(&self, entry: &KindEntry, namespace: &str) -> Result<(Records, Revision), Status> {
        let (from, to) = entry.range(namespace);
        let mut records = Vec::new();
        let visited = self.store.visit(KeySpace::Cluster, &from, &to, None, &mut |key, record| {
            records.push((key.clone(), Arc::clone(record)));
            true
        });
        Ok((records, visited.map_err(|error| self.store_error_status(&error))?))
    }

    /// The current objects of a kind that are bound to a node.
    pub fn read_bound_to_node(&self, group: &str, plural: &str, node: &str) -> Vec<Value> {
        let registry = self.registry.load();
        let Some(entry) = registry.find_storage_version(group, plural) else { return Vec::new() };
        let keys = self.hub.keys(entry.resource, INDEXED_FIELD, node);
        let records = keys.iter().filter_map(|key| self.store.get(KeySpace::Cluster, key, None).ok()?);
        records.filter_map(|record| object::decode_record(entry, &record).ok()).collect()
    }

    /// Waits until everything that was acknowledged before the call is applied. Errors: 503 if there is no leader.
    pub async fn barrier(&self) -> Result<Revision, Status> {
        self.store.barrier().await.map_err(|error| self.store_error_status(&error))
    }

    /// Waits until this member can serve a read, and returns its revision. `at_least` is the minimum revision: None
    /// requires the latest state, and 0 accepts any.
    ///
    /// Errors: 504 for a revision that does not exist yet, like kube-apiserver's cache; 503 if nobody leads.
    pub(crate) async fn wait_for_revision(&self, at_least: Option<u64>) -> Result<Revision, Status> {
        let applied = self.revision();
        let wanted = at_least.unwrap_or(0);
        if at_least.is_some() && wanted <= applied.0 {
            return Ok(applied);
        }
        let current = match self.store.barrier().await {
            // Without a leader, use the local revision, so that the check below reports a 504.
            Err(StoreError::NoLeader) if at_least.is_some() => applied,
            reached => reached.map_err(|error| self.store_error_status(&error))?,
        };
        if wanted > current.0 {
            return Err(Status::too_large_revision(wanted, current.0));
        }
        Ok(current)
    }

    pub(crate) fn get_record(&self, key: &[u8]) -> Result<Option<Arc<Record>>, Status> {
        self.store.get(KeySpace::Cluster, key, None).map_err(|error| self.store_error_status(&error))
    }

    /// Converts a store's failure to a response for clients.
    pub(crate) fn store_error_status(&self, error: &StoreError) -> Status {
        match error {
            StoreError::Compacted { .. } => {
                let oldest = self.store.compacted(KeySpace::Cluster).0;
                Status::expired(format!(
                    "The provided resource version is too old: the oldest that can be read is {oldest}"
                ))
            }
            StoreError::TooLarge { .. } => Status::too_large_for_store(),
            StoreError::NoLeader => Status::unavailable("etcdserver: no leader"),
            StoreError::QuotaExceeded | StoreError::External { .. } => Status::unavailable(error.to_string()),
            // Report a timeout rather than a failure, because the write may have succeeded.
            StoreError::OutcomeUnknown => Status::timeout("request did not complete within the allotted timeout"),
            StoreError::Superseded { .. } => Status::stale_leader_conflict(error),
            other => Status::internal(other),
        }
    }

    /// The number of updates served by the renewal fast path.
    pub fn fast_renewal_count(&self) -> u64 {
        self.renewals.count.load(Ordering::Relaxed)
    }

    /// The number of pods created on the fast path, which reuses the cached result of an earlier create.
    pub fn fast_create_count(&self) -> u64 {
        self.replicas.count.load(Ordering::Relaxed)
    }

    /// The monotonic clock, in whole seconds.
    pub(crate) fn now_seconds(&self) -> u64 {
        self.clock.now().0 / 1_000_000_000
    }

    /// Returns 64 random bits from the injected generator.
    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }
}
