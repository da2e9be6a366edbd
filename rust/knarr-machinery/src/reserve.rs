//! Which writes a full store still accepts.
//!
//! The quota counts live records except Events. A write always passes if it deletes an object, marks one for deletion,
//! or adds no bytes. Other writes may use a reserve above the quota. Their [`Priority`] decides how much they may use:
//!
//! ```text
//!   0                      quota       +1             +2          +3          +4 steps, each a 16th of the quota
//!   |------ Ordinary --------|--Update--|--Components--|--Cleanup--|--Masters--|
//! ```
//!
//! If the quota is lowered so far that the store exceeds all four steps, the reserve begins at the store's size and
//! moves down as the store shrinks. Events get an extra quarter of the quota. None of this is replicated: each member
//! checks the writes that it proposes.
//!
//! Before the store is full, a namespace's size is limited to `SHARE_FACTOR` times the free space. So a single
//! namespace can fill eight ninths of the quota, and the largest namespace is refused first. The free space excludes
//! the bytes needed to mark that namespace's objects for deletion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use knarr_base::limits::WATCH_RING_BYTES_MAX;
use knarr_base::{Revision, User};
use knarr_store::{KeySpace, Op, Record, StoreLimits, live_bytes};
use knarr_value::{Value, stored};

use crate::author::LEASES;
use crate::live_bytes::{EVENTS, EVENTS_END, LiveBytes, is_deleting, namespace_of};
use crate::machinery::Machinery;
use crate::quota::{PendingBytes, QuotaUsage, reserve_step_bytes};
use crate::status::Status;

/// The most that one write takes from the reserve: enough for a status with its managedFields.
const RESERVED_WRITE_BYTES_MAX: usize = 32 << 10;
/// The minimum size of a watch ring. It must hold the largest change, 4.5 MiB.
const RING_BYTES_MIN: usize = 8 << 20;
/// Key prefixes of the Secrets needed to add or remove a host and to rotate keys.
const HOST_CREDENTIAL_PREFIXES: [&[u8]; 2] =
    [b"core/secrets/kube-system/knarr-", b"core/secrets/kube-system/bootstrap-token-"];
/// Key prefixes of the objects that nodes and controllers must create to run.
const COMPONENT_PREFIXES: [&[u8]; 4] = [
    b"core/nodes/",
    b"storage.k8s.io/csinodes/",
    b"coordination.k8s.io/leases/kube-node-lease/",
    b"coordination.k8s.io/leases/kube-system/",
];
/// The key prefix of the controllers' ServiceAccounts. Creating such an account has the priority `Cleanup`, because a
/// controller cannot delete anything without its account.
const CONTROLLER_ACCOUNT_PREFIX: &[u8] = b"core/serviceaccounts/kube-system/";
/// A namespace's size limit, as a multiple of the free space. Doubled for updates and Events, quadrupled for cleanup.
const SHARE_FACTOR: usize = 8;
/// Limits a namespace's write rate: filling the history must take at least this many seconds.
const HISTORY_FILL_SECONDS: usize = 10;
/// Bytes per second that each namespace may write while the history awaits compaction.
const OVERDRAFT_BYTES_MAX: usize = 256 << 10;
/// Writes up to this size, such as Leases, do not count against a tenant's write rate, only against its request rate.
pub(crate) const UNMETERED_BYTES_MAX: usize = 2 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WriterClass {
    Server,
    Administrator,
    /// A node, the scheduler or a controller. It may write on behalf of a tenant.
    #[default]
    Component,
    Tenant,
}

impl WriterClass {
    pub fn of(user: &User) -> Self {
        let is_in = |wanted: &str| user.groups.iter().any(|group| group == wanted);
        match user.name.as_str() {
            "system:apiserver" => Self::Server,
            "system:kube-controller-manager" | "system:kube-scheduler" => Self::Component,
            _ if is_in("system:nodes") || is_in("system:serviceaccounts:kube-system") => Self::Component,
            _ if is_in("system:masters") => Self::Administrator,
            _ => Self::Tenant,
        }
    }
}

/// How far a write that adds bytes may go into the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    Ordinary,
    /// A small change of an existing object, such as its status.
    Update,
    /// New Nodes, and the Leases of nodes and controllers.
    Components,
    /// Scaling down, changes of Nodes and Leases, and changes of objects that are being deleted.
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
    pub writer: WriterClass,
}

impl Put<'_> {
    fn added_bytes(&self) -> usize {
        let other = |op: &Op| if let Op::Put { key, value, .. } = op { live_bytes(key, value) } else { 0 };
        let new = live_bytes(self.key, self.value) + self.others.iter().map(other).sum::<usize>();
        new.saturating_sub(self.old.map_or(0, |old| live_bytes(self.key, &old.value)))
    }

    /// Whether the put marks the object for deletion.
    fn begins_deletion(&self) -> bool {
        is_deleting(self.value) && self.old.is_some_and(|old| !is_deleting(&old.value))
    }

    /// The namespace that is charged for the put. None if the object is the cluster's own, or if the put marks the
    /// object for deletion.
    fn charged_namespace(&self) -> Option<&[u8]> {
        let namespace = namespace_of(self.key);
        let is_exempt = matches!(namespace, b"" | b"kube-system" | b"kube-node-lease") || self.begins_deletion();
        (!is_exempt).then_some(namespace)
    }

    fn priority(&self) -> Priority {
        let is_under = |prefixes: &[&[u8]]| prefixes.iter().any(|prefix| self.key.starts_with(prefix));
        if self.writer == WriterClass::Server || is_under(&HOST_CREDENTIAL_PREFIXES) {
            return Priority::Masters;
        }
        if self.added_bytes() > RESERVED_WRITE_BYTES_MAX {
            return Priority::Ordinary;
        }
        match self.old {
            None if is_under(&[CONTROLLER_ACCOUNT_PREFIX]) => Priority::Cleanup,
            None if is_under(&COMPONENT_PREFIXES) => Priority::Components,
            None => Priority::Ordinary,
            Some(_) if is_under(&COMPONENT_PREFIXES) || is_under(&[LEASES]) || is_deleting(self.value) => {
                Priority::Cleanup
            }
            Some(old) if scales_down(&old.value, self.value) => Priority::Cleanup,
            Some(_) => Priority::Update,
        }
    }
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
    /// Sets the quota in bytes, and derives the size of the watch rings from it. The store's own limits must be set
    /// separately, from [`StoreLimits::for_quota`].
    pub fn set_quota(&self, bytes: usize) {
        self.quota.bytes.store(bytes, Ordering::Relaxed);
        // The floor is the usage at which the reserve begins. Put it one step below the current usage, so that a
        // restart grants no new reserve for updates, but leaves room for cleanup.
        let (used, step) = (self.quota_usage().used, reserve_step_bytes(bytes));
        let floor = if used > bytes.saturating_add(4 * step) { used } else { used.saturating_sub(step) };
        self.quota.floor.store(floor.max(bytes), Ordering::Relaxed);
        self.hub.set_ring_bytes_max((bytes / 8).clamp(RING_BYTES_MIN, WATCH_RING_BYTES_MAX));
    }

    pub fn quota_usage(&self) -> QuotaUsage {
        self.quota_usage_of(self.store.usage(KeySpace::Cluster).live_bytes)
    }

    fn quota_usage_of(&self, live_bytes: usize) -> QuotaUsage {
        let (quota, events) = (self.quota.bytes.load(Ordering::Relaxed), self.quota.events.total());
        QuotaUsage { quota, used: live_bytes.saturating_sub(events), events, events_max: quota / 4 }
    }

    /// Admits a put. Errors: 503 if there is no room for it. 429 while history waits for its compaction, or if a
    /// namespace's write rate or the limit of Events is exceeded.
    pub(crate) async fn reserve_space(&self, put: &Put<'_>) -> Result<PendingBytes<'_>, Status> {
        self.charge_write_rate(put)?;
        let seen = self.revision();
        match self.try_reserve(put) {
            // Retry after catching up, because a deletion at another member may have freed space.
            Err(_) if self.is_stale_since(seen).await? => self.try_reserve(put),
            reserved => reserved,
        }
    }

    fn history_bytes_max(&self) -> usize {
        StoreLimits::for_quota(self.quota.bytes.load(Ordering::Relaxed)).history_bytes_max
    }

    /// Limits a namespace's write rate (429). Otherwise its writes could push out the history that other clients need
    /// to resume their watches. The limit applies once the history is a quarter full, and allows a burst of another
    /// quarter.
    fn charge_write_rate(&self, put: &Put<'_>) -> Result<(), Status> {
        let unmetered_bytes = match put.writer {
            WriterClass::Server | WriterClass::Administrator => usize::MAX,
            WriterClass::Component => RESERVED_WRITE_BYTES_MAX,
            WriterClass::Tenant => UNMETERED_BYTES_MAX,
        };
        let quarter = self.history_bytes_max() / 4;
        if put.value.len() <= unmetered_bytes || self.store.usage(KeySpace::Cluster).history_bytes < quarter {
            return Ok(());
        }
        let Some(namespace) = put.charged_namespace() else { return Ok(()) };
        let mut recent_writes = self.quota.recent_writes.lock();
        let bytes = recent_writes.entry(namespace.to_vec()).or_default();
        if *bytes > quarter {
            let name = String::from_utf8_lossy(namespace);
            let rate = (self.history_bytes_max() / HISTORY_FILL_SECONDS) >> 20;
            return Err(Status::too_many_requests(
                format!("the namespace {name} writes more than {rate} MiB a second"),
                1,
            ));
        }
        *bytes += put.value.len();
        Ok(())
    }

    /// Gives each namespace its allowance of written bytes for one second.
    pub(crate) fn refill_write_rates(&self) {
        let allowance = self.history_bytes_max() / HISTORY_FILL_SECONDS;
        self.quota.recent_writes.lock().retain(|_, bytes| {
            *bytes = bytes.saturating_sub(allowance);
            *bytes > 0
        });
        self.quota.overdrafts.lock().clear();
    }

    /// Charges the put to its namespace's overdraft, and returns whether it fits. Deletions are never refused, so one
    /// namespace can overfill the history with them. The overdraft lets the other namespaces keep writing.
    fn charge_overdraft(&self, put: &Put<'_>) -> bool {
        let mut overdrafts = self.quota.overdrafts.lock();
        let bytes = overdrafts.entry(namespace_of(put.key).to_vec()).or_default();
        let fits = *bytes + put.value.len() <= OVERDRAFT_BYTES_MAX;
        if fits {
            *bytes += put.value.len();
        }
        fits
    }

    fn try_reserve(&self, put: &Put<'_>) -> Result<PendingBytes<'_>, Status> {
        let sizes = self.store.usage(KeySpace::Cluster);
        let usage = self.quota_usage_of(sizes.live_bytes);
        let (floor, step) = (self.quota.update_reserve_floor(&usage), reserve_step_bytes(usage.quota));
        // Throttle writers when compaction lags, as during a snapshot. History may also use the unused quota.
        let history_max = 2 * self.history_bytes_max();
        if sizes.history_bytes > history_max.saturating_add(floor.saturating_sub(usage.used))
            && !put.begins_deletion()
            && (put.value.len() > RESERVED_WRITE_BYTES_MAX
                || matches!(put.priority(), Priority::Ordinary | Priority::Update))
            && !self.charge_overdraft(put)
        {
            return Err(Status::too_many_requests("the store is compacting its history; try again", 1));
        }
        let (growth, is_event) = (put.added_bytes(), put.key.starts_with(EVENTS));
        let (pending, others) = PendingBytes::add(&self.quota.pending[usize::from(is_event)], growth);
        let (used, max) = if is_event { (usage.events, usage.events_max) } else { (usage.used, usage.quota) };
        // Skip the share check below two thirds of the limit, where no namespace can exceed its share.
        if growth > 0 && used < max && used + others + growth > max / 3 * 2 {
            self.check_namespace_share(put, used, others + growth, max)?;
        }
        if growth == 0 || used + others < max || put.begins_deletion() {
            return Ok(pending);
        }
        if is_event {
            let message =
                format!("Events have reached their limit of {} MiB; the oldest ones are being deleted", max >> 20);
            return Err(Status::too_many_requests(message, 1));
        }
        let steps = match put.priority() {
            Priority::Ordinary => return Err(store_full_error(&usage)),
            Priority::Update => 1,
            Priority::Components => 2,
            Priority::Cleanup => 3,
            Priority::Masters => 4,
        };
        if used + others + growth <= floor.saturating_add(steps * step) {
            Ok(pending)
        } else {
            Err(store_full_error(&usage))
        }
    }

    /// Fails if the put's namespace would exceed its share. `adding` is the bytes that all in-flight writes add,
    /// including this put.
    fn check_namespace_share(&self, put: &Put<'_>, used: usize, adding: usize, max: usize) -> Result<(), Status> {
        let Some(namespace) = put.charged_namespace() else { return Ok(()) };
        let free = max.saturating_sub(used + adding);
        let name = String::from_utf8_lossy(namespace);
        if put.key.starts_with(EVENTS) {
            if self.quota.events.in_namespace(namespace) <= free.saturating_mul(2 * SHARE_FACTOR) {
                return Ok(());
            }
            return Err(Status::too_many_requests(
                format!("the Events of the namespace {name} have reached their limit"),
                1,
            ));
        }
        let objects = self.quota.objects.get_or_init(|| LiveBytes::of_objects(&*self.store));
        let taken = objects.in_namespace(namespace);
        let free = free.saturating_sub(objects.deletion_mark_bytes(namespace));
        // Check the smallest share first, to avoid computing the priority, which is slow.
        if taken <= free.saturating_mul(SHARE_FACTOR) {
            return Ok(());
        }
        let factor = match (put.writer, put.priority()) {
            (WriterClass::Server | WriterClass::Administrator, _) | (WriterClass::Component, Priority::Cleanup) => {
                return Ok(());
            }
            (_, Priority::Ordinary) => SHARE_FACTOR,
            (_, Priority::Update) => 2 * SHARE_FACTOR,
            _ => 4 * SHARE_FACTOR,
        };
        if taken <= free.saturating_mul(factor) {
            return Ok(());
        }
        Err(Status::unavailable(format!(
            "the store is full for the namespace {name}: its objects take {} MiB, and the last {} MiB are left for \
             smaller ones; delete objects that are not needed, or raise store-quota on every master (see `knarr status`)",
            taken.div_ceil(1 << 20),
            (max - used).div_ceil(1 << 20)
        )))
    }

    /// Maps namespaces to the revision up to which their Events should be deleted. The map is empty unless Events are
    /// close to their size limit. The cutoffs trim the largest namespaces to equal size, and the total to three
    /// quarters of the limit.
    pub(crate) fn event_eviction_cutoffs(&self) -> BTreeMap<Bytes, Revision> {
        let (usage, mut surplus, mut events) = (self.quota_usage(), BTreeMap::new(), Vec::new());
        let mut note = |key: &Bytes, record: &Arc<Record>| {
            events.push((key.slice_ref(namespace_of(key)), record.mod_revision, live_bytes(key, &record.value)));
            true
        };
        if usage.events <= usage.events_max / 8 * 7
            || self.store.visit(KeySpace::Cluster, EVENTS, EVENTS_END, None, &mut note).is_err()
        {
            return surplus;
        }
        // Rank each Event by its size plus the sizes of all newer Events in its namespace.
        let mut ranked = Vec::with_capacity(events.len());
        for of_namespace in events.chunk_by_mut(|one, next| one.0 == next.0) {
            of_namespace.sort_unstable_by_key(|(_, revision, _)| *revision);
            let mut rank = 0;
            for event in of_namespace.iter().rev() {
                rank += event.2;
                ranked.push((rank, event));
            }
        }
        ranked.sort_unstable_by_key(|(rank, _)| *rank);
        let mut kept = 0;
        for (_, (namespace, revision, bytes)) in ranked {
            kept += bytes;
            if kept > usage.events_max / 4 * 3 {
                surplus.entry(namespace.clone()).or_insert(*revision);
            }
        }
        surplus
    }
}

fn store_full_error(usage: &QuotaUsage) -> Status {
    Status::unavailable(format!(
        "the store is full: its objects take {} MiB, and its quota is {} MiB; delete objects that are not needed, or \
         raise store-quota on every master (see `knarr status`)",
        usage.used >> 20,
        usage.quota >> 20
    ))
}
