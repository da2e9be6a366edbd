//! The state shared by requests and background tasks: the connections, the mirrored data, and the list of masters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{BoxFuture, Revision, Term};
use knarr_store::{KeySpace, Machine, Record, Standing, StoreError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;
use tracing::info;

use crate::api::RangeRequest;
use crate::client::{FailoverClient, revision_of};
use crate::connect::Options;
use crate::group::Group;
use crate::key_locks::KeyLocks;
use crate::layout::{KeyKind, Layout};
use crate::preflight::parse_marker;
use crate::progress::RevisionProgress;

/// How long a read waits for etcd. It is below the server's own timeout of 4 s.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Shared {
    pub options: Options,
    pub layout: Layout,
    pub client: FailoverClient,
    pub machine: Machine,
    pub progress: RevisionProgress,
    /// Signaled when a caller waits for a revision that the watch may not report by itself.
    pub progress_requested: Notify,
    pub counters: KeyLocks,
    pub group: Mutex<Group>,
    /// Signaled when the leader, the masters or the owner of the key `sole` change.
    pub group_changed: Notify,
    pub standing: watch::Sender<Standing>,
    pub writes: AtomicU64,
    pub revision_requests: AtomicU64,
    pub history_bytes_max: AtomicUsize,
    /// Reads need not ask etcd until this time, in nanoseconds on the store's clock.
    read_lease_deadline: AtomicU64,
    open: AtomicBool,
    /// Whether the watch has finished replaying old history. Changes are logged only after that.
    pub caught_up: AtomicBool,
    /// The id of the etcd cluster.
    pub etcd_id: AtomicU64,
    /// The key and revision of the last put. If that put is missing in etcd, etcd was restored from a backup.
    pub last_put: Mutex<Option<(Bytes, Revision)>>,
    reads: Mutex<PendingBarriers>,
}

/// The callers that wait for the next linearizable read. That one read serves all of them.
#[derive(Default)]
struct PendingBarriers {
    running: bool,
    waiting: Vec<oneshot::Sender<Result<Revision, StoreError>>>,
}

/// Starts a task. It is boxed, so that tokio's task code is compiled once for all callers.
pub fn spawn(task: BoxFuture<()>) {
    tokio::spawn(task);
}

fn log_change(key: &KeyKind, record: Option<&Record>) {
    match (key, record) {
        (KeyKind::Leader, Some(record)) => {
            info!(node = %String::from_utf8_lossy(&record.value), term = record.create_revision.0, "leader elected");
        }
        (KeyKind::Leader, None) => info!("leader lost"),
        (KeyKind::Master(name), Some(record)) => {
            info!(node = name, address = parse_marker(&record.value).0, "master joined")
        }
        (KeyKind::Master(name), None) => info!(node = name, "master left"),
        _ => {}
    }
}

impl Shared {
    pub fn new(options: Options, client: FailoverClient) -> Self {
        let group = Group::default();
        Self {
            layout: Layout::new(&options.prefix),
            client,
            machine: Machine::new(),
            progress: RevisionProgress::default(),
            progress_requested: Notify::new(),
            counters: KeyLocks::default(),
            standing: watch::Sender::new(group.standing(&options.name)),
            group: Mutex::new(group),
            group_changed: Notify::new(),
            read_lease_deadline: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            revision_requests: AtomicU64::new(0),
            history_bytes_max: AtomicUsize::new(options.history_bytes_max),
            open: AtomicBool::new(true),
            caught_up: AtomicBool::new(false),
            etcd_id: AtomicU64::new(0),
            last_put: Mutex::default(),
            reads: Mutex::default(),
            options,
        }
    }

    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::SeqCst)
    }

    /// Makes the watch catch up to `revision`, so that a caller can wait for it. etcd must already have that revision.
    pub fn request_progress(&self, revision: Revision) {
        if self.progress.raise_target(revision) {
            self.progress_requested.notify_one();
        }
    }

    /// Updates the group's state after a change of the leader, a master, the read lease or the feature level.
    pub fn apply_group_change(&self, key: KeyKind, record: Option<Record>) {
        if self.caught_up.load(Ordering::SeqCst) {
            log_change(&key, record.as_ref());
        }
        let mut group = self.group.lock();
        match (key, record) {
            (KeyKind::Leader, record) => {
                group.leader = record.map(|record| {
                    let name = String::from_utf8_lossy(&record.value).into_owned();
                    (name, Term(record.create_revision.0))
                });
            }
            (KeyKind::ReadLease, record) => {
                group.read_lease.owner = record.map(|record| (record.lease.cast_signed(), record.create_revision));
            }
            (KeyKind::Master(name), Some(record)) => {
                group.masters.insert(name, parse_marker(&record.value));
            }
            (KeyKind::Master(name), None) => {
                group.masters.remove(&name);
            }
            (KeyKind::Cluster, Some(record)) => group.level = parse_marker(&record.value).1,
            _ => return,
        }
        drop(group);
        self.publish_status();
        self.group_changed.notify_one();
    }

    /// Publishes this master's `Standing` and the deadline of its read lease.
    pub fn publish_status(&self) {
        let standing = {
            let group = self.group.lock();
            self.read_lease_deadline.store(group.read_lease_deadline(&self.options.name).0, Ordering::SeqCst);
            group.standing(&self.options.name)
        };
        self.standing.send_if_modified(|published| std::mem::replace(published, standing) != standing);
    }

    /// Whether the state in memory includes everything that any master has acknowledged.
    pub fn can_read_from_memory(&self) -> bool {
        self.options.clock.now().0 < self.read_lease_deadline.load(Ordering::SeqCst) && self.is_open()
    }

    /// Whether another master may read from memory. If so, this master must not apply newer revisions.
    pub fn has_foreign_read_lease(&self) -> bool {
        self.group.lock().has_foreign_read_lease()
    }

    pub fn term(&self) -> Term {
        self.group.lock().leader.as_ref().map_or(Term(0), |(_, term)| *term)
    }

    /// Closes the store and notifies its owner, because the state in memory can no longer follow etcd.
    pub fn close_with_error(&self, why: &str) {
        self.close();
        (self.options.on_state_lost)(why);
    }

    pub fn close(&self) {
        self.open.store(false, Ordering::SeqCst);
        self.progress.close();
        self.group.lock().serves = false;
        self.publish_status();
    }

    /// Asks etcd for its revision, and waits until everything that was acknowledged before this call is applied here.
    pub fn barrier(self: &Arc<Self>) -> BoxFuture<Result<Revision, StoreError>> {
        let (reader, answer) = oneshot::channel();
        let running = {
            let mut reads = self.reads.lock();
            reads.waiting.push(reader);
            std::mem::replace(&mut reads.running, true)
        };
        let reading = (!running).then(|| Arc::clone(self).serve_barriers());
        Box::pin(async move {
            if let Some(reading) = reading {
                spawn(Box::pin(reading));
            }
            answer.await.unwrap_or(Err(StoreError::Closed))
        })
    }

    /// Answers pending barriers until none are left. Each read from etcd serves all barriers queued before it.
    async fn serve_barriers(self: Arc<Self>) {
        loop {
            let waiting = {
                let mut reads = self.reads.lock();
                reads.running = !reads.waiting.is_empty();
                if !reads.running {
                    return;
                }
                std::mem::take(&mut reads.waiting)
            };
            let request = RangeRequest::count(self.layout.cluster_key());
            self.revision_requests.fetch_add(1, Ordering::Relaxed);
            let revision = match self.client.range(BARRIER_TIMEOUT, request).await {
                Ok(answer) => revision_of(answer.header.as_ref()),
                Err(failure) => {
                    let error = StoreError::from(failure);
                    waiting.into_iter().for_each(|reader| drop(reader.send(Err(error.clone()))));
                    continue;
                }
            };
            self.request_progress(revision);
            let shared = Arc::clone(&self);
            let answer = async move {
                let reached = timeout(BARRIER_TIMEOUT, shared.progress.wait_for(revision)).await;
                let result = match reached {
                    Ok(true) => Ok(shared.machine.revision(KeySpace::Cluster)),
                    Ok(false) => Err(StoreError::Closed),
                    Err(_) => Err(StoreError::NoLeader),
                };
                waiting.into_iter().for_each(|reader| drop(reader.send(result.clone())));
            };
            if self.progress.applied() >= revision {
                answer.await;
            } else {
                spawn(Box::pin(answer));
            }
        }
    }
}
