//! [`EtcdStore`]: the trait [`Store`] on an external etcd.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use knarr_base::{BoxFuture, Revision};
use knarr_store::{KeySpace, Lease, Machine, Standing, Store, StoreError, Txn, TxnOutcome, Usage};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::client::FailoverClient;
use crate::connect::Options;
use crate::error::ConnectError;
use crate::group::Master;
use crate::layout::Layout;
use crate::members::{self, Member};
use crate::preflight::{check_prefix, claim_prefix, to_connect_error};
use crate::shared::{Shared, spawn};
use crate::txn::transact;

/// How long closing waits for etcd to release the leadership.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long opening waits for a leader. A leader that has died keeps the leadership for a few seconds.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// With several masters, a deferrable write waits until the wall clock reaches a multiple of this period, so that etcd
/// syncs and replicates many writes together. The writes are not merged into one transaction, because they would share
/// a revision, and a watch cannot resume in the middle of a revision.
const DEFERRAL_PERIOD_MICROS: u64 = 50_000;

/// Metrics of a running store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// Transactions since the start.
    pub writes: u64,
    /// How often etcd was asked for its revision, so that reads are current.
    pub revision_requests: u64,
    /// Sizes in memory of [`KeySpace::Cluster`] and [`KeySpace::Etcd`].
    pub usage: [Usage; 2],
}

/// A [`Store`] whose data is in an external etcd. Dropping the last reference closes it.
pub struct EtcdStore {
    shared: Arc<Shared>,
    handle: Handle,
    /// The background thread; None once the store is closed.
    worker: Mutex<Option<EtcdThread>>,
}

/// The thread that runs all etcd calls. It ends when this value is dropped.
///
/// One thread is faster than two, because two threads need more wake-ups per write. Unlike tokio's multi-threaded
/// runtime, a single thread also runs all waiting calls before it writes to the connection, so those calls share a
/// packet.
pub(crate) struct EtcdThread {
    pub handle: Handle,
    _running: oneshot::Sender<()>,
}

impl EtcdThread {
    pub fn start() -> Result<Self, ConnectError> {
        let failed = |error: std::io::Error| ConnectError::Thread { why: error.to_string() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let (handle, (running, ended)) = (runtime.handle().clone(), oneshot::channel());
        let run = move || {
            let _ = runtime.block_on(ended); // nothing is ever sent
            runtime.shutdown_background();
        };
        std::thread::Builder::new().name("knarr-etcd".into()).spawn(run).map_err(failed)?;
        Ok(Self { handle, _running: running })
    }
}

impl EtcdStore {
    /// Checks whether an etcd can be used, without writing anything. An empty `options.cluster` stands for a cluster
    /// that does not exist yet.
    pub fn check(options: &Options) -> Result<(), ConnectError> {
        EtcdThread::start()?.handle.block_on(async {
            let client = FailoverClient::new(options.create_channels()?);
            check_prefix(&client, &Layout::new(&options.prefix), options).await.map(|_| ())
        })
    }

    /// Opens the store and reads everything under the prefix. A new prefix is marked as this cluster's.
    pub fn open(options: Options) -> Result<Arc<Self>, ConnectError> {
        let worker = EtcdThread::start()?;
        let shared = worker.handle.block_on(async {
            let shared = Arc::new(Shared::new(options.clone(), FailoverClient::new(options.create_channels()?)));
            if !check_prefix(&shared.client, &shared.layout, &options).await? {
                claim_prefix(&shared.client, &shared.layout, &options).await?;
            }
            let current = shared.load().await.map_err(|failure| to_connect_error(&shared.client, failure))?;
            // Register before starting the watch. The watch replays history, which can saturate the network connection
            // and delay other calls.
            match shared.register().await {
                // Open the store without a registration. `run_elections` registers as soon as etcd has space again.
                Err(_) if shared.client.is_full() => {
                    tracing::warn!("etcd's database is full; serving only reads");
                    shared.update_group(|group| group.serves = true);
                }
                registered => registered.map_err(|failure| to_connect_error(&shared.client, failure))?,
            }
            spawn(Box::pin(shared.clone().run_feed(current)));
            spawn(Box::pin(shared.clone().run_elections()));
            spawn(Box::pin(shared.clone().maintain()));
            shared.wait_until_current(current).await?;
            // Wait for a leader, because the server creates its first objects right after opening.
            if !shared.client.is_full() {
                let led =
                    async { shared.standing.subscribe().wait_for(|standing| standing.leader.is_some()).await.is_ok() };
                let _ = timeout(ELECTION_TIMEOUT, led).await;
            }
            shared.caught_up.store(true, Ordering::SeqCst);
            let (leader, term) = shared.group.lock().leader.clone().unwrap_or_default();
            tracing::info!(prefix = options.prefix, leader, %term, "connected to etcd");
            Ok::<_, ConnectError>(shared)
        })?;
        Ok(Arc::new(Self { shared, handle: worker.handle.clone(), worker: Mutex::new(Some(worker)) }))
    }

    /// Unregisters this master, so that another master can lead at once. Then closes the connections. Later calls
    /// return [`StoreError::Closed`].
    pub fn close(&self) {
        let Some(worker) = self.worker.lock().take() else { return };
        let (shared, (done, resigned)) = (self.shared.clone(), std::sync::mpsc::channel());
        // Wait on a channel: the caller may be inside another runtime, where `block_on` would panic.
        worker.handle.spawn(async move {
            shared.resign().await;
            let _ = done.send(());
        });
        let _ = resigned.recv_timeout(RESIGN_TIMEOUT); // after a timeout, the lease expires by itself
        self.shared.close();
    }

    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            writes: self.shared.writes.load(Ordering::Relaxed),
            revision_requests: self.shared.revision_requests.load(Ordering::Relaxed),
            usage: KeySpace::ALL.map(|space| self.shared.machine.usage(space)),
        }
    }

    /// Sets the memory limit for superseded versions, in bytes. Above this limit, history is compacted early.
    pub fn set_history_bytes_max(&self, bytes: usize) {
        self.shared.history_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Leaves the leadership to another master, if any is running. [`Store::standing`] shows the result.
    pub fn step_down(&self) {
        let shared = self.shared.clone();
        self.handle.spawn(Box::pin(async move { shared.step_down().await }) as BoxFuture<()>);
    }

    /// The id of the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.shared.options.cluster
    }

    /// The masters that are running.
    #[must_use]
    pub fn masters(&self) -> Vec<Master> {
        self.shared.group.lock().list_masters()
    }

    /// Sets the masters that must be running before the feature level can rise. Until this is called, the level never
    /// rises.
    pub fn expect_masters(&self, names: Vec<String>) {
        self.shared.group.lock().expected = Some(names);
    }

    /// Raises the feature level to the highest that all masters support. Does nothing while any master is down.
    pub fn finish_upgrade(&self) -> BoxFuture<Result<(), StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.finish_upgrade().await })
    }

    /// The members of etcd, with their health.
    pub fn members(&self) -> BoxFuture<Vec<Member>> {
        let shared = self.shared.clone();
        let listed = self.run_on_worker(async move { Ok(members::fetch_member_statuses(&shared.client).await) });
        Box::pin(async move { listed.await.unwrap_or_default() })
    }

    /// Runs `work` on the store's own thread, even if the caller stops waiting.
    fn run_on_worker<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> BoxFuture<Result<T, StoreError>> {
        if !self.shared.is_open() {
            return Box::pin(std::future::ready(Err(StoreError::Closed)));
        }
        let task = self.handle.spawn(Box::pin(work) as BoxFuture<_>);
        Box::pin(async move { task.await.unwrap_or(Err(StoreError::Closed)) })
    }
}

impl Drop for EtcdStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl Store for EtcdStore {
    fn machine(&self) -> &Machine {
        &self.shared.machine
    }

    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        self.shared.writes.fetch_add(1, Ordering::Relaxed);
        let shared = self.shared.clone();
        self.run_on_worker(async move { transact(&shared, txn).await })
    }

    fn txn_deferrable(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        if self.shared.group.lock().masters.len() <= 1 {
            return self.txn(txn);
        }
        self.shared.writes.fetch_add(1, Ordering::Relaxed);
        let shared = self.shared.clone();
        self.run_on_worker(async move {
            let passed = shared.options.clock.wall().0.unsigned_abs() % DEFERRAL_PERIOD_MICROS;
            sleep(Duration::from_micros(DEFERRAL_PERIOD_MICROS - passed)).await;
            transact(&shared, txn).await
        })
    }

    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>> {
        if self.shared.can_read_from_memory() {
            return Box::pin(std::future::ready(Ok(self.shared.machine.revision(KeySpace::Cluster))));
        }
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.barrier().await })
    }

    fn standing(&self) -> Standing {
        *self.shared.standing.borrow()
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

    fn can_roll_back(&self) -> bool {
        true
    }

    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.compact(space, revision).await })
    }

    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.lease_grant(lease, seconds).await })
    }

    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.lease_revoke(lease).await })
    }

    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { Ok(shared.keep_alive(lease).await?.ttl) })
    }

    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>> {
        let shared = self.shared.clone();
        self.run_on_worker(async move { shared.lease(lease).await })
    }
}
