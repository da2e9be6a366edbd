//! [`Store`]: the directory of segments, and the thread that fills it.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use crate::backlog::Backlog;
use crate::catalog::Catalog;
use crate::collector::Collector;
use crate::labels::Interner;
use crate::line::{NANOS_PER_SECOND, Source, Span};
use crate::losses::Reason;
use crate::record::Format;
use crate::tail::{ContainerPhase, ReadMode};

/// How often the files are polled, with one stat(2) each. A search polls its own logs immediately.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the store checks exited containers, removes old segments and saves the record of lost lines.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of chunks read from one log before the next log has its turn.
const STEPS_PER_TURN: usize = 8;

#[derive(Clone, Debug)]
pub struct Options {
    pub directory: PathBuf,
    pub node: String,
    pub max_bytes: u64,
    pub max_age_seconds: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub disk_bytes: u64,
    pub segments: usize,
    pub lines: u64,
    /// The number of lines dropped since the store was created, by reason.
    pub dropped: BTreeMap<Reason, u64>,
    /// The error of the last round of collection, or "".
    pub problem: String,
}

pub struct Store {
    pub(crate) directory: PathBuf,
    pub(crate) node: String,
    /// The retention time in nanoseconds.
    pub(crate) max_age: i64,
    pub(crate) catalog: Arc<Mutex<Catalog>>,
    /// Deduplicates the labels of the segments that readers have open.
    pub(crate) labels: Mutex<Interner>,
    /// The collector and the directory's lock file. None after `close`.
    collector: Mutex<Option<(Collector, File)>>,
    problem: Mutex<String>,
    /// The collector thread, and a sender that stops it when dropped.
    thread: Mutex<Option<(mpsc::Sender<()>, JoinHandle<()>)>>,
}

impl Store {
    /// Opens or creates the store. Fails if another process has the directory open.
    pub fn open(options: Options) -> io::Result<Arc<Store>> {
        let Options { directory, node, max_bytes, max_age_seconds } = options;
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let lock = File::open(&directory)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other(format!("{} is in use", directory.display())),
            TryLockError::Error(error) => error,
        })?;
        let max_age = i64::try_from(max_age_seconds).unwrap_or(i64::MAX).saturating_mul(NANOS_PER_SECOND);
        let catalog = Arc::new(Mutex::default());
        let mut collector = Collector::open(&directory, &node, max_age, Arc::clone(&catalog))?;
        collector.set_max_bytes(max_bytes);
        let (collector, problem, thread) = (Mutex::new(Some((collector, lock))), Mutex::default(), Mutex::default());
        Ok(Arc::new(Store { directory, node, max_age, catalog, labels: Mutex::default(), collector, problem, thread }))
    }

    /// Starts the collector thread, which runs until `close`.
    pub fn start(self: &Arc<Self>) -> io::Result<()> {
        let (store, (sender, stop)) = (Arc::clone(self), mpsc::channel());
        let thread = thread::Builder::new().name("knarr-logs".to_owned()).spawn(move || store.run(&stop))?;
        *self.thread.lock() = Some((sender, thread));
        Ok(())
    }

    /// Stops collecting. Running searches can continue.
    pub fn close(&self) -> io::Result<()> {
        if let Some((sender, thread)) = self.thread.lock().take() {
            drop(sender);
            // Joining cannot fail, because the thread catches its panics.
            let _ = thread.join();
        }
        self.collector.lock().take().map_or(Ok(()), |(mut collector, _lock)| collector.save_losses())
    }

    /// Follows the file at `path`, which need not exist yet. Another call for the same path changes the `Source` of
    /// the lines that are stored from then on.
    pub fn track(&self, path: &Path, format: Format, source: Source, running: bool) -> io::Result<()> {
        let phase = if running { ContainerPhase::Running } else { ContainerPhase::Exited };
        self.with_collector(|collector| collector.track(path, format, source, phase))?
    }

    /// Durably stores the current contents of the files at or below `prefix`. Call it before a rotation.
    pub fn flush(&self, prefix: &Path) -> io::Result<()> {
        self.drain(prefix, None)
    }

    /// Like `flush`, but also stores unfinished lines. Call it before removing the files, then `untrack_removed`.
    pub fn finish(&self, prefix: &Path) -> io::Result<()> {
        self.drain(prefix, Some(ContainerPhase::Removed))
    }

    pub fn untrack_removed(&self, prefix: &Path) -> io::Result<()> {
        self.with_collector(|collector| collector.untrack_removed(prefix))
    }

    /// Records that the log of `source`, last written at `until`, was removed while the store could not be opened.
    pub fn record_gap(&self, source: Source, until: i64) {
        let source = Arc::new(Source { lacks_details: true, ..source });
        self.catalog.lock().losses.add(Some(&source), Reason::DiskFull, 0, Span { min: 0, max: until });
    }

    pub fn save_losses(&self) -> io::Result<()> {
        self.with_collector(Collector::save_losses)?
    }

    /// Sets the size limit, and removes segments at once if the store exceeds it.
    pub fn set_max_bytes(&self, max_bytes: u64) -> io::Result<()> {
        self.with_collector(|collector| {
            collector.set_max_bytes(max_bytes);
            collector.evict_excess_segments()
        })?
    }

    pub fn stats(&self) -> Stats {
        let catalog = self.catalog.lock();
        Stats {
            disk_bytes: catalog.disk_bytes(),
            segments: catalog.segments().len(),
            lines: catalog.segments().map(|segment| segment.line_count()).sum(),
            dropped: catalog.losses.totals.clone(),
            problem: self.problem.lock().clone(),
        }
    }

    pub(crate) fn select_logs(&self, which: impl Fn(&Source, ContainerPhase) -> bool) -> Vec<(PathBuf, Arc<Source>)> {
        self.with_collector(|collector| collector.select_logs(which)).unwrap_or_default()
    }

    pub(crate) fn maintain(&self) -> io::Result<()> {
        self.with_collector(|collector| {
            collector.release_buffers();
            collector.remove_expired().and(collector.evict_excess_segments()).and(collector.save_losses())
        })?
    }

    fn run(&self, stop: &mpsc::Receiver<()>) {
        let (mut wait, mut maintained) = (Duration::ZERO, None::<Instant>);
        let (mut backlog, mut polled) = (Backlog::default(), Instant::now());
        while stop.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
            let is_due = maintained.is_none_or(|at| at.elapsed() >= MAINTENANCE_INTERVAL);
            if is_due || backlog.is_empty() || polled.elapsed() >= POLL_INTERVAL {
                backlog.add(self.select_logs(|_, phase| phase == ContainerPhase::Running || is_due));
                polled = Instant::now();
            }
            let round = catch_unwind(AssertUnwindSafe(|| {
                let result = backlog.run_round(|path| self.collect_turn(path, ReadMode::Repeatable));
                if is_due { result.and(self.maintain()) } else { result }
            }));
            let result = round.unwrap_or_else(|_| Err(io::Error::other("the collector panicked")));
            if is_due {
                maintained = Some(Instant::now());
            }
            // Clear the problem only after a maintenance round, since other rounds do not retry everything.
            if is_due || result.is_err() {
                *self.problem.lock() = result.err().map_or_default(|error| error.to_string());
            }
            wait = if backlog.is_empty() { POLL_INTERVAL } else { Duration::ZERO };
        }
    }

    fn drain(&self, prefix: &Path, phase: Option<ContainerPhase>) -> io::Result<()> {
        /// Stop after 4 GiB, so that a writer that outpaces the collector cannot block the caller forever.
        const TURNS_MAX: usize = 1024;
        let mut result = Ok(());
        for path in self.with_collector(|collector| collector.paths_below(prefix)).unwrap_or_default() {
            let drain_one = || {
                if let Some(phase) = phase {
                    self.with_collector(|collector| collector.set_phase(&path, phase))?;
                }
                for _ in 0..TURNS_MAX {
                    if !self.collect_turn(&path, ReadMode::Final)? {
                        break;
                    }
                }
                self.with_collector(|collector| collector.seal(&path))?
            };
            result = result.and(drain_one());
        }
        result
    }

    /// Stores the next lines of one log. Returns whether it has more.
    pub(crate) fn collect_turn(&self, path: &Path, read_mode: ReadMode) -> io::Result<bool> {
        self.with_collector(|collector| {
            let mut steps = (0..STEPS_PER_TURN).map(|_| {
                let more = collector.collect_chunk(path, read_mode);
                // Ignore errors here; the next step or the maintenance reports a full disk.
                let _ = collector.evict_excess_segments();
                more
            });
            let more = steps.find(|more| !matches!(more, Ok(true))).unwrap_or(Ok(true));
            collector.spill(path);
            more
        })?
    }

    fn with_collector<T>(&self, work: impl FnOnce(&mut Collector) -> T) -> io::Result<T> {
        let mut guard = self.collector.lock();
        let result = guard.as_mut().ok_or_else(|| io::Error::other("the log store is closed"));
        let result = result.map(|(collector, _)| work(collector));
        // Unlock fairly, so that the collector thread cannot starve other waiters.
        MutexGuard::unlock_fair(guard);
        result
    }
}
