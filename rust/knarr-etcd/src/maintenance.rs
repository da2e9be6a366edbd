//! Periodic maintenance: checks whether etcd responds, and drops old history here and in etcd.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use knarr_base::{Revision, limits};
use knarr_store::{KeySpace, StoreError};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::api::{Compare, CompareResult, CompareTarget, RequestOp, TargetUnion, TxnRequest};
use crate::client::CallError;
use crate::preflight::encode_marker;
use crate::shared::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a compaction may take, including retries at other members.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(10);

impl Shared {
    /// Runs the periodic maintenance until the store is closed.
    pub async fn maintain(self: Arc<Self>) {
        // When each revision was current, oldest first.
        let mut samples: VecDeque<(Instant, Revision)> = VecDeque::new();
        let mut compacted = Instant::now();
        let mut maintained = Instant::now();
        let mut logged_member = Some(self.client.current_member().0);
        while self.is_open() {
            let settled = self.progress.applied();
            sleep(CHECK_INTERVAL).await;
            let serves = self.barrier().await.is_ok() && self.is_open();
            self.group.lock().serves = serves;
            self.publish_status();
            self.log_connection(&mut logged_member, serves);
            if self.is_history_full() {
                let shared = Arc::clone(&self);
                let _ = tokio::task::spawn_blocking(move || shared.shrink_history(settled)).await;
            }
            if maintained.elapsed() < Duration::from_secs(limits::MAINTENANCE_SECONDS) {
                continue;
            }
            maintained = Instant::now();
            let settled = samples.back().map_or(Revision(0), |(_, revision)| *revision);
            let due = self.expired_revision(&mut samples);
            if let Some(revision) = due {
                KeySpace::ALL.into_iter().for_each(|space| self.machine.compact(space, revision));
            }
            let shared = Arc::clone(&self);
            // Compress old versions on another thread, so that requests are not blocked.
            let _ = tokio::task::spawn_blocking(move || shared.machine.maintain(|_| settled)).await;
            if !self.standing.borrow().leads {
                continue;
            }
            // The leading master compacts etcd, as kube-apiserver does. This also affects etcd's other users.
            if let Some(revision) = due.filter(|_| compacted.elapsed() >= self.options.history) {
                // If etcd does not respond, the next compaction makes up for this one.
                if let Err(CallError::Refused(status)) = self.client.compact(COMPACT_TIMEOUT, revision).await {
                    let hint = "give knarr's user the role root, or start etcd with --auto-compaction-retention";
                    warn!(error = status.message(), hint, "etcd rejected a compaction, so its database keeps growing");
                }
                compacted = Instant::now();
            }
        }
    }

    /// Logs the start and end of an outage, and a failover. `logged` is the member in use, or None during an outage.
    fn log_connection(&self, logged: &mut Option<usize>, serves: bool) {
        let member = self.client.current_member().0;
        let address = &self.client.members()[member].0;
        match std::mem::replace(logged, serves.then_some(member)) {
            Some(_) if !serves && self.is_open() => warn!(address, "cannot read from etcd"),
            Some(before) if serves && before != member => info!(address, "switched to another member of etcd"),
            None if serves => info!(address, "etcd responds again"),
            _ => {}
        }
    }

    fn is_history_full(&self) -> bool {
        let bytes: usize = KeySpace::ALL.iter().map(|space| self.machine.usage(*space).history_bytes).sum();
        bytes > self.history_bytes_max.load(Ordering::Relaxed)
    }

    /// Drops history in memory until it fits into `history_bytes_max`. Keeps the history after `settled`, because
    /// transactions in progress still read it.
    fn shrink_history(&self, settled: Revision) {
        let bytes_max = self.history_bytes_max.load(Ordering::Relaxed);
        for space in KeySpace::ALL {
            while let Some(revision) = self.machine.early_compaction_revision(space, bytes_max) {
                self.machine.compact(space, revision.min(settled));
                self.machine.maintain(|_| Revision(0));
                if revision >= settled {
                    break;
                }
            }
        }
    }

    /// The revision up to which history is old enough to be dropped.
    fn expired_revision(&self, samples: &mut VecDeque<(Instant, Revision)>) -> Option<Revision> {
        let current = self.progress.applied();
        if samples.back().is_none_or(|(_, last)| *last != current) {
            samples.push_back((Instant::now(), current));
        }
        let full = self.is_history_full();
        let mut due = None;
        while samples.len() > 1 && (samples[1].0.elapsed() >= self.options.history || full && due.is_none()) {
            due = samples.pop_front().map(|(_, revision)| revision);
        }
        due
    }

    /// Compacts early, here and in etcd. The other masters keep their history in memory.
    pub async fn compact(&self, space: KeySpace, revision: Revision) -> Result<(), StoreError> {
        let revision = revision.min(self.machine.revision(space));
        self.machine.compact(space, revision);
        self.client.compact(COMPACT_TIMEOUT, revision).await.map_err(StoreError::from)
    }

    /// Raises the feature level if all masters are running and support a higher level.
    pub async fn finish_upgrade(self: &Arc<Self>) -> Result<(), StoreError> {
        self.barrier().await?;
        let (level, supported) = {
            let group = self.group.lock();
            (group.level, group.supported_level().unwrap_or(0))
        };
        if supported <= level {
            return Ok(());
        }
        // Write conditionally, so as not to lower the level if another master has just raised it.
        let (key, marker) = (self.layout.cluster_key(), |level| encode_marker(&self.options.cluster, level));
        let present = TargetUnion::Value(marker(level));
        let compare = vec![Compare::new(key.clone(), CompareResult::Equal, CompareTarget::Value, present)];
        self.client.txn(TxnRequest { compare, success: vec![RequestOp::put(key, marker(supported), 0)] }).await?;
        self.barrier().await.map(|_| ())
    }
}
