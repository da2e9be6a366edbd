//! The webhooks and policies of the cluster, compiled again after one of their objects has changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use knarr_admission::AdmissionConfig;
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Sink};

const PREFIX: &[u8] = b"admissionregistration.k8s.io/";

/// A compiled state, and the change that it includes.
#[derive(Default)]
struct Compiled {
    change: u64,
    configured: Arc<AdmissionConfig>,
}

pub(crate) struct Configurations {
    /// The number of the last change. The first request compiles what was stored before.
    change: AtomicU64,
    compiled: ArcSwap<Compiled>,
}

impl Configurations {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { change: AtomicU64::new(1), compiled: ArcSwap::default() })
    }

    /// The current state. `renew` reads the objects, and gets the last state.
    pub fn get(&self, renew: impl FnOnce(&AdmissionConfig) -> AdmissionConfig) -> Arc<AdmissionConfig> {
        let change = self.change.load(Ordering::Acquire);
        let known = self.compiled.load();
        if known.change == change {
            return Arc::clone(&known.configured);
        }
        // Several requests may do this at once. The state is at least as new as the change.
        let configured = Arc::new(renew(&known.configured));
        self.compiled.store(Arc::new(Compiled { change, configured: Arc::clone(&configured) }));
        configured
    }

    /// Reads the current state. Returns None if it must be compiled first.
    pub fn peek<T>(&self, ask: impl FnOnce(&AdmissionConfig) -> T) -> Option<T> {
        let known = self.compiled.load();
        (known.change == self.change.load(Ordering::Acquire)).then(|| ask(&known.configured))
    }

    /// Call this when the served kinds change, because the objects of new kinds were not readable before.
    pub fn invalidate(&self) {
        self.change.fetch_add(1, Ordering::AcqRel);
    }
}

impl Sink for Configurations {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster && changes.iter().any(|change| change.key.starts_with(PREFIX)) {
            self.invalidate();
        }
    }
}
