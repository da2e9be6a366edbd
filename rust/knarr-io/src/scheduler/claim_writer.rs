//! Carries out the scheduler's writes to ResourceClaims, while the scheduler goes on placing pods.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::{Instant, Term};
use knarr_scheduler::Scheduler;
use knarr_scheduler::devices::{ClaimAction, ClaimVersion, ClaimWrite};
use tokio::runtime::Handle;
use tokio::task::{Id, JoinSet};

use super::{Action, Cluster, Write, WriteError, WriteResult, status_patch};

/// Maximum number of concurrent writes. They share the server's fsyncs.
const WRITES_MAX: usize = 128;
/// The interval for collecting the results of writes. A successful write wakes the scheduler's thread earlier, because
/// that thread watches claims.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct ClaimWriter {
    tasks: JoinSet<WriteResult>,
    targets: HashMap<Id, ClaimVersion>,
}

impl ClaimWriter {
    /// How soon to collect the results of writes; None if there is nothing to wait for.
    pub fn poll_interval(&self, scheduler: &Scheduler) -> Option<Duration> {
        (!self.tasks.is_empty() || scheduler.unfinished_claim_write_count() > 0).then_some(POLL_INTERVAL)
    }

    pub fn start_writes(
        &mut self,
        scheduler: &mut Scheduler,
        cluster: &Arc<dyn Cluster>,
        term: Term,
        runtime: &Handle,
        now: Instant,
    ) {
        for write in scheduler.take_claim_writes(now, WRITES_MAX - self.tasks.len()) {
            let target = write.target.clone();
            let task = self.tasks.spawn_on(execute(cluster.clone(), term, write), runtime);
            self.targets.insert(task.id(), target);
        }
    }

    pub fn collect_results(&mut self, scheduler: &mut Scheduler, now: Instant) {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            let (id, result) =
                ended.unwrap_or_else(|panic| (panic.id(), Err(WriteError::without_response("internal error"))));
            let Some(target) = self.targets.remove(&id) else { continue };
            // After a conflict, or if the server is busy, the pod keeps its place and the write is repeated.
            let refusal = result.err().filter(|error| !matches!(error.code, Some(409 | 429)));
            scheduler.finish_claim_write(target, refusal.as_ref().map(|error| error.message.as_str()), now);
        }
    }
}

async fn execute(cluster: Arc<dyn Cluster>, term: Term, write: ClaimWrite) -> WriteResult {
    let (namespace, name) = write.target.key;
    if let Some((pod, status)) = write.pod_status {
        cluster.write(term, status_patch(&namespace, &pod.name, &pod.uid, status)).await?;
    }
    let (name, action) = match write.action {
        ClaimAction::Create(object) => ("".into(), Action::Create(object)),
        ClaimAction::MergePatch(patch) => (name, Action::MergePatch(patch)),
        ClaimAction::PatchStatus(patch) => (name, Action::PatchStatus(patch)),
        ClaimAction::Delete(uid) => (name, Action::Delete(uid)),
    };
    cluster.write(term, Write { resource: "resourceclaims", namespace, name, action }).await
}
