//! A member's store in a directory, either alone or as part of a group.

pub mod backup;
mod driver;
mod maintenance;
pub mod membership;
mod purge;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use knarr_base::{BoxFuture, Clock, Disk, DiskError, DiskErrorKind, Revision, Rng, limits};
use knarr_raft::{Change, Checkpoint, Identity, Member, Membership};
use knarr_replica::Replica;
use knarr_store::{
    Command, CommandOutcome, KeySpace, Lease, Lessor, Machine, Standing, Store, StoreError, StoreLimits, Txn,
    TxnOutcome, Usage, encode_command, txn_outcome,
};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::members::{self, Transport};
use crate::store::driver::{GroupStatus, Proposal, RaftDriver, RaftWorkQueue, Reply, Shared};
use crate::store::maintenance::Maintenance;
use crate::system::clock::SystemClock;
use crate::system::disk::DirectoryDisk;
use crate::system::event_loop::EventLoop;
use crate::system::parallel::run_in_parallel;
use crate::system::rng::SystemRng;

/// Options for opening a store. The default is for servers; tests use other values to make rare events common.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether writes are synced before they are acknowledged. Disable it only for disposable clusters.
    pub fsync: bool,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// The log grows by at least this many bytes between snapshots.
    pub snapshot_log_bytes_min: u64,
    /// How long history is kept.
    pub history: Duration,
    /// History is compacted early once its superseded versions take more than this many bytes.
    pub history_bytes_max: usize,
    /// Time between two checks of history and leases.
    pub maintenance: Duration,
    /// Time between two comparisons of the state with its digest.
    pub audit: Duration,
    /// The highest feature level that this build understands.
    pub level: u32,
    /// The settings for a group of several members; None for a standalone store.
    pub member: Option<members::Options>,
    /// The member identity and log position that the directory must contain. If None, the directory may be new.
    pub checkpoint: Option<Checkpoint>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            fsync: true,
            segment_bytes: limits::SEGMENT_BYTES,
            snapshot_log_bytes_min: limits::SNAPSHOT_LOG_BYTES_MIN,
            history: Duration::from_secs(limits::HISTORY_SECONDS),
            history_bytes_max: limits::HISTORY_BYTES_MAX,
            maintenance: Duration::from_secs(limits::MAINTENANCE_SECONDS),
            audit: Duration::from_secs(limits::AUDIT_SECONDS),
            level: knarr_replica::LEVEL,
            member: None,
            checkpoint: None,
        }
    }
}

/// Why a store cannot be opened, in one line for the user.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    #[error("{} is in use by another process", .dir.display())]
    Locked { dir: PathBuf },
    /// The files are damaged, unreadable, or from a newer version.
    #[error("{}: {source}", .dir.display())]
    Data { dir: PathBuf, source: knarr_replica::OpenError },
    /// The directory belongs to a different member or cluster than the invitation names.
    #[error("{} holds the data of another member or cluster", .dir.display())]
    Foreign { dir: PathBuf },
    #[error("the other members know this one as {name}: start it with that name")]
    Renamed { name: String },
    /// The members' port cannot be opened, or the certificates are unusable.
    #[error("{address} cannot be used for the other members: {source}")]
    Members { address: std::net::SocketAddr, source: std::io::Error },
}

/// Metrics of a running store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// Commands proposed since start.
    pub proposals: u64,
    /// Log entries proposed since start. Each entry holds one or more commands.
    pub entries: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// Snapshots written since start.
    pub snapshots: u64,
    /// Bytes of log since the last snapshot.
    pub log_bytes: u64,
    /// Comparisons of the state with its digest, and how many found a difference.
    pub audits: u64,
    pub audit_failures: u64,
    /// Sizes of [`KeySpace::Cluster`] and [`KeySpace::Etcd`].
    pub usage: [Usage; 2],
}

/// A durable [`Store`]. Dropping the last reference closes it.
pub struct LocalStore {
    /// The group's initial membership, which joining members need.
    pub(crate) founders: Membership,
    pub(crate) dir: PathBuf,
    pub(crate) shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    lock: Mutex<Option<Box<dyn Send>>>,
}

impl LocalStore {
    /// Opens or creates the store in `dir` and reads its log. The directory belongs to this process until
    /// [`LocalStore::close`]. A sole member is the leader when this call returns. A member of a larger group may have
    /// to wait for the other members; see [`Store::standing_after`].
    ///
    /// Errors: [`OpenError`]. A failed call changes nothing, except possibly an incomplete batch at the log's end.
    pub fn open(dir: impl AsRef<Path>, options: Options) -> Result<Arc<Self>, OpenError> {
        let dir = dir.as_ref();
        let (disk, lock) = lock_directory(dir)?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let mut replica =
            open_replica(disk.clone(), &options).map_err(|source| OpenError::Data { dir: dir.to_owned(), source })?;
        if let Some(invitation) = options.member.as_ref().and_then(|member| member.invitation.as_ref())
            && invitation != replica.group().identity()
        {
            return Err(OpenError::Foreign { dir: dir.to_owned() });
        }
        if let Some(member) = &options.member {
            update_own_address(&mut replica, member)?;
        }
        let (machine, founders) = (replica.machine().clone(), replica.group().identity().founders.clone());
        let mut lessor = Lessor::default();
        lessor.reset_deadlines(&machine.leases(), clock.now());
        let store_limits = StoreLimits { history_bytes_max: options.history_bytes_max, ..StoreLimits::default() };
        let shared = Arc::new(Shared {
            machine,
            queue: Mutex::new(RaftWorkQueue::default()),
            wake: Default::default(),
            has_space: Default::default(),
            disk,
            clock,
            lessor: Mutex::new(lessor),
            counters: Default::default(),
            store_limits: Mutex::new(store_limits),
            history_full: AtomicBool::new(false),
            open: AtomicBool::new(true),
            standing: watch::Sender::new(replica.standing()),
            // Fill in the status now, for callers that ask before the Raft thread has started.
            group: Mutex::new(GroupStatus {
                membership: replica.membership().clone(),
                members: replica.members(),
                ..GroupStatus::default()
            }),
        });
        let cannot_start = |error: std::io::Error| {
            let kind = DiskErrorKind::Other(error.to_string());
            disk_error(dir, DiskError { operation: "start a thread for", file: String::new(), kind })
        };
        let events = Arc::new(EventLoop::new().map_err(cannot_start)?);
        let start = |member| start_transport(&shared, &replica, member, options.level, events.clone());
        let members = options.member.as_ref().map(start).transpose()?;
        let (tasks, requests) = std::sync::mpsc::channel();
        let maintenance = Maintenance {
            shared: shared.clone(),
            tasks: requests,
            spare: Box::new(replica.group().spare_segment_job()),
            history: options.history,
            interval: options.maintenance,
            audit: options.audit,
        };
        let ticked = std::time::Instant::now();
        let driver = RaftDriver {
            shared: shared.clone(),
            replica,
            members,
            events,
            tasks,
            ticked_at: ticked,
            drained_at: ticked,
            address_proposed_at: ticked,
        };
        let spawn = |name: &str, run: Box<dyn FnOnce() + Send>| {
            // Abort the process if either thread panics: an invariant is broken, and without the thread no request
            // would get a response.
            let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
                if std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).is_err() {
                    std::process::abort();
                }
            });
            thread.map_err(cannot_start)
        };
        let threads = Mutex::new(vec![
            spawn("knarr-raft", Box::new(move || driver.run()))?,
            spawn("knarr-upkeep", Box::new(move || maintenance.run()))?,
        ]);
        Ok(Arc::new(Self { founders, dir: dir.to_owned(), shared, threads, lock: Mutex::new(Some(lock)) }))
    }

    /// Finishes all proposals, syncs, ends the threads and releases the directory. Later calls return
    /// [`StoreError::Closed`]. Blocks for about one sync, or until a snapshot in progress is written.
    pub fn close(&self) {
        self.shared.open.store(false, Ordering::SeqCst);
        self.shared.enqueue(|queue| queue.closed = true);
        self.shared.has_space.notify_waiters();
        for thread in self.threads.lock().drain(..) {
            let _ = thread.join();
        }
        self.lock.lock().take();
    }

    #[must_use]
    pub fn stats(&self) -> Stats {
        let counters = &self.shared.counters;
        Stats {
            proposals: counters.proposals.load(Ordering::Relaxed),
            entries: counters.entries.load(Ordering::Relaxed),
            syncs: counters.syncs.load(Ordering::Relaxed),
            snapshots: counters.snapshots.load(Ordering::Relaxed),
            log_bytes: counters.log_bytes.load(Ordering::Relaxed),
            audits: counters.audits.load(Ordering::Relaxed),
            audit_failures: counters.audit_failures.load(Ordering::Relaxed),
            usage: KeySpace::ALL.map(|space| self.shared.machine.usage(space)),
        }
    }

    /// Sets the limits of this member's memory.
    pub fn set_limits(&self, store_limits: StoreLimits) {
        *self.shared.store_limits.lock() = store_limits;
    }

    /// The feature level that all members have agreed on.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.shared.machine.level()
    }

    /// Raises the feature level to the highest that all members support. Does nothing while any member is disconnected.
    pub async fn finish_upgrade(&self) -> Result<(), StoreError> {
        self.barrier().await?; // Catch up first, because the local membership may be stale.
        let supported = knarr_replica::supported_level(&self.members().1);
        if let Some(level) = supported.filter(|level| *level > self.level()) {
            self.submit(&Command::Level { level }, false).await?;
        }
        Ok(())
    }

    /// The digest of the state, which each change updates.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.shared.machine.digest()
    }

    /// Recomputes the digest from the index. The result differs from [`Self::digest`] if memory is damaged. The call
    /// blocks writers, so use it only for rare audits.
    #[must_use]
    pub fn recompute_digest(&self) -> u64 {
        self.shared.machine.recompute_digest()
    }

    fn transact(&self, txn: Txn, deferrable: bool) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        let bytes_max = self.shared.store_limits.lock().live_bytes_max;
        if let Err(full) = self.shared.machine.check_quota(&txn, bytes_max) {
            return Box::pin(std::future::ready(Err(full)));
        }
        let answer = self.submit(&Command::Txn(txn), deferrable);
        Box::pin(async move { answer.await.map(txn_outcome) })
    }

    fn submit(&self, command: &Command, deferrable: bool) -> BoxFuture<Result<CommandOutcome, StoreError>> {
        let command = match encode_command(command) {
            Ok(command) => command,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let shared = self.shared.clone();
        let (reply, answer) = oneshot::channel();
        let mut proposal = Some(Proposal { command, reply: Some(reply), deferrable });
        // Try to enqueue now, before the future is polled, so that the Raft thread can start early.
        try_enqueue(&shared, &mut proposal);
        Box::pin(async move {
            while proposal.is_some() {
                let room = shared.has_space.notified();
                if try_enqueue(&shared, &mut proposal) {
                    break;
                }
                room.await;
            }
            answer.await.unwrap_or(Err(StoreError::Closed))
        })
    }
}

fn disk_error(dir: &Path, error: DiskError) -> OpenError {
    OpenError::Data { dir: dir.to_owned(), source: knarr_replica::OpenError::Log(error.into()) }
}

/// Opens a directory, and locks it until the returned guard is dropped.
fn lock_directory(dir: &Path) -> Result<(DirectoryDisk, Box<dyn Send>), OpenError> {
    let disk = DirectoryDisk::open(dir).map_err(|error| disk_error(dir, error))?;
    match disk.lock("lock") {
        Ok(lock) => Ok((disk, lock)),
        Err(DiskError { kind: DiskErrorKind::Locked, .. }) => Err(OpenError::Locked { dir: dir.to_owned() }),
        Err(error) => Err(disk_error(dir, error)),
    }
}

fn open_replica(disk: Arc<dyn Disk>, options: &Options) -> Result<Replica<Reply>, knarr_replica::OpenError> {
    let mut raft = knarr_raft::Options::single_member();
    raft.log.segment_bytes = options.segment_bytes;
    raft.log.fsync = options.fsync;
    raft.checkpoint = options.checkpoint;
    let mut rng = SystemRng::new();
    raft.identity = match &options.member {
        Some(members::Options { invitation: Some(invitation), .. }) => invitation.clone(),
        Some(member) => Identity::founder(rng.next_u64(), &member.name, &member.address.to_string()),
        None => Identity::founder(rng.next_u64(), "", ""),
    };
    let options = knarr_replica::Options {
        raft,
        snapshot_log_bytes_min: options.snapshot_log_bytes_min,
        level: options.level,
        run_jobs: run_in_parallel,
    };
    Replica::open(disk, options, Box::new(rng))
}

/// Records the new name or address of a single member. A member of a larger group must keep its name, and announces its
/// address when it connects to the others.
fn update_own_address(replica: &mut Replica<Reply>, member: &members::Options) -> Result<(), OpenError> {
    let address = member.address.to_string();
    let me = replica.group().identity().id;
    let Some(known) = replica.membership().get(me).cloned() else { return Ok(()) };
    if known.name == member.name && known.address == address {
        return Ok(());
    }
    if !replica.membership().is_only_member(me) {
        return if known.name == member.name { Ok(()) } else { Err(OpenError::Renamed { name: known.name }) };
    }
    let now = Member { name: member.name.clone(), address, ..known };
    // The Raft thread commits this change when it starts.
    let _ = replica.propose_change(&Change::Update(now));
    Ok(())
}

fn start_transport(
    shared: &Arc<Shared>,
    replica: &Replica<Reply>,
    member: &members::Options,
    level: u32,
    events: Arc<EventLoop>,
) -> Result<Transport, OpenError> {
    let failed = |source| OpenError::Members { address: member.address, source };
    if let Some(tls) = &member.tls {
        tls.check().map_err(|error| failed(error.into()))?;
    }
    let inbox = Arc::downgrade(shared);
    let context = members::TransportContext {
        member: replica.group().identity().id,
        address: member.address.to_string(),
        level,
        membership: parking_lot::RwLock::new(replica.membership().clone()),
        tls: member.tls.clone(),
        old_members: parking_lot::Mutex::default(),
        disk: shared.disk.clone(),
        inbox: Arc::new(move |input| {
            if let Some(shared) = inbox.upgrade() {
                shared.enqueue(|queue| queue.inputs.push(input));
            }
        }),
    };
    let addresses = members::AddressOverrides::new(replica.membership(), &member.addresses);
    Transport::start(context, member.address, addresses, events).map_err(failed)
}

/// Queues the proposal, or returns false if too many proposals are uncommitted. If the store is closed, the proposal is
/// dropped. That closes its reply channel, so the writer is notified.
fn try_enqueue(shared: &Shared, proposal: &mut Option<Proposal>) -> bool {
    let mut queue = shared.queue.lock();
    if queue.closed {
        proposal.take();
        return true;
    }
    if queue.bytes > limits::PROPOSAL_QUEUE_BYTES_MAX || queue.waiting >= limits::PROPOSALS_IN_FLIGHT_MAX {
        return false;
    }
    let Some(proposal) = proposal.take() else { return true };
    queue.push(proposal);
    // A single member has no ticks, so its first deferrable proposal wakes the thread to start a timer.
    let wakes = !queue.proposals_can_wait() || (queue.proposals.len() == 1 && !queue.is_replicated);
    drop(queue);
    if wakes {
        shared.wake.notify_one();
    }
    true
}

impl Drop for LocalStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl Store for LocalStore {
    fn machine(&self) -> &Machine {
        &self.shared.machine
    }

    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        self.transact(txn, false)
    }

    fn txn_deferrable(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        self.transact(txn, true)
    }

    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>> {
        let shared = self.shared.clone();
        if !shared.open.load(Ordering::SeqCst) {
            return Box::pin(std::future::ready(Err(StoreError::Closed)));
        }
        if shared.standing.borrow().alone {
            // A single member needs no ReadIndex: it has applied every acknowledged write.
            return Box::pin(std::future::ready(Ok(shared.machine.revision(KeySpace::Cluster))));
        }
        let (reply, answer) = oneshot::channel();
        shared.enqueue(|queue| queue.reads.push(reply));
        Box::pin(async move {
            answer.await.unwrap_or(Err(StoreError::Closed))?;
            Ok(shared.machine.revision(KeySpace::Cluster))
        })
    }

    fn standing(&self) -> Standing {
        let standing = *self.shared.standing.borrow();
        let open = self.shared.open.load(Ordering::SeqCst);
        Standing { leads: standing.leads && open, serves: standing.serves && open, ..standing }
    }

    fn standing_after(&self, known: Standing) -> BoxFuture<Standing> {
        let mut standing = self.shared.standing.subscribe();
        Box::pin(async move {
            let changed = standing.wait_for(|standing| *standing != known).await.map(|standing| *standing);
            match changed {
                Ok(standing) => standing,
                Err(_) => std::future::pending().await,
            }
        })
    }

    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>> {
        let answer = self.submit(&Command::Compact { space, revision }, false);
        Box::pin(async move { answer.await.map(|_| ()) })
    }

    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>> {
        let answer = self.submit(&Command::LeaseGrant { lease, seconds }, false);
        let shared = self.shared.clone();
        Box::pin(async move {
            answer.await?;
            shared.lessor.lock().keep_alive(lease, seconds, shared.clock.now());
            Ok(())
        })
    }

    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>> {
        let answer = self.submit(&Command::LeaseRevoke { lease }, false);
        let shared = self.shared.clone();
        Box::pin(async move {
            answer.await?;
            shared.lessor.lock().remove_lease(lease);
            Ok(())
        })
    }

    /// Renews a lease by moving its deadline in memory. Nothing is written to the log.
    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>> {
        let found = self.shared.machine.lease(lease).ok_or(StoreError::LeaseNotFound { lease });
        Box::pin(std::future::ready(found.map(|found| {
            self.shared.lessor.lock().keep_alive(lease, found.seconds, self.shared.clock.now());
            found.seconds
        })))
    }

    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>> {
        let found = self.shared.machine.lease(lease).ok_or(StoreError::LeaseNotFound { lease });
        let left = self.shared.lessor.lock().remaining_seconds(lease, self.shared.clock.now()).unwrap_or(0);
        Box::pin(std::future::ready(found.map(|found| (found, left))))
    }
}
