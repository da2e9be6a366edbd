//! The webhooks and policies of the cluster, compiled again after one of their objects has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use knarr_admission::AdmissionConfig;
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Sink};
use knarr_value::Value;

const PREFIX: &[u8] = b"admissionregistration.k8s.io/";

/// A compiled configuration, and the value of the change counter that it reflects.
#[derive(Default)]
struct CompiledConfig {
    change: u64,
    configured: Arc<AdmissionConfig>,
}

pub(crate) struct AdmissionConfigCache {
    /// Counts configuration changes. Starts at 1, so that the first request compiles the stored objects.
    change: AtomicU64,
    compiled: ArcSwap<CompiledConfig>,
    /// The objects from this master's manifests, by plural.
    pub manifests: ArcSwap<BTreeMap<String, Vec<Arc<Value>>>>,
}

impl AdmissionConfigCache {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { change: AtomicU64::new(1), compiled: ArcSwap::default(), manifests: ArcSwap::default() })
    }

    /// Returns the current configuration. If it is stale, `rebuild` derives it from the previous one.
    pub fn get(&self, rebuild: impl FnOnce(&AdmissionConfig) -> AdmissionConfig) -> Arc<AdmissionConfig> {
        let change = self.change.load(Ordering::Acquire);
        let known = self.compiled.load();
        if known.change == change {
            return Arc::clone(&known.configured);
        }
        // Concurrent rebuilds are safe, because each result is at least as new as its `change`.
        let configured = Arc::new(rebuild(&known.configured));
        self.compiled.store(Arc::new(CompiledConfig { change, configured: Arc::clone(&configured) }));
        configured
    }

    /// Calls `read` with the compiled configuration. Returns None if the configuration is stale.
    pub fn peek<T>(&self, read: impl FnOnce(&AdmissionConfig) -> T) -> Option<T> {
        let known = self.compiled.load();
        (known.change == self.change.load(Ordering::Acquire)).then(|| read(&known.configured))
    }

    /// Marks the configuration as stale. Also call it when the served kinds change, because a newly served kind can
    /// make more webhook or policy objects readable.
    pub fn invalidate(&self) {
        self.change.fetch_add(1, Ordering::AcqRel);
    }
}

impl Sink for AdmissionConfigCache {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster && changes.iter().any(|change| change.key.starts_with(PREFIX)) {
            self.invalidate();
        }
    }
}
