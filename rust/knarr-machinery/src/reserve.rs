//! Which writes a full store still accepts.
//!
//! The quota counts live records except Events. Deleting, marking for deletion and writes that add no bytes always
//! pass. Others may use a reserve above the quota, each [`Priority`] up to its own level:
//!
//! ```text
//!   0                      quota       +1             +2          +3          +4 steps, each a 16th of the quota
//!   |------ Ordinary --------|--Update--|--Components--|--Cleanup--|--Masters--|
//! ```
//!
//! If the store is larger than all that, because the quota was lowered, the reserve begins at its size, and follows it
//! down. Events have a quarter of the quota in addition. Nothing here is part of the log: each member checks the writes
//! that it proposes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::limits::WATCH_RING_BYTES_MAX;
use knarr_store::{Bounds, KeySpace, Op, Record, live_bytes};
use knarr_value::{Value, stored};

use crate::machinery::Machinery;
use crate::quota::{EVENTS, EVENTS_END, Pending, QuotaUsage, step};
use crate::status::Status;

/// The most that one write takes from the reserve: enough for a status with its managedFields.
pub(crate) const RESERVED_WRITE_BYTES_MAX: usize = 32 << 10;
/// The smallest watch ring: the largest change weighs 4.5 MiB.
const RING_BYTES_MIN: usize = 8 << 20;
/// What a host needs to join, to be removed and to rotate keys.
const OF_MASTERS: [&[u8]; 2] = [b"core/secrets/kube-system/knarr-", b"core/secrets/kube-system/bootstrap-token-"];
/// What nodes and controllers create in order to run.
const OF_COMPONENTS: [&[u8]; 4] = [
    b"core/nodes/",
    b"storage.k8s.io/csinodes/",
    b"coordination.k8s.io/leases/kube-node-lease/",
    b"coordination.k8s.io/leases/kube-system/",
];
/// A controller creates its ServiceAccount before its first write, which may be a deletion.
const OF_CONTROLLERS: &[u8] = b"core/serviceaccounts/kube-system/";
const LEASES: &[u8] = b"coordination.k8s.io/leases/";

/// How far a write that adds bytes may go into the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    Ordinary,
    /// A small change of an existing object, such as its status.
    Update,
    /// New Nodes, and the Leases of nodes and controllers.
    Components,
    /// Scaling down, and changes of objects that are being deleted, of Nodes and of Leases.
    Cleanup,
    /// The server's own writes, and the credentials of hosts.
    Masters,
}

/// A put that is about to be proposed.
pub(crate) struct Put<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub old: Option<&'a Record>,
    /// The other operations of its transaction.
    pub others: &'a [Op],
    /// The server itself writes.
    pub by_server: bool,
}

impl Put<'_> {
    fn growth(&self) -> usize {
        let other = |op: &Op| if let Op::Put { key, value, .. } = op { live_bytes(key, value) } else { 0 };
        let new = live_bytes(self.key, self.value) + self.others.iter().map(other).sum::<usize>();
        new.saturating_sub(self.old.map_or(0, |old| live_bytes(self.key, &old.value)))
    }

    /// This happens once in the life of an object, so it needs no bound.
    fn begins_deletion(&self) -> bool {
        is_deleting(self.value) && self.old.is_some_and(|old| !is_deleting(&old.value))
    }

    fn priority(&self) -> Priority {
        let is_under = |prefixes: &[&[u8]]| prefixes.iter().any(|prefix| self.key.starts_with(prefix));
        if self.by_server || is_under(&OF_MASTERS) {
            return Priority::Masters;
        }
        if self.growth() > RESERVED_WRITE_BYTES_MAX {
            return Priority::Ordinary;
        }
        match self.old {
            None if is_under(&[OF_CONTROLLERS]) => Priority::Cleanup,
            None if is_under(&OF_COMPONENTS) => Priority::Components,
            None => Priority::Ordinary,
            Some(_) if is_under(&OF_COMPONENTS) || is_under(&[LEASES]) || is_deleting(self.value) => Priority::Cleanup,
            Some(old) if scales_down(&old.value, self.value) => Priority::Cleanup,
            Some(_) => Priority::Update,
        }
    }
}

fn is_deleting(value: &[u8]) -> bool {
    stored::decode(value).is_ok_and(|object| object.deleting())
}

/// Whether a workload gets fewer replicas, or is suspended.
fn scales_down(old: &[u8], new: &[u8]) -> bool {
    let (Ok(old), Ok(new)) = (stored::to_value(old, 0), stored::to_value(new, 0)) else { return false };
    let count = |object: &Value, field: &str| object.path(&["spec", field]).and_then(Value::as_i64);
    let suspended = |object: &Value| object.path(&["spec", "suspend"]).and_then(Value::as_bool) == Some(true);
    ["replicas", "parallelism"].iter().any(|field| count(&new, field) < count(&old, field))
        || (suspended(&new) && !suspended(&old))
}

impl Machinery {
    /// Sets the quota in bytes, and the size of watch rings with it. The store needs [`Bounds::for_quota`].
    pub fn set_quota(&self, bytes: usize) {
        self.quota.bytes.store(bytes, Ordering::Relaxed);
        // A restart does not renew the reserve for updates, but it leaves room for cleaning up.
        let (used, step) = (self.quota_usage().used, step(bytes));
        let floor = if used > bytes.saturating_add(4 * step) { used } else { used.saturating_sub(step) };
        self.quota.floor.store(floor.max(bytes), Ordering::Relaxed);
        self.hub.set_ring_bytes_max((bytes / 8).clamp(RING_BYTES_MIN, WATCH_RING_BYTES_MAX));
    }

    pub fn quota_usage(&self) -> QuotaUsage {
        self.quota_usage_of(self.store.usage(KeySpace::Cluster).live_bytes)
    }

    fn quota_usage_of(&self, live_bytes: usize) -> QuotaUsage {
        let (quota, events) = (self.quota.bytes.load(Ordering::Relaxed), self.quota.events.get());
        QuotaUsage { quota, used: live_bytes.saturating_sub(events), events, events_max: quota / 4 }
    }

    /// Admits a put. Errors: 503 if there is no room for it, 429 while history waits for its compaction.
    pub(crate) async fn reserve(&self, put: &Put<'_>) -> Result<Pending<'_>, Status> {
        let seen = self.revision();
        match self.try_reserve(put) {
            // Another member may have acknowledged a deletion that this one had not applied yet.
            Err(_) if self.moved_since(seen).await? => self.try_reserve(put),
            reserved => reserved,
        }
    }

    fn try_reserve(&self, put: &Put<'_>) -> Result<Pending<'_>, Status> {
        let sizes = self.store.usage(KeySpace::Cluster);
        let usage = self.quota_usage_of(sizes.live_bytes);
        let (floor, step) = (self.quota.floor(&usage), step(usage.quota));
        // Writers can outrun compaction, and a snapshot holds it up. History may then take what objects leave unused.
        let history_max = 2 * Bounds::for_quota(usage.quota).history_bytes_max;
        if sizes.history_bytes > history_max.saturating_add(floor.saturating_sub(usage.used))
            && !put.begins_deletion()
            && (put.value.len() > RESERVED_WRITE_BYTES_MAX
                || matches!(put.priority(), Priority::Ordinary | Priority::Update))
        {
            return Err(Status::too_many_requests("the store is compacting its history; try again", 1));
        }
        let (growth, is_event) = (put.growth(), put.key.starts_with(EVENTS));
        let (pending, others) = Pending::add(&self.quota.pending[usize::from(is_event)], growth);
        let (used, max) = if is_event { (usage.events, usage.events_max) } else { (usage.used, usage.quota) };
        if growth == 0 || used + others < max || put.begins_deletion() {
            return Ok(pending);
        }
        if is_event {
            let message =
                format!("Events have reached their limit of {} MiB; the oldest ones are being deleted", max >> 20);
            return Err(Status::too_many_requests(message, 1));
        }
        let steps = match put.priority() {
            Priority::Ordinary => return Err(full(&usage)),
            Priority::Update => 1,
            Priority::Components => 2,
            Priority::Cleanup => 3,
            Priority::Masters => 4,
        };
        if used + others + growth <= floor.saturating_add(steps * step) { Ok(pending) } else { Err(full(&usage)) }
    }

    /// If Events are close to their limit: the revision up to which they are deleted, which leaves three quarters of it.
    pub(crate) fn surplus_events(&self) -> Option<Revision> {
        let usage = self.quota_usage();
        if usage.events <= usage.events_max / 8 * 7 {
            return None;
        }
        let mut sizes = Vec::new();
        let mut note = |key: &Bytes, record: &Arc<Record>| {
            sizes.push((record.mod_revision, live_bytes(key, &record.value)));
            true
        };
        self.store.visit(KeySpace::Cluster, EVENTS, EVENTS_END, None, &mut note).ok()?;
        sizes.sort_unstable();
        let mut kept = 0;
        sizes.into_iter().rev().find_map(|(revision, bytes)| {
            kept += bytes;
            (kept > usage.events_max / 4 * 3).then_some(revision)
        })
    }
}

fn full(usage: &QuotaUsage) -> Status {
    Status::unavailable(format!(
        "the store is full: its objects take {} MiB, and its quota is {} MiB; delete objects that are not needed, or \
         raise store-quota on every master (see `knarr status`)",
        usage.used >> 20,
        usage.quota >> 20
    ))
}
