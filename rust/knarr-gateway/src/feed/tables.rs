//! The tables of Services, EndpointSlices and Nodes, which all feeds of a master share.
//!
//! A table exists only while somebody reads it. It has one task, which sleeps until an object changes or a reader needs
//! a snapshot, and does its work on a blocking thread.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_feed::{Cursor, Kind, Log, Step};
use knarr_machinery::{KindEntry, Machinery, Status};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::feed::builder::{Builder, Error};
use crate::feed::metrics::FeedMetrics;
use crate::feed::waves::{Listener, Waves};

/// A table outlives its last reader by this long, so that a node that reconnects, or keeps doing so, loads none.
const LINGER: Duration = Duration::from_secs(60);
/// The shortest time between two ticks if a reader is in a hurry. A container takes longer to start.
const HURRIED_PERIOD: Duration = Duration::from_millis(20);

/// Aborts a task when it is dropped.
struct OwnedTask(AbortHandle);

impl OwnedTask {
    fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(crate::task::spawn(work).abort_handle())
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

type RunningTable = (Arc<SharedTable>, OwnedTask);

pub struct Tables {
    machinery: Arc<Machinery>,
    metrics: Arc<FeedMetrics>,
    waves: Arc<Waves>,
    waves_task: OnceLock<OwnedTask>,
    /// Indexed by [`Kind`].
    running: Mutex<[Option<RunningTable>; 3]>,
}

impl Tables {
    pub fn new(machinery: Arc<Machinery>, metrics: Arc<FeedMetrics>) -> Self {
        let waves = Arc::new(Waves::new(machinery.store().clone()));
        Self { machinery, metrics, waves, waves_task: OnceLock::new(), running: Mutex::default() }
    }

    /// Has `waker` woken after the ticks of all tables.
    pub fn listen(&self, waker: Waker) -> Listener {
        let waves = self.waves.clone();
        self.waves_task.get_or_init(|| OwnedTask::spawn(async move { waves.run().await }));
        self.waves.listen(waker)
    }

    /// Reads a table for a subscriber that has it as of `revision`, or 0. Errors: 404 if the kind is not served.
    pub fn read(&self, kind: Kind, revision: u64) -> Result<TableReader, Status> {
        let cursor = Cursor::new(revision);
        let running = &mut self.running.lock()[kind as usize];
        if let Some((table, _)) = running.as_ref().filter(|(table, _)| table.add_reader()) {
            return Ok(TableReader { table: table.clone(), cursor, awaited: 0 });
        }
        let entry = self.machinery.registry().find(kind.group(), "v1", kind.plural()).cloned();
        let table = Arc::new(SharedTable {
            kind,
            entry: entry.ok_or_else(Status::no_such_path)?,
            machinery: self.machinery.clone(),
            metrics: self.metrics.clone(),
            waves: self.waves.clone(),
            log: RwLock::default(),
            readers: Mutex::new(Readers { count: 1, ..Readers::default() }),
            attention: Notify::new(),
        });
        *running = Some((table.clone(), OwnedTask::spawn(table.clone().run())));
        Ok(TableReader { table, cursor, awaited: 0 })
    }
}

#[derive(Default)]
struct Readers {
    count: usize,
    /// The readers that wait for the table to be loaded, for a snapshot, or in a hurry. They do not wait for a wave.
    waiting: Vec<Waker>,
    needs_snapshot: bool,
    needs_tick: bool,
    is_closed: bool,
}

struct SharedTable {
    kind: Kind,
    entry: Arc<KindEntry>,
    machinery: Arc<Machinery>,
    metrics: Arc<FeedMetrics>,
    waves: Arc<Waves>,
    /// None until the table is loaded, and after it is closed. Lock it before `readers`.
    log: RwLock<Option<Log>>,
    readers: Mutex<Readers>,
    /// Tells the task that a reader needs a snapshot or a tick, or that the last reader has left.
    attention: Notify,
}

/// Tells a table's task that the hub has a change.
#[derive(Default)]
struct Changed(Notify);

impl Wake for Changed {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs `work` on a blocking thread, and passes on its panic.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, so wait until it drops this task too.
        Err(_) => std::future::pending().await,
    }
}

impl SharedTable {
    /// Returns false if the table is closed.
    fn add_reader(&self) -> bool {
        let mut readers = self.readers.lock();
        readers.count += usize::from(!readers.is_closed);
        !readers.is_closed
    }

    async fn run(self: Arc<Self>) {
        // However the task ends, the readers must not wait for it. They subscribe again, which starts a new table.
        let _closing = std::mem::DropGuard::new((), |()| {
            self.readers.lock().is_closed = true;
            let _freed = self.log.write().take();
            self.wake_waiting();
            self.waves.request();
        });
        if let Err(error) = self.maintain().await {
            tracing::warn!(resource = self.kind.plural(), %error, "a table of the feeds is loaded again");
        }
    }

    /// Keeps the table up to date until it has had no reader for [`LINGER`].
    async fn maintain(self: &Arc<Self>) -> Result<(), Error> {
        let changed = Arc::new(Changed::default());
        let (table, waker) = (self.clone(), Waker::from(changed.clone()));
        let (mut builder, log) =
            run_blocking(move || Builder::start(table.kind, &table.machinery, &table.entry, &waker)).await?;
        *self.log.write() = Some(log);
        self.wake_waiting();
        let (mut next_tick, mut closes_at) = (Instant::now(), Instant::now() + LINGER);
        let mut last_tick = next_tick;
        loop {
            let is_unread = self.readers.lock().count == 0;
            let (table, waker) = (self.clone(), Waker::from(changed.clone()));
            tokio::select! {
                () = self.attention.notified() => {
                    closes_at = Instant::now() + LINGER;
                    if std::mem::take(&mut self.readers.lock().needs_tick) {
                        next_tick = next_tick.min(last_tick + HURRIED_PERIOD);
                    }
                    if self.readers.lock().needs_snapshot {
                        builder = run_blocking(move || table.take_snapshot(builder)).await;
                    }
                }
                () = async { sleep_until(next_tick).await; changed.0.notified().await } => {
                    last_tick = Instant::now();
                    next_tick = last_tick + self.waves.tick_period();
                    builder = run_blocking(move || table.tick(builder, &waker)).await?;
                }
                () = sleep_until(closes_at), if is_unread => {
                    let mut readers = self.readers.lock();
                    if readers.count == 0 {
                        readers.is_closed = true;
                        return Ok(());
                    }
                }
            }
        }
    }

    fn tick(&self, mut builder: Builder, waker: &Waker) -> Result<Builder, Error> {
        let tick = builder.advance(usize::MAX, waker)?;
        let has_tick = tick.is_some();
        if let Some(log) = self.log.write().as_mut() {
            builder.publish(tick, log);
        }
        if has_tick {
            self.metrics.ticks[self.kind as usize].fetch_add(1, Relaxed);
            self.waves.request();
        }
        self.wake_waiting();
        Ok(builder)
    }

    fn take_snapshot(&self, builder: Builder) -> Builder {
        let snapshot = builder.snapshot();
        if let Some(log) = self.log.write().as_mut() {
            log.set_snapshot(snapshot);
            self.readers.lock().needs_snapshot = false;
        }
        self.metrics.snapshots[self.kind as usize].fetch_add(1, Relaxed);
        self.wake_waiting();
        builder
    }

    fn wake_waiting(&self) {
        let waiting = std::mem::take(&mut self.readers.lock().waiting);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// A revision up to which the store has no change that the log lacks. So an idle table need not follow the store.
    fn complete_revision(&self, log: &Log) -> u64 {
        let hub = self.machinery.hub();
        let present = hub.revision().0;
        let is_current = hub.changes_after(self.entry.resource, Revision(log.revision())) == Some(0);
        if is_current { present.max(log.revision()) } else { log.revision() }
    }
}

/// What a table has for one subscriber.
pub enum TableItem {
    Message {
        revision: u64,
        message: Bytes,
    },
    /// The subscriber is complete up to this revision. Ask again after the next wave.
    Idle(u64),
    Closed,
}

/// One subscriber's position in a table.
pub struct TableReader {
    table: Arc<SharedTable>,
    cursor: Cursor,
    /// The reader is in a hurry until it has reached this revision.
    awaited: u64,
}

impl TableReader {
    pub fn kind(&self) -> Kind {
        self.table.kind
    }

    /// Asks for the store's changes so far, without waiting for the period of the ticks or for a wave.
    pub fn hurry(&mut self) {
        self.awaited = self.table.machinery.hub().revision().0;
    }

    /// Pending while the table is being loaded, or a snapshot is being made.
    pub fn poll_next(&mut self, cx: &Context<'_>) -> Poll<TableItem> {
        // Hold the log's lock until the waker is stored, so that the task cannot publish in between.
        let log = self.table.log.read();
        match log.as_ref().map(|log| self.cursor.next(log, self.table.complete_revision(log))) {
            Some(Step::Send { revision, message }) => return Poll::Ready(TableItem::Message { revision, message }),
            Some(Step::Idle(revision)) => {
                if revision < self.awaited {
                    let mut readers = self.table.readers.lock();
                    readers.waiting.push(cx.waker().clone());
                    readers.needs_tick = true;
                    self.table.attention.notify_one();
                }
                return Poll::Ready(TableItem::Idle(revision));
            }
            Some(Step::NeedsSnapshot) | None => {}
        }
        let mut readers = self.table.readers.lock();
        if readers.is_closed {
            return Poll::Ready(TableItem::Closed);
        }
        readers.waiting.push(cx.waker().clone());
        if log.is_some() && !std::mem::replace(&mut readers.needs_snapshot, true) {
            self.table.attention.notify_one();
        }
        Poll::Pending
    }
}

impl Drop for TableReader {
    fn drop(&mut self) {
        let mut readers = self.table.readers.lock();
        readers.count -= 1;
        if readers.count == 0 {
            self.table.attention.notify_one();
        }
    }
}
