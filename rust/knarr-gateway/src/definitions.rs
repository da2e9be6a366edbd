//! Follows the objects that define custom kinds and aggregated APIs.
//!
//! Python reads the definitions (`apiserver/crds/definitions.py`) and reports the revision up to which it has processed
//! them. A request for an unknown kind first waits until Python has processed all definitions received so far, because
//! another master may already serve that kind.

use std::sync::Arc;
use std::time::Duration;

use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Sink};
use tokio::sync::watch;

const PREFIXES: [&[u8]; 2] = [b"apiextensions.k8s.io/customresourcedefinitions/", crate::aggregator::PREFIX];
/// How long a request waits for pending definitions. Compiling a large definition takes about 50 ms.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks the revision of the last changed definition, and the revision up to which definitions are served.
pub struct DefinitionTracker {
    changed: watch::Sender<u64>,
    served: watch::Sender<u64>,
}

impl DefinitionTracker {
    /// Subscribes to the store.
    pub fn start(store: &dyn knarr_store::Store) -> Arc<Self> {
        let made = Arc::new(Self { changed: watch::Sender::new(0), served: watch::Sender::new(0) });
        store.subscribe(made.clone());
        made
    }

    /// Waits at most `wait` for the revision of the last changed definition to differ from `known`. Returns that
    /// revision.
    pub async fn wait_for_change(&self, known: u64, wait: Duration) -> u64 {
        let mut changed = self.changed.subscribe();
        let news = async { changed.wait_for(|revision| *revision != known).await.map_or(known, |revision| *revision) };
        tokio::time::timeout(wait, news).await.unwrap_or(known)
    }

    /// Records that all definitions up to `revision` are served.
    pub fn mark_served(&self, revision: u64) {
        self.served.send_replace(revision);
    }

    /// Waits until the server serves all definitions that it has received so far.
    pub async fn wait_until_served(&self) {
        let changed = *self.changed.borrow();
        let mut served = self.served.subscribe();
        let caught_up = served.wait_for(|revision| *revision >= changed);
        // Ignore a timeout: the request then treats the kind as unknown.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
    }
}

impl Sink for DefinitionTracker {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        let defines = |change: &Change| PREFIXES.iter().any(|prefix| change.key.starts_with(prefix));
        if space == KeySpace::Cluster && changes.iter().any(defines) {
            self.changed.send_replace(revision.0);
        }
    }
}
